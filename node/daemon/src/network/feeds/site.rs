//! Reads the feed of a node that belongs to a site, and applies it to the network tables.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dhow_agent::heartbeat::StoredNodeState;
use dhow_api::feed::{Collection, Mirror, PATH, SCOPES, SHARES, WORKLOADS};
use dhow_client::{Frames, jitter};
use dhow_types::{Backoff, Chain};
use serde_json::value::RawValue;
use tokio::time::{Instant, sleep};

use super::{Feeder, Kind, Origin, Table, Text};
use crate::cluster::feed::{Source, plural_of};
use crate::network::workloads;

/// The delays between attempts to open the feed.
const RETRY: Backoff = Backoff::from_ms(100, 20_000);
/// The delays between requests for a feed while the node has a Site but the control node offers none.
const REFUSED_RETRY: Backoff = Backoff::from_ms(100, 600_000);
/// A feed that has lasted this long is resumed without a growing delay.
const STABLE: Duration = Duration::from_secs(10);
/// The interval of checks for the end of the Pods in namespaces that have left the feed.
const RELEASE_EVERY: Duration = Duration::from_secs(5);

/// Waits until the node has a site, and opens its feed.
pub(super) async fn joined(feeder: &Feeder) -> Frames {
    let mut profile = feeder.site.profile();
    let mut backoff = REFUSED_RETRY;
    loop {
        // `feeder` holds the sender.
        let _has_site = profile.wait_for(Option::is_some).await.is_ok();
        // The first frame is as old as this request. If a watch got ahead of it, the frame would stop a new Pod.
        let source = feeder.feed.pause();
        if let Some(frames) = open(feeder, &Mirror::default()).await {
            return frames;
        }
        feeder.feed.resume(source);
        sleep(jitter(backoff.next_delay())).await;
    }
}

/// Opens or resumes the feed, however long that takes. Returns `None` if the control node has none for this node.
pub(super) async fn open(feeder: &Feeder, mirror: &Mirror) -> Option<Frames> {
    let mut backoff = RETRY;
    let mut is_exact = false;
    let mut has_failed = false;
    let volumes = volumes(feeder).await;
    loop {
        let response = feeder.client.frames(PATH, mirror.request(is_exact, &volumes)).await;
        feeder.last_known.notice(*feeder.client.generation().borrow());
        match response {
            Ok(frames) => return Some(frames),
            Err(err) if err.is(412) && !is_exact => {
                is_exact = true;
                continue;
            }
            // Control nodes of earlier releases refuse the path. A mirror with too many IDs is given up.
            Err(err) if err.is(404) || err.is(403) || err.is(413) => return None,
            // Only the watches tell a deleted node that its Pods are deleted too.
            Err(err) if err.is(409) => {
                if feeder.derived.standing.send_replace(StoredNodeState::Unknown) != StoredNodeState::Unknown {
                    backoff.reset();
                }
                // A node that a restore has lost registers again, and needs its Services meanwhile.
                if feeder.last_known.kept().borrow().pods.is_empty() {
                    return None;
                }
            }
            Err(err) if err.is(400) || err.is(500) => {
                feeder.switch.duties().note_failure("opening the node's feed", Chain(&err));
            }
            Err(err) if std::mem::replace(&mut has_failed, true) => {
                tracing::debug!(err = %Chain(&err), "opening the node's feed failed again");
            }
            Err(err) => tracing::warn!(err = %Chain(&err), "opening the node's feed failed, retrying"),
        }
        sleep(jitter(backoff.next_delay())).await;
    }
}

/// Lists the volumes on the disk. The node must hear of one that it was dropped from while it was offline.
async fn volumes(feeder: &Feeder) -> Vec<String> {
    let root = feeder.layout.local_volumes();
    let dirs = [
        feeder.layout.volume_copies(),
        #[cfg(feature = "replication")]
        feeder.layout.replication_states(),
        root,
    ];
    let list = move || {
        let entries = dirs.iter().flat_map(std::fs::read_dir).flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect::<BTreeSet<_>>()
    };
    let mut handles = dhow_tasks::spawn_blocking(list).await.unwrap_or_default();
    handles.extend(feeder.has_shares.then(|| SHARES.to_owned()));
    handles.into_iter().filter(|handle| !handle.starts_with('.')).collect()
}

