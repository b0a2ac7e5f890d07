//! Records Events about Pods. They are rate-limited and aggregated as by a kubelet, so that starting a thousand Pods
//! does not overload the API server. Those that cannot be sent wait in a backlog, which is part of the saved state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::k8s::Pod;
use dhow_agent::{EventKind, PodEvent, PodRef};
use dhow_api::Tree;
use dhow_api::meta::event_name;
use dhow_client::{Client, ClientError, PatchType, resource_path};
use dhow_tasks::{FairQueue, Tasks, now};
use dhow_types::{Chain, NodeName, Time, Uid};
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::last_known::LastKnown;

/// Events that wait to be written: the start of 1,000 pods makes about 3,000. What comes on top is dropped: events are
/// for reading, nothing depends on them.
const QUEUE_MAX: usize = 8192;
/// A kubelet's pace: so many a second in the long run…
const PER_SECOND: u32 = 50;
/// …and so many at once.
const BURST_MAX: u32 = 100;
/// How long an event waits before it is written: that a container was created is usually followed by its start, and the
/// status that tells of it would wait for the event's sync.
const REST_MS: u64 = 20;
/// Events that are remembered so that a repetition counts up instead of making another object. When it is full it
/// starts over: a repetition then makes a new object.
const REMEMBERED_MAX: usize = 4096;
/// Distinct events in the backlog, which bounds the disk writes of an outage. Later ones stay in the queue.
const BACKLOG_MAX: usize = 256;
/// The message of an event in the backlog is cut to this length.
const BACKLOG_MESSAGE_BYTES_MAX: usize = 1024;
/// The prefix of the backlog in the saved state.
const BACKLOG: &str = "event/";
/// A request that takes longer counts as failed.
const WRITE_MAX: Duration = Duration::from_secs(5);
/// The pause between two attempts to send the backlog.
const RETRY: Duration = Duration::from_secs(5);
/// The events that also go to the node's log, which is all that an offline device shows.
const LOGGED: [&str; 2] = ["MessagesSetAside", "SubscriptionLost"];

/// Takes events. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Recorder {
    queue: Arc<FairQueue<PodEvent>>,
}

impl Recorder {
    /// Starts the task that writes them.
    pub(crate) fn start(tasks: &Tasks, client: Client, node: NodeName, saved: Arc<LastKnown>) -> Self {
        let queue = Arc::new(FairQueue::new(QUEUE_MAX));
        let events = queue.clone();
        let stop = tasks.stop_token();
        let backlog = saved.keys(BACKLOG).into_iter().filter_map(|key| saved.object(&key).map(|event| (key, event)));
        let writer = Writer { backlog: backlog.collect(), saved, client, node, known: BTreeMap::new(), serial: 0 };
        tasks.spawn("events", async move {
            stop.or(writer.run(&events)).await;
        });
        Self { queue }
    }

    /// Takes an event, or drops it if too many of its namespace wait.
    pub(crate) fn record(&self, event: PodEvent) {
        if LOGGED.contains(&event.reason) {
            let PodEvent { pod: PodRef { namespace, name, .. }, reason, message, .. } = &event;
            tracing::warn!(namespace, pod = name, reason, why = message, "a Pod does not handle all of its messages");
        }
        if self.queue.push(&event.pod.namespace.clone(), event).is_err() {
            tracing::debug!("the event queue is full, dropped an event");
        }
    }
}

