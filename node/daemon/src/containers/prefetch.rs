//! Prepares the containers of a Pod with the label [`dhow_api::site::PREFETCH`] without running them.

use dhow_agent::k8s::Pod;
use dhow_agent::{In, StartFault, env, spec};
use dhow_runtime_contract::{Exit, ExitReason};
use dhow_tasks::now;
use tokio::sync::mpsc;

use crate::containers::linking::{self, ProgramRequest};
use crate::containers::{AttemptRef, Containers, commands, quick_code};

/// Puts the code of a container's pulled image into the node's cache, and returns a successful exit.
pub(super) async fn compile(
    containers: &Containers,
    answers: &mpsc::Sender<In>,
    AttemptRef { at, attempt }: AttemptRef<'_>,
    pod: &Pod,
) -> Result<Exit, StartFault> {
    let started_at = now();
    let gone = || StartFault::Run("the Pod no longer exists".to_owned());
    let image = containers.sandboxes.with(&at.uid, |sandbox| sandbox.images.get(&at.container).cloned());
    let image = commands::main(containers, pod, at, image.flatten().ok_or_else(gone)?);
    let private = containers.layout.private(&at.uid, &at.container, attempt).ok_or_else(gone)?;
    let mut lease = containers.slots.lease(image.clone())?;
    let request = ProgramRequest { pod, at, image: &image, dir: &private.on_disk };
    let program = linking::program(containers, answers, request, &mut lease).await?;
    quick_code::wait(containers, answers, AttemptRef { at, attempt }, program).await;
    commands::load_helpers(containers, answers, pod, at, (&image, &mut lease)).await?;
    for other in &image.others {
        containers.images.program_for(pod, at, other, answers).await?;
    }
    if let Some(container) = spec::container(pod, &at.container) {
        // Reading the sources of its variables saves them for a start without a control node.
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let sources = env::references(container);
        containers.objects.fetch(namespace, &sources, &containers.mounter.memory).await.map_err(StartFault::Config)?;
    }
    let message = "fetched and compiled, but not run".to_owned();
    Ok(Exit { code: 0, reason: ExitReason::Completed, message, started_at, finished_at: now() })
}
