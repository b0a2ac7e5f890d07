//! Manifests for containerd's Wasm shims and for wasmCloud's services: their ports, settings and entry points.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::harness::{Cluster, eventually, exchange, get_once, http_get};

const SPIN_MANIFEST: &str = r#"
spin_manifest_version = 2
application = { name = "two" }
variables = { who = { required = true } }
trigger.http = [{ route = "/admin/...", component = "admin" }, { route = "/...", component = "web" }]
component.admin = { source = "admin.wasm", variables = { unset = "{{ who }}" } }
component.web = { source = "web.wasm", variables = { who = "{{ who }}" } }
"#;

/// `_start` exits with code 1, and `other` with code 7.
const MODULE: &str = r#"(module
    (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
    (memory (export "memory") 1)
    (func (export "_start") (call $exit (i32.const 1)))
    (func (export "other") (call $exit (i32.const 7))))"#;

/// `run` fails, and `other` succeeds.
const COMPONENT: &str = r#"(component
    (core module $m (func (export "run") (result i32) (i32.const 1)) (func (export "other")))
    (core instance $m (instantiate $m))
    (func $run (result (result)) (canon lift (core func $m "run")))
    (func (export "other") (canon lift (core func $m "other")))
    (instance (export "wasi:cli/run@0.2.0") (export "run" (func $run))))"#;

fn apply(cluster: &Cluster, name: &str, mut pod: Value) {
    pod["apiVersion"] = json!("v1");
    pod["kind"] = json!("Pod");
    pod["metadata"]["name"] = json!(name);
    pod["metadata"]["labels"] = json!({"app": name});
    pod["spec"]["containers"][0]["name"] = json!("c");
    cluster.dhow(&["apply", "-f", &cluster.manifest(name, &pod.to_string())]);
}

fn expose(cluster: &Cluster, pod: &str, port: u16) -> SocketAddr {
    let name = format!("{pod}-{port}");
    let ports = json!([{"port": 80, "targetPort": port}]);
    let spec = json!({"type": "NodePort", "selector": {"app": pod}, "ports": ports});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec});
    cluster.dhow(&["apply", "-f", &cluster.manifest(&name, &service.to_string())]);
    cluster.node_port(&name)
}

fn wait_for(cluster: &Cluster, args: &[&str], part: &str) {
    eventually(|| Some(cluster.dhow(args)).filter(|found| !found.contains(part)).map_or(Ok(()), Err));
}

fn wait_for_event(cluster: &Cluster, part: &str) {
    wait_for(cluster, &["get", "events", "-o", "json"], part);
}

#[test]
fn a_manifest_for_the_spin_shim_works_as_it_is() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let app = tempfile::tempdir().unwrap();
    std::fs::write(app.path().join("spin.toml"), SPIN_MANIFEST).unwrap();
    std::fs::write(app.path().join("admin.wasm"), include_bytes!("../guests/http.wasm")).unwrap();
    std::fs::write(app.path().join("web.wasm"), include_bytes!("../../samples/hello-http/hello-http.wasm")).unwrap();
    cluster.dhow(&["push", app.path().to_str().unwrap(), "two:1"]);
    let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "config"}, "data": {"toml": ""}});
    cluster.dhow(&["apply", "-f", &cluster.manifest("config", &config.to_string())]);
    let env = json!([{"name": "WHO", "value": "me"}, {"name": "SPIN_COMPONENTS_TO_RETAIN", "value": "web"}]);
    let mounts = json!([{"name": "config", "mountPath": "/runtime-config.toml", "subPath": "toml"}]);
    let container = json!({"image": "two:1", "command": ["/"], "env": env, "volumeMounts": mounts});
    let volumes = json!([{"name": "config", "configMap": {"name": "config"}}]);
    apply(&cluster, "spin", json!({"spec": {"containers": [container], "volumes": volumes}}));
    for port in [80, 8080] {
        let response = http_get(expose(&cluster, "spin", port), "/admin/users");
        assert!(response.contains("you asked for /admin/users"), "{response}");
    }
    wait_for_event(&cluster, "does not apply `/runtime-config.toml`");

    let unserved = expose(&cluster, "spin", 3000);
    eventually(|| {
        drop(exchange(unserved, b"hello"));
        let status = cluster.dhow(&["status"]);
        let is_reported = status.contains("nothing listens on port 3000; the Pod listens on ports 80, 8080");
        if is_reported { Ok(()) } else { Err(status) }
    });
}

