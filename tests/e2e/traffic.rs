//! Runs each feature that depends on traffic with a handler and with a server on its own socket, and expects the same.

use crate::harness::{Cluster, TIMEOUT, eventually, get_once, http_get};
use dhow_api::meta;
use serde_json::{Value as Tree, json};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

type Feature = fn(&App<'_>);

const FEATURES: [(&str, Feature); 6] = [
    ("paths", requests_count_on_every_path_and_probes_do_not),
    ("drops", unanswered_requests_fail),
    ("cuts", cut_responses_fail),
    ("steps", a_rollout_in_steps_stops_at_failures),
    ("up", requests_add_pods),
    ("zero", a_stream_keeps_the_last_pod),
];

#[test]
fn handlers_and_socket_servers_are_measured_and_scaled_alike() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = &Cluster::start(dir.path(), &["--ingress-http-port=0", "--ingress-https-port=0"]);
    let server = cluster.file("server.wasm", &wat::parse_str(include_str!("traffic/server.wat")).unwrap());
    cluster.dhow(&["push", &server, "server:1"]);
    cluster.dhow(&["push", "tests/guests/http.wasm", "handler:1"]);
    cluster.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello:1"]);
    // Compiling must not use up the time of the cases.
    for kind in ["handler", "hello"] {
        http_get(App { cluster, name: kind.to_owned(), image: format!("{kind}:1") }.deploy(1, &json!({})), "/");
    }
    let pairs = FEATURES.into_iter().flat_map(|feature| [("handler", feature), ("server", feature)]);
    let others: [(_, (_, Feature)); 8] = [
        ("server", ("tcp", other_protocols_scale_by_connections)),
        ("server", ("unread", unread_requests_fail)),
        ("server", ("polls", cancelled_long_polls_are_only_a_note)),
        ("server", ("slow", a_rollout_in_steps_stops_when_clients_give_up)),
        ("server", ("dials", refused_outgoing_connections_are_reported)),
        ("server", ("opaque", other_protocols_are_noted_as_unmeasured)),
        ("server", ("deaf", a_declared_port_that_stays_closed_is_noted)),
        ("server", ("port", a_refused_probe_names_the_real_port)),
    ];
    // They mostly wait for samples, so they share the time.
    std::thread::scope(|scope| {
        for (kind, (feature, check)) in pairs.chain(others) {
            let app = App { cluster, name: format!("{kind}-{feature}"), image: format!("{kind}:1") };
            std::thread::Builder::new().name(app.name.clone()).spawn_scoped(scope, move || check(&app)).unwrap();
        }
    });
}

fn requests_count_on_every_path_and_probes_do_not(app: &App<'_>) {
    let (name, host_port) = (&app.name, SocketAddr::from((app.cluster.address(), app.cluster.free_port())));
    let ports = json!([{"containerPort": 8080, "hostPort": host_port.port()}]);
    let node_port = app.deploy(1, &json!({"ports": ports, "readinessProbe": probe(8080)}));
    let ingress = app.expose();
    let caller = App { name: format!("{name}-caller"), image: "handler:1".to_owned(), ..*app }.deploy(1, &json!({}));
    for at in [node_port, host_port, ingress] {
        let request = format!("GET /panic HTTP/1.1\r\nhost: {name}\r\nconnection: close\r\n\r\n");
        eventually(|| open(at, &request, "HTTP/1.1 500"));
    }
    http_get(caller, &format!("/fetch?{name}:80/panic"));
    http_get(node_port, "/");
    eventually(|| equals([app.counter("requests"), app.counter("failures")], [Some(5.0), Some(4.0)]));
    app.wait_for_problem("Requests are failing", || drop(get_once(node_port, "/panic")));
}

fn unanswered_requests_fail(app: &App<'_>) {
    let at = app.deploy(1, &json!({}));
    app.wait_for_problem("Requests are failing", || drop(get_once(at, "/silent")));
}

fn cut_responses_fail(app: &App<'_>) {
    let at = app.deploy(1, &json!({}));
    app.wait_for_problem("Requests are failing", || drop(get_once(at, "/cut")));
}

fn unread_requests_fail(app: &App<'_>) {
    let at = app.deploy(1, &json!({}));
    http_get(at, "/unread");
    app.wait_for_problem("did not read the request", || app.ask_briefly(at, "/", 300));
}

