//! Connects a Pod to a host outside the cluster through the node's HTTP proxy.
//!
//! The rules judge the destination, not the proxy. The proxy resolves names by itself, so where a rule depends on the
//! address, it is given the checked address instead of the name. A name that only the proxy can resolve may lead anywhere,
//! also to the proxy's own machine. Therefore the tunnel is only for TLS in which the host verifies the server's name.

use super::{Reached, join};
use crate::error::NetError;
use crate::pod::{Pod, PodNet, caller_of};
use crate::policy::Contact;
use crate::stream::Stream;
use crate::switch::Switch;
use dhow_mesh::{Proto, Route};
use dhow_outbound::Proxy;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

/// The timeout of the node's resolver. A site with a proxy often has no DNS for public names.
const LOOKUP_MAX: Duration = Duration::from_secs(1);
/// Top-level domains whose names mean something else at the proxy, such as its own machine or its cloud's metadata.
const LOCAL_DOMAINS: [&str; 4] = ["internal", "local", "localdomain", "localhost"];

/// The destination of a tunnel.
struct Destination {
    /// The name or address that the proxy is asked for.
    host: String,
    /// The address by which later policies judge the connection. It is unspecified if only the proxy knows it.
    addr: SocketAddr,
}

impl PodNet {
    /// Opens a tunnel, in which the caller must start TLS and verify `host`. Returns `None` if the host is not one for the
    /// proxy, or the Pod may not reach it.
    pub async fn connect_through(&self, proxy: &Proxy, host: &str, port: u16) -> io::Result<Option<Stream>> {
        let switch = self.switch();
        let pod = &self.pod;
        let version = switch.policy_version();
        let Some(Destination { host: target, addr }) = switch.destination(pod, host, port).await else {
            return Ok(None);
        };
        let descriptor = crate::descriptors::take(&pod.identity.namespace, 1);
        let descriptor = descriptor.ok_or_else(|| io::Error::other(NetError::NoDescriptor))?;
        let socket = proxy.tunnel(&target, port).await?;
        let ip = pod.identity.ips.towards(addr.ip());
        let stream = join(switch, Reached::Socket(socket, descriptor), SocketAddr::new(ip, pod.ephemeral(ip)), addr);
        let stream = caller_of(Some(pod), stream, None, addr).map_err(io::Error::other)?;
        // A policy that came in between did not see this connection.
        let is_denied = version != switch.policy_version()
            && switch.destination(pod, host, port).await.is_none_or(|now| now.host != target);
        Ok((!is_denied).then_some(stream))
    }
}

impl Switch {
    async fn destination(&self, pod: &Pod, host: &str, port: u16) -> Option<Destination> {
        let is_named = self.allows_name(pod, host);
        let (name, ips) = match host.parse::<IpAddr>() {
            Ok(ip) => (None, vec![ip.to_canonical()]),
            Err(_) => {
                let name =
                    self.outside_name(pod, host).filter(|name| is_public(name) && self.may_resolve(pod, host))?;
                let resolver = self.resolver().on_behalf_of(&pod.identity.namespace.as_str().into());
                let found = tokio::time::timeout(LOOKUP_MAX, resolver.addresses_in_domains(&name)).await;
                (Some(name), found.ok().and_then(Result::ok).unwrap_or_default())
            }
        };
        let addrs: Vec<SocketAddr> = ips.iter().map(|ip| SocketAddr::new(*ip, port)).collect();
        let is_outside = |addr: &SocketAddr| {
            crate::policy::egress::is_open(addr.ip())
                && self.check_egress(*addr).is_ok()
                && !self.is_inside(addr.ip())
                && matches!(self.route(Some(pod), *addr, Proto::Tcp), Route::External)
        };
        if !addrs.iter().all(is_outside) {
            return None;
        }
        if is_named {
            pod.name(&ips, self.now());
        }
        let needs_address = self.denies_ranges() || (self.limits_egress(pod) && !is_named);
        match name.filter(|_| !needs_address) {
            Some(host) => {
                Some(Destination { host, addr: addrs.first().copied().unwrap_or((Ipv4Addr::UNSPECIFIED, port).into()) })
            }
            None => {
                let addr = *addrs.iter().find(|addr| self.admit(pod, &Contact::to(**addr, Proto::Tcp)).is_ok())?;
                Some(Destination { host: addr.ip().to_string(), addr })
            }
        }
    }
}

/// Whether a name means the same everywhere. Resolvers read a last label that begins with a digit as an address.
fn is_public(name: &str) -> bool {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let is_global = |top: &str| top.starts_with(|c: char| c.is_ascii_alphabetic()) && !LOCAL_DOMAINS.contains(&top);
    is_plain && name.rsplit_once('.').is_some_and(|(_, top)| is_global(top))
}
