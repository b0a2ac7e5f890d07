#!/usr/bin/env bash
# Builds and runs the SQLite fuzz target with AddressSanitizer. The arguments are libFuzzer's, such as -max_total_time=1800.
# With --tests, it runs the SQLite tests under the sanitizer instead.
# It needs Clang with its sanitizer libraries; CLANG names the program.
#
# Only SQLite and the crate that calls it are instrumented, so Wasmtime and Tokio add no noise to the coverage. For that,
# Cargo calls this script in place of both compilers. Stacks are not checked, because coroutines switch them.
set -euo pipefail
clang=${CLANG:-clang}

case ${0##*/}:${CARGO_PKG_NAME:-} in
cc:dhow-sqlite) exec "$clang" "$@" -O1 -fsanitize=address,fuzzer-no-link -mllvm -asan-stack=0 ;;
cc:*) PATH=${PATH//"${0%/*}:"/} exec cc "$@" ;;
wrapper:dhow-interfaces)
    RUSTC_BOOTSTRAP=1 exec "$@" -Zsanitizer=address -Cunsafe-allow-abi-mismatch=sanitizer -Cpasses=sancov-module \
        -Cllvm-args=-asan-stack=0 -Cllvm-args=-sanitizer-coverage-{level=3,inline-8bit-counters,pc-table}
    ;;
wrapper:dhow-fuzz-sqlite)
    [[ -n ${CARGO_BIN_NAME:-} ]] || exec "$@"
    exec "$@" --cfg fuzzing -Cunsafe-allow-abi-mismatch=sanitizer -Clinker="$clang" -Cdefault-linker-libraries \
        -Clink-arg=-fsanitize=address,fuzzer
    ;;
wrapper:dhow-engine)
    exec "$@" -Cunsafe-allow-abi-mismatch=sanitizer -Clinker="$clang" -Cdefault-linker-libraries \
        -Clink-arg=-fsanitize=address
    ;;
wrapper:*) exec "$@" ;;
esac

cd "$(dirname "$0")/../.."
# Cargo cannot tell these artifacts from ordinary ones.
export CARGO_TARGET_DIR=$PWD/target/fuzz-sqlite
shims=$CARGO_TARGET_DIR/shims
mkdir -p "$shims" fuzz/{corpus,artifacts}/sqlite
for name in cc wrapper; do ln -sf "$PWD/fuzz/sqlite/run.sh" "$shims/$name"; done
export PATH=$shims:$PATH RUSTC_WRAPPER=$shims/wrapper
if [[ ${1:-} == --tests ]]; then
    # Wasmtime has its own signal stacks, and the tests' engine is never dropped.
    ASAN_OPTIONS=use_sigaltstack=0:detect_leaks=0 exec cargo test --workspace --test containers stores::sqlite
fi
cargo build --workspace --bin dhow-fuzz-sqlite
# The entropic schedule and a leak check after each input would take most of the time. The target checks for leaks itself.
exec "$CARGO_TARGET_DIR/debug/dhow-fuzz-sqlite" -entropic=0 -detect_leaks=0 -timeout=60 -max_len=2048 \
    -artifact_prefix=fuzz/artifacts/sqlite/ "$@" fuzz/corpus/sqlite fuzz/sqlite/seeds
