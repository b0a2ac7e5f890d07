//! Serves the feeds of nodes that belong to a site. `dhow_gate::feed` decides their content.

use crate::clock::now;
use crate::protocol::body::{RequestBody, read_body};
use crate::protocol::response::{self, ApiResponse};
use crate::store::Store;
use bytes::Bytes;
use dhow_api::feed::{self, Line, Request};
use dhow_api::site;
use dhow_api::status::{ApiError, Reason};
use dhow_gate::User;
use dhow_gate::feed::Catalog;
use dhow_gate::write::View;
use dhow_state::Key;
use dhow_store::{AllWatch, WatchItem};
use dhow_tasks::Shares;
use dhow_types::Revision;
use futures_util::{StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify, watch};

/// The pause between two frames of a feed, in which changes are gathered. They compress better together.
const GATHER: Duration = Duration::from_millis(50);
/// Frames that are compressed at a time. Others wait, so that a fleet that reconnects takes few processors.
const COMPRESSIONS_MAX: usize = 2;
/// The time that a request waits for the catalog to catch up with the store. After it, the node retries.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);
/// The pause before the catalog is rebuilt.
const REBUILD_REST: Duration = Duration::from_secs(1);

/// The state that all feeds share.
pub(crate) struct Feeds {
    store: Arc<Store>,
    /// Signals the first request. A cluster without sites builds no catalog.
    wanted: Notify,
    /// The revision that the catalog has reached; `None` while there is none.
    applied: watch::Sender<Option<Revision>>,
    hub: Arc<Mutex<Hub>>,
    /// Held by the feed that works on the hub or is next to. So the indexer, on which all depend, waits for one at most.
    queue: Mutex<()>,
    compressions: Shares,
    opening: Opening,
}

/// The nodes whose request for a feed is being served. A node has one at a time, so it delays the others by one turn.
#[derive(Default)]
struct Opening(parking_lot::Mutex<BTreeSet<Arc<str>>>);

/// A node's entry in [`Opening`], until it is dropped.
struct Turn<'a>(&'a Opening, Arc<str>);

impl Opening {
    fn enter(&self, node: &Arc<str>) -> Result<Turn<'_>, ApiError> {
        if !self.0.lock().insert(node.clone()) {
            return Err(ApiError::new(
                429,
                Reason::TooManyRequests,
                format!("node `{node}` is already opening a feed"),
            ));
        }
        Ok(Turn(self, node.clone()))
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

#[derive(Default)]
struct Hub {
    catalog: Catalog,
    /// Wakes the feed of each node. Dropping a sender ends its feed, so a node has only one.
    wakes: BTreeMap<Arc<str>, watch::Sender<()>>,
}

impl Feeds {
    pub(crate) fn new(store: Arc<Store>) -> Self {
        let compressions = Shares::new(COMPRESSIONS_MAX);
        let wanted = Notify::new();
        let applied = watch::Sender::new(None);
        Self {
            store,
            wanted,
            applied,
            hub: Arc::default(),
            queue: Mutex::default(),
            compressions,
            opening: Opening::default(),
        }
    }

    /// Works on the hub outside the runtime's threads. Callers take turns in the order of their arrival.
    async fn with_hub<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Hub) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let mut hub = self.hub.clone().lock_owned().await;
        dhow_tasks::spawn_blocking(move || work(&mut hub)).await.map_err(internal)
    }

    /// Does a feed's work on the hub.
    async fn in_turn<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Hub) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let _turn = self.queue.lock().await;
        self.with_hub(work).await
    }

    async fn frame(&self, node: &str, had: Vec<u64>, wanted: Vec<Line>) -> Result<Bytes, ApiError> {
        let turn = self.compressions.wait(node).await;
        let compress = move || {
            let _turn = turn;
            feed::frame(&had, &wanted)
        };
        dhow_tasks::spawn_blocking(compress).await.map_err(internal)?.map_err(internal)
    }

    /// Builds the catalog and keeps it current, until it has missed changes.
    async fn index(&self, mut all: AllWatch) -> Result<(), ApiError> {
        let objects = std::mem::take(&mut all.objects);
        let kinds = self.store.kinds();
        self.with_hub(move |hub| {
            // A panic must leave an empty catalog: a partial one would tell nodes that their Pods are gone.
            *hub = Hub::default();
            let mut catalog = Catalog::default();
            for object in objects.iter().filter(|object| Catalog::uses(&object.key.resource)) {
                catalog.apply(&kinds, None, Some(object));
            }
            hub.catalog = catalog;
        })
        .await?;
        self.applied.send_replace(Some(all.revision));
        while let Some(WatchItem::Changes(mut changes)) = all.next().await {
            let revision = changes.last().map(|change| change.revision);
            changes.retain(|change| Catalog::uses(&change.key.resource));
            if !changes.is_empty() {
                let kinds = self.store.kinds();
                self.with_hub(move |Hub { catalog, wakes }| {
                    changes.iter().for_each(|change| catalog.apply(&kinds, change.old.as_ref(), change.new.as_ref()));
                    for node in catalog.take_affected() {
                        if wakes.get(&node).is_some_and(|wake| wake.send(()).is_err()) {
                            wakes.remove(&node);
                        }
                    }
                })
                .await?;
            }
            self.applied.send_replace(revision);
        }
        Ok(())
    }
}

