//! Judges a program that computes without calling the host, as one does that waits for a thread or has an endless loop.
//!
//! The limits are CPU time, so a program that is throttled or starved reaches them later.

/// The condition of a Pod with such a program.
pub const CONDITION: &str = "dhow.dev/Stuck";
/// The reason of the event that goes with it.
pub const EVENT: &str = "Stuck";

/// By this time most clients of a server have given up.
const SERVER_MS: u64 = 10_000;
/// Longer than usual starts and work items, which also read, write or log in between.
const OTHER_MS: u64 = 120_000;

/// The verdict on a long computation. A worse one is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Nothing shows that anybody waits for it, so it may be doing its work.
    LongComputation,
    /// A server has begun to serve, and now serves nobody.
    NotServing,
}

/// The purpose of a program, as far as its node can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    /// It runs to completion, as a Job does.
    Complete,
    /// It keeps running: a worker, a handler, or a server that is still starting.
    Run,
    /// It has taken a client's request on a socket of its own.
    Serve,
}

impl Verdict {
    /// Judges a computation that has taken this much CPU time so far.
    pub fn of(duty: Duty, cpu_ms: u64) -> Option<Self> {
        match duty {
            Duty::Complete => None,
            Duty::Run => (cpu_ms >= OTHER_MS).then_some(Self::LongComputation),
            Duty::Serve => (cpu_ms >= SERVER_MS).then_some(Self::NotServing),
        }
    }

    /// Returns the reason of [`CONDITION`].
    pub fn reason(self) -> &'static str {
        match self {
            Self::LongComputation => "LongComputation",
            Self::NotServing => "NotServing",
        }
    }

    /// Returns the CPU time from which it holds.
    pub fn after_ms(self) -> u64 {
        match self {
            Self::LongComputation => OTHER_MS,
            Self::NotServing => SERVER_MS,
        }
    }
}
