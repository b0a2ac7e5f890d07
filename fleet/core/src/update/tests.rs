//! Cases for each machine alone. The simulation runs them together, with faults at every step.

use dhow_types::{Machine, Time};

use super::starter::{self, CRASHES_MAX, Starter};
use super::updater::{self, Asked, Contact, Pod, Updater};
use super::*;
use crate::{Failure, LOG_LINE_BYTES_MAX, LOG_LINES_MAX, Phase, Reason, Request};

const ZERO: Time = Time::from_ms(0);

fn binary(minor: u32) -> Binary {
    Binary { version: format!("0.{minor}.0").parse().unwrap(), sha256: "ab".into(), data_level: 1, attempt: 7 }
}

fn trial(binary: Binary) -> Trial {
    Trial { binary, limit_ms: 90_000, pods: vec!["a".into()] }
}

/// A starter of version 0.4.0 with its disk.
struct Device {
    starter: Starter,
    now: Time,
    stored: Record,
    is_full: bool,
    /// The last status that an agent got.
    status: Option<Status>,
    exit: Option<u8>,
    /// The versions that have probed.
    probes: Vec<String>,
}

impl Device {
    fn boot(stored: Record) -> Self {
        let starter = Starter::new(ZERO, binary(4), stored.clone(), 1_000);
        let mut device =
            Self { starter, now: ZERO, stored, is_full: false, status: None, exit: None, probes: Vec::new() };
        device.wake();
        device
    }

    fn apply(&mut self, out: Vec<starter::Out>) {
        for action in out {
            match action {
                starter::Out::Save(_) if self.is_full => self.feed(starter::In::Saved(Err("full".into()))),
                starter::Out::Save(record) => {
                    self.stored = record;
                    self.feed(starter::In::Saved(Ok(())));
                }
                starter::Out::Start(_, status) | starter::Out::Send(status) => self.status = Some(status),
                starter::Out::Exit(code) => self.exit = Some(code),
                starter::Out::Probe(probed) => self.probes.push(probed.unwrap_or(binary(4)).version.to_string()),
                _ => {}
            }
        }
    }

    fn feed(&mut self, input: starter::In) {
        let mut out = Vec::new();
        self.starter.handle(self.now, input, &mut out);
        self.apply(out);
    }

    fn wake(&mut self) {
        let mut out = Vec::new();
        self.now = self.starter.next_wake().unwrap();
        self.starter.wake(self.now, &mut out);
        self.apply(out);
    }

    fn agent_exits(&mut self) {
        self.feed(starter::In::Exited { code: 3, log: "boom".into() });
    }

    fn switch(&mut self, binary: Binary) {
        self.feed(starter::In::Message(Message::Switch(trial(binary))));
        self.agent_exits();
    }

    fn shown(&self) -> (&str, Option<(Reason, bool)>) {
        let status = self.status.as_ref().unwrap();
        (status.version().as_str(), status.record.failure.as_ref().map(|failure| (failure.reason, failure.retrying)))
    }
}

fn updated(current: u32, previous: u32) -> Record {
    Record { current: Some(binary(current)), previous: Some(binary(previous)), ..Record::default() }
}

#[test]
fn power_cuts_during_trials_are_retried_a_bounded_number_of_times() {
    let mut device = Device::boot(Record::default());
    for tries in 1..=TRIES_MAX {
        device.switch(binary(5));
        device = Device::boot(device.stored);
        assert_eq!(device.shown(), ("0.4.0", Some((Reason::Interrupted, tries < TRIES_MAX))));
    }
}

#[test]
fn a_trial_without_contact_is_retried_unless_the_agent_hangs() {
    for (is_alive, expected) in [(true, (Reason::NoContact, true)), (false, (Reason::Hung, false))] {
        let mut device = Device::boot(Record::default());
        device.switch(binary(5));
        device.feed(starter::In::Message(Message::Waiting(Problem::new(Reason::NoContact, ""))));
        device.wake();
        if is_alive {
            device.feed(starter::In::Message(Message::Alive));
        }
        device.wake();
        device.agent_exits();
        device.wake();
        assert_eq!(device.shown(), ("0.4.0", Some(expected)));
    }
}

