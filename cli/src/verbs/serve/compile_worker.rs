//! `dhow compile-worker`: the internal subprocess in which a node compiles one program.

use dhow_engine::{CompileLimits, Compiler, Target, Worker};

/// What it may use.
#[derive(clap::Parser)]
pub(crate) struct Args {
    /// Limits on memory in bytes, CPU time in seconds and wall time in seconds
    limits: CompileLimits,
    /// The compilation target
    target: Target,
}

/// The name of this verb, for those who execute this binary again.
pub(crate) const VERB: &str = "compile-worker";

pub(crate) fn run(args: &Args) -> u8 {
    dhow_engine::compile_worker(args.limits, &args.target)
}

/// Compiles by executing this binary again.
pub(crate) fn compiler() -> Compiler {
    Compiler::Worker(Worker::this_binary(VERB))
}
