//! Updates the state that other parts derive from the objects of the network tables.

use std::net::IpAddr;
use std::sync::Arc;

use dhow_agent::heartbeat::StoredNodeState;
use dhow_api::{Tree, meta};
use dhow_engine::NodeMemory;
use dhow_net_types::{HARDENED_LABEL, HARDENED_NAMESPACE, external_ip_fault, is_hardened};
use dhow_pki::KEY_ANNOTATION;
use dhow_quic::{Roster, SiteMember, SitePeers};
use dhow_types::NodeName;
use tokio::sync::watch;

use super::{Kind, Name, Origin};
use crate::cluster::control_nodes::ControlNodes;
use crate::cluster::register::pod_cidrs;
use crate::cluster::site::Site;
use crate::images::Images;
use crate::logs::Logs;
use crate::network::ingress::selection::Selection;
use crate::network::service_links::ServiceLinks;

/// The consumers of Nodes, Namespaces, Services and EndpointSlices, apart from the switch.
pub(crate) struct Derived {
    /// The state of this node's own Node.
    pub(crate) standing: watch::Sender<StoredNodeState>,
    /// Its annotations; `None` until a control node has sent them.
    pub(crate) annotations: watch::Sender<Option<Tree>>,
    /// Its Pod ranges, joined by commas; `None` until it has any.
    pub(crate) pod_cidrs: watch::Sender<Option<String>>,
    pub(crate) ingress_selection: watch::Sender<Selection>,
    pub(crate) roster: Roster,
    pub(crate) site_peers: SitePeers,
    pub(crate) service_links: ServiceLinks,
    pub(crate) node: NodeName,
    pub(crate) site: Site,
    pub(crate) control: ControlNodes,
    pub(crate) images: Arc<Images>,
    pub(crate) logs: Arc<Logs>,
    pub(crate) memory: Arc<NodeMemory>,
}

impl Derived {
    pub(super) fn put(&self, kind: Kind, origin: Origin, object: &Name, tree: &Tree) {
        let (namespace, name) = object;
        match kind {
            Kind::Service => self.service_links.put(format!("{namespace}/{name}"), tree),
            Kind::Node if name == self.node.as_str() => {
                self.ingress_selection.send_if_modified(|selection| selection.handle_node(tree));
                self.site.handle_node(tree);
                self.site_peers.set_own_site(dhow_api::site::of_node(tree));
                self.pod_cidrs.send_if_modified(|known| std::mem::replace(known, pod_cidrs(tree)) != *known);
                if origin != Origin::Disk {
                    self.standing.send_replace(StoredNodeState::of(tree));
                    let annotations = Some(tree["metadata"]["annotations"].clone());
                    self.annotations.send_if_modified(|known| std::mem::replace(known, annotations) != *known);
                }
            }
            Kind::Namespace => {
                self.ingress_selection.send_if_modified(|selection| selection.handle_namespace(tree));
                self.images.access.put_namespace(tree);
                self.logs.namespaces.put(tree);
                if name == HARDENED_NAMESPACE {
                    let is_hardened = is_hardened(meta::label(tree, HARDENED_LABEL));
                    self.logs.retained.set_hardened(is_hardened);
                    self.memory.allow_results(!is_hardened);
                    let is_remote: fn(IpAddr) -> bool = |ip| external_ip_fault(ip).is_none();
                    self.images.registries.set_address_filter(is_hardened.then_some(is_remote));
                }
            }
            Kind::Slice => self.control.slice(tree),
            Kind::Node => {
                let key = tree["metadata"]["annotations"][KEY_ANNOTATION].as_str();
                self.roster.insert(NodeName::new(name.as_str()), key.map(str::to_owned));
                let member = dhow_api::site::of_node(tree).zip(key);
                let member = member.map(|(site, key)| SiteMember { site: site.to_owned(), key: key.to_owned() });
                self.site_peers.set(NodeName::new(name.as_str()), member);
            }
            Kind::Policy => {}
        }
    }

    pub(super) fn remove(&self, kind: Kind, object: &Name) {
        let (namespace, name) = object;
        match kind {
            Kind::Service => self.service_links.remove(&format!("{namespace}/{name}")),
            Kind::Node if *name == self.node.as_str() => _ = self.standing.send_replace(StoredNodeState::Unknown),
            Kind::Node => {
                self.roster.remove(&NodeName::new(name.as_str()));
                self.site_peers.set(NodeName::new(name.as_str()), None);
            }
            Kind::Namespace => {
                self.images.access.remove_namespace(name);
                self.logs.namespaces.remove(name);
            }
            Kind::Slice => self.control.slice_gone(namespace, name),
            Kind::Policy => {}
        }
    }
}
