//! The files that programs use to call the API server: a token, the cluster's CA and the namespace.
//!
//! Nearly every container mounts this directory, few programs read it, and a node runs thousands of containers. The
//! files are therefore created on first access, and refreshed when a guest accesses them after the token has aged. A
//! token that is never read is never renewed.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dhow_types::Uid;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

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
    looked: Mutex<Looked>,
}

/// What came of the last look.
#[derive(Default)]
struct Looked {
    /// It stays if the node cannot renew its files: an old token is better than none.
    dir: Option<PathBuf>,
    /// Why there is no directory.
    fault: String,
    /// When the node is asked again.
    until: Option<Instant>,
}

impl AccessDir {
    pub(crate) fn new(guest: String, pod: Uid, node: Arc<dyn ApiAccess>) -> Self {
        Self { guest, pod, node, looked: Mutex::default() }
    }

    /// Returns the path at which guests see it.
    pub(crate) fn guest(&self) -> &str {
        &self.guest
    }

    /// Returns the directory on the node, once that has been made.
    pub(crate) fn dir(&self) -> Option<PathBuf> {
        self.looked.lock().dir.clone()
    }

    /// Whether its files can be used without [`Self::renew`].
    pub(crate) fn is_fresh(&self) -> bool {
        self.freshness().is_some_and(|freshness| Instant::now() < freshness.1)
    }

    /// Returns the directory, and the time until which its files are fresh.
    pub(crate) fn freshness(&self) -> Option<Box<(PathBuf, Instant)>> {
        let looked = self.looked.lock();
        looked.dir.clone().zip(looked.until).map(Box::new)
    }

    /// Restores [`Self::freshness`] after the container was dormant, so that a wake-up needs no API server.
    pub(crate) fn restore(&self, (dir, until): &(PathBuf, Instant)) {
        *self.looked.lock() = Looked { dir: Some(dir.clone()), fault: String::new(), until: Some(*until) };
    }

    /// Has the node make or renew the files, if that is due. Fails if there are none.
    pub(crate) async fn renew(&self) -> io::Result<()> {
        let is_due = self.looked.lock().until.is_none_or(|until| until <= Instant::now());
        if is_due {
            let answer = timeout(OPERATION_MAX, self.node.files(&self.pod)).await;
            let mut looked = self.looked.lock();
            let fresh_for = match answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(ApiFiles { dir, fresh_for }) => {
                    looked.dir = Some(dir);
                    fresh_for
                }
                Err(error) => {
                    looked.fault = error.to_string();
                    FAILED_FOR
                }
            };
            looked.until = Some(Instant::now() + fresh_for);
        }
        let looked = self.looked.lock();
        if looked.dir.is_some() { Ok(()) } else { Err(io::Error::other(looked.fault.clone())) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::files::view::tests::State;
    use crate::files::{Files, Setup};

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
        let mut state = State::new(Files::open(Setup { access: Some(access), ..Setup::default() }).unwrap());
        let asked = || node.asked.load(Ordering::Relaxed);
        assert_eq!(state.list("/var/run").await, Ok("api".to_owned()));
        assert_eq!(asked(), 0, "nobody has looked");
        for (passed, expected) in [(0, "token 0"), (1, "token 0"), (60, "token 1"), (3600, "token 2")] {
            tokio::time::advance(Duration::from_secs(passed)).await;
            assert_eq!(state.read("/var/run/api/token").await.unwrap(), expected);
        }
        assert_eq!(asked(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_wake_up_keeps_the_files_also_when_the_node_fails() {
        let dir = tempfile::tempdir().unwrap();
        let access = |node: &Arc<Node>| AccessDir::new("/api".to_owned(), Uid::new("u1"), node.clone());
        let first = access(&Arc::new(Node { dir: dir.path().to_owned(), asked: AtomicUsize::new(0) }));
        assert!(first.freshness().is_none());
        first.renew().await.unwrap();

        let failing = Arc::new(Node { dir: "/does/not/exist".into(), asked: AtomicUsize::new(0) });
        let woken = access(&failing);
        woken.restore(&first.freshness().unwrap());
        for (passed, expected) in [(59, 0), (1, 1)] {
            tokio::time::advance(Duration::from_secs(passed)).await;
            woken.renew().await.unwrap();
            assert_eq!(woken.dir().unwrap(), dir.path());
            assert_eq!(failing.asked.load(Ordering::Relaxed), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_fails_is_not_asked_at_once_again() {
        let node = Arc::new(Node { dir: "/does/not/exist".into(), asked: AtomicUsize::new(0) });
        let access = AccessDir::new("/api".to_owned(), Uid::new("u1"), node.clone());
        for (passed, expected) in [(0, 1), (1, 1), (5, 2)] {
            tokio::time::advance(Duration::from_secs(passed)).await;
            assert!(access.renew().await.is_err());
            assert_eq!(node.asked.load(Ordering::Relaxed), expected);
        }
    }
}
