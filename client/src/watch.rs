//! Lists a collection, then watches it, and starts again after failures.

use crate::ClientError;
use crate::conn::Client;
use crate::error::refusal;
use crate::watch_lines::WatchLines;
use dhow_types::Backoff;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Tree;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The delays after consecutive failures.
const RETRY: Backoff = Backoff::from_ms(100, 10_000);
/// A stream that has lasted this long ends a series of failures, even if it had no event.
const STABLE: Duration = Duration::from_secs(10);

/// What happened to the collection, whose objects are decoded as `T`.
#[derive(Debug)]
pub enum Event<T = Tree> {
    /// The whole collection as it is now: everything that is not in it is gone. First of all, and again after the
    /// watcher lost its place.
    Restarted(Vec<T>),
    /// An object was created or changed.
    Applied(T),
    /// An object was deleted, or no longer matches the selectors.
    Deleted(T),
}

impl<T> Event<T> {
    /// The object as it is now, in a watch that selects no other.
    pub fn into_object(self) -> Option<T> {
        match self {
            Event::Restarted(list) => list.into_iter().next(),
            Event::Applied(object) => Some(object),
            Event::Deleted(_) => None,
        }
    }
}

/// A list-watch of one collection. Objects that are no `T` are told to the log, and left out.
pub struct Watcher<T = Tree> {
    client: Client,
    path: String,
    /// What an object says of its own `resourceVersion`.
    revision_of: fn(&T) -> Option<&str>,
    revision: Option<String>,
    stream: Option<WatchLines>,
    /// Signals that the client has left the server of `stream`.
    moved: watch::Receiver<()>,
    ready: VecDeque<Event<T>>,
    backoff: Backoff,
    is_failing: bool,
    /// The start of the last stream, unless a failure has followed.
    opened: Option<Instant>,
    /// The query parameter that decides on bookmarks and the end of a watch.
    upkeep: &'static str,
    /// The number of objects in a page of a list.
    page: Option<usize>,
}

impl<T: DeserializeOwned> Watcher<T> {
    pub(crate) fn new(client: Client, path: &str, revision_of: fn(&T) -> Option<&str>) -> Self {
        Self {
            moved: client.inner.moved.subscribe(),
            client,
            path: path.to_owned(),
            revision_of,
            revision: None,
            stream: None,
            ready: VecDeque::new(),
            backoff: RETRY,
            is_failing: false,
            opened: None,
            upkeep: "allowWatchBookmarks=true",
            page: None,
        }
    }

    /// Asks for no bookmarks and no periodic restarts, so that the watch costs no traffic while nothing changes. It is
    /// more likely to list again after a reconnect, which suits a watch of a single object.
    #[must_use]
    pub fn quiet(self) -> Self {
        Self { upkeep: "timeoutSeconds=31536000", ..self }
    }

    /// Lists in pages of this many objects, if any, for a collection that may be too large for one response.
    #[must_use]
    pub fn paged(self, page: Option<usize>) -> Self {
        Self { page, ..self }
    }

    /// The next event. Failures are retried with growing pauses, so this returns only with news. Cancel-safe: an
    /// event is either returned or kept.
    pub async fn next(&mut self) -> Event<T> {
        loop {
            if let Some(event) = self.next_unless(|_| false).await {
                return event;
            }
        }
    }

    /// Like [`Watcher::next`], but returns `None` if the server does not serve the resource.
    pub async fn next_if_served(&mut self) -> Option<Event<T>> {
        self.next_unless(|err| err.is(404)).await
    }

