#!/usr/bin/env bash
# Rebuilds the .wasm files of the test guests and records which sources they were built from.
# Needs the targets wasm32-wasip1 and wasm32-wasip2 (`rustup target add wasm32-wasip1 wasm32-wasip2`).
set -euo pipefail
cd "$(dirname "$0")"
# Panic messages name source files: without where they lie on this machine.
for sources in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*; do
    RUSTFLAGS+=" --remap-path-prefix=$sources=crates"
done
export RUSTFLAGS
cargo build --release --locked --target wasm32-wasip2 --workspace --exclude posix --exclude spin_module
cargo build --release --locked --target wasm32-wasip1 -p posix -p spin_module -p tool
p1=${CARGO_TARGET_DIR:-target}/wasm32-wasip1/release
p2=${CARGO_TARGET_DIR:-target}/wasm32-wasip2/release
for name in async_stores brokers brokers3 chain forward hoard hoard_http http3 idle ledger mqtt mqtt3 outbound service3 spin_stores spin_variables sql5 sql7 stores subscriber tls3 tool tool3 typed typed3; do
    cp "$p2/$name.wasm" .
done
cp "$p2/http_guest.wasm" http.wasm
cp "$p1/posix.wasm" "$p1/spin_module.wasm" .
cp "$p1/tool.wasm" tool1.wasm
# Its debug information stays, with paths as they are from here.
rustc --edition 2024 --crate-name lines --target wasm32-wasip2 -g -C opt-level=s -C panic=abort \
    -C link-self-contained=no -C link-arg=--export=_start --remap-path-prefix="$PWD=" -o lines.wasm lines/src/main.rs
# A test compares this record with the files, so that a changed source without its .wasm is noticed.
sha256sum Cargo.toml Cargo.lock */Cargo.toml */src/* *.wasm >built.txt
