//! Keeps the messages that failed on the node's disk, in one numbered file each.
//!
//! Users can change the directory through `exec`, so links are not followed and only regular files are read.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use dhow_files::{Access, NewFile};
use dhow_runtime_contract::MqttHome;
use rustix::fs::{Mode, OFlags};
use tokio::sync::{Notify, OwnedMutexGuard};

use super::subscriptions::{escape, unescape};
use super::turns;
use crate::stores::blocking;

/// The start of a file. The components that failed and the topic follow, and the payload begins on the next line.
const FORMAT: &str = "dhow-mqtt 1 ";
/// The longest first line: an escaped topic, and the names of 500 components.
const HEADING_BYTES_MAX: u64 = 512 << 10;
/// As many as Mosquitto queues by default. Beyond it, a failing message stays at the broker.
const MESSAGES_MAX: usize = 1000;
/// Directory entries that are read. Only a user can create more.
const ENTRIES_MAX: usize = 4 * MESSAGES_MAX;
/// Maximum size of a namespace's set-aside messages on one node, also of deleted workloads. Each file counts as
/// whole blocks.
const NAMESPACE_BYTES_MAX: u64 = 4 * MqttHome::SET_ASIDE_BYTES_MAX;
const BLOCK_BYTES: u64 = 4096;
/// The levels from a namespace's directory to its messages.
const NAMESPACE_DEPTH: usize = 4;
/// The file by which a user asks for a replay.
const REPLAY: &str = "replay";
/// The directories that the node creates for this one, including itself.
const DEPTH: usize = 6;

pub(super) struct SetAside {
    dir: PathBuf,
    namespace_dir: PathBuf,
    /// Keeps the number of a removed message from being used again at once.
    last: AtomicU32,
    /// Notified of each new message.
    pub(super) added: Notify,
}

/// A message that is being written. Dropping it removes the file.
pub(super) struct Draft {
    file: NewFile,
    number: u32,
    _turn: OwnedMutexGuard<()>,
}

/// A message whose payload has not been read yet.
pub(super) struct Stored {
    pub(super) components: Vec<String>,
    pub(super) topic: String,
    pub(super) len: usize,
    payload: BufReader<File>,
}

impl SetAside {
    pub(super) fn new(home: &MqttHome) -> Self {
        Self { dir: home.set_aside(), namespace_dir: home.namespace_dir.clone(), last: 0.into(), added: Notify::new() }
    }

    /// Starts the file of a message with a payload of `len` bytes, if there is room.
    pub(super) async fn begin(&self, components: &[&str], topic: &str, len: usize) -> io::Result<Draft> {
        let heading = format!("{FORMAT}{} {}\n", escape(&components.join(",")), escape(topic));
        let mebibytes = MqttHome::SET_ASIDE_BYTES_MAX >> 20;
        if (heading.len() + len) as u64 > MqttHome::SET_ASIDE_BYTES_MAX {
            let why =
                format!("it alone exceeds {mebibytes} MiB: raise the memory limit, or drop it with `max_attempts`");
            return Err(io::Error::other(why));
        }
        let turn = turns::of(&self.dir, "").lock_owned().await;
        let dir = self.dir.clone();
        let last = self.last.load(Ordering::Relaxed);
        let namespace_dir = self.namespace_dir.clone();
        let size = (heading.len() + len) as u64;
        let namespace_turn = turns::of(&namespace_dir, "").lock_owned().await;
        blocking(move || {
            // Held until the file has its size, but not while its payload arrives.
            let _namespace_turn = namespace_turn;
            fs::create_dir_all(&dir)?;
            dhow_files::remove_unfinished(&dir)?;
            let files = list(&dir)?;
            let sizes = files.values().filter_map(|entry| entry.metadata().ok()).map(|meta| meta.len());
            let bytes = sizes.fold(size, u64::saturating_add);
            if files.len() >= MESSAGES_MAX || bytes > MqttHome::SET_ASIDE_BYTES_MAX {
                return Err(io::Error::other(format!("the limit is {MESSAGES_MAX} messages and {mebibytes} MiB")));
            }
            if room_left(&namespace_dir, NAMESPACE_DEPTH, NAMESPACE_BYTES_MAX)? < size {
                let mebibytes = NAMESPACE_BYTES_MAX >> 20;
                return Err(io::Error::other(format!("the limit for its namespace on this node is {mebibytes} MiB")));
            }
            if files.is_empty() {
                dir.ancestors().skip(1).take(DEPTH).try_for_each(dhow_files::sync_directory)?;
            }
            let newest = files.keys().next_back().map_or(last, |newest| last.max(*newest));
            let number = newest.checked_add(1).ok_or_else(|| io::Error::other("a file has the highest number"))?;
            let mut file = NewFile::create(&dir.join(name(number)), Access::Private)?;
            file.try_clone()?.set_len(size)?;
            file.write_all(heading.as_bytes())?;
            Ok(Draft { file, number, _turn: turn })
        })
        .await
    }

    /// Makes a message durable, and returns the name of its file.
    pub(super) async fn commit(&self, draft: Draft) -> io::Result<String> {
        let number = draft.number;
        blocking(move || {
            let Draft { file, _turn, .. } = draft;
            file.commit()
        })
        .await?;
        self.last.store(number, Ordering::Relaxed);
        self.added.notify_one();
        Ok(name(number))
    }

    /// Returns the numbers of the messages, and whether a user has asked for a replay since the last call.
    pub(super) async fn scan(&self) -> io::Result<(Vec<u32>, bool)> {
        let dir = self.dir.clone();
        blocking(move || match list(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok((Vec::new(), false)),
            files => Ok((files?.into_keys().collect(), fs::remove_file(dir.join(REPLAY)).is_ok())),
        })
        .await
    }

