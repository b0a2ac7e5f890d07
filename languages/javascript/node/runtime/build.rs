fn main() {
    println!("cargo::rustc-link-arg=--component-type={}/wit", env!("CARGO_MANIFEST_DIR"));
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-link-arg=-zstack-size={}", 4 << 20);
    let llhttp = ["api", "http", "llhttp"].map(|name| format!("crates/deno_node/ops/llhttp/c/{name}.c"));
    // With `__wasm__`, llhttp is a module of its own, and imports its callbacks.
    cc::Build::new().files(llhttp).flag("-U__wasm__").warnings(false).compile("llhttp");
}
