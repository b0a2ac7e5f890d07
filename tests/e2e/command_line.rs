//! Tests the flags that commands share, the rollouts of StatefulSets and DaemonSets, and draining.

use crate::harness::{Cluster, DHOW};
use crate::printer::apply;
use serde_json::{Value as Tree, json};

fn ok(cluster: &Cluster, line: &str) -> String {
    cluster.dhow(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn refused(cluster: &Cluster, line: &str, expected: &str) {
    let error = cluster.refused(DHOW, &line.split(' ').collect::<Vec<_>>());
    assert!(error.contains(expected), "{line}: {error}");
}

#[test]
fn commands_select_roll_out_list_and_drain() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    select(&cluster);
    roll_out(&cluster);
    list(&cluster);
    drain(&cluster);
}

fn select(cluster: &Cluster) {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("sub")).unwrap();
    for (file, name) in [("a.json", "a"), ("sub/b.json", "b")] {
        let map =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "labels": {"team": name}}});
        std::fs::write(dir.path().join(file), map.to_string()).unwrap();
    }
    refused(cluster, "delete cm --selector=", "use --all");
    refused(cluster, "delete cm a -l team=b", "cannot be combined");
    for (line, expected) in [
        ("apply -R -f DIR -l team=b --server-side", "configmap/b serverside-applied\n"),
        ("apply -f DIR", "configmap/a created\n"),
        ("delete cm a --dry-run=server", "configmap \"a\" deleted (server dry run)\n"),
        ("delete cm b --dry-run=client", "configmap \"b\" deleted (dry run)\n"),
        ("get -R -f DIR -o name", "configmap/a\nconfigmap/b\n"),
        ("delete cm -A -l team=a --cascade=foreground --timeout=5m", "configmap \"a\" deleted\n"),
        ("get cm -l team -o name", "configmap/b\n"),
    ] {
        assert_eq!(ok(cluster, &line.replace("DIR", dir.path().to_str().unwrap())), expected, "{line}");
    }
    assert!(ok(cluster, "get cm b -L team").ends_with(" b\n"));
}

fn roll_out(cluster: &Cluster) {
    ok(cluster, "push samples/hello-http/hello-http.wasm web:1");
    ok(cluster, "push samples/hello-http/hello-http.wasm web:2");
    for (kind, name) in [("StatefulSet", "sts"), ("DaemonSet", "ds")] {
        let labels = json!({"app": name});
        let pod = json!({"terminationGracePeriodSeconds": 1, "containers": [{"name": "c", "image": "web:1"}]});
        let spec =
            json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
        apply(cluster, &json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}));
        let mut pods = std::collections::BTreeSet::new();
        for (change, image) in [
            ("get IT", "web:1"),
            ("set image IT c=web:2", "web:2"),
            ("rollout undo IT", "web:1"),
            ("rollout restart IT", "web:1"),
        ] {
            ok(cluster, &change.replace("IT", &format!("{name}/{name}")));
            assert!(ok(cluster, &format!("rollout status {name} {name}")).ends_with("successfully rolled out\n"));
            let pod = ok(
                cluster,
                &format!("get pods -l app={name} -o jsonpath={{..containers[0].image}}/{{..metadata.uid}}"),
            );
            assert!(pod.starts_with(&format!("{image}/")) && pods.insert(pod.clone()), "{name}: {change}: {pod}");
        }
        assert!(ok(cluster, &format!("rollout history {name}/{name} --revision 2")).contains("web:2"));
    }
    refused(cluster, "rollout pause sts/sts", "only a Deployment");
    refused(cluster, "scale sts --all --replicas 3 --current-replicas 2", "has 1 replicas");
}

fn list(cluster: &Cluster) {
    ok(cluster, "token create --name edge");
    for (command, pointer) in [
        ("node list", "/items/0/metadata/name"),
        ("member list", "/items/0/role"),
        ("token ls", "/items/0/id"),
        ("certificate list", "/items/0/name"),
        ("images", "/items/1/digest"),
        ("volume list", "/items"),
        ("top pod", "/items"),
        ("rollout history ds/ds", "/items/2/template/spec"),
        ("scheduling sts-0", "/nodes/0/scores"),
        ("version", "/serverVersion/gitVersion"),
    ] {
        let document: Tree = serde_json::from_str(&ok(cluster, &format!("{command} -o json"))).unwrap();
        assert!(document.pointer(pointer).is_some(), "{command}: {document}");
    }
}

fn drain(cluster: &Cluster) {
    let spec = json!({"nodeName": "dhow-1", "containers": [{"name": "c", "image": "web:1"}]});
    apply(cluster, &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "bare"}, "spec": spec}));
    refused(cluster, "node drain dhow-1", "default/bare would not be replaced");
    let spec = json!({"minAvailable": 1, "selector": {"matchLabels": {"app": "sts"}}});
    apply(
        cluster,
        &json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "p"}, "spec": spec}),
    );
    refused(cluster, "node drain dhow-1 --force --timeout 300ms", "timed out");
    ok(cluster, "delete pdb p");
    assert!(ok(cluster, "node drain dhow-1 --force").contains("default/sts-0 evicted"));
    assert_eq!(ok(cluster, "get pods --field-selector spec.nodeName=dhow-1 -o jsonpath={..labels.app}"), "ds");
    ok(cluster, "scale sts/sts --replicas 2 --current-replicas 1");
    refused(cluster, "rollout status sts/sts --timeout 100ms", "timed out");
    ok(cluster, "node uncordon dhow-1");
    ok(cluster, "rollout status sts/sts");
}
