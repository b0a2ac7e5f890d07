//! The files that programs use to call the API server: a token, the cluster's CA and the namespace.
//!
//! Nearly every container mounts this directory, few programs read it, and a node runs thousands of containers. The
//! files are therefore created on first access, and refreshed when a guest accesses them after the token has aged. A
//! token that is never read is never renewed.

use std::fmt;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dhow_types::Uid;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use wasmtime_wasi::filesystem::{Descriptor, Dir};
use wasmtime_wasi::{FsPerms, OpenMode};

use crate::cluster::Answer;
use crate::files::view::OPERATION_MAX;

/// How long a failure is told again without another question: a program may look at many paths.
const FAILED_FOR: Duration = Duration::from_secs(5);

/// The files of one Pod.
#[derive(Clone, Debug)]
pub struct ApiFiles {
    /// Their directory, always the same.
    pub dir: PathBuf,
    /// For how long they need no other look.
    pub fresh_for: Duration,
}

/// Makes the files. The embedder implements it.
pub trait ApiAccess: fmt::Debug + Send + Sync {
    /// Makes the files of a Pod, or makes them fresh.
    fn files(&self, pod: &Uid) -> Answer<ApiFiles>;
}

/// The directory as one container sees it.
pub(crate) struct AccessDir {
    guest: String,
    pod: Uid,
    node: Arc<dyn ApiAccess>,
    /// What guests hold that have not looked into it. It is no directory, so that nothing can be opened by it.
    unopened: OnceLock<Dir>,
    looked: Mutex<Looked>,
}

/// What came of the last look.
#[derive(Default)]
struct Looked {
    opened: Option<(Dir, PathBuf)>,
    /// The freshness from before the container was dormant, until the directory is open again.
    saved: Option<(PathBuf, Instant)>,
    /// Why there is nothing.
    fault: String,
    /// When the node is asked again.
    until: Option<Instant>,
}

impl Looked {
    /// Opens the saved directory. After a failure, the next access retries.
    fn reopen(&mut self) {
        if let (None, Some((dir, until))) = (&self.opened, &self.saved)
            && let Ok(file) = File::open(dir)
        {
            (self.opened, self.until) = (Some((read_only(file), dir.clone())), Some(*until));
            self.saved = None;
        }
    }

    /// What was there before stays if the node cannot make it fresh: the old token is better than none.
    fn result(&self) -> io::Result<(Dir, PathBuf)> {
        self.opened.clone().ok_or_else(|| io::Error::other(self.fault.clone()))
    }
}

impl AccessDir {
    pub(crate) fn new(guest: String, pod: Uid, node: Arc<dyn ApiAccess>) -> Self {
        Self { guest, pod, node, unopened: OnceLock::new(), looked: Mutex::default() }
    }

    /// What a guest has at first, and the path at which it sees that.
    pub(crate) fn preopened(&self) -> io::Result<(Descriptor, &str)> {
        let dir = match self.unopened.get() {
            Some(dir) => dir,
            None => {
                let dir = read_only(File::open("/dev/null")?);
                self.unopened.get_or_init(|| dir)
            }
        };
        Ok((Descriptor::Dir(dir.clone()), &self.guest))
    }

    /// What follows the directory in a path of the guest's, if the path leads into it.
    pub(crate) fn rest<'a>(&self, path: &'a Path) -> Option<&'a Path> {
        path.strip_prefix(&self.guest).ok()
    }

    /// Whether a descriptor of the guest's is this directory.
    pub(crate) fn is(&self, descriptor: &Descriptor) -> bool {
        let Descriptor::Dir(dir) = descriptor else { return false };
        let same = |known: &Dir| Arc::ptr_eq(&known.dir, &dir.dir);
        self.unopened.get().is_some_and(same) || self.looked.lock().opened.as_ref().is_some_and(|(dir, _)| same(dir))
    }

    /// Returns the directory that was opened, and the time until which its files are fresh.
    pub(crate) fn freshness(&self) -> Option<Box<(PathBuf, Instant)>> {
        let looked = self.looked.lock();
        let opened = looked.opened.as_ref().map(|(_, dir)| dir.clone()).zip(looked.until);
        opened.or_else(|| looked.saved.clone()).map(Box::new)
    }

    /// Restores [`Self::freshness`] after the container was dormant, so that a wake-up needs no API server.
    pub(crate) fn restore(&self, freshness: &(PathBuf, Instant)) {
        self.looked.lock().saved = Some(freshness.clone());
    }

    /// The directory with fresh files, and where it lies on the host.
    pub(crate) async fn open(&self) -> io::Result<(Dir, PathBuf)> {
        {
            let mut looked = self.looked.lock();
            looked.reopen();
            if looked.until.is_some_and(|until| Instant::now() < until) {
                return looked.result();
            }
        }
        let answer = timeout(OPERATION_MAX, self.node.files(&self.pod)).await;
        let answer = answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let mut looked = self.looked.lock();
        let fresh_for = answer.and_then(|ApiFiles { dir, fresh_for }| {
            if looked.opened.as_ref().is_none_or(|(_, known)| *known != dir) {
                looked.opened = Some((read_only(File::open(&dir)?), dir));
            }
            Ok(fresh_for)
        });
        let fresh_for = fresh_for.unwrap_or_else(|error| {
            looked.fault = error.to_string();
            FAILED_FOR
        });
        looked.until = Some(Instant::now() + fresh_for);
        looked.result()
    }
}

