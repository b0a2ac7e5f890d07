//! Decides when an embedder's firmware is installed, kept or taken back. It takes the starter's place.
//!
//! No process outlives the restart, so the [`Journal`] carries a trial across it. The journal names a trial before the
//! installation begins, and until the committed version runs again or the new one is committed. So each start can tell
//! from the journal and its own version what is left to do:
//!
//! | running version | without a trial | with a trial |
//! |---|---|---|
//! | the committed one | nothing | the update has failed: disarm it |
//! | another one | someone else has installed it: adopt it | its first start is the trial; later ones go back |

#[cfg(test)]
mod tests;

use dhow_types::{Machine, Time};
use serde::{Deserialize, Serialize};

use super::{Binary, Description, Message, PROTOCOL, Problem, RECORD_FORMAT, Record, Status, Trial};
use crate::{Failure, Reason, Version};

/// The format of the stored [`Journal`].
pub const JOURNAL_FORMAT: u32 = 1;
/// After this many starts of the new version during one update, going back evidently does not work.
const STARTS_MAX: u32 = 4;

/// The state that survives restarts and power cuts. Fields may be added, with defaults: an older version reads it too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Journal {
    pub format: u32,
    /// The last version that did not come from the cluster. The node installs nothing older.
    installed: Version,
    /// Its `previous` is a version that [`Step::Revert`] can still reach.
    record: Record,
    pending: Option<Pending>,
}

/// An update that has begun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Pending {
    trial: Trial,
    /// The starts of another version than the committed one.
    starts: u32,
    verdict: Verdict,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Verdict {
    Open,
    Canceled,
    Failed(Problem),
}

