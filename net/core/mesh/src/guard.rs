//! Allows or denies the connections of one Pod, using the rules of all policies that select it.
//!
//! Rules are evaluated once per peer workload. After that, a connection costs one lookup.

use crate::policy::{Block, NamePattern, PeerRule, PortNumber, PortRule, Rule};
use crate::workload::{NamedPort, Workload};
use dhow_net_types::Proto;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Workloads whose ports a guard remembers. Beyond it all are worked out anew.
const PEERS_MAX: usize = 4096;
/// The label that every namespace has.
const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";

/// The labels of all namespaces.
pub(crate) type NamespaceLabels = BTreeMap<Arc<str>, Vec<(String, String)>>;

/// Whether a connection comes to a pod or leaves it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    /// It comes.
    Ingress,
    /// It leaves.
    Egress,
}

/// The other end of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Peer<'a> {
    /// Its address.
    pub ip: IpAddr,
    /// What it is, if it is a pod.
    pub workload: Option<&'a Arc<Workload>>,
}

/// The rules for the connections of a pod in one direction. What no rule allows is denied.
#[derive(Debug)]
pub struct Guard {
    direction: Direction,
    pod: Arc<Workload>,
    rules: Vec<Arc<Rule>>,
    names: Vec<NamePattern>,
    namespaces: Arc<NamespaceLabels>,
    /// The ports that are open for everybody.
    open: Ports,
    /// Ranges of addresses, each with the place of its rule.
    blocks: Vec<(Block, usize)>,
    peers: Mutex<BTreeMap<Arc<Workload>, Arc<Ports>>>,
}

impl Guard {
    pub(crate) fn new(
        direction: Direction,
        pod: Arc<Workload>,
        (rules, names): (Vec<Arc<Rule>>, Vec<NamePattern>),
        namespaces: Arc<NamespaceLabels>,
    ) -> Guard {
        let blocks = rules.iter().enumerate().flat_map(|(at, rule)| {
            let blocks = rule.peers.iter().flatten().filter_map(|peer| match peer {
                PeerRule::Block(block) => Some(block.clone()),
                PeerRule::Pods { .. } => None,
            });
            blocks.map(move |block| (block, at))
        });
        let blocks = blocks.collect();
        let named: &[NamedPort] = if direction == Direction::Ingress { &pod.ports } else { &[] };
        let open = Ports::of(rules.iter().filter(|rule| rule.peers.is_none()), named);
        Guard { direction, pod, rules, names, namespaces, open, blocks, peers: Mutex::default() }
    }

    /// Whether a connection is allowed. The port is that of the end that is called.
    pub fn allows(&self, peer: &Peer<'_>, proto: Proto, port: u16) -> bool {
        let is_open = match peer.workload {
            Some(workload) => self.ports_for(workload).contain(proto, port),
            None => self.open.contain(proto, port),
        };
        let named = match (self.direction, peer.workload) {
            (Direction::Ingress, _) => &self.pod.ports[..],
            (Direction::Egress, Some(workload)) => &workload.ports,
            (Direction::Egress, None) => &[],
        };
        is_open
            || self.blocks.iter().any(|(block, rule)| {
                block.contains(peer.ip) && Ports::of([&self.rules[*rule]], named).contain(proto, port)
            })
    }

    /// Whether the pod may reach a host outside by this name, whatever its addresses are.
    pub fn allows_name(&self, name: &str) -> bool {
        self.names.iter().any(|pattern| pattern.matches(name))
    }

    /// The ports that are open for pods like this one, whatever their addresses are.
    fn ports_for(&self, workload: &Arc<Workload>) -> Arc<Ports> {
        let mut peers = self.peers.lock();
        if let Some(ports) = peers.get(workload) {
            return ports.clone();
        }
        let named = if self.direction == Direction::Ingress { &self.pod.ports } else { &workload.ports };
        let rules = self.rules.iter().filter(|rule| {
            rule.peers.as_ref().is_none_or(|peers| peers.iter().any(|peer| self.selects(peer, workload)))
        });
        let ports = Arc::new(Ports::of(rules, named));
        if peers.len() >= PEERS_MAX {
            peers.clear();
        }
        peers.insert(workload.clone(), ports.clone());
        ports
    }

    fn selects(&self, peer: &PeerRule, workload: &Workload) -> bool {
        let PeerRule::Pods { namespaces, pods } = peer else { return false };
        let is_there = match namespaces {
            None => workload.namespace == self.pod.namespace,
            Some(selector) => match self.namespaces.get(workload.namespace.as_str()) {
                Some(labels) => selector.matches(labels),
                // An unknown namespace may have the label that a selector excludes.
                None => {
                    selector.reads_only(NAMESPACE_NAME)
                        && selector.matches(&[(NAMESPACE_NAME.to_owned(), workload.namespace.clone())])
                }
            },
        };
        is_there && pods.matches(&workload.labels)
    }
}

/// Ports of both protocols: ranges in order that do not touch.
#[derive(Debug, Default)]
struct Ports(Vec<(Proto, u16, u16)>);

impl Ports {
    /// What the rules allow, with the names of ports that the called pod has.
    fn of<'a>(rules: impl IntoIterator<Item = &'a Arc<Rule>>, named: &[NamedPort]) -> Ports {
        let mut all = Vec::new();
        for rule in rules {
            match &rule.ports {
                None => all.extend([Proto::Tcp, Proto::Udp].map(|proto| (proto, 0, u16::MAX))),
                Some(ports) => ports.iter().for_each(|port| add(&mut all, port, named)),
            }
        }
        all.sort_unstable();
        all.dedup_by(|next, last| {
            let touches = next.0 == last.0 && next.1 <= last.2.saturating_add(1);
            if touches {
                last.2 = last.2.max(next.2);
            }
            touches
        });
        Ports(all)
    }

    fn contain(&self, proto: Proto, port: u16) -> bool {
        let behind = self.0.partition_point(|(known, first, _)| (*known, *first) <= (proto, port));
        behind.checked_sub(1).is_some_and(|at| self.0[at].0 == proto && port <= self.0[at].2)
    }
}

fn add(all: &mut Vec<(Proto, u16, u16)>, rule: &PortRule, named: &[NamedPort]) {
    match &rule.number {
        PortNumber::Range(first, last) => all.push((rule.proto, *first, *last)),
        PortNumber::Named(name) => {
            let found = named.iter().filter(|port| port.name == *name && port.proto == rule.proto);
            all.extend(found.map(|port| (port.proto, port.port, port.port)));
        }
    }
}

#[cfg(test)]
mod tests;
