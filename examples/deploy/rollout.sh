#!/bin/sh
# The rolling update for kubernetes.yaml. Run it after each change of the pods:
#
#   kubectl apply -f kubernetes.yaml    # or 'kubectl rollout restart statefulset/app'
#   ./rollout.sh                        # options such as --namespace go to kubectl
#
# It deletes one outdated pod at a time, and Kubernetes creates it again from the new template. A
# pod is deleted only while all others are ready, and all replicas are in place. A pod that
# serves must also pass 'node ok-to-stop'. So a broken pod goes first, and a bad release stops at
# one pod. The check needs --backups plus two pods: three by default.
#
# The script waits while two pods are not ready, or a disk refuses writes. If the new release lacks an
# actor type, it waits at the last pod that hosts it: to drop that type, delete the pod yourself. A pod
# that is deleted for any other reason also gets the new template.
#
# It also waits while a replaced pod cannot read something that the next one can. In a rollback that
# may be intended: set ALLOW_UNREADABLE=1.
#
# It exits with 0 when all pods are up to date and ready, and with 1 if it has waited for TIMEOUT
# seconds since its last step. You can interrupt it, and run it again. Do not run it twice at once,
# or while you drain a machine: Kubernetes does not check a deletion against the disruption budget.
set -eu

STATEFULSET=app
SELECTOR=app=game
TIMEOUT=${TIMEOUT:-1800}

# Prints a line for the StatefulSet, and one for each pod. A missing value is '<none>'.
snapshot() {
    columns=A:.metadata.generation,B:.status.observedGeneration
    columns=$columns,C:.spec.replicas,D:.status.updateRevision
    kubectl "$@" get statefulset "$STATEFULSET" --no-headers -o "custom-columns=$columns" || return
    columns=A:.metadata.name,B:.metadata.labels.controller-revision-hash
    columns=$columns,'C:.status.conditions[?(@.type=="Ready")].status,D:.metadata.deletionTimestamp'
    columns=$columns,'E:.status.containerStatuses[?(@.name=="node")].state.running.startedAt'
    kubectl "$@" get pods --selector "$SELECTOR" --no-headers -o "custom-columns=$columns"
}

# Reads a snapshot. Sets 'obstacle' to what the update must wait for, if anything. Otherwise 'next'
# is the pod to replace, if any, and 'witnesses' are the pods that must confirm 'wait_safe'.
plan() {
    obstacle='' next='' witnesses='' pods=0 broken='' broken_since=''
    read -r generation observed replicas wanted
    while read -r pod revision ready deleted running_since; do
        pods=$((pods + 1))
        if [ "$deleted" != '<none>' ]; then
            obstacle="$pod is terminating"
        elif [ "$ready" = True ]; then
            witnesses="$witnesses $pod"
            [ "$revision" = "$wanted" ] || next=$pod
        elif [ "$revision" = "$wanted" ]; then
            obstacle="$pod is not ready"
        elif [ -n "$broken" ]; then
            obstacle="$broken and $pod are not ready"
        else
            broken=$pod broken_since=$running_since
        fi
    done
    next=${broken:-$next}
    # A pod without a process holds no copies in memory, and its volume stays. Without that pod, the
    # others may be too few for 'wait_safe'.
    [ "$broken_since" != '<none>' ] || witnesses=''
    [ "$pods" = "$replicas" ] || obstacle="there are $pods pods instead of $replicas"
    [ "$observed" = "$generation" ] || obstacle="Kubernetes has not seen the change yet"
}

# Succeeds if the pods are still as in the snapshot, and safe. Otherwise sets 'obstacle'.
confirm() {
    # Each pod is asked, because a pod on a lost machine is still listed as ready for a while.
    for pod in $witnesses; do
        if ! answer=$(kubectl "$@" exec "$pod" --container node -- \
            statekeeper --remsh app --eval wait_safe 2>&1); then
            obstacle="wait_safe has failed on $pod: $answer"
            return 1
        fi
    done
    # A broken pod serves nothing, so the service does not depend on it.
    if [ -n "$next" ] && [ -z "$broken" ]; then
        if ! answer=$(kubectl "$@" exec "$next" --container node -- \
            statekeeper node ok-to-stop --wait 60s ${ALLOW_UNREADABLE:+--allow-unreadable} 2>&1); then
            obstacle="$next may not stop: $answer"
            return 1
        fi
    fi
    # Each check can take a minute, and a pod may have failed meanwhile.
    [ "$(snapshot "$@")" = "$seen" ] || obstacle="the pods have changed"
    [ -z "$obstacle" ]
}

# A wrong context or namespace fails at once. Later errors of kubectl are retried.
snapshot "$@" >/dev/null
last_step=$(date +%s) reported=''
while :; do
    if seen=$(snapshot "$@"); then
        plan <<END
$seen
END
    else
        obstacle="kubectl has failed"
    fi
    if [ -z "$obstacle" ] && confirm "$@"; then
        if [ -z "$next" ]; then
            echo "all $replicas pods are up to date"
            exit 0
        fi
        echo "replacing $next"
        # This returns when the pod is gone.
        if kubectl "$@" delete pod "$next" --timeout "${TIMEOUT}s"; then
            last_step=$(date +%s) reported=''
            continue
        fi
        obstacle="$next could not be deleted"
    fi
    if [ $(($(date +%s) - last_step)) -ge "$TIMEOUT" ]; then
        cat >&2 <<END
The update is incomplete after $TIMEOUT s without progress: $obstacle.
The remaining pods were left as they are. See 'kubectl describe pod' and 'kubectl logs'.
Fix the cause, or put the previous image into the file and apply it. Then run this again.
If several pods cannot start, delete those yourself with 'kubectl delete pod'. Their volumes stay.
END
        exit 1
    fi
    [ "$obstacle" = "$reported" ] || echo "waiting: $obstacle"
    reported=$obstacle
    sleep 2
done