fn read_only(dir: File) -> Dir {
    Dir::new(dir, FsPerms::ReadOnly, OpenMode::READ, false)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use wasmtime::component::{Resource, ResourceTable};
    use wasmtime_wasi::filesystem::WasiFilesystemCtxView;
    use wasmtime_wasi::p2::bindings::filesystem::types::{DescriptorFlags, HostDescriptor, OpenFlags, PathFlags};

    use super::*;
    use crate::files::Files;
    use crate::files::view::FilesystemView;

    const FRESH_FOR: Duration = Duration::from_secs(60);

    /// A node that counts who asks, and fails when its directory is gone.
    #[derive(Debug)]
    struct Node {
        dir: PathBuf,
        asked: AtomicUsize,
    }

    impl ApiAccess for Node {
        fn files(&self, _: &Uid) -> Answer<ApiFiles> {
            let asked = self.asked.fetch_add(1, Ordering::Relaxed);
            let made = std::fs::write(self.dir.join("token"), format!("token {asked}"));
            let files = ApiFiles { dir: self.dir.clone(), fresh_for: FRESH_FOR };
            Box::pin(std::future::ready(made.map(|()| files)))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_node_is_asked_when_a_guest_looks_and_again_when_the_files_are_old() {
        let dir = tempfile::tempdir().unwrap();
        let node = Arc::new(Node { dir: dir.path().to_owned(), asked: AtomicUsize::new(0) });
        let access = Arc::new(AccessDir::new("/var/run/api".to_owned(), Uid::new("u1"), node.clone()));
        let files = Files::open(Vec::new(), Vec::new(), Some(access.clone())).unwrap();
        let (mut ctx, mut table) = (files.mounted(), ResourceTable::new());
        let (descriptor, path) = access.preopened().unwrap();
        assert_eq!(path, "/var/run/api");
        let given = table.push(descriptor).unwrap();
        let held = || Resource::new_borrow(given.rep());
        let mut view = FilesystemView {
            scratch: &[],
            cli: &mut Default::default(),
            stop: &Arc::default(),
            handles: &mut Default::default(),
            path_check: None,
            inner: WasiFilesystemCtxView { ctx: &mut ctx, table: &mut table },
            account: Arc::default(),
            access: Some(access.clone()),
            claims: &mut Default::default(),
        };
        HostDescriptor::get_type(&mut view, held()).await.unwrap();
        HostDescriptor::get_flags(&mut view, held()).await.unwrap();
        let asked = || node.asked.load(Ordering::Relaxed);
        assert_eq!(asked(), 0, "nobody has looked");

        let mut read = async || {
            let flags = (PathFlags::empty(), OpenFlags::empty(), DescriptorFlags::READ);
            let opened = view.open_at(held(), flags.0, "token".to_owned(), flags.1, flags.2).await;
            let file = opened.map_err(|error| error.downcast().unwrap())?;
            let (bytes, _) = view.read(file, 100, 0).await.map_err(|error| error.downcast().unwrap())?;
            Ok::<_, wasmtime_wasi::p2::bindings::filesystem::types::ErrorCode>(String::from_utf8(bytes).unwrap())
        };
        for (passed, expected) in [(0, "token 0"), (1, "token 0"), (60, "token 1"), (3600, "token 2")] {
            tokio::time::advance(Duration::from_secs(passed)).await;
            assert_eq!(read().await.unwrap(), expected);
        }
        assert_eq!(asked(), 3);
        assert_eq!(files.clone().mode("/var/run/api/token".to_owned()).await.unwrap() & 0o600, 0o600);
    }

    #[tokio::test(start_paused = true)]
    async fn a_wake_up_keeps_the_files_also_when_the_node_fails() {
        let dir = tempfile::tempdir().unwrap();
        let access = |node: &Arc<Node>| AccessDir::new("/api".to_owned(), Uid::new("u1"), node.clone());
        let first = access(&Arc::new(Node { dir: dir.path().to_owned(), asked: AtomicUsize::new(0) }));
        assert!(first.freshness().is_none());
        first.open().await.unwrap();

        let failing = Arc::new(Node { dir: "/does/not/exist".into(), asked: AtomicUsize::new(0) });
        let woken = access(&failing);
        woken.restore(&first.freshness().unwrap());
        for (passed, expected) in [(59, 0), (1, 1)] {
            tokio::time::advance(Duration::from_secs(passed)).await;
            assert_eq!(woken.open().await.unwrap().1, dir.path());
            assert_eq!(failing.asked.load(Ordering::Relaxed), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn saved_files_that_fail_to_open_are_kept_and_retried() {
        let parent = tempfile::tempdir().unwrap();
        let saved = (parent.path().join("files"), Instant::now() + FRESH_FOR);
        let failing = Arc::new(Node { dir: "/does/not/exist".into(), asked: AtomicUsize::new(0) });
        let woken = AccessDir::new("/api".to_owned(), Uid::new("u1"), failing);
        woken.restore(&saved);
        assert!(woken.open().await.is_err());
        assert_eq!(woken.freshness().as_deref(), Some(&saved));
        std::fs::create_dir(&saved.0).unwrap();
        assert_eq!(woken.open().await.unwrap().1, saved.0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_fails_is_not_asked_at_once_again() {
        let node = Arc::new(Node { dir: "/does/not/exist".into(), asked: AtomicUsize::new(0) });
        let access = AccessDir::new("/api".to_owned(), Uid::new("u1"), node.clone());
        for (passed, expected) in [(0, 1), (1, 1), (5, 2)] {
            tokio::time::advance(Duration::from_secs(passed)).await;
            assert!(access.open().await.is_err());
            assert_eq!(node.asked.load(Ordering::Relaxed), expected);
        }
    }
}
