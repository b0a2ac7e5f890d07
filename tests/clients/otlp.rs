//! Tests the export of logs with the OTLP receiver of the OpenTelemetry Collector.

use crate::harness::{Cluster, eventually, own_address, tool};
use crate::printer::{apply, create_namespace, run, spec};
use dhow_client::{Client, Config};
use dhow_testing::{Lines, Process, skip};
use http::Method;
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Command, Stdio};

/// About 3 MiB, three times the buffer.
const FLOOD_LINES: u32 = 3000;

#[test]
fn logs_reach_a_collector_after_its_outage_and_restarts_of_the_node() {
    let receiver = tool("otlp-receiver");
    if !Path::new(&receiver).exists() {
        return skip("the OTLP receiver is not installed: run `.ci/install otlp`");
    }
    let dir = tempfile::tempdir().unwrap();
    let address = dhow_testing::reserve_address(own_address(dir.path())).unwrap().to_string();
    let endpoint = format!("http://{address}");
    let flags = ["--otlp-logs-endpoint", &endpoint, "--otlp-logs-buffer", "1Mi", "--log-retention", "0"];
    let cluster = Cluster::start(dir.path(), &flags);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let _entered = runtime.enter();
    let client = |cluster: &Cluster| Client::new(Config::from_kubeconfig(&cluster.kubeconfig()).unwrap()).unwrap();
    let metric = |cluster: &Cluster, name: &str| {
        let (client, path) = (client(cluster), "/api/v1/nodes/dhow-1/proxy/metrics");
        let page = eventually(|| runtime.block_on(client.text(Method::GET, path, None)).map_err(|err| err.to_string()));
        let value = std::str::from_utf8(&page).unwrap().lines().find_map(|line| line.strip_prefix(name));
        value.unwrap().trim().parse::<f64>().unwrap() as u32
    };

    // No collector listens yet. The lines of the deleted Pods wait in the buffer, and the flood in its own log.
    create_namespace(&cluster, "loud");
    run(&cluster, ("default", "web-1"), spec(&cluster, "dhow-1", "first\n", 1));
    run(&cluster, ("default", "web-2"), spec(&cluster, "dhow-1", "second \"é\" \u{1b}\n", 1));
    run(&cluster, ("loud", "flood"), spec(&cluster, "dhow-1", &format!("{}\n", "x".repeat(1000)), FLOOD_LINES));
    cluster.dhow(&["delete", "pod", "web-1", "web-2"]);
    eventually(|| match metric(&cluster, "dhow_log_export_buffer_bytes") {
        8192 => Ok(()),
        bytes => Err(format!("{bytes} bytes in the buffer")),
    });
    assert!(cluster.stop().success());

    let mut receiver = Process::spawn(Command::new(receiver).arg(address).stdout(Stdio::piped())).unwrap();
    let received = Lines::read("collector", receiver.stdout.take().unwrap());
    let record = |text: &str| serde_json::from_str::<Value>(&received.line_with(text)).unwrap();
    let cluster = Cluster::start(dir.path(), &flags);
    let first = &record("first")["resource"];
    assert_eq!([&first["k8s.pod.name"], &first["k8s.pod.label.app"]], ["web-1", "web"]);
    assert_eq!(record("second")["body"], "second \"é\" \u{1b}");
    let expect_exported = |cluster: &Cluster, records: u32| {
        eventually(|| {
            let found =
                ["dhow_log_records_exported_total", "dhow_log_export_pending_bytes"].map(|name| metric(cluster, name));
            if found == [records, 0] { Ok(()) } else { Err(format!("{found:?}")) }
        });
    };
    expect_exported(&cluster, FLOOD_LINES + 2);
    assert!(cluster.stop().success());

    // Nothing is sent again, only the line of a container that keeps running.
    let cluster = Cluster::start(dir.path(), &flags);
    cluster.dhow(&["push", "samples/echo-tcp/echo-tcp.wasm", "echo:1.0"]);
    let labels = json!({"app": "echo"});
    let template =
        json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "echo:1.0"}]}});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    apply(
        &cluster,
        &json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "echo"}, "spec": spec}),
    );
    let record = record("echo");
    expect_exported(&cluster, 1);
    let client = client(&cluster);
    let pod = &runtime.block_on(client.get("/api/v1/namespaces/default/pods")).unwrap()["items"][0]["metadata"];
    let resource = json!({
        "service.name": "echo", "service.namespace": "default",
        "k8s.namespace.name": "default", "k8s.node.name": "dhow-1",
        "k8s.deployment.name": "echo", "k8s.replicaset.name": pod["ownerReferences"][0]["name"],
        "k8s.pod.name": pod["name"], "k8s.pod.uid": pod["uid"],
        "k8s.pod.label.app": "echo", "k8s.pod.label.pod-template-hash": pod["labels"]["pod-template-hash"],
        "k8s.container.name": "c", "k8s.container.restart_count": 0,
    });
    assert_eq!(record["resource"], resource);
    let line: Value = serde_json::from_str(&cluster.dhow(&["logs", "--json"])).unwrap();
    assert_eq!((&record["body"], &record["attributes"]["log.iostream"]), (&line["text"], &line["stream"]));
    // Go leaves out trailing zeros.
    let digits = |time: &Value| time.as_str().unwrap().trim_end_matches(['Z', '0']).to_owned();
    assert_eq!(digits(&record["time"]), digits(&line["time"]));
}
