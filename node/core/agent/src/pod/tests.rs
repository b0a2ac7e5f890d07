//! Tests of Pods on a simulated node: each line of a script is an input, and each line of the result is an action.

use super::*;

mod admission;
mod clocks;
mod ephemeral;
mod health;
mod ignored;
mod images;
mod lifecycle;
mod resize;
mod restart_all;
mod shutdown;
mod suspension;
mod timetable;
mod writes;

use crate::Agent;
use crate::message::{HookKind, ProbeKind, ProbeOutcome, PullFault, PulledImage, Remedy, StartFault, Written};
use dhow_runtime_contract::{Exit, ExitReason, MemoryInUse};
use dhow_types::Machine;
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr};

const HOST: IpPair = IpPair { first: IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), second: None };

/// A node whose images are there and whose containers start at once, unless a test says otherwise.
struct Sim {
    agent: Agent,
    now: Time,
    pod: Value,
    /// What the agent wished and the simulation did not fulfil by itself, as text.
    seen: Vec<String>,
    statuses: Vec<Value>,
    events: Vec<String>,
    pull: Result<(), PullFault>,
    start: Result<(), StartFault>,
    /// The wish that takes for ever: `pull` or `start`.
    stuck: &'static str,
    answer_probes: Option<ProbeOutcome>,
    /// How hooks end; `None`: not by themselves.
    hooks: Option<Result<(), String>>,
    resize: Result<(), MemoryInUse>,
    api: Written,
}

const CONFIG: Config = Config { host_ips: HOST, allocatable_cpu_m: 1_000, allocatable_memory: 1 << 30 };

fn pod(spec: Value) -> Value {
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "web", "namespace": "default", "uid": "u1", "generation": 1},
        "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "hello:1.0", "imagePullPolicy": "IfNotPresent"}]},
    });
    for (key, value) in spec.as_object().unwrap() {
        pod["spec"][key] = value.clone();
    }
    pod
}

fn exec(words: &[&str]) -> Value {
    json!({"exec": {"command": words}})
}

fn hooked(lifecycle: Value) -> Value {
    pod(json!({"containers": [{"name": "c", "image": "hello:1.0", "lifecycle": lifecycle}]}))
}

impl Sim {
    fn new(pod: Value) -> Self {
        Self {
            agent: Agent::new(CONFIG),
            now: Time::from_secs(1_000_000),
            pod,
            seen: Vec::new(),
            statuses: Vec::new(),
            events: Vec::new(),
            pull: Ok(()),
            start: Ok(()),
            stuck: "",
            answer_probes: Some(ProbeOutcome::Success),
            hooks: None,
            resize: Ok(()),
            api: Written::Ok,
        }
    }

    /// The pod's object is (still) so.
    fn apply(&mut self) {
        let pod: Pod = serde_json::from_value(self.pod.clone()).unwrap();
        self.feed(In::Pod(Arc::new(pod)));
    }

    fn change(&mut self, change: impl FnOnce(&mut Value)) {
        change(&mut self.pod);
        self.apply();
    }

    fn delete(&mut self, grace_s: i64) {
        self.change(|pod| {
            pod["metadata"]["deletionTimestamp"] = json!("2026-01-02T15:04:05Z");
            pod["metadata"]["deletionGracePeriodSeconds"] = json!(grace_s);
        });
    }

    fn feed(&mut self, input: In) {
        let mut out = Vec::new();
        self.agent.handle(self.now, input, &mut out);
        self.fulfil(out);
    }

    /// Lets time pass, waking the agent whenever it wants.
    fn pass(&mut self, ms: u64) {
        let end = self.now + ms;
        for _ in 0..10_000 {
            match self.agent.next_wake().filter(|wake| *wake <= end) {
                None => {
                    self.now = end;
                    return;
                }
                Some(wake) => {
                    self.now = self.now.max(wake);
                    let mut out = Vec::new();
                    self.agent.wake(self.now, &mut out);
                    self.fulfil(out);
                }
            }
        }
        panic!("the agent does not come to rest");
    }

    fn at(&self, container: &str) -> ContainerRef {
        ContainerRef { uid: Uid::new("u1"), container: container.into() }
    }

    fn exit(&mut self, container: &str, attempt: u32, code: i32) {
        let reason = match code {
            0 => ExitReason::Completed,
            137 => ExitReason::OomKilled,
            _ => ExitReason::Error,
        };
        let exit = Exit { code, reason, message: String::new(), started_at: self.now, finished_at: self.now };
        self.feed(In::Exited { at: self.at(container), attempt, exit });
    }

    fn fulfil(&mut self, out: Vec<Out>) {
        for wish in out {
            if let Some(answer) = self.one(wish) {
                self.feed(answer);
            }
        }
    }

