# shellcheck shell=bash
# The binary from `cargo install --git`, which run.sh has built, runs the sample outside the checkout.
# shellcheck source=../lib/common.sh
source "$HERE/lib/common.sh"

install -D -m 644 -t sample "$REPO"/samples/hello-http/hello-http.{wasm,yaml}
runs_sample cargo "$WORK/dhow-from-git" "$WORK/sample"
