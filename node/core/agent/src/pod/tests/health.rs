//! Tests of degraded running Pods.

use dhow_health::clients::{self, Doubt};
use dhow_health::work::{CONDITION, Outcomes, Work};
use dhow_runtime_contract::{FaultReason, RequestFault};

use super::*;
use crate::Degradation;
use crate::pod::health::{FAILING, OUTSIDE_VOLUMES, THROTTLED, UNSUBSCRIBED};

/// How often a node looks at its containers.
const LOOK_MS: u64 = 5_000;

fn running() -> Sim {
    let mut sim = Sim::new(pod(json!({})));
    sim.apply();
    sim.pass(2_000);
    sim
}

fn unanswered(requests: u64, reason: FaultReason) -> Degradation {
    Degradation::Unanswered { requests, fault: RequestFault { reason, message: "it broke".into() } }
}

impl Sim {
    fn strain(&mut self, strain: Degradation) {
        self.feed(In::Degraded { at: self.at("c"), strain });
    }

    fn work(&mut self, work: Work, outcomes: Outcomes, error: &str) {
        self.strain(Degradation::Worked { work, outcomes, first_failure: Some(self.now), error: error.into() });
    }

    /// Is held back for so long of each five seconds, for so many minutes.
    fn throttle(&mut self, ms: u64, minutes: u64) {
        for _ in 0..minutes * 60_000 / LOOK_MS {
            self.strain(Degradation::Throttled { ms });
            self.pass(LOOK_MS);
        }
    }
}

#[test]
fn who_is_held_back_for_a_quarter_of_a_minute_is_throttled() {
    for (ms, about) in [(1_240, None), (1_250, Some(30)), (2_000, Some(40)), (5_000, Some(100)), (9_000, Some(100))] {
        let mut sim = running();
        sim.throttle(ms, 10);
        let message = |about| format!("Container c was throttled by its CPU limit for {about}% of a minute");
        let expected = about.map(|about| format!("True CPULimit {}", message(about)));
        assert_eq!((sim.told(THROTTLED), sim.told(FAILING)), (expected, None), "{ms}");
        // One when it ran, one when this was told, and one when there was more to say.
        assert!(sim.statuses.len() <= 3, "{ms}: {:?}", sim.statuses);
        let events = sim.events.iter().filter(|event| event.starts_with("CPUThrottled: Container c was throttled"));
        assert_eq!(events.count(), usize::from(about.is_some()), "{ms}: {:?}", sim.events);
    }
}

#[test]
fn files_outside_volumes_stay_in_the_status_without_further_writes() {
    let mut sim = running();
    let before = sim.statuses.len();
    sim.strain(Degradation::WroteOutsideVolumes { folders: "`/data`".into() });
    sim.pass(600_000);
    assert!(sim.told(OUTSIDE_VOLUMES).unwrap().starts_with("True NoVolume Container c has written files in `/data`"));
    assert_eq!(sim.statuses.len(), before + 1);

    sim.strain(Degradation::WroteUnsavedStores { stores: "the bucket `a`".into() });
    sim.pass(600_000);
    let told = sim.told(OUTSIDE_VOLUMES).unwrap();
    assert!(
        told.starts_with("True NoStoreVolume Container c has written to the bucket `a`") && told.contains("`/data`")
    );
}

#[test]
fn a_trouble_is_over_after_five_good_minutes() {
    let mut sim = running();
    sim.throttle(5_000, 1);
    // It comes and goes, and is one.
    for _ in 0..3 {
        sim.pass(4 * 60_000);
        assert!(sim.told(THROTTLED).unwrap().starts_with("True"));
        sim.throttle(5_000, 1);
    }
    let written = sim.statuses.len();
    sim.pass(5 * 60_000 - 1);
    assert!(sim.told(THROTTLED).unwrap().starts_with("True"));
    sim.pass(1);
    assert_eq!(sim.told(THROTTLED).unwrap(), "False - -");
    assert_eq!(sim.statuses.len(), written + 1);
    assert_eq!(sim.events.iter().filter(|event| event.starts_with("CPUThrottled")).count(), 1);
    assert_eq!(sim.agent.next_wake(), None, "who does well is not looked at");
    sim.throttle(5_000, 1);
    assert!(sim.told(THROTTLED).unwrap().starts_with("True"));
    assert_eq!(sim.events.iter().filter(|event| event.starts_with("CPUThrottled")).count(), 2);
}

