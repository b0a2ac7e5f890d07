//! Stands between the watch of Pods and the runner, so that the node of a Site keeps its Pods after a restore.
//!
//! For a kept Pod, it plays the part of the API server: it lists the Pod, takes its status, and deletes it. The store's Pods
//! of the same DaemonSet reach the runner only once the kept Pod has ended. `dhow_fleet::restore` makes the decisions, and
//! `requests` talks to the store.

mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::k8s::{Pod, PodStatus, Timestamp};
use dhow_api::Tree;
use dhow_client::Event;
use dhow_fleet::restore::Kept;
use dhow_health::mqtt::{DEPARTURE, Departure};
use dhow_tasks::Stop;
use dhow_types::{Chain, Uid};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::last_known::kept::daemon_set_of;
use crate::last_known::sources::{Source, revision_name};
use crate::pod_views::compact_pod::{CompactPod, compact};
use crate::pods::Pods;

/// The pause after a failed request.
const RETRY: Duration = Duration::from_secs(5);
/// The time after which requests are given up. The changes of other Pods wait for them.
const REQUESTS_MAX: Duration = Duration::from_secs(20);

/// A write of the runner for which the store has no Pod.
pub(super) enum Write {
    Status(Uid, String),
    Deleted(Uid),
}

/// A DaemonSet whose Pod the node keeps.
struct Hold {
    own: Arc<Pod>,
    /// The store's Pods, by their UIDs.
    withheld: BTreeMap<String, Arc<Pod>>,
    /// The UID of the Pod that `own` was last compared with, and the time of the next comparison.
    compared: Option<(Option<String>, Instant)>,
    /// The time from which the lack of a Pod in the store is reported.
    absent_from: Option<Instant>,
    differences: Option<Kept>,
    /// The UID of the Pod that has the status of `own`, and that status.
    stood_in: (String, String),
}

pub(super) struct Keeper {
    pods: Arc<Pods>,
    /// By the namespace and name of the DaemonSet.
    holds: BTreeMap<(String, String), Hold>,
    /// The namespaces and names of the ControllerRevisions that have yet to be saved.
    templates: BTreeSet<(String, String)>,
    /// The Pods that the runner has got, and that are still marked as withheld.
    marked: Vec<Arc<Pod>>,
    /// Events for the runner.
    out: Vec<Event<CompactPod>>,
    is_listed: bool,
}

impl Keeper {
    pub(super) fn new(pods: Arc<Pods>) -> Self {
        Self {
            pods,
            holds: BTreeMap::new(),
            templates: BTreeSet::new(),
            marked: Vec::new(),
            out: Vec::new(),
            is_listed: false,
        }
    }

    /// Passes events on until told to stop.
    pub(super) async fn run(
        mut self,
        mut stored: mpsc::Receiver<Event<CompactPod>>,
        mut writes: mpsc::Receiver<Write>,
        runner: mpsc::Sender<Event<CompactPod>>,
        stop: Stop,
    ) {
        let mut annotations = self.pods.node_annotations.clone();
        let mut kept = self.pods.last_known.kept();
        let mut wake = None;
        let work = async {
            loop {
                tokio::select! {
                    Some(event) = stored.recv() => self.handle_stored(event),
                    Some(write) = writes.recv(), if self.is_listed => self.handle_write(write),
                    Ok(()) = annotations.changed() => {}
                    Ok(()) = kept.changed() => self.holds.values_mut().for_each(|hold| hold.compared = None),
                    () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {}
                }
                self.flush(&runner).await;
                if !self.is_listed || !stored.is_empty() {
                    continue;
                }
                let result = tokio::time::timeout(REQUESTS_MAX, self.reconcile()).await;
                if let Ok(Err(err)) = &result {
                    tracing::debug!(err = %Chain(err), "comparing the node's Pods with the cluster failed");
                }
                let compared = self.holds.values().filter_map(|hold| Some(hold.compared.as_ref()?.1));
                wake = if matches!(result, Ok(Ok(()))) { compared.min() } else { Some(Instant::now() + RETRY) };
                self.flush(&runner).await;
            }
        };
        stop.or(work).await;
    }

    async fn flush(&mut self, runner: &mpsc::Sender<Event<CompactPod>>) {
        for event in self.out.drain(..) {
            // The runner ends only when the node stops.
            let _stopping = runner.send(event).await;
        }
    }

    fn handle_stored(&mut self, event: Event<CompactPod>) {
        match event {
            Event::Restarted(mut list) => {
                self.begin_holds(&list);
                list.retain(|pod| !self.withhold(&pod.0));
                list.extend(self.holds.values().map(|hold| CompactPod(hold.own.clone())));
                self.out.push(Event::Restarted(list));
            }
            Event::Applied(pod) if self.withhold(&pod.0) => {}
            Event::Deleted(pod) if self.hold_of(&pod.0).and_then(|it| it.withheld.remove(uid_of(&pod.0))).is_some() => {
            }
            event => self.out.push(event),
        }
    }

