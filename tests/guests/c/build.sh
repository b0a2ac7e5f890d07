#!/usr/bin/env bash
# Builds the C guests, `program.wasm` and `handler.wasm`, into the given directory. Exits with 77 if there is no toolchain;
# ../README.md lists the supported ones.
set -euo pipefail
out=$(realpath "$1")
cd "$(dirname "$0")"
source ../toolchain.sh

if [[ -n ${WASI_SDK_PATH:-} ]]; then
    cc=("$WASI_SDK_PATH/bin/clang" --target=wasm32-wasip2 -Os -Wall -Wextra)
    "${cc[@]}" program.c -o "$out/program.wasm"
    "${cc[@]}" -mexec-model=reactor handler.c -Wl,--component-type,handler.wit -o "$out/handler.wasm"
    exit
fi

# Zig is the compiler. The linker, which also turns modules into components, comes with Rust.
zig=$(tool zig) || zig=$(tool python-zig) || missing "WASI_SDK_PATH is not set and \`zig\` is not installed"
rustlib=$(rustc --print sysroot)/lib/rustlib
bin=$rustlib/$(rustc -vV | sed -n 's/^host: //p')/bin
if [[ -d $tools/wasi-libc ]]; then
    libc=$tools/wasi-libc/lib
    builtins=("$libc/builtins.a")
    headers=(-I "$tools/wasi-libc/include")
else
    libc=$rustlib/wasm32-wasip2/lib/self-contained
    builtins=("$libc"/../libcompiler_builtins-*.rlib)
    headers=(-D__wasilibc_use_wasip2)
fi
[[ -f $libc/libc.a ]] || missing "wasi-libc is not installed: run \`.ci/install wasi-libc\`"

# compile SOURCE START ENTRY FLAGS...
compile() {
    local source=$1 start=$2 entry=$3
    shift 3
    "$zig" cc -target wasm32-wasi "${headers[@]}" -Os -Wall -Wextra -c "$source.c" -o "$out/$source.o"
    "$bin/wasm-component-ld" --wasm-ld-path "$bin/gcc-ld/wasm-ld" --entry "$entry" --strip-all "$@" \
        "$libc/$start.o" "$out/$source.o" "$libc/libc.a" "${builtins[@]}" -o "$out/$source.wasm"
}
compile program crt1-command _start
compile handler crt1-reactor _initialize --component-type handler.wit
