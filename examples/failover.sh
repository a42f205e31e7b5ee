#!/bin/sh
# Demonstrates a failover: kills the owner of a player, calls the player through another node, and
# prints what happens.
# Usage: failover.sh [PROGRAM]; an installed binary is 'statekeeper'
set -eu
program=${1:-}
if [ -z "$program" ]; then
    # start.sh runs cargo each time, which would count towards the time of the failover.
    project=$(dirname "$0")/..
    "$project/start.sh" --build
    program=${CARGO_TARGET_DIR:-$project/target}/release/statekeeper
fi
dir=$(mktemp -d)
pids=
trap 'kill $pids 2>/dev/null || true; wait; rm -rf "$dir"' EXIT
nodes="app_node1,app_node2,app_node3"

for node in app_node1 app_node2 app_node3; do
    "$program" "$node" --data "$dir" --connect "$nodes" --no-shell 2>"$dir/$node.log" &
    pids="$pids $!"
    [ "$node" = app_node1 ] && first=$!
done

ask() {
    echo "$1> $2"
    "$program" --remsh "$1" --data "$dir" --eval "$2"
}

for node in app_node1 app_node2 app_node3; do
    until "$program" --remsh "$node" --data "$dir" --eval view 2>/dev/null | grep -q 'state: serving'; do
        sleep 0.1
    done
done
ask app_node1 'reward_player player1 5'
ask app_node1 'whereis player1'
echo '$ kill -9 app_node1'
kill -9 "$first"
begun=$(date +%s%N)
ask app_node2 'reward_player player1 10'
echo "  ($((($(date +%s%N) - begun) / 1000000)) ms after the kill, the start of this shell included)"
ask app_node3 'whereis player1'
