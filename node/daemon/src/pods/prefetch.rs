//! Prepares the containers of a Pod with the label [`PREFETCH`] without running them.

use dhow_agent::k8s::Pod;
use dhow_agent::{ContainerRef, In, StartFault};
use dhow_api::site::PREFETCH;
use dhow_runtime_contract::{Exit, ExitReason};
use tokio::sync::mpsc;

use crate::clock::now;
use crate::pods::linking;
use crate::shared::Shared;

/// Returns whether a Pod has the label. The value `false`, which is meant for the DaemonSet's annotation, does not count.
pub(crate) fn is_requested(pod: &Pod) -> bool {
    pod.metadata.labels.as_ref().and_then(|labels| labels.get(PREFETCH)).is_some_and(|value| value != "false")
}

/// Puts the code of a container's pulled image into the node's cache, and returns a successful exit.
pub(crate) async fn compile(
    shared: &Shared,
    answers: &mpsc::Sender<In>,
    (at, attempt): (&ContainerRef, u32),
    pod: &Pod,
) -> Result<Exit, StartFault> {
    let started_at = now();
    let gone = || StartFault::Run("the Pod no longer exists".to_owned());
    let image = shared.sandboxes.with(&at.uid, |sandbox| sandbox.images.get(&at.container).cloned());
    let image = image.flatten().ok_or_else(gone)?;
    let private = shared.layout.private(&at.uid, &at.container, attempt).ok_or_else(gone)?;
    let mut lease = shared.slots.lease(image.clone())?;
    linking::program(shared, answers, (pod, at), (&image, &mut lease), &private.on_disk).await?;
    for other in &image.others {
        shared.images.program_for(at, other, answers).await?;
    }
    let message = "fetched and compiled, but not run".to_owned();
    Ok(Exit { code: 0, reason: ExitReason::Completed, message, started_at, finished_at: now() })
}
