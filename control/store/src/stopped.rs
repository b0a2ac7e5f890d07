//! Reads the store of a member that is not running, without the other members.

use crate::encryption::Encryption;
use crate::error::OpenError;
use crate::image::Snapshot;
use crate::recover::{Recovered, recover};
use crate::replica::Config;
use crate::wal::damaged;
use dhow_consensus::{EntryKind, Members, Position};
use dhow_files::Lock;
use dhow_state::{State, Txn};

/// The state in a stopped member's directory. No member can start on the directory while this exists.
pub struct Stopped {
    state: State,
    position: Position,
    members: Members,
    encryption: Option<Encryption>,
    _lock: Lock,
}

impl Stopped {
    /// Loads the directory and applies its whole log. Blocks.
    ///
    /// A member learns only later that an entry is committed, so the end of its log can hold acknowledged writes.
    /// Applying an uncommitted entry is safe: its client was never told that the write had failed.
    pub fn read(config: &Config) -> Result<Stopped, OpenError> {
        let Recovered { lock, mut state, restored, .. } = recover(config)?;
        let mut position = restored.applied;
        for entry in restored.entries {
            position = Position { index: entry.index, term: entry.term };
            if entry.kind == EntryKind::Members || entry.data.is_empty() {
                state.apply_nothing(entry.index);
                continue;
            }
            let unreadable = |error| damaged(&config.dir, &format!("entry {} cannot be applied: {error}", entry.index));
            match Txn::decode(entry.data).map_err(unreadable)?.prepare() {
                // A write whose precondition fails changes nothing, as on a running member.
                Ok(prepared) => drop(state.apply_prepared(entry.index, prepared, &mut Vec::new())),
                Err(_) => state.apply_nothing(entry.index),
            }
        }
        Ok(Stopped { state, position, members: restored.members, encryption: config.encryption.clone(), _lock: lock })
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    /// The state as a backup.
    pub fn snapshot(&self) -> Snapshot {
        let snapshot = Snapshot::new(&self.state, self.position, self.members.clone());
        match &self.encryption {
            Some(encryption) => snapshot.encrypted(encryption.clone()),
            None => snapshot,
        }
    }
}
