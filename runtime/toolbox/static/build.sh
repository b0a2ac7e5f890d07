#!/usr/bin/env bash
# Rebuilds static.wasm.gz and records which sources it was built from.
# Needs the target wasm32-wasip2 (`rustup target add wasm32-wasip2`).
set -euo pipefail
cd "$(dirname "$0")"
# Keeps this machine's paths out of panic messages.
for sources in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*; do
    RUSTFLAGS+=" --remap-path-prefix=$sources=crates"
done
export RUSTFLAGS
cargo build --release --locked --target wasm32-wasip2
cp "${CARGO_TARGET_DIR:-target}/wasm32-wasip2/release/dhow_static_guest.wasm" static.wasm
# A test compares this record with the files, so that a changed source without its .wasm is noticed.
find src Cargo.toml Cargo.lock static.wasm -type f | LC_ALL=C sort | xargs sha256sum >built.txt
gzip -9nf static.wasm
