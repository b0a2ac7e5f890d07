//! Applies the logs that a crash, a failover, a clone or a restore has left in a claim, before a container gets it.
//!
//! The search reads the claim's directories, and opens only files that end with `-wal` and their databases. A list of the
//! open logs would be cheaper, but would miss those of older agents and of programs that rename directories.

use std::io;
use std::sync::{Arc, Weak};

use dhow_files::{Entries, Entry};
use dhow_host::sqlite_logs::{self, Listener, Notice};
use dhow_host::{FileAccount, Quotas};
use dhow_volume::Volume;
use parking_lot::Mutex;
use rustix::fs::{FileType, OFlags};

use super::file::{DATABASE, MAGIC, WAL};
use super::wal::{self, Slot};
use crate::stores::databases::DatabaseFile;

/// The logs of a claim that could not be applied and guard their databases. Each takes a descriptor. Further ones only
/// cause a warning.
const GUARDS_MAX: usize = 64;

static RECOVERED: Mutex<Vec<Weak<RecoveredClaim>>> = Mutex::new(Vec::new());

/// A claim whose leftover logs have been applied. It is not searched again while this value lives.
pub struct RecoveredClaim {
    volume: Arc<Volume>,
    /// Set by the search.
    guards: Mutex<Option<Vec<Arc<Listener>>>>,
}

impl RecoveredClaim {
    /// Applies the logs of a claim with this enforced size, unless another Pod has done so. Fails only if the volume is
    /// fenced: a database whose log remains cannot be opened as a plain file or renamed instead. Blocks.
    pub fn of(volume: &Arc<Volume>, size_limit: Option<u64>) -> io::Result<Arc<Self>> {
        let claim = Self::shared(volume);
        let mut guards = claim.guards.lock();
        if guards.is_none() {
            let found = search(volume, size_limit);
            volume.check()?;
            *guards = Some(found);
        }
        drop(guards);
        Ok(claim)
    }

    fn shared(volume: &Arc<Volume>) -> Arc<Self> {
        let mut all = RECOVERED.lock();
        all.retain(|claim| claim.strong_count() > 0);
        let known = all.iter().filter_map(Weak::upgrade).find(|claim| Arc::ptr_eq(&claim.volume, volume));
        known.unwrap_or_else(|| {
            let claim = Arc::new(Self { volume: volume.clone(), guards: Mutex::default() });
            all.push(Arc::downgrade(&claim));
            claim
        })
    }
}

impl std::fmt::Debug for RecoveredClaim {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("RecoveredClaim").field(&self.volume.dir()).finish()
    }
}

/// Returns the guards of the databases whose logs remain.
fn search(volume: &Arc<Volume>, size_limit: Option<u64>) -> Vec<Arc<Listener>> {
    let limit = size_limit.map(|limit| (volume.dir().to_owned(), limit));
    let account = Arc::new(FileAccount::new(&Quotas::default(), limit.as_slice()));
    let dir = volume.dir().display();
    let mut entries = Entries::new(volume.dir());
    let mut guards = Vec::new();
    while let Some(entry) = entries.next_entry() {
        match entry.and_then(|entry| database_of(&entry, volume, &account)) {
            Ok(None) => {}
            Ok(Some(at)) => {
                if let Err(error) = apply(&at) {
                    tracing::warn!(%dir, path = &*at.path, %error, "applying the log of a database failed");
                    guards.extend((guards.len() < GUARDS_MAX).then(|| guard(at).ok()).flatten());
                }
            }
            Err(error) => tracing::warn!(%dir, %error, "searching a part of a volume for logs of databases failed"),
        }
    }
    guards
}

/// Returns the database whose log an entry is. Any other file may have such a name too.
fn database_of(
    entry: &Entry<'_>,
    volume: &Arc<Volume>,
    account: &Arc<FileAccount>,
) -> io::Result<Option<DatabaseFile>> {
    let name = entry.name().to_str().ok().and_then(|name| name.strip_suffix(WAL));
    let Some(name) = name.filter(|name| !name.is_empty() && entry.kind == FileType::RegularFile) else {
        return Ok(None);
    };
    let at = DatabaseFile::in_claim(account, volume.clone(), entry.dir, name)?;
    let is_file = at.stat(DATABASE)?.is_some_and(|stat| FileType::from_raw_mode(stat.st_mode).is_file());
    Ok((is_file && wal::head(&at, DATABASE)?.starts_with(MAGIC) && wal::may_be_log(&at)).then_some(at))
}

fn apply(at: &DatabaseFile) -> io::Result<()> {
    // A connection from before a failover may still have the lock.
    let _its_log_remains = sqlite_logs::notify(&at.open(DATABASE, OFlags::RDONLY)?, Notice::Wanted);
    Slot::of(at)?.lock().apply_leftover(at)
}

/// Tries again when a program is about to get a stale copy of the database, or to separate it from its log.
fn guard(at: DatabaseFile) -> io::Result<Arc<Listener>> {
    let database = at.open(DATABASE, OFlags::RDONLY)?.metadata()?;
    let listener: Arc<Listener> = Arc::new(move |notice| match notice {
        Notice::Opened | Notice::Renamed => apply(&at),
        Notice::Measured | Notice::Wanted | Notice::Removed => Ok(()),
    });
    sqlite_logs::listen(&database, &listener);
    Ok(listener)
}
