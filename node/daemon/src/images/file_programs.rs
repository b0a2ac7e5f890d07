//! Loads the `.wasm` files that containers run with `exec`, at the container's expense.
//!
//! A file is copied before it is hashed and compiled, because the guest could change it in between. The copy lasts only
//! that long. It and a hard link to the cached code lie among the container's private files, so they count as its
//! ephemeral storage. The code leaves the cache with the last container that has run it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::k8s::Pod;
use dhow_engine::{CompileAccount, Container, Engine, LoadError, LoadOptions, Program, WASM_BYTES_MAX};
use dhow_files::Found;
use dhow_image::Store;
use dhow_tasks::Shares;
use dhow_types::Chain;
use futures_util::FutureExt;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

use crate::images::load_options;

/// Programs of one container whose code is kept. The one that ran longest ago makes room.
const KEPT_MAX: usize = 16;
/// Threads that open, copy and hash such files. Further commands wait.
const THREADS_MAX: usize = 16;

/// The programs of all containers. One that never ran a file has no entry.
pub(crate) struct FilePrograms {
    engine: Engine,
    store: Store,
    threads: Shares,
    /// By [`FileRequest::dir`].
    owners: Mutex<BTreeMap<PathBuf, Arc<Owner>>>,
    /// The digests that may have code in the cache. Each [`Kept`] holds a reference.
    digests: Mutex<BTreeSet<Arc<str>>>,
}

/// Finds a regular file among those of a container. Blocks.
pub(crate) type FindFile = dyn Fn() -> io::Result<Found> + Send + Sync;

/// A file to run.
pub(crate) struct FileRequest<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) container: &'a Container,
    /// A directory of the container's attempt that guests cannot reach.
    pub(crate) dir: PathBuf,
    pub(crate) file: Arc<FindFile>,
    pub(crate) allowed: Allowed,
}

/// The content that a file may have.
pub(crate) enum Allowed {
    Any,
    /// That of `path` among the files of the container's image, which has passed the node's signature policy.
    FromImage {
        files: Option<PathBuf>,
        path: PathBuf,
    },
}

/// Why a file does not run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("cannot read the program: {0}")]
    Read(#[from] io::Error),
    #[error(
        "the node requires signed programs (`signatureKeys`), and this file is not part of the container's image; \
         add it to the image"
    )]
    Unsigned,
    #[error("{}", Chain(.0))]
    Load(LoadError),
}

struct Owner {
    container: Container,
    account: CompileAccount,
    /// Held while a new program is prepared.
    preparing: Arc<tokio::sync::Mutex<()>>,
    /// The one that ran last comes last.
    kept: Mutex<Vec<Kept>>,
}

struct Kept {
    version: Version,
    digest: Arc<str>,
    _code: OwnedFile,
}

/// A file's device, inode, length and time of change. It spares a probe the copy.
type Version = (u64, u64, u64, (i64, i64));

/// A file that is removed when this is dropped.
struct OwnedFile(PathBuf);

impl FilePrograms {
    pub(crate) fn new(engine: Engine, store: Store) -> Self {
        Self { engine, store, threads: Shares::new(THREADS_MAX), owners: Mutex::default(), digests: Mutex::default() }
    }

    /// Loads a program. A new one waits until the container has paid for the previous one.
    pub(crate) async fn load(&self, request: FileRequest<'_>) -> Result<Program, FileError> {
        let FileRequest { pod, container, dir, file, allowed } = request;
        let owner = self.owner(&dir, container);
        let load = async |digest: Arc<str>| {
            let options = LoadOptions { account: Some(owner.account.clone()), ..load_options(pod) };
            self.engine.load_with(&dir.join(&*digest), &digest, options).await
        };
        // The file is not kept open, because any number of commands may wait below.
        let checked = file.clone();
        let (_, version) = self.blocking(pod, move || open(&*checked)).await??;
        // This fails if the code has been collected.
        if let Some(digest) = owner.digest_of(version)
            && let Ok(program) = load(digest).await
        {
            return Ok(program);
        }
        let preparing = owner.preparing.clone().lock_owned().await;
        if let Some(digest) = owner.digest_of(version)
            && let Ok(program) = load(digest).await
        {
            return Ok(program);
        }
        owner.account.settled().await;
        if owner.has_exited() {
            return Err(io::Error::other("the container has exited").into());
        }
        let account = owner.account.clone();
        let to = dir.clone();
        let copied = self.blocking(pod, move || {
            let began = thread_cpu_time();
            let copied = copy(&*file, &to, &allowed);
            account.charge(thread_cpu_time().saturating_sub(began));
            (copied, preparing)
        });
        let (copied, _preparing) = copied.await?;
        let (_copy, version, digest) = copied?;
        let digest = self.register(digest);
        let program = load(digest.clone()).await.map_err(FileError::Load)?;
        owner.kept.lock().retain(|kept| kept.digest != digest);
        let engine = self.engine.clone();
        let code = OwnedFile(dir.join(format!("{digest}.code")));
        let kept = self.blocking(pod, move || {
            if let Err(err) = engine.hard_link_code(&digest, &code.0) {
                tracing::warn!(%err, "counting compiled code as a container's storage failed");
            }
            Kept { version, digest, _code: code }
        });
        owner.keep(kept.await?);
        Ok(program)
    }

