//! Tracks the control nodes. The agent keeps a link to each, over which it reaches this node's kubelet API, and gives
//! the API client their addresses for failover.
//!
//! The list comes from the EndpointSlices of the Service `kubernetes`. Until those are known, it consists of the server
//! that the node joined through and the list saved by the last run.

mod dial;
mod link;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dhow_api::Tree;
use dhow_client::Client;
use dhow_files::Access;
use dhow_switch::Switch;
use dhow_tasks::{Duties, Stop, boxed};
use dhow_types::{Chain, NodeName};
use sha2::{Digest, Sha256};
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};

pub(crate) use link::LinkParts;

/// The service whose endpoints are the control nodes.
const SERVICE: (&str, &str) = ("default", "kubernetes");
/// A cluster has a handful of control nodes. What a slice names beyond that is left out: each costs a link.
const SERVERS_MAX: usize = 16;

/// The control node through which this node joined.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct JoinedServer {
    /// Its API.
    pub(crate) url: String,
    /// Where it listens for agents, as `host:port`.
    pub(crate) quic: String,
}

/// What is known of the control nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Known {
    /// Where this node joined: the first one that is tried.
    joined: JoinedServer,
    /// What the last start left.
    remembered: BTreeSet<SocketAddr>,
    /// By slice, the addresses that it names.
    slices: BTreeMap<String, BTreeSet<SocketAddr>>,
}

impl Known {
    /// The members' addresses. What was known stays while the slices name nobody.
    fn members(&self) -> BTreeSet<SocketAddr> {
        let named: BTreeSet<_> = self.slices.values().flatten().copied().take(SERVERS_MAX).collect();
        if named.is_empty() { self.remembered.clone() } else { named }
    }

    /// The members' URLs in an order that differs from node to node, and changes little when members come and go.
    fn ranked(&self, node: &NodeName) -> Vec<String> {
        let rank = |member: SocketAddr| (Sha256::digest(format!("{node} {member}")), format!("https://{member}"));
        self.members().into_iter().map(rank).collect::<BTreeMap<_, _>>().into_values().rev().collect()
    }

    /// All servers, beginning where the node joined. A client fails over to the next one in a circle, so the nodes of a
    /// lost member spread over all others.
    fn urls(&self, node: &NodeName) -> Vec<String> {
        let mut urls = self.ranked(node);
        match urls.iter().position(|url| *url == self.joined.url) {
            Some(at) => urls.rotate_left(at),
            None => urls.insert(0, self.joined.url.clone()),
        }
        urls
    }

    /// The URL of the member that this node should use, so that nodes spread evenly and few move when members change.
    /// `None` if the node joined through a load balancer or a NAT, behind which the members may be unreachable.
    fn preferred(&self, node: &NodeName, resolved: &BTreeSet<SocketAddr>) -> Option<String> {
        let members = self.members();
        self.ranked(node).into_iter().next().filter(|_| members.len() > 1 && !members.is_disjoint(resolved))
    }

    /// Returns true if a link's address may lead to any of several members, as a load balancer's does.
    fn is_shared(&self, control: &str) -> bool {
        let members = self.members();
        members.len() > 1 && !control.parse().is_ok_and(|address| members.contains(&address))
    }

    /// Whom to keep a link to. Where the node joined is one of the members under another name, unless none of them can
    /// be reached by the addresses that they give.
    fn links(&self, resolved: &BTreeSet<SocketAddr>) -> BTreeSet<String> {
        let members = self.members();
        let mut links: BTreeSet<String> = members.iter().map(SocketAddr::to_string).collect();
        if members.is_disjoint(resolved) {
            links.insert(self.joined.quic.clone());
        }
        links
    }
}

/// The control nodes. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ControlNodes {
    node: NodeName,
    known: watch::Sender<Known>,
    /// How many links are up.
    links: watch::Sender<usize>,
    /// The ID of the CA bundle that they announce.
    ca_bundle: watch::Sender<Option<String>>,
    /// Signals that the API server in use may have failed.
    suspicion: Arc<Notify>,
    /// Signals that a control node was lost or has returned, which ends the long delays between dials.
    members_changed: watch::Sender<()>,
}

