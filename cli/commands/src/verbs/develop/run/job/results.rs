//! Receives the folder from the Pod, and writes what the tool changed into the local one.
//!
//! Changed files first go to a staging directory, so that a broken transfer changes nothing. Those that cannot take
//! their places stay there. Files that the tool deleted move to a second such directory. The local folder is entered one
//! name at a time, and never through a link.

use super::folder::Hashing;
use anyhow::{Context as _, bail};
use dhow_cli_core::run::job::folder::{RETURNED_MAX, Size};
use dhow_cli_core::run::job::results::{
    Action, Item, Items, Obstacle, Report, Versions, deleted, logs_of, plan_result, relative_name,
};
use dhow_cli_core::run::job::{Directory, PROGRAM_DIRECTORY};
use rustix::fs::{self as sys, AtFlags, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The start of the staging directory's name.
pub(super) const STAGING_PREFIX: &str = "dhow-results-";

/// The folder as the tool has left it.
pub(super) struct Results {
    root: PathBuf,
    sent: Items,
    returned: Items,
    /// Has the files that differ from those that were sent, under their own paths. It contains no links.
    staging: TempDir,
}

impl Results {
    /// Reads the Pod's archive.
    pub(super) fn stage(archive: impl Read, directory: &Directory, sent: Items) -> anyhow::Result<Self> {
        let root = directory.host.clone();
        // A tool that changes nothing also works on a read-only folder.
        let staging = private_directory(&root).or_else(|_| private_directory(&std::env::temp_dir()));
        let staging = staging.context("creating a directory for the results")?;
        let mut results = Self { root, sent, returned: Items::new(), staging };
        let mut size = Size::default();
        for entry in tar::Archive::new(archive).entries()? {
            let mut entry = entry?;
            let path = relative_name(&entry.path()?)?;
            size.add(entry.size(), RETURNED_MAX)?;
            if path.as_os_str().is_empty() || directory.guest.join(&path).starts_with(PROGRAM_DIRECTORY) {
                continue;
            }
            let item = match entry.header().entry_type() {
                tar::EntryType::Directory => Item::Directory,
                tar::EntryType::Symlink => Item::Link(entry.link_name()?.unwrap_or_default().into_owned()),
                tar::EntryType::Regular => {
                    results.stage_file(&path, &mut entry).with_context(|| format!("saving `{}`", path.display()))?
                }
                _ => bail!("the Pod sent `{}`, which is a special file", path.display()),
            };
            results.returned.insert(path, item);
        }
        // Devices and the program's directory hide local files, which the tool has therefore not deleted.
        let is_hidden = |path: PathBuf| path.parent() == Some(Path::new("/dev")) || path.starts_with(PROGRAM_DIRECTORY);
        results.sent.retain(|path, _| !is_hidden(directory.guest.join(path)) || results.returned.contains_key(path));
        Ok(results)
    }

    /// Writes the results that may be written, and keeps the other files in the staging directory.
    pub(super) fn apply(self) -> Report {
        let mut report = self.apply_deletions();
        let mut keeps_files = false;
        for (path, result) in self.returned.iter().filter(|(path, item)| self.sent.get(*path) != Some(*item)) {
            let is_file = matches!(result, Item::File(_));
            match self.apply_one(path, result).unwrap_or_else(|err| Action::Withhold(obstacle(&err))) {
                Action::Withhold(why) => {
                    keeps_files |= is_file;
                    report.withheld.entry(why).or_default().push(path.clone());
                    continue;
                }
                Action::Write if is_file => report.written.push(path.clone()),
                Action::Write | Action::Nothing => {}
            }
            if is_file {
                self.unstage(path);
            }
        }
        report.saved_in = keeps_files.then(|| self.staging.keep());
        report
    }

    /// Moves the files away that the tool deleted, and removes the directories that it deleted if they become empty.
    fn apply_deletions(&self) -> Report {
        let mut report = Report::default();
        let mut bin = None;
        for (path, sent) in deleted(&self.sent, &self.returned) {
            if *sent == Item::Directory {
                let name = path.file_name().unwrap_or_default();
                let remove = |parent| Ok(sys::unlinkat(parent, name, AtFlags::REMOVEDIR)?);
                // It may have files that the tool has not seen.
                let _not_empty: io::Result<()> = open_parent(&self.root, path).and_then(remove);
                continue;
            }
            match dhow_files::if_found(self.move_away(path, sent, &mut bin)) {
                Ok(Some(true)) => report.deleted.push(path.clone()),
                Ok(None) => {}
                Ok(Some(false)) | Err(_) => report.not_deleted.push(path.clone()),
            }
        }
        report.deleted.reverse();
        report.not_deleted.reverse();
        report.moved_to = bin.filter(|_| !report.deleted.is_empty()).map(TempDir::keep);
        report
    }

    /// Moves a local entry into `bin`, which it creates if necessary. Returns false if the entry has changed.
    fn move_away(&self, path: &Path, sent: &Item, bin: &mut Option<TempDir>) -> io::Result<bool> {
        let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
        let parent = open_parent(&self.root, path)?;
        let (local, _) = look(&parent, name)?.ok_or(io::ErrorKind::NotFound)?;
        if local != *sent {
            return Ok(false);
        }
        let bin = match bin {
            Some(bin) => bin,
            None => bin.insert(private_directory(&self.root)?),
        };
        let place = bin.path().join(path);
        place.parent().map(fs::create_dir_all).transpose()?;
        sys::renameat(&parent, name, sys::CWD, &place)?;
        Ok(true)
    }

    fn has_other_log(&self, path: &Path) -> bool {
        let has_content = |log: &Path| fs::symlink_metadata(self.root.join(log)).is_ok_and(|it| it.len() > 0);
        logs_of(path)
            .iter()
            .any(|log| has_content(log) && !(self.sent.contains_key(log) && self.returned.contains_key(log)))
    }

    fn stage_file(&self, path: &Path, content: impl Read) -> io::Result<Item> {
        let as_any_file = Permissions::from_mode(0o666);
        let mut file = tempfile::Builder::new().permissions(as_any_file).tempfile_in(&self.staging)?;
        let mut content = Hashing::new(content);
        io::copy(&mut content, &mut file)?;
        let item = content.item();
        if self.sent.get(path) != Some(&item) {
            let staged = self.staging.path().join(path);
            staged.parent().map(fs::create_dir_all).transpose()?;
            file.persist_noclobber(staged)?;
        }
        Ok(item)
    }

    /// Removes what is left of a file that needs no saving, with the directories that become empty.
    fn unstage(&self, path: &Path) {
        let staging = self.staging.path();
        // A file that was written is gone already.
        let _moved = fs::remove_file(staging.join(path));
        let mut parents = path.ancestors().skip(1).filter(|parent| !parent.as_os_str().is_empty());
        let _not_empty = parents.try_for_each(|parent| fs::remove_dir(staging.join(parent)));
    }

    fn apply_one(&self, path: &Path, result: &Item) -> io::Result<Action> {
        let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
        let parent = dhow_files::if_found(open_parent(&self.root, path))?;
        let local = parent.as_ref().map(|parent| look(parent, name)).transpose()?.flatten();
        let versions = Versions {
            sent: self.sent.get(path),
            result,
            local: local.as_ref().map(|(item, _)| item),
            is_read_only: local.as_ref().is_some_and(|(_, stat)| stat.st_mode & 0o222 == 0),
            has_other_log: matches!(result, Item::File(_)) && self.has_other_log(path),
        };
        let action = plan_result(path, versions);
        if action != Action::Write {
            return Ok(action);
        }
        // Directories come before their content, so this one has been removed or withheld.
        let Some(parent) = parent else { return Ok(Action::Withhold(Obstacle::Changed)) };
        if *result == Item::Directory {
            return match sys::mkdirat(&parent, name, Mode::from_raw_mode(0o777)) {
                // Another run in this folder may have been faster.
                Ok(()) | Err(Errno::EXIST) => Ok(Action::Write),
                Err(err) => Err(err.into()),
            };
        }
        let staged = self.staging.path().join(path);
        if let Some((Item::File(_), stat)) = &local {
            // A power failure must not leave an empty file in place of the user's.
            File::open(&staged)?.sync_all()?;
            // Only root can give a file to another user.
            let _not_permitted = std::os::unix::fs::chown(&staged, Some(stat.st_uid), Some(stat.st_gid));
            fs::set_permissions(&staged, Permissions::from_mode(stat.st_mode & 0o777))?;
        }
        // Reading a large file takes long enough for an editor to save it.
        let version = |stat: &Stat| (stat.st_ino, stat.st_size, stat.st_ctime, stat.st_ctime_nsec);
        if stat_of(&parent, name)?.as_ref().map(version) != local.as_ref().map(|(_, stat)| version(stat)) {
            return Ok(Action::Withhold(Obstacle::Changed));
        }
        sys::renameat(sys::CWD, &staged, &parent, name)?;
        Ok(Action::Write)
    }
}

fn private_directory(parent: &Path) -> io::Result<TempDir> {
    tempfile::Builder::new().prefix(STAGING_PREFIX).permissions(Permissions::from_mode(0o700)).tempdir_in(parent)
}

/// Opens the directory that contains `path`. Fails with `ENOTDIR` at a link.
fn open_parent(root: &Path, path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let mut directory = sys::open(root, flags, Mode::empty())?;
    for name in path.parent().into_iter().flatten() {
        directory = sys::openat(&directory, name, flags | OFlags::NOFOLLOW, Mode::empty())?;
    }
    Ok(directory)
}

/// Returns the content of a local entry, and its state before that was read. Fails with `EEXIST` for a special file.
fn look(parent: &OwnedFd, name: &OsStr) -> io::Result<Option<(Item, Stat)>> {
    let Some(stat) = stat_of(parent, name)? else { return Ok(None) };
    let item = match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => Item::Directory,
        FileType::Symlink => {
            let target = sys::readlinkat(parent, name, Vec::new())?;
            Item::Link(OsString::from_vec(target.into_bytes()).into())
        }
        FileType::RegularFile => {
            let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            let mut content = Hashing::new(File::from(sys::openat(parent, name, flags, Mode::empty())?));
            io::copy(&mut content, &mut io::sink())?;
            content.item()
        }
        _ => return Err(Errno::EXIST.into()),
    };
    Ok(Some((item, stat)))
}