fn cancelled_long_polls_are_only_a_note(app: &App<'_>) {
    app.deploy(1, &json!({}));
    let ingress = app.expose();
    eventually(|| open(ingress, &format!("GET / HTTP/1.1\r\nhost: {}\r\n\r\n", app.name), "HTTP/1.1 200"));
    app.wait_for_problem("Clients leave before the response ends", || app.ask_briefly(ingress, "/wait", 1500));
    assert_eq!([app.counter("requests"), app.counter("failures")], [Some(1.0), Some(0.0)]);
    assert!(app.counter("abandoned") >= Some(9.0));
}

fn a_rollout_in_steps_stops_when_clients_give_up(app: &App<'_>) {
    let at = app.deploy(2, &json!({"image": "hello:1"}));
    (0..20).for_each(|_| drop(http_get(at, "/")));
    app.deploy(2, &json!({}));
    eventually(|| {
        (0..8).for_each(|_| app.ask_briefly(at, "/wait", 300));
        contains(app.get("deployment", "{.status.conditions}"), "clients give up waiting for the new pods")
    });
}

fn refused_outgoing_connections_are_reported(app: &App<'_>) {
    let at = app.deploy(1, &json!({}));
    app.wait_for_problem("tcp://127.0.0.1:5432 failed: connection refused", || drop(get_once(at, "/dial")));
}

fn a_declared_port_that_stays_closed_is_noted(app: &App<'_>) {
    app.deploy(1, &json!({"ports": [{"containerPort": 9090}]}));
    app.wait_for_problem("does not listen on port 9090", || ());
}

fn a_rollout_in_steps_stops_at_failures(app: &App<'_>) {
    http_get(app.deploy(2, &json!({"image": "hello:1"})), "/");
    let at = app.deploy(2, &json!({}));
    eventually(|| {
        (0..6).for_each(|_| drop(get_once(at, "/panic")));
        // Either the Pod's condition or the rate of failed requests arrives first.
        contains(app.get("deployment", "{.status.conditions}"), "the new pods fail")
    });
}

fn requests_add_pods(app: &App<'_>) {
    let at = app.deploy(1, &json!({}));
    app.autoscale(1, "100m");
    eventually(|| {
        (0..3).for_each(|_| drop(get_once(at, "/")));
        equals(app.get("deployment", "{.spec.replicas}").as_str(), "2")
    });
}

fn a_stream_keeps_the_last_pod(app: &App<'_>) {
    app.wake_hold_and_sleep("PUT /echo HTTP/1.1\r\nhost: x\r\ncontent-length: 9\r\n\r\nhi");
}

fn other_protocols_scale_by_connections(app: &App<'_>) {
    // The server takes this for `/echo`, and sends what looks like a response.
    app.wake_hold_and_sleep("\0\0\0\0\0e");
    assert_eq!([app.counter("requests"), app.counter("failures")], [None, None], "unknown is not zero");
}

fn other_protocols_are_noted_as_unmeasured(app: &App<'_>) {
    let at = app.deploy(1, &json!({"ports": [{"containerPort": 8080}]}));
    eventually(|| open(at, "\x16\x03\x01", "HTTP/1.1 200"));
    app.wait_for_problem("Its errors are not measured", || ());
}

fn a_refused_probe_names_the_real_port(app: &App<'_>) {
    app.deploy(1, &json!({"readinessProbe": probe(9090)}));
    let events = || app.cluster.dhow(&["get", "events", "-o", "jsonpath={.items[*].message}"]);
    eventually(|| contains(events(), ":9090: connect: connection refused; the Pod listens on port 8080"));
}

/// The objects of one case, which all have its name.
struct App<'a> {
    cluster: &'a Cluster,
    name: String,
    image: String,
}

