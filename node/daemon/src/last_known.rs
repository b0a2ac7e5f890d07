//! The last known cluster state on disk, from which a node runs its Pods if no control node is reachable at startup.
//!
//! The file has one line per update or deletion, and the last line for an object wins. It holds the node's Pods, the
//! Services and endpoints that they can use offline, and the sources of their volumes and variables, except Secrets.
//! The first response from a control node supersedes the state that an earlier agent saved.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dhow_agent::k8s::Pod;
use dhow_files::{Access, NewFile};
use dhow_tasks::Stop;
use dhow_types::{Chain, Uid};
use parking_lot::{Mutex, RwLock};
use serde::de::DeserializeOwned;

use crate::shared::Shared;

/// How often changes are written. What is younger is lost with the power, and the node starts from what was before.
const WRITE_EVERY: Duration = Duration::from_secs(5);
/// Writing ten thousand pods takes a moment. The next writing waits so many times as long.
const REST_TIMES: u32 = 100;
/// The file is written anew when it has this much more than when that was done last, and as much again.
const GROWTH_BYTES: u64 = 1 << 20;

/// The range of the pods' addresses.
const RANGE: &str = "range";
const PODS: &str = "pod/";
const OBJECTS: &str = "object/";

/// An object to be saved.
enum Record {
    Pod(Arc<Pod>),
    Json(String),
}

/// What is to be written.
#[derive(Default)]
struct Changes {
    /// By key; nothing for what is gone.
    changes: BTreeMap<String, Option<Record>>,
    /// What the file has, with a hash of its content, and will have after these changes.
    known: BTreeMap<String, u64>,
    /// Whether a control node has answered: before, the file is what an earlier agent left.
    answered: bool,
    /// How large the file was when it was written anew, and is now.
    bytes: Option<(u64, u64)>,
}

/// The file, and what an earlier agent left in it.
pub(crate) struct LastKnown {
    path: PathBuf,
    changes: Mutex<Changes>,
    /// As long as no control node has answered, and the node does not wait for one any more.
    left: RwLock<Option<BTreeMap<String, String>>>,
    hasher: RandomState,
}

/// The content of the file.
pub(crate) struct Saved(BTreeMap<String, String>);

impl Saved {
    /// Returns the Pod with a UID.
    pub(crate) fn pod(&self, uid: &str) -> Option<Pod> {
        serde_json::from_str(self.0.get(&format!("{PODS}{uid}"))?).ok()
    }

    /// Returns all objects of a kind.
    pub(crate) fn all<T: DeserializeOwned>(&self, kind: &str) -> Vec<T> {
        all_of(&self.0, kind)
    }
}

fn all_of<T: DeserializeOwned>(objects: &BTreeMap<String, String>, kind: &str) -> Vec<T> {
    let of_kind = objects.range(kind.to_owned()..).take_while(|(key, _)| key.starts_with(kind));
    of_kind.filter_map(|(_, json)| serde_json::from_str(json).ok()).collect()
}

