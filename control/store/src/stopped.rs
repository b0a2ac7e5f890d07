//! Reads the store of a member that is not running, without the other members, and salvages one that is damaged.
//!
//! The state starts from the object database. If that is damaged or outdated, it starts from the beginning of the log,
//! or else from a backup. All intact entries are then applied, also those after a gap (`after_gap`).

mod after_gap;

use crate::encryption::Encryption;
use crate::error::OpenError;
use crate::image::Snapshot;
use crate::lock;
use crate::objects::Objects;
use crate::recover::{FOUNDED, Loaded, check_condemned, check_hash, load};
use crate::replica::Config;
use crate::restore::{Verified, revision_after};
use crate::wal::{self, Checkpoint, Contents, Damage, Wal, damaged};
use after_gap::AfterGap;
use dhow_consensus::{Entry, EntryKind, Members, Position};
use dhow_files::Lock;
use dhow_state::{State, Txn};
use dhow_types::Revision;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

/// The state in a stopped member's directory. No member can start on the directory while this exists.
pub struct Stopped {
    state: State,
    position: Position,
    members: Members,
    salvage: Salvage,
    encryption: Option<Encryption>,
    _lock: Lock,
}

/// The damage in a member's directory, and its cost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Salvage {
    /// The first damage in the log and in the object database: the file, and a description.
    pub damage: Vec<(PathBuf, String)>,
    /// Whether a backup has taken the place of the object database.
    pub is_from_backup: bool,
    /// The revision up to which no write is missing.
    pub intact: Revision,
    pub gaps: Vec<Gap>,
}

/// A run of lost log entries. Each held at most one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    pub first: u64,
    /// `None` if the end of the log is lost. It may then have had no further entry.
    pub last: Option<u64>,
}