fn internal(error: impl ToString) -> ApiError {
    ApiError::internal(error.to_string())
}

/// Maintains the catalog from the first request on, until told to stop. A rebuild ends all feeds, and their nodes resume.
pub(crate) async fn follow(feeds: Arc<Feeds>) {
    let indexing = async {
        feeds.wanted.notified().await;
        loop {
            if let Err(error) = feeds.index(feeds.store.replica.watch_all()).await {
                feeds.store.health.note_failure("indexing the objects for the feeds of nodes", &error.message);
            }
            feeds.applied.send_replace(None);
            tokio::time::sleep(REBUILD_REST).await;
        }
    };
    feeds.store.background_stop.or(indexing).await;
}

/// POST `/dhow/v1/feed`. Responds with 404 if the node has no site, 409 if it has no Node, 412 to an outdated digest, and
/// 429 while another request of the node is being served.
pub(crate) async fn open(feeds: &Arc<Feeds>, user: &User, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let node: Arc<str> = user.node().ok_or_else(|| ApiError::bad_request("only a node has a feed"))?.into();
    let malformed = |why: String| ApiError::bad_request(format!("error decoding the request for a feed: {why}"));
    let body = read_body(body).await?;
    let _turn = feeds.opening.enter(&node)?;
    let request: Request = serde_json::from_slice(&body).map_err(|e| malformed(e.to_string()))?;
    let had = request.ids().ok_or_else(|| malformed("`have` must consist of 16-digit hexadecimal IDs".to_owned()))?;
    let store = &feeds.store;
    let outage = store.health.outage.subscribe();
    if let Some(why) = &*outage.borrow() {
        return Err(ApiError::unavailable(why.clone()));
    }
    // A node that comes from another member must not be taken back in time.
    let revision = store.barrier().await?;
    let no_site = || ApiError::new(404, Reason::NotFound, format!("node `{node}` belongs to no site"));
    let stored = store.view().get(&Key::new("nodes", "", node.clone()));
    let stored =
        stored.ok_or_else(|| ApiError::new(409, Reason::Conflict, format!("node `{node}` is not registered")))?;
    let label = stored.index.label(site::LABEL).ok_or_else(no_site)?;
    store.view().get(&Key::new(site::RESOURCE, "", label)).ok_or_else(no_site)?;

    feeds.wanted.notify_one();
    let mut applied = feeds.applied.subscribe();
    let caught_up = async { applied.wait_for(|applied| *applied >= Some(revision)).await.is_ok() };
    let late = |_| ApiError::timeout("the objects for the feeds of nodes are still being indexed", 1);
    tokio::time::timeout(CATCH_UP_MAX, caught_up).await.map_err(late)?;
    let (wake, woken) = watch::channel(());
    let name = node.clone();
    let Request { digest, volumes, .. } = request;
    let subscribe = move |hub: &mut Hub| {
        hub.catalog.hold(&name, volumes);
        hub.wakes.insert(name.clone(), wake);
        hub.catalog.lines(&name, now())
    };
    let lines = feeds.in_turn(subscribe).await?.ok_or_else(no_site)?;
    let sent: Vec<u64> = lines.iter().map(|line| line.id).collect();
    let first = match digest {
        None => feeds.frame(&node, had, lines).await?,
        Some(digest) if digest == feed::digest(sent.iter().copied()) => {
            feeds.frame(&node, Vec::new(), Vec::new()).await?
        }
        Some(_) => return Err(ApiError::new(412, Reason::Unknown, "the digest is outdated")),
    };
    let feed = Feed { feeds: feeds.clone(), node, sent, woken, outage, _counted: store.health.count_watch() };
    let rest = stream::unfold(feed, |mut feed| async move { Some((feed.next().await?, feed)) });
    Ok(response::new(200, "application/octet-stream", response::streamed(stream::iter([first]).chain(rest).map(Ok))))
}

/// One node's open feed. It has no queue: a slow node gets fewer and larger frames.
struct Feed {
    feeds: Arc<Feeds>,
    node: Arc<str>,
    /// The IDs of the lines that the node has.
    sent: Vec<u64>,
    woken: watch::Receiver<()>,
    outage: watch::Receiver<Option<String>>,
    _counted: Arc<()>,
}

impl Feed {
    /// Waits for the next frame. `None` ends the feed.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            let changed = async {
                tokio::time::sleep(GATHER).await;
                self.woken.changed().await
            };
            tokio::select! {
                () = self.feeds.store.stop.stopped() => return None,
                _ = self.outage.changed() => return None,
                changed = changed => changed.ok()?,
            }
            let node = self.node.clone();
            let lines = self.feeds.in_turn(move |hub| hub.catalog.lines(&node, now())).await.ok()??;
            // A rebuilt catalog does not know the node's volumes.
            self.woken.has_changed().ok()?;
            let ids: Vec<u64> = lines.iter().map(|line| line.id).collect();
            if ids != self.sent {
                return self.feeds.frame(&self.node, std::mem::replace(&mut self.sent, ids), lines).await.ok();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_opens_one_feed_at_a_time() {
        let opening = Opening::default();
        let node = Arc::from("a");
        let turn = opening.enter(&node).ok();
        for _ in 0..2 {
            assert!(opening.enter(&node).is_err());
        }
        assert!(opening.enter(&"b".into()).is_ok());
        drop(turn);
        assert!(opening.enter(&node).is_ok());
    }
}
