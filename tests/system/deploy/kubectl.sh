# A mock of kubectl, of the StatefulSet controller and of the clock, for rollout.sh.
#
# Each pod is a file with its revision and its state. A pod of the revision 'bad' never starts.
#
#   ready                           serves
#   missing, starting, terminating  reaches the next state with each 'sleep'
#   crashed, stuck                  is not ready, without and with a process
#   lost                            is listed as ready, but its machine is gone
#
# The file 'events' gets the deletions and the successful checks. Tests override the hooks.

wanted_revision=new
on_wait_safe() { :; }
on_ok_to_stop() { :; }
on_get() { :; }
is_observed() { :; }

pod() { echo "$2 $3" >"$1"; }
now() { cat clock; }
date() { now; }
echo 0 >clock
: >events

sleep() {
    echo $(($(now) + $1)) >clock
    for file in app-*; do
        read -r its_revision state <"$file"
        case $state/$its_revision in
        terminating/*) pod "$file" "$wanted_revision" missing ;;
        missing/bad) pod "$file" bad crashed ;;
        missing/*) pod "$file" "$its_revision" starting ;;
        starting/*) pod "$file" "$its_revision" ready ;;
        esac
    done
}

kubectl() (
    [ "$1 $2" = '--namespace games' ] || exit 1
    shift 2
    case "$*" in
    'get statefulset app '*)
        on_get || exit 1
        if is_observed; then echo "2  2  3  $wanted_revision"; else echo '2  1  3  old'; fi
        ;;
    'get pods --selector app=game '*)
        for file in app-*; do
            read -r its_revision state <"$file"
            case $state in
            ready | lost) echo "$file  $its_revision  True    <none>  12:00" ;;
            terminating) echo "$file  $its_revision  True    12:01   12:00" ;;
            starting | stuck) echo "$file  $its_revision  False   <none>  12:00" ;;
            crashed) echo "$file  $its_revision  <none>  <none>  <none>" ;;
            esac
        done
        ;;
    'exec '*' --container node -- statekeeper --remsh app --eval wait_safe')
        grep -q ready "$2" && on_wait_safe && echo "safe $2" >>events
        ;;
    'exec '*' --container node -- statekeeper node ok-to-stop --wait 60s')
        grep -q ready "$2" && on_ok_to_stop && echo "safe to stop $2" >>events
        ;;
    'exec '*' --container node -- statekeeper node ok-to-stop --wait 60s --allow-unreadable')
        grep -q ready "$2" && echo "safe to stop $2" >>events
        ;;
    'delete pod '*)
        echo "delete $3" >>events
        for file in app-*; do
            [ "$file" = "$3" ] || grep -q ready "$file" || echo "also down: $file" >>events
        done
        pod "$3" "$wanted_revision" missing
        ;;
    *) echo "unknown: $*" >>events && exit 1 ;;
    esac
)
