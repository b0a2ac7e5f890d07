//! The files that this member has derived from content: the code of programs, and the compressed form of both.
//!
//! Each can be made again, so the least recently used ones are removed at a limit, and damaged ones when they are read.
//!
//! ```text
//! compiled/<digest of the content>~<form>~<kind>~<digest of the file>
//! ```

use dhow_files::if_found;
use dhow_registry::Registry;
use dhow_tasks::Shares;
use dhow_types::ColdSort as _;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;
use tracing::{debug, warn};

/// The directory of work in progress. It is beside the cache, because earlier releases do not start with a directory in it.
const SCRATCH: &str = "compiling";
/// The disk space of all files. They also leave at least as much free as they take.
const BYTES_MAX: u64 = 4 << 30;
/// The number of files, because each request lists them.
const FILES_MAX: usize = 20_000;
/// Files that are verified at a time, each on a thread. Callers take turns.
const READS_MAX: usize = 2;

/// The directory of these files. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Cache {
    dir: Arc<Path>,
    /// Knows the free space of the disk.
    registry: Registry,
    reads: Shares,
}

/// Names a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Wanted {
    /// The `sha256:…` of the content that it is derived from.
    pub(super) digest: String,
    /// The settings of code, or the encoding of a compressed file.
    pub(super) form: String,
}

/// A file that had its digest when it was opened.
pub(super) struct Found {
    pub(super) file: File,
    pub(super) kind: String,
    /// Its own `sha256:…`.
    pub(super) digest: String,
}

/// A directory for work in progress, which is removed when it is dropped.
pub(super) struct Scratch(pub(super) PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            debug!(path = %self.0.display(), %error, "removing the compiler's temporary files failed");
        }
    }
}

impl Cache {
    pub(super) fn open(dir: PathBuf, registry: Registry) -> io::Result<Self> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        if_found(fs::remove_dir_all(dir.with_file_name(SCRATCH)))?;
        for entry in fs::read_dir(&dir)? {
            let entry = entry?;
            if entry.file_name().to_str().and_then(parts).is_none() {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(Self { dir: dir.into(), registry, reads: Shares::new(READS_MAX) })
    }

    pub(super) fn scratch(&self) -> io::Result<Scratch> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let path = self.dir.with_file_name(SCRATCH).join(NEXT.fetch_add(1, Ordering::Relaxed).to_string());
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&path).map(|()| Scratch(path))
    }

    /// Opens a file when it is the turn of `caller`.
    pub(super) async fn find(&self, caller: &str, wanted: &Wanted) -> io::Result<Option<Found>> {
        let turn = self.reads.wait(caller).await;
        let cache = self.clone();
        let wanted = wanted.clone();
        let find = move || {
            let _turn = turn;
            cache.find_now(&wanted)
        };
        dhow_tasks::spawn_blocking(find).await.map_err(io::Error::other)?
    }

    /// Opens a file. Blocks.
    pub(super) fn find_now(&self, wanted: &Wanted) -> io::Result<Option<Found>> {
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let name = entry.file_name();
            let Some([content, form, kind, own]) = name.to_str().and_then(parts) else { continue };
            if [content, form] != [hex(&wanted.digest), &wanted.form] {
                continue;
            }
            let path = entry.path();
            let Some(file) = if_found(File::open(&path))? else { continue };
            match if_found(dhow_files::sha256(&path)) {
                Ok(None) => continue,
                Ok(Some(found)) if found == own => {
                    file.set_modified(SystemTime::now())?;
                    return Ok(Some(Found { file, kind: kind.to_owned(), digest: format!("sha256:{own}") }));
                }
                Err(error) if !dhow_files::is_damage(&error) => return Err(error),
                Ok(Some(_)) | Err(_) => {
                    warn!(path = %path.display(), "a cached file is corrupt; removing it");
                    if_found(fs::remove_file(&path))?;
                }
            }
        }
        Ok(None)
    }

    /// Moves a complete file of a [`Scratch`] into the cache, and opens it. Blocks.
    pub(super) fn keep(&self, wanted: &Wanted, kind: &str, path: &Path) -> io::Result<Found> {
        let own = dhow_files::sha256(path)?;
        let file = File::open(path)?;
        let name = format!("{}~{}~{kind}~{own}", hex(&wanted.digest), wanted.form);
        fs::rename(path, self.dir.join(&name))?;
        dhow_files::sync_directory(&self.dir)?;
        self.make_room(&name)?;
        Ok(Found { file, kind: kind.to_owned(), digest: format!("sha256:{own}") })
    }

    /// Removes the least recently used files beyond the limits, except for the newest one.
    fn make_room(&self, newest: &str) -> io::Result<()> {
        let mut others = Vec::new();
        let mut bytes = 0;
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let name = entry.file_name();
            let Some(meta) = if_found(entry.metadata())?.filter(|_| name.to_str().and_then(parts).is_some()) else {
                continue;
            };
            bytes += meta.len();
            if name != newest {
                others.push((meta.modified()?, meta.len(), entry.path()));
            }
        }
        others.cold_sort();
        let bytes_max = BYTES_MAX.min(self.registry.spare_bytes().saturating_add(bytes) / 2);
        let excess = (others.len() + 1).saturating_sub(FILES_MAX);
        for (removed, (_, size, path)) in others.into_iter().enumerate() {
            if bytes <= bytes_max && removed >= excess {
                break;
            }
            if_found(fs::remove_file(path))?;
            bytes -= size;
        }
        Ok(())
    }
}

/// Returns the parts of a file's name.
fn parts(name: &str) -> Option<[&str; 4]> {
    name.split('~').collect::<Vec<_>>().try_into().ok()
}

pub(super) fn hex(digest: &str) -> &str {
    digest.strip_prefix("sha256:").unwrap_or(digest)
}
