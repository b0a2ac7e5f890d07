//! Chooses the file of a database, and moves a database of Dhow 0.5 from its hidden place to its path. All calls block.
//!
//! Invariant: no new database is opened for a path that has one in a hidden place.

use std::io;
use std::path::Path;
use std::sync::Arc;

use dhow_volume::Flush;

use super::Error;
use super::container::Container;
use super::file::{DATABASE, JOURNAL, WAL, copy_within_quota};
use super::names::{Access, Name};
use super::place::{Found, Purpose};
use super::wal::{self, Records, Slot};
use crate::stores::databases::DatabaseFile;

/// The suffix of an empty file in a hidden place, which tells containers without the new mount that its database has left.
const MOVED: &str = ".moved";
/// The suffix of a database while it is copied from another volume.
const ARRIVING: &str = ".arriving";

pub(super) enum Located {
    Ready(Found),
    /// The database has a log of 0.5, which has to be verified first.
    Unverified(DatabaseFile, Records),
}

impl Container {
    pub(super) fn locate(&self, name: &Name, access: Access) -> Result<Located, Error> {
        match name {
            Name::Label(label) => open(self.stores.labeled_database(label)?, access),
            Name::Scratch(name) => open(self.stores.scratch_database(name)?, access),
            Name::Path(path) => self.locate_path(path, access).map_err(|error| match error {
                Error::Io(why) => Error::Io(format!("`{path}`: {why}")),
                other => other,
            }),
        }
    }

    fn locate_path(&self, name: &str, access: Access) -> Result<Located, Error> {
        let path = Path::new(name);
        let stores = &self.stores;
        let found = self.files.locate_database(name, access != Access::Read)?;
        let plain = |makes| found.as_ref().map_or(Ok(None), |found| stores.database_at(found, name, makes));
        let has_file = || plain(false)?.map_or(Ok(false), |file| file.has_content(DATABASE));
        let claim = found.as_ref().and_then(|found| found.claim.as_ref());
        let is_in_volume = found.as_ref().is_some_and(|found| found.is_in_volume);
        let is_writable = found.as_ref().is_some_and(|found| !found.host.read_only);
        let is_persistent = found.as_ref().is_some_and(|found| found.is_persistent || found.claim.is_some());
        if is_writable && access != Access::Read && found.as_ref().is_some_and(|found| found.is_single_file) {
            let why = "it is mounted as a single file, so a crash would lose its journal: mount its directory";
            return Err(Error::Io(why.to_owned()));
        }
        let is_for_older = match claim {
            Some(volume) => !volume.allows_new_formats(),
            None => is_persistent && !self.account.allows_new_formats(),
        };
        let explain = |file: &DatabaseFile| {
            let advice = match (is_in_volume && is_writable && is_persistent, is_for_older) {
                (true, true) => "it moves when all agents that can get the volume are updated and finalized",
                (true, false) => "it moves when it is next opened while no Pod uses it",
                (false, _) => "mount a writable claim at its directory to move it there",
            };
            let place = if file.path.starts_with('/') {
                format!("is `{}`", file.path)
            } else {
                "ends with the container".into()
            };
            self.warn(format!("the database `{name}` {place}, and there is no file at its path: {advice}"));
        };

        let places = stores.hidden_places(path)?;
        for (order, place) in places.iter().enumerate() {
            let Some(earlier) = stores.hidden_database(place, false)? else { continue };
            let shared = Slot::of(&earlier)?;
            let mut slot = shared.lock();
            if let Some(records) = slot.recover(&earlier, true)? {
                return Ok(Located::Unverified(earlier, records));
            }
            let Some(stat) = earlier.stat(DATABASE)? else {
                if order == 0 && earlier.stat(MOVED)?.is_some() && !has_file()? {
                    return Err(Error::Io(format!(
                        "the database has moved to a volume that another Pod mounts at its directory: add that mount, or \
                         remove `{}{MOVED}` to start an empty database",
                        earlier.path
                    )));
                }
                continue;
            };
            if has_file()? {
                let both = format!("it has both a file and the earlier database `{}`: remove one", earlier.path);
                match (stat.st_size, order, is_in_volume) {
                    (0, ..) => continue,
                    (_, 0, true) => return Err(Error::Io(both)),
                    (_, 0, false) => {}
                    _ => {
                        self.warn(format!("`{name}`: {both}"));
                        continue;
                    }
                }
            }
            let may_leave = !earlier.dir.read_only && earlier.dir.volume.allows_new_formats() && !slot.is_in_use();
            if may_leave && is_in_volume && is_writable && !is_for_older && (order == 0 || is_persistent) {
                slot.settle()?;
                match plain(true).and_then(|target| target.map_or(Ok(false), |to| relocate(&earlier, &to, order == 0)))
                {
                    Ok(true) => {
                        let _has_other_files = place.remove();
                        break;
                    }
                    Err(error) if earlier.stat(DATABASE)?.is_none() || has_file()? => return Err(error.into()),
                    Err(error) => self.warn(format!("moving the database `{name}` to its path failed: {error}")),
                    Ok(false) => {}
                }
            }
            explain(&earlier);
            let log = slot.open(&shared, &earlier)?;
            return ready(earlier, log, access);
        }

        // Manifests of 0.5 rely on the volume `default` to keep a database that is in no volume.
        let is_temporary = path.starts_with("/tmp");
        let is_hidden = match is_in_volume {
            true => is_for_older,
            false => !is_writable || (stores.has_default_volume() && !is_temporary),
        };
        match places.first() {
            Some(place) if is_hidden && access == Access::Connect && !has_file()? => {
                open(stores.hidden_database(place, true)?.inspect(explain), access)
            }
            _ => {
                let file = plain(access == Access::Connect)?;
                if file.is_some() && is_in_volume && is_writable && access != Access::Read {
                    self.account.note_saved(path);
                }
                // A database that comes with the image may only be read, and is reported at its first write.
                let is_new = access == Access::Connect && file.is_some() && !has_file()?;
                if is_new && is_writable && !is_in_volume && !is_temporary {
                    self.account.note_unsaved(path);
                    let advice = "mount a claim at its directory";
                    self.warn(format!("the database `{name}` is in no volume and ends with the container: {advice}"));
                }
                open(file, access)
            }
        }
    }
}

