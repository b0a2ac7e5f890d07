//! The limits of the compiler, for a node and for a control node that compiles for agents.

use dhow_node::CompilerLimits;
use std::time::Duration;

#[derive(Default, clap::Args)]
pub(crate) struct CompileArgs {
    /// The memory that compiling one program may use, such as 6Gi [default: 2Gi or, for a large program, more, up
    /// to the machine's memory]
    #[arg(long, value_name = "SIZE", value_parser = memory_bytes)]
    compile_memory: Option<u64>,
    /// The time that compiling a program of up to 32 MiB may take; larger programs get more in proportion [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = timeout_s)]
    compile_timeout: Option<u64>,
}

impl CompileArgs {
    pub(crate) fn is_set(&self) -> bool {
        self.compile_memory.is_some() || self.compile_timeout.is_some()
    }

    pub(crate) fn limits(&self) -> CompilerLimits {
        CompilerLimits { memory_bytes: self.compile_memory, time: self.compile_timeout.map(Duration::from_secs) }
    }
}

fn memory_bytes(text: &str) -> Result<u64, &'static str> {
    dhow_node::parse_size(text).ok().filter(|bytes| *bytes >= 64 << 20).ok_or("expected at least 64Mi, such as 6Gi")
}

fn timeout_s(text: &str) -> Result<u64, &'static str> {
    let seconds = dhow_types::duration_ms(text).map(|ms| ms / 1000).filter(|seconds| (1..=86_400).contains(seconds));
    seconds.ok_or("expected a duration from 1s to 24h, such as 20m")
}
