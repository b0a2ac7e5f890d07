//! Tables for the waves, the windows and the settings.

mod inputs;

use std::collections::BTreeMap;

use dhow_types::Time;
use serde_json::json;

use super::*;

/// Nodes whose Site is the first letter of their name. Those with `x` have none. Time starts at midnight.
struct Fleet {
    now: Time,
    revision: &'static str,
    scope: &'static str,
    leader_since: Time,
    settings: Settings,
    controls: Controls,
    members: Vec<Member<'static>>,
    windows: BTreeMap<&'static str, Window>,
    /// A node that is dead, but still counts as online.
    mute: &'static str,
    record: Record,
    message: String,
}

impl Fleet {
    fn new() -> Self {
        let member = |name: &'static str| {
            let site = Some(&name[..1]).filter(|site| *site != "x");
            Member {
                name,
                site,
                is_online: true,
                activity: Activity::Running,
                heard: Time::default(),
                progress: Progress::Outdated,
                is_behind: false,
                problems: &[],
                limits: &[],
            }
        };
        Self {
            now: Time::parse("2026-01-01T00:00:00Z").unwrap(),
            revision: "v2",
            scope: "",
            leader_since: Time::default(),
            settings: Settings { batch_size: 2, nodes_per_site: 2, ..Settings::default() },
            controls: Controls::default(),
            members: ["x1", "a1", "a2", "b1", "c1", "z1"].map(member).into(),
            windows: BTreeMap::new(),
            mute: "",
            record: Record::default(),
            message: String::new(),
        }
    }

    fn apply(&mut self, event: &'static str) {
        let (verb, value) = event.split_once('=').unwrap_or((event, ""));
        match verb {
            "minutes" => self.now = self.now + value.parse::<u64>().unwrap() * 60_000,
            "want" => self.revision = value,
            "undo" => (self.revision, self.controls.undone) = (value, Some(self.record.attempt.to_string())),
            "select" => self.scope = value,
            "leader" => self.leader_since = self.now,
            "restore" => (self.record, self.controls.paused) = (self.record.restored(self.now), true),
            "first" => self.settings.first_sites = value.split(',').map(str::to_owned).collect(),
            "tolerate" => self.settings.max_failures = 1,
            "serial" => self.settings.nodes_per_site = 1,
            "approval" => self.settings.approval = true,
            "approve" => self.controls.approved = Some(value.to_owned()),
            "pause" => self.controls.paused ^= true,
            "resume" => self.controls.resumed = Some(self.record.attempt.to_string()),
            "mute" => self.mute = value,
            "delete" => self.members.retain(|member| member.name != value),
            "join" => self.members.push(Member { name: value, ..Self::new().members.swap_remove(0) }),
            "window" => {
                let site = json!({"spec": {"updateWindow": {"start": "01:00", "end": "02:00", "timeZone": "UTC"}}});
                self.windows.insert(value, Window::of(&site).unwrap().unwrap());
            }
            _ => {
                for member in self.members.iter_mut().filter(|it| value.split(',').any(|to| it.name.starts_with(to))) {
                    match verb {
                        "off" | "on" => (member.is_online, member.activity) = (verb == "on", Activity::Running),
                        "night" => (member.is_online, member.activity) = (false, Activity::Stopped),
                        "boot" => (member.is_online, member.activity) = (true, Activity::Stopped),
                        "behind" => member.is_behind = true,
                        "unhealthy" => member.problems = vec!["till".to_owned()].leak(),
                        "heal" => member.problems = &[],
                        "budget0" | "budget1" => {
                            let left = usize::from(verb == "budget1");
                            member.limits = vec![Limit { name: "budget".to_owned(), needed: 1, left }].leak();
                        }
                        "old" => member.progress = Progress::Outdated,
                        "fetch" => member.progress = Progress::Preparing,
                        "start" => member.progress = Progress::Starting,
                        "ok" => member.progress = Progress::Updated,
                        "fail" => member.progress = Progress::Failed("boom".to_owned()),
                        "skip" => member.progress = Progress::Skipped("no key".to_owned()),
                        _ => panic!("unknown event {event}"),
                    }
                }
            }
        }
    }

    /// Decides until the record is stable. Returns the phase and the outdated nodes that may update.
    fn settle(&mut self) -> String {
        self.members.iter_mut().filter(|it| it.is_online && it.name != self.mute).for_each(|it| it.heard = self.now);
        let windows = &self.windows.iter().map(|(site, window)| (*site, window)).collect();
        let (settings, controls, members) = (&self.settings, &self.controls, &self.members);
        let Self { revision, scope, leader_since, .. } = *self;
        let rollout =
            Rollout { revision, scope, leader_since, baseline: Some("v1"), settings, controls, members, windows };
        for _ in 0..5 {
            let Decision { status, orders, wake } = plan(self.now, &rollout, &self.record);
            assert!(wake.is_none_or(|wake| wake > self.now));
            assert!(wake.is_some() || status.phase != Phase::Observing);
            let mut words = vec![status.phase.as_str()];
            for (member, _) in members.iter().zip(orders).filter(|(_, order)| *order == Order::Update) {
                let is_stored = self.record.undoing
                    || self.record.wave_of(member.site.unwrap_or(&format!("node/{}", member.name))).is_some();
                assert!(is_stored && self.record.revision == self.revision, "{} is ahead of the record", member.name);
                words.extend((member.progress == Progress::Outdated).then_some(member.name));
            }
            if status.record == self.record {
                self.message = status.message;
                return words.join(" ");
            }
            self.record = Status::of(&json!({"status": status})).unwrap().record;
        }
        panic!("the record keeps changing: {:?}", self.record);
    }
}

