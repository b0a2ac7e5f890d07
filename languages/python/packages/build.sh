#!/usr/bin/env bash
# Compiles an extension into the adapter, as text, so that projects need no C compiler. Needs the WASI SDK in WASI_SDK_PATH.
# Usage: build.sh kdf|nesting|vfs [OUTPUT]
set -euo pipefail
here=$(dirname "$0")
library=$(mktemp)
trap 'rm -f "$library"' EXIT
"$WASI_SDK_PATH/bin/clang" --target=wasm32-wasip1 -std=c23 -O2 -Wall -Wextra -Werror -fPIC -shared -nostdlib \
    -Wl,--experimental-pic,--unresolved-symbols=import-dynamic,--no-entry,--strip-all -o "$library" "$here/$1/$1.c"
python3 -m base64 "$library" >"${2:-$here/../runtime/dhow_wasi/$1.base64}"
