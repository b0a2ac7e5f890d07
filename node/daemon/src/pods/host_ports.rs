//! Opens the host ports of a Pod's containers (`hostPort`).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use dhow_agent::k8s::{Container, Pod};
use dhow_agent::{EventKind, PodEvent, PodRef};
use dhow_mesh::Proto;
use dhow_switch::{HostPort, HostPortEvent, HostPorts, PodNet};
use dhow_tasks::now;
use dhow_types::IpPair;

use crate::events::Recorder;

/// Opens a Pod's host ports on `ips`, until the result is dropped. Without addresses, an Event says why not.
pub(crate) fn open(ips: Option<IpPair>, events: &Recorder, pod: &Pod, net: &PodNet) -> HostPorts {
    let ports = host_ports(pod, ips.unwrap_or(IpAddr::from(Ipv4Addr::UNSPECIFIED).into()));
    if ports.is_empty() {
        return HostPorts::default();
    }
    // Not the creation time: a Pod can wait to be scheduled until another object serves the port.
    let since = pod.status.as_ref().and_then(|status| status.start_time).map_or_else(now, |started| started.0);
    let identity = net.identity();
    let uid = identity.uid.clone();
    let namespace = identity.namespace.clone();
    let name = identity.name.clone();
    let pod = PodRef { uid, namespace, name };
    let events = events.clone();
    let warn = move |reason, message| {
        let kind = EventKind::Warning;
        events.record(PodEvent { pod: pod.clone(), field: String::new(), kind, reason, message, at: now() });
    };
    if ips.is_none() {
        let why =
            "the program that embeds this node opens no ports; see `Builder::close_ports` or `Config::host_port_ip`";
        let HostPort { proto, at, .. } = &ports[0];
        warn("HostPortUnavailable", format!("cannot open hostPort {}/{proto}: {why}", at.port()));
        return HostPorts::default();
    }
    HostPorts::open(net, ports, since, move |HostPort { proto, at, .. }, event| match event {
        HostPortEvent::Moved(to) => {
            let why = "the node's process is not permitted to bind ports below 1024";
            warn("HostPortMoved", format!("hostPort {}/{proto} is open at {to} instead: {why}", at.port()));
        }
        HostPortEvent::Failed(error) => {
            warn("HostPortUnavailable", format!("cannot open hostPort {at}/{proto} on this node yet: {error}"));
        }
    })
}

/// The ports that the pod has as long as it lives, on the addresses of the node if it names none.
fn host_ports(pod: &Pod, node: IpPair) -> Vec<HostPort> {
    let spec = pod.spec.as_ref();
    let stays = |container: &&Container| container.restart_policy.as_deref() == Some("Always");
    let sidecars = spec.iter().flat_map(|spec| spec.init_containers.iter().flatten()).filter(stays);
    let containers = spec.iter().flat_map(|spec| &spec.containers).chain(sidecars);
    let mut found = Vec::new();
    for port in containers.flat_map(|container| container.ports.iter().flatten()) {
        let proto = match port.protocol.as_deref() {
            None | Some("TCP") => Proto::Tcp,
            Some("UDP") => Proto::Udp,
            Some(_) => continue,
        };
        let number = |port: i32| u16::try_from(port).ok().filter(|number| *number != 0);
        let Some((number, target)) = port.host_port.and_then(number).zip(number(port.container_port)) else { continue };
        let ips = match port.host_ip.as_deref().and_then(|ip| ip.parse::<IpAddr>().ok()) {
            // All of both families.
            Some(ip) if ip == Ipv6Addr::UNSPECIFIED => IpPair { first: ip, second: Some(Ipv4Addr::UNSPECIFIED.into()) },
            Some(ip) => ip.into(),
            None => node,
        };
        found.extend(ips.iter().map(|ip| HostPort { proto, at: SocketAddr::new(ip, number), target }));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_has_the_ports_that_it_names() {
        let container =
            |ports: serde_json::Value, policy: &str| json!({"name": "c", "restartPolicy": policy, "ports": ports});
        let pod = serde_json::from_value(json!({"spec": {
            "initContainers": [container(json!([{"containerPort": 1, "hostPort": 1}]), ""),
                container(json!([{"containerPort": 2, "hostPort": 2}]), "Always")],
            "containers": [{"name": "c", "ports": [{"containerPort": 80, "hostPort": 8080}, {"containerPort": 81},
                {"containerPort": 53, "hostPort": 53, "protocol": "UDP", "hostIP": "127.0.0.2"}]}]}}))
        .unwrap();
        let node = IpPair { first: [192, 0, 2, 1].into(), second: Some("fd00::1".parse().unwrap()) };
        let shown: Vec<String> =
            host_ports(&pod, node).iter().map(|port| format!("{}/{} {}", port.at, port.proto, port.target)).collect();
        let both =
            |number: u16, target: u16| ["192.0.2.1", "[fd00::1]"].map(|ip| format!("{ip}:{number}/TCP {target}"));
        assert_eq!(shown, [&both(8080, 80)[..], &["127.0.0.2:53/UDP 53".to_owned()], &both(2, 2)].concat());
    }
}
