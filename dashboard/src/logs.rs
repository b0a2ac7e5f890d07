//! Follows the logs of all Pods that match a request, across restarts and lost connections.

use crate::lines::Lines;
use crate::outbox::{LogLine, Sink};
use crate::pod_row::statuses;
use crate::response::Failure;
use crate::watch::{self, Form, Update};
use dhow_api::{Tree, meta};
use dhow_client::{Client, escape, resource_path};
use dhow_tasks::boxed;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch as latest};
use tokio::task::JoinSet;

/// Maximum containers that one request follows. Others take their place as they are deleted; the user gets a notice.
const CONTAINERS_MAX: usize = 50;
/// Maximum size of a line. [`CUT_MARK`] replaces the rest.
const LINE_BYTES_MAX: usize = 16 << 10;
const CUT_MARK: &str = " [dhow: line cut at 16 KiB; `dhow logs` prints all of it]";
const TAIL_DEFAULT: u32 = 200;
const TAIL_MAX: u32 = 10_000;
const RETRY: Duration = Duration::from_secs(1);

/// `LogsRequest` of `protocol.ts`.
#[derive(Deserialize)]
pub(crate) struct LogsRequest {
    namespace: String,
    pod: Option<String>,
    selector: Option<String>,
    container: Option<String>,
    tail: Option<u32>,
    #[serde(default)]
    previous: bool,
}

/// The latest run of a container. A change means that there may be new lines.
#[derive(Clone, Copy, PartialEq)]
struct Run {
    restarts: i64,
    is_running: bool,
}

/// A container that has a log.
struct Source {
    pod: Arc<str>,
    run: latest::Sender<Run>,
    is_followed: bool,
    /// False from the start of a new list until the container appears in it.
    is_listed: bool,
}

struct Readers<'a> {
    client: &'a Client,
    request: &'a Arc<LogsRequest>,
    sink: &'a Sink,
    /// By the Pod's UID and the container's name.
    sources: BTreeMap<(String, Arc<str>), Source>,
    tasks: JoinSet<()>,
    refused: mpsc::Sender<Failure>,
    is_synced: bool,
    is_full: bool,
}

pub(crate) async fn follow(client: &Client, request: LogsRequest, sink: &Sink) -> Result<(), Failure> {
    let filter = match &request.pod {
        Some(pod) => format!("fieldSelector={}", escape(&format!("metadata.name={pod}"))),
        None => format!("labelSelector={}", escape(request.selector.as_deref().unwrap_or_default())),
    };
    let path = format!("{}?{filter}", resource_path("", "v1", "pods", Some(&request.namespace), None));
    let (refused, mut refusals) = mpsc::channel(1);
    let request = &Arc::new(request);
    let sources = BTreeMap::new();
    let tasks = JoinSet::new();
    let mut readers = Readers { client, request, sink, sources, tasks, refused, is_synced: false, is_full: false };
    tokio::select! {
        failure = watch::follow(client, &path, Form::Objects, |update| readers.apply(update)) => Err(failure),
        Some(failure) = refusals.recv() => Err(failure),
    }
}

impl Readers<'_> {
    fn apply(&mut self, update: Update<Tree>) {
        match update {
            Update::Reset(_) => {
                self.is_synced = false;
                self.sources.values_mut().for_each(|source| source.is_listed = false);
            }
            Update::Put(pods) => pods.iter().for_each(|pod| self.observe(pod)),
            // A reader finishes its current response, which has the Pod's last lines, before it ends.
            Update::Removed(pod) => self.sources.retain(|(uid, _), _| uid != meta::uid(&pod)),
            Update::Synced => {
                self.is_synced = true;
                self.sources.retain(|_, source| source.is_listed);
                self.sink.log(None);
            }
            Update::Interrupted(failure) => self.sink.interrupt(&failure),
        }
        if self.is_synced {
            self.start_readers();
        }
    }

    fn observe(&mut self, pod: &Tree) {
        let wanted = self.request.container.as_deref().filter(|name| !name.is_empty());
        for status in statuses(pod).filter(|status| wanted.is_none_or(|name| status["name"] == name)) {
            let has = |path| meta::at(status, path).is_some();
            let has_current = has("state.running") || has("state.terminated");
            if !has("lastState.terminated") && (self.request.previous || !has_current) {
                continue;
            }
            let run =
                Run { restarts: meta::int(status, "restartCount").unwrap_or(0), is_running: has("state.running") };
            let key = (meta::uid(pod).to_owned(), meta::text(status, "name").into());
            let source = self.sources.entry(key).or_insert_with(|| Source {
                pod: meta::name(pod).into(),
                run: latest::Sender::new(run),
                is_followed: false,
                is_listed: true,
            });
            source.is_listed = true;
            source.run.send_if_modified(|own| std::mem::replace(own, run) != run);
        }
    }

    fn start_readers(&mut self) {
        while self.tasks.try_join_next().is_some() {}
        let free = CONTAINERS_MAX - self.sources.values().filter(|source| source.is_followed).count();
        for ((_, container), source) in self.sources.iter_mut().filter(|(_, source)| !source.is_followed).take(free) {
            source.is_followed = true;
            let reader = Reader {
                client: self.client.clone(),
                request: self.request.clone(),
                sink: self.sink.clone(),
                pod: source.pod.clone(),
                container: container.clone(),
                last_time: String::new(),
            };
            self.tasks.spawn(boxed(reader.run(source.run.subscribe(), self.refused.clone())));
        }
        let is_full = self.sources.len() > CONTAINERS_MAX;
        if !std::mem::replace(&mut self.is_full, is_full) && is_full {
            self.sink.notice(format!("Only {CONTAINERS_MAX} containers are followed. Search to cover all of them."));
        }
    }
}

