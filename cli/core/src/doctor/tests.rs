use super::Level::{self, Change, Fails, Unchecked};
use super::observation::Observation;
use super::plan::{Plan, Program, Run};
use crate::project::start::Sample;
use serde_json::json;
use std::time::Duration;

#[track_caller]
fn check(seen: &Observation, verdict: Level, says: &str) {
    let run = Run { ports: vec![80], probe: Some((80, "/".to_owned())), ..Run::default() };
    let findings = seen.findings(&run);
    assert_eq!(findings.iter().map(|(level, _)| *level).max(), Some(verdict), "{findings:?}");
    assert!(findings.iter().any(|(_, text)| text.contains(says)), "{findings:?}");
}

#[test]
fn a_server_is_judged_by_its_port_and_its_answer() {
    for (address, answer, verdict, says) in [
        ("[::]:80", "HTTP/1.1 302", Level::Ok, "with 302"),
        ("[::]:80", "HTTP/1.1 404", Change, "probe would fail"),
        ("[::]:80", "INFO {", Level::Ok, "another protocol"),
        ("[::]:80", "", Unchecked, "does not answer"),
        ("[::]:80", "HTTP/1.1 500", Fails, "with 500"),
        ("[::]:81", "HTTP/1.1 200", Change, "port 81, but"),
        ("127.0.0.1:80", "HTTP/1.1 200", Change, "loopback"),
    ] {
        let (listeners, answer) = (vec![address.parse().unwrap()], Some((80, answer.into())));
        check(&Observation { listeners, answer, ..Observation::default() }, verdict, says);
    }
}

#[test]
fn only_an_end_that_the_node_caused_is_a_failure() {
    for (code, reason, verdict, says) in [
        (1, "Error", Unchecked, "by itself with code 1"),
        (255, "Error", Unchecked, "\n…\n"),
        (0, "Completed", Unchecked, "would be restarted"),
        (134, "Error", Fails, "crashes"),
        (137, "OOMKilled", Change, "memory"),
    ] {
        let status = json!({"state": {"terminated": {"exitCode": code, "reason": reason}}});
        let phase = if code == 0 { "Succeeded" } else { "Failed" };
        let pod = json!({"status": {"phase": phase, "containerStatuses": [status]}});
        check(&Observation { pod, output: "KeyError: 'A'\n".repeat(99), ..Observation::default() }, verdict, says);
    }
}

#[test]
fn the_first_request_is_a_handlers_start() {
    let program = Some(Program { is_handler: true, ..Program::default() });
    let run = Run { program, pod: json!({"spec": {"containers": [{}]}}), ports: vec![80], ..Run::default() };
    for (has_fault, verdict) in [(false, Unchecked), (true, Fails)] {
        let listeners = vec!["[::]:80".parse().unwrap()];
        let seen =
            Observation { listeners, answer: Some((80, "HTTP/1.1 500".into())), has_fault, ..Default::default() };
        assert!(seen.has_settled(&run));
        assert_eq!(seen.findings(&run).into_iter().map(|(level, _)| level).max(), Some(verdict));
    }
}

#[test]
fn a_program_that_has_not_waited_does_not_pass() {
    for (computing_s, end_s, verdict) in [(9, 14, Level::Ok), (99, 60, Unchecked)] {
        let run = Run::default();
        let mut seen = Observation::default();
        let end = (0..).find(|second| {
            let cpu = Duration::from_secs(computing_s.min(*second));
            seen.start.add(Sample { age: Duration::from_secs(*second), cpu, has_slept: None });
            seen.has_settled(&run)
        });
        assert_eq!((end, seen.findings(&run)[0].0), (Some(end_s), verdict));
    }
}

#[test]
fn nothing_that_reaches_beyond_the_sandbox_is_kept() {
    let own = json!({"image": "own", "ports": [{"containerPort": 80, "hostPort": 80}],
        "resources": {"limits": {"host/serial": 1}}, "livenessProbe": {"httpGet": {"host": "a"}}});
    let spec = json!({"hostNetwork": true, "containers": [own, {"image": "host/other"}],
        "volumes": [{"name": "a", "hostPath": {"path": "/"}}, {"name": "b", "image": {"reference": "host/b"}}]});
    let job = json!({"kind": "CronJob", "spec": {"jobTemplate": {"spec": {"template": {"spec": spec}}}}});
    let own = [Program { image: "own".to_owned(), ..Program::default() }];
    let Plan { objects, runs } =
        Plan::new(&[job, json!({"kind": "RoleBinding", "subjects": [{"name": "default"}]})], &own);
    assert!(objects.is_empty() && !runs[0].pod.to_string().contains("host"), "{}", runs[0].pod);
    assert_eq!(runs[0].lacks.len(), 5);
}
