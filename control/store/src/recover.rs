//! Recovers a replica from its data directory: loads the object database, then replays the rest of the log.
//!
//! | state on disk | action |
//! |---|---|
//! | empty | create a new store |
//! | database and log agree | replay the log after the database's position |
//! | the database is older than the log's last checkpoint | the same, with a warning: the log covers the gap |
//! | the database is a snapshot from another member, and the log predates it | restart the log after the snapshot |
//! | the database is unreadable or does not match its checksum | rebuild it if the log is complete, otherwise report damage |
//! | the log is damaged, and the database has everything that it may have lost | replace the log, with a warning |
//! | any other damage to the log | report damage; `stopped` can salvage the rest |
//! | a database without a log, or a gap in the log after the database's position | report damage |
//!
//! The first frame of every log records the initial membership, so that how a store was bootstrapped is decided only
//! once.

use crate::encryption::Owner;
use crate::error::OpenError;
use crate::lock;
use crate::objects::{Image, Objects};
use crate::replica::{Config, Start};
use crate::wal::{Batch, Checkpoint, Contents, Damage, Wal, damaged, failed, sync_dir};
use dhow_consensus::{Members, Position, Restored};
use dhow_files::Lock;
use dhow_state::State;
use dhow_types::Revision;
use std::fs;
use std::path::Path;

/// Where the log of a new control plane begins: not at zero, so that a member that has nothing lacks at least this, and
/// gets an image, which tells it who the members are.
pub(crate) const FOUNDED: Position = Position { index: 1, term: 1 };

/// Everything that a replica runs on.
pub(crate) struct Recovered {
    pub(crate) lock: Lock,
    pub(crate) wal: Wal,
    /// `None`: nothing was ever flushed, and the first flush makes the database.
    pub(crate) objects: Option<Objects>,
    pub(crate) state: State,
    pub(crate) restored: Restored,
}

/// The state and where it stands.
pub(crate) struct Loaded {
    pub(crate) objects: Option<Objects>,
    pub(crate) state: State,
    pub(crate) applied: Position,
    /// `None`: nothing was ever flushed.
    pub(crate) members: Option<Members>,
    pub(crate) installed: bool,
}

pub(crate) fn recover(config: &Config) -> Result<Recovered, OpenError> {
    let dir = &config.dir;
    fs::create_dir_all(dir).map_err(failed("creating", dir))?;
    let lock = lock::take(dir)?;
    check_condemned(dir)?;
    Objects::settle(dir)?;
    let log = dir.join("wal");
    let database = Objects::path(dir);
    let had_log = Wal::exists(&log)?;
    let (loaded, mut wal, contents) = match load(config, &database) {
        Ok(loaded) => {
            if loaded.applied.index > 0 && !had_log {
                return Err(damaged(&log, "it is missing, but the object database exists"));
            }
            let (wal, contents) = Wal::open(&log, &config.owner(), config.segment_bytes, loaded.applied.index)?;
            match compare(&loaded, &contents) {
                Ok(()) => (loaded, wal, contents),
                Err(why) => {
                    loaded.objects.into_iter().for_each(Objects::forget);
                    drop(wal);
                    rebuild(config, &log, &database, damaged(&database, why))?
                }
            }
        }
        Err(why @ OpenError::Damaged { .. }) => rebuild(config, &log, &database, why)?,
        Err(error) => return Err(error),
    };
    // The directory itself and the names in it, before anything in it is promised.
    for dir in [Some(&**dir), dir.parent().filter(|parent| !parent.as_os_str().is_empty())].into_iter().flatten() {
        sync_dir(dir).map_err(failed("syncing", dir))?;
    }
    let is_flushed = loaded.members.is_some();
    let damage = contents.damage.clone();
    let loaded = with_origin(config, loaded, &contents);
    let restored = join_up(&loaded, &mut wal, contents, &log)?;
    if let Some(Damage { path, what }) = damage {
        tracing::warn!(segment = %path.display(), what, "skipped damage in the log; nothing is lost, but check the disk");
        // Until the first flush, the log is the only copy of its beginning.
        if is_flushed {
            wal.rewrite(loaded.checkpoint(), &restored.entries).map_err(failed("rewriting", &log))?;
        }
    }
    let Loaded { objects, state, .. } = loaded;
    Ok(Recovered { lock, wal, objects, state, restored })
}

impl Config {
    pub(crate) fn owner(&self) -> Owner {
        Owner { member: self.member, encryption: self.encryption.clone() }
    }
}

/// What says in a directory that it must not be used any more, and why.
const CONDEMNED: &str = "condemned";

/// Records for every later start that the directory has lost acknowledged data, and returns the full message. Without
/// the marker, the member would follow until it detects the loss again, and its vote could count in the meantime.
pub(crate) fn mark_damaged(dir: &Path, what: String) -> String {
    match dhow_files::write(&dir.join(CONDEMNED), what.as_bytes(), dhow_files::Access::Private) {
        Ok(()) => what,
        Err(error) => format!("{what}; recording this for the next start also failed: {error}"),
    }
}

