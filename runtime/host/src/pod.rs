//! The information that all instances of a container share: its environment, its Pod, and whether it is stopping.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;
use tokio::time::Instant;

/// A program's arguments, variables and working directory.
#[derive(Debug)]
pub struct Environment {
    pub(crate) args: Arc<[String]>,
    pub variables: Arc<[(String, String)]>,
    pub working_dir: Option<Arc<str>>,
}

impl Environment {
    /// Returns a copy with other arguments and variables.
    pub fn with(&self, args: Arc<[String]>, variables: Arc<[(String, String)]>) -> Self {
        Self { args, variables, working_dir: self.working_dir.clone() }
    }
}

/// Metadata of a container's Pod, in addition to its network identity.
#[derive(Clone, Debug, Default)]
pub struct PodInfo {
    /// The node's name.
    pub node: String,
    /// The container's name.
    pub container: String,
    /// The Pod's labels.
    pub labels: Vec<(String, String)>,
}

/// Tells the instances of one container that it is to stop.
#[derive(Debug, Default)]
pub struct StopNotice {
    deadline: watch::Sender<Option<Instant>>,
    is_expected: AtomicBool,
}

impl StopNotice {
    /// Records that the program wants the notice, like a process that handles SIGTERM.
    pub fn set_expected(&self) {
        self.is_expected.store(true, Ordering::Relaxed);
    }

    /// Whether the program gets the grace period to exit.
    pub fn is_expected(&self) -> bool {
        self.is_expected.load(Ordering::Relaxed)
    }

    /// The container is to stop, and is ended at this time. A later call may only bring that forward.
    pub fn give(&self, deadline: Instant) {
        self.deadline.send_if_modified(|given| {
            let earlier = given.is_none_or(|given| deadline < given);
            if earlier {
                *given = Some(deadline);
            }
            earlier
        });
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        *self.deadline.borrow()
    }

    /// Waits until the notice has been given.
    pub(crate) async fn given(&self) {
        // The sender lives in `self`, so the wait ends with the notice only.
        self.deadline.subscribe().wait_for(Option::is_some).await.ok();
    }
}
