//! The file with a node's state for one replicated volume.
//!
//! It has two slots of a fixed size, which are overwritten in turn. So a torn write leaves the previous state, and a
//! primary with a full disk can still store a record, and its guests can delete files. The [`position`] follows them.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use dhow_files::Access;
use dhow_replication::{Lineage, Point, Stored};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{Settings, position};
use crate::layout::Layout;

const FORMAT: u32 = 1;
/// Room for a state with the longest lineage, in which all members have the longest possible names.
pub(super) const SLOT_BYTES: usize = 20 << 10;
const DIGEST_BYTES: usize = 32;

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct State {
    pub(super) settings: Settings,
    pub(super) stored: Stored,
    #[serde(default)]
    pub(super) lineage: Lineage,
    /// The boot during which the volume's directory was written to, unless it has been synced since.
    pub(super) dirty_boot: Option<String>,
    /// The last time that the data was known to be current, in seconds since 1970.
    pub(super) synced_at: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct Slot<S> {
    format: u32,
    number: u64,
    state: S,
}

#[derive(Clone, Debug)]
pub(super) struct StateFile {
    path: PathBuf,
    /// The number of the newest slot.
    number: Option<u64>,
}

impl StateFile {
    /// Returns the handle and the settings of each volume with a readable state.
    pub(super) fn all(layout: &Layout) -> io::Result<Vec<(String, Settings)>> {
        let entries = match fs::read_dir(layout.replication_states()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let saved = |entry: fs::DirEntry| {
            Some((entry.file_name().into_string().ok()?, Self::open(&entry.path()).ok()?.1?.settings))
        };
        Ok(entries.flatten().filter_map(saved).collect())
    }

    /// Reads the newest intact state, if there is one.
    pub(super) fn open(path: &Path) -> io::Result<(Self, Option<State>)> {
        let bytes = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            bytes => bytes?,
        };
        let newest =
            bytes.as_chunks::<SLOT_BYTES>().0.iter().filter_map(|slot| decode(slot)).max_by_key(|slot| slot.number);
        if let Some(Slot { format, .. }) = newest.as_ref().filter(|slot| slot.format != FORMAT) {
            return Err(io::Error::other(format!("the volume's state has format {format}; upgrade this node")));
        }
        let file = Self { path: path.to_owned(), number: newest.as_ref().map(|slot| slot.number) };
        Ok((file, newest.map(|slot| serde_json::from_value(slot.state)).transpose()?))
    }

    /// Replaces the state durably.
    pub(super) fn write(&mut self, state: &State) -> io::Result<()> {
        let number = self.number.map_or(0, |number| number + 1);
        let mut slot = encode(&Slot { format: FORMAT, number, state })?;
        if self.number.is_none() {
            self.path.parent().map_or(Ok(()), fs::create_dir_all)?;
            slot.resize(2 * SLOT_BYTES, b' ');
            slot.extend(position::encode(Point::FOREIGN, [0; 2]));
            dhow_files::write(&self.path, &slot, Access::Private)?;
            self.path.ancestors().skip(2).take(3).try_for_each(dhow_files::sync_directory)?;
        } else {
            let file = OpenOptions::new().write(true).open(&self.path)?;
            file.write_all_at(&slot, number % 2 * SLOT_BYTES as u64)?;
            file.sync_data()?;
        }
        self.number = Some(number);
        Ok(())
    }
}

fn encode(slot: &Slot<&State>) -> io::Result<Vec<u8>> {
    let mut bytes = serde_json::to_vec(slot)?;
    if bytes.len() > SLOT_BYTES - DIGEST_BYTES {
        return Err(io::Error::other("the volume's record is too large"));
    }
    bytes.resize(SLOT_BYTES - DIGEST_BYTES, b' ');
    bytes.extend(Sha256::digest(&bytes));
    Ok(bytes)
}

fn decode(slot: &[u8]) -> Option<Slot<serde_json::Value>> {
    let (json, digest) = slot.split_at(SLOT_BYTES - DIGEST_BYTES);
    (Sha256::digest(json)[..] == *digest).then(|| serde_json::from_slice(json).ok())?
}

#[cfg(test)]
mod tests {
    use dhow_replication::{Content, MEMBERS_MAX, Record};
    use dhow_types::NodeName;

    use super::*;

    #[test]
    fn a_torn_write_leaves_the_previous_state() {
        let dir = tempfile::tempdir().unwrap();
        let path = Layout::new(dir.path()).replication_states().join("pvc-1");
        let nodes: Vec<_> = (0..MEMBERS_MAX).map(|at| NodeName::new(at.to_string().repeat(253))).collect();
        let mut record = Record::new(nodes[0].clone(), nodes, 1, 0);
        record.in_sync = record.members.clone();
        record.stored_epochs = record.members.iter().map(|node| (node.clone(), u64::MAX)).collect();
        (record.generation, record.epoch) = (u64::MAX, u64::MAX);
        let longest = |first: u64| {
            let mut lineage = Lineage::default();
            let mut point = Point { run: 0, seq: u64::MAX };
            (first..first + 99).for_each(|id| point.run = lineage.begin(point, &record, false, u64::MAX - 2 * id));
            (lineage, point)
        };
        let (mut lineage, point) = longest(0);
        lineage.follow(Some(point), &longest(100).0);
        let state = |synced_at| State {
            lineage: lineage.clone(),
            settings: Settings { volume: "v".repeat(253), is_local: false, hold_responses: false },
            stored: Stored { record: record.clone(), asked: record.members.clone(), content: Content::Whole },
            dirty_boot: None,
            synced_at: Some(synced_at),
        };
        let read = || StateFile::open(&path).unwrap().1;
        assert_eq!(read(), None);
        for round in 0..4 {
            StateFile::open(&path).unwrap().0.write(&state(round)).unwrap();
            assert_eq!(read(), Some(state(round)));
            assert_eq!(fs::metadata(&path).unwrap().len(), 2 * SLOT_BYTES as u64 + 32, "it needs no more space");
        }
        let file = OpenOptions::new().write(true).open(&path).unwrap();
        file.write_all_at(b"x", SLOT_BYTES as u64 + 100).unwrap();
        assert_eq!(read(), Some(state(2)));
        file.write_all_at(b"x", 100).unwrap();
        assert_eq!(read(), None);
    }
}