    async fn next_unless(&mut self, ends: fn(&ClientError) -> bool) -> Option<Event<T>> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Some(event);
            }
            if let Err(err) = self.advance().await {
                if ends(&err) {
                    return None;
                }
                if self.opened.take().is_some_and(|opened| opened.elapsed() > STABLE) {
                    self.backoff.reset();
                    self.is_failing = false;
                }
                // Once for each outage, which may last for weeks. A quiet watch is expected to lose its place.
                if err.is(410) || std::mem::replace(&mut self.is_failing, true) {
                    tracing::debug!(path = %self.path, err = %dhow_types::Chain(&err), "watch failed, retrying");
                } else {
                    tracing::warn!(path = %self.path, err = %dhow_types::Chain(&err), "watch failed, retrying");
                }
                self.stream = None;
                if err.is(410) {
                    self.revision = None;
                }
                tokio::time::sleep(crate::jitter(self.backoff.next_delay())).await;
            }
        }
    }

    async fn advance(&mut self) -> Result<(), ClientError> {
        let Some(revision) = &self.revision else {
            return self.list().await;
        };
        let Some(lines) = &mut self.stream else {
            let watch = format!("watch=true&{}&resourceVersion={revision}", self.upkeep);
            self.moved.mark_unchanged();
            self.stream = Some(self.client.watch_lines(&with_query(&self.path, &watch)).await?);
            self.opened = Some(Instant::now());
            return Ok(());
        };
        let line = tokio::select! {
            biased;
            line = lines.next() => line?,
            _ = self.moved.changed() => None,
        };
        match line {
            None => self.stream = None, // the server ends watches now and then: go on from where we are
            Some(line) => self.take(&line)?,
        }
        Ok(())
    }

    async fn list(&mut self) -> Result<(), ClientError> {
        let Some(limit) = self.page else {
            let body = self.client.read(&self.path, "application/json").await?;
            return self.restart(&body);
        };
        let mut objects = Vec::new();
        let mut query = format!("limit={limit}");
        loop {
            let page = self.client.read(&with_query(&self.path, &query), "application/json").await;
            // A busy server may forget the state of the first page before the last is read. Larger pages take less time.
            if page.as_ref().is_err_and(|err| err.is(410)) {
                self.page = Some(limit.saturating_mul(2));
            }
            let metadata = self.decode_list(&page?, &mut objects)?;
            match metadata.next_page.as_deref().filter(|token| !token.is_empty()) {
                Some(token) => query = format!("limit={limit}&continue={}", crate::escape(token)),
                None => {
                    self.listed(objects, metadata);
                    return Ok(());
                }
            }
        }
    }

    fn restart(&mut self, list: &[u8]) -> Result<(), ClientError> {
        let mut objects = Vec::new();
        let metadata = self.decode_list(list, &mut objects)?;
        self.listed(objects, metadata);
        Ok(())
    }

    fn listed(&mut self, objects: Vec<T>, metadata: Metadata) {
        self.revision = metadata.resource_version;
        self.ready.push_back(Event::Restarted(objects));
        self.backoff.reset();
    }

    fn decode_list(&self, list: &[u8], objects: &mut Vec<T>) -> Result<Metadata, ClientError> {
        let List { api_version, kind, metadata, items } = self.client.decode(list)?;
        for item in items.unwrap_or_default() {
            let Head { kind: own_kind, metadata } = serde_json::from_str(item.get()).unwrap_or_default();
            // Items of a typed list may leave out what the list says of all of them.
            let text = match kind.strip_suffix("List") {
                Some(kind) if own_kind.is_none() => {
                    let api_version = Tree::from(&*api_version);
                    let kind = Tree::from(kind);
                    Cow::Owned(format!(r#"{{"apiVersion":{api_version},"kind":{kind},{}"#, &item.get()[1..]))
                }
                _ => Cow::Borrowed(item.get()),
            };
            match serde_json::from_str(&text) {
                Ok(object) => objects.push(object),
                Err(err) => self.leave_out(metadata.name, &err),
            }
        }
        Ok(metadata)
    }

    fn take(&mut self, line: &[u8]) -> Result<(), ClientError> {
        let Line { kind, object } = self.client.decode(line)?;
        if kind == "ERROR" {
            let Refusal { code } = self.client.decode(object.get().as_bytes())?;
            return Err(refusal(code.unwrap_or(500), object.get().as_bytes()));
        }
        self.backoff.reset();
        let event: Option<fn(T) -> Event<T>> = match &*kind {
            "ADDED" | "MODIFIED" => Some(Event::Applied),
            "DELETED" => Some(Event::Deleted),
            _ => None, // bookmarks only move the revision
        };
        let decoded = event.map(|event| serde_json::from_str(object.get()).map(|object| (event, object)));
        if let Some(Ok((event, object))) = decoded {
            self.revision = (self.revision_of)(&object).map(str::to_owned).or(self.revision.take());
            self.ready.push_back(event(object));
            return Ok(());
        }
        let Head { metadata: Metadata { name, resource_version, .. }, .. } =
            self.client.decode(object.get().as_bytes())?;
        self.revision = resource_version.or(self.revision.take());
        if let Some(Err(err)) = decoded {
            self.leave_out(name, &err);
            // Whoever knows it from before has to learn that it is gone: by a new list.
            if kind == "DELETED" {
                (self.revision, self.stream) = (None, None);
            }
        }
        Ok(())
    }

    fn leave_out(&self, name: Option<String>, err: &serde_json::Error) {
        tracing::warn!(path = self.path, name, %err, "skipping an object that cannot be decoded");
    }
}

/// A list, whose items are decoded each by itself.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct List<'a> {
    #[serde(borrow, default)]
    api_version: Cow<'a, str>,
    #[serde(borrow, default)]
    kind: Cow<'a, str>,
    #[serde(default)]
    metadata: Metadata,
    #[serde(borrow, default)]
    items: Option<Vec<&'a RawValue>>,
}

