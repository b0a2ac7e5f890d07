//! Keeps the endpoints in the tables true to this node's Pods, and to the reports of the other nodes of its Site.
//!
//! An online node reports only changes, and only on links that exist, because the control plane can give up on it before
//! it notices an outage. Reports are repeated while it is disconnected or contradicts a slice.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dhow_agent::readiness::{self, View};
use dhow_api::{Tree, meta};
use dhow_mesh::Update;
use dhow_quic::Fabric;
use dhow_types::NodeName;
use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{Feeder, Kind, SERVICE_NAME};

/// The interval of repeated reports.
const REPORT_EVERY: Duration = Duration::from_secs(3);
/// The shortest pause between two rounds of reports or corrections.
const REST: Duration = Duration::from_millis(50);
/// A peer's report counts while it has a link to this node, and at least this long.
const REPORT_LIFE: Duration = Duration::from_secs(30);
/// The peers that a node reports to, each on a link of its own. For the others, the slices decide.
const PEERS_MAX: usize = 128;
/// The addresses in a report, which then fits the stream's limit. For the others, the slices decide.
const ADDRESSES_MAX: usize = 2_000;

/// The last report of each peer, with its time of arrival.
type Reports = watch::Sender<BTreeMap<String, (Instant, View)>>;

pub(crate) struct Readiness {
    fabric: Fabric,
    reports: Reports,
    /// The keys of the saved slices that are corrected, or that list a Pod of this node as not ready.
    disputed: Mutex<BTreeSet<String>>,
    /// Set while a slice in the tables may differ from the saved one.
    is_correcting: AtomicBool,
}

impl Readiness {
    pub(crate) fn new(fabric: Fabric) -> Self {
        Self { fabric, reports: Reports::default(), disputed: Mutex::default(), is_correcting: AtomicBool::new(false) }
    }
}

/// Returns a slice as the tables should have it. Other objects are unchanged.
pub(super) fn corrected<'a>(feeder: &Feeder, slice: &'a Tree) -> Cow<'a, Tree> {
    let this = feeder.node.as_str();
    let namespace = meta::namespace(slice);
    let own = feeder.last_known.ready.borrow();
    let reports = feeder.readiness.reports.borrow();
    let view_of = |node: &str| if node == this { Some(&*own) } else { reports.get(node).map(|(_, view)| view) };
    let publishes_all = || {
        let name = meta::label(slice, SERVICE_NAME).unwrap_or_default();
        let service = feeder.last_known.object::<Tree>(&format!("{}{namespace}/{name}", Kind::Service.kept_as()));
        service.is_some_and(|service| meta::truth(&service, "spec.publishNotReadyAddresses"))
    };
    // Online, the slice may be ahead of the views.
    let may_withdraw = || feeder.last_known.is_disconnected() && !publishes_all();
    let result = readiness::correct(slice, view_of, may_withdraw);
    let is_doubted = |one: &Tree| one["nodeName"] == this && one["conditions"]["ready"] == false;
    let is_corrected = matches!(result, Cow::Owned(_));
    feeder.readiness.is_correcting.fetch_or(is_corrected, Ordering::Relaxed);
    if is_corrected || meta::list(slice, "endpoints").iter().any(is_doubted) {
        feeder.readiness.disputed.lock().insert(format!("{}{namespace}/{}", Kind::Slice.kept_as(), meta::name(slice)));
    }
    result
}

/// Never returns.
pub(super) async fn follow(feeder: &Feeder) {
    let reports = feeder.readiness.reports.clone();
    let own = feeder.last_known.ready.subscribe();
    feeder.readiness.fabric.accept_readiness(move |node, report| {
        record(&reports, &node, report);
        encode(&own.borrow())
    });
    join(correct_tables(feeder), report(feeder)).await;
}

