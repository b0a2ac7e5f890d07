//! Collects the folders and built-in stores that a container writes to and that are in no volume, and so end with it.

use std::path::{Path, PathBuf};

/// Further folders are not named.
const FOLDERS_MAX: usize = 3;
/// Further stores are not named.
const STORES_MAX: usize = 3;
/// A longer name of a store is cut.
const STORE_CHARS_MAX: usize = 64;
/// A longer path is replaced by that of a folder above it.
const FOLDER_BYTES_MAX: usize = 128;
/// The length at which a [`WorkingDirNotice`] is cut off.
const NOTICE_CHARS_MAX: usize = 800;
/// Nobody expects files to last below these paths, in folders with these names, or with these extensions.
const TEMPORARY_PATHS: [&str; 7] = ["/tmp", "/var/tmp", "/var/cache", "/run", "/var/run", "/var/lock", "/dev"];
const TEMPORARY_NAMES: [&str; 2] = [".cache", "__pycache__"];
const TEMPORARY_EXTENSIONS: [&str; 2] = ["pid", "lock"];
/// Folders that are too general to stand for those below them.
const SYSTEM_PATHS: [&str; 8] = ["/", "/etc", "/home", "/opt", "/usr", "/usr/share", "/var", "/var/lib"];

#[derive(Debug, Default)]
pub(crate) struct Unsaved {
    pub(crate) folders: UnsavedFolders,
    pub(crate) stores: UnsavedStores,
    pub(crate) working_dir: WorkingDirNotices,
}

/// Explains why a path of a program may not start in its `workingDir`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkingDirNotice {
    pub message: String,
    /// Whether the program has probably got the wrong file.
    pub is_warning: bool,
}

#[derive(Debug, Default)]
pub(crate) struct WorkingDirNotices {
    pub(crate) pending: Option<WorkingDirNotice>,
    /// Whether the latest was a warning.
    latest: Option<bool>,
}

impl WorkingDirNotices {
    /// Keeps the first notice, and the first warning.
    pub(crate) fn add(&mut self, WorkingDirNotice { message, is_warning }: WorkingDirNotice) {
        if self.latest < Some(is_warning) {
            // The program has chosen the paths in it.
            let message = message.chars().take(NOTICE_CHARS_MAX).filter(|c| !c.is_control()).collect();
            *self = Self { pending: Some(WorkingDirNotice { message, is_warning }), latest: Some(is_warning) };
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct UnsavedFolders {
    folders: Vec<PathBuf>,
    has_changed: bool,
}

impl UnsavedFolders {
    /// Records a file by its absolute path. Related folders are merged into the one that a volume should be mounted at.
    pub(crate) fn add(&mut self, file: &Path) {
        let above = || file.ancestors().skip(1).filter(|dir| dir.as_os_str().len() <= FOLDER_BYTES_MAX);
        let Some(folder) = above().next().filter(|_| !is_temporary(file)) else { return };
        for known in &mut self.folders {
            let common = above().find(|dir| known.starts_with(dir));
            let is_specific = |dir: &&Path| known == folder || !SYSTEM_PATHS.iter().any(|it| Path::new(it) == *dir);
            if let Some(common) = common.filter(is_specific) {
                self.has_changed |= known != common;
                return common.clone_into(known);
            }
        }
        if self.folders.len() < FOLDERS_MAX {
            self.folders.push(folder.to_owned());
            self.has_changed = true;
        }
    }

    /// Lists the folders, if they have changed since the previous call.
    pub(crate) fn take_change(&mut self) -> Option<String> {
        let quoted = self.folders.iter().map(|dir| quote(&dir.to_string_lossy()));
        std::mem::take(&mut self.has_changed).then(|| quoted.collect::<Vec<_>>().join(", "))
    }
}

#[derive(Debug, Default)]
pub(crate) struct UnsavedStores {
    /// The kind and name of each.
    stores: Vec<(&'static str, String)>,
    has_changed: bool,
}

impl UnsavedStores {
    /// Records a store by the noun for its kind, and its name.
    pub(crate) fn add(&mut self, kind: &'static str, name: &str) {
        let name = name.char_indices().nth(STORE_CHARS_MAX).map_or(name, |(end, _)| &name[..end]);
        let is_known = self.stores.iter().any(|known| known.0 == kind && known.1 == name);
        if !is_known && self.stores.len() < STORES_MAX {
            self.stores.push((kind, name.to_owned()));
            self.has_changed = true;
        }
    }

    /// Lists the stores, if they have changed since the previous call.
    pub(crate) fn take_change(&mut self) -> Option<String> {
        let described = self.stores.iter().map(|(kind, name)| format!("the {kind} {}", quote(name)));
        std::mem::take(&mut self.has_changed).then(|| described.collect::<Vec<_>>().join(", "))
    }
}

fn quote(name: &str) -> String {
    format!("`{}`", name.replace(|c: char| c.is_control() || c == '`', "?"))
}

pub(super) fn is_temporary(file: &Path) -> bool {
    TEMPORARY_PATHS.iter().any(|dir| file.starts_with(dir))
        || file.iter().any(|name| TEMPORARY_NAMES.iter().any(|it| name == *it))
        || file.extension().is_some_and(|extension| TEMPORARY_EXTENSIONS.iter().any(|it| extension == *it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_stores_are_reported_once() {
        let mut stores = UnsavedStores::default();
        let long = "ü".repeat(STORE_CHARS_MAX);
        let expected = format!("the bucket `a?`, the database `a?`, the bucket `{long}`");
        for expected in [Some(expected), None] {
            stores.add("bucket", "a\n");
            stores.add("database", "a\n");
            stores.add("bucket", &format!("{long}x"));
            stores.add("bucket", "more");
            assert_eq!(stores.take_change(), expected);
        }
    }

    #[test]
    fn files_are_reported_once_by_the_folders_that_need_a_volume() {
        let deep = format!("/data/{}/f", "x".repeat(FOLDER_BYTES_MAX));
        for (files, expected) in [
            ("/tmp/a /var/run/a /dev/termination-log /root/.cache/go/a /app.pid", None),
            ("/tmpfiles/a", Some("`/tmpfiles`")),
            ("/data/store/1/a /data/store/2/a /data/store/a", Some("`/data/store`")),
            ("/a /b /var/lib/one/a /var/lib/two/a /more/a", Some("`/`, `/var/lib/one`, `/var/lib/two`")),
            ("/a`\n/f", Some("`/a??`")),
            (&deep, Some("`/data`")),
        ] {
            let mut folders = UnsavedFolders::default();
            for expected in [expected, None] {
                files.split(' ').for_each(|file| folders.add(Path::new(file)));
                assert_eq!(folders.take_change().as_deref(), expected, "{files}");
            }
        }
    }
}