impl Stopped {
    /// Loads the directory and applies its whole log. Calls `backup` for a state to start from if neither the object
    /// database nor the log has one. Blocks.
    ///
    /// A member learns only later that an entry is committed, so the end of its log can hold acknowledged writes.
    /// Applying an uncommitted entry is safe: its client was never told that the write had failed.
    pub fn read(config: &Config, backup: impl FnOnce() -> Option<Verified>) -> Result<Stopped, OpenError> {
        let lock = lock::take(&config.dir)?;
        Objects::settle(&config.dir)?;
        let log = config.dir.join("wal");
        let contents = wal::read(&log, &config.owner(), 0)?.contents;
        let mut salvage = Salvage::default();
        salvage.damage.extend(contents.damage.clone().map(|Damage { path, what }| (path, what)));
        let Loaded { state, applied, members, installed, .. } = base(config, &contents, backup, &mut salvage)?;
        // The log from before an installed image is void, however short it is.
        let is_short = contents.first.is_some() && contents.last < applied.index && !installed;
        let is_cut = is_short || (applied.index > 0 && !Wal::exists(&log)?);
        if is_cut {
            salvage.damage.push((log, format!("it ends before entry {}", applied.index)));
        }
        let has_forgotten = match check_condemned(&config.dir) {
            Err(OpenError::Damaged { path, what }) => {
                salvage.damage.push((path, what));
                true
            }
            checked => checked.map(|()| false)?,
        };
        let is_open = is_cut || has_forgotten || contents.loss.is_some_and(|loss| loss.resumes_at.is_none());

        salvage.intact = state.revision();
        let mut replay = Replay { config, state, position: applied, after_gap: None, salvage };
        // Entries of an older term are from a log that an image has replaced.
        for entry in contents.entries.into_iter().filter(|it| it.index > applied.index && it.term >= applied.term) {
            replay.apply(entry, contents.checkpoint.as_ref())?;
        }
        let Replay { state, position, mut salvage, .. } = replay;
        if is_open || contents.last > position.index {
            salvage.gaps.push(Gap { first: position.index + 1, last: (!is_open).then_some(contents.last) });
        }
        let members = members.unwrap_or_else(|| Members::founded_by(config.member));
        Ok(Stopped { state, position, members, salvage, encryption: config.encryption.clone(), _lock: lock })
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    pub fn salvage(&self) -> &Salvage {
        &self.salvage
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

/// Chooses the state to which the log is applied.
fn base(
    config: &Config,
    contents: &Contents,
    backup: impl FnOnce() -> Option<Verified>,
    salvage: &mut Salvage,
) -> Result<Loaded, OpenError> {
    let path = Objects::path(&config.dir);
    let mut base = match load_verified(config, &path, contents) {
        Err(OpenError::Damaged { path, what }) => {
            salvage.damage.push((path, what));
            Loaded::empty(None, config)
        }
        loaded => loaded?,
    };
    let first = contents.entries.first().map(|entry| entry.index);
    let begins_log = first.map_or(contents.complete && salvage.damage.is_empty(), |it| it <= FOUNDED.index + 1);
    if base.members.is_none() && begins_log {
        base.applied.index = first.map_or(0, |first| first - 1);
    }
    let has_state = base.members.is_some() || begins_log;
    let flushed = contents.checkpoint.as_ref().map_or(0, |noted| noted.applied.index);
    let needed = contents.entries.iter().filter(|entry| (base.applied.index + 1..=flushed).contains(&entry.index));
    if has_state && base.applied.index + needed.count() as u64 >= flushed {
        return Ok(base);
    }
    if salvage.damage.is_empty() {
        salvage.damage.push((path.clone(), "it lost flushed data that is no longer in the log".to_owned()));
    }
    match backup().filter(|backup| backup.position.index > base.applied.index) {
        Some(Verified { objects, revision, position }) => {
            salvage.is_from_backup = true;
            // A store that was restored from this backup has continued at a later revision.
            let continued = contents.reset_revision.filter(|_| contents.reset == Some(position));
            let revision = continued.map_or(revision, Revision);
            let objects = objects.into_iter().map(Arc::unwrap_or_clone);
            let state = State::restore(config.history_max, position.index, revision, objects);
            Ok(Loaded { state, applied: position, ..Loaded::empty(None, config) })
        }
        None if has_state => Ok(base),
        // The entries alone would make a cluster that lacks most of its objects, and its agents would delete their Pods.
        None => Err(damaged(&path, "neither it, the log nor a local backup has a complete set of objects")),
    }
}

fn load_verified(config: &Config, path: &Path, contents: &Contents) -> Result<Loaded, OpenError> {
    let loaded = load(config, path)?;
    check_hash(&loaded.state, contents.checkpoint.as_ref()).map_err(|why| damaged(path, why))?;
    Ok(loaded)
}

struct Replay<'a> {
    config: &'a Config,
    state: State,
    position: Position,
    after_gap: Option<AfterGap>,
    salvage: Salvage,
}

impl Replay<'_> {
    fn apply(&mut self, entry: Entry, noted: Option<&Checkpoint>) -> Result<(), OpenError> {
        let Entry { index, term, kind, data, .. } = entry;
        if index > self.position.index + 1 {
            self.skip(Gap { first: self.position.index + 1, last: Some(index - 1) });
        }
        self.position = Position { index, term };
        let unreadable = |error| damaged(&self.config.dir, &format!("entry {index} cannot be applied: {error}"));
        let is_write = kind == EntryKind::Normal && !data.is_empty();
        let txn = if is_write { Txn::decode(data).map_err(unreadable)? } else { Txn::default() };
        if let Some(after_gap) = &mut self.after_gap {
            after_gap.apply(&mut self.state, index, txn);
            return Ok(());
        }
        // A write whose precondition fails changes nothing, as on a running member.
        drop(self.state.apply(index, &txn));
        self.salvage.intact = self.state.revision();
        check_hash(&self.state, noted).map_err(|why| damaged(&self.config.dir, why))
    }

    fn skip(&mut self, gap: Gap) {
        self.salvage.gaps.push(gap);
        if self.after_gap.replace(AfterGap::new(self.salvage.intact)).is_none() {
            // Clients have seen the revisions of the lost writes, so later writes must not get them.
            let revision = revision_after(self.state.revision(), SystemTime::now());
            let objects = self.state.iter().map(|object| (**object).clone());
            self.state = State::restore(self.config.history_max, self.position.index, revision, objects);
        }
    }
}
