//! Tests what the Pods of a site can reach, with real agents that enter and leave their sites.

use crate::harness::{Cluster, DHOW, eventually, http_get};

/// A Pod and its Service.
const APP: &str = "
apiVersion: v1
kind: Pod
metadata: {name: NAME, labels: {app: NAME}}
spec: {nodeName: NODE, containers: [{name: c, image: 'http:1.0'}]}
---
apiVersion: v1
kind: Service
metadata: {name: NAME}
spec: {type: NodePort, selector: {app: NAME}, ports: [{port: 80, targetPort: 8080}]}
";

const SITES: &str = "
apiVersion: dhow.dev/v1alpha1
kind: Site
metadata: {name: a}
spec: {sharedServices: [SHARED]}
---
apiVersion: dhow.dev/v1alpha1
kind: Site
metadata: {name: b}
spec: {}
";

/// A namespace that the site hears of only together with its first Pod.
const CLOSED: &str = "
apiVersion: v1
kind: Namespace
metadata: {name: closed}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: none, namespace: closed}
spec: {podSelector: {}}
";

#[test]
fn a_site_reaches_its_own_and_shared_services_and_no_other_site() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &["--nodes", "3"]);
    cluster.dhow(&["push", "tests/guests/http.wasm", "http:1.0"]);
    let apply = |namespace: &str, text: &str| {
        let manifest = cluster.manifest("objects.yaml", text);
        eventually(|| {
            let done = cluster.run(DHOW, &["apply", "-n", namespace, "-f", &manifest]);
            if done.status.success() { Ok(()) } else { Err(crate::harness::text(&done.stderr)) }
        });
    };
    let app = |name: &str, node: &str| APP.replace("NAME", name).replace("NODE", node);
    for (name, node) in [("hq", "dhow-1"), ("till", "dhow-2"), ("far", "dhow-3")] {
        apply("default", &app(name, node));
    }
    // The node ports are those of the first node, which has no site.
    let [hq, till] = ["hq", "till"].map(|name| cluster.node_port(name));
    let hears = |caller, target: &str, expected: &str| {
        eventually(|| {
            let said = http_get(caller, &format!("/fetch?{target}/"));
            if said.contains(expected) { Ok(()) } else { Err(format!("{target}: {said}")) }
        });
    };
    let (hello, unknown) = ("200 hello\n", "ErrorCode::DnsError");
    hears(till, "far", hello);

    apply("default", &SITES.replace("SHARED", ""));
    for (node, site) in [("dhow-2", "a"), ("dhow-3", "b")] {
        let labelled =
            format!("{{apiVersion: v1, kind: Node, metadata: {{name: {node}, labels: {{dhow.dev/site: {site}}}}}}}");
        apply("default", &labelled);
    }
    hears(till, "hq", unknown);
    hears(till, "till.default", hello);
    hears(hq, "till", hello);
    let far = cluster.dhow(&["get", "pod", "far", "-o", "jsonpath={.status.podIP}"]);
    hears(till, &format!("{}:8080", far.trim()), "ErrorCode::DestinationIpUnroutable");

    apply("default", &SITES.replace("SHARED", "default/hq, default/far"));
    hears(till, "hq", hello);
    hears(till, "far", "ErrorCode::ConnectionRefused");

    apply("closed", CLOSED);
    apply("closed", &app("safe", "dhow-2"));
    hears(till, "safe.closed", "ErrorCode::DestinationIpProhibited");

    cluster.dhow(&["delete", "site", "a", "b"]);
    hears(till, "far", hello);
    apply("default", &app("late", "dhow-2"));
    hears(till, "late", hello);
    assert!(cluster.stop().success());
}
