//! Connects to a Service's backend: to a Pod over the connection of its node, and to anything else by address.

use crate::clock::seed;
use crate::streams::Streams;
use crate::streams::port_forward::connect_port;
use dhow_api::{Tree, meta};
use dhow_state::Key;
use std::net::{IpAddr, SocketAddr};
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection, wherever it leads.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}
pub(crate) type Connection = Box<dyn Stream>;

/// Something that takes connections for a Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Backend {
    Pod { node: String, pod: String, port: u16 },
    Address(SocketAddr),
}

/// Connects to one of the ready backends of a port; the error is in words.
pub(crate) async fn connect(streams: &Streams, namespace: &str, name: &str, port: u16) -> Result<Connection, String> {
    let service = streams.store.replica.state().get(&Key::new("services", namespace, name)).cloned();
    let service = service.ok_or_else(|| format!("service \"{name}\" not found"))?.tree();
    if meta::text(&service, "spec.type") == "ExternalName" {
        let host = meta::text(&service, "spec.externalName");
        let socket = dhow_outbound::connect(host, port).await;
        return Ok(Box::new(socket.map_err(|error| format!("dial tcp {host}:{port}: {error}"))?));
    }
    let ports = meta::list(&service, "spec.ports");
    let port_name = ports.iter().find(|known| meta::int(known, "port") == Some(port.into()));
    let port_name = port_name.ok_or_else(|| format!("no service port {port} found for service \"{name}\""))?;
    let mut ready = backends(streams, namespace, name, meta::text(port_name, "name"));
    if ready.is_empty() {
        return Err(format!("no endpoints available for service \"{name}\""));
    }
    let chosen = usize::try_from(seed().map_err(|error| error.message)?).unwrap_or_default() % ready.len();
    match ready.swap_remove(chosen) {
        Backend::Pod { node, pod, port } => Ok(Box::new(connect_port(streams, &node, (namespace, &pod), port).await?)),
        Backend::Address(address) => {
            let socket = dhow_outbound::connect_any(&[address]).await;
            Ok(Box::new(socket.map_err(|error| format!("dial tcp {address}: {error}"))?))
        }
    }
}

/// What takes connections on the port of that name.
pub(crate) fn backends(streams: &Streams, namespace: &str, service: &str, port: &str) -> Vec<Backend> {
    let slices: Vec<Tree> = {
        let state = streams.store.replica.state();
        let slices = state.list("endpointslices.discovery.k8s.io", Some(namespace));
        slices.filter(|slice| slice.index.label(SERVICE_NAME) == Some(service)).map(|slice| slice.tree()).collect()
    };
    slices.iter().flat_map(|slice| ready(slice, port)).collect()
}

/// By which label a slice says whose it is.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

fn ready(slice: &Tree, port: &str) -> Vec<Backend> {
    let port = meta::list(slice, "ports").iter().find(|found| meta::text(found, "name") == port);
    let Some(port) = port.and_then(|port| u16::try_from(port["port"].as_u64()?).ok()) else { return Vec::new() };
    let endpoints = meta::list(slice, "endpoints").iter();
    let ready = endpoints.filter(|endpoint| endpoint["conditions"]["ready"].as_bool() != Some(false));
    let backend = |endpoint: &Tree| {
        if meta::text(endpoint, "targetRef.kind") == "Pod" {
            let node = meta::text(endpoint, "nodeName").to_owned();
            return Some(Backend::Pod { node, pod: meta::text(endpoint, "targetRef.name").to_owned(), port });
        }
        let ip: IpAddr = meta::list(endpoint, "addresses").first()?.as_str()?.parse().ok()?;
        Some(Backend::Address(SocketAddr::new(ip, port)))
    };
    ready.filter_map(backend).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn ready_endpoints_take_connections() {
        let slice = json!({
            "ports": [{"name": "https", "port": 8443}],
            "endpoints": [
                {"addresses": ["10.42.0.2"], "conditions": {"ready": true}, "nodeName": "n1",
                 "targetRef": {"kind": "Pod", "name": "a"}},
                {"addresses": ["10.42.0.3"], "conditions": {"ready": false}, "nodeName": "n1",
                 "targetRef": {"kind": "Pod", "name": "b"}},
                {"addresses": ["192.0.2.1"]},
            ],
        });
        let pod = Backend::Pod { node: "n1".to_owned(), pod: "a".to_owned(), port: 8443 };
        assert_eq!(ready(&slice, "https"), [pod, Backend::Address("192.0.2.1:8443".parse().unwrap())]);
        assert_eq!(ready(&slice, "http"), []);
    }
}
