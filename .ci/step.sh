# shellcheck shell=bash
# The cache and the timed steps that `run` and `install` share.

# Holds what outlives a clone. It is safe to delete.
cache=$(realpath -m "${DHOW_TEST_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/dhow-tests}")

# cache_dir NAME: creates and prints the directory of the cache for the versions on standard input. Directories for other
# versions are removed after two weeks without use.
cache_dir() {
    local dir
    dir=$cache/$1-$(sha256sum | cut -c-16)
    mkdir -p "$dir" && touch "$dir" || return
    find "$cache" -mindepth 1 -maxdepth 1 -regextype posix-extended -regex ".*/$1-[0-9a-f]{16}" -mtime +14 -exec rm -rf {} +
    echo "$dir"
}

# lock DIRECTORY: waits until no other script uses it, and keeps it until this shell exits. Steps do not inherit the lock,
# so a process that they leave behind blocks nothing.
lock() {
    exec 9<"$1"
    flock --nonblock 9 || { echo "waiting for another run in $1" && flock 9; }
}

# The lines that `step` has printed, for a summary.
timings=()

# Prints the user and system time, in seconds, of this shell's children that have ended, with their descendants.
processor_seconds() {
    local fields
    read -ra fields < <(sed 's/.*) //' "/proc/${shell_pid:-$$}/stat")
    echo $(((fields[13] + fields[14]) / $(getconf CLK_TCK)))
}

# step NAME COMMAND...: runs a command and prints its elapsed and processor time. Returns its status.
step() {
    local name=$1 started=$SECONDS status=0 shell_pid=$BASHPID used
    used=$(processor_seconds)
    shift
    echo "==> $name"
    "$@" 9<&- || status=$?
    timings+=("$(printf '%5d s %5d s of processors  %s' $((SECONDS - started)) $(($(processor_seconds) - used)) "$name")")
    if ((status != 0)); then
        timings[-1]+=": FAILED with status $status"
    fi
    echo "${timings[-1]}"
    return "$status"
}

# claim_builds DIRECTORY: marks what is built there as this shell's work, until the shell ends in any way.
claim_builds() {
    local owner=$BASHPID
    while kill -0 "$owner" 2>/dev/null && touch -d '3 seconds' "$1/last-run"; do sleep 1; done 9<&- &>/dev/null &
}

# has_only_claimed_builds DIRECTORY: fails if something else was built there since, or if the clock was set back. In both
# cases, a changed file can look older than its crate.
has_only_claimed_builds() {
    [[ -e $1/last-run ]] &&
        [[ -z $(find "$1" -mindepth 1 -maxdepth 4 ! -name last-run \( -newer "$1/last-run" -o -newermt '1 second' \) -print -quit) ]]
}
