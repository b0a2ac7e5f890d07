//! Reports the MQTT messages and sessions that no Pod on this node uses any more.
//!
//! Messages that are set aside are a condition of the Node for as long as their files exist. A session gets one event,
//! because the node cannot see whether the broker still has it, and a login to find out would take it over.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::EventKind;
use dhow_client::Client;
use dhow_engine::{SavedSession, SavedSubscriptions};
use dhow_files::Access;
use dhow_health::mqtt::is_of_node;
use dhow_runtime_contract::MqttHome;
use dhow_tasks::{Stop, spawn_blocking};
use dhow_types::NodeName;

use super::{named, of};
use crate::containers::Containers;
use crate::events::try_node_event;
use crate::status::faults::{Faults, MESSAGES_STRANDED, Raised};

/// The time between scans. Only what two in a row have found is reported, so the gap in a rollout is not.
const SCAN_EVERY: Duration = Duration::from_secs(20);
/// The directories that the condition names.
const NAMED_MAX: usize = 5;
/// The file with the client ID whose end has yet to be reported, or nothing.
const IN_USE_FILE: &str = "in-use";
/// The levels from `mqtt/` to the directory of a container.
const DEPTH: usize = 4;

pub(crate) struct Reporter {
    pub(crate) containers: Arc<Containers>,
    pub(crate) client: Client,
    pub(crate) node: NodeName,
    pub(crate) faults: Faults,
}

/// The directory of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Home {
    dir: PathBuf,
    saved: SavedSession,
    /// The content of [`IN_USE_FILE`].
    noted: Option<String>,
    /// The saved client ID, if its session has left all its subscriptions.
    ended: Option<String>,
    /// The Pods that use it.
    pods: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Finding {
    /// So many messages are set aside.
    Messages(usize),
    /// [`IN_USE_FILE`] must become `current`, after a report of the session that was `left`.
    Session { left: Option<String>, current: String },
}

impl Reporter {
    pub(crate) async fn run(self, stop: Stop) {
        let sessions = super::sessions::report(&self.containers, &self.client, &self.node);
        let mut earlier = Vec::new();
        let mut raised = None;
        let scans = async {
            loop {
                tokio::time::sleep(SCAN_EVERY).await;
                let containers = self.containers.clone();
                let Ok(Some(homes)) = spawn_blocking(move || scan(&containers)).await else { continue };
                let found = plan(&homes);
                let mut messages = Vec::new();
                for entry @ (dir, finding) in &found {
                    match finding {
                        // This reports nothing, so it need not wait.
                        Finding::Session { left: None, current } => note(dir, current).await,
                        _ if !earlier.contains(entry) => {}
                        Finding::Messages(count) => messages.push(format!("{count} in {}", self.shown(dir))),
                        Finding::Session { left: Some(id), current } => {
                            if self.report_session(dir, id).await {
                                note(dir, current).await;
                            }
                        }
                    }
                }
                self.report_messages(&messages, &mut raised);
                earlier = found;
            }
        };
        stop.or(futures_util::future::join(scans, sessions)).await;
    }

    fn report_messages(&self, places: &[String], raised: &mut Option<(String, Raised)>) {
        if places.is_empty() {
            *raised = None;
            return;
        }
        let (named, others) = places.split_at(places.len().min(NAMED_MAX));
        let rest = if others.is_empty() { String::new() } else { format!(", and more in {} others", others.len()) };
        let message =
            format!("The data directory has set-aside MQTT messages without a Pod: {}{rest}", named.join(", "));
        if raised.as_ref().is_none_or(|(known, _)| *known != message) {
            *raised = Some((message.clone(), self.faults.raise(MESSAGES_STRANDED, "NoPodForMessages", message)));
        }
    }

    /// Returns whether the event was written.
    async fn report_session(&self, dir: &Path, id: &str) -> bool {
        if self.containers.last_known.is_disconnected() {
            return false;
        }
        let (kind, effect) = match is_of_node(id, self.node.as_str()) {
            true => (EventKind::Warning, "No other Pod gets the messages that the broker keeps in it"),
            false => (EventKind::Normal, "Unless a Pod on another node has it, its messages wait at the broker"),
        };
        let message = format!(
            "No Pod on this node uses the MQTT session `{id}` of {} any more. {effect}. Read them with that client ID, or \
             clear the session with a clean login",
            self.shown(dir)
        );
        let is_written = try_node_event(&self.client, &self.node, kind, "SessionLeft", &message).await;
        if is_written {
            // The event expires long before the session.
            tracing::warn!(client_id = id, path = %dir.display(), "no Pod on this node uses an MQTT session any more");
        }
        is_written
    }

    fn shown(&self, dir: &Path) -> String {
        dir.strip_prefix(self.containers.layout.root()).unwrap_or(dir).display().to_string()
    }
}

fn plan(homes: &[Home]) -> Vec<(PathBuf, Finding)> {
    let is_used = |id: &str| homes.iter().any(|home| home.pods > 0 && home.saved.client_id.as_deref() == Some(id));
    let mut found = Vec::new();
    for Home { dir, saved, noted, ended, pods } in homes {
        if *pods == 0 && saved.messages > 0 {
            found.push((dir.clone(), Finding::Messages(saved.messages)));
        }
        // Several Pods may have different IDs, of which only the last one is saved.
        if *pods > 1 {
            continue;
        }
        let id = saved.client_id.as_deref().unwrap_or_default();
        let earlier = noted.as_deref().unwrap_or(id);
        let current = if *pods == 0 { "" } else { id };
        if earlier != current || (noted.is_none() && !current.is_empty()) {
            let left = Some(earlier).filter(|id| !id.is_empty() && !is_used(id) && ended.as_deref() != Some(*id));
            found.push((dir.clone(), Finding::Session { left: left.map(str::to_owned), current: current.to_owned() }));
        }
    }
    found
}

