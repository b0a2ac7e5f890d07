//! Limits the disk space of the repositories `NAMESPACE/…`.
//!
//! A namespace's account lists its files: blobs, manifests, tags and unfinished uploads. A file is charged before it is
//! written, and released by the sweep after its removal. A blob counts once for each namespace that has it. Accounts are
//! not stored: each is read from the disk at its namespace's first push.

use crate::Registry;
use crate::disk::Disk;
use crate::error::{Code, Refusal};
use crate::route::namespace_of;
use crate::sweep::names_in;
use dhow_files::if_found;
use http::StatusCode;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

/// The files of a namespace, enough for 20,000 images. Each takes an inode and memory, and a tag is also an object in the
/// cluster's state.
const FILES_MAX: usize = 100_000;
/// The least space that a file or directory takes.
const BLOCK_BYTES: u64 = 4096;

/// A request extension that says whose limits apply to a push. Copies between control nodes have none.
#[derive(Clone, Debug)]
pub enum Owner {
    /// The namespace that the first component of the repository's name refers to.
    Namespace {
        /// The most that its images may take, in addition to the limit of its share of the disk.
        bytes_max: Option<u64>,
    },
    /// The caller, if the repository belongs to no namespace. It has a share of the uploads, and no limit on space.
    Caller(String),
}

/// The use of a namespace's repositories, and their limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Space {
    pub bytes: u64,
    pub bytes_max: u64,
    pub files: usize,
    pub files_max: usize,
}

impl Registry {
    /// Returns the account against which the next push to a namespace is checked, if it has repositories. `bytes_max`
    /// is that of [`Owner::Namespace`]. Blocks.
    pub fn space(&self, namespace: &str, bytes_max: Option<u64>) -> io::Result<Option<Space>> {
        if !self.disk.root.join("repositories").join(namespace).is_dir() {
            return Ok(None);
        }
        let bytes_max = match self.disk.budget(&format!("{namespace}/"), bytes_max)? {
            Budget::Configured(max) | Budget::ShareOfDisk(max) => max,
            Budget::Unlimited => u64::MAX,
        };
        let space = |account: &mut Account| Space {
            bytes: account.bytes,
            bytes_max,
            files: account.files.len(),
            files_max: FILES_MAX,
        };
        Ok(self.disk.usage.edit(namespace, space))
    }
}

/// The limits of an account during one request.
#[derive(Clone, Copy)]
pub(crate) enum Budget {
    Unlimited,
    Configured(u64),
    ShareOfDisk(u64),
}

/// The accounts by namespace.
#[derive(Default)]
pub(crate) struct Usage(Mutex<BTreeMap<String, Account>>);

#[derive(Default)]
struct Account {
    files: BTreeMap<PathBuf, u64>,
    bytes: u64,
    is_loaded: bool,
}

impl Account {
    fn set(&mut self, path: &Path, bytes: u64) {
        let bytes = bytes.max(BLOCK_BYTES);
        self.bytes = self.bytes + bytes - self.files.insert(path.to_owned(), bytes).unwrap_or(0);
    }

    fn remove(&mut self, path: &Path) {
        self.bytes -= self.files.remove(path).unwrap_or(0);
    }
}

impl Usage {
    /// Records the new size of a repository's file, unless its growth exceeds the budget.
    pub(crate) fn charge(&self, repository: &str, path: &Path, bytes: u64, budget: Budget) -> Result<(), Refusal> {
        let namespace = namespace_of(repository);
        let mut accounts = self.0.lock();
        let Some(account) = accounts.get_mut(namespace) else { return Ok(()) };
        let old = account.files.get(path).copied();
        let growth = bytes.max(BLOCK_BYTES).saturating_sub(old.unwrap_or(0));
        let exceeds = |bytes_max: u64| growth > 0 && account.bytes + growth > bytes_max;
        let limit = match budget {
            Budget::Configured(max) if exceeds(max) => format!("{max} bytes, which is set on the Namespace"),
            Budget::ShareOfDisk(max) if exceeds(max) => {
                format!("{max} bytes, three quarters of the space that others leave on the control node's disk")
            }
            Budget::Configured(_) | Budget::ShareOfDisk(_) if old.is_none() && account.files.len() >= FILES_MAX => {
                format!("{FILES_MAX} blobs, manifests and tags")
            }
            _ => {
                account.set(path, bytes);
                return Ok(());
            }
        };
        let message = format!(
            "the images of namespace `{namespace}` would exceed the limit of {limit}: run `dhow image remove --unused \
             -n {namespace}`, and push again after the garbage collection"
        );
        Err(Refusal::new(StatusCode::FORBIDDEN, Code::Denied, message))
    }