#[test]
fn a_stuck_container_is_reported_until_it_goes_on_or_ends() {
    use dhow_health::stuck::{CONDITION, Verdict};
    let stuck = |verdict| Degradation::Stuck { verdict, function: Some("park".into()) };
    let message = "Container c has computed for over 10 s without calling the host, in `park`";
    let mut sim = running();
    sim.strain(stuck(Some(Verdict::NotServing)));
    sim.pass(600_000);
    assert_eq!(sim.told(CONDITION).unwrap(), format!("True NotServing {message}"));
    assert_eq!(sim.events.last().unwrap(), &format!("Stuck: {message}"));
    sim.strain(stuck(None));
    sim.pass(LOOK_MS);
    assert_eq!(sim.told(CONDITION), None);

    sim.strain(stuck(Some(Verdict::LongComputation)));
    sim.pass(LOOK_MS);
    assert!(sim.told(CONDITION).unwrap().starts_with("True LongComputation"));
    sim.exit("c", 0, 1);
    sim.pass(LOOK_MS);
    assert_eq!((sim.line().as_str(), sim.told(CONDITION)), ("Running true running - 1", None));
}

#[test]
fn a_container_is_not_stuck_before_its_startup_probe_has_passed() {
    use dhow_health::stuck::{CONDITION, Verdict};
    let probe = json!({"tcpSocket": {"port": 80}, "failureThreshold": 100});
    let mut sim = Sim::new(pod(json!({"containers": [{"name": "c", "image": "hello:1.0", "startupProbe": probe}]})));
    sim.answer_probes = None;
    sim.apply();
    sim.strain(Degradation::Stuck { verdict: Some(Verdict::NotServing), function: None });
    sim.pass(LOOK_MS);
    assert_eq!(sim.told(CONDITION), None);
    assert!(!sim.events.iter().any(|event| event.starts_with("Stuck")), "{:?}", sim.events);
}

#[test]
fn a_lost_subscription_is_reported_once_and_cleared() {
    let mut sim = running();
    let message = "Container c could not receive messages from topic: refused";
    for _ in 0..100 {
        sim.strain(Degradation::Unsubscribed { why: "topic: refused".into() });
        assert_eq!(sim.told(UNSUBSCRIBED).unwrap(), format!("True BrokerUnavailable {message}"));
        sim.pass(LOOK_MS);
    }
    assert_eq!(sim.events.iter().filter(|event| event.starts_with("SubscriptionLost")).count(), 1);
    for _ in 0..2 * 12 {
        sim.pass(LOOK_MS);
    }
    assert_eq!(sim.told(UNSUBSCRIBED).unwrap(), "False - -");
}

#[test]
fn the_first_request_without_an_answer_is_told_at_once_and_others_with_the_minute() {
    let mut sim = running();
    let written = sim.statuses.len();
    sim.strain(unanswered(1, FaultReason::Trapped));
    let first = "Container c failed to handle 1 request in one minute, last error: it broke";
    assert_eq!(sim.told(FAILING).unwrap(), format!("True Trapped {first}"));
    assert_eq!(sim.told(CONDITION).unwrap(), "False - -");
    assert_eq!(sim.events.last().unwrap(), &format!("RequestsFailing: {first}"));
    let told = sim.events.len();
    for _ in 0..11 {
        sim.pass(LOOK_MS);
        sim.strain(unanswered(10, FaultReason::OomKilled));
    }
    assert_eq!(sim.statuses.len(), written + 1);
    sim.pass(LOOK_MS);
    let message = "Container c failed to handle 111 requests in one minute, last error: it broke";
    assert_eq!(sim.told(FAILING).unwrap(), format!("True OOMKilled {message}"));
    assert_eq!((sim.statuses.len(), sim.events.len()), (written + 2, told));
}