fn stat_of(parent: &OwnedFd, name: &OsStr) -> io::Result<Option<Stat>> {
    dhow_files::if_found(sys::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW).map_err(io::Error::from))
}

fn obstacle(err: &io::Error) -> Obstacle {
    match err.kind() {
        io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => Obstacle::InTheWay,
        _ => Obstacle::Failed(err.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes an archive of files and links, with names that `tar::Builder` would refuse.
    fn archive(members: &[(&str, Option<&Path>)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (name, target) in members {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_size(0);
            if let Some(target) = target {
                header.set_entry_type(tar::EntryType::Symlink);
                header.set_link_name(target).unwrap();
            }
            header.set_cksum();
            builder.append(&header, io::empty()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    /// The tool empties `a.db`, and deletes all other files that it gets.
    #[test]
    fn a_database_never_ends_beside_a_log_of_its_old_version() {
        let item = |content: &str| Item::File(<sha2::Sha256 as sha2::Digest>::digest(content).into());
        for (sent_log, mode, withheld, not_deleted) in [
            (Some("old"), 0o644, None, 0),
            (Some("older"), 0o644, Some(Obstacle::Log), 1),
            (None, 0o644, Some(Obstacle::Log), 0),
            (Some("old"), 0o444, Some(Obstacle::ReadOnly), 0),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let database = dir.path().join("a.db");
            let log = dir.path().join("a.db-wal");
            fs::write(&database, "old").unwrap();
            fs::write(&log, "old").unwrap();
            fs::set_permissions(&database, Permissions::from_mode(mode)).unwrap();
            let mut sent = Items::from([("a.db".into(), item("old"))]);
            sent.extend(sent_log.map(|content| ("a.db-wal".into(), item(content))));
            let directory = Directory { host: dir.path().to_owned(), guest: "/".into() };
            let report = Results::stage(archive(&[("a.db", None)]).as_slice(), &directory, sent).unwrap().apply();
            assert_eq!(report.withheld.keys().next(), withheld.as_ref());
            assert_eq!(report.not_deleted.len(), not_deleted);
            assert_eq!(fs::read(&database).unwrap().is_empty(), withheld.is_none());
            assert_eq!(log.exists(), sent_log != Some("old"));
            assert_eq!(report.moved_to.is_some_and(|bin| bin.join("a.db-wal").exists()), !log.exists());
        }
    }

    #[test]
    fn files_that_the_container_hides_are_not_taken_for_deleted() {
        for name in ["dev/null", ".dhow-job/notes"] {
            let dir = tempfile::tempdir().unwrap();
            let file = dir.path().join(name);
            fs::create_dir(file.parent().unwrap()).unwrap();
            fs::write(&file, "").unwrap();
            let sent = Items::from([(name.into(), Hashing::new(io::empty()).item())]);
            let directory = Directory { host: dir.path().to_owned(), guest: "/".into() };
            Results::stage(archive(&[]).as_slice(), &directory, sent).unwrap().apply();
            assert!(file.exists(), "{name}");
        }
    }

    #[test]
    fn no_archive_writes_outside_the_folder() {
        let up = Some(Path::new("../outside"));
        for (members, expected) in [
            (&[("../outside/x", None)][..], None),
            (&[("/x", None)], None),
            (&[("new", up), ("new/x", None)], Some(vec![Obstacle::Changed, Obstacle::Link])),
            (&[("to-directory/x", None)], Some(vec![Obstacle::InTheWay])),
            (&[("to-file", None)], Some(vec![Obstacle::Unseen])),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let outside = dir.path().join("outside");
            let host = dir.path().join("folder");
            fs::create_dir(&outside).unwrap();
            fs::create_dir(&host).unwrap();
            std::os::unix::fs::symlink(&outside, host.join("to-directory")).unwrap();
            std::os::unix::fs::symlink(outside.join("x"), host.join("to-file")).unwrap();
            let directory = Directory { host, guest: "/".into() };
            let staged = Results::stage(archive(members).as_slice(), &directory, Items::new());
            let obstacles = staged.ok().map(|results| results.apply().withheld.into_keys().collect::<Vec<_>>());
            assert_eq!(obstacles, expected, "{members:?}");
            assert_eq!(fs::read_dir(&outside).unwrap().count(), 0, "{members:?}");
        }
    }
}