    pub(super) async fn open(&self, number: u32) -> io::Result<Stored> {
        let path = self.dir.join(name(number));
        blocking(move || {
            let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
            let size = file.metadata()?.len();
            let mut payload = BufReader::new(file);
            let mut heading = String::new();
            (&mut payload).take(HEADING_BYTES_MAX).read_line(&mut heading)?;
            let fields = heading.strip_prefix(FORMAT).and_then(|rest| rest.strip_suffix('\n')?.split_once(' '));
            let invalid = || io::Error::other(format!("its first line is not `{FORMAT}COMPONENTS TOPIC`"));
            let (components, topic) = fields.ok_or_else(invalid)?;
            let len = size.saturating_sub(heading.len() as u64).try_into().unwrap_or(usize::MAX);
            let components = unescape(components).split(',').map(str::to_owned).collect();
            Ok(Stored { components, topic: unescape(topic), len, payload })
        })
        .await
    }

    /// The removal is not synced: a power cut only repeats the message.
    pub(super) async fn remove(&self, number: u32) -> io::Result<()> {
        let path = self.dir.join(name(number));
        blocking(move || fs::remove_file(path)).await
    }
}

impl Draft {
    pub(super) async fn write(mut self, bytes: bytes::Bytes) -> io::Result<Self> {
        blocking(move || self.file.write_all(&bytes).map(|()| self)).await
    }
}

impl Stored {
    pub(super) async fn read(mut self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.len];
        blocking(move || self.payload.read_exact(&mut bytes).map(|()| bytes)).await
    }
}

pub(super) fn name(number: u32) -> String {
    format!("{number:06}")
}

/// Subtracts the files below `dir` from `room`. Directories count as a block, which also bounds the work.
fn room_left(dir: &Path, depth: usize, mut room: u64) -> io::Result<u64> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(room),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        // A message may have been handled meanwhile.
        let Ok(metadata) = entry.metadata() else { continue };
        room = room.saturating_sub(metadata.len().div_ceil(BLOCK_BYTES).max(1).saturating_mul(BLOCK_BYTES));
        if room == 0 {
            break;
        }
        if metadata.is_dir() && depth > 0 {
            room = room_left(&entry.path(), depth - 1, room)?;
        }
    }
    Ok(room)
}

pub(super) fn list(dir: &Path) -> io::Result<BTreeMap<u32, fs::DirEntry>> {
    let mut files = BTreeMap::new();
    for (count, entry) in fs::read_dir(dir)?.enumerate() {
        if count == ENTRIES_MAX {
            return Err(io::Error::other(format!("the directory has more than {ENTRIES_MAX} entries")));
        }
        let entry = entry?;
        let number = entry.file_name().to_str().and_then(|text| text.parse().ok().filter(|it| name(*it) == text));
        files.extend(number.map(|number| (number, entry)));
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn format_1_is_written_and_read_within_the_limits() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("set-aside");
        let store = SetAside::new(&MqttHome { dir: root.path().into(), ..MqttHome::default() });
        let draft = store.begin(&["a", "b"], "x y/\n", 3).await.unwrap().write("1\n2".into()).await.unwrap();
        assert_eq!(store.commit(draft).await.unwrap(), "000001");
        assert_eq!(fs::read_to_string(dir.join("000001")).unwrap(), "dhow-mqtt 1 a,b x y/%0A\n1\n2");
        let stored = store.open(1).await.unwrap();
        assert_eq!((stored.components.join("+"), &*stored.topic), ("a+b".to_owned(), "x y/\n"));
        assert_eq!(stored.read().await.unwrap(), b"1\n2");

        std::os::unix::fs::symlink("000001", dir.join("000002")).unwrap();
        fs::write(dir.join("000003"), "dhow-mqtt 2 a x\n").unwrap();
        fs::write(dir.join(REPLAY), "").unwrap();
        assert!(store.open(2).await.is_err() && store.open(3).await.is_err());
        assert_eq!(store.scan().await.unwrap(), (vec![1, 2, 3], true));
        assert!(!store.scan().await.unwrap().1);

        for (len, why) in [(64 << 20, "it alone exceeds"), ((64 << 20) - 20, "the limit is")] {
            assert!(store.begin(&["a"], "x", len).await.err().unwrap().to_string().contains(why));
        }
        (4..1000).for_each(|number| fs::write(dir.join(name(number)), "").unwrap());
        store.commit(store.begin(&["a"], "x", 0).await.unwrap()).await.unwrap();
        assert!(store.begin(&["a"], "x", 0).await.err().unwrap().to_string().contains("1000 messages"));
    }

    #[tokio::test]
    async fn the_workloads_of_a_namespace_share_a_limit() {
        let root = tempfile::tempdir().unwrap();
        let begin = async |namespace: &str, workload: u32| {
            let namespace_dir = root.path().join(namespace);
            let dir = namespace_dir.join(format!("pod/{workload}/c"));
            SetAside::new(&MqttHome { dir, namespace_dir, ..MqttHome::default() }).begin(&["a"], "x", 60 << 20).await
        };
        let mut drafts = Vec::new();
        for workload in 0..4 {
            drafts.push(begin("a", workload).await.unwrap());
        }
        assert!(begin("a", 4).await.err().unwrap().to_string().contains("its namespace on this node is 256 MiB"));
        begin("b", 4).await.unwrap();
        drafts.pop();
        begin("a", 4).await.unwrap();
    }
}
