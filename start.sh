#!/bin/sh
# Builds the binary, and executes it with these arguments. `start.sh --build` only builds it.
set -eu

if [ $# -eq 0 ]; then
    echo "Usage: start.sh NODE_NAME [OPTIONS]; 'start.sh --help' shows all forms" >&2
    exit 65
fi

PATH=$PATH:${CARGO_HOME:-${HOME:-}/.cargo}/bin # where rustup puts it, before a new login
if ! command -v cargo >/dev/null; then
    echo "start.sh: cargo is missing; install Rust (rustup does it), then try again" >&2
    exit 1
fi

project=$(dirname -- "$(readlink -f -- "$0")")
target=${CARGO_TARGET_DIR:-$project/target}
# Standard input and output belong to the binary. Cargo's lock makes concurrent builds take turns.
cargo build --release --locked --manifest-path "$project/Cargo.toml" --target-dir "$target" \
    --package statekeeper --bin statekeeper --no-default-features --features cli </dev/null >&2
[ "$*" != --build ] || exit 0

# The binary uses this name in help and advice, so that the commands it shows can be typed.
export STATEKEEPER_PROGRAM="$0"
exec "$target/release/statekeeper" "$@"
