//! One claim, and the order of precedence.

use crate::Frontend;
use dhow_types::Time;
use std::cmp::Ordering;
use std::sync::Arc;

/// The kinds of objects that claim ports, in the order that decides between equal dates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HolderKind {
    Gateway,
    ListenerSet,
    Service,
    Pod,
}

/// The object that makes a claim.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder {
    pub kind: HolderKind,
    pub namespace: Arc<str>,
    pub name: Arc<str>,
}

/// The purpose of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Usage {
    NodePort,
    HealthCheck,
    /// A port of a Service whose load balancer is the nodes.
    LoadBalancer,
    /// A port on the address that a load balancer has assigned to a Service.
    PoolAddress,
    ExternalIp,
    HttpListener,
    TlsListener,
    /// A TCP or UDP listener.
    RawListener,
    HostPort,
}

impl Usage {
    /// Whether the proxy serves it.
    pub fn is_listener(self) -> bool {
        matches!(self, Self::HttpListener | Self::TlsListener | Self::RawListener)
    }

    /// Whether its traffic goes to the endpoints of a Service.
    pub fn is_forwarded(self) -> bool {
        matches!(self, Self::NodePort | Self::LoadBalancer | Self::PoolAddress | Self::ExternalIp)
    }

    /// Whether its number belongs in the range of node ports.
    pub fn is_allocated(self) -> bool {
        matches!(self, Self::NodePort | Self::HealthCheck)
    }
}

/// An object's claim to one port. Claims sort by precedence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub at: Frontend,
    pub usage: Usage,
    pub since: Time,
    pub holder: Arc<Holder>,
    /// The index among the TCP and UDP ports of a Service, or among the listeners of an object.
    pub index: usize,
}

impl Claim {
    /// Whether both can be served on one port. Only host names tell the traffic of two namespaces apart.
    pub fn can_share(&self, other: &Claim) -> bool {
        match self.usage {
            Usage::HttpListener | Usage::TlsListener => self.usage == other.usage,
            Usage::RawListener => self.usage == other.usage && self.holder.namespace == other.holder.namespace,
            _ => self.holder == other.holder,
        }
    }

    /// Whether a controller has assigned the address, which makes it the holder's regardless of dates.
    fn is_assigned(&self) -> bool {
        self.usage == Usage::PoolAddress || (self.usage.is_listener() && self.at.address.is_some())
    }
}

impl Ord for Claim {
    fn cmp(&self, other: &Self) -> Ordering {
        let [own, other] =
            [self, other].map(|one| (!one.is_assigned(), one.since, &one.holder, one.usage, one.at, one.index));
        own.cmp(&other)
    }
}

impl PartialOrd for Claim {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
