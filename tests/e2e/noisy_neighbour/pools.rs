//! Loads that fill a pool of the node.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::path::Path;

use serde_json::{Value, json};

use super::Teams;
use crate::harness::{eventually, exchange, text};

fn pod(name: &str, spec: &Value) -> String {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"trial": "pools"}}, "spec": spec})
        .to_string()
}

pub(super) fn all_instance_slots(teams: &Teams) {
    let noisy = &teams.noisy;
    noisy.dhow(&["push", "tests/guests/http.wasm", "team-b/http:1"]);
    noisy.kubectl(&["create", "deployment", "slow", "--image=team-b/http:1", "--port=8080", "--replicas=17"]);
    noisy.kubectl(&["expose", "deployment", "slow"]);
    noisy.kubectl(&["create", "ingress", "slow", "--rule=slow/*=slow:8080"]);
    noisy.wait_for(&["get", "deployment", "slow"], "17/17");
    eventually(|| {
        let answer = exchange(teams.ingress, b"GET / HTTP/1.1\r\nHost: slow\r\nConnection: close\r\n\r\n")?;
        if answer.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(answer) }
    });
    let stall = |_| {
        let mut client = TcpStream::connect(teams.ingress).unwrap();
        client.write_all(b"POST /echo HTTP/1.1\r\nHost: slow\r\nContent-Length: 2\r\n\r\nx").unwrap();
        client
    };
    let clients: Vec<_> = (0..17 * 34).map(stall).collect();
    teams.check_quiet_team();
    noisy.wait_for(&["logs", "-l", "app=slow"], "instance limit");
    super::assert_serves([teams.ingress, teams.load_balancer]);
    drop(clients);
    noisy.kubectl(&["delete", "deployment,service,ingress", "slow", "--wait=false"]);
}

pub(super) fn silent_registry(teams: &Teams) {
    let registry = TcpListener::bind((teams.cluster.address(), 0)).unwrap();
    registry.set_nonblocking(true).unwrap();
    let host = registry.local_addr().unwrap();
    // In one queue, these would take four minutes to time out.
    let spec = |number| json!({"containers": [{"name": "c", "image": format!("{host}/x{number}:1")}]});
    teams.noisy.create_objects(&(0..96).map(|number| pod(&format!("p{number}"), &spec(number))).collect::<String>());
    let _pulls = [(); 4].map(|()| eventually(|| registry.accept().map_err(|error| error.to_string())));
    teams.check_quiet_team();
    teams.noisy.kubectl(&["delete", "--raw", "/api/v1/namespaces/team-b/pods?labelSelector=trial%3Dpools"]);
}

pub(super) fn programs_from_files(teams: &Teams) {
    let (noisy, cluster) = (&teams.noisy, teams.cluster);
    // The address keeps it out of the code that test clusters share.
    let module =
        format!(r#"(module (memory (export "memory") 1) (func (export "_start")) (data "{}"))"#, cluster.url());
    let valid = cluster.file("valid.wasm", &wat::parse_str(module).unwrap());
    let invalid = cluster.file("invalid.wasm", b"\0asm, but no program");
    noisy.kubectl(&["create", "configmap", "files", "--from-file", &valid, "--from-file", &invalid]);
    let container = json!({"name": "c", "image": "hello-http:1.0", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    let volume = json!({"name": "v", "configMap": {"name": "files"}});
    noisy.create_objects(&pod("files", &json!({"containers": [container], "volumes": [volume]})));
    noisy.wait_until_ready("files");
    let stored = |file: &str| {
        let (data, hash) = (cluster.kubeconfig().with_file_name(""), dhow_files::sha256(Path::new(file)).unwrap());
        text(&cluster.run("find", &[data.to_str().unwrap(), "-name", &format!("*{hash}*")]).stdout)
    };

    assert!(!noisy.run(noisy.kubectl, &["exec", "files", "--", "/v/invalid.wasm"]).status.success());
    assert_eq!(stored(&invalid), "");
    noisy.wait_for(&["get", "events"], "FailedExec");
    for _ in 0..2 {
        noisy.kubectl(&["exec", "files", "--", "/v/valid.wasm"]);
    }
    let code = stored(&valid);
    assert!(code.lines().count() == 2 && code.contains("/containers/c/"), "cached, and counted for the Pod: {code}");
    noisy.kubectl(&["delete", "pod/files", "configmap/files", "--wait=false"]);
    teams.check_quiet_team();
    eventually(|| match stored(&valid) {
        left if left.is_empty() => Ok(()),
        left => Err(left),
    });
}
