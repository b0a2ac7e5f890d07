//! Tests of an agent that stops, and of what the next one finds.

use super::*;
use crate::exits::{SavedExit, interrupted};

fn completed(now: Time) -> Exit {
    Exit { code: 0, reason: ExitReason::Completed, message: String::new(), started_at: now, finished_at: now }
}

impl Sim {
    fn shut_down(&mut self, grace_ms: u64) {
        let mut out = Vec::new();
        self.agent.shut_down(self.now, grace_ms, &mut out);
        self.fulfil(out);
    }

    fn stop_slow_pods(&mut self, listens: bool) {
        let mut out = Vec::new();
        self.agent.stop_slow_pods(self.now, 30_000, &|_| listens, &mut out);
        self.fulfil(out);
    }

    fn is_routed_locally(&self) -> bool {
        self.agent.readiness().values().all(|pod| pod.ready)
    }
}

#[test]
fn a_restart_stops_workers_and_runs_hooks_first_and_stops_servers_last() {
    let with_hook = || hooked(json!({"preStop": exec(&["cool"])}));
    for (pod, listens, first, ready, last) in [
        (pod(json!({})), false, &["stop c 0 30000"][..], "False AgentStopped", &[][..]),
        (pod(json!({})), true, &[], "True -", &["stop c 0 30000"]),
        (with_hook(), true, &["PreStop c 0 30000"], "False AgentStopped", &["stop c 0 30000"]),
    ] {
        let mut sim = Sim::new(pod);
        sim.apply();
        sim.wishes();
        sim.stop_slow_pods(listens);
        sim.pass(1_000);
        assert_eq!(sim.wishes(), first);
        assert_eq!(sim.condition("Ready"), ready);
        assert_eq!(sim.agent.is_stopping_pods(), !first.is_empty());

        // The hook hangs, and is given up.
        sim.pass(30_000);
        assert_eq!(sim.agent.is_stopping_pods(), !listens);
        let mut out = Vec::new();
        sim.agent.withdraw_pods(sim.now, 30_000, &mut out);
        sim.fulfil(out);
        sim.pass(1_000);
        assert_eq!(sim.wishes(), [""; 0]);
        assert_eq!(sim.condition("Ready"), "False AgentStopped");
        assert_eq!(sim.is_routed_locally(), listens);

        sim.shut_down(30_000);
        assert_eq!(sim.wishes(), last);
        assert!(!sim.is_routed_locally());
    }
}

#[test]
fn a_long_running_pod_starts_while_a_restart_still_accepts_connections() {
    for (policy, wishes) in [("Always", &["start c 0"][..]), ("OnFailure", &[]), ("Never", &[])] {
        let mut sim = Sim::new(pod(json!({"restartPolicy": policy})));
        sim.stop_slow_pods(false);
        sim.apply();
        sim.pass(1_000);
        let started: Vec<String> = sim.wishes().into_iter().filter(|wish| wish.starts_with("start")).collect();
        assert_eq!(started, wishes, "{policy}");
        assert_eq!(sim.agent.is_shutting_down(&Uid::new("u1")), wishes.is_empty(), "{policy}");
        assert!(!sim.agent.is_stopping_pods());
        sim.shut_down(30_000);
        assert_eq!(sim.wishes().len(), wishes.len(), "{policy}");
    }
}

#[test]
fn a_held_pod_that_is_deleted_stops_at_once() {
    let mut sim = Sim::new(hooked(json!({"preStop": exec(&["cool"])})));
    sim.hooks = Some(Ok(()));
    sim.apply();
    sim.wishes();
    sim.stop_slow_pods(true);
    assert_eq!(sim.wishes(), ["PreStop c 0 30000"]);
    assert!(!sim.agent.is_stopping_pods());
    sim.delete(10);
    assert_eq!(sim.wishes(), ["stop c 0 10000"]);
    assert!(sim.agent.is_stopping_pods());
}

