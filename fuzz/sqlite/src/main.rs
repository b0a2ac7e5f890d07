//! Fuzzes the SQLite layer through the guest's interface. `run.sh` builds and runs it; `script` describes the input.
//!
//! In an ordinary build, it replays the files that the command line names. It is separate from `dhow-fuzz` because it needs
//! Wasmtime, and because time slices make its runs depend on the clock.

#![cfg_attr(fuzzing, no_main)]

mod guest;
mod script;

use std::sync::LazyLock;

use dhow_test_features as _;
use tokio::runtime::{Builder, Runtime};

/// Short, because many inputs wait for a lock or never end.
const TIMEOUT: &str = "60ms";

static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_current_thread().enable_all().build().expect("a runtime"));

/// libFuzzer's entry point. A panic aborts the process.
#[cfg(fuzzing)]
#[unsafe(export_name = "LLVMFuzzerTestOneInput")]
unsafe extern "C" fn test_one_input(data: *const u8, size: usize) -> std::ffi::c_int {
    // SAFETY: libFuzzer passes an allocation of this size.
    RUNTIME.block_on(script::run(unsafe { std::slice::from_raw_parts(data, size) }, TIMEOUT));
    0
}

#[cfg(not(fuzzing))]
fn main() -> std::io::Result<()> {
    for path in std::env::args_os().skip(1) {
        RUNTIME.block_on(script::run(&std::fs::read(path)?, TIMEOUT));
    }
    Ok(())
}

#[test]
fn every_seed_reaches_sqlite_and_passes_the_checks() {
    for seed in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/seeds")).unwrap() {
        let input = std::fs::read(seed.as_ref().unwrap().path()).unwrap();
        RUNTIME.block_on(script::run(&input, TIMEOUT));
        assert!(RUNTIME.block_on(script::run(&input, "5s")) > 0, "{seed:?}");
    }
}
