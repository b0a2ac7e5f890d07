//! Keeps the logs of deleted Pods in one directory: their files under unchanged names, and a `<uid>.json` for each Pod.
//!
//! Files are renamed into the directory and nothing is synced, so a deletion stays cheap. The next start removes
//! whatever a power cut has left incomplete.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use dhow_api::Tree;
use dhow_logs::{FairQueue, Retention, Source};
use dhow_metrics::{Page, plain};
use dhow_tasks::{Stop, now};
use dhow_types::{ColdSort, Time};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::last_known::Saved;
use crate::layout::remove;
use crate::logs::files::{self, LogFile, copy_from};
use crate::logs::sources::Namespaces;

/// The interval at which expired logs are removed. Searches skip them at once.
const EXPIRE_EVERY: Duration = Duration::from_secs(60);
/// The version of the metadata files. Logs with another version are removed.
const VERSION: u32 = 1;
/// The memory for each file of a retained Pod.
const FILE_METADATA_BYTES: u64 = 384;

/// The content of `<uid>.json`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    version: u32,
    deleted_ms: i64,
    pod: Source,
}

/// The logs of one deleted Pod.
pub(crate) struct RetainedPod {
    pub(crate) source: Source,
    pub(crate) files: Vec<LogFile>,
    deleted: Time,
    disk_bytes: u64,
}

/// The retained logs of a node. The methods that use the index block.
pub(crate) struct Retained {
    dir: PathBuf,
    retention: Retention,
    /// Held while files are moved, so that a search finds a log either here or in its Pod's directory.
    index: Mutex<Index>,
    has_disk_pressure: AtomicBool,
    is_hardened: AtomicBool,
    pods: AtomicU64,
    bytes: AtomicU64,
    displaced: AtomicU64,
}

#[derive(Default)]
struct Index {
    is_loaded: bool,
    queue: FairQueue<Arc<RetainedPod>>,
    uids: BTreeSet<String>,
}

