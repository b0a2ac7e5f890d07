//! The state for setting up the volumes of Pods.

use std::sync::Arc;

use dhow_client::Client;
use dhow_tasks::Share;

use crate::accounting::set_up_memory::SetUpMemory;
use crate::images::Images;
use crate::layout::Layout;
use crate::objects::ObjectReader;
use crate::pod_views::location::Location;
use crate::volumes::certificates::Certificates;
use crate::volumes::gates::Gates;
use crate::volumes::host_path::HostPaths;
use crate::volumes::shares::Shares;
use crate::volumes::tokens::Tokens;

/// Maximum Pods whose files are written at a time; the others wait.
pub(crate) const DISK_WORK_MAX: usize = 32;
/// Maximum Pods whose variables or files are computed at a time; the others wait.
pub(crate) const COMPUTATIONS_MAX: usize = 2;

/// The sources of the volumes of Pods, and the places where they may be.
pub(crate) struct Mounter {
    pub(crate) duties: dhow_tasks::Duties,
    /// Has [`DISK_WORK_MAX`] places.
    pub(crate) disk: dhow_tasks::Shares,
    /// Has [`COMPUTATIONS_MAX`] places.
    pub(crate) computations: dhow_tasks::Shares,
    pub(crate) memory: SetUpMemory,
    /// The open claims.
    pub(crate) registry: dhow_volume::Volumes,
    pub(crate) tokens: Tokens,
    pub(crate) certificates: Certificates,
    pub(crate) host_paths: HostPaths,
    pub(crate) shares: Shares,
    pub(crate) gates: Arc<Gates>,
    pub(crate) client: Client,
    pub(crate) objects: Arc<ObjectReader>,
    pub(crate) images: Arc<Images>,
    pub(crate) layout: Layout,
    pub(crate) location: Location,
}

impl Mounter {
    /// Runs blocking work on a Pod's files, within its namespace's share of such work.
    pub(crate) async fn on_disk<R: Send + 'static>(
        &self,
        namespace: &str,
        work: impl FnOnce() -> Result<R, String> + Send + 'static,
    ) -> Result<R, String> {
        run_blocking(self.disk.wait(namespace).await, work).await
    }

    /// Computes a Pod's variables or files, away from the threads that keep the node alive.
    pub(crate) async fn compute<R: Send + 'static>(
        &self,
        namespace: &str,
        work: impl FnOnce() -> Result<R, String> + Send + 'static,
    ) -> Result<R, String> {
        run_blocking(self.computations.wait(namespace).await, work).await
    }
}

/// The thread keeps the share, because the work goes on if its Pod is deleted.
async fn run_blocking<R: Send + 'static>(
    share: Share,
    work: impl FnOnce() -> Result<R, String> + Send + 'static,
) -> Result<R, String> {
    let done = dhow_tasks::spawn_blocking(move || {
        let _share = share;
        work()
    });
    done.await.unwrap_or_else(|err| Err(format!("the task that sets up the Pod failed: {err}")))
}
