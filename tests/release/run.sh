#!/usr/bin/env bash
# Follows the whole path from a signed release to running applications. See docs/internals/release-test.md.
# Usage: run.sh [--hold] RELEASE_FOLDER [STEP...]
set -euo pipefail
HERE=$(dirname "$(realpath "$0")")
REPO=$(realpath "$HERE/../..")
# shellcheck source=lib/common.sh
source "$HERE/lib/common.sh"

HOLD=
[[ ${1:-} != --hold ]] || { HOLD=1 && shift; }
[[ -f ${1:-}/SHA256SUMS.sig ]] || fail "usage: $0 [--hold] SIGNED_RELEASE_FOLDER [STEP...], with steps from: ${STEPS[*]}"
((EUID == 0)) || fail "this test creates namespaces and control groups: run it as root"
RELEASE=$(realpath "$1")
shift
(($#)) || set -- "${STEPS[@]}"
SELECTED=" "
for step in "$@"; do
    [[ " ${STEPS[*]} " == *" $step "* ]] || fail "unknown step \`$step\`: choose from ${STEPS[*]}"
    while [[ $step ]]; do
        SELECTED+="$step "
        step=${NEEDS[$step]:-}
    done
done

base=$(realpath --canonicalize-missing "${DHOW_RELEASE_TEST_DIR:-$REPO/target/release-test}")
TOOLS=$base/tools
mkdir -p "$base"
exec 9>"$base/lock"
flock --nonblock 9 || fail "another run uses $base"
rm -rf "$base/run"
mkdir -p "$base/run/logs"

# Only these two commands use the network and the caller's PATH.
[[ $SELECTED != *" kubernetes "* ]] || "$HERE/tools.sh" "$TOOLS"
if [[ $SELECTED == *" cargo "* ]]; then
    env --chdir=/ cargo install --locked --git "file://$REPO" --rev "$(git -C "$REPO" rev-parse HEAD)" \
        --root "$base/cargo" dhow
    cp "$base/cargo/bin/dhow" "$base/run/dhow-from-git"
fi

# The kubelet gets a new group in each hierarchy, below that of this process, and sees it as the root.
groups=()
clean_up() {
    ((${#groups[@]} == 0)) || find "${groups[@]}" -depth -type d -delete
    find "$base/run" -mindepth 1 -maxdepth 1 ! -name logs -exec rm -rf {} +
    echo "logs: $base/run/logs"
}
trap clean_up EXIT
if [[ $SELECTED == *" kubernetes "* ]]; then
    [[ -d /sys/fs/cgroup/memory ]] || fail "the step \`kubernetes\` needs cgroup v1; script, deb and cargo do not"
    while IFS=: read -r _ controllers path; do
        [[ $controllers ]] || continue
        group=/sys/fs/cgroup/${controllers#name=}${path%/}/dhow-release-test-$$
        mkdir "$group"
        groups+=("$group")
        [[ $controllers != cpuset ]] || cp "$group"/../cpuset.{cpus,mems} "$group"
    done </proc/self/cgroup
fi

(
    for group in "${groups[@]}"; do echo "$BASHPID" >"$group/cgroup.procs"; done
    # All processes end with the first one of the PID namespace.
    exec env -i PATH=/usr/sbin:/usr/bin HERE="$HERE" REPO="$REPO" RELEASE="$RELEASE" TOOLS="$TOOLS" \
        SELECTED="$SELECTED" HOLD="$HOLD" unshare --net --mount --uts --ipc --cgroup --pid --kill-child --mount-proc \
        bash "$HERE/lib/sandbox.sh" "$base/run" "${groups[@]}"
)
