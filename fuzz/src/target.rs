//! The entry point of the binaries.

use std::io::{self, Write as _};

/// The parser's verdict on an input. Neither variant is a fault: a harness panics on those.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The parser accepted the input.
    Parsed,
    /// The parser, or the harness before it, rejected the input.
    Rejected,
}

/// Defines a libFuzzer target under `cargo fuzz`, and otherwise a `main` that calls [`replay`].
#[macro_export]
macro_rules! target {
    ($harness:path) => {
        #[cfg(fuzzing)]
        libfuzzer_sys::fuzz_target!(|input: &[u8]| {
            $harness(input);
        });

        #[cfg(not(fuzzing))]
        fn main() -> std::io::Result<()> {
            $crate::replay($harness)
        }
    };
}

/// Runs a harness on each file that the command line names, and prints the outcomes.
pub fn replay(harness: fn(&[u8]) -> Outcome) -> io::Result<()> {
    for path in std::env::args_os().skip(1) {
        let outcome = harness(&std::fs::read(&path)?);
        writeln!(io::stdout(), "{}: {outcome:?}", path.display())?;
    }
    Ok(())
}