#[test]
fn only_a_stored_finalization_raises_the_data_level() {
    for is_full in [false, true] {
        let mut device = Device::boot(updated(6, 5));
        device.switch(Binary { data_level: 2, ..binary(7) });
        device.feed(starter::In::Message(Message::Commit));
        assert_eq!((device.shown().0, device.stored.data_level), ("0.7.0", 1));
        device.is_full = is_full;
        device.feed(starter::In::Message(Message::Finalize));
        let record = device.status.unwrap().record;
        assert_eq!((record.data_level, record.previous), if is_full { (1, Some(binary(6))) } else { (2, None) });
    }
}

#[test]
fn a_commit_that_cannot_be_stored_is_taken_back() {
    let mut device = Device::boot(updated(6, 5));
    device.switch(binary(7));
    device.is_full = true;
    device.feed(starter::In::Message(Message::Commit));
    device.agent_exits();
    device.wake();
    assert_eq!(device.shown(), ("0.6.0", Some((Reason::Disk, true))));
    for _ in 0..2 * TRIES_MAX {
        device.feed(starter::In::Message(Message::Switch(trial(binary(7)))));
        assert_eq!(device.shown(), ("0.6.0", Some((Reason::Disk, true))), "an update waits for room");
    }
    device.switch(binary(5));
    device.feed(starter::In::Message(Message::Commit));
    assert_eq!(device.shown(), ("0.5.0", None), "an undo does not");
    device.is_full = false;
    device.wake();
    assert_eq!(device.stored.current, Some(binary(5)));
}

#[test]
fn a_version_is_given_up_only_if_an_older_one_keeps_reaching_a_control_node() {
    // Each character is a probe: the previous or the installed version succeeds, it fails, or the agent has contact.
    for (events, expected) in [("ppp", "0.5.0"), ("-iii", "0.4.0"), ("pp--ppcpp", "0.6.0"), (&"-".repeat(200), "0.6.0")]
    {
        let mut device = Device::boot(updated(6, 5));
        for event in events.chars() {
            while device.probes.is_empty() {
                device.now = device.starter.next_wake().unwrap();
                device.feed(starter::In::Message(Message::Alive));
                let mut out = Vec::new();
                device.starter.wake(device.now, &mut out);
                device.apply(out);
            }
            match (event, device.probes.remove(0).as_str()) {
                ('p', "0.5.0") | ('i', "0.4.0") => device.feed(starter::In::Reached),
                ('c', _) => device.feed(starter::In::Message(Message::Contact)),
                other => assert_eq!(other.0, '-', "{events}"),
            }
        }
        let is_stopped = device.status.as_ref().unwrap().stop;
        is_stopped.then(|| device.agent_exits());
        assert_eq!(device.shown(), (expected, is_stopped.then_some((Reason::LostContact, false))), "{events}");
    }
}

#[test]
fn a_permanent_refusal_ends_the_starter_and_keeps_the_version() {
    let mut device = Device::boot(updated(6, 5));
    device.feed(starter::In::Exited { code: super::EXIT_REFUSED, log: String::new() });
    assert_eq!((device.exit, device.stored.current), (Some(78), Some(binary(6))));
}

#[test]
fn crashes_that_are_hours_apart_add_up() {
    let mut device = Device::boot(updated(6, 5));
    for _ in 1..CRASHES_MAX {
        device.agent_exits();
        device.wake();
        device.now = device.now + 3_600_000;
    }
    device.agent_exits();
    assert_eq!(device.shown(), ("0.5.0", Some((Reason::CrashLoop, false))));
}

#[test]
fn a_crash_loop_is_stored_only_if_an_older_version_runs() {
    for older_runs in [true, false] {
        let mut device = Device::boot(updated(6, 4));
        for _ in 1..CRASHES_MAX {
            device.agent_exits();
            device.wake();
        }
        assert_eq!(device.shown(), ("0.6.0", Some((Reason::Exited, true))));
        device.agent_exits();
        assert_eq!(device.shown(), ("0.4.0", Some((Reason::CrashLoop, false))));
        if older_runs {
            device.wake();
            assert_eq!(device.stored.failure.unwrap().log, ["boom"]);
        } else {
            device.agent_exits();
            assert_eq!((device.exit, device.stored), (Some(3), updated(6, 4)));
        }
    }
}

