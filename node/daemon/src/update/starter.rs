//! The starter's process. It has one thread and one task, so it may block on the disk.
//!
//! It keeps an agent's listening sockets from that agent's exit until the next one sends its first message. So if a new
//! version does not start, the old one gets them back.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use dhow_files::{Lock, LockError};
use dhow_fleet::update::starter::{In, Out, Starter};
use dhow_fleet::update::{Binary, Status};
use dhow_types::{Machine as _, Time};
use rustix::io::Errno;
use rustix::process::{Signal, WaitOptions};
use tokio::signal::unix::{SignalKind, signal};

use super::child::{Child, Event, Invocation};
use super::versions::Versions;
use super::{LAST_REQUESTS_MAX, PROBE_ENV, STARTER_ENV, own_binary, systemd, to_json};

/// The longest step of the starter's clock. Time in which the starter itself was frozen or blocked must not count
/// against its agent.
const TICK: Duration = Duration::from_secs(10);
/// The exit code for a program that cannot be run, as in a shell.
const CANNOT_RUN: u8 = 126;
/// Maximum wait for a killed starter to release its lock.
const PREDECESSOR: Duration = Duration::from_secs(2);

/// Runs agents as children until one ends for good, and returns its exit code. `grace` is the time that containers get
/// to exit at a switch.
///
/// Returns `None` if the kernel cannot run this binary, as under an emulator without `binfmt_misc`.
///
/// # Errors
///
/// Fails if another starter uses the data directory, or signals cannot be handled.
pub fn run_starter(data_dir: &Path, grace: Duration, agent: &Invocation) -> io::Result<Option<u8>> {
    let versions = Versions::new(data_dir);
    let _lock = lock(&versions)?;
    // Slow Pods and those that serve get the grace period one after the other.
    let stop_max = 2 * grace + LAST_REQUESTS_MAX;
    let grace_ms = u64::try_from(stop_max.as_millis()).unwrap_or(u64::MAX);
    let starter = Starter::new(Time::default(), own_binary(), versions.load(), grace_ms);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(supervise(starter, &versions, agent))
}

pub(super) fn lock(versions: &Versions) -> io::Result<Option<Lock>> {
    let began = Instant::now();
    loop {
        match versions.create().map_err(LockError::Io).and_then(|()| Lock::take(&versions.root)) {
            Err(LockError::InUse(_)) if began.elapsed() < PREDECESSOR => std::thread::sleep(PREDECESSOR / 40),
            Err(LockError::InUse(owner)) => {
                return Err(io::Error::other(format!("it is in use by another agent, process {owner}")));
            }
            // A full disk must not keep the agent from starting. The agent has a lock too, and reports other errors.
            taken => return Ok(taken.ok()),
        }
    }
}

