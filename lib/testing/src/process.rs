//! Child processes that end with their owner.

use std::io::{self, Write as _};
use std::ops::{Deref, DerefMut};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::{ChildExt as _, Lines};

/// The time that a process has to exit after SIGTERM.
const TERMINATE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A child process that is killed and reaped on drop.
#[derive(Debug)]
pub struct Process {
    child: Child,
    drop_signal: i32,
}

impl Process {
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        let spawned = command.spawn().map(Self::from);
        spawned.map_err(|error| with_context(&error, &format!("starting `{}`", command.get_program().display())))
    }

    /// Also reads its standard output, which a failed test shows after `name`.
    pub fn with_lines(name: &'static str, command: &mut Command) -> io::Result<(Self, Lines)> {
        let mut process = Self::spawn(command.stdout(Stdio::piped()))?;
        let lines = Lines::read(name, process.stdout.take().expect("the output is piped"));
        Ok((process, lines))
    }

    /// Sends this signal on drop instead of SIGKILL, for a process that must clean up, such as the parent of workers.
    #[must_use]
    pub fn ending_with(mut self, signal: i32) -> Self {
        self.drop_signal = signal;
        self
    }

    /// Sends a signal. Fails if the process has exited, because its ID may then belong to another process.
    pub fn signal(&mut self, signal: i32) -> io::Result<()> {
        if let Some(status) = self.child.try_wait()? {
            return Err(io::Error::other(format!("the process has exited unexpectedly ({status})")));
        }
        // SAFETY: kill(2) takes two integers; the process is our child and has not been reaped.
        let sent = unsafe { libc::kill(self.child.id().cast_signed(), signal) };
        if sent == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    /// Sends SIGTERM. Fails unless the process then exits successfully within a minute.
    pub fn terminate(&mut self) -> io::Result<()> {
        self.signal(libc::SIGTERM)?;
        let started = Instant::now();
        while started.elapsed() < TERMINATE_TIMEOUT {
            match self.child.try_wait()? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => return Err(io::Error::other(format!("the process failed after SIGTERM ({status})"))),
                None => std::thread::sleep(POLL_INTERVAL),
            }
        }
        Err(io::Error::new(io::ErrorKind::TimedOut, "the process ignores SIGTERM"))
    }

    /// Does what dropping does.
    pub fn end(&mut self) {
        // An error means that it has exited and was reaped.
        if self.signal(self.drop_signal).is_ok() {
            let _reaped = if self.drop_signal == libc::SIGKILL { self.child.wait() } else { self.child.wait_in_time() };
        }
    }
}

impl From<Child> for Process {
    fn from(child: Child) -> Self {
        Self { child, drop_signal: libc::SIGKILL }
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.child
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.child
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end();
    }
}

/// Runs a command with this input, and returns its output or, if it fails, its error output as the error. The command
/// must limit its own time.
pub fn output(command: &mut Command, input: &str) -> io::Result<String> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    // A program that exits early explains why in its error output.
    let _written = child.stdin.take().map(|mut pipe| pipe.write_all(input.as_bytes()));
    let output = child.wait_with_output()?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("{} ({})", reason.trim(), output.status)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

pub(crate) fn with_context(error: &io::Error, context: &str) -> io::Error {
    io::Error::new(error.kind(), format!("{context}: {error}"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    /// Starts a shell that runs `on_term` when it gets SIGTERM.
    fn shell(on_term: &str) -> (Process, Lines) {
        let script = format!("trap '{on_term}' TERM; echo started; while :; do sleep 0.01; done");
        let (process, lines) = Process::with_lines("sh", Command::new("sh").args(["-c", &script])).unwrap();
        lines.line_with("started");
        (process, lines)
    }

    #[test]
    fn a_dropped_process_is_gone() {
        let (killed, _) = shell("");
        let (terminated, lines) = shell("echo cleaned up; exit");
        for process in [killed, terminated.ending_with(libc::SIGTERM)] {
            let entry = format!("/proc/{}", process.id());
            drop(process);
            assert!(!Path::new(&entry).exists());
        }
        lines.line_with("cleaned up");
    }

    #[test]
    fn terminating_reports_a_failure_and_an_earlier_exit() {
        let (mut process, _) = shell("exit 0");
        process.terminate().unwrap();
        assert!(process.terminate().unwrap_err().to_string().contains("exited unexpectedly"));
        assert!(shell("exit 3").0.terminate().unwrap_err().to_string().contains("exit status: 3"));
    }
}