/// Creates a warning about a Pod.
pub(crate) fn warning(pod: &Pod, uid: &Uid, reason: &'static str, message: String) -> PodEvent {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let namespace = text(&pod.metadata.namespace);
    let name = text(&pod.metadata.name);
    PodEvent {
        pod: PodRef { namespace, name, uid: uid.clone() },
        field: String::new(),
        kind: EventKind::Warning,
        reason,
        message,
        at: now(),
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    uid: Uid,
    field: String,
    reason: &'static str,
    message: String,
}

struct Known {
    name: String,
    count: u32,
}

struct Writer {
    client: Client,
    node: NodeName,
    known: BTreeMap<Key, Known>,
    serial: u64,
    /// The Event objects that could not be sent, by their keys in `saved`.
    backlog: BTreeMap<String, Tree>,
    saved: Arc<LastKnown>,
}

impl Writer {
    async fn run(mut self, events: &FairQueue<PodEvent>) {
        let mut pace = Pace::new(Instant::now());
        let mut retry_at = Instant::now();
        loop {
            tokio::select! {
                biased;
                event = events.pop(), if self.backlog.len() < BACKLOG_MAX => {
                    if self.backlog.is_empty() {
                        let rest = Duration::from_millis(REST_MS.saturating_sub(now().ms_since(event.at)));
                        sleep(pace.take(Instant::now()).max(rest)).await;
                    }
                    self.write(event).await;
                }
                () = sleep_until(retry_at), if !self.backlog.is_empty() => {
                    let is_sent = self.send_from_backlog().await;
                    retry_at = Instant::now() + if is_sent { pace.take(Instant::now()) } else { RETRY };
                }
            }
        }
    }

    async fn write(&mut self, event: PodEvent) {
        let key = Key {
            uid: event.pod.uid.clone(),
            field: event.field.clone(),
            reason: event.reason,
            message: event.message.clone(),
        };
        if self.known.contains_key(&key) && self.count_up(&key, &event).await {
            return;
        }
        self.serial += 1;
        let name = event_name(&event.pod.name, mark(event.at, self.serial));
        let mut object = object(&event, &name, &self.node);
        if !self.is_connected() || !self.create(&object).await {
            object["message"] = json!(event.message[..event.message.floor_char_boundary(BACKLOG_MESSAGE_BYTES_MAX)]);
            self.saved.put_object(format!("{BACKLOG}{name}"), &object);
            self.backlog.insert(format!("{BACKLOG}{name}"), object);
        }
        if self.known.len() >= REMEMBERED_MAX {
            self.known.clear();
        }
        self.known.insert(key, Known { name, count: 1 });
    }

    fn is_connected(&self) -> bool {
        self.backlog.is_empty() && !self.saved.is_offline()
    }

    /// Creates an Event. Returns `false` if it is worth another attempt.
    async fn create(&self, object: &Tree) -> bool {
        let path = resource_path("", "v1", "events", Some(dhow_api::meta::namespace(object)), None);
        let Ok(result) = timeout(WRITE_MAX, self.client.create(&path, object)).await else { return false };
        let result = result.inspect_err(|err| tracing::debug!(err = %Chain(err), "writing an event failed"));
        !result.is_err_and(|err| is_transient(&err))
    }

    async fn send_from_backlog(&mut self) -> bool {
        let Some(object) = self.backlog.values().next() else { return true };
        let is_sent = !self.saved.is_offline() && self.create(object).await;
        if is_sent && let Some((key, _)) = self.backlog.pop_first() {
            self.saved.remove(&key);
        }
        is_sent
    }

    async fn count_up(&mut self, key: &Key, event: &PodEvent) -> bool {
        let is_connected = self.is_connected();
        let Some(known) = self.known.get_mut(key) else { return false };
        known.count = known.count.saturating_add(1);
        let count = known.count;
        let at = event.at.to_rfc3339();
        // Only in memory: a failing probe must not write to the disk for a month.
        if let Some(object) = self.backlog.get_mut(&format!("{BACKLOG}{}", known.name)) {
            (object["count"], object["lastTimestamp"]) = (json!(count), json!(at));
            return true;
        }
        let path = resource_path("", "v1", "events", Some(&event.pod.namespace), Some(&known.name));
        let patch = json!({"count": count, "lastTimestamp": at});
        is_connected
            && matches!(timeout(WRITE_MAX, self.client.patch(&path, PatchType::Merge, &patch)).await, Ok(Ok(_)))
    }
}

/// Leaves out 500: a broken webhook returns it for one namespace, whose event would hold up all others indefinitely.
fn is_transient(err: &ClientError) -> bool {
    err.status().is_none_or(|status| matches!(status.code, 401 | 429 | 502..=504))
}

/// What tells an event from the others of its pod. Lists are in the order of names, and clients show the events of a second as
/// they are listed. Those of the control node have the lower half of a millisecond's numbers, for a pod is scheduled first.
fn mark(at: Time, serial: u64) -> u64 {
    (at.as_ms().unsigned_abs() << 20) | 0x8_0000 | (serial & 0x7_ffff)
}

fn object(event: &PodEvent, name: &str, node: &NodeName) -> Tree {
    let at = event.at.to_rfc3339();
    let mut involved = json!({
        "kind": "Pod",
        "namespace": event.pod.namespace,
        "name": event.pod.name,
        "uid": event.pod.uid.as_str(),
        "apiVersion": "v1",
    });
    if !event.field.is_empty() {
        involved["fieldPath"] = json!(event.field);
    }
    json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": name, "namespace": event.pod.namespace},
        "involvedObject": involved,
        "reason": event.reason,
        "message": event.message,
        "source": {"component": "kubelet", "host": node.as_str()},
        "firstTimestamp": at,
        "lastTimestamp": at,
        "count": 1,
        "type": word(event.kind),
        "reportingComponent": "kubelet",
        "reportingInstance": node.as_str(),
    })
}