impl ControlNodes {
    /// Those of the last start, and where the node joined.
    pub(crate) fn new(node: NodeName, joined: JoinedServer, file: &Path) -> Self {
        let remembered = remembered(file);
        let known = watch::Sender::new(Known { joined, remembered, slices: BTreeMap::new() });
        let (links, ca_bundle, suspicion, members_changed) = Default::default();
        Self { node, known, links, ca_bundle, suspicion, members_changed }
    }

    /// Their addresses for an API client, as URLs, the first one to be tried first.
    pub(crate) fn urls(&self) -> Vec<String> {
        self.known.borrow().urls(&self.node)
    }

    /// The URL of the control node that this node should use, if it has a choice.
    pub(crate) async fn preferred(&self, node: &NodeName) -> Option<String> {
        let known = self.known.borrow().clone();
        if known.members().len() < 2 {
            return None;
        }
        known.preferred(node, &resolve(&known.joined.quic).await)
    }

    /// Has the API server in use checked, and missing links dialed.
    pub(crate) fn request_check(&self) {
        self.suspicion.notify_one();
        self.members_changed.send_replace(());
    }

    /// Waits for [`ControlNodes::request_check`].
    pub(crate) async fn check_requested(&self) {
        self.suspicion.notified().await;
    }

    /// How many of them have a link to this node.
    pub(crate) fn links(&self) -> watch::Receiver<usize> {
        self.links.subscribe()
    }

    /// The ID of the CA bundle that they announce. `None` until the CA is first renewed or rotated.
    pub(crate) fn ca_bundle(&self) -> watch::Receiver<Option<String>> {
        self.ca_bundle.subscribe()
    }

    /// An EndpointSlice is there or has changed.
    pub(crate) fn slice(&self, slice: &Tree) {
        if let Some((name, addresses)) = of_slice(slice) {
            if name == SERVICE.1 {
                let id = slice["metadata"]["annotations"][dhow_pki::BUNDLE_ANNOTATION].as_str().map(str::to_owned);
                self.ca_bundle.send_if_modified(|known| std::mem::replace(known, id) != *known);
            }
            self.known.send_if_modified(|known| {
                let before = known.slices.insert(name, addresses.clone());
                before.as_ref() != Some(&addresses)
            });
        }
    }

    /// An EndpointSlice is gone. The last list stays until there is another one.
    pub(crate) fn slice_gone(&self, namespace: &str, name: &str) {
        if namespace == SERVICE.0 {
            self.known.send_if_modified(|known| {
                let last = known.slices.len() == 1;
                !last && known.slices.remove(name).is_some()
            });
        }
    }

    /// Tells the client of every change, and the disk.
    pub(crate) async fn publish(self, client: Client, file: PathBuf, duties: Duties, stop: Stop) {
        let mut known = self.known.subscribe();
        let saving = format!("saving the list of control nodes in `{}`", file.display());
        loop {
            tokio::select! {
                Some(Ok(())) = stop.or(known.changed()) => {}
                Some(()) = stop.or(duties.until_retry(&saving)) => {}
                else => return,
            }
            let now = known.borrow_and_update().clone();
            let applied = client.set_servers(&now.urls(&self.node));
            duties.report("using the control nodes' addresses", applied.map_err(|err| Chain(&err).to_string()));
            let members = now.members();
            let text: String = members.iter().map(|addr| format!("{addr}\n")).collect();
            tracing::info!(?members, "control nodes changed");
            let saved = dhow_files::mirrored::write(&file, text.as_bytes(), Access::Private);
            duties.report(&saving, saved);
        }
    }

    /// Keeps Services, Gateways and Pods off their ports, which a stopped control node on this machine needs again.
    pub(crate) fn reserve_ports(&self, switch: &Switch) {
        let known = self.known.borrow().clone();
        let is_local = |at: &SocketAddr| dhow_outbound::udp_socket(at.ip()).is_ok();
        let mut ports: Vec<(u16, bool)> = known.members().iter().map(|at| (at.port(), is_local(at))).collect();
        let joined = &known.joined.quic;
        let is_here = joined.parse().is_ok_and(|at| is_local(&at));
        ports.extend(joined.rsplit_once(':').and_then(|(_, port)| Some((port.parse().ok()?, is_here))));
        switch.change_claims(|claims| claims.reserve_control_ports(ports));
    }