impl Retained {
    pub(crate) fn new(dir: PathBuf, retention: Retention) -> Self {
        let [pods, bytes, displaced] = [0; 3].map(AtomicU64::new);
        Self {
            dir,
            retention,
            index: Mutex::default(),
            has_disk_pressure: AtomicBool::new(false),
            is_hardened: AtomicBool::new(false),
            pods,
            bytes,
            displaced,
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.retention.is_enabled() && !self.has_disk_pressure.load(Ordering::Relaxed)
    }

    /// Suspends retention during disk pressure, because an eviction must free the space of the Pod's logs.
    pub(crate) fn set_disk_pressure(&self, has_pressure: bool) {
        self.has_disk_pressure.store(has_pressure, Ordering::Relaxed);
    }

    /// Takes over the logs of a deleted Pod. The caller removes the files that stay behind.
    pub(crate) fn retain(&self, source: Source, mut files: Vec<LogFile>, now: Time) {
        files.retain(|file| file.bytes > 0);
        if files.is_empty() || !self.is_enabled() {
            return;
        }
        let mut index = self.lock();
        if index.uids.contains(&source.uid) {
            return;
        }
        // Every log's newest file comes first, and small ones before large ones: a verbose sidecar displaces nothing.
        files.cold_sort_by_key(|file| (file.rotation, file.bytes, Reverse(file.attempt)));
        let metadata = Metadata { version: VERSION, deleted_ms: now.as_ms(), pod: source };
        let path = self.metadata_path(&metadata.pod);
        let text = serde_json::to_vec(&metadata).expect("it is serializable");
        let written =
            DirBuilder::new().recursive(true).mode(0o700).create(&self.dir).and_then(|()| fs::write(&path, &text));
        if let Err(err) = written {
            tracing::warn!(pod = metadata.pod.name, %err, "retaining the logs of a deleted Pod failed");
            return remove(fs::remove_file(&path), &path);
        }
        let plan = self.retention.plan_files(files.iter().map(|file| file.bytes));
        let kept = files.iter().zip(plan).filter(|(_, bytes)| *bytes > 0);
        let files = kept.filter_map(|(file, bytes)| self.take_file(file, bytes)).collect();
        self.insert(&mut index, metadata, text.len() as u64, files);
        self.shrink(&mut index, self.retention.bytes_max);
    }

    /// Takes over the logs of Pods that were deleted while no agent ran, as far as the last agent has saved their objects.
    pub(crate) fn retain_orphans(&self, orphans: &[LogFile], saved: &Saved) {
        let namespaces = Namespaces::default();
        namespaces.begin_pods();
        saved.all::<Tree>("namespace/").iter().for_each(|namespace| namespaces.put(namespace));
        for (uid, files) in by_pod(orphans.iter().cloned()) {
            if let Some(pod) = saved.pod(&uid) {
                self.retain(namespaces.source(&pod), files, now());
            }
        }
    }

    /// Returns the Pods whose logs have not expired.
    pub(crate) fn pods(&self, now: Time) -> Vec<Arc<RetainedPod>> {
        self.lock().queue.iter().filter(|pod| !self.retention.has_expired(pod.deleted, now)).cloned().collect()
    }

    /// Returns the description of a retained Pod.
    pub(super) fn source(&self, uid: &str) -> Option<Source> {
        let text = fs::read(self.metadata_path(&Source { uid: uid.to_owned(), ..Source::default() })).ok()?;
        serde_json::from_slice::<Metadata>(&text).ok().map(|metadata| metadata.pod)
    }

    pub(crate) fn set_hardened(&self, is_hardened: bool) {
        self.is_hardened.store(is_hardened, Ordering::Relaxed);
    }

    /// Removes all logs, because the node's disk is nearly full. In a hardened cluster, removes only those of the
    /// namespace that fills it, so that no namespace can erase another's.
    pub(crate) fn relieve_pressure(&self, offender: Option<&str>) {
        let mut index = self.lock();
        let is_hardened = self.is_hardened.load(Ordering::Relaxed);
        let displaced = index.queue.extract(|pod| !is_hardened || offender == Some(pod.source.namespace.as_str()));
        self.displaced.fetch_add(displaced.len() as u64, Ordering::Relaxed);
        self.discard(&mut index, &displaced);
    }

    /// Removes expired logs until told to stop.
    pub(super) async fn keep_expiring(self: Arc<Self>, stop: Stop) {
        loop {
            let retained = self.clone();
            if let Err(err) = dhow_tasks::spawn_blocking(move || retained.expire(now())).await {
                tracing::error!(%err, "removing expired logs panicked");
            }
            if stop.or(tokio::time::sleep(EXPIRE_EVERY)).await.is_none() {
                return;
            }
        }
    }

    pub(super) fn add_to(&self, page: &mut Page) {
        let value = |counter: &AtomicU64| plain(Some(counter.load(Ordering::Relaxed) as f64));
        page.gauge("dhow_log_retained_pods", "Deleted Pods whose logs are retained", value(&self.pods));
        page.gauge("dhow_log_retained_bytes", "Disk space of the logs of deleted Pods", value(&self.bytes));
        let help = "Deleted Pods whose logs were removed early for lack of space";
        page.counter("dhow_log_displaced_pods", help, value(&self.displaced));
    }

    fn expire(&self, now: Time) {
        let mut index = self.lock();
        let expired = index.queue.expire(|pod| self.retention.has_expired(pod.deleted, now));
        self.discard(&mut index, &expired);
    }

    fn lock(&self) -> MutexGuard<'_, Index> {
        let mut index = self.index.lock();
        if !std::mem::replace(&mut index.is_loaded, true) {
            self.load(&mut index);
        }
        index
    }