#[test]
fn a_command_runs_the_function_that_it_names() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    for (name, text) in [("module", MODULE), ("component", COMPONENT)] {
        cluster.dhow(&["push", &cluster.file("program.wasm", &wat::parse_str(text).unwrap()), &format!("{name}:1")]);
    }
    let data = json!({"other.wasm": "AGFzbQEAAAA="});
    let files = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "files"}, "binaryData": data});
    cluster.dhow(&["apply", "-f", &cluster.manifest("files", &files.to_string())]);
    let cases = [
        ("module", "module:1", "/app.wasm#other", r#""exitCode":7"#),
        ("component", "component:1", "/app.wasm#other", r#""exitCode":0"#),
        ("missing", "module:1", "/files/othr.wasm", r#""exitCode":1"#),
        ("typo", "module:1", "/app.wasm#ohter", "exports no function `ohter`"),
        ("file", "module:1", "/files/other.wasm", "which is not the image's program"),
    ];
    for (name, image, command, _) in cases {
        let mounts = json!([{"name": "files", "mountPath": "/files"}]);
        let container = json!({"image": image, "command": [command], "volumeMounts": mounts});
        let volumes = json!([{"name": "files", "configMap": {"name": "files"}}]);
        apply(
            &cluster,
            name,
            json!({"spec": {"restartPolicy": "Never", "containers": [container], "volumes": volumes}}),
        );
    }
    for (name, .., expected) in cases {
        wait_for(&cluster, &["get", "pod", name, "-o", "jsonpath={.status.containerStatuses[0].state}"], expected);
    }
    wait_for_event(&cluster, "has no file `/files/othr.wasm`");

    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1"]);
    let probe = json!({"periodSeconds": 1, "exec": {"command": ["/app.wasm#run", "env"]}});
    let container = json!({"image": "tool:1", "args": ["sleep"], "readinessProbe": probe});
    apply(&cluster, "probed", json!({"spec": {"containers": [container]}}));
    wait_for(&cluster, &["get", "pod", "probed", "-o", "jsonpath={.status.containerStatuses[0].ready}"], "true");
}

#[test]
fn a_service_runs_its_loop_beside_its_handler() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "tests/guests/service3.wasm", "service:1"]);
    let start = |name: &str, annotations: Value| {
        let spec = json!({"restartPolicy": "Never", "containers": [{"image": "service:1"}]});
        apply(&cluster, name, json!({"metadata": {"annotations": annotations}, "spec": spec}));
        expose(&cluster, name, 8080)
    };
    // The body is one chunk with a number.
    let number = |body: String| body.lines().nth(1).unwrap().parse::<u32>().unwrap();
    let plain = start("plain", json!({}));
    assert_eq!(number(http_get(plain, "/ticks")), 0);
    wait_for_event(&cluster, "set the Pod annotation `dhow.dev/run-beside-handler`");

    let annotations = json!({"dhow.dev/run-beside-handler": "true"});
    let service = start("service", annotations.clone());
    let first = number(http_get(service, "/ticks"));
    eventually(|| if number(http_get(service, "/ticks")) > first { Ok(()) } else { Err("no tick".to_owned()) });
    http_get(service, "/return");
    wait_for(&cluster, &["logs", "service"], "the handler keeps serving");
    assert!(number(http_get(service, "/requests")) > 3);
    cluster.dhow(&["delete", "pod", "service"]);

    let failing = start("failing", annotations);
    http_get(failing, "/ticks");
    eventually(|| {
        drop(get_once(failing, "/fail"));
        let state = cluster.dhow(&["get", "pod", "failing", "-o", "jsonpath={.status.containerStatuses[0].state}"]);
        if state.contains(r#""exitCode":1,"#) { Ok(()) } else { Err(state) }
    });
}
