#!/usr/bin/env bash
# Rebuilds the samples' .wasm files and records which sources they were built from.
# Needs the target wasm32-wasip2 (`rustup target add wasm32-wasip2`), and for C clang and a libc for WASI: Zig, which
# has them all (`pip install ziglang`).
set -euo pipefail
cd "$(dirname "$0")"
# Panic messages name source files: without where they lie on this machine.
for sources in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*; do
    RUSTFLAGS+=" --remap-path-prefix=$sources=crates"
done
export RUSTFLAGS
cargo build --release --locked --target wasm32-wasip2
out=${CARGO_TARGET_DIR:-target}/wasm32-wasip2/release
cp "$out/admission-webhook.wasm" admission-webhook/admission-webhook.wasm
cp "$out/hello_http.wasm" hello-http/hello-http.wasm
cp "$out/hello_p3.wasm" hello-p3/hello-p3.wasm
cp "$out/counter.wasm" counter/counter.wasm
cp "$out/echo-tcp.wasm" echo-tcp/echo-tcp.wasm
cp "$out/echo_p3.wasm" echo-p3/echo-p3.wasm
cp "$out/guestbook_frontend.wasm" guestbook/guestbook-frontend.wasm
cp "$out/guestbook-store.wasm" guestbook/guestbook-store.wasm
cp "$out/sensor.wasm" sensor/sensor.wasm
cp "$out/thermostat.wasm" thermostat/thermostat.wasm
cp "$out/visits.wasm" visits/visits.wasm
cp "$out/website-operator.wasm" operator/website-operator.wasm
cp "$out/website_server.wasm" operator/website-server.wasm
cp "$out/gardener.wasm" embedded-node/gardener/gardener.wasm
zig=$(command -v zig || command -v python-zig)
"$zig" cc -target wasm32-wasi -Os -s -Wall -Wextra word-count/word-count.c -o word-count/word-count.wasm
cd .. && cargo xtask samples --record