#[test]
fn conditions_of_others_stay_and_ours_end_with_the_pod_or_the_agent() {
    let mut sim = Sim::new(pod(json!({"restartPolicy": "Never"})));
    sim.apply();
    sim.change(|pod| {
        let gate = json!({"type": "example.com/gate", "status": "True", "reason": "Mine"});
        pod["status"]["conditions"].as_array_mut().unwrap().push(gate);
    });
    sim.strain(unanswered(2, FaultReason::NoAnswer));
    assert!(sim.told(FAILING).unwrap().starts_with("True NoAnswer"));
    assert!(sim.status()["conditions"].as_array().unwrap().iter().all(|c| c["type"] != "example.com/gate"));
    assert_eq!(sim.told("example.com/gate").unwrap(), "True Mine -");
    // Another agent starts the container anew.
    let mut next = Sim::new(sim.pod.clone());
    next.pod["spec"]["restartPolicy"] = json!("Always");
    next.apply();
    next.pass(2_000);
    assert_eq!(next.told(FAILING).unwrap(), "False - -");
    sim.exit("c", 0, 1);
    assert_eq!(sim.told(FAILING).unwrap(), "False - -");
    sim.strain(unanswered(2, FaultReason::NoAnswer));
    assert_eq!(sim.told(FAILING).unwrap(), "False - -");
}

#[test]
fn failing_work_is_written_only_when_its_verdict_changes() {
    let mut sim = running();
    let written = sim.statuses.len();
    let work = |sim: &mut Sim, succeeded, failed| {
        for _ in 0..100 {
            let outcomes = Outcomes { succeeded, failed };
            sim.work(Work::Requests, outcomes, "status 500");
            sim.pass(LOOK_MS);
        }
        sim.told(CONDITION).unwrap()
    };
    let failing = "True RequestsFailing The container c keeps failing requests (7 of 7 when this was reported), last error: status 500";
    assert_eq!((work(&mut sim, 0, 7).as_str(), sim.statuses.len()), (failing, written + 1));
    assert_eq!((work(&mut sim, 7, 0).as_str(), sim.statuses.len()), ("False - -", written + 3));
    assert!(work(&mut sim, 0, 7).starts_with("True RequestsFailing"));
    sim.pass(16 * 60_000);
    assert_eq!((sim.told(CONDITION).unwrap().as_str(), sim.agent.next_wake()), ("False - -", None));
}

#[test]
fn a_verdict_stops_blaming_a_callee_that_works_again() {
    let mut sim = running();
    for error in ["500, after an outgoing request to http://db failed", "500"] {
        for _ in 0..7 {
            let outcomes = Outcomes { succeeded: 0, failed: 9 };
            sim.work(Work::Requests, outcomes, error);
            sim.pass(LOOK_MS);
        }
        assert!(sim.told(CONDITION).unwrap().ends_with(error));
    }
}

#[test]
fn outgoing_requests_fail_only_while_none_succeeds() {
    let mut sim = running();
    for (succeeded, is_failing) in [(0, false), (0, false), (1, false), (0, false), (0, false), (0, true), (1, false)] {
        let outcomes = Outcomes { succeeded, failed: 9 };
        sim.work(Work::Calls, outcomes, "403");
        sim.pass(LOOK_MS);
        assert_eq!(sim.told(CONDITION).is_some_and(|it| it.starts_with("True CallsFailing All")), is_failing);
    }
}

#[test]
fn a_ready_container_is_unconfirmed_until_it_listens_on_a_declared_port() {
    let (tcp, udp) = (json!([{"containerPort": 80}]), json!([{"containerPort": 80, "protocol": "UDP"}]));
    let (connecting, command) = (json!({"tcpSocket": {"port": 80}}), json!({"exec": {"command": ["true"]}}));
    for (ports, probe, open, expected) in [
        (&tcp, &json!(null), vec![], true),
        (&tcp, &json!(null), vec![81], true),
        (&tcp, &json!(null), vec![80, 81], false),
        (&tcp, &command, vec![], true),
        (&tcp, &connecting, vec![], false),
        (&udp, &json!(null), vec![], false),
    ] {
        let mut pod = pod(json!({}));
        pod["spec"]["containers"][0]["ports"] = ports.clone();
        pod["spec"]["containers"][0]["readinessProbe"] = probe.clone();
        let mut sim = Sim::new(pod);
        sim.answer_probes = Some(ProbeOutcome::Success);
        sim.apply();
        sim.pass(12_000);
        sim.feed(In::Listening { at: sim.at("c"), attempt: 0, ports: open });
        sim.pass(2_000);
        let waits = "True NotListening Container c does not listen on port 80 yet";
        assert_eq!(sim.told(clients::CONDITION).is_some_and(|it| it == waits), expected, "{ports} {probe}");
    }
}

