//! Tests dual-stack Pods and Services, and the health check port for load balancers.

use crate::harness::{Cluster, eventually, get_once};
use serde_json::Value;
use std::net::SocketAddr;

/// A program that tells each caller by which address it was called.
const SERVER: &str = "
apiVersion: v1
kind: Pod
metadata: {name: server, labels: {app: server}}
spec: {nodeName: dhow-1, containers: [{name: c, image: 'tool3:1.0', args: [greet, '[::]:7000']}]}
---
apiVersion: v1
kind: Service
metadata: {name: server}
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  ipFamilyPolicy: PreferDualStack
  selector: {app: server}
  ports: [{port: FREE, targetPort: 7000}]
";

fn object(cluster: &Cluster, kind: &str, name: &str) -> Value {
    serde_json::from_str(&cluster.dhow(&["get", kind, name, "-o", "json"])).unwrap()
}

#[test]
fn a_service_is_reached_by_its_address_of_ipv6() {
    let dir = tempfile::tempdir().unwrap();
    let pools = ["--load-balancer-pool", "192.0.2.0/28", "--load-balancer-pool", "2001:db8::/64"];
    let cluster = Cluster::start(dir.path(), &[&["--nodes", "2"][..], &pools].concat());
    cluster.dhow(&["push", "tests/guests/tool3.wasm", "tool3:1.0"]);
    let free = cluster.free_port();
    cluster.dhow(&["apply", "-f", &cluster.manifest("server.yaml", &SERVER.replace("FREE", &free.to_string()))]);
    let service = object(&cluster, "service", "server");
    assert_eq!(service["spec"]["ipFamilies"], serde_json::json!(["IPv4", "IPv6"]));
    let address = service["spec"]["clusterIPs"][1].as_str().unwrap();
    eventually(|| {
        let slices: Value =
            serde_json::from_str(&cluster.dhow(&["get", "endpointslices", "-o", "json"])).map_err(|e| e.to_string())?;
        let of_ipv6 =
            |slice: &&Value| slice["addressType"] == "IPv6" && slice["endpoints"][0]["conditions"]["ready"] == true;
        slices["items"].as_array().into_iter().flatten().find(of_ipv6).map(drop).ok_or(slices.to_string())
    });
    let balanced = eventually(|| {
        let status = object(&cluster, "service", "server")["status"].clone();
        let ips = status["loadBalancer"]["ingress"].as_array().into_iter().flatten().map(|point| point["ip"].clone());
        if ips.eq(["192.0.2.1", "2001:db8::1"]) { Ok("2001:db8::1") } else { Err(status.to_string()) }
    });
    for (node, address) in [("dhow-1", address), ("dhow-2", balanced)] {
        let client = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: client-{node}}}\nspec: {{nodeName: {node}, restartPolicy: Never, \
             containers: [{{name: c, image: 'tool3:1.0', args: [call, '[{address}]:{free}', hello]}}]}}\n"
        );
        cluster.dhow(&["apply", "-f", &cluster.manifest("client.yaml", &client)]);
        let name = format!("client-{node}");
        let pod = eventually(|| {
            let pod = object(&cluster, "pod", &name);
            if pod["status"]["phase"] == "Succeeded" { Ok(pod) } else { Err(pod["status"].to_string()) }
        });
        let own = pod["status"]["podIPs"][1]["ip"].as_str().unwrap();
        assert!(own.contains(':'), "{own}");
        assert_eq!(cluster.dhow(&["logs", &name]).trim_end(), own, "the server sees the pod by IPv6");
    }
    let port = u16::try_from(service["spec"]["healthCheckNodePort"].as_u64().unwrap()).unwrap();
    let says = |status: &str, endpoints: usize| {
        eventually(|| {
            let answer = get_once(SocketAddr::new(cluster.address(), port), "/")?;
            let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body);
            let body: Value = serde_json::from_str(body).map_err(|error| format!("{error}: {answer}"))?;
            let is_so = answer.starts_with(status) && body["localEndpoints"] == endpoints;
            if is_so && body["service"]["name"] == "server" { Ok(()) } else { Err(answer) }
        });
    };
    says("HTTP/1.1 200", 1);
    cluster.dhow(&["delete", "pod", "server"]);
    says("HTTP/1.1 503", 0);
    assert!(cluster.stop().success());
}
