//! Selects the programs of an image that a container's commands name.

use std::collections::BTreeMap;
use std::sync::Arc;

use dhow_agent::k8s::Pod;
use dhow_agent::{ContainerRef, In, StartFault, entry, spec};
use dhow_image::Image;
use tokio::sync::mpsc;

use crate::containers::Containers;
use crate::containers::slots::Lease;

/// Returns the image with the program that a command names, if that is one of its further programs.
pub(super) fn named(containers: &Containers, image: &Image, words: &[String]) -> Option<Image> {
    containers.images.store().command(image, &spec::program_name(entry::split(words.first()?).0))
}

/// Returns the image with the program of the container's `command`.
pub(super) fn main(containers: &Containers, pod: &Pod, at: &ContainerRef, image: Arc<Image>) -> Arc<Image> {
    let words = spec::container(pod, &at.container).and_then(|container| container.command.as_ref());
    words.and_then(|words| named(containers, &image, words)).map_or(image, Arc::new)
}

/// Loads the programs of the container's probes and hooks. Later, there may be no time or no control node for that.
pub(super) async fn load_helpers(
    containers: &Containers,
    answers: &mpsc::Sender<In>,
    pod: &Pod,
    at: &ContainerRef,
    (image, lease): (&Image, &mut Lease),
) -> Result<(), StartFault> {
    let Some(container) = spec::container(pod, &at.container) else { return Ok(()) };
    let probes = [&container.startup_probe, &container.readiness_probe, &container.liveness_probe];
    let hooks = container.lifecycle.iter().flat_map(|it| [&it.post_start, &it.pre_stop]).flatten();
    let actions = probes.into_iter().flatten().map(|it| &it.exec).chain(hooks.map(|it| &it.exec)).flatten();
    let commands = actions.filter_map(|it| it.command.as_ref());
    let images: BTreeMap<String, Image> = commands
        .filter_map(|words| Some((spec::program_name(words.first()?), named(containers, image, words)?)))
        .collect();
    for (name, image) in &images {
        lease.take_own()?;
        lease.hold_code(pod.metadata.namespace.as_deref().unwrap_or_default(), &image.digest)?;
        let program = containers.images.program_for(pod, at, image, answers).await;
        lease.helpers.push(program.map_err(|fault| match fault {
            StartFault::Create(why) => StartFault::Create(format!("/bin/{name}.wasm: {why}")),
            other => other,
        })?);
    }
    Ok(())
}
