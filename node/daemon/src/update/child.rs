//! Runs a binary as a child, for the starter or for a description.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as StdStream;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::Command;

use rustix::process::{self, Pid, Signal};
use tokio::net::UnixStream;
use tokio::signal::unix::{self, SignalKind};

use super::channel::{self, Channel, LAST_READS_MAX};

/// The end of standard error that is kept, for the log lines of a failure.
const LOG_BYTES_MAX: usize = 8 << 10;

/// The command line of an agent, and what it adds to this process's environment.
pub struct Invocation {
    /// The first is the program's name.
    pub args: Vec<OsString>,
    /// Names and values.
    pub env: Vec<(OsString, OsString)>,
}

impl Invocation {
    pub(super) fn of_process() -> Self {
        Self { args: std::env::args_os().collect(), env: Vec::new() }
    }
}

pub(super) enum Event {
    Line(Vec<u8>),
    /// Signal N has the code 128 + N.
    Exited(u8),
}

/// A child in a process group of its own, so that a terminal's Ctrl-C reaches it only through its parent. The group is
/// killed when this is dropped, and the child also when its parent dies.
pub(super) struct Child {
    process: std::process::Child,
    exits: unix::Signal,
    pub(super) channel: Channel,
    stderr: UnixStream,
    log: Vec<u8>,
}

impl Child {
    /// Starts `program`, with the variable `role` set to the ID of this process.
    pub(super) fn spawn(program: &Path, role: &str, invocation: &Invocation) -> io::Result<Self> {
        let (ours, stdin) = StdStream::pair()?;
        let (log, stderr) = StdStream::pair()?;
        let channel = Channel::new(ours)?;
        let log = channel::register(log)?;
        let exits = unix::signal(SignalKind::child())?;
        let mut command = Command::new(program);
        let mut args = invocation.args.iter().cloned();
        command.arg0(args.next().unwrap_or_default()).args(args).env(role, std::process::id().to_string());
        command.envs(invocation.env.iter().cloned());
        command.stdin(OwnedFd::from(stdin)).stderr(OwnedFd::from(stderr)).process_group(0);
        let parent = process::getpid();
        let die_with_parent = move || -> io::Result<()> {
            process::set_parent_process_death_signal(Some(Signal::KILL))?;
            if process::getppid() == Some(parent) { Ok(()) } else { Err(rustix::io::Errno::SRCH.into()) }
        };
        // SAFETY: the closure makes two system calls, and neither allocates nor locks.
        let process = unsafe { command.pre_exec(die_with_parent) }.spawn()?;
        Ok(Self { process, exits, channel, stderr: log, log: Vec::new() })
    }

    /// Waits for a line or the exit, and copies the child's standard error to ours meanwhile. Cancel-safe.
    pub(super) async fn next(&mut self) -> Event {
        loop {
            let known = self.log.len();
            tokio::select! {
                Some(line) = self.channel.next() => return Event::Line(line),
                Some(()) = channel::read(&self.stderr, &mut self.log) => self.forward(known),
                _ = self.exits.recv() => {
                    if let Ok(Some(status)) = self.process.try_wait() {
                        self.read_rest();
                        let code = status.code().or(status.signal().map(|signal| 128 + signal));
                        return Event::Exited(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX));
                    }
                }
            }
        }
    }

    /// Does not wait for the end of the stream, which a grandchild may hold open.
    fn read_rest(&mut self) {
        let mut piece = [0_u8; 4096];
        for _ in 0..LAST_READS_MAX {
            let Ok(bytes @ 1..) = rustix::io::read(&self.stderr, &mut piece[..]) else { return };
            self.log.extend_from_slice(&piece[..bytes]);
            self.forward(self.log.len() - bytes);
        }
    }

    fn forward(&mut self, from: usize) {
        // A closed or full log must not stop the node.
        let _written = io::stderr().write_all(&self.log[from..]);
        self.log.drain(..self.log.len().saturating_sub(LOG_BYTES_MAX));
    }

    /// Returns the end of standard error, without the priorities for the journal.
    pub(super) fn log(&self) -> String {
        let log = String::from_utf8_lossy(&self.log);
        let has_priority = |line: &str| matches!(line.as_bytes(), [b'<', b'0'..=b'7', b'>', ..]);
        log.split_inclusive('\n').map(|line| if has_priority(line) { &line[3..] } else { line }).collect()
    }

    pub(super) fn signal(&self, signal: Signal) {
        let _may_be_gone = process::kill_process(Pid::from_child(&self.process), signal);
    }

    /// Kills the child and all that it has started.
    pub(super) fn kill(&mut self) {
        let _may_be_gone = process::kill_process_group(Pid::from_child(&self.process), Signal::KILL);
        let _may_be_gone = self.process.kill();
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.kill();
        let _status = self.process.wait();
    }
}
