//! Chooses the Ingress or Service that the local port of `dhow dev` leads to.

use super::name_of;
use super::objects::images_of;
use crate::selector;
use serde_json::Value as Tree;

/// The destination of the local port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The object's namespace, if its manifest names one.
    pub namespace: Option<String>,
    /// The object's name.
    pub name: String,
    /// The object's kind, with the settings of that kind.
    pub kind: Kind,
}

/// The kind of an [`Endpoint`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An Ingress, with the host name that replaces `localhost` in requests.
    Ingress(Option<String>),
    /// A Service, with its port.
    Service(u16, Protocol),
}

/// The unit of forwarding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Each request goes to the current version.
    Http,
    /// Each connection goes to the current version.
    Tcp,
    /// Like `Tcp`, for a program that serves HTTP on its own socket.
    HttpServer,
}

/// Returns the Service `service` if it is given, else the first Ingress, else the first Service with a TCP port.
/// `is_handler` checks whether an image is an HTTP handler.
pub fn choose(objects: &[Tree], service: Option<&str>, is_handler: impl Fn(&str) -> bool) -> Option<Endpoint> {
    let of_kind = |kind: &'static str| objects.iter().filter(move |object| object["kind"] == kind);
    let endpoint = |object: &Tree, kind| Endpoint {
        namespace: object["metadata"]["namespace"].as_str().map(str::to_owned),
        name: name_of(object).to_owned(),
        kind,
    };
    if let Some(ingress) = of_kind("Ingress").next().filter(|_| service.is_none()) {
        let host = ingress["spec"]["rules"][0]["host"].as_str().map(|host| host.replace('*', "dev"));
        return Some(endpoint(ingress, Kind::Ingress(host)));
    }
    of_kind("Service").filter(|object| service.is_none_or(|name| name == name_of(object))).find_map(|object| {
        let selector = selector::of_pods(object)?;
        let mut ports = object["spec"]["ports"].as_array()?.iter();
        let entry = ports.find(|port| port["protocol"] != "UDP")?;
        let port = u16::try_from(entry["port"].as_u64()?).ok()?;
        let pods = objects.iter().map(|it| if it["kind"] == "Pod" { it } else { &it["spec"]["template"] });
        let is_http = pods.filter(|pod| selector.matches_tree(pod)).flat_map(images_of).any(&is_handler);
        let protocol = match entry["appProtocol"].as_str().or(entry["name"].as_str()) {
            _ if is_http => Protocol::Http,
            Some("http") => Protocol::HttpServer,
            _ => Protocol::Tcp,
        };
        Some(endpoint(object, Kind::Service(port, protocol)))
    })
}

/// Returns how to reach an Ingress or a Service, as the cluster has stored it.
pub fn directions(object: &Tree) -> Vec<String> {
    let spec = &object["spec"];
    let name = name_of(object);
    let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
    let point = &object["status"]["loadBalancer"]["ingress"][0];
    let ip = point["ip"].as_str().map(|ip| if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() });
    if object["kind"] == "Ingress" {
        let port = point["ports"][0]["port"].as_u64().unwrap_or(80);
        // Without the port, the node takes the request for a forwarded one, and redirects it to port 443.
        let suffix = if port == 80 { String::new() } else { format!(":{port}") };
        let host =
            spec["rules"][0]["host"].as_str().map(|host| format!("-H 'Host: {host}{suffix}' ")).unwrap_or_default();
        return vec![match ip {
            Some(ip) => format!("ingress/{name}: curl {host}http://{ip}:{port}/"),
            None => format!("ingress/{name}: no address yet; see `dhow get ingress {name} -n {namespace}`"),
        }];
    }
    let ports = spec["ports"].as_array().filter(|_| spec["selector"].is_object()).into_iter().flatten();
    let line = |entry: &Tree| match (&entry["port"], &ip, entry["nodePort"].as_u64()) {
        (port, Some(ip), _) => format!("service/{name}: {ip}:{port}"),
        (_, None, Some(port)) => format!("service/{name}: port {port} of every node"),
        (port, ..) => {
            let local = port.as_u64().map_or(0, |port| if port < 1024 { 8000 + port } else { port });
            format!(
                "service/{name}: {name}.{namespace}.svc:{port} in the cluster; for localhost:{local}, run `dhow \
                 port-forward -n {namespace} service/{name} {local}:{port}`"
            )
        }
    };
    ports.filter(|port| port["protocol"] != "UDP").map(line).collect()
}

/// Checks whether the `Host` of a request is this machine's own name or a loopback address.
pub fn is_local_host(host: &str) -> bool {
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    matches!(name, "localhost" | "127.0.0.1" | "[::1]")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn directions_name_an_address_or_a_command() {
        let point = json!({"ip": "::1", "ports": [{"port": 81}]});
        for (kind, node_port, point, expected) in [
            ("Service", None, None, "`dhow port-forward -n ns service/web 8080:80`"),
            ("Service", Some(30001), None, "port 30001 of every node"),
            ("Service", Some(30001), Some(&point), "[::1]:80"),
            ("Ingress", None, Some(&point), "curl -H 'Host: a.test:81' http://[::1]:81/"),
            ("Ingress", None, None, "`dhow get ingress web -n ns`"),
        ] {
            let lines = directions(&json!({
                "kind": kind,
                "metadata": {"name": "web", "namespace": "ns"},
                "spec": {"selector": {}, "ports": [{"port": 80, "nodePort": node_port}], "rules": [{"host": "a.test"}]},
                "status": {"loadBalancer": {"ingress": [point]}},
            }));
            assert!(lines[0].ends_with(expected), "{lines:?}");
        }
    }

    #[test]
    fn an_ingress_comes_before_the_first_service() {
        let service = |name: &str, protocol: &str| {
            json!({"kind": "Service", "metadata": {"name": name},
                "spec": {"selector": {"app": name}, "ports": [{"name": name, "port": 80, "protocol": protocol}]}})
        };
        let pod = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"image": "handler"}]}});
        let objects = [
            service("dns", "UDP"),
            service("db", "TCP"),
            service("web", "TCP"),
            json!({"kind": "Deployment", "spec": {"template": pod}}),
            json!({"kind": "Ingress", "metadata": {"name": "shop"}, "spec": {"rules": [{"host": "*.shop.test"}]}}),
            service("http", "TCP"),
        ];
        for (objects, service, expected) in [
            (&objects[..], None, Some(("shop", Kind::Ingress(Some("dev.shop.test".to_owned()))))),
            (&objects[..], Some("web"), Some(("web", Kind::Service(80, Protocol::Http)))),
            (&objects[..4], None, Some(("db", Kind::Service(80, Protocol::Tcp)))),
            (&objects[..], Some("http"), Some(("http", Kind::Service(80, Protocol::HttpServer)))),
            (&objects[..], Some("dns"), None),
        ] {
            let found = choose(objects, service, |image| image == "handler");
            assert_eq!(found.map(|it| (it.name, it.kind)), expected.map(|(name, kind)| (name.to_owned(), kind)));
        }
        assert!(["localhost", "127.0.0.1:3000", "[::1]:1"].into_iter().all(is_local_host));
        assert!(!["shop.localhost:3000", "localhost.example"].into_iter().any(is_local_host));
    }
}
