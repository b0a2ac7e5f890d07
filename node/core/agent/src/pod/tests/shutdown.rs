//! Tests of an agent that stops, and of what the next one finds.

use super::*;
use crate::exits::SavedExit;

impl Sim {
    fn shut_down(&mut self, grace_ms: u64) {
        let mut out = Vec::new();
        self.agent.shut_down(self.now, grace_ms, &mut out);
        self.fulfil(out);
    }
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
        ("OnFailure", 0, "Succeeded false terminated Completed 0", &[]),
        ("Never", 143, "Failed false terminated Error 0", &[]),
    ] {
        let mut sim = Sim::new(pod(json!({"restartPolicy": policy})));
        sim.apply();
        sim.shut_down(30_000);
        sim.wishes();
        sim.exit("c", 0, code);
        sim.pass(600_000);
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
    let (reason, now) = (ExitReason::Completed, sim.now);
    let exit = Exit { code: 0, reason, message: String::new(), started_at: now, finished_at: now };
    let mut stored: Pod = serde_json::from_value(sim.pod.clone()).unwrap();
    SavedExit::new(&sim.at("c"), 0, &exit).apply_to(&mut stored);

    let mut next = Sim::new(sim.pod);
    next.feed(In::Pod(Arc::new(stored)));
    next.pass(1_000);
    assert_eq!(next.line(), "Succeeded false terminated Completed 0");
    assert!(!next.wishes().iter().any(|wish| wish.starts_with("start")));
}