fn open(file: Option<DatabaseFile>, access: Access) -> Result<Located, Error> {
    let file = file.ok_or(Error::NoSuchDatabase)?;
    let shared = Slot::of(&file)?;
    let mut slot = shared.lock();
    if let Some(records) = slot.recover(&file, matches!(access, Access::Connect | Access::Create))? {
        return Ok(Located::Unverified(file, records));
    }
    let log = slot.open(&shared, &file)?;
    ready(file, log, access)
}

fn ready(file: DatabaseFile, log: Arc<wal::Log>, access: Access) -> Result<Located, Error> {
    let mut found = Found::new(file, Purpose::Database(log))?;
    found.read_only |= access == Access::Read;
    if (found.read_only || access == Access::Write) && found.file.stat(DATABASE)?.is_none() {
        return Err(Error::NoSuchDatabase);
    }
    Ok(Located::Ready(found))
}

/// Moves a database that has no log. After a power cut it is whole in at least one place. Returns `false` if it is in use.
fn relocate(from: &DatabaseFile, to: &DatabaseFile, is_in_same_mount: bool) -> io::Result<bool> {
    let Some(database) = wal::exclude(from)? else { return Ok(false) };
    if dhow_host::sqlite_locks::is_open_in_program(&database.0)? {
        return Ok(false);
    }
    for file in [from, to] {
        if wal::has_journal(file)? || file.has_content(WAL)? {
            return Ok(false);
        }
    }
    from.remove(JOURNAL)?;
    if !is_in_same_mount {
        from.create(MOVED, wal::overdraft(&from.dir))?;
        from.dir.sync()?;
    }
    let volume = &to.dir.volume;
    if is_in_same_mount || (to.dir.is_in_claim() && Arc::ptr_eq(&from.dir.volume, volume)) {
        from.rename(DATABASE, to, DATABASE)?;
        to.dir.sync()?;
    } else {
        let copy = || {
            let copy = to.create(ARRIVING, 0)?;
            copy_within_quota((from, &database.0), (to, &copy))?;
            volume.sync_local(&copy, Flush::All)
        };
        copy().inspect_err(|_| _ = to.remove(ARRIVING))?;
        to.rename(ARRIVING, to, DATABASE)?;
        to.dir.sync()?;
        tokio::runtime::Handle::current().block_on(volume.confirmed(volume.request_sync()))?;
        from.remove(DATABASE)?;
    }
    from.dir.sync().map(|()| true)
}
