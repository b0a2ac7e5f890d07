//! Tests `samples/node-pool`: nodes are added for unschedulable Pods and removed when they are empty.

use crate::harness::{Cluster, DHOW, eventually};
use dhow_testing::{ON_FULL_DISKS, Process};
use std::path::Path;
use std::process::Command;

/// The sample's provider. It ends its nodes when it is asked to end.
fn start_provider(cluster: &Cluster) -> Process {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let path = format!("{}:{}", Path::new(DHOW).parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut provider = Command::new(root.join("samples/node-pool/provider.sh"));
    provider
        .args(["small", cluster.url()])
        .args(ON_FULL_DISKS)
        .env("PATH", path)
        .env("KUBECONFIG", cluster.kubeconfig());
    Process::spawn(&mut provider).unwrap().ending_with(libc::SIGTERM)
}

#[test]
fn the_samples_nodes_come_and_go() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"]);
    cluster.dhow(&["apply", "-f", "samples/node-pool/kind.yaml"]);
    // Its nodes are to go as soon as they are not needed.
    let pool = std::fs::read_to_string(cluster.sample("samples/node-pool/small.yaml")).unwrap();
    let hasty = pool.replace("scaledownunneededtime: 1m", "scaledownunneededtime: 1s");
    assert_ne!(pool, hasty);
    cluster.dhow(&["apply", "-f", &cluster.manifest("hasty.yaml", &hasty)]);
    let _provider = start_provider(&cluster);
    let nodes = || cluster.dhow(&["get", "nodes", "-l", "dhow.dev/node-group=small", "-o", "name"]);
    assert_eq!(nodes(), "");
    cluster.dhow(&["apply", "-f", "samples/node-pool/demand.yaml"]);
    cluster.dhow(&["rollout", "status", "deployment/demand"]);
    let hosts = cluster.dhow(&["get", "pods", "-o", "jsonpath={.items[*].spec.nodeName}"]);
    assert!(hosts.split(' ').all(|host| nodes().contains(&format!("node/{host}\n"))), "{hosts}");
    cluster.dhow(&["delete", "deployment", "demand"]);
    eventually(|| if nodes().is_empty() { Ok(()) } else { Err(nodes()) });
}