/// Applies saved slices again whenever a view changes.
async fn correct_tables(feeder: &Feeder) {
    let saved = &feeder.last_known;
    let Readiness { fabric, reports, disputed, is_correcting } = &feeder.readiness;
    let mut own = saved.ready.subscribe();
    let mut peers = reports.subscribe();
    let mut contact = saved.contact();
    loop {
        let has_reports = !reports.borrow().is_empty();
        let is_changed = tokio::select! {
            _ = own.changed() => true,
            _ = peers.changed() => true,
            _ = contact.changed() => true,
            () = sleep(REPORT_EVERY), if has_reports => is_correcting.load(Ordering::Relaxed),
        };
        if has_reports {
            expire(reports, &fabric.site_peers().names(), |node| fabric.paths().borrow().contains_key(node));
        }
        if !is_changed {
            continue;
        }
        is_correcting.store(false, Ordering::Relaxed);
        let mut keys = std::mem::take(&mut *disputed.lock());
        if saved.is_disconnected() || !reports.borrow().is_empty() {
            keys = saved.confirmed_keys(Kind::Slice.kept_as());
        }
        for slice in keys.iter().filter_map(|key| saved.object::<Tree>(key)) {
            if let Ok(update) = Update::slice(&corrected(feeder, &slice)) {
                feeder.switch.apply(update);
            }
        }
        sleep(REST).await;
    }
}

/// Exchanges reports with the Site's other nodes.
async fn report(feeder: &Feeder) {
    let saved = &feeder.last_known;
    let Readiness { fabric, reports, is_correcting, .. } = &feeder.readiness;
    let mut own = saved.ready.subscribe();
    let mut paths = fabric.paths();
    let mut contact = saved.contact();
    let mut is_due = true;
    loop {
        let mut peers = fabric.site_peers().names();
        peers.retain(|node| saved.is_disconnected() || paths.borrow().contains_key(node));
        let has_peers = !peers.is_empty();
        if is_due && has_peers {
            let report = encode(&own.borrow_and_update());
            let report = report.as_slice();
            let exchange = |node: NodeName| async move {
                if let Some(answer) = fabric.exchange_readiness(&node, report).await {
                    record(reports, &node, &answer);
                }
            };
            let exchanges: Vec<_> = peers.into_iter().take(PEERS_MAX).map(exchange).collect();
            join(join_all(exchanges), sleep(REST)).await;
        }
        is_due = tokio::select! {
            _ = own.changed() => true,
            _ = paths.changed() => true,
            _ = contact.changed() => true,
            () = sleep(REPORT_EVERY), if has_peers || saved.is_disconnected() => {
                saved.is_disconnected() || is_correcting.load(Ordering::Relaxed)
            }
        };
    }
}

/// Removes the reports that nobody would update. A node that has left the Site may keep its link, but sends no more.
fn expire(reports: &Reports, peers: &[NodeName], is_linked: impl Fn(&NodeName) -> bool) {
    reports.send_if_modified(|all| {
        let before = all.len();
        all.retain(|node, (arrived, _)| {
            let node = NodeName::new(node.as_str());
            peers.contains(&node) && (arrived.elapsed() < REPORT_LIFE || is_linked(&node))
        });
        all.len() < before
    });
}

fn encode(view: &View) -> Vec<u8> {
    let first: BTreeMap<_, _> = view.iter().take(ADDRESSES_MAX).collect();
    serde_json::to_vec(&first).expect("addresses are serializable as keys")
}

fn record(reports: &Reports, node: &NodeName, report: &[u8]) {
    let Some(view) = str::from_utf8(report).ok().and_then(|text| serde_json::from_str::<View>(text).ok()) else {
        return tracing::debug!(%node, "ignoring a malformed readiness report");
    };
    reports.send_if_modified(|all| {
        let is_news = all.get(node.as_str()).is_none_or(|(_, known)| *known != view);
        all.insert(node.as_str().to_owned(), (Instant::now(), view));
        is_news
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_report_ends_when_its_sender_leaves_the_site_or_stays_away() {
        let reports = Reports::default();
        let nodes = ["away", "linked", "moved"].map(NodeName::new);
        for node in &nodes {
            record(&reports, node, b"{}");
        }
        for expected in [&["away", "linked"][..], &["linked"]] {
            expire(&reports, &nodes[..2], |node| node.as_str() != "away");
            let left: Vec<String> = reports.borrow().keys().cloned().collect();
            assert_eq!(left, expected);
            sleep(REPORT_LIFE).await;
        }
    }
}
