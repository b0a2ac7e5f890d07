#!/usr/bin/env bash
# Compiles kdf.c into the adapter, as text, so that projects need no C compiler. Needs the WASI SDK in WASI_SDK_PATH.
# Usage: build.sh [OUTPUT]
set -euo pipefail
here=$(dirname "$0")
library=$(mktemp)
trap 'rm -f "$library"' EXIT
"$WASI_SDK_PATH/bin/clang" --target=wasm32-wasip1 -O2 -Wall -Wextra -Werror -fPIC -shared -nostdlib \
    -Wl,--experimental-pic,--unresolved-symbols=import-dynamic,--no-entry,--strip-all -o "$library" "$here/kdf.c"
python3 -m base64 "$library" >"${1:-$here/../../runtime/dhow_wasi/kdf.base64}"
