//! Tests the workload, policy and network samples, and a Deployment that scales from zero on the first request.

use crate::harness::{Cluster, eventually, get_once, http_get};

#[test]
fn the_samples_of_single_kinds_work() {
    let dir = tempfile::tempdir().unwrap();
    let ports = ["--ingress-http-port", "0", "--ingress-https-port", "0"];
    let cluster = Cluster::start(dir.path(), &[&["--nodes", "2"][..], &ports].concat());
    for sample in [
        "workloads/job",
        "workloads/cronjob",
        "workloads/statefulset",
        "workloads/daemonset",
        "workloads/replicaset",
        "workloads/replicationcontroller",
        "policies/quota",
        "policies/priority",
        "policies/network",
        "policies/admission",
        "network/ingress",
        "network/external",
    ] {
        cluster.dhow(&["apply", "-f", &format!("samples/{sample}.yaml")]);
    }
    let address = cluster.address().to_string();
    for (what, path, wanted) in [
        ("pod/notes-0", "{.status.phase}", "Running"),
        ("job/parts", "{.status.completedIndexes}", "0-3"),
        ("statefulset/notes", "{.status.availableReplicas}", "3"),
        ("daemonset/watcher", "{.status.numberAvailable}", "2"),
        ("cronjob/tick", "{.spec.schedule}", "* * * * *"),
        ("replicaset/crew", "{.status.availableReplicas}", "3"),
        ("replicationcontroller/veterans", "{.status.availableReplicas}", "2"),
        ("resourcequota/room", "{.status.hard.pods}", "10"),
        ("pod/urgent", "{.spec.priority} {.status.phase}", "1000 Running"),
        ("ingress/hello", "{.status.loadBalancer.ingress[0].ip}", &address),
    ] {
        let namespace = if what == "resourcequota/room" { "team" } else { "default" };
        let found = || cluster.dhow(&["get", what, "-n", namespace, "-o", &format!("jsonpath={path}")]);
        eventually(|| Some(found()).filter(|found| found == wanted).ok_or_else(|| format!("{what}: {}", found())));
    }
    assert!(cluster.dhow(&["explain", "pod", "notes-0"]).contains(" yes "));
    let lookup = ["exec", "urgent", "--", "nslookup", "db"];
    assert!(cluster.dhow(&lookup).contains("10.43."), "{lookup:?}");
}

#[test]
fn the_first_request_waits_for_the_first_pod() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &["--nodes", "2"]);
    cluster.push_samples();
    let sample = std::fs::read_to_string(cluster.sample("samples/workloads/on-demand.yaml")).unwrap();
    // It is to fall asleep as soon as nothing is asked.
    let hasty = sample.replace("stabilizationWindowSeconds: 30", "stabilizationWindowSeconds: 0");
    cluster.dhow(&["apply", "-f", &cluster.manifest("hasty.yaml", &hasty)]);
    let port = cluster.node_port("on-demand");
    let replicas = || cluster.dhow(&["get", "deployment", "on-demand", "-o", "jsonpath={.spec.replicas}"]);
    let slices = || cluster.dhow(&["get", "endpointslices", "-o", "yaml"]);
    eventually(|| if slices().contains("dhow.dev/wakes") { Ok(()) } else { Err(slices()) });
    assert_eq!(replicas(), "0");
    // Many at a time, and none of them fails.
    let ask = || {
        let answer = get_once(port, "/first").unwrap();
        assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("you asked for /first"), "{answer}");
    };
    std::thread::scope(|scope| (0..50).for_each(|_| drop(scope.spawn(ask))));
    // From a pod to the service, after it has gone to sleep again.
    eventually(|| if replicas() == "0" { Ok(()) } else { Err(replicas()) });
    let asker = "apiVersion: v1\nkind: Pod\nmetadata: {name: asker}\nspec:\n  containers:\n    \
                 - {name: a, image: dhow.dev/toolbox, command: [sleep, '1000']}\n";
    cluster.dhow(&["apply", "-f", &cluster.manifest("asker.yaml", asker)]);
    let phase = || cluster.dhow(&["get", "pod", "asker", "-o", "jsonpath={.status.phase}"]);
    eventually(|| if phase() == "Running" { Ok(()) } else { Err(phase()) });
    let answer = cluster.dhow(&["exec", "asker", "--", "wget", "-q", "-O", "-", "http://on-demand/inside"]);
    assert!(answer.contains("you asked for /inside"), "{answer}");
    assert!(http_get(port, "/again").contains("you asked for /again"));
}
