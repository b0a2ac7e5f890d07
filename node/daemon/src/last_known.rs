//! The last known cluster state on disk, from which a node runs its Pods and routes while no control node is reachable.
//!
//! Changes gather in memory and are written in batches (`journal`). `contact` decides when the saved state is used.
//!
//! | key | value |
//! |---|---|
//! | `range` | the Pod ranges. Without them, as after a revocation, the node does not start offline |
//! | `pod/<uid>`, `initialized/<uid>` | a Pod; a mark that its init containers have completed |
//! | `object/<namespace><path>`, `secret/<namespace>/<name>` | a source of volumes or variables, or a template; `null` if it does not exist |
//! | `route/`, `route-configmap/`, `route-secret/` | Ingresses, Gateways and what they refer to |
//! | `workload/<hash>` | a Pod of another node, as a control node has confirmed it |
//! | `kept` | the Pods, volumes and Services that a restored cluster lacks |
//! | `event/<name>` | an Event that could not be sent |
//! | `service/`, `slice/`, `namespace/`, `networkpolicy/`, `node/` | the network's tables |
//!
//! Secrets are saved only with a key (`secret_key`), and always encrypted.

pub(crate) mod contact;
pub(crate) mod journal;
pub(crate) mod kept;
pub(crate) mod secret_key;
pub(crate) mod sources;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_agent::k8s::Pod;
use dhow_agent::readiness::View;
use dhow_api::Tree;
use dhow_pki::SealKey;
use dhow_tasks::{Duties, Stop};
use dhow_types::{Chain, Uid};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::{Notify, watch};

use crate::layout::Layout;
use crate::pod_views::compact_pod::compact;
use contact::Contact;
use journal::{Journal, with_prefix};
use secret_key::KeepSecrets;

/// How often changes are written. What is younger is lost with the power, and the node starts from what was before.
const WRITE_EVERY: Duration = Duration::from_secs(5);
/// Writing ten thousand pods takes a moment. The next write waits so many times as long, up to [`REST_MAX`].
const REST_TIMES: u32 = 100;
/// Also the pause after a failed write, so that a full disk is not worn out.
const REST_MAX: Duration = Duration::from_secs(60);

const RANGE: &str = "range";
const PODS: &str = "pod/";
const INITIALIZED: &str = "initialized/";
/// Only the nodes of a Site save Nodes.
const NODES: &str = "node/";
pub(crate) const OBJECTS: &str = "object/";
pub(crate) const SECRETS: &str = "secret/";
pub(crate) const ROUTE_SECRETS: &str = "route-secret/";
/// The kinds that are all listed, or taken from the saved state, by the time that the Pods are listed.
const LISTED: [&str; 7] = [PODS, INITIALIZED, "service/", "slice/", "namespace/", "networkpolicy/", NODES];

/// A change that has yet to be written.
#[derive(Clone)]
enum Record {
    Pod(Arc<Pod>),
    Json(Arc<str>),
    Removed,
}

impl Record {
    fn text(&self) -> Option<String> {
        match self {
            Self::Pod(pod) => Some(serde_json::to_string(pod).expect("a Pod is serializable")),
            Self::Json(json) => Some(json.replace('\n', " ")),
            Self::Removed => None,
        }
    }
}

#[derive(Default)]
struct Changes {
    /// Each with a serial number, which tells whether it was replaced during a write.
    pending: BTreeMap<String, (u64, Record)>,
    serial: u64,
    /// The keys of [`LISTED`] that an earlier agent saved and this one has not.
    unconfirmed: BTreeSet<String>,
    /// A Pod is gone, so its sources may be unused.
    may_have_unused: bool,
}

/// The saved state, with the changes that are not written yet.
pub(crate) struct LastKnown {
    data_dir: PathBuf,
    journal: Journal,
    key: Option<SealKey>,
    changes: Mutex<Changes>,
    /// Keeps an older batch from being written after a newer one.
    writing: Mutex<()>,
    /// Starts the next write at once.
    hurry: Notify,
    has_earlier_state: bool,
    contact: watch::Sender<Contact>,
    kept: watch::Sender<kept::Kept>,
    /// The readiness of this node's Pods, which corrects the saved EndpointSlices.
    pub(crate) ready: watch::Sender<View>,
}

