//! The state for setting up the volumes of Pods.

use std::sync::Arc;

use dhow_client::Client;
use tokio::sync::Semaphore;

use crate::images::Images;
use crate::layout::Layout;
use crate::location::Location;
use crate::objects::ObjectReader;
use crate::volumes::gates::Gates;
use crate::volumes::host_path::HostPaths;
use crate::volumes::shares::Shares;
use crate::volumes::tokens::Tokens;

/// Maximum Pods whose files are written at a time; the others wait.
pub(crate) const DISK_WORK_MAX: usize = 32;

/// The sources of the volumes of Pods, and the places where they may be.
pub(crate) struct Mounter {
    /// Has [`DISK_WORK_MAX`] permits.
    pub(crate) disk: Semaphore,
    /// The open claims.
    pub(crate) registry: dhow_volume::Volumes,
    pub(crate) tokens: Tokens,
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
    /// Runs blocking work on a Pod's files, within the limit of such work.
    pub(crate) async fn on_disk<R: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<R, String> + Send + 'static,
    ) -> Result<R, String> {
        let _permit = self.disk.acquire().await.expect("the semaphore is never closed");
        let done = dhow_tasks::spawn_blocking(work).await;
        done.unwrap_or_else(|err| Err(format!("the task that writes the Pod's files failed: {err}")))
    }
}
