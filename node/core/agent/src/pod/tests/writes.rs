//! Tests of the content and frequency of status updates.

use super::*;

#[test]
fn a_pod_gets_ready_with_one_write() {
    let mut sim = Sim::new(pod(json!({})));
    sim.apply();
    sim.pass(60_000);
    assert_eq!(sim.seen, ["pull c hello:1.0 IfNotPresent", "start c 0"]);
    assert_eq!(sim.statuses.len(), 1);
    assert_eq!(sim.line(), "Running true running - 0");
    for condition in ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"] {
        assert_eq!(sim.condition(condition), "True -");
    }
    let status = sim.status();
    assert_eq!((text(&status["podIP"]), text(&status["hostIP"])), ("10.64.0.2", "192.0.2.1"));
    assert_eq!(status["podIPs"], json!([{"ip": "10.64.0.2"}, {"ip": "fd00::2"}]));
    assert_eq!(text(&status["containerStatuses"][0]["containerID"]), "dhow://u1/c/0");
    assert_eq!(
        sim.events,
        [
            "Pulled: Container image \"hello:1.0\" already present on machine",
            "Created: Created container: c",
            "Started: Started container c"
        ]
    );
    sim.apply();
    sim.pass(600_000);
    assert_eq!(sim.statuses.len(), 1, "its own write coming back changes nothing");
}

#[test]
fn an_api_server_that_is_away_is_written_to_when_it_is_back() {
    let mut sim = Sim::new(pod(json!({})));
    sim.api = Written::Retry;
    sim.apply();
    sim.pass(120_000);
    let tries = sim.statuses.len();
    assert!((10..30).contains(&tries), "{tries} tries in two minutes");
    sim.api = Written::Ok;
    sim.pass(20_000);
    let settled = sim.statuses.len();
    sim.pass(600_000);
    assert_eq!(sim.statuses.len(), settled);
    assert_eq!(sim.line(), "Running true running - 0");
}

#[test]
fn the_status_follows_a_changed_spec() {
    let mut sim = Sim::new(pod(json!({})));
    sim.apply();
    sim.pass(60_000);
    for generation in 2..=9 {
        sim.change(|pod| pod["metadata"]["generation"] = json!(generation));
        sim.pass(20);
    }
    sim.pass(1_000);
    assert_eq!((sim.statuses.len(), &sim.status()["observedGeneration"]), (2, &json!(9)), "one write for all changes");
}

#[test]
fn conditions_that_someone_else_changed_are_written_again() {
    let mut sim = Sim::new(pod(json!({})));
    sim.apply();
    sim.pass(60_000);
    assert_eq!(sim.statuses.len(), 1);
    let since = sim.status()["conditions"][2]["lastTransitionTime"].clone();
    sim.overrule("Ready", "False");
    sim.pass(5_000);
    assert_eq!((sim.statuses.len(), sim.condition("Ready")), (2, "True -".to_owned()));
    assert_ne!(sim.status()["conditions"][2]["lastTransitionTime"], since);
    // The agent's own write comes back by the watch, and a change of something else: no reason to write.
    sim.apply();
    sim.change(|pod| pod["metadata"]["labels"] = json!({"a": "b"}));
    sim.pass(600_000);
    assert_eq!(sim.statuses.len(), 2);
    // A condition of someone else is theirs.
    sim.change(|pod| {
        pod["status"]["conditions"].as_array_mut().unwrap().push(json!({"type": "x/y", "status": "True"}))
    });
    sim.pass(600_000);
    assert_eq!(sim.statuses.len(), 2);
}

#[test]
fn a_watch_that_lags_causes_no_writes() {
    let mut sim = Sim::new(pod(json!({"readinessGates": []})));
    sim.apply();
    let first = sim.pod.clone();
    sim.pass(60_000);
    let written = std::mem::replace(&mut sim.pod, first);
    sim.apply();
    sim.pass(AMEND_MS / 2);
    sim.pod = written;
    sim.apply();
    sim.pass(600_000);
    assert_eq!(sim.statuses.len(), 1);
}

