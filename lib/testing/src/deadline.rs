//! Deadlines for polling loops and child processes, so that a broken test fails instead of hanging.

use std::io::{self, Read};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// Long enough for a debug build on a busy machine. Only a failing test waits this long.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The time limit of a loop. It follows the real clock and never sleeps, so it works in async tests too.
#[derive(Debug)]
pub struct Deadline {
    awaited: String,
    timeout: Duration,
    started: Instant,
}

impl Deadline {
    /// Starts the default timeout of two minutes. `awaited` completes the sentence "timed out waiting for …".
    pub fn new(awaited: impl Into<String>) -> Deadline {
        Deadline::after(TIMEOUT, awaited)
    }

    pub fn after(timeout: Duration, awaited: impl Into<String>) -> Deadline {
        Deadline { awaited: awaited.into(), timeout, started: Instant::now() }
    }

    /// Panics if the deadline has passed. Call it in every iteration.
    #[track_caller]
    pub fn check(&self) {
        assert!(!self.has_passed(), "timed out after {:?} waiting for {}", self.timeout, self.awaited);
    }

    fn has_passed(&self) -> bool {
        self.started.elapsed() >= self.timeout
    }
}

/// Blocks the thread until `condition` holds. Panics after two minutes.
#[track_caller]
pub fn wait_until(awaited: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Deadline::new(awaited);
    while !condition() {
        deadline.check();
        thread::sleep(POLL_INTERVAL);
    }
}

/// Runs a command with a time limit. When the limit is reached, the process is killed and the test panics.
pub trait CommandExt {
    /// Like [`Command::output`], with a limit of two minutes.
    #[track_caller]
    fn output_in_time(&mut self) -> io::Result<Output> {
        self.output_within(TIMEOUT)
    }

    /// Returns the standard output or, if the command fails, its standard error. Panics if it cannot be started.
    #[track_caller]
    fn try_run(&mut self) -> Result<String, String> {
        let Output { status, stdout, stderr } = self.output_in_time().expect("the program can be started");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if status.success() { Ok(text(&stdout)) } else { Err(text(&stderr)) }
    }

    /// Like [`Command::output`], except that standard input is always empty and both outputs are always captured.
    #[track_caller]
    fn output_within(&mut self, timeout: Duration) -> io::Result<Output>;
}

impl CommandExt for Command {
    fn output_within(&mut self, timeout: Duration) -> io::Result<Output> {
        let child = self.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        collect_output(child, &Deadline::after(timeout, format!("{self:?}")))
    }
}

/// Waits for a child process for at most two minutes. After that, the process is killed and the test panics.
pub trait ChildExt {
    /// Like [`Child::wait`].
    #[track_caller]
    fn wait_in_time(&mut self) -> io::Result<ExitStatus>;

    /// Like [`Child::wait_with_output`].
    #[track_caller]
    fn output_in_time(self) -> io::Result<Output>;
}

impl ChildExt for Child {
    fn wait_in_time(&mut self) -> io::Result<ExitStatus> {
        wait_for_exit(self, &Deadline::new("a child process to exit"))
    }

    fn output_in_time(self) -> io::Result<Output> {
        collect_output(self, &Deadline::new("a child process to exit"))
    }
}

#[track_caller]
fn collect_output(mut child: Child, deadline: &Deadline) -> io::Result<Output> {
    let (stdout, stderr) = (read_in_background(child.stdout.take()), read_in_background(child.stderr.take()));
    let status = wait_for_exit(&mut child, deadline)?;
    // A process that the child left behind can keep the pipes open.
    while !(stdout.is_finished() && stderr.is_finished()) {
        deadline.check();
        thread::sleep(POLL_INTERVAL);
    }
    let [stdout, stderr] = [stdout, stderr].map(|reader| reader.join().expect("reading a pipe does not panic"));
    Ok(Output { status, stdout: stdout?, stderr: stderr? })
}

fn read_in_background(pipe: Option<impl Read + Send + 'static>) -> thread::JoinHandle<io::Result<Vec<u8>>> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut pipe) = pipe {
            pipe.read_to_end(&mut bytes)?;
        }
        Ok(bytes)
    })
}

#[track_caller]
fn wait_for_exit(child: &mut Child, deadline: &Deadline) -> io::Result<ExitStatus> {
    drop(child.stdin.take());
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        if deadline.has_passed() {
            child.kill()?;
            child.wait()?;
            deadline.check();
        }
        thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "timed out after 0ns waiting for the tide")]
    fn a_passed_deadline_names_what_was_awaited() {
        Deadline::after(Duration::ZERO, "the tide").check();
    }

    #[test]
    fn output_larger_than_a_pipe_is_captured() {
        let script = "head -c 300000 /dev/zero; echo late >&2; exit 3";
        let output = Command::new("sh").args(["-c", script]).output_in_time().unwrap();
        assert_eq!((output.status.code(), output.stdout.len(), &output.stderr[..]), (Some(3), 300_000, &b"late\n"[..]));
    }

    #[test]
    #[should_panic(expected = r#"waiting for "sleep" "600""#)]
    fn a_command_that_hangs_is_killed_and_named() {
        Command::new("sleep").arg("600").output_within(Duration::from_millis(20)).unwrap();
    }
}
