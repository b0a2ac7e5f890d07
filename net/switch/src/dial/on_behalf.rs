//! Connections that the Ingress proxy makes to hosts that a namespace names: authentication servers and the targets of
//! `ExternalName` Services.
//!
//! The node's own connections pass every network policy. These are judged as those of a Pod of the namespace instead.

use crate::dial::{Dial, Hop, Reached, Target};
use crate::error::NetError;
use crate::pod::{Pod, PodIdentity};
use crate::policy::Contact;
use crate::policy::egress::is_open;
use crate::stream::Stream;
use crate::stream::host_stream::HostStream;
use crate::switch::{Switch, canonical};
use dhow_mesh::{Answer, Direction, Peer, Proto, ServiceId, Workload};
use dhow_types::Uid;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// The only label of that Pod, by which policies can select it. Any Pod could have it, so it grants nothing more.
const LABEL: &str = "dhow.dev/ingress-proxy";

impl Switch {
    /// Returns the target of a Service of type `ExternalName`.
    pub fn external_name(&self, service: &ServiceId) -> Option<String> {
        self.tables().external_name(service)
    }

    /// Connects to a host with the reach of a Pod of a namespace. The namespace's own Pods are always reachable, as they
    /// are for its Ingresses. The node's loopback and link-local addresses never are, even those opened to Pods.
    pub async fn dial_on_behalf(&self, namespace: &str, host: &str, port: u16) -> Result<Stream, NetError> {
        let pod = stand_in(namespace);
        // With the search list, a namespace called `com` could answer for `sso.example.com`.
        let is_relative = host.parse::<IpAddr>().is_ok() || !host.contains('.') || host.ends_with(".svc");
        let name = if is_relative { host.to_owned() } else { format!("{}.", host.trim_end_matches('.')) };
        let known = self.tables().resolve(&name, namespace);
        let ips = match known {
            Answer::Addresses(ips) => ips,
            _ => self.resolve_for(&pod, &name).await?,
        };
        let addrs: Vec<SocketAddr> = ips.into_iter().map(|ip| canonical(SocketAddr::new(ip, port))).collect();
        let attempts = dhow_outbound::in_turn(&addrs).into_iter().map(|to| Box::pin(self.dial_as(&pod, to)));
        let made = dhow_outbound::stagger(attempts, dhow_outbound::HEAD_START).await;
        made.map_err(|errors| errors.last().copied().unwrap_or(NetError::NameNotFound))
    }

    async fn dial_as(&self, pod: &Arc<Pod>, to: SocketAddr) -> Result<Stream, NetError> {
        if !is_open(to.ip()) {
            return Err(NetError::Denied);
        }
        let mut dial = Dial::to(self, Some(pod), to)?;
        loop {
            let hop = dial.next_in_time().await?;
            match self.reach_as(pod, &dial, &hop).await {
                Ok(stream) => {
                    dial.accepted(hop.addr);
                    self.count_stream(&stream, &pod.identity.namespace);
                    return Ok(stream);
                }
                Err(error) => dial.failed(hop.addr, error),
            }
        }
    }

    async fn reach_as(&self, pod: &Pod, dial: &Dial, hop: &Hop) -> Result<Stream, NetError> {
        match hop.target {
            Target::Pod(_) | Target::Node(_) => {
                self.admit_as(pod, hop.addr).await?;
                self.dial_for_client(hop.addr).await
            }
            Target::Outside if is_open(hop.addr.ip()) => {
                let from = SocketAddr::new(self.node_ip(), 0);
                let Reached::Socket(socket, descriptor) = dial.reach(hop, from).await? else {
                    return Err(NetError::Denied);
                };
                socket.set_nodelay(true).map_err(|error| NetError::of_connect(&error))?;
                dhow_outbound::keep_alive(&socket);
                Ok(Stream::host(HostStream::new(socket, self.runtime()).holding(descriptor), from, hop.addr))
            }
            Target::Outside | Target::Dns => Err(NetError::Denied),
        }
    }

    /// Checks the policies of both ends. The node of the called Pod cannot, because it sees this node as the caller.
    async fn admit_as(&self, pod: &Pod, to: SocketAddr) -> Result<(), NetError> {
        if !self.tables().has_policies() {
            return Ok(());
        }
        let own = pod.workload();
        let called = self.caller(to.ip()).await.ok_or(NetError::Denied)?;
        if called.namespace == own.namespace {
            return Ok(());
        }
        self.settle(pod, &Contact::to(to, Proto::Tcp)).await?;
        // An `ipBlock` must see the address of a Pod, not that of the node.
        let caller = Peer { ip: to.ip(), workload: Some(&own) };
        let guard = self.tables().guard(&called, Direction::Ingress);
        if guard.is_none_or(|guard| guard.allows(&caller, Proto::Tcp, to.port())) {
            Ok(())
        } else {
            Err(NetError::Denied)
        }
    }
}

/// A Pod that exists only for decisions. It has no address and is not known to the switch.
fn stand_in(namespace: &str) -> Arc<Pod> {
    let identity = PodIdentity {
        uid: Uid::new(""),
        namespace: namespace.to_owned(),
        name: String::new(),
        ips: IpAddr::from(Ipv4Addr::UNSPECIFIED).into(),
        hostname: String::new(),
        service_account: String::new(),
    };
    let pod = Pod::new(identity, Arc::default(), Arc::default());
    let labels = vec![(LABEL.to_owned(), "true".to_owned())];
    pod.set_workload(Arc::new(Workload { namespace: namespace.to_owned(), labels, ..Workload::default() }));
    Arc::new(pod)
}