/// A token bucket.
struct Pace {
    tokens: f64,
    at: Instant,
}

impl Pace {
    fn new(now: Instant) -> Self {
        Self { tokens: f64::from(BURST_MAX), at: now }
    }

    /// Takes a token and says how long to wait for it.
    fn take(&mut self, now: Instant) -> Duration {
        let gained = now.saturating_duration_since(self.at).as_secs_f64() * f64::from(PER_SECOND);
        self.tokens = (self.tokens + gained).min(f64::from(BURST_MAX)) - 1.0;
        self.at = now;
        if self.tokens >= 0.0 { Duration::ZERO } else { Duration::from_secs_f64(-self.tokens / f64::from(PER_SECOND)) }
    }
}

fn word(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Normal => "Normal",
        EventKind::Warning => "Warning",
    }
}

/// Writes an event about this node. A failed write is not retried.
pub(crate) async fn record_node_event(client: &Client, node: &NodeName, kind: EventKind, reason: &str, message: &str) {
    try_node_event(client, node, kind, reason, message).await;
}

/// The same, and returns whether it was written.
pub(crate) async fn try_node_event(
    client: &Client,
    node: &NodeName,
    kind: EventKind,
    reason: &str,
    message: &str,
) -> bool {
    let path = resource_path("", "v1", "events", Some("default"), None);
    let created = client.create(&path, &node_event(node, kind, reason, message, now())).await;
    created.inspect_err(|err| tracing::debug!(err = %Chain(err), "writing an event failed")).is_ok()
}

fn node_event(node: &NodeName, kind: EventKind, reason: &str, message: &str, now: Time) -> Tree {
    let at = now.to_rfc3339();
    json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": event_name(node.as_str(), now.as_ms().unsigned_abs()), "namespace": "default"},
        "involvedObject": {"kind": "Node", "name": node.as_str(), "uid": node.as_str(), "apiVersion": "v1"},
        "reason": reason,
        "message": message,
        "source": {"component": "kubelet", "host": node.as_str()},
        "firstTimestamp": at,
        "lastTimestamp": at,
        "count": 1,
        "type": word(kind),
        "reportingComponent": "kubelet",
        "reportingInstance": node.as_str(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_hundred_go_at_once_and_then_fifty_a_second() {
        let now = Instant::now();
        let mut pace = Pace::new(now);
        assert!((0..100).all(|_| pace.take(now).is_zero()));
        assert_eq!(pace.take(now).as_millis(), 20);
        assert!(pace.take(now + Duration::from_secs(1)).is_zero());
    }

    #[test]
    fn events_of_a_node_come_behind_those_of_the_control_node_and_before_the_next_moment() {
        let at = Time::from_secs(1_800_000_000);
        let moment = |at: Time| at.as_ms().unsigned_abs() << 20;
        for serial in [0, 1, 0x7_ffff, u64::MAX] {
            let mark = mark(at, serial);
            assert!(mark > moment(at) + 0x7_ffff && mark < moment(at + 1), "{serial}");
        }
    }

    #[test]
    fn only_an_unavailable_server_makes_an_event_wait() {
        for (code, want) in [(401, true), (403, false), (409, false), (429, true), (500, false), (503, true)] {
            assert_eq!(is_transient(&dhow_client::refusal(code, b"")), want, "{code}");
        }
    }

    #[test]
    fn an_event_names_pod_container_and_node() {
        let event = PodEvent {
            pod: PodRef { namespace: "ns".into(), name: "web".into(), uid: Uid::new("u1") },
            field: "spec.containers{c}".into(),
            kind: EventKind::Warning,
            reason: "BackOff",
            message: "m".into(),
            at: Time::from_secs(0),
        };
        let tree = object(&event, "web.1", &NodeName::new("n1"));
        assert_eq!(tree["involvedObject"]["fieldPath"], "spec.containers{c}");
        assert_eq!(tree["source"]["host"], "n1");
        assert_eq!(tree["firstTimestamp"], "1970-01-01T00:00:00Z");
    }
}