#[test]
fn two_that_never_agree_write_ever_more_rarely() {
    let mut sim = Sim::new(pod(json!({})));
    sim.apply();
    for _ in 0..600 {
        sim.overrule("Ready", "False");
        sim.pass(100);
    }
    let writes = sim.statuses.len();
    assert!((2..=14).contains(&writes), "{writes} writes in a minute");
}

#[test]
fn after_a_restart_of_the_agent_no_pod_is_called_ready_for_long() {
    let ready = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True",
        "lastTransitionTime": "2026-01-02T15:04:05Z"}]});
    let mut pod = pod(json!({}));
    pod["status"] = ready;
    // One that runs again at once needs one write.
    let mut sim = Sim::new(pod.clone());
    sim.apply();
    sim.pass(60_000);
    assert_eq!((sim.statuses.len(), sim.condition("Ready")), (1, "True -".to_owned()));
    // One that doesn't is reported as it is.
    let mut sim = Sim::new(pod);
    sim.pull = Err(PullFault::NotPresent);
    let mut out = Vec::new();
    let object: Pod = serde_json::from_value(sim.pod.clone()).unwrap();
    sim.agent.handle(sim.now, In::Pod(Arc::new(object)), &mut out);
    assert!(matches!(out.as_slice(), [Out::SetUp(_)]));
    sim.pass(REGAIN_MS - 1);
    assert!(sim.statuses.is_empty());
    sim.pass(1);
    assert_eq!((sim.statuses.len(), sim.condition("Ready")), (1, "False ContainersNotReady".to_owned()));
}

#[test]
fn many_pods_that_start_together_need_one_write_each() {
    let mut agent = Agent::new(CONFIG);
    let (mut now, mut out) = (Time::from_secs(1_000_000), Vec::new());
    let template = pod(json!({}));
    for n in 0..1000 {
        let mut one = template.clone();
        one["metadata"]["uid"] = json!(format!("u{n}"));
        let one: Pod = serde_json::from_value(one).unwrap();
        agent.handle(now, In::Pod(Arc::new(one)), &mut out);
    }
    let setting_up = std::mem::take(&mut out);
    assert_eq!(setting_up.len(), 1000);
    // The node needs eight seconds; then each gets ready.
    now = now + 8_000;
    agent.wake(now, &mut out);
    assert!(out.is_empty(), "nothing is said about pods that are on their way");
    now = now + 20_000;
    agent.wake(now, &mut out);
    let early = out.iter().filter(|wish| matches!(wish, Out::WriteStatus { .. })).count();
    assert_eq!(early, 1000, "but not for ever");
    let answered = |n: usize| In::StatusWritten { uid: Uid::new(format!("u{n}")), outcome: Written::Ok };
    (0..1000).for_each(|n| agent.handle(now, answered(n), &mut Vec::new()));
    // A single pod is reported soon.
    let mut one = template;
    one["metadata"]["uid"] = json!("single");
    let one: Pod = serde_json::from_value(one).unwrap();
    out.clear();
    agent.handle(now, In::Pod(Arc::new(one)), &mut out);
    assert_eq!(agent.next_wake(), Some(now + 1_500));
}

#[test]
fn a_pod_that_someone_else_has_failed_stops_and_keeps_that_phase() {
    let mut sim = Sim::new(pod(json!({})));
    sim.apply();
    sim.pass(60_000);
    sim.wishes();
    let written = sim.statuses.len();
    sim.change(|pod| pod["status"]["phase"] = json!("Failed"));
    assert_eq!(sim.wishes(), ["stop c 0 30000"]);
    sim.exit("c", 0, 143);
    sim.pass(60_000);
    assert_eq!((sim.wishes(), sim.statuses.len()), (vec!["tear down Logs".to_owned()], written));
    sim.change(|pod| pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    sim.pass(1_000);
    assert_eq!(sim.wishes(), ["tear down Nothing", "delete"]);
}