    pub(crate) fn release(&self, repository: &str, path: &Path) {
        self.edit(namespace_of(repository), |account| account.remove(path));
    }

    fn edit<T>(&self, namespace: &str, change: impl FnOnce(&mut Account) -> T) -> Option<T> {
        self.0.lock().get_mut(namespace).map(change)
    }
}

impl Disk {
    /// Returns the budget for a push to a namespace's repository. Blocks.
    pub(crate) fn budget(&self, repository: &str, bytes_max: Option<u64>) -> io::Result<Budget> {
        let namespace = namespace_of(repository);
        // The account exists before the scan, so that it misses no concurrent write.
        if !self.usage.0.lock().entry(namespace.to_owned()).or_default().is_loaded {
            self.load_account(namespace)?;
        }
        let used = self.usage.edit(namespace, |account| account.bytes).unwrap_or(0);
        let share = used.saturating_add(self.spare_bytes()) / 4 * 3;
        Ok(bytes_max.filter(|max| *max <= share).map_or(Budget::ShareOfDisk(share), Budget::Configured))
    }

    fn load_account(&self, namespace: &str) -> io::Result<()> {
        for name in self.repositories()?.iter().filter(|name| namespace_of(name) == namespace) {
            let blobs = self.needed(name, &BTreeSet::new(), Some(SystemTime::UNIX_EPOCH))?.blobs;
            let mut paths: Vec<PathBuf> = blobs.iter().map(|hex| self.root.join("blobs").join(hex)).collect();
            for dir in [self.tags_dir(name), self.manifests_dir(name)] {
                paths.extend(names_in(&dir)?.iter().map(|file| dir.join(file)));
                paths.extend(self.directories(&dir).map(Path::to_owned));
            }
            for path in paths {
                let Some(found) = if_found(fs::metadata(&path))? else { continue };
                self.usage.edit(namespace, |account| account.set(&path, found.len()));
            }
        }
        self.usage.edit(namespace, |account| account.is_loaded = true);
        Ok(())
    }

    /// Returns a directory and its parents, as far as they belong to repositories.
    pub(crate) fn directories<'a>(&self, dir: &'a Path) -> impl Iterator<Item = &'a Path> + use<'a> {
        let top = self.root.join("repositories");
        dir.ancestors().take_while(move |dir| dir.starts_with(&top) && *dir != top)
    }

    /// Releases the files that are gone, and the blobs that only other namespaces still need. `users` has the namespaces
    /// that need each blob. Blocks.
    pub(crate) fn settle_accounts(&self, users: &BTreeMap<String, BTreeSet<String>>) {
        let namespaces = self.usage.0.lock().keys().cloned().collect::<Vec<_>>();
        let blobs = self.root.join("blobs");
        for namespace in namespaces {
            let paths = self.usage.edit(&namespace, |account| account.files.keys().cloned().collect::<Vec<_>>());
            for path in paths.unwrap_or_default() {
                let users = path.strip_prefix(&blobs).ok().and_then(|hex| users.get(hex.to_str()?));
                if users.is_some_and(|users| !users.contains(&namespace)) || !path.exists() {
                    self.usage.edit(&namespace, |account| account.remove(&path));
                }
            }
        }
    }
}
