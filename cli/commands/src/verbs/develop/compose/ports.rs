//! Tests the published ports of a project on this machine, before `up` changes anything.
#![expect(clippy::disallowed_methods, reason = "a client's sockets belong to no node")]

use super::stack::{PODS, POLL_INTERVAL, SERVICES, Stack};
use crate::project;
use crate::verbs::develop::run;
use anyhow::{anyhow, bail};
use dhow_cli_core::compose::status::{holds_port, service_of};
use dhow_cli_core::compose::{Plan, PublishedPort, Service};
use serde_json::Value as Tree;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};

/// A node uses another port for a load balancer's port below this one that it cannot open.
const PRIVILEGED_END: u16 = 1024;

/// The number of further tests of a port in use. A node closes a port shortly after `down` has deleted its Service.
const RETRIES: u32 = 10;

/// Refuses the ports that a local cluster cannot open. `is_replaced` tells whether `up` updates or removes a service.
pub(super) async fn check(stack: &Stack, plan: &Plan, is_replaced: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    if plan.services.iter().all(|service| service.published.is_empty())
        || project::local::remoteness(&stack.session).await?.is_some()
    {
        return Ok(());
    }
    let mut nodes = run::addresses(&stack.session).await?;
    // A Service has one family by default.
    if nodes.iter().any(IpAddr::is_ipv4) {
        nodes.retain(IpAddr::is_ipv4);
    }
    let pods = stack.list(PODS).await?;
    let services = stack.list(SERVICES).await?;
    for Service { name, published, .. } in &plan.services {
        for &PublishedPort { published, host_ip, protocol, .. } in published {
            let Some(number) = published.filter(|port| host_ip.is_some() || *port >= PRIVILEGED_END) else { continue };
            let port = format!("port {number}/{}", protocol.to_lowercase());
            let holds = |object: &&Tree| holds_port(object, number, protocol);
            let holder = pods.iter().chain(&services).find(holds).map(service_of);
            // Only an object of the same kind gives up the port before its successor needs it.
            let same_kind = if host_ip.is_some() { &pods } else { &services };
            // The Pod of another service may be replaced only after this one has started.
            let is_in_time =
                |other: &str| host_ip.is_none() || other == name || !plan.defined.iter().any(|it| it == other);
            let is_inherited =
                same_kind.iter().filter(holds).map(service_of).any(|it| is_replaced(it) && is_in_time(it));
            for ip in host_ip.map_or_else(|| nodes.clone(), |ip| vec![ip]) {
                let retries = if holder.is_some() { 0 } else { RETRIES };
                match (bind_error((ip, number).into(), protocol, retries).await, holder) {
                    (Some(ErrorKind::AddrNotAvailable), _) if host_ip.is_some() => bail!(
                        "the service `{name}` cannot publish {port}: this machine does not have the address {ip}\n\
                         hint: change or remove the address in `ports`"
                    ),
                    (Some(ErrorKind::AddrInUse), None) => return Err(in_use(name, &port)),
                    (Some(ErrorKind::AddrInUse), Some(holder)) if !is_inherited => bail!(
                        "the service `{name}` cannot publish {port}: an earlier `up` opened it for `{holder}`\nhint: \
                         run `dhow compose down` first, which keeps the volumes, or pass `--remove-orphans` if that \
                         service was removed"
                    ),
                    _ => {}
                }
            }
        }
    }
    Ok(())
}

/// Returns the error for a port that another program or project has.
pub(super) fn in_use(service: &str, port: &str) -> anyhow::Error {
    anyhow!(
        "the service `{service}` cannot publish {port}: it is in use\nhint: stop the program or the project that has \
         it, or change `ports`"
    )
}

async fn bind_error(at: SocketAddr, protocol: &str, retries: u32) -> Option<ErrorKind> {
    let attempt = || if protocol == "UDP" { UdpSocket::bind(at).err() } else { TcpListener::bind(at).err() };
    for _ in 0..retries {
        if attempt().is_none_or(|err| err.kind() != ErrorKind::AddrInUse) {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    attempt().map(|err| err.kind())
}
