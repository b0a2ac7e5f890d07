# shellcheck shell=bash
# Sourced by each `check`. It changes to a temporary copy of the check's folder, so that no tool writes to the sources.
set -euo pipefail
folder=$(realpath "$(dirname "$0")")
root=$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")
# shellcheck source=../tests/guests/toolchain.sh
source "$root/tests/guests/toolchain.sh"
export WASI_SDK_PATH=${WASI_SDK_PATH:-$tools/wasi-sdk}
# For the tools that validate their own caches.
# shellcheck disable=SC2034 # The checks use it.
cache=${CARGO_TARGET_DIR:-$root/target}/tmp/languages/${folder##*/}-check

# need PROGRAM...: skips the check unless all are installed.
need() {
    local program
    for program; do
        tool "$program" >/dev/null || missing "\`$program\` is missing or too old: run \`.ci/install\`"
    done
}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
tar -c --dereference -C "$folder" --exclude node_modules . | tar -x -C "$work"
cd "$work"
