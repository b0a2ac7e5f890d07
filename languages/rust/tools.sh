# shellcheck shell=bash disable=SC2154 # .ci/tools.sh sources this file, and explains it.

# Applications need a newer Rust than Dhow itself. It stays out of the user's own toolchains, and off PATH.
tool_rust-recent() {
    RUSTUP_HOME=$PWD rustup toolchain install 1.100.0 --no-self-update --profile minimal --target wasm32-wasip2
    ln -s toolchains/*/bin bin
}

# The native build of the test application, which would otherwise take most of its test's time limit.
tool_rust-app() {
    cargo build --quiet --release --locked --manifest-path "$root/languages/rust/tests/app"/Cargo.toml --target-dir target
    mv target/release/server .
    rm -r target
}