#[test]
fn a_fault_of_the_machine_does_not_leave_it_on_the_previous_version() {
    let mut device = Device::boot(updated(6, 5));
    for _ in 1..CRASHES_MAX {
        device.agent_exits();
        device.wake();
    }
    for version in ["0.6.0", "0.5.0", "0.4.0"] {
        assert_eq!(device.shown().0, version);
        device.agent_exits();
    }
    assert_eq!((device.exit, device.stored), (Some(3), updated(6, 5)));
}

#[test]
fn a_starter_runs_nothing_that_is_undone_or_older_than_itself() {
    assert_eq!(Device::boot(updated(3, 2)).shown(), ("0.4.0", None));
    for (previous, expected) in [(5, "0.5.0"), (7, "0.4.0"), (3, "0.4.0")] {
        let mut device = Device::boot(updated(6, previous));
        device.feed(starter::In::Corrupt);
        assert_eq!(device.shown(), (expected, Some((Reason::Corrupt, true))));
    }
}

fn status() -> Status {
    Device::boot(Record::default()).status.unwrap()
}

fn ask(request: Request) -> Asked {
    Asked { request: Some(request), restart: String::new() }
}

/// Runs an updater for up to 90 s. Its watch shows `watched`, and every report gets `contact` as its response.
fn run(status: Status, watched: Asked, contact: &Contact) -> (Phase, Option<Message>) {
    let (mut out, mut now, mut last) = (Vec::new(), ZERO, None);
    let mut updater = Updater::new(now, status, &mut out);
    updater.handle(now, updater::In::Asked(watched), &mut out);
    loop {
        while !out.is_empty() {
            match out.remove(0) {
                updater::Out::Prepare(_) => updater.handle(now, updater::In::Prepared(Ok(binary(5))), &mut out),
                updater::Out::Sync(_) => updater.handle(now, updater::In::Synced(Some(contact.clone())), &mut out),
                updater::Out::Send(message) => last = Some(message),
                updater::Out::Keep(_) => {}
            }
        }
        let Some(at) = updater.next_wake().filter(|at| *at < ZERO + 90_000) else {
            return (updater.report().phase, last);
        };
        now = at;
        updater.wake(now, &mut out);
    }
}

fn contact(asked: Asked, pods: &[(&str, bool)]) -> Contact {
    let pods = pods.iter().map(|&(uid, ready)| Pod { uid: uid.into(), name: uid.into(), ready }).collect();
    Contact { asked, time: Time::from_secs(500), pods: Some(pods) }
}

#[test]
fn a_switch_needs_a_permission_that_a_control_node_has_just_confirmed() {
    let open = Request::new(binary(5).version, 7);
    let paused = Request { may_switch: false, ..open.clone() };
    let closed = Request { switch_until: Some(Time::from_secs(500)), ..open.clone() };
    for (watched, stored, expected) in [
        (&open, &open, (Phase::Trial, Some(Message::Switch(trial(binary(5)))))),
        (&open, &paused, (Phase::Downloading, None)),
        (&paused, &paused, (Phase::Staged, None)),
        (&closed, &closed, (Phase::Staged, None)),
    ] {
        let contact = contact(ask(stored.clone()), &[("a", true), ("b", false)]);
        assert_eq!(run(status(), ask(watched.clone()), &contact), expected);
    }
}

#[test]
fn a_release_below_the_installed_binary_is_refused() {
    let asked = ask(Request::new(binary(3).version, 7));
    let (_, sent) = run(status(), asked.clone(), &contact(asked, &[]));
    assert!(matches!(sent, Some(Message::Failed(Failure { reason: Reason::Downgrade, .. }))), "{sent:?}");
}

