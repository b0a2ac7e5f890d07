#!/usr/bin/env bash
# Rebuilds the programs in this folder. Needs the target wasm32-wasip2 (`rustup target add wasm32-wasip2`).
set -euo pipefail
cd "$(dirname "$0")"
# Keeps this machine's paths out of panic messages.
RUSTFLAGS+=" --remap-path-prefix=$(realpath ../../../runtime/toolbox)=toolbox"
for sources in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*; do
    RUSTFLAGS+=" --remap-path-prefix=$sources=crates"
done
export RUSTFLAGS
cargo build --release --locked --target wasm32-wasip2
install --mode=644 "${CARGO_TARGET_DIR:-target}"/wasm32-wasip2/release/*.wasm .