/// One line of a watch.
#[derive(Deserialize)]
struct Line<'a> {
    #[serde(rename = "type", borrow)]
    kind: Cow<'a, str>,
    #[serde(borrow)]
    object: &'a RawValue,
}

/// What the watcher itself needs of an object that is not decoded.
#[derive(Default, Deserialize)]
struct Head {
    kind: Option<String>,
    #[serde(default)]
    metadata: Metadata,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: Option<String>,
    resource_version: Option<String>,
    #[serde(rename = "continue")]
    next_page: Option<String>,
}

/// What it needs of a `Status`.
#[derive(Deserialize)]
struct Refusal {
    code: Option<u16>,
}

fn with_query(path: &str, query: &str) -> String {
    let separator = if path.contains('?') { '&' } else { '?' };
    format!("{path}{separator}{query}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use std::collections::BTreeMap;

    #[test]
    fn lines_become_events_and_objects_of_another_form_are_left_out() {
        let ca = dhow_pki::Ca::create("test", dhow_types::Time::from_ms(0)).unwrap();
        let config = Config {
            server: "https://127.0.0.1:1".to_owned(),
            others: Vec::new(),
            ca_pem: Some(ca.cert_pem().to_owned()),
            identity: None,
            token: None,
            namespace: String::new(),
        };
        /// A ConfigMap, as far as this test needs it.
        #[derive(Deserialize)]
        struct Map {
            metadata: Metadata,
            data: BTreeMap<String, String>,
        }
        let client = Client::new(config).unwrap();
        let list = br#"{"kind": "MapList", "apiVersion": "v1", "metadata": {"resourceVersion": "1"}, "items": [
            {"metadata": {"name": "a"}, "data": {}}, {"kind": "Map", "apiVersion": "v2", "metadata": {"name": "b"}}]}"#;
        let mut trees = client.watch("/maps");
        trees.restart(list).unwrap();
        let Some(Event::Restarted(maps)) = trees.ready.pop_front() else { panic!("a list is a new start") };
        let types: Vec<_> = maps.iter().map(|map| (map["apiVersion"].as_str(), map["kind"].as_str())).collect();
        assert_eq!(types, [(Some("v1"), Some("Map")), (Some("v2"), Some("Map"))], "the list says it for its items");

        let mut watcher: Watcher<Map> = Watcher::new(client, "/maps", |map| map.metadata.resource_version.as_deref());
        watcher.restart(list).unwrap();
        assert!(
            matches!(watcher.ready.pop_front(), Some(Event::Restarted(maps)) if maps.len() == 1),
            "`b` has no data"
        );
        assert_eq!(watcher.revision.as_deref(), Some("1"));
        for (kind, revision, data, expected) in [
            ("ADDED", "2", r#"{"a": "1"}"#, r#"applied {"a": "1"}"#),
            ("MODIFIED", "3", r#"{"a": "\"\u00e4"}"#, r#"applied {"a": "\"ä"}"#),
            ("MODIFIED", "4", "[]", ""),
            ("DELETED", "5", "{}", "deleted {}"),
            ("BOOKMARK", "9", "null", ""),
        ] {
            let object = format!(r#"{{"metadata": {{"name": "m", "resourceVersion": "{revision}"}}, "data": {data}}}"#);
            watcher.take(format!(r#"{{"type": "{kind}", "object": {object}}}"#).as_bytes()).unwrap();
            let event = match watcher.ready.pop_front() {
                Some(Event::Applied(Map { data, .. })) => format!("applied {data:?}"),
                Some(Event::Deleted(Map { data, .. })) => format!("deleted {data:?}"),
                _ => String::new(),
            };
            assert_eq!((event.as_str(), watcher.revision.as_deref()), (expected, Some(revision)), "{kind} {data}");
        }
        let deleted = br#"{"type": "DELETED", "object": {"metadata": {"name": "m", "resourceVersion": "10"}}}"#;
        watcher.take(deleted).unwrap();
        assert_eq!(watcher.revision, None, "a new list says that it is gone");
        let expired = br#"{"type": "ERROR", "object": {"kind": "Status", "code": 410, "message": "too old"}}"#;
        assert!(watcher.take(expired).unwrap_err().is(410));
        assert!(watcher.take(b"{").is_err());
    }
}
