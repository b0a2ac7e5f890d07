//! Tests network policies, host ports and the local proxy.

use crate::harness::{Cluster, TIMEOUT, eventually, http_get, launcher};
use dhow_testing::Process;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

/// A server, and two who call it: one from its own node, one from another.
const PODS: &str = "
apiVersion: v1
kind: Pod
metadata: {name: server, labels: {app: server}, annotations: {dhow.dev/http-client-identity: 'true'}}
spec: {nodeName: dhow-1, containers: [{name: c, image: 'http:1.0', ports: [{containerPort: 8080, hostPort: HOST_PORT}]}]}
---
apiVersion: v1
kind: Service
metadata: {name: server}
spec: {selector: {app: server}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Pod
metadata: {name: friend, labels: {app: friend}}
spec: {nodeName: dhow-2, containers: [{name: c, image: 'http:1.0'}]}
---
apiVersion: v1
kind: Service
metadata: {name: friend}
spec: {type: NodePort, selector: {app: friend}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Pod
metadata: {name: stranger, labels: {app: stranger}}
spec: {nodeName: dhow-1, containers: [{name: c, image: 'http:1.0'}]}
---
apiVersion: v1
kind: Service
metadata: {name: stranger}
spec: {type: NodePort, selector: {app: stranger}, ports: [{port: 80, targetPort: 8080}]}
";

const POLICY: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: server}
spec:
  podSelector: {matchLabels: {app: server}}
  ingress: [{from: [{podSelector: {matchLabels: {app: friend}}}]}]
";

#[test]
fn policies_decide_who_reaches_a_pod() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &["--nodes", "2"]);
    cluster.dhow(&["push", "tests/guests/http.wasm", "http:1.0"]);
    let address = cluster.address();
    let free = dhow_testing::reserve_address(address).unwrap();
    cluster.dhow(&[
        "apply",
        "-f",
        &cluster.manifest("pods.yaml", &PODS.replace("HOST_PORT", &free.port().to_string())),
    ]);
    let [friend, stranger] = ["friend", "stranger"].map(|name| cluster.node_port(name));
    let hears = |caller, expected: &str| {
        eventually(|| {
            let said = http_get(caller, "/fetch?server/");
            if said == expected { Ok(()) } else { Err(said) }
        });
    };
    let (allowed, denied) = ("200 hello\n", "ErrorCode::DestinationIpProhibited");
    hears(friend, allowed);
    hears(stranger, allowed);
    let identity = http_get(friend, "/fetch?server/header?x-forwarded-client-cert");
    assert_eq!(identity, "200 URI=spiffe://cluster.local/ns/default/sa/default");

    let policy = cluster.manifest("policy.yaml", POLICY);
    cluster.dhow(&["apply", "-f", &policy]);
    hears(stranger, denied);
    hears(friend, allowed);
    assert_eq!(http_get(free, "/"), "hello\n", "the node's own machine always gets in");
    assert_eq!(by_proxy(&cluster, "http://server.default/"), "hello\n");
    cluster.dhow(&["delete", "-f", &policy]);
    hears(stranger, allowed);
    assert!(cluster.stop().success());
}

/// Asks for a URL through `dhow connect`.
fn by_proxy(cluster: &Cluster, url: &str) -> String {
    let mut command = launcher().command();
    command.args(["connect", "--bind", "127.0.0.1:0", "--kubeconfig"]).arg(cluster.kubeconfig());
    let (_proxy, lines) = Process::with_lines("dhow connect", &mut command).unwrap();
    let mut stream = TcpStream::connect(lines.after("http://").split(' ').next().unwrap()).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(stream, "GET {url} HTTP/1.1\r\nhost: x\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer.split_once("\r\n\r\n").map_or(answer.clone(), |(_, body)| body.to_owned())
}
