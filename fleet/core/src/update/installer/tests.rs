//! Runs updates on a model of a device, with a fault at each action.

use std::collections::VecDeque;

use super::*;
use crate::update::TRIES_MAX;

const OLD: &str = "1.0.0";
const NEW: &str = "1.1.0";

/// A fault at one write or step.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    CutBefore,
    CutAfter,
    Fails,
    /// It takes effect, and then reports an error.
    FailsLate,
}

struct Device {
    /// The version of the next start.
    armed: Version,
    journal: Option<Journal>,
    installer: Option<Installer>,
    status: Option<Status>,
    steps: Vec<Step>,
    /// The fault, and the number of writes and steps before it.
    fault: Option<(usize, Fault)>,
    ignores_revert: bool,
}

fn version(text: &str) -> Version {
    text.parse().unwrap()
}

impl Device {
    fn new() -> Self {
        let mut device = Self {
            armed: version(OLD),
            journal: None,
            installer: None,
            status: None,
            steps: Vec::new(),
            fault: None,
            ignores_revert: false,
        };
        device.boot();
        device
    }

    fn boot(&mut self) {
        let data_level = if self.armed == version(OLD) { 1 } else { 2 };
        let running = Description {
            version: self.armed.clone(),
            arch: String::new(),
            protocol_min: 1,
            data_level_min: 1,
            data_level,
        };
        let mut out = Vec::new();
        self.installer = Some(Installer::new(running, self.journal.clone(), &mut out));
        self.act(out);
    }

    /// Executes actions. A power cut and a request to restart both boot the device.
    fn act(&mut self, out: Vec<Out>) {
        let mut actions = VecDeque::from(out);
        while let Some(action) = actions.pop_front() {
            match &action {
                Out::Send(status) if status.stop => return self.boot(),
                Out::Send(status) => self.status = Some(status.clone()),
                Out::Log(_) | Out::Remove(_) => {}
                Out::Save(_) | Out::TrySave(_) | Out::Run(_) => {
                    let fault = self.fault.take_if(|(before, _)| *before == 0).map(|(_, fault)| fault);
                    self.fault.iter_mut().for_each(|(before, _)| *before -= 1);
                    if !matches!(fault, Some(Fault::CutBefore | Fault::Fails)) {
                        self.apply(&action);
                    }
                    if matches!(fault, Some(Fault::CutBefore | Fault::CutAfter)) {
                        return self.boot();
                    }
                    if !matches!(action, Out::TrySave(_)) {
                        let mut out = Vec::new();
                        let result = fault.map_or(Ok(()), |_| Err("planted".to_owned()));
                        self.installer.as_mut().unwrap().handle(Time::default(), In::Done(result), &mut out);
                        actions.extend(out);
                    }
                }
            }
        }
    }

    fn apply(&mut self, action: &Out) {
        match action {
            Out::Save(journal) | Out::TrySave(journal) => {
                self.journal = serde_json::from_str(&serde_json::to_string(journal).unwrap()).unwrap();
            }
            Out::Run(step) => {
                match step {
                    Step::Revert(_) if self.ignores_revert => {}
                    Step::Install(version) | Step::Revert(version) => self.armed = version.clone(),
                    Step::Commit => {}
                }
                self.steps.push(step.clone());
            }
            _ => {}
        }
    }

    fn send(&mut self, message: Message) {
        let mut out = Vec::new();
        self.installer.as_mut().unwrap().handle(Time::default(), In::Message(message), &mut out);
        self.act(out);
    }

    fn switch(&mut self, to: &str) {
        let binary = Binary { version: version(to), sha256: String::new(), data_level: 0, attempt: 1 };
        self.send(Message::Switch(Trial { binary, limit_ms: 1_000, pods: Vec::new() }));
    }

    fn update(&mut self, to: &str) {
        self.switch(to);
        self.send(Message::Commit);
    }

    fn let_trial_expire(&mut self) {
        self.send(Message::Waiting(Problem::new(Reason::PodsNotReady, "a Pod is not ready")));
        let mut out = Vec::new();
        self.installer.as_mut().unwrap().wake(Time::from_ms(1_000), &mut out);
        self.act(out);
    }

    /// Checks that the reported version runs and is armed, and returns it with the failure.
    #[track_caller]
    fn outcome(&self) -> (&str, Option<(Reason, bool)>) {
        let status = self.status.as_ref().unwrap();
        assert_eq!(status.trial, None);
        assert_eq!(*status.version(), self.installer.as_ref().unwrap().running.version);
        assert_eq!(*status.version(), self.armed);
        (status.version().as_str(), status.record.failure.as_ref().map(|it| (it.reason, it.retrying)))
    }
}

