//! Decides which version of the agent runs.

use dhow_types::{Machine, Time};

use super::{Binary, EXIT_REFUSED, Message, PROTOCOL, Problem, RECORD_FORMAT, Record, Status, TRIES_MAX, Trial};
use crate::{Failure, Reason, Version};

/// The interval of [`Message::Alive`].
pub const ALIVE_EVERY_MS: u64 = 10_000;
/// An agent that is silent for this long is killed. Slow flash memory can stall one for many seconds.
const SILENCE_MAX_MS: u64 = 120_000;
/// The time that an agent gets to exit, beyond the grace period of its containers.
const STOP_MS: u64 = 10_000;
/// A committed version is given up after this many exits in a row, each within [`STABLE_MS`] of its start.
pub const CRASHES_MAX: u32 = 5;
const STABLE_MS: u64 = 86_400_000;
/// The interval of [`Message::Contact`].
pub const CONTACT_EVERY_MS: u64 = 20_000;
/// The time without contact after which an older version tries to reach a control node, beside the running one.
const LOST_MS: u64 = 120_000;
/// The older version takes over after this many successes in a row, so that the running one has time to reconnect.
const PROBES_MIN: u32 = 3;
const PROBE_EVERY_MS: u64 = 60_000;
/// After this many failed probes, the uplink is down, and probes come ten times less often.
const FAILED_PROBES_MAX: u32 = 10;
const CRASH_PAUSE_MS: u64 = 1_000;
/// An unsaved record is saved when an agent has run for this long, and again at this interval if that fails.
const SAVE_DELAY_MS: u64 = 10_000;
const HUNG: &str = "the agent stopped responding";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum In {
    Message(Message),
    /// The result of [`Out::Save`]. It must be the next input.
    Saved(Result<(), String>),
    /// The agent has exited or could not be run. Signal N has the code 128 + N.
    Exited {
        code: u8,
        log: String,
    },
    /// The binary of [`Out::Start`] is missing or differs from its checksum.
    Corrupt,
    /// The starter got a signal to stop, which the driver has forwarded to the agent.
    Terminate,
    /// The last [`Out::Probe`] has reached a control node.
    Reached,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Out {
    /// Replaces the stored record atomically.
    Save(Record),
    /// Runs a stored binary, or the installed one, and sends it the status.
    Start(Option<Binary>, Status),
    /// Has a stored binary, or the installed one, try to reach a control node. It runs no Pods and changes no data.
    Probe(Option<Binary>),
    Send(Status),
    /// Kills the agent. [`In::Exited`] follows.
    Kill,
    /// Deletes a stored version.
    Remove(Version),
    /// Logs why a version was given up.
    Log(Failure),
    Exit(u8),
}

#[derive(Clone, Debug)]
enum State {
    /// No agent runs until the deadline.
    Paused,
    /// The committed version runs.
    Running {
        since: Time,
    },
    /// The start of a trial is being saved.
    Announcing(Trial),
    /// The agent is exiting. A trial follows, or else the committed version.
    Replacing(Option<Trial>),
    /// A new version runs, and fails with the problem at the deadline.
    Trying(Binary, Problem),
    Committing(Binary),
    /// The agent of a failed trial is exiting.
    Reverting(Binary, Problem),
    /// The agent has lost contact, and is exiting for an older version.
    Abandoning(Option<Binary>),
    Finalizing {
        since: Time,
    },
    Ended,
}

/// The search for a version that reaches a control node.
#[derive(Clone, Debug, Default)]
struct Search {
    due: Time,
    /// The version of the last probe, unless it has succeeded.
    trying: Option<Option<Binary>>,
    failures: u32,
    successes: u32,
}

/// The starter. Its first wake starts an agent.
#[derive(Clone, Debug)]
pub struct Starter {
    installed: Version,
    installed_level: u32,
    search: Search,
    grace_ms: u64,
    record: Record,
    state: State,
    /// When the state times out.
    deadline: Option<Time>,
    /// Set while `record` is not stored.
    save_at: Option<Time>,
    crashes: u32,
    /// Set while the agent is the first one after a crash loop.
    follows_crash_loop: bool,
    is_terminating: bool,
    /// Set from a request to stop until the next message.
    is_silent: bool,
}

impl Starter {
    /// Takes the stored record, or the default one. `grace_ms` is the time that containers get to exit at a switch.
    pub fn new(now: Time, installed: Binary, mut record: Record, grace_ms: u64) -> Self {
        // An installation by hand or by package supersedes all versions up to its own.
        record.current.take_if(|binary| binary.version <= installed.version);
        record.previous.take_if(|binary| binary.version <= installed.version);
        record.failure.take_if(|failure| failure.version <= installed.version && record.current.is_none());
        record.format = RECORD_FORMAT;
        record.data_level = record.data_level.max(installed.data_level);
        Self {
            installed: installed.version,
            installed_level: installed.data_level,
            search: Search::default(),
            grace_ms,
            record,
            state: State::Paused,
            deadline: Some(now),
            save_at: None,
            crashes: 0,
            follows_crash_loop: false,
            is_terminating: false,
            is_silent: false,
        }
    }

    fn status(&self) -> Status {
        let stop = matches!(self.state, State::Replacing(_) | State::Reverting(..) | State::Abandoning(_));
        Status { protocol: PROTOCOL, installed: self.installed.clone(), record: self.record.clone(), trial: None, stop }
    }

    fn enter(&mut self, state: State, deadline: Time) {
        (self.state, self.deadline) = (state, Some(deadline));
    }

    fn end_search(&mut self, now: Time) {
        self.search = Search { due: now + LOST_MS, ..Search::default() };
    }

    /// Returns the older versions that can read the data, the newest first.
    fn fallbacks(&self) -> Vec<Option<Binary>> {
        let Some(current) = &self.record.current else { return Vec::new() };
        let previous = self.record.previous.clone().filter(|previous| previous.version < current.version);
        let installed = (self.installed_level >= self.record.data_level).then_some(None);
        previous.map(Some).into_iter().chain(installed).collect()
    }

    fn probe_due(&self) -> Option<Time> {
        let is_running = matches!(self.state, State::Running { .. }) && !self.is_terminating;
        (is_running && !self.fallbacks().is_empty()).then_some(self.search.due)
    }

    fn probe(&mut self, now: Time, out: &mut Vec<Out>) {
        let fallbacks = self.fallbacks();
        let search = &mut self.search;
        if search.trying.is_some() {
            (search.failures, search.successes) = (search.failures.saturating_add(1), 0);
        }
        search.trying = fallbacks.get(search.failures as usize % fallbacks.len()).cloned();
        search.due = now + PROBE_EVERY_MS * if search.failures < FAILED_PROBES_MAX { 1 } else { 10 };
        out.extend(search.trying.clone().map(Out::Probe));
    }

    fn handle_reached(&mut self, now: Time, out: &mut Vec<Out>) {
        let Some(binary) = self.search.trying.take().filter(|_| self.probe_due().is_some()) else { return };
        (self.search.successes, self.search.due) = (self.search.successes + 1, now + PROBE_EVERY_MS);
        if self.search.successes >= PROBES_MIN {
            self.stop_agent(now, State::Abandoning(binary), out);
        }
    }

    fn start_committed(&mut self, now: Time, out: &mut Vec<Out>) {
        self.enter(State::Running { since: now }, now + SILENCE_MAX_MS);
        self.save_at = self.save_at.map(|_| now + SAVE_DELAY_MS);
        self.end_search(now);
        out.push(Out::Start(self.record.current.clone(), self.status()));
    }

    fn keep_agent(&mut self, now: Time, out: &mut Vec<Out>) {
        self.enter(State::Running { since: now }, now + SILENCE_MAX_MS);
        self.end_search(now);
        out.push(Out::Send(self.status()));
    }

    fn stop_agent(&mut self, now: Time, next: State, out: &mut Vec<Out>) {
        self.enter(next, now + self.grace_ms + STOP_MS);
        self.is_silent = true;
        out.push(Out::Send(self.status()));
    }

    fn end(&mut self, code: u8, out: &mut Vec<Out>) {
        (self.state, self.deadline) = (State::Ended, None);
        out.push(Out::Exit(code));
    }

    fn fail(&mut self, binary: &Binary, problem: &Problem, log: &str, out: &mut Vec<Out>) {
        let failure = self.record.failure_of(binary, problem, log);
        out.push(Out::Log(failure.clone()));
        self.record.failure = Some(failure);
    }

    fn committed(&self, binary: &Binary) -> Record {
        let current = Some(binary.clone()).filter(|binary| binary.version != self.installed);
        Record { current, previous: self.record.current.clone(), failure: None, tries: 0, ..self.record.clone() }
    }

    fn handle_message(&mut self, now: Time, message: Message, out: &mut Vec<Out>) {
        self.is_silent = false;
        match (&mut self.state, message) {
            (State::Running { .. }, Message::Alive) => self.deadline = Some(now + SILENCE_MAX_MS),
            (State::Running { .. }, Message::Contact) => self.end_search(now),
            _ if self.is_terminating => {}
            (State::Running { since }, Message::Finalize) if self.record.current.is_some() => {
                self.state = State::Finalizing { since: *since };
                out.push(Out::Save(self.record.finalized()));
            }
            (State::Running { .. }, Message::Switch(trial)) => {
                self.record.count_try(&trial.binary);
                // The trial is stored as already failed, which is what a power cut must leave behind.
                let problem = Problem::new(Reason::Interrupted, "the machine or the service stopped during the trial");
                let failure = Some(self.record.failure_of(&trial.binary, &problem, ""));
                out.push(Out::Save(Record { failure, ..self.record.clone() }));
                self.state = State::Announcing(trial);
            }
            (State::Running { .. }, Message::Failed(failure)) => {
                self.record.failure = Some(failure);
                out.push(Out::Save(self.record.clone()));
            }
            (State::Running { .. }, Message::Restart(token)) => {
                self.record.restarted = token;
                out.push(Out::Save(self.record.clone()));
                self.stop_agent(now, State::Replacing(None), out);
            }
            (State::Trying(_, known), Message::Waiting(problem)) => *known = problem,
            (State::Trying(binary, _), Message::Commit) => {
                let binary = binary.clone();
                out.push(Out::Save(self.committed(&binary)));
                self.state = State::Committing(binary);
            }
            (State::Trying(..), Message::Cancel) => {
                out.push(Out::Save(self.record.clone()));
                self.stop_agent(now, State::Replacing(None), out);
            }
            _ => {}
        }
    }

    fn handle_saved(&mut self, now: Time, result: Result<(), String>, out: &mut Vec<Out>) {
        self.save_at = result.is_err().then(|| now + SAVE_DELAY_MS);
        let result = result.map_err(|message| Problem { reason: Reason::Disk, message });
        // A full disk must not keep a device on a version that is being undone. A power cut only repeats the undo.
        let is_older = |binary: &Binary| self.record.current.as_ref().is_some_and(|it| binary.version < it.version);
        let result = match &self.state {
            State::Announcing(Trial { binary, .. }) | State::Committing(binary) if is_older(binary) => Ok(()),
            _ => result,
        };
        match (std::mem::replace(&mut self.state, State::Ended), result) {
            (State::Announcing(trial), Ok(())) => self.stop_agent(now, State::Replacing(Some(trial)), out),
            (State::Finalizing { since }, result) => {
                self.state = State::Running { since };
                if result.is_ok() {
                    self.record = self.record.finalized();
                    out.push(Out::Send(self.status()));
                }
            }
            (State::Announcing(trial), Err(problem)) => {
                // Nothing was stopped, so it may wait for room for as long as it takes.
                self.record.tries = self.record.tries.saturating_sub(1).min(TRIES_MAX - 1);
                self.fail(&trial.binary, &problem, "", out);
                self.keep_agent(now, out);
            }
            (State::Committing(binary), Ok(())) => {
                (self.record, self.crashes) = (self.committed(&binary), 0);
                self.keep_agent(now, out);
            }
            (State::Committing(binary), Err(problem)) => self.stop_agent(now, State::Reverting(binary, problem), out),
            (state, _) => self.state = state,
        }
    }

    fn handle_exit(&mut self, now: Time, code: u8, exit: &Problem, log: &str, out: &mut Vec<Out>) {
        let has_hung = self.deadline.is_none();
        let follows_crash_loop = std::mem::take(&mut self.follows_crash_loop);
        match std::mem::replace(&mut self.state, State::Ended) {
            _ if self.is_terminating => self.end(code, out),
            State::Replacing(Some(trial)) => {
                let binary = trial.binary.clone();
                let problem = Problem::new(Reason::Hung, "the agent did not finish starting");
                self.enter(State::Trying(binary.clone(), problem), now + trial.limit_ms);
                let stored = Some(binary).filter(|binary| binary.version != self.installed);
                out.push(Out::Start(stored, Status { trial: Some(trial), ..self.status() }));
            }
            State::Trying(binary, _) => self.revert(now, &binary, exit, log, out),
            State::Reverting(binary, problem) => self.revert(now, &binary, &problem, log, out),
            State::Abandoning(previous) => {
                self.record.previous = previous;
                let message = "after its trial, it reached no control node for minutes, but an older version did";
                self.fall_back(now, &Problem::new(Reason::LostContact, message), log, out);
            }
            State::Running { .. } if exit.reason == Reason::Corrupt => self.fall_back(now, exit, log, out),
            // The node is refused, not its version.
            State::Running { .. } if code == EXIT_REFUSED => self.end(code, out),
            // No version is left to fall back to, so the service manager sees what it would see without a starter.
            State::Running { .. } if self.record.current.is_none() && !has_hung => self.end(code, out),
            State::Running { since } => {
                self.crashes = if now.ms_since(since) < STABLE_MS { self.crashes + 1 } else { 1 };
                let hung = Problem::new(Reason::Hung, HUNG);
                let last = if has_hung { &hung } else { exit };
                // Retrying the older version would make it the committed one as soon as the machine recovers.
                let is_machine_at_fault = follows_crash_loop && now.ms_since(since) < SAVE_DELAY_MS;
                if self.crashes < CRASHES_MAX && !is_machine_at_fault {
                    self.report_crash(last, log);
                    return self.enter(State::Paused, now + CRASH_PAUSE_MS);
                }
                let message = format!("{CRASHES_MAX} starts in a row failed: {}", last.message);
                self.follows_crash_loop = true;
                self.fall_back(now, &Problem { reason: Reason::CrashLoop, message }, log, out);
            }
            _ => self.start_committed(now, out),
        }
    }

    /// Lets a rollout see a crash of the committed version, since a slow crash loop outlasts the pause after a wave. The
    /// failure of another version stays, because it keeps that version from being tried again.
    fn report_crash(&mut self, Problem { reason, message }: &Problem, log: &str) {
        if let Some(Binary { version, attempt, .. }) = &self.record.current
            && self.record.failure.as_ref().is_none_or(|last| last.version == *version)
        {
            let failure = Failure::new(version.clone(), *attempt, *reason, &format!("after its trial, {message}"), log);
            self.record.failure = Some(Failure { retrying: true, ..failure });
        }
    }

    /// Returns from a failed trial.
    fn revert(&mut self, now: Time, binary: &Binary, problem: &Problem, log: &str, out: &mut Vec<Out>) {
        self.fail(binary, problem, log, out);
        let is_needed = self.record.failure.as_ref().is_some_and(|failure| failure.retrying)
            || self.record.binaries().any(|kept| kept.version == binary.version);
        if !is_needed {
            out.push(Out::Remove(binary.version.clone()));
        }
        out.push(Out::Save(self.record.clone()));
        self.enter(State::Paused, now);
    }

    /// Gives up the committed version. This is saved only when an older one keeps running: if all fail, the cause is
    /// the machine or its settings.
    fn fall_back(&mut self, now: Time, problem: &Problem, log: &str, out: &mut Vec<Out>) {
        if let Some(binary) = self.record.current.take() {
            // The cluster may still ask for a newer version that has failed for good.
            let newer = self.record.failure.take_if(|last| last.version > binary.version && !last.retrying);
            self.record.tries = 0;
            self.fail(&binary, problem, log, out);
            self.record.failure = newer.or(self.record.failure.take());
            // A newer previous version is one that an administrator has undone.
            self.record.current = self.record.previous.take().filter(|previous| previous.version < binary.version);
            self.save_at = Some(now);
        }
        self.crashes = 0;
        self.start_committed(now, out);
    }

    fn save_due(&self) -> Option<Time> {
        self.save_at.filter(|_| matches!(self.state, State::Running { .. }))
    }
}

impl Machine for Starter {
    type In = In;
    type Out = Out;

    fn handle(&mut self, now: Time, input: In, out: &mut Vec<Out>) {
        match input {
            In::Message(message) => self.handle_message(now, message, out),
            In::Saved(result) => self.handle_saved(now, result, out),
            In::Exited { code, log } => {
                let message = format!("the agent exited with code {code}");
                self.handle_exit(now, code, &Problem { reason: Reason::Exited, message }, &log, out);
            }
            In::Corrupt => {
                let problem = Problem::new(Reason::Corrupt, "the stored binary is missing or has changed");
                self.handle_exit(now, 1, &problem, "", out);
            }
            In::Reached => self.handle_reached(now, out),
            In::Terminate if matches!(self.state, State::Paused) => self.end(0, out),
            In::Terminate => self.is_terminating = true,
        }
    }

    fn next_wake(&self) -> Option<Time> {
        self.deadline.into_iter().chain(self.save_due()).chain(self.probe_due()).min()
    }

    fn wake(&mut self, now: Time, out: &mut Vec<Out>) {
        if self.deadline.take_if(|deadline| *deadline <= now).is_some() {
            match &self.state {
                State::Paused => self.start_committed(now, out),
                State::Trying(binary, problem) if problem.reason == Reason::Hung => {
                    self.state = State::Reverting(binary.clone(), problem.clone());
                    out.push(Out::Kill);
                }
                State::Trying(binary, problem) => {
                    self.stop_agent(now, State::Reverting(binary.clone(), problem.clone()), out);
                }
                State::Reverting(binary, _) if self.is_silent => {
                    self.state = State::Reverting(binary.clone(), Problem::new(Reason::Hung, HUNG));
                    out.push(Out::Kill);
                }
                _ => out.push(Out::Kill),
            }
        } else if self.save_due().is_some_and(|at| at <= now) {
            self.save_at = None;
            out.push(Out::Save(self.record.clone()));
        } else if self.probe_due().is_some_and(|at| at <= now) {
            self.probe(now, out);
        }
    }
}
