//! Tests that `view` in a namespace shows its traffic, usage and traps, and nothing of another namespace.

use crate::harness::{Cluster, DHOW, eventually, get_once};
use crate::printer::create_namespace;
use serde_json::{Value as Tree, json};
use std::net::SocketAddr;

const SHOP: &str = "
{apiVersion: v1, kind: Pod, metadata: {name: web, labels: {app: web}}, spec: {containers: [{name: c, image: 'http:1'}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 8080}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: port}, spec: {selector: {app: web}, ports: [{port: 8080, targetPort: 9}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: typo}, spec: {selector: {app: wbe}, ports: [{port: 8080}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: front}
spec:
  rules:
    - host: x
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 8080}}}}
          - {path: /port, pathType: Prefix, backend: {service: {name: port, port: {number: 8080}}}}
          - {path: /typo, pathType: Prefix, backend: {service: {name: typo, port: {number: 8080}}}}
          - {path: /none, pathType: Prefix, backend: {service: {name: none, port: {number: 8080}}}}
";

/// Lets the user with the name of a namespace view it.
fn add_team(cluster: &Cluster, name: &str) {
    let group = "rbac.authorization.k8s.io";
    create_namespace(cluster, name);
    let binding = json!({
        "apiVersion": format!("{group}/v1"), "kind": "RoleBinding", "metadata": {"namespace": name, "name": "view"},
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "view"},
        "subjects": [{"apiGroup": group, "kind": "User", "name": name}],
    });
    crate::printer::apply(cluster, &binding);
}

#[test]
fn a_viewer_sees_the_proxy_errors_peaks_and_traps_of_one_namespace() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &["--ingress-http-port", "0", "--ingress-https-port", "0"]);
    add_team(&cluster, "shop");
    add_team(&cluster, "bank");
    cluster.dhow(&["push", "tests/guests/http.wasm", "http:1"]);
    cluster.dhow(&["apply", "-n", "shop", "-f", &cluster.manifest("shop.yaml", SHOP)]);
    let proxy: SocketAddr = eventually(|| {
        let point = "jsonpath={.status.loadBalancer.ingress[0].ip}:{.status.loadBalancer.ingress[0].ports[0].port}";
        let text = cluster.dhow(&["get", "ingress", "front", "-n", "shop", "-o", point]);
        text.parse().map_err(|_| text)
    });
    let expect = |path: &str, text: &str| {
        eventually(|| {
            get_once(proxy, path).and_then(|answer| if answer.contains(text) { Ok(()) } else { Err(answer) })
        });
    };
    let read = |user: &str, path: &str| -> Tree {
        serde_json::from_str(&cluster.dhow(&["--as", user, "get", "--raw", &format!("/dhow/v1/{path}")])).unwrap()
    };
    expect("/count", "200 OK");
    assert_eq!(read("shop", "fault?namespace=shop&pod=web"), Tree::Null);
    expect("/panic", "500 Internal");
    let fault = read("shop", "fault?namespace=shop&pod=web");
    assert!(fault["reason"] == "Trapped" && fault["stack"][0].is_string(), "{fault}");
    eventually(|| {
        expect("/hog?8", "200 OK");
        expect("/panic", "500 Internal");
        let memory = read("shop", "usage?namespace=shop")["pods"][0]["containers"][0]["memory"].take();
        let [now, peak] = ["workingSetBytes", "peakBytes"].map(|field| memory[field].as_u64().unwrap_or(0));
        if now < 8 << 20 && peak >= 8 << 20 { Ok(()) } else { Err(memory.to_string()) }
    });

    for (service, reason) in [
        ("typo", "no endpoint is ready"),
        ("port", "no endpoint is reachable"),
        ("none", "the route has no service to forward to"),
    ] {
        expect(&format!("/{service}"), reason);
        let labels = json!({"namespace": "shop", "route": "front", "service": format!("shop/{service}"), "code": "503", "reason": reason});
        let traffic = read("shop", "traffic?namespace=shop");
        let series = traffic["nodes"]["dhow-1"].as_array().unwrap();
        let count = series.iter().find(|it| it["name"] == "dhow_ingress_errors_total" && it["labels"] == labels);
        assert_eq!(count.and_then(|it| it["value"].as_f64()), Some(1.0), "{service}: {traffic}");
        assert!(series.iter().any(|it| it["name"] == "dhow_traffic_failures_total"), "{traffic}");
        assert!(series.iter().all(|it| it["labels"]["code"] != "500"), "a program's error is not the proxy's");
    }

    assert_eq!(read("bank", "traffic?namespace=bank"), json!({"missing": [], "nodes": {"dhow-1": []}}));
    assert_eq!(read("bank", "usage?namespace=bank"), json!({"missing": [], "pods": []}));
    for path in [
        "traffic",
        "traffic?namespace=",
        "traffic?namespace=shop",
        "usage",
        "usage?namespace=shop",
        "fault?namespace=shop&pod=web",
    ] {
        let error = cluster.refused(DHOW, &["--as", "bank", "get", "--raw", &format!("/dhow/v1/{path}")]);
        assert!(error.contains("forbidden"), "{path}: {error}");
    }
}
