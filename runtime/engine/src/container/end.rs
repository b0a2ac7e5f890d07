//! Exit codes and reasons of containers.

use dhow_runtime_contract::ExitReason;
use wasmtime::{ThrownException, Trap};
use wasmtime_wasi::I32Exit;

use super::DesiredState;
use crate::trap::{describe, out_of_memory};

/// The exit code of a container that was stopped: 128 + SIGTERM.
const CODE_STOPPED: i32 = 143;
/// The exit code of a container that was killed or ran out of memory: 128 + SIGKILL.
pub(super) const CODE_KILLED: i32 = 137;
/// The exit code of a program that gave up by itself (a Rust panic, `abort`, an uncaught exception): 128 + SIGABRT.
const CODE_ABORTED: i32 = 134;
/// The exit code of every other trap: 128 + SIGSEGV.
const CODE_TRAPPED: i32 = 139;
/// The exit code of a container that could not be started, as other container runtimes have it.
const CODE_CANNOT_RUN: i32 = 128;

/// An [`Exit`](dhow_runtime_contract::Exit) without its times.
#[derive(Debug)]
pub(crate) struct End {
    pub(crate) code: i32,
    pub(crate) reason: ExitReason,
    pub(crate) message: String,
}

impl End {
    pub(crate) fn completed() -> Self {
        Self { code: 0, reason: ExitReason::Completed, message: String::new() }
    }

    pub(crate) fn cannot_run(message: String) -> Self {
        Self { code: CODE_CANNOT_RUN, reason: ExitReason::ContainerCannotRun, message }
    }

    pub(crate) fn exited(code: i32) -> Self {
        match code {
            0 => Self::completed(),
            _ => Self { code, reason: ExitReason::Error, message: String::new() },
        }
    }

    /// The exit caused by a request to stop or kill the container.
    pub(crate) fn requested(desired: DesiredState) -> Self {
        let code = if desired == DesiredState::Kill { CODE_KILLED } else { CODE_STOPPED };
        Self { code, reason: ExitReason::Killed, message: String::new() }
    }

    /// The end of a guest that did not return by itself.
    pub(crate) fn failed(error: &wasmtime::Error, began: bool) -> Self {
        if let Some(exit) = error.downcast_ref::<I32Exit>() {
            return Self::exited(exit.0);
        }
        if let Some(message) = out_of_memory(error) {
            return Self { code: CODE_KILLED, reason: ExitReason::OomKilled, message };
        }
        if error.is::<ThrownException>() {
            return Self { code: CODE_ABORTED, reason: ExitReason::Error, message: describe(error) };
        }
        match error.downcast_ref::<Trap>() {
            Some(Trap::UnreachableCodeReached) => {
                Self { code: CODE_ABORTED, reason: ExitReason::Error, message: describe(error) }
            }
            Some(_) => Self { code: CODE_TRAPPED, reason: ExitReason::Error, message: describe(error) },
            None if began => Self { code: CODE_TRAPPED, reason: ExitReason::Error, message: describe(error) },
            None => Self::cannot_run(with_hint(describe(error))),
        }
    }
}

/// Adds what to do about the one failure to start that is the machine's and not the program's. Wasmtime reports it
/// with the error types of several libraries, which share only this text.
fn with_hint(mut message: String) -> String {
    if message.contains("(os error 12)") {
        message.push_str("; raise the node's `vm.max_map_count` or address space limit, or run fewer Pods on it");
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lack_of_mappings_gets_a_hint() {
        for (code, has_hint) in [(libc::ENOMEM, true), (libc::EACCES, false)] {
            let error = wasmtime::Error::from(std::io::Error::from_raw_os_error(code));
            let message = with_hint(describe(&error));
            assert_eq!(message.contains("vm.max_map_count"), has_hint, "{message}");
        }
    }
}