    /// Keeps a link to each of them, until told to stop.
    pub(crate) async fn keep_links(self, links: LinkParts, stop: Stop) {
        let mut known = self.known.subscribe();
        let mut tasks = JoinSet::new();
        tasks.spawn(boxed(links.clone().report_duplicates()));
        tasks.spawn(boxed(super::reconnects::report(
            links.client.connections(),
            links.site.profile(),
            links.faults.clone(),
        )));
        let mut kept: BTreeMap<String, AbortHandle> = BTreeMap::new();
        loop {
            let now = known.borrow_and_update().clone();
            self.reserve_ports(&links.switch);
            links.switch.set_control_nodes(now.members().into_iter().collect());
            let Some(resolved) = stop.or(resolve(&now.joined.quic)).await else { break };
            let wanted = now.links(&resolved);
            kept.retain(|control, task| {
                let keep = wanted.contains(control);
                if !keep {
                    tracing::info!(control, "control node was removed");
                    task.abort();
                }
                keep
            });
            for control in wanted {
                let link = links.clone().stay_connected(control.clone(), self.clone());
                kept.entry(control).or_insert_with(|| tasks.spawn(boxed(link)));
            }
            while tasks.try_join_next().is_some() {}
            if !matches!(stop.or(known.changed()).await, Some(Ok(()))) {
                break;
            }
        }
        tasks.shutdown().await;
    }
}

/// The name of a slice of the service, and the addresses that it names.
fn of_slice(slice: &Tree) -> Option<(String, BTreeSet<SocketAddr>)> {
    let text = |path: &str| slice.pointer(path).and_then(Tree::as_str);
    let labels = slice.pointer("/metadata/labels")?;
    let service = labels.get("kubernetes.io/service-name").and_then(Tree::as_str)?;
    if (text("/metadata/namespace")?, service) != SERVICE {
        return None;
    }
    let list = |field: &str| slice.get(field).and_then(Tree::as_array).into_iter().flatten();
    let port = list("ports").find_map(|port| u16::try_from(port.get("port")?.as_u64()?).ok())?;
    // One that is not ready may be a moment later; a link to it is tried again and again anyway.
    let addresses = list("endpoints").flat_map(|endpoint| endpoint.get("addresses").and_then(Tree::as_array));
    let ips = addresses.flatten().filter_map(|ip| ip.as_str()?.parse::<IpAddr>().ok());
    Some((text("/metadata/name")?.to_owned(), ips.map(|ip| SocketAddr::new(ip, port)).collect()))
}

fn remembered(file: &Path) -> BTreeSet<SocketAddr> {
    match dhow_files::mirrored::read_text(file) {
        Ok(text) => text.lines().filter_map(|line| line.trim().parse().ok()).take(SERVERS_MAX).collect(),
        Err(err) => {
            if err.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %file.display(), %err, "reading the list of control nodes failed");
            }
            BTreeSet::new()
        }
    }
}