#[test]
fn a_share_of_abandoned_requests_is_written_when_it_changes_much_and_expires() {
    let mut sim = running();
    let written = sim.statuses.len();
    for percent in [58, 70, 52, 96] {
        sim.strain(Degradation::Unconfirmed { verdict: Some((Doubt::RequestsAbandoned, percent)) });
        sim.pass(LOOK_MS);
    }
    let is_told = |sim: &Sim| sim.told(clients::CONDITION).is_some_and(|it| it.contains("abandon about 100%"));
    assert_eq!((is_told(&sim), sim.statuses.len()), (true, written + 2));
    sim.pass(17 * 60_000);
    assert_eq!((is_told(&sim), sim.agent.next_wake()), (false, None));
}

#[test]
fn only_refusals_on_a_port_that_the_pod_offers_count() {
    let (declared, none) = (json!([{"containerPort": 80}]), json!([]));
    for (ports, port, has_listener, expected) in
        [(&declared, 80, false, true), (&declared, 81, true, false), (&none, 80, false, false), (&none, 80, true, true)]
    {
        let mut pod = pod(json!({}));
        pod["spec"]["containers"][0]["ports"] = ports.clone();
        let mut sim = Sim::new(pod);
        sim.apply();
        sim.pass(if has_listener { 2_000 } else { 61_000 });
        let (outcomes, first_refusal) = (Outcomes { succeeded: 0, failed: 5 }, Some(sim.now));
        sim.strain(Degradation::Connected {
            outcomes,
            first_refusal,
            port,
            has_listener,
            is_handler: false,
            error: String::new(),
        });
        assert_eq!(sim.told(CONDITION).is_some_and(|it| it.starts_with("True ConnectionsFailing")), expected);
    }
}

#[test]
fn a_port_that_the_pod_does_not_offer_gets_an_event_unless_it_starts_or_stops() {
    for (is_handler, script, expected) in [
        (true, "2 refuse", 1),
        (true, "2 refuse 5 refuse", 1),
        (true, "2 refuse 60 refuse", 2),
        (false, "2 refuse 50 refuse", 0),
        (false, "61 refuse", 1),
        (false, "61 crash 20 refuse", 0),
        (true, "61 delete refuse", 0),
    ] {
        let mut sim = Sim::new(pod(json!({})));
        sim.apply();
        for step in script.split(' ') {
            match step {
                "crash" => sim.exit("c", 0, 137),
                "delete" => sim.delete(30),
                "refuse" => sim.strain(Degradation::Connected {
                    outcomes: Outcomes { succeeded: 0, failed: 5 },
                    first_refusal: Some(sim.now),
                    port: 81,
                    has_listener: false,
                    is_handler,
                    error: String::new(),
                }),
                seconds => sim.pass(seconds.parse::<u64>().unwrap() * 1000),
            }
        }
        assert_eq!(sim.events.iter().filter(|event| event.contains("PortNotServed")).count(), expected, "{script}");
        assert_eq!(sim.told(CONDITION), None, "{script}");
    }
}

