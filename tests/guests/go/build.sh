#!/usr/bin/env bash
# Builds the Go guest, `program.wasm`, into the given directory.
# Exits with 77 if there is no toolchain.
set -euo pipefail
out=$(realpath "$1")
cd "$(dirname "$0")"
source ../toolchain.sh
go=$(tool go) || missing "\`go\` is not installed"
GOOS=wasip1 GOARCH=wasm GO111MODULE=off "$go" build -o "$out/program.wasm" main.go
