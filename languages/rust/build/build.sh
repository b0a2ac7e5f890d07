# shellcheck shell=sh
# Builds an application for Dhow. Run it in the project; its arguments go to `cargo build`.
set -eu
here=.dhow/rust

# The driver needs a recent compiler itself, so this check cannot be a part of it.
version=$(rustc --version)
if [ "$(echo "$version" | cut -d. -f2)" -lt 100 ]; then
    echo "error: an application needs Rust 1.100 or newer, and this folder uses $version" >&2
    echo "hint: run \`rustup toolchain install 1.100.0 --target wasm32-wasip2 && rustup override set 1.100.0\`" >&2
    [ -z "${RUSTUP_TOOLCHAIN-}" ] || echo "      and unset RUSTUP_TOOLCHAIN" >&2
    exit 1
fi
if [ ! -d "$(rustc --print target-libdir --target wasm32-wasip2)" ]; then
    echo "error: $version has no standard library for wasm32-wasip2" >&2
    exit 1
fi

driver=$here/driver-$({ rustc -vV && cat $here/driver/*.rs; } | cksum | cut -d' ' -f1)
if [ ! -x "$driver" ]; then
    rustc --edition 2024 --cap-lints allow -C strip=symbols $here/driver/main.rs -o "$driver.$$"
    mv "$driver.$$" "$driver"
fi

# Cargo notices only a change of the wrapper's path.
RUSTC_WORKSPACE_WRAPPER=$(pwd -P)/$here/rustc-$(cksum <$here/rustc.sh | cut -d' ' -f1)
export RUSTC_WORKSPACE_WRAPPER
[ -x "$RUSTC_WORKSPACE_WRAPPER" ] || install $here/rustc.sh "$RUSTC_WORKSPACE_WRAPPER"
exec "$driver" "$@"
