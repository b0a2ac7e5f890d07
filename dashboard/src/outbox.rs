//! Collects the messages of one WebSocket between two batches.
//!
//! Producers never wait for the browser. Changes of the same item replace each other, and old log lines are dropped, so
//! a slow page gets the current state instead of a backlog.

use crate::response::Failure;
use crate::watch::Update;
use dhow_api::Tree;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::sync::Notify;

/// Maximum size of the log lines of one stream in a batch. Beyond it the oldest are dropped, with a notice.
const LOG_BYTES_MAX: usize = 4 << 20;

/// An item of a watch, as the page gets it.
#[derive(Clone)]
pub(crate) struct Item {
    pub(crate) uid: Arc<str>,
    pub(crate) json: Arc<RawValue>,
}

impl Item {
    pub(crate) fn new(uid: &str, value: &impl Serialize) -> Self {
        Self { uid: uid.into(), json: raw(value).into() }
    }
}

#[derive(Serialize)]
pub(crate) struct LogLine {
    pub(crate) pod: Arc<str>,
    pub(crate) container: Arc<str>,
    pub(crate) time: String,
    pub(crate) text: String,
}

impl LogLine {
    fn bytes(&self) -> usize {
        self.pod.len() + self.container.len() + self.time.len() + self.text.len()
    }
}

#[derive(Default)]
pub(crate) struct Outbox {
    batch: Mutex<Batch>,
    filled: Notify,
}

#[derive(Default)]
struct Batch {
    cluster: Option<Tree>,
    streams: BTreeMap<u64, Pending>,
}

#[derive(Default)]
struct Pending {
    changes: Option<Changes>,
    lines: Option<Lines>,
    /// Follows the changes and lines, and is dropped when newer ones arrive.
    error: Option<Tree>,
}

#[derive(Default)]
struct Changes {
    reset: bool,
    synced: bool,
    columns: Option<Tree>,
    /// `None` stands for a removal.
    items: BTreeMap<Arc<str>, Option<Arc<RawValue>>>,
}

#[derive(Default)]
struct Lines {
    lines: VecDeque<LogLine>,
    bytes: usize,
    notice: Option<String>,
}

impl Outbox {
    /// Notes whether the API responds.
    pub(crate) fn set_cluster(&self, failure: Option<&Failure>) {
        let mut message = json!({"type": "cluster", "reachable": failure.is_none()});
        if let Some(failure) = failure {
            message["message"] = failure.message.as_str().into();
        }
        self.batch.lock().cluster = Some(message);
        self.filled.notify_one();
    }

    /// Waits for messages, and returns all of them as a JSON array.
    pub(crate) async fn take(&self) -> String {
        self.filled.notified().await;
        let Batch { cluster, streams } = std::mem::take(&mut *self.batch.lock());
        let mut messages: Vec<Box<RawValue>> = cluster.iter().map(raw).collect();
        for (id, Pending { changes, lines, error }) in streams {
            messages.extend(changes.map(|changes| changes.message(id)));
            messages.extend(lines.map(|lines| lines.message(id)));
            messages.extend(error.iter().map(raw));
        }
        serde_json::to_string(&messages).expect("the messages are JSON already")
    }
}

/// The producing end of one stream.
#[derive(Clone)]
pub(crate) struct Sink {
    outbox: Arc<Outbox>,
    id: u64,
    is_synced: bool,
}

impl Sink {
    pub(crate) fn new(outbox: Arc<Outbox>, id: u64) -> Self {
        Self { outbox, id, is_synced: false }
    }

    pub(crate) fn update(&mut self, update: Update<Item>) {
        match update {
            Update::Reset(columns) => {
                self.is_synced = false;
                self.change(|changes| *changes = Changes { reset: true, columns, ..Changes::default() });
            }
            Update::Put(items) => {
                self.change(|changes| changes.items.extend(items.into_iter().map(|item| (item.uid, Some(item.json)))));
            }
            Update::Removed(item) => self.change(|changes| drop(changes.items.insert(item.uid, None))),
            Update::Synced => {
                self.is_synced = true;
                self.change(|_| {});
            }
            Update::Interrupted(failure) => self.interrupt(&failure),
        }
    }

    /// Adds a log line. Without one, it tells the page that the stream works.
    pub(crate) fn log(&self, line: Option<LogLine>) {
        self.edit(|pending| {
            pending.error = None;
            let all = pending.lines.get_or_insert_default();
            all.bytes += line.as_ref().map_or(0, LogLine::bytes);
            all.lines.extend(line);
            while all.bytes > LOG_BYTES_MAX {
                all.bytes -= all.lines.pop_front().map_or(all.bytes, |line| line.bytes());
                all.notice.get_or_insert_with(|| "Lines were skipped because they arrive too fast.".to_owned());
            }
        });
    }