impl LastKnown {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { path, changes: Mutex::default(), left: RwLock::default(), hasher: RandomState::new() }
    }

    // ---- what an earlier agent left ----

    /// Goes on without a control node, if an earlier agent has left enough for that; gives the range of the pods' addresses.
    /// Blocks.
    pub(crate) fn start_offline(&self) -> Option<String> {
        let left = read(&self.path).unwrap_or_default();
        let range = serde_json::from_str(left.get(RANGE)?).ok()?;
        *self.left.write() = Some(left);
        Some(range)
    }

    /// Reads the file, which is that of an earlier agent until a control node has answered. Blocks.
    pub(crate) fn saved(&self) -> Saved {
        Saved(read(&self.path).unwrap_or_default())
    }

    /// Whether the node runs without a control node since it was started.
    pub(crate) fn is_offline(&self) -> bool {
        self.left.read().is_some()
    }

    /// An object that an earlier agent knew, while the node is alone.
    fn one<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        serde_json::from_str(self.left.read().as_ref()?.get(key)?).ok()
    }

    /// All objects of a kind that an earlier agent knew, while the node is alone.
    pub(crate) fn all<T: DeserializeOwned>(&self, kind: &str) -> Option<Vec<T>> {
        Some(all_of(self.left.read().as_ref()?, kind))
    }

    /// The node's pods, as the agent keeps them.
    pub(crate) fn pods(&self) -> Option<Vec<Arc<Pod>>> {
        self.all(PODS).map(|pods| pods.into_iter().map(Arc::new).collect())
    }

    /// An object of a namespace that was read once.
    pub(crate) fn object<T: DeserializeOwned>(&self, namespace: &str, path: &str) -> Option<T> {
        self.one(&format!("{OBJECTS}{namespace}{path}"))
    }

    // ---- what is heard now ----

    /// A control node has told which pods there are: its word holds from now on.
    pub(crate) fn answered(&self) {
        let left = self.left.write().take();
        // Running pods do not ask for these again.
        for (key, json) in left.into_iter().flatten().filter(|(key, _)| key.starts_with(OBJECTS)) {
            self.put(key, Record::Json(json));
        }
        self.changes.lock().answered = true;
    }

    fn put(&self, key: String, heard: Record) {
        let hash = match &heard {
            Record::Pod(_) => 0,
            Record::Json(json) => self.hasher.hash_one(json) | 1,
        };
        let mut changes = self.changes.lock();
        let before = changes.known.insert(key.clone(), hash);
        if hash == 0 || before != Some(hash) {
            changes.changes.insert(key, Some(heard));
        }
    }

    /// What is called so is gone.
    pub(crate) fn remove(&self, key: &str) {
        let mut changes = self.changes.lock();
        if changes.known.remove(key).is_some() {
            changes.changes.insert(key.to_owned(), None);
        }
    }

    pub(crate) fn put_range(&self, cidr: &str) {
        self.put(RANGE.to_owned(), Record::Json(serde_json::Value::from(cidr).to_string()));
    }

    pub(crate) fn put_pod(&self, uid: &str, pod: &Arc<Pod>) {
        self.put(format!("{PODS}{uid}"), Record::Pod(pod.clone()));
    }

    pub(crate) fn remove_pod(&self, uid: &Uid) {
        self.remove(&format!("{PODS}{uid}"));
    }

    pub(crate) fn put_object(&self, namespace: &str, path: &str, json: String) {
        self.put(format!("{OBJECTS}{namespace}{path}"), Record::Json(json));
    }

    /// Any other object, by a name that begins with its kind.
    pub(crate) fn put_json(&self, key: String, json: String) {
        self.put(key, Record::Json(json));
    }

    // ---- the file ----

    /// Writes what has changed. `namespaces` are those of the node's pods: objects of others are not needed any more. Blocks.
    fn write(&self, namespaces: &BTreeSet<String>) -> io::Result<()> {
        let (changes, sizes) = {
            let mut changes = self.changes.lock();
            if !changes.answered || changes.changes.is_empty() {
                return Ok(());
            }
            (std::mem::take(&mut changes.changes), changes.bytes)
        };
        let mut lines = Vec::new();
        for (key, heard) in &changes {
            write!(lines, "{key}\t")?;
            match heard {
                Some(Record::Pod(pod)) => serde_json::to_writer(&mut lines, pod)?,
                Some(Record::Json(json)) => lines.extend(json.as_bytes()),
                None => {}
            }
            lines.push(b'\n');
        }
        let sizes = match sizes {
            None => {
                dhow_files::write(&self.path, &lines, Access::Private)?;
                (lines.len() as u64, lines.len() as u64)
            }
            Some((at_first, now)) => {
                let mut file = OpenOptions::new().append(true).open(&self.path)?;
                file.write_all(&lines)?;
                file.sync_data()?;
                let now = now + lines.len() as u64;
                if now > 2 * at_first + GROWTH_BYTES { self.compact(namespaces)? } else { (at_first, now) }
            }
        };
        self.changes.lock().bytes = Some(sizes);
        Ok(())
    }

    /// Drops obsolete lines. The file can be tens of megabytes, so it is copied line by line.
    fn compact(&self, namespaces: &BTreeSet<String>) -> io::Result<(u64, u64)> {
        let is_needed = |key: &str| match key.strip_prefix(OBJECTS).and_then(|rest| rest.split_once('/')) {
            Some((namespace, _)) => namespace.is_empty() || namespaces.contains(namespace),
            None => true,
        };
        let mut last: BTreeMap<String, u64> = BTreeMap::new();
        each_line(&self.path, |number, key, json| {
            if json.is_empty() || !is_needed(key) {
                last.remove(key)
            } else {
                last.insert(key.to_owned(), number)
            };
            Ok(())
        })?;
        let (mut file, mut bytes) = (NewFile::create(&self.path, Access::Private)?, 0);
        each_line(&self.path, |number, key, json| {
            if last.get(key) == Some(&number) {
                let line = format!("{key}\t{json}\n");
                bytes += line.len() as u64;
                file.write_all(line.as_bytes())?;
            }
            Ok(())
        })?;
        file.commit()?;
        self.changes.lock().known.retain(|key, _| is_needed(key));
        Ok((bytes, bytes))
    }
}