    /// Reads the directory, and applies limits that may have changed since the last start.
    fn load(&self, index: &mut Index) {
        let mut logs = by_pod(files::list(&self.dir, |_| true).into_iter());
        let mut pods = Vec::new();
        for path in files::paths(&self.dir).filter(|path| path.extension().is_some_and(|end| end == "json")) {
            let text = fs::read(&path).unwrap_or_default();
            let metadata = serde_json::from_slice::<Metadata>(&text).ok();
            match metadata.filter(|found| found.version == VERSION && self.metadata_path(&found.pod) == path) {
                Some(metadata) => pods.push((metadata, text.len() as u64)),
                None => remove(fs::remove_file(&path), &path),
            }
        }
        pods.cold_sort_by_key(|(metadata, _)| metadata.deleted_ms);
        for (metadata, bytes) in pods {
            let files = logs.remove(&metadata.pod.uid).unwrap_or_default();
            self.insert(index, metadata, bytes, files);
        }
        logs.values().flatten().for_each(|file| remove(fs::remove_file(&file.path), &file.path));
        self.shrink(index, self.retention.bytes_max);
    }

    /// Moves the last `bytes` of a file into the directory.
    fn take_file(&self, file: &LogFile, bytes: u64) -> Option<LogFile> {
        let to = self.dir.join(file.path.file_name()?);
        // A rename fails if the logs are on a file system of their own.
        let is_moved = bytes == file.bytes && fs::rename(&file.path, &to).is_ok();
        if !is_moved && let Err(err) = copy_from(&file.path, file.bytes - bytes, &to) {
            tracing::warn!(path = %file.path.display(), %err, "retaining a log failed");
            remove(fs::remove_file(&to), &to);
        }
        LogFile::at(to, |_| true)
    }

    fn insert(&self, index: &mut Index, metadata: Metadata, metadata_bytes: u64, files: Vec<LogFile>) {
        let Metadata { deleted_ms, pod: source, .. } = metadata;
        if files.is_empty() {
            let path = self.metadata_path(&source);
            return remove(fs::remove_file(&path), &path);
        }
        let disk_bytes = Retention::disk_bytes(files.iter().map(|file| file.bytes).chain([metadata_bytes]));
        let cost = self.retention.cost(disk_bytes, source.bytes() + files.len() as u64 * FILE_METADATA_BYTES);
        let pod = Arc::new(RetainedPod { source, files, deleted: Time::from_ms(deleted_ms), disk_bytes });
        index.uids.insert(pod.source.uid.clone());
        index.queue.push(&pod.source.namespace, cost, pod.clone());
        self.pods.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(disk_bytes, Ordering::Relaxed);
    }

    fn shrink(&self, index: &mut Index, bytes_max: u64) {
        let displaced = index.queue.shrink_to(bytes_max);
        self.displaced.fetch_add(displaced.len() as u64, Ordering::Relaxed);
        self.discard(index, &displaced);
    }

    fn discard(&self, index: &mut Index, pods: &[Arc<RetainedPod>]) {
        for pod in pods {
            index.uids.remove(&pod.source.uid);
            self.pods.fetch_sub(1, Ordering::Relaxed);
            self.bytes.fetch_sub(pod.disk_bytes, Ordering::Relaxed);
            for path in [&self.metadata_path(&pod.source)].into_iter().chain(pod.files.iter().map(|file| &file.path)) {
                remove(fs::remove_file(path), path);
            }
        }
    }

    /// The UID is safe in a path, because it is part of the name of a log file.
    fn metadata_path(&self, source: &Source) -> PathBuf {
        self.dir.join(format!("{}.json", source.uid))
    }
}

