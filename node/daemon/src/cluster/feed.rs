//! Watches that follow the node's feed if it belongs to a site, and the API server's own watches otherwise.
//!
//! `network::feeds` reads the feed, and publishes each state here after the network tables have taken it in.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use dhow_api::Tree;
use dhow_api::feed::Collection;
use dhow_client::{Client, Event, Watcher};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

/// The origin of the node's objects.
#[derive(Clone, Default)]
pub(crate) enum Source {
    /// No control node has answered yet, or the feed is about to replace the watches.
    #[default]
    Unknown,
    /// The node has no site.
    Watches,
    /// The content of the feed, by resource, and the generation of the cluster that has sent it.
    Feed(BTreeMap<String, Collection>, u64),
}

/// Creates watches of cluster-wide collections.
#[derive(Clone)]
pub(crate) struct Feed {
    client: Client,
    source: watch::Sender<Source>,
}

impl Feed {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, source: watch::Sender::default() }
    }

    pub(crate) fn publish(&self, source: Source) {
        self.source.send_replace(source);
    }

    /// Holds back all events, and returns the source that [`Self::resume`] restores.
    pub(crate) fn pause(&self) -> Source {
        self.source.send_replace(Source::Unknown)
    }

    /// Ends a pause, unless a newer source has been published.
    pub(crate) fn resume(&self, before: Source) {
        self.source.send_modify(|source| {
            if matches!(source, Source::Unknown) {
                *source = before;
            }
        });
    }

    /// Like [`Client::watch`].
    pub(crate) fn watch(&self, path: &str) -> Watch<Tree> {
        self.watch_as(path, |tree| tree["metadata"]["resourceVersion"].as_str())
    }

    /// Like [`Client::watch_as`]. The feed ignores the selectors of `path`.
    pub(crate) fn watch_as<T>(&self, path: &str, revision_of: fn(&T) -> Option<&str>) -> Watch<T> {
        let feed = self.clone();
        let source = self.source.subscribe();
        let path = path.to_owned();
        Watch { feed, source, path, revision_of, page: None, watcher: None, shown: None, ready: VecDeque::new() }
    }
}

/// The events of one collection. It restarts with a whole list when the source or the generation changes.
pub(crate) struct Watch<T> {
    feed: Feed,
    source: watch::Receiver<Source>,
    path: String,
    revision_of: fn(&T) -> Option<&str>,
    page: Option<usize>,
    watcher: Option<Watcher<T>>,
    /// The state of the feed that the events so far have led to.
    shown: Option<(Collection, u64)>,
    ready: VecDeque<Event<T>>,
}

impl<T: DeserializeOwned> Watch<T> {
    /// Like [`Watcher::paged`].
    pub(crate) fn paged(self, objects: usize) -> Self {
        Self { page: Some(objects), ..self }
    }

    /// Like [`Watcher::next`].
    pub(crate) async fn next(&mut self) -> Event<T> {
        loop {
            if let Some(event) = self.advance(false).await {
                return event;
            }
        }
    }

    /// Like [`Watcher::next_if_served`]. In the feed, a resource that is not served is empty.
    pub(crate) async fn next_if_served(&mut self) -> Option<Event<T>> {
        self.advance(true).await
    }

    async fn advance(&mut self, if_served: bool) -> Option<Event<T>> {
        loop {
            let source = self.source.borrow_and_update().clone();
            match source {
                _ if !self.ready.is_empty() => {}
                Source::Unknown => {}
                Source::Feed(mut collections, generation) => {
                    self.watcher = None;
                    let now = collections.remove(plural_of(&self.path)).unwrap_or_default();
                    let before =
                        self.shown.replace((now.clone(), generation)).filter(|(_, shown)| *shown == generation);
                    self.ready = events(before.map(|(objects, _)| objects), &now);
                }
                Source::Watches => {
                    self.shown = None;
                    let start = || self.feed.client.watch_as(&self.path, self.revision_of).paged(self.page);
                    let watcher = self.watcher.get_or_insert_with(start);
                    let next =
                        async { if if_served { watcher.next_if_served().await } else { Some(watcher.next().await) } };
                    tokio::select! {
                        event = next => return event,
                        _ = self.source.changed() => continue,
                    }
                }
            }
            if let Some(event) = self.ready.pop_front() {
                return Some(event);
            }
            self.source.changed().await.expect("`self.feed` holds the sender");
        }
    }
}

/// Returns the resource in the path of a collection.
pub(crate) fn plural_of(path: &str) -> &str {
    path.split('?').next().and_then(|path| path.rsplit('/').next()).unwrap_or_default()
}

/// Returns the events that lead from one state of a collection to another.
fn events<T: DeserializeOwned>(before: Option<Collection>, now: &Collection) -> VecDeque<Event<T>> {
    let decode = |(key, json): (&String, &Arc<str>)| -> Option<T> {
        let skip = |err: &serde_json::Error| tracing::warn!(key, %err, "skipping an object that cannot be decoded");
        serde_json::from_str(json).inspect_err(skip).ok()
    };
    let Some(before) = before else { return [Event::Restarted(now.iter().filter_map(decode).collect())].into() };
    if Arc::ptr_eq(&before, now) {
        return VecDeque::new();
    }
    let deleted = before.iter().filter(|(key, _)| !now.contains_key(*key)).map(decode).collect::<Option<Vec<T>>>();
    // Only a new list can report the deletion of an object that cannot be decoded.
    let Some(deleted) = deleted else { return events(None, now) };
    let applied = now.iter().filter(|(key, json)| before.get(*key) != Some(*json)).filter_map(decode);
    deleted.into_iter().map(Event::Deleted).chain(applied.map(Event::Applied)).collect()
}
