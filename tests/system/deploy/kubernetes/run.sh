#!/usr/bin/env bash
# Follows docs/operate/kubernetes.md on a real Kubernetes of one machine, and then removes it.
#
#   PROGRAM=target/debug/statekeeper run.sh [SCENE...]
#
# It needs root, cgroup v1, and the programs of `.ci/install kubernetes` on the PATH. `scenes.py`
# has the scenes.
#
# This file isolates the cluster. It gets a directory, cgroups and namespaces of its own, and no
# route to the outside. Its processes, mounts and firewall rules end with those namespaces.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
PROGRAM=$(realpath -e "${PROGRAM:?name the binary of the nodes}")
if ! [ -e /sys/fs/cgroup/memory/tasks ]; then
    echo "the test of Kubernetes needs cgroup v1" >&2
    exit 2
fi

directory=$(mktemp -d)
cgroups=()

remove_cgroups() {
    local cgroup status=0
    for cgroup in "${cgroups[@]}"; do
        [ ! -d "$cgroup" ] || find "$cgroup" -depth -type d -delete 2>/dev/null || status=1
    done
    return $status
}

finish() {
    jobs -pr | xargs --no-run-if-empty kill -KILL || true
    # A cgroup can be removed only after its last process has ended.
    local deadline=$((SECONDS + 60))
    until remove_cgroups; do
        if [ $SECONDS -ge $deadline ]; then
            echo "some of these cgroups remain: ${cgroups[*]}" >&2
            exit 1
        fi
        sleep 0.5
    done
    rm -rf "$directory"
}
trap finish EXIT
trap 'exit 130' INT TERM

while IFS=: read -r _ controllers path; do
    hierarchy=${controllers#name=}
    parent=/sys/fs/cgroup/${hierarchy:-unified}${path%/}
    [ -d "$parent" ] || continue
    cgroup=$parent/statekeeper-kubernetes-$$
    mkdir "$cgroup"
    cgroups+=("$cgroup")
    # A new cpuset is empty.
    for file in cpuset.cpus cpuset.mems; do
        [ ! -e "$cgroup/$file" ] || cat "$parent/$file" >"$cgroup/$file"
    done
    # By default, the whole cluster would get the processor time of one process.
    [ ! -e "$cgroup/cpu.shares" ] || echo 6144 >"$cgroup/cpu.shares"
done </proc/self/cgroup

(
    for cgroup in "${cgroups[@]}"; do
        echo $BASHPID >"$cgroup/cgroup.procs"
    done
    cd "$directory"
    # The environment may name a proxy, or another cluster.
    exec env -i PATH="$PATH" PROGRAM="$PROGRAM" HOME="$directory" \
        setpriv --pdeathsig KILL \
        unshare --cgroup --ipc --mount --net --pid --uts --fork --kill-child --mount-proc \
        "$here/cluster.sh" python3 -Bu "$here/scenes.py" "$@"
) &
wait $!