/// Whether the end of a directory's session has been reported. Blocks.
pub(super) fn is_reported(dir: &Path) -> bool {
    fs::read(dir.join(IN_USE_FILE)).is_ok_and(|noted| noted.is_empty())
}

/// Lists the directories of containers below `mqtt/`. Blocks.
pub(super) fn directories(root: PathBuf) -> Vec<PathBuf> {
    let below = |dirs: Vec<PathBuf>, _| {
        let entries = dirs.into_iter().flat_map(fs::read_dir).flatten().flatten();
        entries.filter(|entry| entry.file_type().is_ok_and(|it| it.is_dir())).map(|entry| entry.path()).collect()
    };
    (0..DEPTH).fold(vec![root], below)
}

/// Returns `None` until the node knows its Pods. Blocks.
fn scan(containers: &Containers) -> Option<Vec<Home>> {
    let dirs = directories(containers.layout.mqtt());
    let mut users: BTreeMap<PathBuf, usize> = dirs.into_iter().map(|dir| (dir, 0)).collect();
    if !users.is_empty() {
        count_users(containers, &mut users)?;
    }
    let read = |(dir, pods): (PathBuf, usize)| {
        let home = MqttHome { dir, ..MqttHome::default() };
        let failed = |error: &_| tracing::warn!(%error, path = %home.dir.display(), "listing MQTT messages failed");
        // A session reports its own directory.
        let saved = match pods {
            0 => SavedSession::read(&home).inspect_err(failed).ok()?,
            _ => SavedSession { client_id: SavedSession::client_id(&home), messages: 0 },
        };
        let noted = fs::read_to_string(home.dir.join(IN_USE_FILE)).ok();
        let ended = SavedSubscriptions::read(&home.dir).filter(|it| it.count == 0).map(|it| it.client_id);
        Some(Home { noted, ended, dir: home.dir, saved, pods })
    };
    Some(users.into_iter().filter_map(read).collect())
}

fn count_users(containers: &Containers, users: &mut BTreeMap<PathBuf, usize>) -> Option<()> {
    let Containers { sandboxes, layout, .. } = containers;
    for (uid, pod) in sandboxes.are_listed().then(|| sandboxes.known())? {
        let has_ended = matches!(pod.status.as_ref().and_then(|it| it.phase.as_deref()), Some("Succeeded" | "Failed"));
        let Some(spec) = pod.spec.as_ref().filter(|_| !has_ended) else { continue };
        for container in spec.containers.iter().chain(spec.init_containers.iter().flatten()) {
            let name = container.name.as_str();
            // An image that has not been pulled may have a trigger.
            let home = match sandboxes.with(&uid, |sandbox| sandbox.images.get(name).cloned()).flatten() {
                Some(image) => of(layout, &pod, name, &image),
                None => named(layout, &pod, name),
            };
            if let Some(count) = home.and_then(|home| users.get_mut(&home.dir)) {
                *count += 1;
            }
        }
    }
    Some(())
}

/// A failure only repeats an event.
async fn note(dir: &Path, client_id: &str) {
    let file = dir.join(IN_USE_FILE);
    let text = client_id.to_owned();
    if let Ok(Err(error)) = spawn_blocking(move || dhow_files::write(&file, text.as_bytes(), Access::Private)).await {
        tracing::debug!(%error, path = %dir.display(), "noting an MQTT session failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_no_pod_uses_is_reported_and_a_session_only_once() {
        let home = |(pods, messages, id, noted): (usize, usize, Option<&str>, Option<&str>)| Home {
            dir: PathBuf::new(),
            saved: SavedSession { client_id: id.map(str::to_owned), messages },
            noted: noted.map(str::to_owned),
            ended: id.filter(|id| *id == "ended").map(str::to_owned),
            pods,
        };
        let session = |left: Option<&str>, current: &str| Finding::Session {
            left: left.map(str::to_owned),
            current: current.to_owned(),
        };
        let a = Some("a");
        let b = Some("b");
        let reported = Some("");
        for (case, homes, expected) in [
            ("new", vec![(1, 2, a, None)], vec![session(None, "a")]),
            ("running", vec![(1, 2, a, a)], vec![]),
            ("gone", vec![(0, 2, a, a)], vec![Finding::Messages(2), session(a, "")]),
            ("gone before an upgrade", vec![(0, 0, a, None)], vec![session(a, "")]),
            ("unsubscribed", vec![(0, 0, Some("ended"), Some("ended"))], vec![session(None, "")]),
            ("reported", vec![(0, 2, a, reported)], vec![Finding::Messages(2)]),
            ("back", vec![(1, 2, a, reported)], vec![session(None, "a")]),
            ("clean session", vec![(0, 0, None, None)], vec![]),
            ("clean from now on", vec![(1, 0, None, a)], vec![session(a, "")]),
            ("new ID during a rollout", vec![(2, 0, b, a)], vec![]),
            ("new ID", vec![(1, 0, b, a)], vec![session(a, "b")]),
            ("renamed with its ID", vec![(0, 0, a, a), (1, 0, a, a)], vec![session(None, "")]),
        ] {
            let found = plan(&homes.into_iter().map(home).collect::<Vec<_>>());
            assert_eq!(found.into_iter().map(|(_, finding)| finding).collect::<Vec<_>>(), expected, "{case}");
        }
    }
}
