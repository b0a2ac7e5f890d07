//! Tests that an HTTP Pod that nobody calls has no files on its node, and is a whole Pod all the same.

use dhow_client::{Client, Config};

use crate::harness::{Cluster, eventually, http_get};

const WEB: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: c
          image: hello-http:1.0
          env: [{name: LOG_REQUESTS, value: 'true'}]
          ports: [{containerPort: 8080}]
          # With this limit, a Pod that has woken is scanned every 5 s and not every minute.
          resources: {limits: {ephemeral-storage: 10Mi}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
";

#[test]
fn a_dormant_pod_has_no_files_and_still_answers_logs_and_execs() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("web.yaml", WEB)]);
    eventually(|| match cluster.dhow(&["get", "deployment", "web", "-o", "jsonpath={.status.readyReplicas}"]) {
        ready if ready.trim() == "2" => Ok(()),
        ready => Err(ready),
    });
    let names = cluster.dhow(&["get", "pods", "-o", "jsonpath={.items[*].metadata.name}"]);
    let names: Vec<&str> = names.split_whitespace().collect();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let client = Client::new(Config::from_kubeconfig(&cluster.kubeconfig()).unwrap()).unwrap();
    let log_files = |name: &str| {
        let summary = runtime.block_on(client.get("/api/v1/nodes/dhow-1/proxy/stats/summary")).unwrap();
        let pod = summary["pods"].as_array().unwrap().iter().find(|pod| pod["podRef"]["name"] == name).unwrap();
        pod["containers"][0]["logs"]["inodesUsed"].as_u64().unwrap()
    };
    for name in &names {
        assert_eq!((cluster.dhow(&["logs", name]).as_str(), log_files(name)), ("", 0));
    }
    for files in ["pods", "logs"] {
        assert_eq!(std::fs::read_dir(dir.path().join("nodes/dhow-1").join(files)).unwrap().count(), 0, "{files}");
    }

    let answer = http_get(cluster.node_port("web"), "/first");
    let (called, other) = if answer.contains(names[0]) { (names[0], names[1]) } else { (names[1], names[0]) };
    assert!(answer.contains(&format!("Hello from {called}, you asked for /first\n")), "{answer}");
    eventually(|| match (cluster.dhow(&["logs", called]), log_files(called)) {
        (log, 1) if log == "GET /first\n" => Ok(()),
        found => Err(format!("{found:?}")),
    });
    assert_eq!(cluster.dhow(&["exec", other, "--", "cat", "/etc/hostname"]), format!("{other}\n"));
    cluster.dhow(&["delete", "pod", called, other]);
}
