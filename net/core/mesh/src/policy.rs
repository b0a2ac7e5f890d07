//! The parsed form of a NetworkPolicy.

use crate::selector::Selector;
use crate::update::{MeshError, Object, array, number, proto, text, texts};
use dhow_net_types::{Cidr, Proto};
use serde_json::Value;
use std::net::IpAddr;
use std::sync::Arc;

/// What the network needs to know of a NetworkPolicy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicySpec {
    /// `metadata.namespace`.
    pub namespace: Arc<str>,
    /// `metadata.name`.
    pub name: Arc<str>,
    pub(crate) pods: Selector,
    /// What may come in; `None`: the policy says nothing about that.
    pub(crate) ingress: Option<Vec<Arc<Rule>>>,
    /// What may go out; `None`: the policy says nothing about that.
    pub(crate) egress: Option<Vec<Arc<Rule>>>,
    /// Hosts outside that may be reached by their names.
    pub(crate) names: Vec<NamePattern>,
}

/// The annotation of a policy with the names of hosts outside that its pods may reach, apart by commas.
const EGRESS_NAMES: &str = "dhow.dev/egress-names";

/// A name, or all names below one: `api.example.org`, `*.example.org`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NamePattern(String);

impl NamePattern {
    pub(crate) fn matches(&self, name: &str) -> bool {
        let name = name.trim_end_matches('.');
        match self.0.strip_prefix('*') {
            Some(end) => name.len() > end.len() && name.to_ascii_lowercase().ends_with(end),
            None => name.eq_ignore_ascii_case(&self.0),
        }
    }
}

/// Connections that are allowed: those of any of the ports with any of the peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    /// `None`: all ports.
    pub(crate) ports: Option<Vec<PortRule>>,
    /// `None`: all peers.
    pub(crate) peers: Option<Vec<PeerRule>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PortRule {
    pub(crate) proto: Proto,
    pub(crate) number: PortNumber,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PortNumber {
    Range(u16, u16),
    /// A name of a port of the pod that is called.
    Named(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PeerRule {
    Pods {
        /// `None`: those of the policy's own namespace.
        namespaces: Option<Selector>,
        pods: Selector,
    },
    Block(Block),
}

/// A range of addresses with holes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Block {
    range: Cidr,
    except: Vec<Cidr>,
}

impl Block {
    pub(crate) fn contains(&self, ip: IpAddr) -> bool {
        self.range.contains(ip) && !self.except.iter().any(|hole| hole.contains(ip))
    }
}

impl PolicySpec {
    /// From the tree of a NetworkPolicy. A rule that is not understood allows nothing.
    pub(crate) fn of(tree: &Value) -> Result<PolicySpec, MeshError> {
        let object = Object::new("networkpolicy", tree);
        let id = object.id()?;
        let spec = tree.get("spec").unwrap_or(&Value::Null);
        let pods = Selector::of(spec.get("podSelector")).ok_or_else(|| object.fault("spec.podSelector"))?;
        let rules = |field, peers| array(spec, field).map(|rule| Arc::new(Rule::of(rule, peers))).collect::<Vec<_>>();
        let ingress = rules("ingress", "from");
        let egress = rules("egress", "to");
        let types: Vec<&str> = texts(spec, "policyTypes").collect();
        let names = tree.pointer("/metadata/annotations").map_or("", |all| text(all, EGRESS_NAMES)).split(',');
        let names = names.map(|name| name.trim().trim_end_matches('.').to_ascii_lowercase());
        // A star stands for whole labels, and only in front.
        let is_name = |name: &String| {
            !name.is_empty() && name.rfind('*').is_none_or(|_| name.starts_with("*.")) && name.matches('*').count() < 2
        };
        let is_about = |ty, by_default| if types.is_empty() { by_default } else { types.contains(&ty) };
        Ok(PolicySpec {
            namespace: id.namespace,
            name: id.name,
            pods,
            ingress: is_about("Ingress", true).then_some(ingress),
            egress: is_about("Egress", !egress.is_empty()).then_some(egress),
            names: names.filter(is_name).map(NamePattern).collect(),
        })
    }
}

impl Rule {
    fn of(tree: &Value, peers: &str) -> Rule {
        let list = |field| array(tree, field).next().map(|_| array(tree, field));
        Rule {
            // Protocols that no pod speaks are left out: a rule of them alone allows nothing, not everything.
            ports: list("ports").map(|ports| ports.filter_map(PortRule::of).collect()),
            peers: list(peers).map(|peers| peers.filter_map(PeerRule::of).collect()),
        }
    }
}

impl PortRule {
    fn of(tree: &Value) -> Option<PortRule> {
        let number = match tree.get("port") {
            None | Some(Value::Null) => PortNumber::Range(0, u16::MAX),
            Some(Value::String(name)) => PortNumber::Named(name.clone()),
            Some(_) => {
                let first = number(tree, "port")?;
                PortNumber::Range(first, number(tree, "endPort").unwrap_or(first))
            }
        };
        Some(PortRule { proto: proto(tree)?, number })
    }
}

impl PeerRule {
    fn of(tree: &Value) -> Option<PeerRule> {
        if let Some(block) = tree.get("ipBlock") {
            let except = texts(block, "except").map(|range| range.parse().ok()).collect::<Option<_>>()?;
            return Some(PeerRule::Block(Block { range: text(block, "cidr").parse().ok()?, except }));
        }
        let namespaces = tree.get("namespaceSelector");
        let pods = tree.get("podSelector");
        if namespaces.is_none() && pods.is_none() {
            return None;
        }
        let namespaces = match namespaces {
            Some(_) => Some(Selector::of(namespaces)?),
            None => None,
        };
        Some(PeerRule::Pods { namespaces, pods: Selector::of(pods)? })
    }
}
