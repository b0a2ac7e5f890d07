//! Takes a release through its whole life with Helm 3 and Helm 4, using the chart that `helm create` generates.

use crate::harness::{Cluster, eventually, http_get, text, tool};
use dhow_testing::{CommandExt as _, skip};
use serde_json::Value;
use std::process::Command;

/// The name of the release, of its chart and of its objects.
const RELEASE: &str = "demo";

#[test]
fn helm_3_installs_upgrades_rolls_back_and_uninstalls() {
    manages_a_release(3);
}

#[test]
fn helm_4_installs_upgrades_rolls_back_and_uninstalls() {
    manages_a_release(4);
}

fn manages_a_release(major: u32) {
    let Some(program) = find_helm(major) else {
        return skip(format!("Helm {major} is not installed: run `.ci/install helm3 helm4`"));
    };
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"]);
    cluster.dhow(&["push", "tests/guests/http.wasm", "http:1.0"]);
    let helm = |args: &[&str]| cluster.ok(&program, args);
    let change = |args: &[&str]| helm(&[args, &["--wait", "--timeout=100s"]].concat());
    let deployed = || {
        let fields = "jsonpath={.spec.replicas} {.spec.template.spec.containers[0].image}";
        cluster.dhow(&["get", "deployment", RELEASE, "-o", fields]).trim().to_owned()
    };
    // Pods of the previous revision may still serve for a moment.
    let serves = |greeting: &str| {
        eventually(|| {
            let body = http_get(cluster.node_port(RELEASE), "/");
            if body.contains(greeting) { Ok(()) } else { Err(body) }
        });
    };
    let objects = || cluster.dhow(&["get", "deployments,pods,services,serviceaccounts,secrets", "-o", "name"]);
    let chart = dir.path().join(RELEASE).display().to_string();
    helm(&["create", &chart]);

    change(&["install", RELEASE, &chart, "--set", "image.repository=hello-http,image.tag=1.0,service.type=NodePort"]);
    assert_eq!(deployed(), "1 hello-http:1.0");
    serves("Hello from demo-");
    assert!(objects().contains("serviceaccount/demo\n"));

    // The upgrade also removes an object from the release, which the rollback must create again.
    let values = "image.repository=http,replicaCount=2,serviceAccount.create=false";
    change(&["upgrade", RELEASE, &chart, "--reuse-values", "--set", values]);
    assert_eq!(deployed(), "2 http:1.0");
    serves("hello\n");
    assert!(!objects().contains("serviceaccount/demo\n"));

    change(&["rollback", RELEASE, "1"]);
    assert_eq!(deployed(), "1 hello-http:1.0");
    serves("Hello from demo-");
    assert!(objects().contains("serviceaccount/demo\n"));
    let history: Vec<Value> = serde_json::from_str(&helm(&["history", RELEASE, "-o", "json"])).unwrap();
    let statuses: Vec<&Value> = history.iter().map(|revision| &revision["status"]).collect();
    assert_eq!(statuses, ["superseded", "superseded", "deployed"]);

    change(&["uninstall", RELEASE]);
    assert_eq!(helm(&["list", "--short"]), "");
    eventually(|| {
        let left = objects();
        if left.contains(RELEASE) { Err(left) } else { Ok(()) }
    });
}

/// Returns the installed `helm3` or `helm4`, or else `helm` if it has this major version.
pub fn find_helm(major: u32) -> Option<String> {
    [tool(&format!("helm{major}")), "helm".to_owned()].into_iter().find(|program| {
        let version = Command::new(program).args(["version", "--short"]).output_in_time();
        version.is_ok_and(|output| text(&output.stdout).starts_with(&format!("v{major}.")))
    })
}