    fn one(&mut self, wish: Out) -> Option<In> {
        let uid = Uid::new("u1");
        let ips = IpPair { first: IpAddr::from([10, 64, 0, 2]), second: Some("fd00::2".parse().unwrap()) };
        match wish {
            Out::SetUp(_) => Some(In::SandboxReady { uid, ips }),
            Out::Pull { at, image, policy } => {
                self.seen.push(format!("pull {} {image} {policy:?}", at.container));
                if self.stuck == "pull" {
                    return None;
                }
                if matches!(self.pull, Err(PullFault::Failed(_) | PullFault::Unsigned(_))) {
                    self.feed(In::PullBegan { at: at.clone() });
                }
                let image = PulledImage { image_id: "id".into(), size: 7, already_present: true, took_ms: 1 };
                Some(In::Pulled { at, result: self.pull.clone().map(|()| image) })
            }
            Out::Start { at, attempt, pod } if timetable::is_rehearsal(&pod) => {
                self.seen.push("rehearse".to_owned());
                self.exit(&at.container, attempt, 0);
                None
            }
            Out::Start { at, attempt, .. } => {
                self.seen.push(format!("start {} {attempt}", at.container));
                if self.stuck == "start" {
                    return None;
                }
                Some(match self.start.clone() {
                    Ok(()) => In::Started { at, attempt },
                    Err(fault) => In::StartFailed { at, attempt, fault },
                })
            }
            Out::Stop { at, attempt, grace_ms, has_failed_probe } => {
                let why = if has_failed_probe { " unresponsive" } else { "" };
                self.seen.push(format!("stop {} {attempt} {grace_ms}{why}", at.container));
                None
            }
            Out::Resize { at, attempt, bounds, pod_limits } => {
                let cpu_m = bounds.cpu_limit_m.or(pod_limits.cpu_m).unwrap_or(0);
                let memory = bounds.memory_limit.or(pod_limits.memory).unwrap_or(0) >> 20;
                self.seen.push(format!("resize {} {attempt} {cpu_m}m {memory}Mi", at.container));
                Some(In::Resized { at, attempt, result: self.resize })
            }
            Out::Probe { at, attempt, kind, .. } => {
                let outcome = self.answer_probes.clone()?;
                Some(In::Probed { at, attempt, kind, outcome })
            }
            Out::Hook { at, attempt, hook, timeout_ms, .. } => {
                let timeout = timeout_ms.map_or("-".to_owned(), |ms| ms.to_string());
                self.seen.push(format!("{hook:?} {} {attempt} {timeout}", at.container));
                let result = self.hooks.clone()?;
                Some(In::Hooked { at, attempt, hook, result })
            }
            Out::Clear(uid) => {
                self.seen.push("clear".to_owned());
                Some(In::Cleared(uid))
            }
            Out::TearDown { keep, .. } => {
                self.seen.push(format!("tear down {keep:?}"));
                Some(In::SandboxRemoved(uid))
            }
            // Of another pod nobody wants to know.
            Out::WriteStatus { pod, .. } if pod.uid != uid => None,
            Out::WriteStatus { status, .. } => {
                let status = serde_json::from_str(&status).unwrap();
                if self.api == Written::Ok {
                    self.store(&status);
                }
                self.statuses.push(status);
                Some(In::StatusWritten { uid, outcome: self.api })
            }
            Out::DeletePod(_) => {
                self.seen.push("delete".into());
                Some(In::Deleted { uid, outcome: self.api })
            }
            Out::Event(event) => {
                self.events.push(format!("{}: {}", event.reason, event.message));
                None
            }
        }
    }

    /// What a strategic merge patch leaves: conditions of others stay, and what is not named of its own; what is null goes.
    fn store(&mut self, written: &Value) {
        let mut status = written.clone();
        let own = status["conditions"].as_array_mut().unwrap();
        for stored in self.pod["status"]["conditions"].as_array().into_iter().flatten() {
            match own.iter_mut().find(|c| c["type"] == stored["type"]) {
                Some(condition) => {
                    let mut merged = stored.as_object().unwrap().clone();
                    merged.append(condition.as_object_mut().unwrap());
                    *condition = merged.into();
                }
                None => own.push(stored.clone()),
            }
        }
        for condition in own.iter_mut() {
            condition.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        }
        own.retain(|condition| condition["$patch"].is_null());
        self.pod["status"] = status;
    }

    /// Someone else writes a condition, and the agent sees it.
    fn overrule(&mut self, name: &str, status: &str) {
        self.change(|pod| {
            let list = pod["status"]["conditions"].as_array_mut().unwrap();
            list.iter_mut().find(|c| c["type"] == name).unwrap()["status"] = json!(status);
        });
    }

