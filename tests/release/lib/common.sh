# shellcheck shell=bash disable=SC2034
# The steps of the test, and what they share.

STEPS=(script deb cargo kubernetes chart outer limits device flux upgrade three)
declare -A NEEDS=([chart]=kubernetes [outer]=chart [limits]=chart [device]=outer [flux]=chart [upgrade]=outer [three]=kubernetes)

# The scratch folder, as the sandbox sees it.
WORK=/run/test
# The outer cluster's only node, and the router's address for the device.
NODE=192.0.2.1
PUBLIC=198.51.100.1

# A step stops at its first failure. Its trace has a descriptor of its own, so that no pattern can match it.
if [[ $0 == */steps/* ]]; then
    exec {BASH_XTRACEFD}>&2
    set -euxo pipefail
fi

fail() {
    echo "error: $*" >&2
    exit 1
}

# start NAME COMMAND...: runs a server until the sandbox ends.
start() {
    "${@:2}" </dev/null >>"$WORK/logs/$1.out" 2>&1 &
}

# prints PATTERN COMMAND...: succeeds if the command does, with output that matches an extended regular expression.
prints() {
    local output
    output=$("${@:2}" 2>&1) && [[ $output =~ $1 ]] && return
    printf '%s\n' "expected /$1/ from: ${*:2}" "$output" >&2
    return 1
}

# refuses PATTERN COMMAND...: the same for a command that must fail.
refuses() {
    prints "$1" negated "${@:2}"
}

negated() {
    ! "$@"
}

# eventually COMMAND...: repeats a command until it succeeds, for up to five minutes.
eventually() {
    local output began=$SECONDS
    until output=$("$@" 2>&1); do
        ((SECONDS - began < 300)) || fail "timed out: $*"$'\n'"$output"
        sleep "$(((SECONDS - began) / 15)).5"
    done
}

get() {
    curl --silent --show-error --fail --max-time 20 "$@"
}

# is_position_independent FILE: succeeds if the ELF type is ET_DYN, so that the kernel can randomize the addresses.
is_position_independent() {
    prints '^ +3$' od --address-radix n --skip-bytes 16 --read-bytes 2 --format u2 "$1"
}

# as_user NAME COMMAND...: runs a command without privileges, in a home folder of its own.
as_user() {
    install -d -o 65534 -g 65534 "$WORK/$1"
    setpriv --reuid 65534 --regid 65534 --clear-groups env --chdir="$WORK/$1" -u KUBECONFIG HOME="$WORK/$1" "${@:2}"
}

# runs_sample NAME BINARY SAMPLE_FOLDER: starts a cluster, gets the sample's answer and stops the cluster.
runs_sample() {
    as_user "$1" "$2" up -d
    as_user "$1" "$2" push "$3/hello-http.wasm" hello-http:1.0
    as_user "$1" "$2" apply -f "$3/hello-http.yaml"
    eventually prints '^Hello from hello-http-' get http://127.0.0.1:30080/
    echo "figure: the sample answered after $SECONDS s"
    as_user "$1" "$2" down
}
