//! Reads the claims of a Service.

use super::{Claim, Dates, Holder, HolderKind, Usage, items, number};
use crate::{EXTERNAL_PORTS_MAX, Frontend, LOAD_BALANCER_CLASS, PROXY_NAME_LABEL, Proto, external_ip_fault};
use serde_json::Value;
use std::net::IpAddr;
use std::sync::Arc;

/// Everything that nodes serve for a Service, apart from its cluster addresses. Leaves out the external IPs that
/// admission refuses, which an earlier release may have stored.
pub fn service_claims(tree: &Value) -> Vec<Claim> {
    let metadata = &tree["metadata"];
    let spec = &tree["spec"];
    let class = text(&spec["loadBalancerClass"]);
    let is_balanced = spec["type"] == "LoadBalancer" && matches!(class, "" | LOAD_BALANCER_CLASS);
    // The other entries are the nodes' addresses.
    let pooled = items(&tree["status"]["loadBalancer"]["ingress"]).filter(|point| point["ipMode"] == "VIP");
    let pooled = pooled.filter_map(|point| address(&point["ip"])).map(|ip| (Usage::PoolAddress, Some(ip)));
    let chosen = items(&spec["externalIPs"]).filter_map(address).filter(|ip| external_ip_fault(*ip).is_none());
    let chosen = chosen.take(EXTERNAL_PORTS_MAX / items(&spec["ports"]).count().max(1));
    let mut addresses: Vec<_> = pooled.chain(chosen.map(|ip| (Usage::ExternalIp, Some(ip)))).collect();
    addresses.extend(is_balanced.then_some((Usage::LoadBalancer, None)));

    let health = number(&spec["healthCheckNodePort"]);
    let mut wanted = Vec::from_iter(health.map(|port| (Usage::HealthCheck, Frontend::tcp(port), 0)));
    let ports = items(&spec["ports"]).filter_map(|entry| Some((entry, Proto::parse(text(&entry["protocol"]))?)));
    for (index, (entry, proto)) in ports.enumerate() {
        let want = |usage, address, port| Some((usage, Frontend { address, port: number(port)?, proto }, index));
        wanted.extend(want(Usage::NodePort, None, &entry["nodePort"]));
        wanted.extend(addresses.iter().filter_map(|(usage, address)| want(*usage, *address, &entry["port"])));
    }
    if wanted.is_empty() || metadata["labels"].get(PROXY_NAME_LABEL).is_some() {
        return Vec::new();
    }
    let namespace = text(&metadata["namespace"]).into();
    let name = text(&metadata["name"]).into();
    let holder = Arc::new(Holder { kind: HolderKind::Service, namespace, name });
    let dates = Dates::read(tree);
    let claim = |(usage, at, index)| Claim { at, usage, since: dates.since(usage, at), holder: holder.clone(), index };
    wanted.into_iter().map(claim).collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("")
}

fn address(value: &Value) -> Option<IpAddr> {
    text(value).parse().ok().map(|ip: IpAddr| ip.to_canonical())
}