    fn wishes(&mut self) -> Vec<String> {
        let mut seen = std::mem::take(&mut self.seen);
        seen.retain(|wish| !wish.starts_with("pull"));
        seen
    }

    fn status(&self) -> &Value {
        self.statuses.last().expect("a status was written")
    }

    /// `phase ready reason restarts` of the first container.
    fn line(&self) -> String {
        let status = self.status();
        let c = &status["containerStatuses"][0];
        let state = c["state"].as_object().unwrap().iter().next().unwrap();
        let reason = state.1["reason"].as_str().unwrap_or("-");
        format!("{} {} {} {} {}", text(&status["phase"]), c["ready"], state.0, reason, c["restartCount"])
    }

    fn condition(&self, name: &str) -> String {
        let list = self.status()["conditions"].as_array().unwrap();
        let c = list.iter().find(|c| c["type"] == name).unwrap();
        format!("{} {}", text(&c["status"]), c["reason"].as_str().unwrap_or("-"))
    }

    /// Status, reason and message of a condition, if the pod has it.
    fn told(&self, name: &str) -> Option<String> {
        let list = self.pod["status"]["conditions"].as_array().unwrap();
        let c = list.iter().find(|c| c["type"] == name)?;
        let parts = ["status", "reason", "message"].map(|part| c[part].as_str().unwrap_or("-"));
        Some(parts.join(" "))
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("?")
}

#[test]
fn who_runs_out_of_memory_is_told_by_an_event() {
    for (code, told) in [(137, true), (3, false)] {
        let mut sim = Sim::new(pod(json!({})));
        sim.apply();
        sim.exit("c", 0, code);
        let event = "OOMKilled: Container c ran out of memory: ".to_owned();
        assert_eq!(sim.events.contains(&event), told, "{code}: {:?}", sim.events);
    }
}

#[test]
fn a_crash_loop_backs_off_and_counts() {
    let mut sim = Sim::new(pod(json!({})));
    sim.apply();
    let mut lines = Vec::new();
    for attempt in 0..4 {
        sim.pass(1000);
        sim.exit("c", attempt, 3);
        lines.push(sim.line());
        sim.pass(if attempt == 0 { 0 } else { 10_000 << (attempt - 1) });
    }
    assert_eq!(
        lines,
        [
            "Running true running - 1",
            "Running false waiting CrashLoopBackOff 1",
            "Running false waiting CrashLoopBackOff 2",
            "Running false waiting CrashLoopBackOff 3",
        ]
    );
    assert_eq!(sim.wishes(), ["start c 0", "start c 1", "start c 2", "start c 3", "start c 4"]);
    let last = &sim.status()["containerStatuses"][0]["lastState"]["terminated"];
    assert_eq!(
        (&last["exitCode"], text(&last["reason"]), text(&last["containerID"])),
        (&json!(3), "Error", "dhow://u1/c/3")
    );
    assert!(sim.events.contains(&"BackOff: Back-off restarting failed container c in pod web_default(u1)".to_owned()));
    // Ten minutes of running start the back-off over.
    sim.pass(601_000);
    sim.exit("c", 4, 3);
    assert_eq!(sim.wishes(), ["start c 5"]);
}

#[test]
fn the_restart_policy_decides_about_the_end() {
    for (policy, code, phase, starts) in [
        ("Never", 0, "Succeeded", 1),
        ("Never", 3, "Failed", 1),
        ("OnFailure", 0, "Succeeded", 1),
        ("OnFailure", 3, "Running", 2),
        ("Always", 0, "Running", 2),
    ] {
        let mut sim = Sim::new(pod(json!({"restartPolicy": policy})));
        sim.apply();
        sim.exit("c", 0, code);
        sim.pass(60_000);
        assert_eq!(text(&sim.status()["phase"]), phase, "{policy} {code}");
        let wishes = sim.wishes();
        assert_eq!(wishes.iter().filter(|w| w.starts_with("start")).count(), starts, "{policy} {code}");
        assert_eq!(wishes.contains(&"tear down Logs".to_owned()), starts == 1);
        if starts == 1 {
            let reason = if code == 0 { "PodCompleted" } else { "PodFailed" };
            assert_eq!(sim.condition("Ready"), format!("False {reason}"));
        }
    }
}

#[test]
fn a_container_may_have_a_restart_policy_of_its_own() {
    let rule = |operator: &str| json!([{"action": "Restart", "exitCodes": {"operator": operator, "values": [42]}}]);
    for (pods, own, rules, code, restarts) in [
        ("Never", "OnFailure", json!(null), 1, true),
        ("Never", "OnFailure", json!(null), 0, false),
        ("Always", "Never", json!(null), 1, false),
        ("Never", "Never", rule("In"), 42, true),
        ("Never", "Never", rule("In"), 1, false),
        ("Never", "Never", rule("NotIn"), 42, false),
        ("Never", "Never", rule("NotIn"), 1, true),
        ("Never", "OnFailure", rule("In"), 1, true),
    ] {
        let own = json!({"name": "c", "image": "i:1", "restartPolicy": own, "restartPolicyRules": rules});
        let other = json!({"name": "d", "image": "i:1"});
        let case = format!("{pods} {own} {code}");
        let mut sim = Sim::new(pod(json!({"restartPolicy": pods, "containers": [own.clone(), other]})));
        sim.apply();
        sim.exit("c", 0, code);
        assert_eq!(sim.wishes().contains(&"start c 1".to_owned()), restarts, "{case}");
        // An init container that ended well is done, whatever its rules say.
        let mut sim =
            Sim::new(pod(json!({"restartPolicy": pods, "initContainers": [own], "containers": [{"name": "d"}]})));
        sim.apply();
        sim.exit("c", 0, code);
        assert_eq!(sim.wishes().contains(&"start c 1".to_owned()), restarts, "init: {case}");
    }
}

#[test]
fn out_of_memory_is_named() {
    let mut sim = Sim::new(pod(json!({"restartPolicy": "Never"})));
    sim.apply();
    sim.exit("c", 0, 137);
    assert_eq!(sim.line(), "Failed false terminated OOMKilled 0");
    assert_eq!(sim.status()["containerStatuses"][0]["state"]["terminated"]["exitCode"], 137);
}

#[test]
fn what_cannot_start_says_why() {
    let cases = [
        (Err(PullFault::NotPresent), Ok(()), "ErrImageNeverPull"),
        (Err(PullFault::InvalidName("bad".into())), Ok(()), "InvalidImageName"),
        (Ok(()), Err(StartFault::Config("configmap \"x\" not found".into())), "CreateContainerConfigError"),
        (Ok(()), Err(StartFault::Create("not Wasm".into())), "CreateContainerError"),
        (Ok(()), Err(StartFault::Run("no memory".into())), "RunContainerError"),
    ];
    for (pull, start, reason) in cases {
        let mut sim = Sim::new(pod(json!({})));
        (sim.pull, sim.start) = (pull, start);
        sim.apply();
        sim.pass(5_000);
        assert_eq!(sim.line(), format!("Pending false waiting {reason} 0"));
        (sim.pull, sim.start) = (Ok(()), Ok(()));
        sim.pass(30_000);
        assert!(sim.line().starts_with("Running true running"), "{reason}: {}", sim.line());
        assert_eq!(sim.condition("Ready"), "True -");
    }
}

#[test]
fn init_containers_run_one_after_the_other() {
    let init = |name: &str| json!({"name": name, "image": "i:1"});
    let mut sim = Sim::new(pod(json!({"initContainers": [init("a"), init("b")], "restartPolicy": "OnFailure"})));
    sim.apply();
    sim.pass(2_000);
    assert_eq!(sim.wishes(), ["start a 0"]);
    assert_eq!(sim.condition("Initialized"), "False ContainersNotInitialized");
    assert_eq!(sim.line(), "Pending false waiting PodInitializing 0");
    sim.exit("a", 0, 1);
    assert_eq!(sim.wishes(), ["start a 1"]);
    sim.exit("a", 1, 0);
    assert_eq!(sim.wishes(), ["start b 0"]);
    sim.exit("b", 0, 0);
    assert_eq!(sim.wishes(), ["start c 0"]);
    sim.pass(2_000);
    assert_eq!(sim.condition("Initialized"), "True -");
    assert_eq!(sim.line(), "Running true running - 0");
    let inits = sim.status()["initContainerStatuses"].as_array().unwrap();
    assert!(inits.iter().all(|c| c["ready"] == true && c["state"]["terminated"]["reason"] == "Completed"));
}

#[test]
fn a_failed_init_container_of_a_never_pod_fails_it() {
    let mut sim = Sim::new(pod(json!({"initContainers": [{"name": "a", "image": "i:1"}], "restartPolicy": "Never"})));
    sim.apply();
    sim.exit("a", 0, 1);
    sim.pass(60_000);
    assert_eq!(text(&sim.status()["phase"]), "Failed");
    assert_eq!(sim.wishes(), ["start a 0", "tear down Logs"]);
}

#[test]
fn a_sidecar_runs_beside_and_ends_with_the_pod() {
    let sidecar = json!([{"name": "s", "image": "i:1", "restartPolicy": "Always"}]);
    let mut sim = Sim::new(pod(json!({"initContainers": sidecar, "restartPolicy": "Never"})));
    sim.apply();
    assert_eq!(sim.wishes(), ["start s 0", "start c 0"]);
    sim.exit("s", 0, 1);
    assert_eq!(sim.wishes(), ["start s 1"]);
    sim.exit("c", 0, 0);
    assert_eq!(sim.wishes(), ["stop s 1 30000"]);
    // What it took is still in use, but it gets no more traffic.
    assert_eq!((text(&sim.status()["phase"]), sim.condition("Ready").as_str()), ("Running", "False PodCompleted"));
    sim.exit("s", 1, 143);
    assert_eq!(sim.wishes(), ["tear down Logs"]);
    assert_eq!(text(&sim.status()["phase"]), "Succeeded");
}

#[test]
fn a_pod_is_ready_when_its_sidecars_are() {
    let probe = json!({"httpGet": {"port": 80}, "periodSeconds": 1, "failureThreshold": 1});
    let sidecar = json!([{"name": "s", "image": "i:1", "restartPolicy": "Always", "readinessProbe": probe}]);
    let mut sim = Sim::new(pod(json!({"initContainers": sidecar})));
    sim.apply();
    let refused = || ProbeOutcome::Failure("refused".into());
    for (outcome, expected) in [
        (refused(), "False ContainersNotReady"),
        (ProbeOutcome::Success, "True -"),
        (refused(), "False ContainersNotReady"),
    ] {
        sim.answer_probes = Some(outcome);
        sim.pass(2_000);
        assert_eq!((sim.condition("Ready").as_str(), sim.condition("ContainersReady").as_str()), (expected, expected));
        assert_eq!(sim.line(), "Running true running - 0");
    }
    assert_eq!(text(&sim.status()["conditions"][3]["message"]), "containers with unready status: [s]");
}

#[test]
fn a_sidecar_that_crashes_holds_no_container_back_once_all_have_run() {
    let sidecar = json!([{"name": "s", "image": "i:1", "restartPolicy": "Always"}]);
    let mut sim = Sim::new(pod(json!({"initContainers": sidecar})));
    sim.apply();
    sim.exit("s", 0, 1);
    sim.exit("s", 1, 1);
    assert_eq!(sim.wishes(), ["start s 0", "start c 0", "start s 1"]);
    sim.exit("c", 0, 1);
    assert_eq!(sim.wishes(), ["start c 1"], "the sidecar waits for its next attempt");
    assert_eq!(
        (sim.condition("Initialized").as_str(), sim.condition("Ready").as_str()),
        ("True -", "False ContainersNotReady")
    );
}

#[test]
fn deletion_is_graceful_and_ends_with_the_object() {
    let mut sim = Sim::new(pod(json!({})));
    sim.apply();
    sim.wishes();
    sim.delete(30);
    sim.pass(5_000);
    assert_eq!(sim.wishes(), ["stop c 0 30000"]);
    sim.delete(1);
    assert_eq!(sim.wishes(), ["stop c 0 1000"], "less time than before");
    sim.exit("c", 0, 143);
    assert_eq!(sim.wishes(), ["tear down Nothing", "delete"]);
    assert_eq!(sim.line(), "Failed false terminated Error 0");
    assert!(sim.events.contains(&"Killing: Stopping container c".to_owned()));
    sim.pass(600_000);
    assert!(sim.wishes().is_empty(), "finalizers may keep the object");
    sim.feed(In::Gone(Uid::new("u1")));
    assert!(sim.agent.is_empty());
}

#[test]
fn a_deletion_that_the_api_misses_is_tried_again() {
    let mut sim = Sim::new(pod(json!({})));
    sim.apply();
    sim.wishes();
    sim.delete(0);
    sim.api = Written::Retry;
    sim.exit("c", 0, 137);
    sim.pass(20_000);
    assert_eq!(sim.wishes(), ["stop c 0 0"], "the last status is not written yet");
    sim.api = Written::Ok;
    sim.pass(20_000);
    assert_eq!(sim.wishes(), ["tear down Nothing", "delete"]);
}

#[test]
fn a_pod_whose_object_vanishes_is_stopped_without_a_word_to_the_api() {
    let mut sim = Sim::new(pod(json!({})));
    sim.apply();
    sim.wishes();
    let written = sim.statuses.len();
    sim.feed(In::Gone(Uid::new("u1")));
    assert_eq!(sim.wishes(), ["stop c 0 1000"]);
    sim.exit("c", 0, 143);
    assert_eq!(sim.wishes(), ["tear down Nothing"]);
    assert_eq!(sim.statuses.len(), written);
    assert!(sim.agent.is_empty() && sim.agent.next_wake().is_none());
    sim.exit("c", 0, 143);
    assert!(sim.wishes().is_empty(), "late news of a pod that is gone");
}

#[test]
fn a_pod_that_is_deleted_before_it_starts_leaves_nothing() {
    let mut sim = Sim::new(pod(json!({})));
    sim.pull = Err(PullFault::Failed("no".into()));
    sim.apply();
    sim.delete(30);
    sim.pass(60_000);
    assert_eq!(sim.wishes(), ["tear down Nothing", "delete"]);
}

#[test]
fn a_pod_that_is_deleted_on_its_way_waits_for_no_pull_and_ends_a_start() {
    let gone = ["tear down Nothing", "delete"];
    let stuck = |stuck: &'static str, grace_s: i64| {
        let mut sim = Sim::new(hooked(json!({"postStart": exec(&["warm"]), "preStop": exec(&["cool"])})));
        sim.stuck = stuck;
        sim.apply();
        sim.pass(60_000);
        sim.wishes();
        sim.delete(grace_s);
        sim
    };
    let mut sim = stuck("pull", 30);
    assert_eq!(sim.wishes(), ["stop c 0 30000", gone[0], gone[1]]);
    sim.feed(In::Pulled { at: sim.at("c"), result: Err(PullFault::Failed("given up".into())) });
    assert!(!sim.events.iter().any(|event| event.starts_with("Failed")), "{:?}", sim.events);

