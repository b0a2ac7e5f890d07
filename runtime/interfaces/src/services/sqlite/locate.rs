//! Finds the file of a database, and carries out the decisions of `placement`. All calls block.
//!
//! Invariant: no new database is opened for a path that has one in a hidden place.

use std::io;
use std::path::Path;
use std::sync::Arc;

use dhow_host::DatabaseLocation;

use super::Error;
use super::compat::{MOVED, relocate};
use super::container::Container;
use super::file::DATABASE;
use super::names::{Access, Name};
use super::place::{Found, Purpose};
use super::placement::{Advice, Content, Earlier, Step, Target};
use super::wal::{self, Records, Slot};
use crate::stores::databases::{DatabaseFile, HiddenPlace};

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
        let found = self.files.locate_database(name, access != Access::Read)?;
        let target = self.target(path, found.as_ref());
        if target.would_lose_journal(access) {
            let why = "it is mounted as a single file, so a crash would lose its journal: mount its directory";
            return Err(Error::Io(why.to_owned()));
        }
        let search = Search { container: self, name, access, found, target };
        let places = self.stores.hidden_places(path)?;
        if let Some(located) = search.open_earlier(&places)? {
            return Ok(located);
        }
        match places.first() {
            Some(place) if target.hides_new_database(access) && !search.has_file()? => {
                open(self.stores.hidden_database(place, true)?.inspect(|file| search.explain(file)), access)
            }
            _ => search.open_at_path(),
        }
    }

    fn target(&self, path: &Path, found: Option<&DatabaseLocation>) -> Target {
        let claim = found.and_then(|found| found.claim.as_ref());
        let is_persistent = claim.is_some() || found.is_some_and(|found| found.is_persistent);
        Target {
            is_in_volume: found.is_some_and(|found| found.is_in_volume),
            is_writable: found.is_some_and(|found| !found.host.read_only),
            is_persistent,
            is_single_file: found.is_some_and(|found| found.is_single_file),
            is_for_older: match claim {
                Some(volume) => !volume.allows_new_formats(),
                None => is_persistent && !self.account.allows_new_formats(),
            },
            is_temporary: path.starts_with("/tmp"),
            has_default_volume: self.stores.has_default_volume(),
        }
    }
}

/// The search for the database of one path.
struct Search<'a> {
    container: &'a Container,
    name: &'a str,
    access: Access,
    found: Option<DatabaseLocation>,
    target: Target,
}

impl Search<'_> {
    /// Opens the database in a hidden place. Returns `None` if there is none, or if it has just moved to its path.
    fn open_earlier(&self, places: &[HiddenPlace<'_>]) -> Result<Option<Located>, Error> {
        for (order, place) in places.iter().enumerate() {
            let is_innermost = order == 0;
            let Some(earlier) = self.container.stores.hidden_database(place, false)? else { continue };
            let shared = Slot::of(&earlier)?;
            let mut slot = shared.lock();
            if let Some(records) = slot.recover(&earlier, true)? {
                return Ok(Some(Located::Unverified(earlier, records)));
            }
            let content = match earlier.stat(DATABASE)? {
                Some(stat) if stat.st_size == 0 => Content::Empty,
                Some(_) => Content::Data,
                None if is_innermost && earlier.stat(MOVED)?.is_some() => Content::MovedMarker,
                None => continue,
            };
            let path_has_file = self.has_file()?;
            let may_leave = !earlier.dir.read_only && earlier.dir.volume.allows_new_formats() && !slot.is_in_use();
            let both = || format!("it has both a file and the earlier database `{}`: remove one", earlier.path);
            match self.target.plan(Earlier { content, is_innermost, may_leave, path_has_file }) {
                Step::Skip => continue,
                Step::WarnOfBoth => {
                    self.container.warn(format!("`{}`: {}", self.name, both()));
                    continue;
                }
                Step::RefuseBoth => return Err(Error::Io(both())),
                Step::RefuseMoved => {
                    return Err(Error::Io(format!(
                        "the database has moved to a volume that another Pod mounts at its directory: add that mount, or \
                         remove `{}{MOVED}` to start an empty database",
                        earlier.path
                    )));
                }
                Step::Move => {
                    slot.settle()?;
                    if self.move_to_path(&earlier, is_innermost)? {
                        let _has_other_files = place.remove();
                        return Ok(None);
                    }
                }
                Step::Stay => {}
            }
            self.explain(&earlier);
            let log = slot.open(&shared, &earlier)?;
            return ready(earlier, log, self.access).map(Some);
        }
        Ok(None)
    }

    /// Returns whether the database has moved. A failure that has left it only in its hidden place is just a warning.
    fn move_to_path(&self, earlier: &DatabaseFile, is_in_same_mount: bool) -> io::Result<bool> {
        let moved =
            self.at_path(true).and_then(|to| to.map_or(Ok(false), |to| relocate(earlier, &to, is_in_same_mount)));
        match moved {
            Err(error) if earlier.stat(DATABASE)?.is_none() || self.has_file()? => Err(error),
            Err(error) => {
                self.container.warn(format!("moving the database `{}` to its path failed: {error}", self.name));
                Ok(false)
            }
            Ok(has_moved) => Ok(has_moved),
        }
    }

    fn open_at_path(&self) -> Result<Located, Error> {
        let Self { container, name, access, target, .. } = *self;
        let file = self.at_path(access == Access::Connect)?;
        if file.is_some() && target.saves(access) {
            container.account.note_saved(Path::new(name));
        }
        // A database that comes with the image may only be read, and is reported at its first write.
        let is_new = access == Access::Connect && file.is_some() && !self.has_file()?;
        if is_new && target.loses_data() {
            container.account.note_unsaved(Path::new(name));
            let advice = "mount a claim at its directory";
            container.warn(format!("the database `{name}` is in no volume and ends with the container: {advice}"));
        }
        open(file, access)
    }

    fn at_path(&self, makes: bool) -> io::Result<Option<DatabaseFile>> {
        self.found.as_ref().map_or(Ok(None), |found| self.container.stores.database_at(found, self.name, makes))
    }

    fn has_file(&self) -> io::Result<bool> {
        self.at_path(false)?.map_or(Ok(false), |file| file.has_content(DATABASE))
    }

    /// Warns that the database is in a hidden place.
    fn explain(&self, file: &DatabaseFile) {
        let advice = match self.target.advice() {
            Advice::UpdateAgents => "it moves when all agents that can get the volume are updated and finalized",
            Advice::Reopen => "it moves when it is next opened while no Pod uses it",
            Advice::MountClaim => "mount a writable claim at its directory to move it there",
        };
        let place =
            if file.path.starts_with('/') { format!("is `{}`", file.path) } else { "ends with the container".into() };
        let name = self.name;
        self.container.warn(format!("the database `{name}` {place}, and there is no file at its path: {advice}"));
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