/// A snapshot of the saved Pods and Namespaces.
pub(crate) struct Saved(BTreeMap<String, String>);

impl Saved {
    /// Returns the Pod with a UID.
    pub(crate) fn pod(&self, uid: &str) -> Option<Pod> {
        serde_json::from_str(self.0.get(&format!("{PODS}{uid}"))?).ok()
    }

    /// Returns all objects of a kind.
    pub(crate) fn all<T: DeserializeOwned>(&self, kind: &str) -> Vec<T> {
        with_prefix(&self.0, kind).filter_map(|(_, json)| serde_json::from_str(json).ok()).collect()
    }
}

impl LastKnown {
    /// Opens and repairs the saved state, and removes Secrets that the key does not decrypt. Fails only for the key. Blocks.
    pub(crate) fn open(layout: &Layout, keep_secrets: &KeepSecrets) -> io::Result<Self> {
        let key = keep_secrets.load(layout.root())?;
        let journal = Journal::open(&layout.last_known());
        let unconfirmed = LISTED.iter().flat_map(|prefix| journal.keys(prefix)).collect();
        let this = Self {
            data_dir: layout.root().to_owned(),
            has_earlier_state: journal.contains(RANGE),
            journal,
            key,
            changes: Mutex::new(Changes { unconfirmed, ..Changes::default() }),
            writing: Mutex::default(),
            hurry: Notify::new(),
            contact: watch::Sender::default(),
            kept: watch::Sender::default(),
            ready: watch::Sender::default(),
        };
        this.kept.send_replace(this.object(kept::KEY).unwrap_or_default());
        for prefix in [SECRETS, ROUTE_SECRETS] {
            this.retain(prefix, |key| this.object::<Tree>(key).is_some());
        }
        let removed = this.changes.lock().pending.len();
        if removed > 0 {
            tracing::warn!(removed, "removing the saved Secrets: --keep-secrets is off, or its key has changed");
        }
        if let Err(err) = dhow_files::remove_unfinished(layout.root()).and_then(|()| this.write()) {
            tracing::warn!(err = %Chain(&err), "rewriting the saved state failed");
        }
        Ok(this)
    }

    // ---- reading ----

    /// Returns whether outages are expected: the node keeps Secrets or belongs to a Site.
    pub(crate) fn is_edge(&self) -> bool {
        self.key.is_some() || self.is_in_site()
    }

    /// Returns whether the node belongs to a Site, also after an offline start.
    pub(crate) fn is_in_site(&self) -> bool {
        !self.keys(NODES).is_empty()
    }

    /// Returns the keys that start with `prefix`.
    pub(crate) fn keys(&self, prefix: &str) -> BTreeSet<String> {
        let changes = self.changes.lock();
        let mut keys = BTreeSet::from_iter(self.journal.keys(prefix));
        for (key, (_, record)) in with_prefix(&changes.pending, prefix) {
            if matches!(record, Record::Removed) {
                keys.remove(key)
            } else {
                keys.insert(key.clone())
            };
        }
        keys
    }

    fn text(&self, key: &str) -> Option<String> {
        let pending = self.changes.lock().pending.get(key).cloned();
        pending.map_or_else(|| self.journal.get(key), |(_, record)| record.text())
    }

    /// Returns the objects under a prefix, without those that a list has yet to confirm; `None` if one is unreadable.
    pub(crate) fn all<T: DeserializeOwned>(&self, prefix: &str) -> Option<Vec<T>> {
        self.confirmed_keys(prefix).iter().map(|key| self.object(key)).collect()
    }

    /// Returns the keys of those objects.
    pub(crate) fn confirmed_keys(&self, prefix: &str) -> BTreeSet<String> {
        let mut keys = self.keys(prefix);
        keys.retain(|key| !self.changes.lock().unconfirmed.contains(key));
        keys
    }

