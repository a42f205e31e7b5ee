#!/bin/sh
# Builds the binary, unless it is built already, and execs it. A service that finds a binary, even a
# stale one, does not wait for a build: if all services compiled at once, nobody could reach their
# players.
set -eu

usage() {
    echo "Usage: start.sh NODE_NAME [OPTIONS]"
    echo "       start.sh --cluster N [OPTIONS]"
    echo "       start.sh --remsh NODE_NAME [--eval COMMAND]"
    echo "       start.sh COMMAND [ARGUMENTS]"
    echo "       start.sh --build"
    echo "'start.sh --help' explains the options and the commands, such as 'cluster status'."
}

fail() {
    echo "start.sh: $1" >&2
    exit 1
}

# Whether the node will run unattended, with no user at a terminal or a pipe. The binary has the
# same rules: `is_unattended` in src/app/shell/mod.rs.
is_service() {
    # These commands start no node, and a script may run them only to trigger the build.
    case $1 in help | replay) return 1 ;; esac
    for word; do
        case $word in --help | -h | --version | -V) return 1 ;; esac
    done
    for word; do
        [ "$word" != --no-shell ] || return 0
    done
    case ${STATEKEEPER_NO_SHELL:-0} in
    0 | [nN] | [nN][oO] | [fF] | [fF][aA][lL][sS][eE] | [oO][fF][fF]) ;;
    *) return 0 ;;
    esac
    if [ -t 0 ]; then
        is_in_background
    else
        [ -c /dev/stdin ] # a character device that is not a terminal: /dev/null
    fi
}

# Whether the arguments are a command for a running node: `status`, or two words such as `job list`.
asks_a_node() {
    for word; do
        case $word in --help | -h) return 1 ;; esac
    done
    while [ $# -ge 2 ]; do
        case $1 in
        --data | --node) shift 2 ;;
        --data=* | --node=*) shift ;;
        *) break ;;
        esac
    done
    case ${1:-} in
    status) return 0 ;;
    help | replay | completions | [!a-z]*) return 1 ;;
    esac
    case ${2:-} in [a-z]*) ;; *) return 1 ;; esac
}

# Whether the terminal belongs to another job, as after `./start.sh a &`.
is_in_background() {
    if { read -r stat <"/proc/$$/stat"; } 2>/dev/null; then
        # The fields after the process name, which may contain anything: state, parent, process
        # group, session, terminal, and the terminal's foreground process group.
        set -- ${stat##*) }
        set -- "$3" "$6"
    else
        set -- $(ps -o pgid= -o tpgid= -p $$ 2>/dev/null) # a Mac has no /proc
    fi
    [ $# -eq 2 ] && [ "$2" -gt 0 ] && [ "$1" != "$2" ]
}

# Whether a source file is newer than the last build. Cargo would detect that too, but more slowly.
is_stale() {
    [ ! -e "$stamp" ] ||
        [ -n "$(find "$home/src" "$home/crates/macros/src" "$home/crates/protocol/src" \
            "$home"/crates/*/Cargo.toml "$home/Cargo.toml" "$home/Cargo.lock" -newer "$stamp")" ]
}

# Replaces the binary, and nothing else. Cargo installs the new binary only when it is complete,
# under the old name but as a new file. So a failed build leaves the old binary in place, and
# running nodes keep using it.
build() {
    PATH=$PATH:${CARGO_HOME:-${HOME:-}/.cargo}/bin # where rustup puts it, before a new login
    command -v cargo >/dev/null || fail "cargo is missing: install Rust (rustup does it), then try again"
    echo "start.sh: building the program; the first time this takes some minutes" >&2
    mask=$(umask)
    umask 022 # the services may run as another user
    mkdir -p "$release"
    # Take the timestamp before the build, so that a file edited meanwhile is built next time.
    : >"$stamp.$$"
    trap 'rm -f "$stamp.$$"' EXIT
    trap 'exit 1' HUP INT TERM
    cargo build --release --locked --manifest-path "$home/Cargo.toml" --target-dir "$target" >&2 || fail "the build failed; see above"
    mv -f "$stamp.$$" "$stamp"
    trap - EXIT HUP INT TERM
    umask "$mask"
}

# Prints the command that builds this invocation's binary. It works in any shell and directory.
build_command() {
    if [ -n "${CARGO_TARGET_DIR:-}" ]; then
        printf 'CARGO_TARGET_DIR=%s ' "$(quoted "$(folder "$target")")"
    fi
    printf '%s --build' "$(quoted "$home/start.sh")"
}

# Prints the absolute path of a directory, with symbolic links resolved.
folder() {
    CDPATH='' cd -- "$1" && pwd -P
}

quoted() {
    case $1 in
    *[!A-Za-z0-9_./@%+:,-]*) printf "'%s'" "$(printf %s "$1" | sed "s/'/'\\\\''/g")" ;;
    *) printf %s "$1" ;;
    esac
}

if [ $# -eq 0 ]; then
    usage >&2
    exit 65
fi

# If standard input is closed, the next file that is opened would take its place.
{ true 3<&0; } 2>/dev/null || exec </dev/null

if [ -t 0 ] && is_in_background; then
    trap '' TTOU # with `stty tostop`, terminal output must not stop this script or the node
fi

own=$0
while [ -L "$own" ]; do # older Macs have no `readlink -f`
    link=$(readlink -- "$own")
    [ "${link#/}" != "$link" ] || link=$(dirname -- "$own")/$link
    own=$link
done
home=$(folder "$(dirname -- "$own")")
target=${CARGO_TARGET_DIR:-$home/target}
release=$target/release
program=$release/statekeeper
stamp=$release/.statekeeper-built

if [ "$*" = --build ]; then
    build
    echo "start.sh: built; each node takes the new program when it is started again" >&2
    exit
fi
if [ ! -x "$program" ]; then
    ! asks_a_node "$@" || fail "no node runs here: the program is not built yet"
    build
elif asks_a_node "$@" || [ "$1" = completions ]; then
    : # The callers of these commands cannot wait for a build.
elif is_stale; then
    if is_service "$@"; then
        echo "start.sh: the program is stale, its sources are newer; this service starts it all the same. To build the new one: $(build_command)" >&2
    else
        build
    fi
fi

# The binary uses this name in help and advice, so that the commands it shows can be typed.
export STATEKEEPER_PROGRAM="$0"

exec "$program" "$@"