struct Reader {
    client: Client,
    request: Arc<LogsRequest>,
    sink: Sink,
    pod: Arc<str>,
    container: Arc<str>,
    /// The timestamp of the last line. Timestamps have a fixed width, so they sort as text.
    last_time: String,
}

impl Reader {
    async fn run(mut self, mut run: latest::Receiver<Run>, refused: mpsc::Sender<Failure>) {
        let mut has_failed = false;
        loop {
            let is_running = run.borrow_and_update().is_running;
            let should_retry = match self.read().await {
                Ok(()) if self.request.previous => return,
                // The response also ends when a control node shuts down.
                Ok(()) => is_running,
                Err(failure) if matches!(failure.code, 401 | 403) => return drop(refused.send(failure).await),
                Err(failure) => {
                    // The watch of the Pods reports an unreachable cluster, and a deleted Pod is no fault.
                    if !matches!(failure.code, 404 | 502) && !std::mem::replace(&mut has_failed, true) {
                        self.sink.notice(format!("{}: {}", self.pod, failure.message));
                    }
                    failure.is_transient() || is_running
                }
            };
            tokio::select! {
                changed = run.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(RETRY), if should_retry => {}
            }
        }
    }

    async fn read(&mut self) -> Result<(), Failure> {
        let LogsRequest { namespace, tail, previous, .. } = &*self.request;
        let pod = resource_path("", "v1", "pods", Some(namespace), Some(&self.pod));
        let mode = if *previous { "previous" } else { "follow" };
        let start = match self.last_time.as_str() {
            "" => format!("tailLines={}", tail.unwrap_or(TAIL_DEFAULT).min(TAIL_MAX)),
            time => format!("sinceTime={}", escape(time)),
        };
        let path = format!("{pod}/log?container={}&timestamps=true&{mode}=true&{start}", escape(&self.container));
        let mut lines = Lines::open(&self.client, &path, "*/*", LINE_BYTES_MAX + 1).await?;
        let sent_until = self.last_time.clone();
        while let Some(line) = lines.next().await? {
            let line = decode(line);
            let (time, text) = match line.split_once(' ') {
                Some((time, text)) if time.ends_with('Z') => (time.to_owned(), text),
                _ => (self.last_time.clone(), &*line),
            };
            if time > sent_until {
                self.last_time.clone_from(&time);
                let pod = self.pod.clone();
                let container = self.container.clone();
                self.sink.log(Some(LogLine { pod, container, time, text: text.to_owned() }));
            }
        }
        Ok(())
    }
}

/// Decodes a line, and marks it if it is too long.
fn decode(line: &[u8]) -> String {
    let mut text = String::from_utf8_lossy(line).into_owned();
    if line.len() > LINE_BYTES_MAX {
        // The last character crosses the limit, and may be incomplete.
        text.pop();
        text.push_str(CUT_MARK);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_line_is_cut_between_characters_and_marked() {
        let fits = "x".repeat(LINE_BYTES_MAX);
        let long = "€".repeat(LINE_BYTES_MAX);
        assert_eq!(decode(fits.as_bytes()), fits);
        assert_eq!(decode(&long.as_bytes()[..=LINE_BYTES_MAX]), "€".repeat(LINE_BYTES_MAX / 3) + CUT_MARK);
    }
}