    /// Returns one object, decrypted if it is a Secret.
    pub(crate) fn object<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        let text = self.text(key)?;
        if !is_secret(key) {
            return serde_json::from_str(&text).ok();
        }
        let sealed = STANDARD.decode(text.trim_matches('"')).ok()?;
        // `from_slice` would compile a second decoder for each `T`.
        serde_json::from_str(str::from_utf8(&self.key.as_ref()?.open(key, &sealed).ok()?).ok()?).ok()
    }

    pub(crate) fn pods(&self) -> Vec<Arc<Pod>> {
        self.keys(PODS).iter().filter_map(|key| self.object(key)).map(compact).collect()
    }

    /// Returns whether a Pod's init containers have completed, and what they wrote is on the disk.
    pub(crate) fn is_initialized(&self, uid: &Uid) -> bool {
        self.text(&format!("{INITIALIZED}{uid}")).is_some()
    }

    /// Takes a snapshot, which has an earlier agent's Pods until [`Self::answered`].
    pub(crate) fn saved(&self) -> Saved {
        let keys = [PODS, "namespace/"].into_iter().flat_map(|prefix| self.keys(prefix));
        Saved(keys.filter_map(|key| self.text(&key).map(|text| (key, text))).collect())
    }

    // ---- changing ----

    /// Notes that the first list of Pods has been put. Objects that no list has confirmed are removed.
    pub(crate) fn answered(&self) {
        let unconfirmed = std::mem::take(&mut self.changes.lock().unconfirmed);
        unconfirmed.iter().for_each(|key| self.remove(key));
        self.contact.send_modify(|contact| contact.answered = true);
        self.changes.lock().may_have_unused = true;
    }

    fn put(&self, key: String, record: Record) {
        // A Pod can refer to any name, also to one that would end the line.
        if key.contains(char::is_control) {
            return;
        }
        let mut changes = self.changes.lock();
        changes.serial += 1;
        changes.unconfirmed.remove(&key);
        let serial = changes.serial;
        changes.pending.insert(key, (serial, record));
    }

    pub(crate) fn remove(&self, key: &str) {
        let is_pending = self.changes.lock().pending.contains_key(key);
        if is_pending || self.journal.contains(key) {
            self.put(key.to_owned(), Record::Removed);
        }
    }

    /// Removes the keys under a prefix for which `stays` is false.
    pub(crate) fn retain(&self, prefix: &str, stays: impl Fn(&str) -> bool) {
        self.keys(prefix).iter().filter(|key| !stays(key)).for_each(|key| self.remove(key));
    }

    pub(crate) fn put_range(&self, cidr: &str) {
        // Within the lock, so that a revocation cannot come between the check and the change.
        self.contact.send_modify(|contact| {
            contact.registered = true;
            if !contact.revoked {
                self.put_object(RANGE.to_owned(), &Tree::from(cidr));
            }
        });
    }

    pub(crate) fn put_pod(&self, uid: &str, pod: &Arc<Pod>) {
        self.changes.lock().unconfirmed.remove(&format!("{INITIALIZED}{uid}"));
        self.put(format!("{PODS}{uid}"), Record::Pod(pod.clone()));
        if pod.metadata.deletion_timestamp.is_some() {
            self.hurry_deletion();
        }
    }

    pub(crate) fn remove_pod(&self, uid: &Uid) {
        self.remove(&format!("{PODS}{uid}"));
        self.remove_initialized(uid);
        self.changes.lock().may_have_unused = true;
        self.hurry_deletion();
    }

    /// An edge node saves a deletion at once. After a power cut, it would run the Pod for as long as it is offline.
    fn hurry_deletion(&self) {
        if self.is_edge() {
            self.hurry.notify_one();
        }
    }

    /// Marks a Pod's init containers as completed, on an edge node only: the mark costs a sync of the file system.
    pub(crate) fn put_initialized(&self, uid: &Uid) {
        if self.is_edge() {
            self.put_object(format!("{INITIALIZED}{uid}"), &Tree::Bool(true));
        }
    }

    pub(crate) fn remove_initialized(&self, uid: &Uid) {
        self.remove(&format!("{INITIALIZED}{uid}"));
    }

    /// Removes the mark from the disk without delay, because init containers are about to rewrite their files.
    pub(crate) fn reinitialize(&self, uid: &Uid) {
        if self.is_initialized(uid) {
            self.remove_initialized(uid);
            self.hurry.notify_one();
        }
    }

    /// Saves an object. A Secret is encrypted, or dropped if the node keeps none.
    pub(crate) fn put_object(&self, key: String, object: &Tree) {
        if !is_secret(&key) {
            return self.put_json(key, object.to_string());
        }
        // Each encryption gives other bytes, so the journal cannot tell that nothing has changed.
        let Some(seal) = self.key.as_ref().filter(|_| self.object::<Tree>(&key).as_ref() != Some(object)) else {
            return;
        };
        match seal.seal(&key, object.to_string().as_bytes()) {
            Ok(sealed) => self.put_json(key, format!("\"{}\"", STANDARD.encode(sealed))),
            Err(err) => tracing::warn!(key, err = %Chain(&err), "encrypting a Secret failed"),
        }
    }

    /// Saves any object other than a Secret, under a key that begins with its kind.
    pub(crate) fn put_json(&self, key: String, json: String) {
        self.put(key, Record::Json(json.into()));
    }

    // ---- the files ----

    /// Removes the ConfigMaps, Secrets and claims that none of the node's Pods refers to.
    fn remove_unused(&self, pods: impl FnOnce() -> Vec<(Uid, Arc<Pod>)>) {
        if !self.contact.borrow().answered || !std::mem::take(&mut self.changes.lock().may_have_unused) {
            return;
        }
        let began = self.changes.lock().serial;
        let mut unused: BTreeSet<_> = [OBJECTS, SECRETS].iter().flat_map(|prefix| self.keys(prefix)).collect();
        if !unused.is_empty() {
            for key in pods().iter().flat_map(|(_, pod)| sources::keys_of(pod, self)) {
                unused.remove(&key);
            }
            // A Pod that has arrived meanwhile may have read an object again, such as the claim of its predecessor.
            let changes = &mut *self.changes.lock();
            unused.retain(|key| changes.pending.get(key).is_none_or(|(serial, _)| *serial <= began));
            changes.serial += 1;
            let serial = changes.serial;
            changes.pending.extend(unused.into_iter().map(|key| (key, (serial, Record::Removed))));
        }
    }

    /// Writes the pending changes, which stay pending if that fails. Blocks.
    fn write(&self) -> io::Result<()> {
        let _writing = self.writing.lock();
        let pending = self.changes.lock().pending.clone();
        // The mark must not reach the disk before the files that the init containers wrote.
        if with_prefix(&pending, INITIALIZED).any(|(_, (_, record))| !matches!(record, Record::Removed)) {
            dhow_files::sync_file_system(&self.data_dir)?;
        }
        let batch = pending.iter().map(|(key, (_, record))| (key.clone(), record.text()));
        self.journal.write(batch.collect(), is_secret)?;
        let is_newer = |key: &String, serial: u64| pending.get(key).is_none_or(|(written, _)| *written != serial);
        self.changes.lock().pending.retain(|key, (serial, _)| is_newer(key, *serial));
        Ok(())
    }
}

