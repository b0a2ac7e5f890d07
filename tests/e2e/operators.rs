//! Tests the sample operator, a component that calls the API through a host interface with the permissions of its
//! ServiceAccount.

use crate::harness::{Cluster, DHOW, eventually, http_get, text};

/// Another door to the pages than the operator's own Service, which is for the cluster alone; and an operator without a token.
const MORE: &str = "
apiVersion: v1
kind: Service
metadata: {name: door}
spec: {type: NodePort, selector: {app.kubernetes.io/name: home}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Pod
metadata: {name: mute}
spec: {automountServiceAccountToken: false, containers: [{name: c, image: 'website-operator:1.0'}]}
";

#[test]
fn an_operator_keeps_its_objects_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    for name in ["website-operator", "website-server"] {
        cluster.dhow(&["push", &format!("samples/operator/{name}.wasm"), &format!("{name}:1.0")]);
    }
    let manifest = cluster.sample("samples/operator/operator.yaml");
    let all = std::fs::read_to_string(&manifest).unwrap();
    let without_rights: Vec<&str> = all.split("---\n").filter(|part| !part.contains("kind: RoleBinding")).collect();
    cluster.dhow(&["apply", "-f", &cluster.manifest("without-rights.yaml", &without_rights.join("---\n"))]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("more.yaml", MORE)]);

    let says = |pod: &str, words: &str| {
        eventually(|| {
            let log = cluster.run(DHOW, &["logs", pod]);
            let log = text(&log.stdout);
            if log.contains(words) { Ok(()) } else { Err(format!("{words} is not in {log}")) }
        });
    };
    let refusal = "User \"system:serviceaccount:default:website-operator\" cannot watch resource \"websites\" in API group \
                   \"web.example.com\" in the namespace \"default\"";
    says("deployment/website-operator", refusal);
    eventually(|| {
        let status = cluster.dhow(&["status", "deployment/website-operator"]);
        if status.contains("Its outgoing requests fail") && status.contains("cannot watch") {
            Ok(())
        } else {
            Err(status)
        }
    });
    says("mute", "the container has no service account token");

    cluster.dhow(&["apply", "-f", &manifest]);
    let site = cluster.sample("samples/operator/website.yaml");
    cluster.dhow(&["apply", "-f", &site]);
    let get = |what: &str, path: &str| {
        let output = cluster.run(DHOW, &["get", what, "home", "-o", &format!("jsonpath={path}")]);
        text(if output.status.success() { &output.stdout } else { &output.stderr }).trim().to_owned()
    };
    let becomes = |what: &str, path: &str, value: &str| {
        eventually(|| Some(get(what, path)).filter(|found| found == value).ok_or_else(|| get(what, path)));
    };
    becomes(
        "website",
        "{.status.readyReplicas} {.status.conditions[0].type} {.status.conditions[0].status}",
        "2 Ready True",
    );
    let door = cluster.node_port("door");
    assert!(http_get(door, "/").contains("<h1>Hello</h1>"));
    assert!(http_get(door, "/about.html").contains("<title>About</title>"));

    // It hears of changes of the Website, and of what belongs to it.
    let changed =
        std::fs::read_to_string(&site).unwrap().replace("Hello", "Goodbye").replace("replicas: 2", "replicas: 1");
    cluster.dhow(&["apply", "-f", &cluster.manifest("changed.yaml", &changed)]);
    becomes("website", "{.status.observedGeneration} {.status.readyReplicas}", "2 1");
    eventually(|| Some(http_get(door, "/")).filter(|page| page.contains("Goodbye")).ok_or_else(|| "Hello".to_owned()));
    let first = get("service", "{.metadata.uid}");
    cluster.dhow(&["delete", "service", "home"]);
    eventually(|| {
        let now = get("service", "{.metadata.uid}");
        if now.len() == first.len() && now != first { Ok(()) } else { Err(now) }
    });

    cluster.dhow(&["delete", "website", "home"]);
    for child in ["configmap", "deployment", "service"] {
        eventually(|| {
            Some(get(child, "{.metadata.uid}")).filter(|found| found.contains("not found")).ok_or(child.to_owned())
        });
    }
}
