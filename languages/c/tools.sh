# shellcheck shell=bash disable=SC2154 # .ci/tools.sh sources this file, and explains it.

tool_zig() {
    pip_install ziglang==0.17.1
    ln -s venv/lib/*/site-packages/ziglang ziglang
    expose ziglang/zig
}

# wasi-libc and the compiler's built-in functions. Debian 13 is the first release whose wasi-libc has sockets.
tool_wasi-libc() {
    unpack_debian trixie wasi-libc libclang-rt-19-dev-wasm32
    cp -rL debian/usr/include/wasm32-wasip2 include
    cp -rL debian/usr/lib/wasm32-wasip2 lib
    cp debian/usr/lib/llvm-19/lib/clang/19/lib/wasi/libclang_rt.builtins-wasm32.a lib/builtins.a
    rm -r debian
}

# Arranges the parts of a WASI SDK, which no package registry has: Zig's Clang, Debian's wasi-libc and Rust's linker.
tool_wasi-sdk() {
    local zig libc linkers
    zig=$(realpath "$tools/zig/ziglang")
    libc=$(realpath "$tools/wasi-libc")
    linkers=$(rustc --print target-libdir)/../bin
    mkdir -p bin sysroot/lib resources/lib/wasm32-unknown-wasip2
    ln -s "$libc/include" sysroot/include
    ln -s "$libc/lib" sysroot/lib/wasm32-wasip2
    ln -s "$libc/lib/builtins.a" resources/lib/wasm32-unknown-wasip2/libclang_rt.builtins.a
    ln -s "$zig/lib/include" resources/include
    # shellcheck disable=SC2016 # The generated script expands PATH.
    printf '#!/usr/bin/env bash\nPATH=%q:%q:"$PATH" exec %q clang --sysroot %q -resource-dir %q "$@"\n' \
        "$linkers" "$linkers/gcc-ld" "$zig/zig" "$PWD/sysroot" "$PWD/resources" >bin/clang
    chmod +x bin/clang
}