#[test]
fn a_stopping_agent_runs_hooks_within_the_shorter_grace_period() {
    for (pod_grace_s, agent_grace_ms, want_ms) in [(10, 30_000, 10_000), (600, 30_000, 30_000)] {
        let mut sim = Sim::new(hooked(json!({"preStop": exec(&["cool"])})));
        sim.pod["spec"]["terminationGracePeriodSeconds"] = json!(pod_grace_s);
        sim.hooks = Some(Ok(()));
        sim.apply();
        sim.wishes();
        sim.shut_down(agent_grace_ms);
        assert_eq!(sim.wishes(), [format!("PreStop c 0 {want_ms}"), format!("stop c 0 {want_ms}")]);
        sim.pass(1_000);
        assert_eq!(sim.condition("Ready"), "False AgentStopped");
        assert!(sim.agent.is_busy());
    }
}

#[test]
fn the_next_agent_restarts_what_the_restart_policy_asks_for() {
    for (policy, code, stopped, next) in [
        ("Always", 0, "Running false waiting AgentStopped 0", &["start c 1"][..]),
        ("OnFailure", 143, "Running false waiting AgentStopped 0", &["start c 1"]),
        ("OnFailure", 0, "Running false waiting AgentStopped 0", &["start c 1"]),
        ("Never", 0, "Failed false terminated Error 0", &[]),
        ("Never", 143, "Failed false terminated Error 0", &[]),
    ] {
        let mut sim = Sim::new(pod(json!({"restartPolicy": policy})));
        sim.apply();
        sim.shut_down(30_000);
        sim.wishes();
        let exit = interrupted(Exit { code, reason: ExitReason::Error, ..completed(sim.now) });
        sim.feed(In::Exited { at: sim.at("c"), attempt: 0, exit });
        sim.pass(600_000);
        assert_eq!(sim.told("DisruptionTarget").is_some(), policy == "Never", "{policy} {code}");
        assert_eq!(sim.line(), stopped, "{policy} {code}");
        assert!(!sim.agent.is_busy() && !sim.wishes().iter().any(|wish| wish.starts_with("start")));

        let mut sim = Sim::new(sim.pod);
        sim.apply();
        sim.pass(600_000);
        let started: Vec<String> = sim.wishes().into_iter().filter(|wish| wish.starts_with("start")).collect();
        assert_eq!(started, next, "{policy} {code}");
    }
}

#[test]
fn a_stopping_agent_starts_no_new_pod() {
    let mut sim = Sim::new(pod(json!({})));
    sim.shut_down(30_000);
    sim.apply();
    sim.pass(60_000);
    assert_eq!(sim.wishes(), [""; 0]);
}

#[test]
fn a_saved_exit_completes_a_pod_whose_status_was_not_written() {
    let mut sim = Sim::new(pod(json!({"restartPolicy": "OnFailure"})));
    sim.apply();
    sim.pass(1_000);
    let mut stored: Pod = serde_json::from_value(sim.pod.clone()).unwrap();
    SavedExit::new(&sim.at("c"), 0, &completed(sim.now)).apply_to(&mut stored);

    let mut next = Sim::new(sim.pod);
    next.feed(In::Pod(Arc::new(stored)));
    next.pass(1_000);
    assert_eq!(next.line(), "Succeeded false terminated Completed 0");
    assert!(!next.wishes().iter().any(|wish| wish.starts_with("start")));
}

#[test]
fn a_deleted_pod_counts_against_an_update_only_if_the_node_evicted_it_under_pressure() {
    for (disrupted, expected) in [(true, vec![false]), (false, vec![])] {
        let mut sim = Sim::new(pod(json!({})));
        sim.apply();
        sim.feed(In::Evict {
            uid: Uid::new("u1"),
            message: String::new(),
            grace_ms: 0,
            disrupted,
            remedy: Remedy::End,
        });
        sim.exit("c", 0, 143);
        sim.feed(In::Gone(Uid::new("u1")));
        sim.pass(60_000);
        assert!(sim.agent.is_empty());
        assert_eq!(sim.agent.long_running().map(|(_, _, ready)| ready).collect::<Vec<bool>>(), expected);
    }
}
