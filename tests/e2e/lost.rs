//! Tests that the Pods of a killed agent or a stopped leader serve from another node within seconds.

use crate::harness::{Cluster, eventually, own_address, reserve_processors};
use crate::members::Member;
use dhow_testing::Node;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// A node without a link is found silent by its lease, after 50 s: links have to tell it well before, on a busy machine too.
const LATEST: Duration = Duration::from_secs(30);

const WEB: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 1
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: 'hello-http:1.0'}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
";

/// Makes every machine fetch the image.
const EVERYWHERE: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: everywhere}
spec:
  selector: {matchLabels: {app: everywhere}}
  template:
    metadata: {labels: {app: everywhere}}
    spec: {containers: [{name: web, image: 'hello-http:1.0'}]}
";

fn ask(service: SocketAddr) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(service)?;
    stream.set_read_timeout(Some(Duration::from_millis(300)))?;
    stream.write_all(b"GET / HTTP/1.1\r\nhost: web\r\nconnection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

fn answers(service: SocketAddr) -> Result<(), String> {
    let answer = ask(service).map_err(|error| error.to_string())?;
    if answer.contains("Hello from") { Ok(()) } else { Err(answer) }
}

#[test]
fn the_pods_of_a_killed_node_serve_elsewhere_until_it_is_back() {
    let _processors = reserve_processors();
    let dir = tempfile::tempdir().unwrap();
    let server = Member::first(dir.path());
    let start = |name: &str| {
        let data = dir.path().join(name);
        let ip = own_address(&data);
        (server.agent(data, name).flag("--node-ip", ip.to_string()).start().unwrap(), ip)
    };
    let mut nodes: Vec<(&str, (Node, IpAddr))> = ["n1", "n2"].into_iter().map(|name| (name, start(name))).collect();
    server.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"]);
    let file = dir.path().join("web.yaml");
    std::fs::write(&file, WEB).unwrap();
    server.dhow(&["apply", "-f", file.to_str().unwrap()]);
    server.dhow(&["rollout", "status", "deployment/web"]);
    let port = server.dhow(&["get", "service", "web", "-o", "jsonpath={.spec.ports[0].nodePort}"]);
    let port: u16 = port.trim().parse().unwrap();
    let pods = || server.dhow(&["get", "pods", "-o", "jsonpath={.items[*].metadata.name}"]).trim().to_owned();
    let (first, place) = (pods(), server.dhow(&["get", "pods", "-o", "jsonpath={.items[0].spec.nodeName}"]));
    let at = nodes.iter().position(|(name, _)| *name == place.trim()).unwrap();
    let (lost, (process, _)) = nodes.remove(at);
    let service = SocketAddr::new(nodes[0].1.1, port);
    eventually(|| answers(service));

    drop(process);
    let begun = Instant::now();
    eventually(|| answers(service));
    let took = begun.elapsed();
    eprintln!("the Service answered again {took:?} after its node was killed");
    assert!(took < LATEST, "{took:?}");
    let numbers =
        server.dhow(&["get", "deployment", "web", "-o", "jsonpath={.status.replicas} {.status.readyReplicas}"]);
    assert_eq!(numbers.trim(), "1 1");

    let _back = start(lost);
    eventually(|| if pods() == first { Ok(()) } else { Err(pods()) });
    eventually(|| answers(service));
}

#[test]
fn the_pods_of_a_leader_that_stops_in_order_serve_elsewhere() {
    let _processors = reserve_processors();
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let first = Cluster::start(dirs[0].path(), &["--name", "a"]);
    first.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"]);
    first.dhow(&["apply", "-f", &first.manifest("web.yaml", WEB)]);
    first.dhow(&["rollout", "status", "deployment/web"]);
    let [other, _third] = [("b", &dirs[1]), ("c", &dirs[2])].map(|(name, dir)| {
        let token = first.dhow(&["token", "create", "--control"]);
        Cluster::start(dir.path(), &["--name", name, "--join", first.url(), "--token", token.trim()])
    });
    eventually(|| {
        let members = first.dhow(&["member", "list"]);
        if members.matches("voter").count() == 2 { Ok(()) } else { Err(members) }
    });
    let node = first.dhow(&["get", "pods", "-o", "jsonpath={.items[0].spec.nodeName}"]);
    first.dhow(&["apply", "-f", &first.manifest("everywhere.yaml", EVERYWHERE)]);
    first.dhow(&["rollout", "status", "daemonset/everywhere"]);
    let service = other.node_port("web");
    eventually(|| answers(service));

    assert!(first.stop().success());
    let begun = Instant::now();
    eventually(|| answers(service));
    let took = begun.elapsed();
    eprintln!("the Service answered again {took:?} after the leader had stopped");
    assert!(took < LATEST, "{took:?}");
    let ready = r#"jsonpath={.status.conditions[?(@.type=="Ready")].reason}"#;
    assert_eq!(other.dhow(&["get", "node", node.trim(), "-o", ready]).trim(), "AgentStopped");
    assert!(other.dhow(&["get", "node", node.trim()]).contains("NotReady"));
}
