#!/usr/bin/env bash
# The tests' `sh`, through which `dhow build` runs its commands. If one matches CACHED_STEPS and has succeeded with the
# same inputs before, this repeats its output and its changes to the working directory. Interpreters' snapshots differ
# with each build, so only this lets a node reuse their compiled code.
set -euo pipefail
[[ -n ${CACHED_STEPS:-} ]] || exec /bin/sh "$@"

variables() { env -u TEST_VARIABLES | LC_ALL=C sort; }
# The outermost shell is the test's. Its variables differ between runs, so only later changes are inputs.
export TEST_VARIABLES=${TEST_VARIABLES:-$(variables)}
[[ ${1:-} == -c && $2 =~ $CACHED_STEPS ]] || exec /bin/sh "$@"

# added OLD NEW: prints the lines that only NEW has.
added() { LC_ALL=C comm -13 <(LC_ALL=C sort "$1") <(LC_ALL=C sort "$2"); }
listing() { find . -mindepth 1 -printf '%C@ %p\n'; }
paths() { cut -d' ' -f2- "$@"; }

inputs() {
    cat "$0"
    printf '%s\n' "$PWD" "$CACHED_INPUTS" "$@"
    added <(echo "$TEST_VARIABLES") <(variables) | sed -E '/^(OLDPWD|SHLVL|_)=/d'
    # Modification times are no input, so neither are those in Dhow's list of ignored files.
    local list=./.dhow/withheld.json
    [[ ! -e $list ]] || sed -E 's/":[0-9]+/"/g' "$list"
    tar --create --sort=name --mtime=@0 --format=gnu --hard-dereference --exclude="$list" .
}

entry=$CACHE/steps/$(inputs "$@" | b2sum | cut -c-32)
status=0
if [[ -e $entry/complete ]]; then
    xargs --delimiter='\n' rm -rf <"$entry/removed"
    # The files keep their times, or Python would write other bytecode before the next step.
    tar --extract --preserve-permissions --file "$entry/changed.tar"
else
    mkdir -p "$entry"
    listing >"$entry/before"
    CACHED_STEPS='' /bin/sh "$@" >"$entry/stdout" 2>"$entry/stderr" || status=$?
    if ((status == 0)); then
        listing >"$entry/after"
        added <(paths "$entry/after") <(paths "$entry/before") >"$entry/removed"
        added "$entry/before" "$entry/after" | paths | LC_ALL=C sort |
            tar --create --no-recursion --verbatim-files-from --files-from - --file "$entry/changed.tar"
        touch "$entry/complete"
    fi
fi
# The test removes the entries that it has not used.
touch "$entry"
cat "$entry/stdout"
cat "$entry/stderr" >&2
exit "$status"
