#!/usr/bin/env bash
# Rebuilds the .wasm files of the test guests and records which sources they were built from.
# Needs the WASI targets (`rustup target add wasm32-wasip1 wasm32-wasip2`).
# Needs the targets wasm32-wasip1 and wasm32-wasip2 (`rustup target add wasm32-wasip1 wasm32-wasip2`).
set -euo pipefail
cd "$(dirname "$0")"
# Panic messages name source files: without where they lie on this machine.
for sources in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*; do
    RUSTFLAGS+=" --remap-path-prefix=$sources=crates"
done
export RUSTFLAGS
cargo build --release --locked --target wasm32-wasip2
out=${CARGO_TARGET_DIR:-target}/wasm32-wasip2/release
cp "$out/brokers.wasm" brokers.wasm
cp "$out/brokers3.wasm" brokers3.wasm
cp "$out/subscriber.wasm" subscriber.wasm
cp "$out/http_guest.wasm" http.wasm
cp "$out/idle.wasm" idle.wasm
cp "$out/spin_variables.wasm" spin_variables.wasm
cp "$out/tool.wasm" tool.wasm
cp "$out/http3.wasm" http3.wasm
cp "$out/sql5.wasm" sql5.wasm
cp "$out/sql7.wasm" sql7.wasm
cp "$out/stores.wasm" stores.wasm
cp "$out/spin_stores.wasm" spin_stores.wasm
cp "$out/async_stores.wasm" async_stores.wasm
cp "$out/tool3.wasm" tool3.wasm
cp "$out/outbound.wasm" outbound.wasm
cp "$out/tls3.wasm" tls3.wasm
cargo build --release --locked --target wasm32-wasip1 -p posix -p tool
cp "$out/../../wasm32-wasip1/release/posix.wasm" posix.wasm
cp "$out/../../wasm32-wasip1/release/tool.wasm" tool1.wasm
cargo build --release --locked --target wasm32-wasip1 -p spin_module
cp "$out/../../wasm32-wasip1/release/spin_module.wasm" spin_module.wasm
# Its debug information stays, with paths as they are from here.
rustc --edition 2024 --crate-name lines --target wasm32-wasip2 -g -C opt-level=s -C panic=abort \
    -C link-self-contained=no -C link-arg=--export=_start --remap-path-prefix="$PWD=" -o lines.wasm lines/src/main.rs
# A test compares this record with the files, so that a changed source without its .wasm is noticed.
sha256sum Cargo.toml Cargo.lock */Cargo.toml */src/* *.wasm >built.txt
