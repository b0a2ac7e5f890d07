#!/usr/bin/env bash
# Rebuilds first.wasm. Needs the target wasm32-wasip2 (`rustup target add wasm32-wasip2`).
set -euo pipefail
cd "$(dirname "$0")"
rustc --edition 2024 --target wasm32-wasip2 -O -C codegen-units=1 -C lto -C panic=abort -C strip=symbols \
    --remap-path-prefix="$PWD=" -o first.wasm first.rs