pub(crate) fn check_condemned(dir: &Path) -> Result<(), OpenError> {
    let note = dir.join(CONDEMNED);
    match fs::read_to_string(&note) {
        Ok(what) => Err(damaged(dir, &what)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(failed("reading", &note)(error)),
    }
}

/// How the store began, if nothing was flushed since: as the log says, which then still has its beginning, or as the
/// caller wants a new one.
fn with_origin(config: &Config, mut loaded: Loaded, contents: &Contents) -> Loaded {
    if loaded.members.is_some() {
        return loaded;
    }
    let (origin, members) = match (&contents.origin, config.start) {
        (Some(Checkpoint { applied, members, .. }), _) => (*applied, members.clone()),
        // Format 1 knew one member only, and no beginning.
        (None, _) if is_begun(contents) => (Position::default(), Members::founded_by(config.member)),
        (None, Start::New) => (FOUNDED, Members::founded_by(config.member)),
        (None, Start::Join) => (Position::default(), Members::default()),
    };
    (loaded.applied, loaded.members) = (origin, Some(members));
    if loaded.state.index() < origin.index {
        loaded.state.apply_nothing(origin.index);
    }
    loaded
}

fn is_begun(contents: &Contents) -> bool {
    contents.origin.is_some() || contents.first.is_some() || contents.reset.is_some()
}

/// What lies in the log behind the state; writes down how a log begins that has nothing yet.
fn join_up(loaded: &Loaded, wal: &mut Wal, contents: Contents, log: &Path) -> Result<Restored, OpenError> {
    let Loaded { applied, members, installed, .. } = loaded;
    let applied = *applied;
    let members = members.clone().unwrap_or_default();
    let begun = is_begun(&contents);
    let Contents { mut entries, hard_state, checkpoint, reset, first, last, loss, .. } = contents;
    entries.retain(|entry| entry.index > applied.index);
    // If the reset is among lost frames, the entries do belong behind the image, unless they are of an older term.
    let is_void = loss.is_none() || entries.first().is_some_and(|entry| entry.term < applied.term);
    if *installed && reset != Some(applied) && is_void {
        wal.reset(hard_state, loaded.checkpoint()).map_err(failed("writing", log))?;
        return Ok(Restored { members, hard_state, applied, entries: Vec::new() });
    }
    let last = first.map_or(applied.index, |_| last);
    let follows = entries.first().is_none_or(|entry| entry.index == applied.index + 1);
    let begins_later = reset.is_some_and(|reset| reset.index > applied.index);
    if !follows || begins_later || last < applied.index {
        let what = format!("it does not continue from the object database, which ends at entry {}", applied.index);
        return Err(damaged(log, &what));
    }
    if !begun {
        wal.write(Batch { checkpoint: Some(loaded.checkpoint()), ..Batch::default() })
            .map_err(failed("writing", log))?;
    }
    if checkpoint.is_some_and(|checkpoint| checkpoint.applied.index > applied.index) {
        let at = applied.index;
        tracing::warn!(at, "the object database fell back to an older state; replaying the log over the gap");
    }
    Ok(Restored { members, hard_state, applied, entries })
}

pub(crate) fn load(config: &Config, database: &Path) -> Result<Loaded, OpenError> {
    if !database.exists() {
        return Ok(Loaded::empty(None, config));
    }
    let (objects, image) = Objects::load(database, &config.owner(), config.load_timeout)?;
    let Some(Image { checkpoint, objects: found, installed }) = image else {
        return Ok(Loaded::empty(Some(objects), config));
    };
    let Checkpoint { applied, revision, hash, members } = checkpoint;
    let state = State::restore(config.history_max, applied.index, Revision(revision), found);
    if state.hash() != hash {
        objects.forget();
        return Err(damaged(database, "the objects do not match the checksum that was stored with them"));
    }
    Ok(Loaded { objects: Some(objects), state, applied, members: Some(members), installed })
}

/// Whether the database can be what the log says it was.
fn compare(loaded: &Loaded, contents: &Contents) -> Result<(), &'static str> {
    let Loaded { state, applied, .. } = loaded;
    check_hash(state, contents.checkpoint.as_ref())?;
    let reaches = contents.complete || contents.first.is_some_and(|first| first <= applied.index + 1);
    let expected = contents.checkpoint.as_ref().is_some_and(|noted| noted.applied.index > applied.index);
    if expected && !reaches {
        return Err("it lost flushed data that is no longer in the log");
    }
    Ok(())
}

/// Compares a state with the log's checkpoint, if both are at the same entry.
pub(crate) fn check_hash(state: &State, noted: Option<&Checkpoint>) -> Result<(), &'static str> {
    let differs = |noted: &Checkpoint| noted.hash != state.hash() || noted.revision != state.revision().0;
    if noted.is_some_and(|noted| noted.applied.index == state.index() && differs(noted)) {
        return Err("the objects do not match the checksum recorded in the log");
    }
    Ok(())
}

/// Starts the database anew, if the log still holds everything; else gives `why` back.
fn rebuild(config: &Config, log: &Path, database: &Path, why: OpenError) -> Result<(Loaded, Wal, Contents), OpenError> {
    let (wal, contents) = Wal::open(log, &config.owner(), config.segment_bytes, 0)?;
    if !contents.complete || !is_begun(&contents) {
        return Err(why);
    }
    tracing::warn!(%why, "rebuilding the object database from the log");
    let aside = config.dir.join("objects.damaged");
    if aside.exists() {
        fs::remove_dir_all(&aside).map_err(failed("removing", &aside))?;
    }
    fs::rename(database, &aside).map_err(failed("renaming", database))?;
    Ok((Loaded::empty(None, config), wal, contents))
}

impl Loaded {
    pub(crate) fn empty(objects: Option<Objects>, config: &Config) -> Self {
        let state = State::new(config.history_max);
        Self { objects, state, applied: Position::default(), members: None, installed: false }
    }

    fn checkpoint(&self) -> Checkpoint {
        let members = self.members.clone().unwrap_or_default();
        Checkpoint { applied: self.applied, revision: self.state.revision().0, hash: self.state.hash(), members }
    }
}

#[cfg(test)]
mod tests;