#[test]
fn failures_count_only_if_the_pod_was_serving_when_they_happened() {
    // A number lets that many seconds pass. The probe fails until `up`. The verdicts are on connections and requests.
    for (probe, script, expected) in [
        ("readinessProbe", "1 fail sample", [false, false]),
        ("readinessProbe", "1 fail up 3 sample", [false, false]),
        ("readinessProbe", "1 up 3 fail sample", [true, true]),
        ("readinessProbe", "up 60 down 4 fail up 2 sample", [false, false]),
        ("readinessProbe", "up 60 crash fail 20 sample", [false, false]),
        ("readinessProbe", "up 60 fail sample crash 20", [false, false]),
        ("readinessProbe", "up 60 crash 20 fail sample", [true, true]),
        ("readinessProbe", "up 60 delete 1 fail sample", [false, false]),
        ("startupProbe", "1 fail up 3 sample", [false, false]),
        ("startupProbe", "1 up 3 fail sample", [true, true]),
        ("livenessProbe", "up 2 fail 3 sample", [false, true]),
        ("livenessProbe", "up 60 down 4 fail sample", [false, false]),
        ("", "2 fail 3 sample", [false, true]),
        ("", "59 fail 4 sample", [false, true]),
        ("", "61 fail sample", [true, true]),
        ("", "2 fail 1 listen sample", [false, true]),
        ("", "2 listen 1 fail sample", [true, true]),
        ("", "2 metrics 1 fail sample", [false, true]),
        ("", "2 metrics 59 fail sample", [true, true]),
        ("", "2 metrics 9 listen 1 fail sample", [true, true]),
        ("", "2 listen 60 crash 12 fail sample", [false, true]),
        ("", "60 crash 12 fail sample", [false, true]),
        ("", "60 sibling-crash 1 fail sample", [false, true]),
        ("", "60 fail initialized 1 sample", [false, false]),
        ("", "60 initialized 2 fail sample", [false, true]),
    ] {
        let mut pod = pod(json!({}));
        pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 80}, {"containerPort": 90}]);
        if !probe.is_empty() {
            pod["spec"]["containers"][0][probe] = json!({"tcpSocket": {"port": 80}, "periodSeconds": 1});
        }
        if script.contains("initialized") {
            pod["spec"]["initContainers"] = json!([{"name": "init", "image": "hello:1.0"}]);
        }
        if script.contains("sibling") {
            pod["spec"]["containers"].as_array_mut().unwrap().push(json!({"name": "sibling", "image": "hello:1.0"}));
            pod["spec"]["restartPolicy"] = json!("Never");
        }
        let verdicts = [Work::Connections, Work::Requests].map(|work| {
            let sim = after(Sim::new(pod.clone()), work, script);
            sim.told(CONDITION).is_some_and(|it| it.starts_with("True"))
        });
        assert_eq!(verdicts, expected, "{probe}: {script}");
    }
}

#[test]
fn a_second_port_is_awaited_only_while_it_is_wanted_and_may_still_open() {
    for (script, expected) in [
        ("2", Some("80 or 90")),
        ("2 metrics", None),
        ("2 metrics 1 fail sample 50", Some("80")),
        ("2 metrics 1 fail sample 9 listen", None),
        ("2 metrics 1 fail sample 60", None),
        ("2 fail sample 60", Some("80 or 90")),
    ] {
        let mut pod = pod(json!({}));
        pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 80}, {"containerPort": 90}]);
        let told = after(Sim::new(pod), Work::Connections, script).told(clients::CONDITION);
        let expected = expected.map(|it| format!("True NotListening Container c does not listen on port {it} yet"));
        assert_eq!(told.filter(|it| it.starts_with("True")), expected, "{script}");
    }
}

fn after(mut sim: Sim, work: Work, script: &str) -> Sim {
    let (outcomes, mut first) = (Outcomes { succeeded: 0, failed: 9 }, None);
    let down = || Some(ProbeOutcome::Failure("refused".into()));
    sim.answer_probes = down();
    sim.apply();
    for step in script.split(' ') {
        match step {
            "up" => sim.answer_probes = Some(ProbeOutcome::Success),
            "down" => sim.answer_probes = down(),
            "initialized" => sim.exit("init", 0, 0),
            "crash" => sim.exit("c", 0, 137),
            "sibling-crash" => sim.exit("sibling", 0, 137),
            "delete" => sim.delete(30),
            "listen" => sim.feed(In::Listening { at: sim.at("c"), attempt: 0, ports: vec![80] }),
            "metrics" => sim.feed(In::Listening { at: sim.at("c"), attempt: 0, ports: vec![90] }),
            "fail" => first = Some(sim.now),
            "sample" if work == Work::Connections => {
                sim.strain(Degradation::Connected {
                    outcomes,
                    first_refusal: first,
                    port: 80,
                    has_listener: false,
                    is_handler: false,
                    error: String::new(),
                });
            }
            "sample" => sim.strain(Degradation::Worked { work, outcomes, first_failure: first, error: "503".into() }),
            seconds => sim.pass(seconds.parse::<u64>().unwrap() * 1000),
        }
    }
    sim.pass(2_000);
    sim
}