/// A step that the embedder supplies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Install(Version),
    Revert(Version),
    Commit,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum In {
    /// During a trial, [`Message::Failed`] says that the node cannot start.
    Message(Message),
    /// The result of [`Out::Save`] or [`Out::Run`]. It must be the next input.
    Done(Result<(), String>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Out {
    /// Replaces the stored journal atomically.
    Save(Journal),
    /// The same, without a result.
    TrySave(Journal),
    Run(Step),
    /// Deletes a downloaded artifact.
    Remove(Version),
    Log(Problem),
    /// The node starts after the first one. With `stop`, the program must restart.
    Send(Status),
}

/// A state that holds a journal returns to it if its write fails.
#[derive(Clone, Debug)]
enum State {
    Idle,
    Announcing(Box<Journal>),
    Installing,
    /// The first start of the new version is being saved.
    Arriving,
    /// The new version runs, and fails with the problem at the deadline.
    Trying(Problem, Time),
    /// [`Step::Commit`] runs.
    Confirming,
    Committing(Box<Journal>),
    Reverting,
    Finalizing(Box<Journal>),
    /// A request to restart is being saved.
    NotingRestart,
    Restarting,
}

/// The installer of one run of the program.
#[derive(Clone, Debug)]
pub struct Installer {
    running: Description,
    journal: Journal,
    state: State,
}

impl Journal {
    fn new(running: &Description) -> Self {
        let record = Record { format: RECORD_FORMAT, data_level: running.data_level, ..Record::default() };
        Self { format: JOURNAL_FORMAT, installed: running.version.clone(), record, pending: None }
    }

    fn committed(&self) -> Binary {
        self.record.current.clone().unwrap_or_else(|| Binary {
            version: self.installed.clone(),
            sha256: String::new(),
            data_level: self.record.data_level,
            attempt: 0,
        })
    }

    fn is_previous(&self, version: &Version) -> bool {
        self.record.previous.as_ref().is_some_and(|previous| previous.version == *version)
    }
}

impl Installer {
    /// Takes the stored journal, if there is a readable one.
    pub fn new(running: Description, stored: Option<Journal>, out: &mut Vec<Out>) -> Self {
        let journal = stored.clone().unwrap_or_else(|| Journal::new(&running));
        let mut this = Self { running, journal, state: State::Idle };
        if this.journal.pending.is_some() {
            this.resume(out);
            return this;
        }
        if !this.runs_committed() {
            this.adopt_foreign_change();
        }
        if stored.as_ref() != Some(&this.journal) {
            out.push(Out::TrySave(this.journal.clone()));
        }
        this.enter(State::Idle, out);
        this
    }

    /// Returns what the updater must know.
    pub fn status(&self) -> Status {
        let Journal { installed, record, pending, .. } = &self.journal;
        let trial = pending.as_ref().filter(|_| matches!(self.state, State::Trying(..))).map(|it| it.trial.clone());
        let stop = matches!(self.state, State::Restarting);
        Status { protocol: PROTOCOL, installed: installed.clone(), record: record.clone(), trial, stop }
    }

    fn runs_committed(&self) -> bool {
        self.running.version == self.journal.committed().version
    }

    fn pending(&mut self) -> &mut Pending {
        self.journal.pending.as_mut().expect("this state belongs to an update")
    }

    fn enter(&mut self, state: State, out: &mut Vec<Out>) {
        self.state = state;
        out.push(Out::Send(self.status()));
    }

    fn save(&mut self, state: State, out: &mut Vec<Out>) {
        self.state = state;
        out.push(Out::Save(self.journal.clone()));
    }

    /// Accepts a version that a person or the bootloader has chosen.
    fn adopt_foreign_change(&mut self) {
        let Binary { version, attempt, .. } = self.journal.committed();
        if self.journal.is_previous(&self.running.version) {
            // The failure keeps the node from installing that version again and again.
            let message = "after its trial, the device went back to the previous version by itself";
            let record = &mut self.journal.record;
            record.failure = Some(Failure::new(version, attempt, Reason::CrashLoop, message, ""));
            record.current = record.previous.take();
        } else {
            let Record { restarted, failure, .. } = std::mem::take(&mut self.journal.record);
            self.journal = Journal::new(&self.running);
            self.journal.record.restarted = restarted;
            // A bootloader may have left a version that the node could not take back. It must not be installed again.
            self.journal.record.failure = failure.filter(|it| !it.retrying && it.version != self.running.version);
        }
    }

    /// Continues the update that an earlier run has begun.
    fn resume(&mut self, out: &mut Vec<Out>) {
        let runs_committed = self.runs_committed();
        self.pending().starts += u32::from(!runs_committed);
        let Pending { trial, starts, verdict } = self.pending().clone();
        let interrupted = |message| Verdict::Failed(Problem::new(Reason::Interrupted, message));
        let verdict = match verdict {
            Verdict::Open if starts == 0 => interrupted(
                "the new version did not start: the artifact has the old version, \
                 the device kept the old one, or the power was cut",
            ),
            Verdict::Open if runs_committed || starts > 1 => {
                interrupted("the program crashed or was stopped during the trial, or the power was cut")
            }
            Verdict::Open => match self.running.check(&trial.binary.version, &self.running.arch, &self.status()) {
                Ok(()) => return self.save(State::Arriving, out),
                Err(problem) => Verdict::Failed(problem),
            },
            decided => decided,
        };
        match verdict {
            _ if starts <= STARTS_MAX || runs_committed => self.go_back(verdict, out),
            // No update could reach a node that kept this version, so it gets another trial.
            Verdict::Failed(Problem { reason: Reason::Exited | Reason::NoContact, .. }) => {
                *self.pending() = Pending { trial, starts: 1, verdict: Verdict::Open };
                self.save(State::Arriving, out);
            }
            _ => self.keep_running_version(out),
        }
    }

    fn begin(&mut self, trial: Trial, out: &mut Vec<Out>) {
        let before = Box::new(self.journal.clone());
        self.journal.record.count_try(&trial.binary);
        // An installation may overwrite the previous version.
        self.journal.record.previous.take_if(|previous| previous.version != trial.binary.version);
        self.journal.pending = Some(Pending { trial, starts: 0, verdict: Verdict::Open });
        self.save(State::Announcing(before), out);
    }

    fn fail(&mut self, reason: Reason, message: String, out: &mut Vec<Out>) {
        self.go_back(Verdict::Failed(Problem { reason, message }), out);
    }

    fn go_back(&mut self, verdict: Verdict, out: &mut Vec<Out>) {
        if let Verdict::Failed(problem) = &verdict {
            out.push(Out::Log(problem.clone()));
        }
        self.pending().verdict = verdict;
        self.state = State::Reverting;
        out.push(Out::TrySave(self.journal.clone()));
        out.push(Out::Run(Step::Revert(self.journal.committed().version)));
    }

    /// Reports the verdict, now that the committed version runs. If the new version may still be armed, the update
    /// stays in the journal, so that its start is not mistaken for a person's choice.
    fn finish_failed(&mut self, disarmed: &Result<(), String>, out: &mut Vec<Out>) {
        let Pending { trial, verdict, .. } = self.pending().clone();
        if let Verdict::Failed(problem) = verdict {
            self.journal.record.failure = Some(self.journal.record.failure_of(&trial.binary, &problem, ""));
        }
        self.journal.pending.take_if(|_| disarmed.is_ok());
        out.push(Out::TrySave(self.journal.clone()));
        self.enter(State::Idle, out);
    }

    /// Gives up going back. The node stays reachable for another update, and its failure halts the rollout.
    ///
    /// [`Step::Commit`] does not run, so that a bootloader which counts attempts can still leave the bad version.
    fn keep_running_version(&mut self, out: &mut Vec<Out>) {
        let Pending { trial, verdict, .. } = self.pending().clone();
        let cause =
            if let Verdict::Failed(problem) = verdict { format!("{}; ", problem.message) } else { String::new() };
        let message = format!("{cause}going back failed: the device still starts this version; see the program's log");
        let problem = Problem { reason: Reason::Install, message };
        self.commit_running_version();
        self.journal.record.previous = None;
        self.journal.record.failure = Some(self.journal.record.failure_of(&trial.binary, &problem, ""));
        out.extend([Out::Log(problem), Out::TrySave(self.journal.clone())]);
        self.enter(State::Idle, out);
    }

    fn commit_running_version(&mut self) {
        let Description { version, data_level, .. } = self.running.clone();
        let current = Binary { version, data_level, ..self.pending().trial.binary.clone() };
        // A newer version is one that an administrator has undone.
        let previous = Some(self.journal.committed()).filter(|old| old.version < current.version);
        let record = self.journal.record.clone();
        self.journal.record = Record { current: Some(current), previous, failure: None, tries: 0, ..record };
        self.journal.pending = None;
    }

    fn handle_message(&mut self, message: Message, out: &mut Vec<Out>) {
        match (&mut self.state, message) {
            (State::Idle, Message::Switch(trial)) => self.begin(trial, out),
            (State::Idle, Message::Failed(failure)) => {
                self.journal.record.failure = Some(failure);
                out.push(Out::TrySave(self.journal.clone()));
            }
            (State::Idle, Message::Restart(token)) => {
                self.journal.record.restarted = token;
                self.save(State::NotingRestart, out);
            }
            (State::Idle, Message::Finalize) => {
                let before = Box::new(self.journal.clone());
                self.journal.record = self.journal.record.finalized();
                self.save(State::Finalizing(before), out);
            }
            (State::Trying(known, _), Message::Waiting(problem)) => *known = problem,
            (State::Trying(..), Message::Commit) => {
                // The step comes first: after a power cut, the bootloader must not leave a committed version.
                self.state = State::Confirming;
                out.push(Out::Run(Step::Commit));
            }
            (State::Trying(..), Message::Cancel) => self.go_back(Verdict::Canceled, out),
            (State::Trying(..), Message::Failed(failure)) => self.fail(failure.reason, failure.message, out),
            _ => {}
        }
    }

    fn handle_done(&mut self, now: Time, result: Result<(), String>, out: &mut Vec<Out>) {
        match (std::mem::replace(&mut self.state, State::Idle), result) {
            (State::Announcing(before), result) => {
                let binary = self.pending().trial.binary.clone();
                let step = match result {
                    // A full disk must not keep a device on a version that is being undone.
                    _ if self.journal.is_previous(&binary.version) => Step::Revert(binary.version),
                    Ok(()) => Step::Install(binary.version),
                    Err(message) => {
                        self.journal = *before;
                        let failure = Failure::new(binary.version, binary.attempt, Reason::Disk, &message, "");
                        self.journal.record.failure = Some(Failure { retrying: true, ..failure });
                        return self.enter(State::Idle, out);
                    }
                };
                self.state = State::Installing;
                out.push(Out::Run(step));
            }
            (State::Installing | State::NotingRestart, Ok(())) => self.enter(State::Restarting, out),
            (State::Installing, Err(why)) => self.fail(Reason::Install, format!("installing it failed: {why}"), out),
            (State::Arriving, Ok(())) => {
                let problem = Problem::new(Reason::NoContact, "the node did not finish starting");
                let deadline = now + self.pending().trial.limit_ms;
                self.enter(State::Trying(problem, deadline), out);
            }
            (State::Arriving, Err(why)) => self.fail(Reason::Disk, why, out),
            (State::Confirming, Ok(())) => {
                let before = Box::new(self.journal.clone());
                self.commit_running_version();
                self.save(State::Committing(before), out);
            }
            (State::Confirming, Err(why)) => self.fail(Reason::Install, format!("committing it failed: {why}"), out),
            (State::Committing(_), Ok(())) => {
                out.push(Out::Remove(self.running.version.clone()));
                self.enter(State::Idle, out);
            }
            (State::Committing(before), Err(why)) => {
                self.journal = *before;
                self.fail(Reason::Disk, why, out);
            }
            (State::Reverting, result) if self.runs_committed() => self.finish_failed(&result, out),
            // If the step has failed, the next start repeats it.
            (State::Reverting, result) => {
                if let Err(why) = result {
                    out.push(Out::Log(Problem {
                        reason: Reason::Install,
                        message: format!("going back failed: {why}"),
                    }));
                }
                self.enter(State::Restarting, out);
            }
            // A restart that is not stored would repeat for ever.
            (State::Finalizing(_), Ok(())) | (State::NotingRestart, Err(_)) => self.enter(State::Idle, out),
            (State::Finalizing(before), Err(_)) => self.journal = *before,
            (state @ (State::Idle | State::Trying(..) | State::Restarting), _) => self.state = state,
        }
    }
}

impl Machine for Installer {
    type In = In;
    type Out = Out;

    fn handle(&mut self, now: Time, input: In, out: &mut Vec<Out>) {
        match input {
            In::Message(message) => self.handle_message(message, out),
            In::Done(result) => self.handle_done(now, result, out),
        }
    }

    fn next_wake(&self) -> Option<Time> {
        if let State::Trying(_, deadline) = self.state { Some(deadline) } else { None }
    }

    fn wake(&mut self, now: Time, out: &mut Vec<Out>) {
        if let State::Trying(problem, deadline) = &self.state
            && *deadline <= now
        {
            self.go_back(Verdict::Failed(problem.clone()), out);
        }
    }
}