impl App<'_> {
    /// Applies a Deployment with more fields for its container, and returns the node port of its Service.
    fn deploy(&self, replicas: u32, more: &Tree) -> SocketAddr {
        let (labels, mut container) = (json!({"app": self.name}), json!({"name": "web", "image": self.image}));
        container.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
        let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
        self.apply("apps/v1", "Deployment", &spec);
        let ports = json!([{"port": 80, "targetPort": 8080}]);
        self.apply("v1", "Service", &json!({"type": "NodePort", "selector": labels, "ports": ports}));
        self.cluster.node_port(&self.name)
    }

    /// Applies an Ingress for the host with its name, and returns the proxy's address.
    fn expose(&self) -> SocketAddr {
        let backend = json!({"service": {"name": self.name, "port": {"number": 80}}});
        let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
        let rules = json!([{"host": self.name, "http": {"paths": paths}}]);
        self.apply("networking.k8s.io/v1", "Ingress", &json!({"rules": rules}));
        eventually(|| {
            let port = self.get("ingress", "{.status.loadBalancer.ingress[*].ports[0].port}");
            Ok(SocketAddr::new(self.cluster.address(), port.parse().map_err(|_| port)?))
        })
    }

    /// Sends a request as a client that soon gives up.
    fn ask_briefly(&self, at: SocketAddr, path: &str, patience_ms: u64) {
        let Ok(mut stream) = TcpStream::connect(at) else { return };
        stream.set_read_timeout(Some(Duration::from_millis(patience_ms))).unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n\r\n", self.name);
        drop(stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_end(&mut Vec::new())));
    }

    fn autoscale(&self, min: u32, per_second: &str) {
        let target = json!({"type": "AverageValue", "averageValue": per_second});
        let spec = json!({
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": self.name},
            "minReplicas": min, "maxReplicas": 2, "behavior": {"scaleDown": {"stabilizationWindowSeconds": 0}},
            "metrics": [{"type": "Pods", "pods": {"metric": {"name": "http_requests_per_second"}, "target": target}}],
        });
        self.apply("autoscaling/v2", "HorizontalPodAutoscaler", &spec);
    }

    fn wake_hold_and_sleep(&self, request: &str) {
        let at = self.deploy(0, &json!({}));
        self.autoscale(0, "100");
        let stream = eventually(|| open(at, request, "HTTP/1.1 200"));
        self.wait_for("hpa", "{.status.currentMetrics[*].pods.current.averageValue} {.status.desiredReplicas}", "1m 1");
        drop(stream);
        self.wait_for("deployment", "{.spec.replicas}", "0");
    }

    fn apply(&self, version: &str, kind: &str, spec: &Tree) {
        let mut object = json!({"apiVersion": version, "kind": kind, "metadata": {"name": self.name}, "spec": spec});
        if kind == "Deployment" {
            meta::set_annotation(&mut object, "dhow.dev/rollout-steps", "50% 10m");
        }
        self.cluster.dhow(&["apply", "-f", &self.cluster.manifest(&self.name, &object.to_string())]);
    }

    fn get(&self, kind: &str, path: &str) -> String {
        self.cluster.dhow(&["get", kind, &self.name, "-o", &format!("jsonpath={path}")])
    }

    fn wait_for(&self, kind: &str, path: &str, expected: &str) {
        eventually(|| equals(self.get(kind, path).as_str(), expected));
    }

    fn wait_for_problem(&self, text: &str, fail: impl Fn()) {
        eventually(|| {
            (0..3).for_each(|_| fail());
            contains(self.cluster.dhow(&["status", &format!("deployment/{}", self.name)]), text)
        });
    }

    /// Sums a traffic counter over all callers.
    fn counter(&self, name: &str) -> Option<f64> {
        let page = self.cluster.dhow(&["get", "--raw", "/api/v1/nodes/dhow-1/proxy/metrics"]);
        let (family, label) = (format!("dhow_traffic_{name}_total"), format!("destination_workload=\"{}\"", self.name));
        let lines = page.lines().filter(|line| line.starts_with(&family) && line.contains(&label));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).reduce(|a, b| a + b)
    }
}

fn probe(port: u16) -> Tree {
    json!({"httpGet": {"port": port}, "periodSeconds": 1, "timeoutSeconds": 30})
}

/// Sends a request, and returns the connection if the response begins as expected.
fn open(at: SocketAddr, request: &str, expected: &str) -> Result<TcpStream, String> {
    let mut start = vec![0; expected.len()];
    let opened = TcpStream::connect(at).and_then(|mut stream| {
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(request.as_bytes())?;
        stream.read_exact(&mut start).map(|()| stream)
    });
    let stream = opened.map_err(|error| error.to_string())?;
    equals(&*String::from_utf8_lossy(&start), expected).map(|()| stream)
}

fn equals<T: PartialEq + std::fmt::Debug>(found: T, expected: T) -> Result<(), String> {
    if found == expected { Ok(()) } else { Err(format!("{found:?} is not {expected:?}")) }
}

fn contains(found: String, expected: &str) -> Result<(), String> {
    if found.contains(expected) { Ok(()) } else { Err(found) }
}
