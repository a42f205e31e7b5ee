#!/usr/bin/env bash
# Makes stand-ins for the base images of the deployment files, from the files of this machine. Each
# has the programs, the user and the command that its original has.
#
# base_images.sh PREFIX [BINARY]
#
# The images are called localhost/PREFIX/NAME, and have the label PREFIX.
#
# With BINARY, the stand-in for Rust has a mock of cargo that delivers this file. Without, it has
# this machine's toolchain, and the dependencies of the project in the working directory.
set -euo pipefail
prefix=$1 binary=${2-}
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT

# Copies these files, and those that they link to, under the same paths.
copy() {
    { printf '%s\n' "$@" && realpath -m -- "$@"; } | sort -u |
        tar -c --no-recursion --ignore-failed-read --warning=none -T - 2>/dev/null |
        tar -x -C "$root" --keep-directory-symlink
}

# Copies these programs with their shared libraries.
programs() {
    local -a libraries
    mapfile -t libraries < <(ldd "$@" 2>/dev/null | grep -o '/[^ :]*')
    copy "$@" "${libraries[@]}"
}

# Copies the files of these packages of Debian.
packages() {
    local -a files
    mapfile -t files < <(dpkg --listfiles "$@" | grep '^/' | grep -v '^/usr/share/')
    copy "${files[@]}"
}

# Copies BusyBox, which then also has these names.
busybox_as() {
    programs /usr/bin/busybox /bin/busybox
    for name; do ln -s busybox "$root/bin/$name"; done
}

# Begins an image with this user and user id.
begin() {
    rm -rf "$root"
    mkdir -p "$root"/{etc,tmp,home/"$1",usr/{bin,sbin,lib,lib64}}
    chmod 1777 "$root/tmp"
    chown "$2:$2" "$root/home/$1"
    ln -s usr/{bin,sbin,lib,lib64} "$root"
    echo "$1:x:$2:$2::/home/$1:/sbin/nologin" >"$root/etc/passwd"
    echo "$1:x:$2:" >"$root/etc/group"
    echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
}

# Ends the image of this name, with these instructions of a Containerfile.
end() {
    local -a changes=(--change 'ENV PATH=/usr/local/cargo/bin:/usr/local/bin:/usr/sbin:/usr/bin')
    changes+=(--change "LABEL $prefix=true")
    for change in "${@:2}"; do changes+=(--change "$change"); done
    tar -c -C "$root" . | docker import "${changes[@]}" - "localhost/$prefix/$1" >/dev/null
}

begin nonroot 65532
programs /usr/bin/busybox /bin/busybox
end busybox

begin nonroot 65532
packages libc6 libgcc-s1
end distroless

# The test's repository is a directory, so it never runs this program.
begin root 0
install -D /dev/null "$root/usr/local/bin/rclone"
end rclone

begin haproxy 99
programs /usr/sbin/haproxy
packages libgcc-s1
busybox_as wget
end haproxy 'USER haproxy' \
    'CMD ["haproxy", "-W", "-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]'

begin root 0
cargo=$root/usr/local/cargo
mkdir -p "$cargo/bin"
if [ -n "$binary" ]; then
    busybox_as sh cp mkdir
    cp "$binary" "$cargo/binary"
    install /dev/stdin "$cargo/bin/cargo" <<'END'
#!/bin/sh
mkdir -p target/release && cp /usr/local/cargo/binary target/release/statekeeper
END
else
    # The original has no more than these: no make, cmake, perl or C++.
    mapfile -t needed < <(apt-cache depends --recurse --important --installed dash coreutils gcc libc6-dev | grep '^[a-z]')
    mapfile -t needed < <(dpkg-query --show --showformat '${db:Status-Status} ${binary:Package}\n' "${needed[@]}" | sed -n 's/^installed //p')
    packages "${needed[@]}"
    ln -s gcc "$root/usr/bin/cc"
    sysroot=$(rustc --print sysroot)
    cp -R "$sysroot/bin" "$sysroot/lib" "$cargo"
    cargo vendor --locked --quiet "$cargo/vendor" >/dev/null
    printf '[source.crates-io]\nreplace-with = "local"\n[source.local]\ndirectory = "/usr/local/cargo/vendor"\n' >"$cargo/config.toml"
fi
end rust 'ENV CARGO_HOME=/usr/local/cargo'