#[test]
fn rollouts_follow_their_scripts() {
    for script in include_str!("tests/scripts.txt").split("\n\n") {
        let mut fleet = Fleet::new();
        for line in script.lines().filter(|line| !line.starts_with('#')) {
            let (events, expected) = line.split_once("-> ").unwrap();
            events.split_whitespace().for_each(|event| fleet.apply(event));
            assert_eq!(fleet.settle(), expected, "at `{line}` of\n{script}\n{:?}", fleet.record);
        }
    }
}

#[test]
fn the_message_says_what_each_node_waits_for() {
    for (steps, expected) in [
        (
            "serial night=b off=c window=z budget0=x",
            "updating a1; waiting for budget: x1; waiting for contact: c1; waiting for power: b1; \
             waiting for the download and the switch: a1; waiting for their turn: a2; waiting for their window: z1",
        ),
        ("ok=a1,c,x,z start=a2 boot=b", "updating a2; waiting for readiness: a2; waiting for their Pods: b1"),
    ] {
        let mut fleet = Fleet::new();
        steps.split_whitespace().for_each(|event| fleet.apply(event));
        fleet.settle();
        assert_eq!(fleet.message, expected);
    }
}

#[test]
fn the_record_names_the_offline_nodes_that_stop_the_rollout() {
    for (steps, expected) in [
        ("off=b1", ""),
        ("ok=a; off=a1,b1", "a1"),
        ("start=a2; off=a", "a2"),
        ("ok=a; off=a; on=a1", "a2"),
        ("ok=a; off=a1; resume", ""),
        ("ok=a; night=a1 off=a2", "a2"),
        ("ok=a; off=a1; undo=v1 ok=a2,b,c,x,z old=a1", "a1"),
        ("tolerate ok=a; minutes=60; off=a1", ""),
        ("tolerate ok=a; minutes=60; off=a", "a1 a2"),
    ] {
        let mut fleet = Fleet::new();
        for step in [""].into_iter().chain(steps.split(';')) {
            step.split_whitespace().for_each(|event| fleet.apply(event));
            fleet.settle();
        }
        assert_eq!(fleet.record.silent.join(" "), expected, "{steps}");
        let object = json!({"metadata": {}, "status": {"phase": "Waiting", "record": fleet.record}});
        assert_eq!(operate(Operation::Resume, &object, &[]).is_ok(), !expected.is_empty(), "{steps}");
    }
}
