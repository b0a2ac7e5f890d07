//! Remembers what a session is subscribed to, and which retained messages its handlers have already had.
//!
//! Every connection subscribes again, because a broker may have restored an older session. The broker then repeats its
//! retained messages. They are skipped for the filters that the session had before, unless the Pod is new.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use dhow_files::Access;
use percent_encoding::{CONTROLS, percent_decode_str, utf8_percent_encode};

use super::topics::Filter;
use crate::stores::blocking;

const FILE: &str = "subscriptions";
/// The start of the file. The client ID follows, then a line with the Pod, and a line with the QoS and the text of each filter.
const FORMAT: &str = "dhow-mqtt-subscriptions 1";
/// Topics whose last message of QoS 0 is remembered, in 16 bytes each. A retained message of another topic is repeated.
const TOPICS_MAX: usize = 4096;

pub(super) struct Subscriptions {
    file: PathBuf,
    heading: String,
    /// Whether this Pod has written the file. A new one may need retained messages for state of its own.
    is_own: bool,
    /// The filters that the broker has confirmed, and whose retained messages have been handled.
    pub(super) settled: Vec<Filter>,
    /// The hash of the last payload by the hash of its topic.
    last: HashMap<u64, u64>,
    hasher: RandomState,
}

impl Subscriptions {
    /// A missing or damaged file only repeats retained messages.
    pub(super) async fn load(dir: &Path, client_id: &str, pod: &str) -> Self {
        let file = dir.join(FILE);
        let heading = format!("{FORMAT} {}\n", escape(client_id));
        let path = file.clone();
        let text = blocking(move || std::fs::read_to_string(path)).await.unwrap_or_default();
        let settled = text.strip_prefix(&heading).unwrap_or_default().lines().filter_map(filter).collect();
        let heading = format!("{heading}pod {pod}\n");
        Self {
            file,
            is_own: text.starts_with(&heading),
            heading,
            settled,
            last: HashMap::new(),
            hasher: RandomState::new(),
        }
    }

    /// Writes the file if the filters have changed.
    pub(super) async fn save(&mut self, settled: Vec<Filter>) -> io::Result<()> {
        if settled == self.settled && (self.is_own || settled.is_empty()) {
            return Ok(());
        }
        (self.settled, self.is_own) = (settled, true);
        let lines = self.settled.iter().map(|Filter { text, qos }| format!("{qos} {}\n", escape(text)));
        let file = self.file.clone();
        let text = lines.fold(self.heading.clone(), |text, line| text + &line);
        blocking(move || dhow_files::write(&file, text.as_bytes(), Access::Private)).await
    }

    pub(super) fn is_settled(&self, filter: &Filter) -> bool {
        self.is_own && self.settled.iter().any(|known| known.text == filter.text && known.qos >= filter.qos)
    }

    /// Notes a message of QoS 0, and returns whether it equals its topic's last one. Brokers keep no such messages for an
    /// absent client, so a retained one may be new even in an old session.
    pub(super) fn is_repeated(&mut self, topic: &str, payload: &[u8]) -> bool {
        let topic = self.hasher.hash_one(topic);
        let payload = self.hasher.hash_one(payload);
        (self.last.len() < TOPICS_MAX || self.last.contains_key(&topic))
            && self.last.insert(topic, payload) == Some(payload)
    }
}

fn filter(line: &str) -> Option<Filter> {
    let (qos, text) = line.split_once(' ')?;
    Filter::new(unescape(text), qos.parse().ok()?).ok()
}

/// A summary of the subscriptions that a node has saved for a persistent session.
pub struct SavedSubscriptions {
    pub client_id: String,
    pub count: usize,
    /// Whether one of them is a shared subscription.
    pub is_shared: bool,
    /// The time of the last change, in milliseconds since 1970.
    pub saved_ms: u64,
}

impl SavedSubscriptions {
    /// Reads those in a container's directory. Blocks.
    pub fn read(dir: &Path) -> Option<Self> {
        let file = dir.join(FILE);
        let text = std::fs::read_to_string(&file).ok()?;
        let mut lines = text.lines();
        let client_id = unescape(lines.next()?.strip_prefix(FORMAT)?.strip_prefix(' ')?);
        let filters: Vec<Filter> = lines.filter_map(filter).collect();
        let saved = file.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        let is_shared = filters.iter().any(Filter::is_shared);
        Some(Self { client_id, count: filters.len(), is_shared, saved_ms: saved.as_millis() as u64 })
    }
}

/// Removes the file if it is that of another client ID, so that the node reports that session as left.
pub(super) async fn forget_other(dir: &Path, own_id: &str) -> io::Result<()> {
    let dir = dir.to_owned();
    let own_id = own_id.to_owned();
    let is_other = move |id: String| id != own_id;
    blocking(move || if client_id(&dir).is_some_and(is_other) { std::fs::remove_file(dir.join(FILE)) } else { Ok(()) })
        .await
}

/// Returns the client ID in a directory's file. Blocks.
pub(super) fn client_id(dir: &Path) -> Option<String> {
    SavedSubscriptions::read(dir).map(|saved| saved.client_id)
}

/// Makes a text fit on one line.
pub(super) fn escape(text: &str) -> String {
    const ESCAPED: &percent_encoding::AsciiSet = &CONTROLS.add(b'%');
    utf8_percent_encode(text, ESCAPED).to_string()
}

pub(super) fn unescape(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn format_1_is_read_and_written_for_one_client_id() {
        let dir = tempfile::tempdir().unwrap();
        let text = "dhow-mqtt-subscriptions 1 till\npod p\n1 a b/%0A%25/#\n";
        let filters = vec![Filter::new("a b/\n%/#".to_owned(), 1).unwrap()];
        Subscriptions::load(dir.path(), "till", "p").await.save(filters.clone()).await.unwrap();
        assert_eq!(std::fs::read_to_string(dir.path().join("subscriptions")).unwrap(), text);
        assert_eq!(Subscriptions::load(dir.path(), "till", "p").await.settled, filters);
        assert_eq!(Subscriptions::load(dir.path(), "til", "p").await.settled, []);
        for (pod, is_settled) in [("p", true), ("new", false)] {
            let loaded = Subscriptions::load(dir.path(), "till", pod).await;
            assert_eq!((&loaded.settled, loaded.is_settled(&filters[0])), (&filters, is_settled));
        }
        for (own_id, expected) in [("till", Some("till")), ("clean", None)] {
            forget_other(dir.path(), own_id).await.unwrap();
            assert_eq!(client_id(dir.path()).as_deref(), expected);
        }
    }
}