#[test]
fn each_course_of_an_update_has_its_outcome() {
    type Course = fn(&mut Device);
    let cases: [(&str, Course, _); 12] = [
        ("a good version", |it| it.send(Message::Commit), (NEW, None)),
        ("a bad version", Device::let_trial_expire, (OLD, Some((Reason::PodsNotReady, false)))),
        ("a canceled trial", |it| it.send(Message::Cancel), (OLD, None)),
        ("a crash", Device::boot, (OLD, Some((Reason::Interrupted, true)))),
        (
            "a crash at each try",
            |it| {
                for _ in 1..TRIES_MAX {
                    it.boot();
                    it.switch(NEW);
                }
                it.boot();
            },
            (OLD, Some((Reason::Interrupted, false))),
        ),
        (
            "the bootloader ends the trial",
            |it| {
                it.armed = version(OLD);
                it.boot();
            },
            (OLD, Some((Reason::Interrupted, true))),
        ),
        (
            "the bootloader goes back later",
            |it| {
                it.send(Message::Commit);
                it.armed = version(OLD);
                it.boot();
            },
            (OLD, Some((Reason::CrashLoop, false))),
        ),
        (
            "a person installs a version",
            |it| {
                it.send(Message::Commit);
                it.armed = version("2.0.0");
                it.boot();
            },
            ("2.0.0", None),
        ),
        (
            "going back has no effect",
            |it| {
                it.ignores_revert = true;
                it.let_trial_expire();
            },
            (NEW, Some((Reason::Install, false))),
        ),
        (
            "going back has no effect, until the bootloader does it",
            |it| {
                it.ignores_revert = true;
                it.let_trial_expire();
                it.armed = version(OLD);
                it.boot();
            },
            (OLD, Some((Reason::Install, false))),
        ),
        (
            "a version whose node cannot start, and going back has no effect for a while",
            |it| {
                let failure = Failure::new(version(NEW), 1, Reason::Exited, "a bad setting", "");
                it.ignores_revert = true;
                it.send(Message::Failed(failure.clone()));
                it.ignores_revert = false;
                it.send(Message::Failed(failure));
            },
            (OLD, Some((Reason::Exited, false))),
        ),
        (
            "a version that cannot read finalized data",
            |it| {
                it.send(Message::Commit);
                it.send(Message::Finalize);
                it.update(OLD);
            },
            (NEW, Some((Reason::Incompatible, false))),
        ),
    ];
    for (name, course, expected) in cases {
        let mut device = Device::new();
        device.switch(NEW);
        assert!(device.status.as_ref().unwrap().trial.is_some());
        course(&mut device);
        assert_eq!(device.outcome(), expected, "{name}");
        device.boot();
        assert_eq!(device.outcome(), expected, "{name}, after a restart");
    }
}

#[test]
fn an_undo_needs_no_artifact_until_another_version_was_installed() {
    let mut device = Device::new();
    device.update(NEW);
    device.update(OLD);
    assert_eq!(device.outcome(), (OLD, None));
    assert_eq!(device.steps, [Step::Install(version(NEW)), Step::Commit, Step::Revert(version(OLD)), Step::Commit]);

    device.update(NEW);
    device.switch("1.2.0");
    device.let_trial_expire();
    device.steps.clear();
    device.update(OLD);
    assert_eq!(device.steps, [Step::Install(version(OLD)), Step::Commit]);
}

#[test]
fn no_single_fault_keeps_a_bad_version_or_a_good_one_out() {
    for fault in [Fault::CutBefore, Fault::CutAfter, Fault::Fails, Fault::FailsLate] {
        for is_good in [true, false] {
            for before in 0.. {
                let mut device = Device::new();
                device.fault = Some((before, fault));
                device.switch(NEW);
                if is_good {
                    device.send(Message::Commit)
                } else {
                    device.let_trial_expire()
                }
                if device.fault.is_some() {
                    assert!(before >= 5);
                    break;
                }
                let case = format!("{fault:?} at action {before}; good: {is_good}");
                let (running, _) = device.outcome();
                assert!(is_good || running == OLD, "{case}");
                device.boot();
                if device.outcome().0 == OLD {
                    device.update(NEW);
                }
                assert_eq!(device.outcome(), (NEW, None), "{case}");
            }
        }
    }
}