    for (grace_s, wish) in [(30, "stop c 0 30000"), (0, "stop c 0 0")] {
        // Its program may have run, and ends.
        let mut sim = stuck("start", grace_s);
        sim.pass(60_000);
        assert_eq!(sim.wishes(), [wish]);
        sim.exit("c", 0, 143);
        assert_eq!(sim.wishes(), gone);
        assert_eq!(sim.line(), "Failed false terminated Error 0");
        // It was not there yet.
        let mut sim = stuck("start", grace_s);
        let fault = StartFault::Run("given up".into());
        sim.feed(In::StartFailed { at: sim.at("c"), attempt: 0, fault });
        assert_eq!(sim.wishes(), [wish, gone[0], gone[1]]);
        assert!(!sim.events.iter().any(|event| event.starts_with("Failed")), "{:?}", sim.events);
        // It came to run all the same: no hook is run, and no second word is needed.
        let mut sim = stuck("start", grace_s);
        sim.feed(In::Started { at: sim.at("c"), attempt: 0 });
        sim.exit("c", 0, 143);
        assert_eq!(sim.wishes(), [wish, gone[0], gone[1]]);
    }
}

#[test]
fn probes_decide_about_readiness_and_restarts() {
    let probe = |failures: u32| json!({"httpGet": {"port": 80}, "periodSeconds": 5, "failureThreshold": failures});
    let container = json!([{"name": "c", "image": "hello:1.0", "readinessProbe": probe(1), "livenessProbe": probe(2)}]);
    let mut sim = Sim::new(pod(json!({"containers": container})));
    sim.apply();
    sim.pass(1_000);
    assert_eq!(sim.statuses.len(), 1, "ready at the first question: one write");
    assert_eq!(sim.line(), "Running true running - 0");
    sim.answer_probes = Some(ProbeOutcome::Failure("HTTP probe failed with statuscode: 500".into()));
    sim.pass(5_000);
    assert_eq!(sim.line(), "Running false running - 0");
    assert!(sim.wishes().iter().all(|w| !w.starts_with("stop")));
    sim.pass(5_000);
    assert_eq!(sim.wishes(), ["stop c 0 30000 unresponsive"]);
    for event in [
        "Unhealthy: Readiness probe failed: HTTP probe failed with statuscode: 500",
        "Unhealthy: Liveness probe failed: HTTP probe failed with statuscode: 500",
        "Killing: Container c failed liveness probe, will be restarted",
    ] {
        assert!(sim.events.contains(&event.to_owned()), "{event} in {:?}", sim.events);
    }
    sim.answer_probes = Some(ProbeOutcome::Success);
    sim.exit("c", 0, 143);
    sim.pass(1_000);
    assert_eq!(sim.line(), "Running true running - 1");
    // What is not restarted is not said to be.
    let mut sim = Sim::new(pod(json!({"restartPolicy": "Never", "containers": container})));
    sim.answer_probes = Some(ProbeOutcome::Failure("refused".into()));
    sim.apply();
    sim.pass(10_000);
    assert!(sim.events.contains(&"Killing: Container c failed liveness probe".to_owned()), "{:?}", sim.events);
}

