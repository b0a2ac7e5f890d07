#!/usr/bin/env bash
# Rebuilds the .wasm files. Needs the target wasm32-wasip2 (`rustup target add wasm32-wasip2`).
set -euo pipefail
cd "$(dirname "$0")"
# Panic messages name source files. Keep this machine's paths out of them.
for sources in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*; do
    RUSTFLAGS+=" --remap-path-prefix=$sources=crates"
done
export RUSTFLAGS
cargo build --release --locked --target wasm32-wasip2
cp "${CARGO_TARGET_DIR:-target}"/wasm32-wasip2/release/{app,load}.wasm .