    /// Removes the code that no running container keeps, unless an image has the same program.
    pub(crate) async fn collect(&self) {
        self.owners.lock().retain(|_, owner| !owner.has_exited());
        let mut unused = Vec::new();
        self.digests.lock().retain(|digest| {
            let is_used = Arc::strong_count(digest) > 1;
            unused.extend((!is_used).then(|| digest.clone()));
            is_used
        });
        for digest in unused {
            if !self.store.path(&digest).exists() && !self.engine.forget(&digest).await {
                self.register(digest);
            }
        }
    }

    fn owner(&self, dir: &Path, container: &Container) -> Arc<Owner> {
        let new = || {
            let account = self.engine.compile_account(container);
            Arc::new(Owner { container: container.clone(), account, preparing: Arc::default(), kept: Mutex::default() })
        };
        self.owners.lock().entry(dir.to_owned()).or_insert_with(new).clone()
    }

    /// Returns the reference that keeps a program's code.
    fn register(&self, digest: Arc<str>) -> Arc<str> {
        let mut digests = self.digests.lock();
        digests.insert(digest.clone());
        digests.get(&digest).cloned().unwrap_or(digest)
    }

    async fn blocking<T: Send + 'static>(&self, pod: &Pod, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        let thread = self.threads.wait(pod.metadata.namespace.as_deref().unwrap_or_default()).await;
        Ok(dhow_tasks::spawn_blocking(move || (work(), thread).0).await?)
    }
}

impl Owner {
    fn has_exited(&self) -> bool {
        self.container.wait().now_or_never().is_some()
    }

    fn digest_of(&self, version: Version) -> Option<Arc<str>> {
        let mut kept = self.kept.lock();
        let at = kept.iter().position(|kept| kept.version == version)?;
        kept[at..].rotate_left(1);
        kept.last().map(|kept| kept.digest.clone())
    }

    fn keep(&self, program: Kept) {
        let mut kept = self.kept.lock();
        if kept.len() == KEPT_MAX {
            kept.remove(0);
        }
        kept.push(program);
    }
}

impl Drop for OwnedFile {
    fn drop(&mut self) {
        // Otherwise it is removed with the container's directory.
        let _removed = fs::remove_file(&self.0);
    }
}

fn open(file: &FindFile) -> io::Result<(File, Version)> {
    let file = File::open(file()?.path())?;
    let mut magic = [0; 4];
    if file.read_exact_at(&mut magic, 0).is_err() || magic != *b"\0asm" {
        return Err(io::Error::other("it must be a WebAssembly file"));
    }
    let meta = file.metadata()?;
    if meta.len() > WASM_BYTES_MAX {
        return Err(io::Error::other(format!("it exceeds the limit of {} MiB", WASM_BYTES_MAX >> 20)));
    }
    Ok((file, (meta.dev(), meta.ino(), meta.len(), (meta.ctime(), meta.ctime_nsec()))))
}

/// Copies a program into `dir`, and returns its digest. That is also the copy's name, so that a compile which outlives
/// its command cannot read another program.
fn copy(file: &FindFile, dir: &Path, allowed: &Allowed) -> Result<(OwnedFile, Version, Arc<str>), FileError> {
    let required = match allowed {
        Allowed::Any => None,
        Allowed::FromImage { files, path } => {
            let original = files.as_ref().and_then(|files| Found::open(files, path).ok());
            let original = original.filter(|found| found.is_file().unwrap_or(false)).ok_or(FileError::Unsigned)?;
            Some(dhow_files::sha256(&original.path())?)
        }
    };
    let (file, version) = open(file)?;
    fs::create_dir_all(dir)?;
    let new = OwnedFile(dir.join("new"));
    io::copy(&mut file.take(WASM_BYTES_MAX), &mut File::create(&new.0)?)?;
    let hash = dhow_files::sha256(&new.0)?;
    if required.is_some_and(|required| required != hash) {
        return Err(FileError::Unsigned);
    }
    let digest = format!("sha256:{hash}");
    let copy = OwnedFile(dir.join(&digest));
    fs::rename(&new.0, &copy.0)?;
    Ok((copy, version, digest.into()))
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_signatures_only_the_unchanged_files_of_the_image_are_copied() {
        let [volume, image, copies] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let root = volume.path().to_owned();
        let file = move || Found::open(&root, Path::new("a.wasm"));
        fs::write(volume.path().join("a.wasm"), "\0asm a").unwrap();
        fs::write(image.path().join("same"), "\0asm a").unwrap();
        fs::write(image.path().join("changed"), "\0asm b").unwrap();
        std::os::unix::fs::symlink(volume.path().join("a.wasm"), image.path().join("link")).unwrap();
        for (path, is_allowed) in [("same", true), ("changed", false), ("missing", false), ("link", false)] {
            let allowed = Allowed::FromImage { files: Some(image.path().to_owned()), path: path.into() };
            let refusal = copy(&file, copies.path(), &allowed).err().map(|error| error.to_string());
            assert_eq!(refusal, (!is_allowed).then(|| FileError::Unsigned.to_string()), "{path}");
            assert_eq!(fs::read_dir(copies.path()).unwrap().count(), 0, "{path}");
        }
    }
}
