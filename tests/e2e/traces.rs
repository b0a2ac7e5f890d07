//! Tests the spans that an OpenTelemetry collector receives for one request through an Ingress and two Pods.

use crate::harness::{Cluster, eventually, exchange, http_get};
use serde_json::{Value as Tree, json};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};

/// A span: its service, its own name, and that of the one that it is from.
type Told = Vec<(String, String, String)>;

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const CLIENT: &str = "b7ad6b7169203331";

/// Listens for spans, and keeps those of [`TRACE`].
fn collector() -> (SocketAddr, Arc<Mutex<Told>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, told) = (listener.local_addr().unwrap(), Arc::new(Mutex::new(Told::new())));
    let heard = told.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let (mut line, mut length) = (String::new(), 0);
            while stream.read_line(&mut line).unwrap() > 2 {
                let header = line.to_ascii_lowercase();
                length = header.strip_prefix("content-length:").map_or(length, |text| text.trim().parse().unwrap());
                line.clear();
            }
            let mut body = vec![0; length];
            stream.read_exact(&mut body).unwrap();
            take(&serde_json::from_slice(&body).unwrap(), &mut heard.lock().unwrap());
            stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}").unwrap();
        }
    });
    (address, told)
}

fn take(body: &Tree, told: &mut Told) {
    let text = |tree: &Tree| tree.as_str().unwrap().to_owned();
    for resource in body["resourceSpans"].as_array().unwrap() {
        let service = text(&resource["resource"]["attributes"][0]["value"]["stringValue"]);
        let spans = resource["scopeSpans"][0]["spans"].as_array().unwrap();
        let own = spans.iter().filter(|span| span["traceId"] == TRACE);
        told.extend(own.map(|span| (service.clone(), text(&span["spanId"]), text(&span["parentSpanId"]))));
    }
}

#[test]
fn a_collector_hears_of_a_request_on_its_whole_way() {
    let dir = tempfile::tempdir().unwrap();
    let (address, told) = collector();
    let endpoint = format!("http://{address}");
    let cluster = Cluster::start(
        dir.path(),
        &["--otlp-endpoint", &endpoint, "--ingress-http-port", "0", "--ingress-https-port", "0"],
    );
    cluster.push_samples();
    cluster.dhow(&["apply", "-f", &cluster.sample("samples/hello-http/hello-http.yaml")]);
    // The guestbook's own store speaks HTTP by itself, and makes no spans.
    let book = std::fs::read_to_string(cluster.sample("samples/guestbook/guestbook.yaml")).unwrap();
    let book = book.replace("guestbook-store:7000", "hello-http:80");
    cluster.dhow(&["apply", "-f", &cluster.manifest("book.yaml", &book)]);
    let backend = json!({"service": {"name": "guestbook-frontend", "port": {"number": 80}}});
    let ingress = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "book"},
        "spec": {"defaultBackend": backend}});
    cluster.dhow(&["apply", "-f", &cluster.manifest("ingress.json", &ingress.to_string())]);
    let port = eventually(|| {
        let path = "jsonpath={.status.loadBalancer.ingress[0].ports[0].port}";
        let port = cluster.dhow(&["get", "ingress", "book", "-o", path]);
        port.trim().parse::<u16>().map_err(|_| port)
    });
    http_get((cluster.address(), port).into(), "/before");
    let request =
        format!("GET /traced HTTP/1.1\r\nhost: x\r\nconnection: close\r\ntraceparent: 00-{TRACE}-{CLIENT}-01\r\n\r\n");
    let answer = exchange((cluster.address(), port).into(), request.as_bytes()).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    // The last spans are sent at the end.
    assert!(cluster.stop().success());
    let told = told.lock().unwrap().clone();
    let mut parent = CLIENT.to_owned();
    for service in ["dhow-ingress", "guestbook-frontend", "hello-http"] {
        let found = told.iter().find(|(name, _, of)| name == service && *of == parent);
        parent = found.unwrap_or_else(|| panic!("no span of {service} below {parent}: {told:?}")).1.clone();
    }
}
