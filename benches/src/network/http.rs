//! Measures requests per second between Pods, directly, through a Service and through a route of one, on one node and across nodes.

use super::{NODES, Nodes, ROUNDS, median};
use crate::cluster::post;
use crate::figure;
use anyhow::Context as _;
use serde_json::json;

const SERVER: (&str, &str) = ("samples/hello-http/hello-http.wasm", "hello-http:1.0");

/// How the client asks, and who answers.
struct Case {
    name: &'static str,
    /// Kept connections: it sends a request on each, and then reads all answers. `None` is a new one for each request.
    connections: Option<&'static str>,
    /// How many requests an instance answers. With many, the network is as much of a request as it can be.
    reuse: &'static str,
}

const CASES: [Case; 4] = [
    Case { name: "32 kept connections", connections: Some("32"), reuse: "128" },
    Case { name: "256 kept connections", connections: Some("256"), reuse: "128" },
    Case { name: "32, an instance each", connections: Some("32"), reuse: "1" },
    Case { name: "a connection each", connections: None, reuse: "128" },
];

pub(crate) async fn measure(seconds: u32) -> anyhow::Result<()> {
    let nodes = Nodes::start(NODES.len())?;
    nodes.push(SERVER.0, SERVER.1)?;
    let millis = (seconds * 1000).to_string();
    for (number, case) in CASES.iter().enumerate() {
        let ways = serve(&nodes, number, case.reuse).await?;
        let verb = if case.connections.is_some() { "ask" } else { "ask-anew" };
        let mut rates = vec![Vec::new(); ways.len()];
        for _ in 0..ROUNDS {
            for (to, rates) in ways.iter().zip(&mut rates) {
                let args: Vec<&str> = [verb, to, &millis].into_iter().chain(case.connections).collect();
                rates.push(nodes.rate(&args).await?);
            }
        }
        let rates: Vec<f64> = rates.iter_mut().map(|rates| median(rates)).collect();
        figure(&format!("HTTP to a pod of the same node, {}", case.name), format!("{:.0} requests/s", rates[0]));
        for (what, rate) in ["through a Service", "to a pod of another node"].iter().zip(&rates[1..]) {
            let ratio = rate / rates[0];
            figure(&format!("  {what}"), format!("{rate:.0} requests/s, {ratio:.2} times that"));
        }
        let ratio = rates[3] / rates[1];
        figure(
            "  through an HTTPRoute of a Service",
            format!("{:.0} requests/s, {ratio:.2} times a plain Service", rates[3]),
        );
    }
    Ok(())
}

/// Starts a server on each node. Gives the address of the first, that of a Service for it, that of the second, and
/// that of a Service for the first with an HTTPRoute.
async fn serve(nodes: &Nodes, number: usize, reuse: &str) -> anyhow::Result<Vec<String>> {
    let name = |node: &str| format!("{node}-{number}");
    let mut ways = Vec::new();
    for node in NODES {
        let container = json!({"name": "hello", "image": SERVER.1, "ports": [{"containerPort": 8080}]});
        let ip = nodes.serve(&name(node), node, json!({"dhow.dev/http-reuse": reuse}), container).await?;
        ways.push(format!("{ip}:8080"));
    }
    let (pod, routed) = (name(NODES[0]), name("routed"));
    let spec = json!({
        "parentRefs": [{"group": "", "kind": "Service", "name": routed}],
        "rules": [{"backendRefs": [{"name": routed, "port": 80}]}],
    });
    let route = json!({"apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute", "metadata": {"name": routed}, "spec": spec});
    post(&nodes.client, "/apis/gateway.networking.k8s.io/v1/namespaces/default/httproutes", &route).await?;
    ways.insert(1, service(nodes, &pod, &pod).await?);
    ways.push(service(nodes, &routed, &pod).await?);
    Ok(ways)
}

/// Makes a Service for a pod, and gives its address.
async fn service(nodes: &Nodes, name: &str, pod: &str) -> anyhow::Result<String> {
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
        "spec": {"selector": {"app": pod}, "ports": [{"port": 80, "targetPort": 8080}]},
    });
    post(&nodes.client, "/api/v1/namespaces/default/services", &service).await?;
    let service = nodes.client.get(&format!("/api/v1/namespaces/default/services/{name}")).await?;
    Ok(format!("{}:80", service["spec"]["clusterIP"].as_str().context("a service has an address")?))
}
