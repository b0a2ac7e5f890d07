#!/usr/bin/env bash
# Adds the target wasm32-wasip2 to the Rust toolchain on a Debian machine where `rustup target add` cannot download it.
# It compiles the standard library from Debian's package of the same version, which takes about a minute.
# Usage: rust-wasi.sh DEBIAN_MIRROR
set -euo pipefail
mirror=$1
target=wasm32-wasip2
version=$(rustc -vV | sed -n 's/^release: //p')
lib=$(rustc --print target-libdir --target "$target")
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"

# Package lists of its own leave those of the system unchanged.
mkdir -p lists/partial
for suite in trixie-backports sid; do
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main"
done >sources.list
options=(-qq -o "Dir::Etc::sourcelist=$work/sources.list" -o Dir::Etc::sourceparts=/dev/null
    -o "Dir::State::lists=$work/lists" -o "Dir::Cache=$work/cache" -o Acquire::Languages=none
    -o "APT::Sandbox::User=$(id -un)")
apt-get "${options[@]}" update

# unpack PACKAGE PATTERN: unpacks the oldest version that matches into `root`.
unpack() {
    local found
    found=$(apt-cache "${options[@]}" madison "$1" | cut -d'|' -f2 | tr -d ' ' | grep -E "$2" | tail -1) ||
        { echo "Debian has no version of $1 that matches $2" >&2; exit 1; }
    apt-get "${options[@]}" download "$1=$found"
    dpkg-deb --extract "$1"_*.deb root
}
unpack rust-src "^$version\+"
unpack wasi-libc '^0\.0~git202[6-9]'

mkdir src
echo '#![no_std]' >src/lib.rs
printf '[package]\nname = "seed"\nedition = "2021"\n[workspace]\n' >Cargo.toml
# The variable points `build-std` at the sources without a change of the toolchain. Bitcode keeps LTO possible.
RUSTC_BOOTSTRAP=1 __CARGO_TESTS_ONLY_SRC_ROOT=$work/root/usr/src/rustc-$version/library RUSTFLAGS=-Cembed-bitcode=yes \
    cargo build --quiet --release --target "$target" --target-dir target -Z build-std=std,panic_abort,test

mkdir -p lib/self-contained "$(dirname "$lib")"
rm "target/$target/release/deps"/libseed-*.rlib
cp "target/$target/release/deps"/*.rlib lib
cp "root/usr/lib/$target"/{crt1-command.o,crt1-reactor.o,libc.a} lib/self-contained
mv lib "$lib"
