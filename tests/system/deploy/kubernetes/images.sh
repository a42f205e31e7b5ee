#!/usr/bin/env bash
# Writes an archive of images to the standard output, from the files of this machine.
#
#   images.sh BINARY
#
# localhost/statekeeper:1 and :2 are the same image. It has the programs, the user, the variables and
# the entry point of the Containerfile. localhost/pause:1 holds the namespaces of a pod.
set -euo pipefail
containerfile=$(dirname "$(realpath "$0")")/../../../../examples/deploy/Containerfile
binary=$(realpath "$1")
archive=$(mktemp -d)
trap 'rm -rf "$archive"' EXIT
cd "$archive"

# Prints the arguments of each instruction of this name in the Containerfile.
instruction() {
    sed -n "s/^$1 //p" "$containerfile"
}

# Prints the description of an image of the layer, with these settings.
describe() {
    cat <<END
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "config": {"User": "$user", $1},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$digest"]}}
END
}

user=$(instruction USER)
install -D "$binary" root/usr/local/bin/statekeeper
install "$(command -v busybox)" "$(command -v rclone)" root/usr/local/bin
mapfile -t libraries < <(ldd root/usr/local/bin/* 2>/dev/null | grep -oP '\s\K/\S+' | sort -u)
cp --dereference --parents "${libraries[@]}" root
install -d -m 1777 root/tmp
install -d -o "${user%:*}" -g "${user#*:}" root/home/nonroot root/var/lib/statekeeper
mkdir -p root/etc
echo "nonroot:x:$user::/home/nonroot:/sbin/nologin" >root/etc/passwd
echo 'hosts: files dns' >root/etc/nsswitch.conf
tar -cf layer.tar -C root .
digest=$(sha256sum layer.tar | cut -d ' ' -f 1)

variables=$(instruction ENV | xargs printf ', "%s"')
describe "\"Entrypoint\": $(instruction ENTRYPOINT), \"Env\": [\"PATH=/usr/local/bin\"$variables]" >node.json
describe '"Entrypoint": ["/usr/local/bin/busybox", "sleep", "2147483647"]' >pause.json
cat >manifest.json <<END
[{"Config": "node.json", "Layers": ["layer.tar"], "RepoTags": ["localhost/statekeeper:1", "localhost/statekeeper:2"]},
 {"Config": "pause.json", "Layers": ["layer.tar"], "RepoTags": ["localhost/pause:1"]}]
END
tar -c layer.tar ./*.json
