//! The `dhow` binary: the global allocator, and a call of `dhow-commands`.
//!
//! This crate is compiled last, alone and for speed, so everything else belongs in that library.

mod allocator;
#[cfg(any(target_env = "musl", test))]
mod memcmp;

use std::process::ExitCode;

/// Objects are made on one thread and freed on another all the time, which the C library's allocator is slow at: it took
/// a sixth of a busy control node's time.
#[global_allocator]
static ALLOCATOR: dhow_heap::Allocator<allocator::Mimalloc> = dhow_heap::Allocator(allocator::Mimalloc);

fn main() -> ExitCode {
    dhow::main(option_env!("DHOW_BUILD_COMMIT"))
}
