#!/bin/sh
# The commands that tests start from a shell. A shell cannot start a WebAssembly program, so this script is at its path.
case "$1" in
connect)
    seconds=${2#--timeout=}
    why=$(nc -z -w "${seconds%s}" "${3%:*}" "${3##*:}" 2>&1) && exit 0
    case "$why" in
    *refused*) echo REFUSED >&2 ;;
    *"timed out"*) echo TIMEOUT >&2 ;;
    *) echo "OTHER: $why" >&2 ;;
    esac
    exit 1
    ;;
logs-generator)
    for id in $(seq 0 $(($3 - 1))); do
        echo "$id GET /api/v1/namespaces/default/pods/pod-$id 200" >&2
        sleep $((${5%s} / $3))
    done
    ;;
pause) sleep infinity ;;
*)
    echo "/agnhost $1 cannot be started from a shell" >&2
    exit 127
    ;;
esac
