# shellcheck shell=bash
# Timed steps, shared by `run` and `install`.

# The lines that `step` has printed, for a summary.
timings=()

# step NAME COMMAND...: runs a command and prints how long it took. Exits the script if the command fails.
step() {
    local name=$1 started=$SECONDS status=0
    shift
    echo "==> $name"
    "$@" || status=$?
    timings+=("$(printf '%5d s  %s' $((SECONDS - started)) "$name")")
    if ((status != 0)); then
        timings[-1]+=": FAILED with status $status"
    fi
    echo "${timings[-1]}"
    ((status == 0)) || exit "$status"
}