#[test]
fn a_trial_waits_for_pods_that_were_ready_and_for_their_replacements() {
    let waiting = |name: &str| {
        let message = format!("1 of 1 Pods did not become ready again, such as `{name}`");
        Message::Waiting(Problem::new(Reason::PodsNotReady, &message))
    };
    for (wanted, namespaces, pods, expected) in [
        (5, None, &[("a", true), ("b", false)][..], Message::Commit),
        (5, None, &[("b", false)], waiting("b")),
        (5, None, &[("b", true)], Message::Commit),
        (5, None, &[], Message::Commit),
        (5, None, &[("a", false)], waiting("a")),
        (5, Some(vec!["b".to_owned()]), &[("a", false), ("b", true)], Message::Commit),
        (6, None, &[("a", true)], Message::Commit),
        (4, None, &[("a", true)], Message::Cancel),
    ] {
        let asked = ask(Request { namespaces, ..Request::new(binary(wanted).version, 7) });
        let status = Status { trial: Some(trial(binary(5))), ..status() };
        assert_eq!(run(status, asked.clone(), &contact(asked, pods)).1, Some(expected), "{pods:?}");
    }
}

#[test]
fn a_restart_happens_once() {
    let asked = Asked { request: None, restart: "x".repeat(100) };
    let mut device = Device::boot(Record::default());
    let restart = run(status(), asked.clone(), &contact(asked.clone(), &[])).1.unwrap();
    device.feed(starter::In::Message(restart));
    assert!(device.status.unwrap().stop);
    assert_eq!(run(Device::boot(device.stored).status.unwrap(), asked.clone(), &contact(asked, &[])).1, None);
}

#[test]
fn a_binary_that_leaves_no_way_back_is_not_tried() {
    let text = r#"{"version":"0.5.0","arch":"x","protocol_min":1,"data_level_min":1,"data_level":2,"new":1}"#;
    let check =
        |text: &str| serde_json::from_str::<Description>(text).unwrap().check(&binary(5).version, "x", &status());
    assert_eq!(check(text), Ok(()));
    for (from, to) in
        [("0.5", "0.6"), ("x", "y"), ("col_min\":1", "col_min\":9"), ("vel_min\":1", "vel_min\":2"), (":2", ":0")]
    {
        assert!(check(&text.replace(from, to)).is_err(), "{to}");
    }
}

/// Installed starters speak exactly this. Add cases, but change none.
#[test]
fn protocol_1_and_record_1_stay_the_same() {
    let binary = r#"{"version":"0.5.0","sha256":"ab","data_level":1,"attempt":7}"#;
    let failure = r#"{"version":"0.6.0","attempt":8,"reason":"Exited","message":"m","retrying":false,"log":["l"]}"#;
    let trial = format!(r#"{{"binary":{binary},"limit_ms":90000,"pods":["a"]}}"#);
    let messages = format!(
        r#"["Alive",{{"Switch":{trial}}},{{"Waiting":{{"reason":"NoContact","message":"m"}}}},"Commit","Cancel",{{"Failed":{failure}}},{{"Restart":"t"}}]"#
    );
    assert_eq!(serde_json::to_string(&serde_json::from_str::<Vec<Message>>(&messages).unwrap()).unwrap(), messages);
    let record = format!(
        r#"{{"format":1,"data_level":1,"current":{binary},"previous":null,"failure":{failure},"tries":1,"restarted":"t"}}"#
    );
    let status = format!(r#"{{"protocol":1,"installed":"0.4.0","record":{record},"trial":{trial},"stop":false}}"#);
    let later = status.replace('{', r#"{"added":1,"#);
    assert_eq!(serde_json::to_string(&serde_json::from_str::<Status>(&later).unwrap()).unwrap(), status);
    assert_eq!(serde_json::from_str::<Reason>(r#""Added""#).unwrap(), Reason::Unknown);
}

#[test]
fn a_failure_keeps_the_end_of_the_log_within_its_limits() {
    let log = format!("{}\x1b[0mlast", format!("{}\n", "€".repeat(500)).repeat(50));
    let failure = Failure::new(binary(5).version, 0, Reason::Exited, "", &log);
    assert_eq!((failure.log.len(), failure.log.last().unwrap().as_str()), (LOG_LINES_MAX, " [0mlast"));
    assert!(failure.log.iter().all(|line| line.len() <= LOG_LINE_BYTES_MAX));
}
