//! Moves the consumer of a shared subscription by a drain and by the loss of its node, and counts the messages.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use dhow_testing::{Server, ServerKind, ServerOptions};
use serde_json::json;

use super::run;
use crate::harness::{eventually, has_programs};
use crate::members::Member;

const MANIFEST: &str = "spin_manifest_version = 2
application.name = 'worker'
application.trigger.mqtt.address = '{{ broker }}'
variables.broker.required = true
trigger.mqtt = [{ component = 'jobs', topic = '$share/workers/jobs/#', qos = 1 }]
component.jobs = { source = 'mqtt.wasm', environment = { RECORD = '/out/jobs' } }
";

#[test]
fn a_consumer_that_moves_strands_no_message() {
    if !has_programs(&["mosquitto_pub"]) {
        return;
    }
    let options = ServerOptions { tls_name: None, config: "max_queued_messages 0" };
    let Some(broker) = Server::start_with(ServerKind::Mosquitto, options) else { return };
    let port = broker.port().to_string();
    let dir = tempfile::tempdir().unwrap();
    let [app, out] = ["app", "out"].map(|name| dir.path().join(name));
    fs::create_dir(&app).unwrap();
    fs::create_dir(&out).unwrap();
    fs::write(app.join("spin.toml"), MANIFEST).unwrap();
    fs::write(app.join("mqtt.wasm"), include_bytes!("../../guests/mqtt.wasm")).unwrap();
    let server = Member::first(dir.path());
    server.dhow(&["push", app.to_str().unwrap(), "worker:1"]);

    let dhow = |line: &str| server.dhow(&Vec::from_iter(line.split(' ')));
    let said = |line: &str| String::from_utf8(server.run(&Vec::from_iter(line.split(' '))).stdout).unwrap();
    let until = |line: &str, holds: &dyn Fn(&str) -> bool| {
        eventually(|| Some(said(line)).filter(|it| holds(it)).ok_or_else(|| format!("{line}: {}", said(line))))
    };
    let agent = |name: &str| {
        let agent = server.agent(dir.path().join(name), name).flag("--allow-host-path", &out);
        agent.flag("--allow-loopback-port", &port).start().unwrap()
    };
    // The grace period lets a consumer wait for its successor on a slow machine.
    let deploy = |name: &str, options: &str| {
        let env =
            json!([{"name": "SPIN_VARIABLE_BROKER", "value": format!("mqtt://host.dhow.internal:{port}{options}")}]);
        let spec = json!({"terminationGracePeriodSeconds": 600, "volumes": [{"name": "out", "hostPath": {"path": out}}],
            "containers": [{"name": "c", "image": "worker:1", "env": env, "volumeMounts": [{"name": "out", "mountPath": "/out"}]}]});
        let labels = json!({"app": name});
        let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
            "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}}});
        let file = dir.path().join("deployment.json");
        fs::write(&file, deployment.to_string()).unwrap();
        server.dhow(&["apply", "-f", file.to_str().unwrap()]);
        until(&format!("logs deployment/{name}"), &|log| log.contains("subscribed with QoS 1"));
    };
    let mut sent = 0;
    let mut publish = || {
        let lines = format!("seq {sent} {}", sent + 9);
        run(dir.path(), &format!("{lines} | mosquitto_pub -h 127.0.0.1 -p {port} -q 1 -t jobs/a -l"));
        sent += 10;
        sent
    };
    let are_handled = |count: usize| {
        eventually(|| {
            let text = fs::read_to_string(out.join("jobs")).unwrap_or_default();
            let handled = BTreeSet::from_iter(text.lines()).len();
            (handled == count).then_some(()).ok_or(format!("{handled} of {count} messages were handled"))
        });
    };

    // Messages keep arriving during a drain.
    let _a = agent("a");
    deploy("worker", "");
    let b = agent("b");
    let is_drained = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for _ in (0..20).take_while(|_| !is_drained.load(Ordering::Relaxed)) {
                publish();
                std::thread::sleep(std::time::Duration::from_millis(500));
            }
        });
        dhow("node drain a");
        is_drained.store(true, Ordering::Relaxed);
    });
    are_handled(publish());

    // A node that is lost leaves its session in the group.
    until("get configmap -n kube-system mqtt-sessions.b -o yaml", &|record| record.contains("shared"));
    until("status", &|status| !status.contains("MQTT"));
    drop(b);
    dhow("node uncordon a");
    dhow("node remove b");
    let status = until("status", &|status| status.contains("An MQTT session has no Pod"));
    let id = status.split('`').find(|word| word.starts_with("default:deployment:worker:c:b@")).expect(&status);
    until("logs deployment/worker", &|log| log.contains("subscribed with QoS 1"));
    let count = publish();

    // The advice of the report recovers those messages, and ends the report.
    deploy("copy", &format!("?client_id={id}"));
    are_handled(count);
    dhow("delete deployment copy");
    until("get pods -l app=copy -o name", &|pods| !pods.contains("copy"));
    are_handled(publish());
    until("status", &|status| !status.contains("An MQTT session has no Pod"));
}
