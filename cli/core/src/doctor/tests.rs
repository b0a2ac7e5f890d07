use super::Level::{self, Change, Fails, Unchecked};
use super::observation::Observation;
use super::plan::{Plan, Run};
use serde_json::json;

#[track_caller]
fn check(seen: &Observation, verdict: Level, says: &str) {
    let run = Run { ports: vec![80], probe: Some((80, "/".to_owned())), ..Run::default() };
    let findings = seen.findings(&run, &[json!({"data": {"IS_SET": ""}})]);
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
fn an_exit_for_a_missing_variable_is_no_failure() {
    for (output, verdict, says) in [
        ("KeyError: 'TOKEN'", Unchecked, "the variable TOKEN,"),
        ("FATAL missing API_KEY", Unchecked, "for the variable API_KEY,"),
        ("HOST must be set: NotPresent", Unchecked, "the variable HOST,"),
        ("an `Err` value: NotPresent", Unchecked, "a variable"),
        ("WARN SENTRY_DSN not set", Fails, "code 1"),
        ("ERROR IS_SET must be set to a number", Fails, "code 1"),
        ("run with `RUST_BACKTRACE=1` environment variable to display", Fails, "code 1"),
        (&"no attribute AF_UNIX\n".repeat(99), Fails, "\n…\n"),
    ] {
        let pod = json!({"status": {"containerStatuses": [{"state": {"terminated": {"exitCode": 1}}}]}});
        check(&Observation { pod, output: output.to_owned(), ..Observation::default() }, verdict, says);
    }
}

#[test]
fn nothing_that_reaches_beyond_the_sandbox_is_kept() {
    let own = json!({"image": "own", "ports": [{"containerPort": 80, "hostPort": 80}],
        "resources": {"limits": {"host/serial": 1}}, "livenessProbe": {"httpGet": {"host": "a"}}});
    let spec = json!({"hostNetwork": true, "containers": [own, {"image": "host/other"}],
        "volumes": [{"name": "a", "hostPath": {"path": "/"}}, {"name": "b", "image": {"reference": "host/b"}}]});
    let job = json!({"kind": "CronJob", "spec": {"jobTemplate": {"spec": {"template": {"spec": spec}}}}});
    let Plan { objects, runs } =
        Plan::new(&[job, json!({"kind": "RoleBinding", "subjects": [{"name": "default"}]})], &["own"]);
    assert!(objects.is_empty() && !runs[0].pod.to_string().contains("host"), "{}", runs[0].pod);
    assert_eq!(runs[0].lacks.len(), 5);
}