    pub(crate) fn notice(&self, notice: String) {
        self.edit(|pending| pending.lines.get_or_insert_default().notice = Some(notice));
    }

    /// Reports a failure after which the stream continues.
    pub(crate) fn interrupt(&self, failure: &Failure) {
        let error = json!({"type": "error", "id": self.id, "status": failure, "retrying": true});
        self.edit(|pending| pending.error = Some(error));
    }

    /// Reports the failure that ended the stream.
    pub(crate) fn end(&self, failure: &Failure) {
        let error = json!({"type": "error", "id": self.id, "status": failure, "retrying": false});
        self.edit(|pending| pending.error = Some(error));
    }

    fn change(&self, change: impl FnOnce(&mut Changes)) {
        self.edit(|pending| {
            pending.error = None;
            let changes = pending.changes.get_or_insert_default();
            change(changes);
            changes.synced = self.is_synced;
        });
    }

    fn edit(&self, edit: impl FnOnce(&mut Pending)) {
        edit(self.outbox.batch.lock().streams.entry(self.id).or_default());
        self.outbox.filled.notify_one();
    }
}

impl Changes {
    fn message(&self, id: u64) -> Box<RawValue> {
        #[derive(Serialize)]
        #[serde(tag = "type", rename = "changes")]
        struct Message<'a> {
            id: u64,
            reset: bool,
            synced: bool,
            #[serde(skip_serializing_if = "Option::is_none")]
            columns: Option<&'a Tree>,
            put: Vec<&'a RawValue>,
            remove: Vec<&'a str>,
        }
        let put = self.items.values().filter_map(Option::as_deref).collect();
        let remove = self.items.iter().filter(|(_, item)| item.is_none()).map(|(uid, _)| &**uid).collect();
        raw(&Message { id, reset: self.reset, synced: self.synced, columns: self.columns.as_ref(), put, remove })
    }
}

impl Lines {
    fn message(&self, id: u64) -> Box<RawValue> {
        let mut message = json!({"type": "lines", "id": id, "lines": self.lines});
        if let Some(notice) = &self.notice {
            message["notice"] = notice.as_str().into();
        }
        raw(&message)
    }
}

fn raw(value: &impl Serialize) -> Box<RawValue> {
    serde_json::value::to_raw_value(value).expect("the protocol's maps have string keys")
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn batch(outbox: &Outbox) -> Tree {
        serde_json::from_str(&outbox.take().await).unwrap()
    }

    #[tokio::test]
    async fn a_batch_has_the_last_state_of_each_item() {
        let outbox = Arc::new(Outbox::default());
        let mut sink = Sink::new(outbox.clone(), 7);
        sink.update(Update::Interrupted(Failure::unreachable("down")));
        sink.update(Update::Reset(None));
        sink.update(Update::Put(vec![Item::new("a", &1), Item::new("b", &2)]));
        sink.update(Update::Put(vec![Item::new("a", &3)]));
        let first = json!({"type": "changes", "id": 7, "reset": true, "synced": false, "put": [3, 2], "remove": []});
        assert_eq!(batch(&outbox).await, json!([first]));

        sink.update(Update::Synced);
        sink.update(Update::Removed(Item::new("b", &2)));
        sink.update(Update::Interrupted(Failure::unreachable("down")));
        let second = batch(&outbox).await;
        let changes = json!({"type": "changes", "id": 7, "reset": false, "synced": true, "put": [], "remove": ["b"]});
        assert_eq!((&second[0], &second[1]["retrying"]), (&changes, &json!(true)));
    }

    #[tokio::test]
    async fn a_flood_of_log_lines_keeps_the_newest() {
        let outbox = Arc::new(Outbox::default());
        let sink = Sink::new(outbox.clone(), 1);
        for number in 0..10 {
            let time = number.to_string();
            let text = "x".repeat(LOG_BYTES_MAX / 3);
            sink.log(Some(LogLine { pod: "p".into(), container: "c".into(), time, text }));
        }
        let message = &batch(&outbox).await[0];
        let times: Vec<&Tree> = message["lines"].as_array().unwrap().iter().map(|line| &line["time"]).collect();
        assert_eq!(times, ["8", "9"]);
        assert!(message["notice"].as_str().unwrap().contains("skipped"));
    }
}