async fn supervise(mut starter: Starter, versions: &Versions, agent: &Invocation) -> io::Result<Option<u8>> {
    // Before the sockets are taken, because a signal that killed the process would close them.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut child = None::<Child>;
    let mut probe = None::<Child>;
    let mut now = Time::default();
    let mut uptime = Duration::ZERO;
    let mut read_at = Instant::now();
    let mut out = Vec::new();
    let mut sockets = systemd::take_sockets();
    let mut is_restarting = false;
    loop {
        if out.is_empty() {
            starter.wake(now, &mut out);
        }
        while !out.is_empty() {
            match out.remove(0) {
                Out::Save(record) => {
                    let saved = versions.save(&record).map_err(|err| format!("writing `updates/record`: {err}"));
                    starter.handle(now, In::Saved(saved), &mut out);
                }
                // The agent has just checked the binary of a trial, while its Pods still ran.
                Out::Start(Some(binary), Status { trial: None, .. })
                    if !versions.is_intact(&binary.version, &binary.sha256) =>
                {
                    starter.handle(now, In::Corrupt, &mut out);
                }
                Out::Start(binary, status) => match start(versions, binary.as_ref(), &status, agent, &sockets) {
                    Ok(started) => child = Some(started),
                    Err(err) if binary.is_none() && Errno::from_io_error(&err) == Some(Errno::NOEXEC) => {
                        return Ok(None);
                    }
                    Err(err) => {
                        tracing::error!(%err, "cannot run the agent");
                        starter.handle(now, In::Exited { code: CANNOT_RUN, log: err.to_string() }, &mut out);
                    }
                },
                Out::Probe(binary) => probe = Child::spawn(&program(versions, binary.as_ref()), PROBE_ENV, agent).ok(),
                Out::Send(status) => child.iter_mut().for_each(|child| child.channel.send(&to_json(&status))),
                Out::Kill => {
                    tracing::warn!("killing the agent, which does not respond");
                    child.iter_mut().for_each(Child::kill);
                }
                Out::Remove(version) => versions.remove(&version),
                Out::Log(failure) => {
                    tracing::warn!(version = %failure.version, why = %failure.message, "a version failed")
                }
                Out::Exit(code) => {
                    if is_restarting {
                        systemd::store_sockets(&sockets);
                    }
                    return Ok(Some(code));
                }
            }
        }
        let wait = starter.next_wake().map_or(TICK, |at| Duration::from_millis(at.ms_since(now)).min(TICK));
        let input = tokio::select! {
            biased;
            _ = terminate.recv() => Some(forward(child.as_ref(), Signal::TERM)),
            _ = interrupt.recv() => {
                is_restarting = systemd::has_store();
                Some(forward(child.as_ref(), Signal::INT))
            }
            () = tokio::time::sleep(wait) => None,
            Some(input) = next(&mut child) => Some(input),
            Some(input) = next(&mut probe) => {
                probe.take_if(|_| matches!(input, In::Exited { .. }));
                matches!(input, In::Exited { code: 0, .. }).then_some(In::Reached)
            }
        };
        uptime += std::mem::replace(&mut read_at, Instant::now()).elapsed().min(TICK);
        now = Time::from_ms(i64::try_from(uptime.as_millis()).unwrap_or(i64::MAX));
        if let Some(input) = input {
            if matches!(input, In::Message(_)) {
                sockets.clear();
            }
            if matches!(input, In::Exited { .. }) {
                let returned = child.take().map(|mut exited| exited.channel.take_sockets()).unwrap_or_default();
                if !returned.is_empty() {
                    sockets = returned;
                }
                probe = None;
                // As process 1 of a container, the starter inherits its agents' children.
                while let Ok(Some(_)) = rustix::process::wait(WaitOptions::NOHANG) {}
            }
            starter.handle(now, input, &mut out);
        }
    }
}

fn program(versions: &Versions, binary: Option<&Binary>) -> PathBuf {
    // This link leads to the starter's own version even after a package has replaced the file.
    binary.map_or_else(|| PathBuf::from("/proc/self/exe"), |binary| versions.binary(&binary.version))
}

fn start(
    versions: &Versions,
    binary: Option<&Binary>,
    status: &Status,
    agent: &Invocation,
    sockets: &[OwnedFd],
) -> io::Result<Child> {
    let mut child = Child::spawn(&program(versions, binary), STARTER_ENV, agent)?;
    child.channel.send_sockets(sockets);
    child.channel.send(&to_json(status));
    Ok(child)
}

fn forward(child: Option<&Child>, signal: Signal) -> In {
    if let Some(child) = child {
        child.signal(signal);
    }
    In::Terminate
}

/// Returns the child's next message or its exit, or `None` without a child.
async fn next(child: &mut Option<Child>) -> Option<In> {
    loop {
        match child.as_mut()?.next().await {
            Event::Line(line) => {
                // A later release may send messages that this one does not know.
                if let Ok(message) = serde_json::from_slice(&line) {
                    return Some(In::Message(message));
                }
            }
            Event::Exited(code) => {
                let log = child.as_ref()?.log();
                return Some(In::Exited { code, log });
            }
        }
    }
}