fn is_secret(key: &str) -> bool {
    key.starts_with(SECRETS) || key.starts_with(ROUTE_SECRETS)
}

/// Returns the part of a ConfigMap or Secret that is saved; `null` if it does not exist.
pub(crate) fn content(object: Option<&Tree>) -> Tree {
    object.map_or(Tree::Null, |object| json!({"data": object["data"], "binaryData": object["binaryData"]}))
}

/// Writes changes until told to stop, and then once more. `pods` lists the Pods whose sources must stay.
pub(crate) async fn keep(
    saved: Arc<LastKnown>,
    pods: impl Fn() -> Vec<(Uid, Arc<Pod>)> + Clone + Send + 'static,
    duties: Duties,
    stop: Stop,
) {
    let mut rest = WRITE_EVERY;
    let mut stopped = false;
    while !stopped {
        stopped = stop.or(tokio::time::timeout(rest, saved.hurry.notified())).await.is_none();
        let saved = saved.clone();
        let pods = pods.clone();
        let write = move || {
            // By processor time: a slow disk is no reason to lose more than a few seconds with the power.
            let began = thread_time();
            saved.remove_unused(pods);
            saved.write().map(|()| thread_time().saturating_sub(began))
        };
        let written = dhow_tasks::spawn_blocking(write).await.map_err(io::Error::other).and_then(|written| written);
        let took = duties.report("saving the state for an offline start", written.as_ref().map_err(|err| Chain(err)));
        rest = took.map_or(REST_MAX, |took| (*took * REST_TIMES).clamp(WRITE_EVERY, REST_MAX));
    }
}

fn thread_time() -> Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests;