/// The addresses of `host:port`; none if they cannot be found out.
async fn resolve(authority: &str) -> BTreeSet<SocketAddr> {
    crate::address::addresses_of(authority).await.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn slice(name: &str, ips: &[&str]) -> Tree {
        let endpoints: Vec<_> = ips.iter().map(|ip| json!({"addresses": [ip]})).collect();
        json!({
            "metadata": {"namespace": "default", "name": name, "labels": {"kubernetes.io/service-name": "kubernetes"}},
            "ports": [{"name": "https", "port": 6443}], "endpoints": endpoints,
        })
    }

    fn joined() -> JoinedServer {
        JoinedServer { url: "https://dhow.example:6443".to_owned(), quic: "dhow.example:6443".to_owned() }
    }

    fn set(addresses: &[&str]) -> BTreeSet<SocketAddr> {
        addresses.iter().map(|addr| addr.parse().unwrap()).collect()
    }

    #[test]
    fn only_slices_of_the_apis_own_service_count() {
        let (name, found) = of_slice(&slice("kubernetes", &["192.0.2.1", "::1", "?"])).unwrap();
        assert_eq!((name.as_str(), found), ("kubernetes", set(&["192.0.2.1:6443", "[::1]:6443"])));
        for (path, value) in [
            ("/metadata/namespace", json!("other")),
            ("/metadata/labels", json!({"kubernetes.io/service-name": "web"})),
            ("/ports", json!([])),
        ] {
            let mut tree = slice("kubernetes", &["192.0.2.1"]);
            *tree.pointer_mut(path).unwrap() = value;
            assert_eq!(of_slice(&tree), None, "{path}");
        }
    }

    #[test]
    fn members_come_and_go_and_the_last_list_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("servers");
        std::fs::write(&file, "192.0.2.8:6443\nnonsense\n").unwrap();
        let nodes = ControlNodes::new(NodeName::new("n3"), joined(), &file);
        assert_eq!(nodes.urls(), ["https://dhow.example:6443", "https://192.0.2.8:6443"]);
        nodes.slice(&slice("a", &["192.0.2.1"]));
        nodes.slice(&slice("b", &["192.0.2.2"]));
        let expected = ["https://dhow.example:6443", "https://192.0.2.1:6443", "https://192.0.2.2:6443"];
        assert_eq!(nodes.urls(), expected);
        nodes.slice_gone("default", "a");
        nodes.slice_gone("default", "b");
        nodes.slice_gone("other", "b");
        assert_eq!(nodes.urls()[1..], ["https://192.0.2.2:6443"]);
    }

    #[test]
    fn nodes_spread_over_the_members_unless_they_joined_through_another_address() {
        let mut known = Known { joined: joined(), ..Known::default() };
        known.slices.insert("a".to_owned(), set(&["192.0.2.1:6443", "192.0.2.2:6443", "192.0.2.3:6443"]));
        let mut counts: BTreeMap<Option<String>, usize> = BTreeMap::new();
        for number in 0..300 {
            let node = NodeName::new(format!("n{number}"));
            *counts.entry(known.preferred(&node, &set(&["192.0.2.1:6443"]))).or_default() += 1;
            assert_eq!(known.preferred(&node, &set(&["203.0.113.1:6443"])), None);
        }
        assert!(counts.len() == 3 && counts.values().all(|count| *count > 70), "{counts:?}");
    }

    #[test]
    fn the_nodes_of_a_lost_member_spread_over_the_others() {
        let members = set(&["192.0.2.1:6443", "192.0.2.2:6443", "192.0.2.3:6443"]);
        for url in ["https://dhow.example:6443", "https://192.0.2.1:6443"] {
            let joined = JoinedServer { url: url.to_owned(), ..joined() };
            let known = Known { joined, remembered: members.clone(), ..Known::default() };
            let mut moves: BTreeMap<(String, String), usize> = BTreeMap::new();
            for node in (0..300).map(|number| NodeName::new(format!("n{number}"))) {
                let urls = known.urls(&node);
                let from = known.preferred(&node, &members).unwrap();
                let next = urls.iter().position(|url| *url == from).unwrap() + 1;
                *moves.entry((from, urls[next % urls.len()].clone())).or_default() += 1;
            }
            assert!(moves.len() == 6 && moves.values().all(|count| *count > 30), "{moves:?}");
        }
    }

    #[test]
    fn a_link_goes_to_each_member_once() {
        let mut known = Known { joined: joined(), ..Known::default() };
        let links = |known: &Known, resolved: &[&str]| known.links(&set(resolved)).into_iter().collect::<Vec<_>>();
        assert_eq!(links(&known, &["192.0.2.1:6443"]), ["dhow.example:6443"]);
        assert!(!known.is_shared("dhow.example:6443"));
        known.slices.insert("a".to_owned(), set(&["192.0.2.1:6443", "192.0.2.2:6443"]));
        assert_eq!(links(&known, &["192.0.2.1:6443"]), ["192.0.2.1:6443", "192.0.2.2:6443"]);
        // Behind an address translation, or when the name leads nowhere.
        assert_eq!(links(&known, &["203.0.113.1:6443"]).len(), 3);
        assert!(known.is_shared("dhow.example:6443") && !known.is_shared("192.0.2.1:6443"));
        let many: Vec<_> = (1..=40).map(|n| format!("192.0.2.{n}:6443")).collect();
        let many: Vec<_> = many.iter().map(String::as_str).collect();
        known.slices.insert("a".to_owned(), set(&many));
        assert_eq!(links(&known, &["192.0.2.1:6443"]).len(), SERVERS_MAX);
    }
}