#[test]
fn a_startup_probe_holds_the_others_back() {
    let container = json!([{"name": "c", "image": "hello:1.0",
        "startupProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1, "failureThreshold": 3},
        "livenessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1, "failureThreshold": 1}}]);
    let mut sim = Sim::new(pod(json!({"containers": container})));
    sim.answer_probes = Some(ProbeOutcome::Failure("refused".into()));
    sim.apply();
    sim.pass(2_000);
    assert_eq!(sim.wishes(), ["start c 0"], "the liveness probe does not ask yet");
    assert_eq!(sim.status()["containerStatuses"][0]["started"], false);
    sim.pass(5_000);
    assert_eq!(sim.wishes(), ["stop c 0 30000 unresponsive"]);
    assert!(sim.events.contains(&"Killing: Container c failed startup probe, will be restarted".to_owned()));
    sim.answer_probes = Some(ProbeOutcome::Success);
    sim.exit("c", 0, 143);
    sim.pass(1_000);
    assert_eq!(sim.status()["containerStatuses"][0]["started"], true);
}

#[test]
fn the_deadline_of_a_pod_fails_it() {
    let mut sim = Sim::new(pod(json!({"activeDeadlineSeconds": 10})));
    sim.apply();
    sim.wishes();
    sim.pass(9_999);
    assert!(sim.wishes().is_empty());
    sim.pass(1);
    assert_eq!(sim.wishes(), ["stop c 0 30000"]);
    let told = |sim: &Sim| format!("{} {}", text(&sim.status()["phase"]), text(&sim.status()["reason"]));
    assert_eq!((told(&sim).as_str(), sim.condition("Ready").as_str()), ("Running ?", "False PodFailed"));
    sim.exit("c", 0, 143);
    assert_eq!(told(&sim), "Failed DeadlineExceeded");
    sim.pass(60_000);
    assert_eq!(sim.wishes(), ["tear down Logs"]);
    // Its program was not there yet.
    let mut sim = Sim::new(pod(json!({"activeDeadlineSeconds": 10})));
    sim.stuck = "start";
    sim.apply();
    sim.pass(10_000);
    assert_eq!(sim.told("Ready").unwrap(), "False PodFailed -", "not what it was not ready for before");
    sim.feed(In::StartFailed { at: sim.at("c"), attempt: 0, fault: StartFault::Run("given up".into()) });
    assert_eq!(told(&sim), "Failed DeadlineExceeded");
    // It waits to be started again, which will not be.
    let mut sim = Sim::new(pod(json!({"activeDeadlineSeconds": 5})));
    sim.apply();
    sim.exit("c", 0, 3);
    sim.exit("c", 1, 3);
    assert_eq!(sim.line(), "Running false waiting CrashLoopBackOff 1");
    sim.pass(5_000);
    assert_eq!(
        (told(&sim).as_str(), sim.line().as_str()),
        ("Failed DeadlineExceeded", "Failed false terminated Error 1")
    );
    // It never ran.
    let mut sim = Sim::new(pod(json!({"activeDeadlineSeconds": 5})));
    sim.pull = Err(PullFault::Failed("no such image".into()));
    sim.apply();
    sim.pass(5_000);
    assert_eq!(sim.line(), "Failed false terminated ContainerStatusUnknown 0");
}

#[test]
fn an_evicted_pod_fails_with_the_reason_and_ends_quickly() {
    for disrupted in [false, true] {
        let mut sim = Sim::new(pod(json!({})));
        sim.apply();
        sim.pass(2_000);
        sim.wishes();
        let message = "The node was low on resource: memory. ".to_owned();
        sim.feed(In::Evict {
            uid: Uid::new("u1"),
            message: message.clone(),
            grace_ms: 1_000,
            disrupted,
            remedy: Remedy::End,
        });
        assert_eq!(sim.wishes(), ["stop c 0 1000"]);
        // Once is enough.
        sim.feed(In::Evict {
            uid: Uid::new("u1"),
            message: "again".to_owned(),
            grace_ms: 0,
            disrupted,
            remedy: Remedy::End,
        });
        assert!(sim.wishes().is_empty());
        assert_eq!((text(&sim.status()["phase"]), sim.condition("Ready").as_str()), ("Running", "False PodFailed"));
        sim.exit("c", 0, 143);
        let status = sim.status().clone();
        let told = (text(&status["phase"]), text(&status["reason"]), text(&status["message"]));
        assert_eq!(told, ("Failed", "Evicted", message.as_str()));
        let conditions = status["conditions"].as_array().unwrap();
        let target = conditions.iter().find(|c| c["type"] == "DisruptionTarget");
        assert_eq!(target.map(|c| text(&c["reason"])), disrupted.then_some("TerminationByKubelet"));
        sim.pass(60_000);
        assert_eq!(sim.wishes(), ["tear down Nothing"]);
    }
}

#[test]
fn an_agent_that_starts_again_takes_its_pods_up() {
    let mut first = Sim::new(pod(json!({})));
    first.apply();
    first.exit("c", 0, 3);
    first.pass(1_000);
    let stored = first.status().clone();
    for (policy, expected, phase) in [("Always", vec!["start c 2"], "Running"), ("Never", vec![], "Failed")] {
        let mut pod = pod(json!({"restartPolicy": policy}));
        pod["status"] = stored.clone();
        let mut sim = Sim::new(pod);
        sim.now = first.now + 5_000;
        sim.apply();
        sim.pass(2_000);
        assert_eq!(sim.wishes(), expected as Vec<&str>, "{policy}");
        assert_eq!(text(&sim.status()["phase"]), phase);
        let container = &sim.status()["containerStatuses"][0];
        if policy == "Always" {
            assert_eq!(container["restartCount"], 2);
            assert_eq!(text(&container["lastState"]["terminated"]["reason"]), "ContainerStatusUnknown");
            assert_eq!(sim.status()["startTime"], stored["startTime"]);
        }
    }
}

#[test]
fn a_pod_that_had_ended_is_left_alone_until_it_is_deleted() {
    let mut pod = pod(json!({"restartPolicy": "Never"}));
    pod["status"] = json!({"phase": "Succeeded"});
    let mut sim = Sim::new(pod);
    sim.apply();
    sim.pass(600_000);
    assert!(sim.seen.is_empty() && sim.statuses.is_empty());
    sim.delete(0);
    assert_eq!(sim.wishes(), ["tear down Nothing", "delete"]);
}

#[test]
fn volumes_that_cannot_be_made_are_tried_again() {
    let mut sim = Sim::new(pod(json!({})));
    let mut out = Vec::new();
    let pod: Pod = serde_json::from_value(sim.pod.clone()).unwrap();
    sim.agent.handle(sim.now, In::Pod(Arc::new(pod)), &mut out);
    assert!(matches!(out.as_slice(), [Out::SetUp(_)]));
    sim.feed(In::SandboxFailed { uid: Uid::new("u1"), message: "MountVolume.SetUp failed".into() });
    assert!(sim.wishes().is_empty());
    sim.pass(499);
    assert!(sim.wishes().is_empty());
    assert_eq!(sim.line(), "Pending false waiting ContainerCreating 0");
    sim.pass(1);
    assert_eq!(sim.wishes(), ["start c 0"]);
    assert_eq!(sim.events[0], "FailedMount: MountVolume.SetUp failed");
}

#[test]
fn a_new_annotation_ends_the_wait_for_the_next_mount() {
    let mut sim = Sim::new(pod(json!({})));
    let pod: Pod = serde_json::from_value(sim.pod.clone()).unwrap();
    sim.agent.handle(sim.now, In::Pod(Arc::new(pod)), &mut Vec::new());
    sim.feed(In::SandboxFailed { uid: Uid::new("u1"), message: "MountVolume.SetUp failed".into() });
    sim.apply();
    assert!(sim.wishes().is_empty());
    sim.change(|pod| pod["metadata"]["annotations"] = json!({"dhow.dev/volume-restored": "now"}));
    assert_eq!(sim.wishes(), ["start c 0"]);
}

#[test]
fn readiness_gates_hold_readiness_back() {
    let mut sim = Sim::new(pod(json!({"readinessGates": [{"conditionType": "example.com/lb"}]})));
    sim.apply();
    sim.pass(1_000);
    assert_eq!(sim.condition("ContainersReady"), "True -");
    assert_eq!(sim.condition("Ready"), "False ReadinessGatesNotReady");
    sim.change(|pod| pod["status"] = json!({"conditions": [{"type": "example.com/lb", "status": "True"}]}));
    assert_eq!(sim.condition("Ready"), "True -");
}

#[test]
fn late_news_of_an_earlier_attempt_are_ignored() {
    let mut sim = Sim::new(pod(json!({})));
    sim.apply();
    sim.exit("c", 0, 1);
    sim.pass(1_000);
    sim.exit("c", 0, 1);
    assert_eq!(sim.line(), "Running true running - 1");
    let mut probe = sim.at("c");
    sim.feed(In::Probed { at: probe.clone(), attempt: 0, kind: ProbeKind::Liveness, outcome: ProbeOutcome::Success });
    probe.container = "nope".into();
    sim.feed(In::Started { at: probe, attempt: 0 });
    assert_eq!(sim.wishes(), ["start c 0", "start c 1"]);
}
