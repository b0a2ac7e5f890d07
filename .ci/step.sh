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

# step NAME COMMAND...: runs a command and prints how long it took. Returns its status.
step() {
    local name=$1 started=$SECONDS status=0
    shift
    echo "==> $name"
    "$@" 9<&- || status=$?
    timings+=("$(printf '%5d s  %s' $((SECONDS - started)) "$name")")
    if ((status != 0)); then
        timings[-1]+=": FAILED with status $status"
    fi
    echo "${timings[-1]}"
    return "$status"
}
