//! Tests `samples/node-pool`: nodes are added for unschedulable Pods and removed when they are empty.

use crate::harness::{Cluster, ON_FULL_DISKS, eventually, signal};
use std::path::Path;
use std::process::{Child, Command};

/// The sample's provider. It ends its nodes when it is asked to end.
struct Provider(Child);

impl Provider {
    fn start(cluster: &Cluster) -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let programs = Path::new(env!("CARGO_BIN_EXE_dhow")).parent().unwrap();
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
        let mut provider = Command::new(root.join("samples/node-pool/provider.sh"));
        provider.args(["small", cluster.url()]).args(ON_FULL_DISKS);
        Self(provider.env("PATH", path).env("KUBECONFIG", cluster.kubeconfig()).spawn().unwrap())
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        signal(&self.0, libc::SIGTERM);
        let _reaped = self.0.wait();
    }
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
    let _provider = Provider::start(&cluster);
    let nodes = || cluster.dhow(&["get", "nodes", "-l", "dhow.dev/node-group=small", "-o", "name"]);
    assert_eq!(nodes(), "");
    cluster.dhow(&["apply", "-f", "samples/node-pool/demand.yaml"]);
    cluster.dhow(&["rollout", "status", "deployment/demand"]);
    let hosts = cluster.dhow(&["get", "pods", "-o", "jsonpath={.items[*].spec.nodeName}"]);
    assert!(hosts.split(' ').all(|host| nodes().contains(&format!("node/{host}\n"))), "{hosts}");
    cluster.dhow(&["delete", "deployment", "demand"]);
    eventually(|| if nodes().is_empty() { Ok(()) } else { Err(nodes()) });
}
