# shellcheck shell=bash disable=SC2154 # .ci/tools.sh sources this file, and explains it.

# The native build of the test application, which would otherwise take most of its test's time limit.
tool_rust-app() {
    cargo build --quiet --release --locked --manifest-path "$root/languages/rust/tests/app"/Cargo.toml --target-dir target
    mv target/release/server .
    rm -r target
}