    /// Keeps the Pods that a list lacks.
    fn begin_holds(&mut self, list: &[CompactPod]) {
        self.is_listed = true;
        let saved = &self.pods.last_known;
        saved.notice(*self.pods.client.generation().borrow());
        let mut earlier = std::mem::take(&mut self.holds);
        for pod in saved.kept_pods() {
            let Some((namespace, set)) = daemon_set_of(&pod) else { continue };
            let key = (namespace.to_owned(), set.to_owned());
            if list.iter().any(|stored| uid_of(&stored.0) == uid_of(&pod)) {
                continue;
            }
            let known = earlier.remove(&key).filter(|known| uid_of(&known.own) == uid_of(&pod));
            if known.is_none() {
                tracing::warn!(namespace, pod = pod.metadata.name, "keeping a Pod that the restored cluster lacks");
            }
            let hold = Hold {
                differences: known.as_ref().and_then(|known| known.differences.clone()),
                own: known.map_or_else(|| compact(pod), |known| known.own),
                withheld: BTreeMap::new(),
                compared: None,
                absent_from: None,
                stood_in: Default::default(),
            };
            self.holds.insert(key, hold);
        }
        saved.change_kept(|kept| kept.pods.retain(|uid, _| self.holds.values().any(|it| uid_of(&it.own) == uid)));
    }

    fn hold_of(&mut self, pod: &Pod) -> Option<&mut Hold> {
        let set = daemon_set_of(pod)?;
        self.holds.iter_mut().find(|((namespace, name), _)| (namespace.as_str(), name.as_str()) == set).map(|it| it.1)
    }

    /// Returns whether a Pod is withheld from the runner.
    fn withhold(&mut self, pod: &Arc<Pod>) -> bool {
        if let Some(hold) = self.hold_of(pod) {
            hold.withheld.insert(uid_of(pod).to_owned(), pod.clone());
            return true;
        }
        self.prepare(pod);
        false
    }

    /// Notes the requests for a Pod that goes to the runner.
    fn prepare(&mut self, pod: &Arc<Pod>) {
        if requests::is_marked(pod) {
            self.marked.retain(|known| uid_of(known) != uid_of(pod));
            self.marked.push(pod.clone());
        }
        // An adoption needs the template, which cannot be derived from the Pod.
        let saved = &self.pods.last_known;
        if let Some(((namespace, _), name)) = daemon_set_of(pod).zip(revision_name(pod))
            && pod.metadata.deletion_timestamp.is_none()
            && saved.keys(&Source::Template.key(namespace, &name)).is_empty()
            && saved.is_in_site()
        {
            self.templates.insert((namespace.to_owned(), name));
        }
    }

    fn handle_write(&mut self, write: Write) {
        let (Write::Status(uid, _) | Write::Deleted(uid)) = &write;
        let Some((key, hold)) = self.holds.iter_mut().find(|(_, hold)| uid_of(&hold.own) == uid.as_str()) else {
            return;
        };
        if let Write::Status(_, patch) = &write {
            if let Some(status) = patched(hold.own.status.as_ref(), patch) {
                Arc::make_mut(&mut hold.own).status = Some(status);
                self.out.push(Event::Applied(CompactPod(hold.own.clone())));
            }
            return;
        }
        let key = key.clone();
        let Some(Hold { own, withheld, .. }) = self.holds.remove(&key) else { return };
        self.pods.last_known.change_kept(|kept| _ = kept.pods.remove(uid.as_str()));
        self.out.push(Event::Deleted(CompactPod(own)));
        for pod in withheld.into_values() {
            self.prepare(&pod);
            self.out.push(Event::Applied(CompactPod(pod)));
        }
    }
}

impl Hold {
    fn is_ending(&self) -> bool {
        self.own.metadata.deletion_timestamp.is_some()
    }

    /// Returns the event that terminates the kept Pod gracefully.
    fn end(&mut self) -> Event<CompactPod> {
        tracing::info!(pod = self.own.metadata.name, "stopping the Pod that was kept since the restore");
        let metadata = &mut Arc::make_mut(&mut self.own).metadata;
        metadata.deletion_timestamp = Some(Timestamp(dhow_tasks::now()));
        // No controller sees this Pod, and its successor starts only after it.
        let annotations = Arc::make_mut(metadata.annotations.get_or_insert_default());
        annotations.insert(DEPARTURE.to_owned(), Departure::Kept.as_str().to_owned());
        self.differences = None;
        self.compared = None;
        Event::Applied(CompactPod(self.own.clone()))
    }
}

fn uid_of(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

/// Applies a status of the agent, which has each list in full, besides directives for the API server.
fn patched(status: Option<&PodStatus>, patch: &str) -> Option<PodStatus> {
    let Ok(Tree::Object(mut fields)) = serde_json::from_str(patch) else { return None };
    fields.values_mut().filter_map(Tree::as_array_mut).for_each(|list| list.retain(|it| it.get("$patch").is_none()));
    let mut status = serde_json::json!(status);
    fields.into_iter().for_each(|(name, value)| status[name] = value);
    serde_json::from_str(&status.to_string()).ok()
}