/// Follows the feed across reconnects, until the node has no site.
pub(super) async fn follow(feeder: &Feeder, tables: &[Table], mut frames: Frames) {
    tracing::info!("following the feed of this node's site");
    // Nothing watches the policies any more, so no Pod may arrive before the first frame.
    feeder.feed.pause();
    let mut mirror = Mirror::default();
    let mut applied = Applied::default();
    let mut backoff = RETRY;
    let mut kept = feeder.last_known.kept();
    loop {
        let opened = Instant::now();
        let generation = *feeder.client.generation().borrow();
        let mut is_current = false;
        loop {
            let frame = tokio::select! {
                frame = frames.next() => frame,
                () = sleep(RELEASE_EVERY), if is_current && applied.is_holding => {
                    applied.update(feeder, tables, &mirror, generation);
                    continue;
                }
                Ok(()) = kept.changed(), if is_current => {
                    applied.update(feeder, tables, &mirror, generation);
                    continue;
                }
            };
            match frame.map(|frame| frame.map(|frame| mirror.apply(&frame))) {
                Ok(Some(Ok(()))) => applied.update(feeder, tables, &mirror, generation),
                // The mirror is incomplete until the next frame.
                Ok(Some(Err(err))) => break feeder.switch.duties().note_failure("reading the node's feed", err),
                Ok(None) => break,
                Err(err) => break tracing::debug!(err = %Chain(&err), "the node's feed was interrupted"),
            }
            is_current = true;
        }
        if opened.elapsed() > STABLE {
            backoff.reset();
        }
        sleep(jitter(backoff.next_delay())).await;
        match open(feeder, &mirror).await {
            Some(resumed) => frames = resumed,
            None => return tracing::info!("this node has no feed any more, and watches the whole cluster"),
        }
    }
}

/// The state of the feed that the tables have.
#[derive(Default)]
struct Applied {
    collections: BTreeMap<String, Collection>,
    /// True if the tables keep objects of a namespace that has left the feed.
    is_holding: bool,
}

impl Applied {
    fn update(&mut self, feeder: &Feeder, tables: &[Table], mirror: &Mirror, generation: u64) {
        let collections = feeder.last_known.complete(mirror.collections().clone(), generation);
        // A Pod that was deleted by force, or while the node was offline, needs its policies until it has ended.
        let scopes: BTreeSet<&str> = mirror.objects(SCOPES).map(|(name, _)| name.as_str()).collect();
        let pods = feeder.sandboxes.known().into_iter().map(|(_, pod)| pod);
        let pods = pods.chain(feeder.sandboxes.set_up().into_iter().map(|(_, pod, _)| pod));
        let running = pods.filter_map(|pod| pod.metadata.namespace.clone());
        let held: BTreeSet<String> = running.filter(|namespace| !scopes.contains(namespace.as_str())).collect();
        self.is_holding = !held.is_empty();
        for table in tables {
            let plural = plural_of(table.feed.path);
            let before = self.collections.get(plural);
            let now = collections.get(plural);
            let changed = now
                .into_iter()
                .flat_map(|all| all.iter())
                .filter(|(key, json)| before.and_then(|all| all.get(*key)) != Some(*json));
            let changed: Vec<Text> =
                changed.filter_map(|(_, json)| RawValue::from_string(json.to_string()).ok()).collect();
            table.update(feeder, Origin::Feed, &changed, |(namespace, name)| {
                held.contains(if table.feed.kind == Kind::Namespace { name } else { namespace })
                    || now.is_some_and(|now| now.contains_key(&format!("{namespace}/{name}")))
            });
        }
        workloads::follow(&feeder.last_known, self.collections.get(WORKLOADS), mirror.collections().get(WORKLOADS));
        self.collections.clone_from(&collections);
        // Only now, so that a Pod never starts before its policies and Services are known.
        feeder.feed.publish(Source::Feed(collections, generation));
    }
}
