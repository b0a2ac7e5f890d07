//! Tests that one namespace cannot use up a node's streams or control another user's terminal.

use crate::harness::{Cluster, DHOW, eventually};
use dhow_client::{Client, Config};
use http::Method;

const OBJECTS: &str = r#"
apiVersion: v1
kind: Namespace
metadata: {name: other}
---
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: other}
spec: {containers: [{name: c, image: 'echo:1.0'}]}
---
apiVersion: v1
kind: Pod
metadata: {name: web, annotations: {note: "a\e[2Jb"}}
spec: {containers: [{name: c, image: 'echo:1.0'}]}
---
apiVersion: v1
kind: Event
metadata: {name: note}
involvedObject: {kind: Pod, namespace: default, name: web}
message: "a\e]0;title\ab\nfake line"
"#;

#[test]
fn apply_prints_the_warnings_of_the_server() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let spec = "spec: {type: LoadBalancer, ports: [{port: 17002}]}";
    let services =
        ["a", "b"].map(|name| format!("{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, {spec}}}"));
    let file = cluster.manifest("services.yaml", &format!("---\n{}", services.join("\n---\n")));
    let errors = crate::harness::text(&cluster.run(DHOW, &["apply", "-f", &file]).stderr);
    assert!(errors.starts_with("warning: ") && errors.contains("was claimed earlier"), "{errors}");
}

#[test]
fn one_namespace_neither_blocks_logs_nor_writes_to_terminals() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "samples/echo-tcp/echo-tcp.wasm", "echo:1.0"]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("teams.yaml", OBJECTS)]);

    let (events, described) = (cluster.dhow(&["get", "events"]), cluster.dhow(&["describe", "pod", "web"]));
    assert!(events.contains(r"a\u{1b}]0;title\u{7}b\nfake line"), "{events}");
    assert!(described.contains(r"a\u{1b}[2Jb") && !described.contains('\u{1b}'), "{described}");

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let _entered = runtime.enter();
    let client = Client::new(Config::from_kubeconfig(&cluster.kubeconfig()).unwrap()).unwrap();
    let get = |path: &str| runtime.block_on(client.stream(Method::GET, path, "*/*", None)).unwrap();
    let follow = |namespace: &str| {
        let answer = get(&format!("/api/v1/namespaces/{namespace}/pods/web/log?follow=true"));
        if answer.status() == 200 { Ok(answer) } else { Err(answer.status().to_string()) }
    };
    for namespace in ["default", "other"] {
        eventually(|| {
            let phase = cluster.dhow(&["get", "pod", "web", "-n", namespace, "-o", "jsonpath={.status.phase}"]);
            if phase == "Running" { Ok(()) } else { Err(phase) }
        });
    }
    // Each open log slows the node a little, so opening all 510 in sequence takes long on a busy machine.
    let open: Vec<_> = std::thread::scope(|scope| {
        let follow_some = || (0..17).map(|_| follow("default").unwrap()).collect::<Vec<_>>();
        let threads: Vec<_> = (0..30).map(|_| scope.spawn(follow_some)).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert_eq!(follow("default").err().as_deref(), Some("429 Too Many Requests"));
    follow("other").unwrap();
    let node = cluster.dhow(&["get", "pod", "web", "-o", "jsonpath={.spec.nodeName}"]);
    assert_eq!(get(&format!("/api/v1/nodes/{node}/proxy/stats/summary")).status(), 200);
    drop(open);
    eventually(|| follow("default"));
}