/// What the file says, by key.
fn read(path: &Path) -> io::Result<BTreeMap<String, String>> {
    let mut objects = BTreeMap::new();
    each_line(path, |_, key, json| {
        if json.is_empty() {
            objects.remove(key)
        } else {
            objects.insert(key.to_owned(), json.to_owned())
        };
        Ok(())
    })?;
    Ok(objects)
}

/// Shows each line: its number, its key, and what follows. One that a cut of the power has left half is passed over.
fn each_line(path: &Path, mut see: impl FnMut(u64, &str, &str) -> io::Result<()>) -> io::Result<()> {
    let (mut file, mut line) = (BufReader::new(File::open(path)?), Vec::new());
    for number in 0.. {
        line.clear();
        if file.read_until(b'\n', &mut line)? == 0 {
            break;
        }
        let whole = line.strip_suffix(b"\n").and_then(|line| std::str::from_utf8(line).ok()?.split_once('\t'));
        if let Some((key, json)) = whole {
            see(number, key, json)?;
        }
    }
    Ok(())
}

/// Writes changes until told to stop, and then once more.
pub(crate) async fn keep(shared: Arc<Shared>, stop: Stop) {
    let mut rest = WRITE_EVERY;
    let mut stopped = false;
    while !stopped {
        stopped = stop.or(tokio::time::sleep(rest)).await.is_none();
        let (began, shared) = (Instant::now(), shared.clone());
        let write = move || {
            let namespaces = shared.sandboxes.known().into_iter().filter_map(|(_, pod)| pod.metadata.namespace.clone());
            shared.last_known.write(&namespaces.collect())
        };
        match tokio::task::spawn_blocking(write).await {
            Ok(Ok(())) => {}
            Ok(Err(err)) => {
                tracing::warn!(err = %Chain(&err), "saving the state for an offline start failed")
            }
            Err(err) => tracing::error!(%err, "saving the state for an offline start panicked"),
        }
        rest = WRITE_EVERY.max(began.elapsed() * REST_TIMES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::fs;

    fn known(path: &Path) -> LastKnown {
        LastKnown::new(path.to_owned())
    }

    fn pod(name: &str) -> Arc<Pod> {
        Arc::new(serde_json::from_value(json!({"metadata": {"name": name}})).unwrap())
    }

    fn names(known: &LastKnown) -> Vec<String> {
        known.pods().unwrap().iter().map(|pod| pod.metadata.name.clone().unwrap()).collect()
    }

    #[test]
    fn an_agent_finds_what_the_one_before_it_was_told_last() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("last-known");
        let (first, namespaces) = (known(&path), BTreeSet::from(["ns".to_owned()]));
        assert!(first.start_offline().is_none() && !first.is_offline());
        first.put_range("10.64.1.0/24");
        ["a", "b"].iter().for_each(|name| first.put_pod(name, &pod(name)));
        first.write(&namespaces).unwrap();
        assert!(!path.exists(), "no control node has answered");
        first.answered();
        first.write(&namespaces).unwrap();
        first.put_object("ns", "/api/v1/x", r#"{"data":1}"#.to_owned());
        first.remove_pod(&Uid::new("a"));
        first.put_pod("b", &pod("b2"));
        first.write(&namespaces).unwrap();
        // The power went while a line was written.
        OpenOptions::new().append(true).open(&path).unwrap().write_all(b"pod/c\t{\"meta").unwrap();

        let second = known(&path);
        assert!(second.pods().is_none(), "it waits for a control node");
        assert_eq!(second.start_offline().as_deref(), Some("10.64.1.0/24"));
        assert_eq!(names(&second), ["b2"]);
        assert_eq!(second.object::<Value>("ns", "/api/v1/x"), Some(json!({"data": 1})));
        second.put_range("10.64.1.0/24");
        second.answered();
        assert!(!second.is_offline() && second.object::<Value>("ns", "/api/v1/x").is_none());
        second.write(&namespaces).unwrap();
        let third = known(&path);
        third.start_offline().unwrap();
        assert_eq!(names(&third), [""; 0], "the control node told of none");
        assert!(third.object::<Value>("ns", "/api/v1/x").is_some());
    }

    #[test]
    fn the_file_does_not_grow_for_ever() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("last-known");
        let (known, namespaces) = (known(&path), BTreeSet::from(["ns".to_owned()]));
        known.answered();
        known.put_object("gone", "/x", "1".to_owned());
        for round in 0..50 {
            known.put_object("ns", "/x", format!("\"{round}{}\"", "x".repeat(100_000)));
            known.write(&namespaces).unwrap();
            assert!(fs::metadata(&path).unwrap().len() < 3 * GROWTH_BYTES);
        }
        let objects = read(&path).unwrap();
        assert!(objects["object/ns/x"].starts_with("\"49x") && !objects.contains_key("object/gone/x"));
    }
}