fn by_pod(files: impl Iterator<Item = LogFile>) -> BTreeMap<String, Vec<LogFile>> {
    let mut pods = BTreeMap::<_, Vec<_>>::new();
    files.for_each(|file| pods.entry(file.uid.clone()).or_default().push(file));
    pods
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str = "2026-01-02T15:04:05.000000000Z stdout F a line\n";
    const RETENTION: Retention = Retention { time: Duration::from_secs(100), bytes_max: 64 << 10 };

    fn open(dir: &Path, retention: Retention) -> Retained {
        Retained::new(dir.join("retained"), retention)
    }

    fn delete(retained: &Retained, (namespace, uid): (&str, &str), lines: usize, second: i64) {
        let path = retained.dir.with_file_name(format!("{namespace}_web_{uid}_c.0.log"));
        fs::write(&path, LINE.repeat(lines)).unwrap();
        let source = Source { namespace: namespace.into(), uid: uid.into(), ..Source::default() };
        retained.retain(source, LogFile::at(path, |_| true).into_iter().collect(), Time::from_secs(second));
    }

    /// Returns the UIDs of the retained Pods, and checks that the directory holds nothing else.
    fn uids(retained: &Retained) -> Vec<String> {
        let pods = retained.pods(Time::from_secs(0));
        assert_eq!(files::paths(&retained.dir).count(), pods.len() * 2);
        pods.iter().map(|pod| pod.source.uid.clone()).collect()
    }

    #[test]
    fn logs_survive_a_restart_and_a_flood_until_they_expire() {
        let dir = tempfile::tempdir().unwrap();
        let retained = open(dir.path(), RETENTION);
        delete(&retained, ("quiet", "silent"), 0, 0);
        assert!(!retained.dir.exists());
        delete(&retained, ("quiet", "q"), 1, 0);
        (10..30).for_each(|number| delete(&retained, ("loud", &number.to_string()), 10_000, number));
        assert_eq!(uids(&retained), ["27", "28", "29", "q"]);
        let text = fs::read_to_string(&retained.pods(Time::from_secs(0))[0].files[0].path).unwrap();
        assert_eq!(text, LINE.repeat((12 << 10) / LINE.len()));

        for (name, text) in [("cut.json", "{"), ("a_b_cut_c.0.log", LINE)] {
            fs::write(retained.dir.join(name), text).unwrap();
        }
        let retained = open(dir.path(), RETENTION);
        assert_eq!(uids(&retained), ["27", "28", "29", "q"]);
        assert_eq!(retained.pods(Time::from_secs(128)).len(), 1);
        retained.expire(Time::from_secs(100));
        assert_eq!(uids(&retained), ["27", "28", "29"]);
        assert_eq!(retained.bytes.load(Ordering::Relaxed), 48 << 10);
        assert!(uids(&open(dir.path(), Retention::default())).is_empty());
    }

    #[test]
    fn nothing_is_retained_during_disk_pressure() {
        let dir = tempfile::tempdir().unwrap();
        let retained = open(dir.path(), RETENTION);
        delete(&retained, ("quiet", "q"), 1, 0);
        delete(&retained, ("loud", "l"), 1000, 1);
        retained.set_disk_pressure(true);
        retained.relieve_pressure(Some("loud"));
        delete(&retained, ("loud", "evicted"), 1000, 2);
        assert_eq!((uids(&retained).len(), retained.bytes.load(Ordering::Relaxed)), (0, 0));
        retained.set_disk_pressure(false);
        delete(&retained, ("loud", "later"), 1, 3);
        assert_eq!(uids(&retained), ["later"]);
    }

    #[test]
    fn in_a_hardened_cluster_a_full_disk_costs_only_the_offender_its_logs() {
        let dir = tempfile::tempdir().unwrap();
        let retained = open(dir.path(), RETENTION);
        retained.set_hardened(true);
        delete(&retained, ("quiet", "q"), 100, 0);
        delete(&retained, ("loud", "l"), 1, 1);
        retained.relieve_pressure(None);
        assert_eq!(uids(&retained), ["l", "q"]);
        retained.relieve_pressure(Some("loud"));
        assert_eq!(uids(&retained), ["q"]);
    }
}
