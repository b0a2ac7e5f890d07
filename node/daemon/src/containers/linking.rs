//! Loads the program of a container, linked to the components of the Pod's other containers if it cannot run alone.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use dhow_agent::k8s::{Container, Pod};
use dhow_agent::{ContainerRef, In, PullFault, StartFault, spec};
use dhow_engine::{PARTS_MAX, PodComponent, PodProgram, Program, WASM_BYTES_MAX, link_in_pod};
use dhow_files::Access;
use dhow_image::Image;
use dhow_tasks::Shares;
use dhow_types::Chain;
use tokio::sync::mpsc;

use crate::containers::Containers;
use crate::containers::slots::{Lease, digests};
use crate::events::warning;
use crate::images::PullRequest;

/// The linked program, in the directory of the attempt. Guests cannot reach it there.
const FILE: &str = "linked.wasm";

/// Linking holds the programs of a Pod in the node's memory, so one container is linked at a time.
static LINKING: LazyLock<Shares> = LazyLock::new(|| Shares::new(1));

/// The container whose program is needed.
pub(crate) struct ProgramRequest<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) at: &'a ContainerRef,
    pub(crate) image: &'a Image,
    /// The directory of its attempt.
    pub(crate) dir: &'a Path,
}

/// Loads the program of a container that is about to start.
pub(crate) async fn program(
    containers: &Containers,
    answers: &mpsc::Sender<In>,
    ProgramRequest { pod, at, image, dir }: ProgramRequest<'_>,
    lease: &mut Lease,
) -> Result<Program, StartFault> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    digests(image).try_for_each(|digest| lease.hold_code(namespace, digest))?;
    let alone = match containers.images.program_for(pod, at, image, answers).await {
        Err(StartFault::Create(why)) if image.defaults.spin.is_none() && others(pod, at).next().is_some() => why,
        loaded => return loaded,
    };
    if others(pod, at).count() >= PARTS_MAX {
        return Err(StartFault::Create(format!("{alone}; a Pod with more than {PARTS_MAX} containers is not linked")));
    }
    let mut files = vec![(at.container.to_string(), image.path.clone())];
    for other in others(pod, at) {
        let unavailable = |why| StartFault::Create(format!("{alone}; container `{}` has no image: {why}", other.name));
        let provider = image_of(containers, pod, at, other).await.map_err(unavailable)?;
        // Inside another program, a Spin component would run without its grants.
        if provider.defaults.spin.is_none() {
            files.push((other.name.clone(), provider.path));
        }
    }
    let path = dir.join(FILE);
    let turn = LINKING.wait(namespace).await;
    let linking = dhow_tasks::spawn_blocking({
        let path = path.clone();
        let alone = alone.clone();
        move || {
            let _turn = turn;
            link(&files, &path, &alone)
        }
    });
    let linked = linking.await.map_err(|err| StartFault::Run(err.to_string()))??;
    // Nothing imports from an ordinary init container, and one that idles would keep its Pod from starting.
    let is_importable = importable(pod).any(|container| container.name == *at.container);
    let linked = linked.filter(|linked| is_importable || !linked.is_library);
    let Linked { digest, is_library } = linked.ok_or(StartFault::Create(alone))?;
    if is_library && spec::container(pod, &at.container).is_some_and(has_own_settings) {
        let message = format!(
            "Container \"{}\" has no entry point and runs inside the containers that import it, with their environment, \
             mounts and limits; move its settings there",
            at.container
        );
        containers.events.record(warning(pod, &at.uid, "LibrarySettingsUnused", message));
    }
    lease.take_own()?;
    lease.hold_code(namespace, &digest)?;
    containers.images.program_for(pod, at, &Image { digest, path, ..image.clone() }, answers).await
}

/// The Pod's containers and sidecars.
fn importable(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| {
        let init_containers = spec.init_containers.iter().flatten();
        init_containers.filter(|init| init.restart_policy.as_deref() == Some("Always")).chain(&spec.containers)
    })
}

/// Those of them that are not this one.
fn others<'a>(pod: &'a Pod, at: &'a ContainerRef) -> impl Iterator<Item = &'a Container> {
    importable(pod).filter(|container| container.name != *at.container)
}

/// The image of another container, which is pulled if that container has not come so far.
async fn image_of(containers: &Containers, pod: &Pod, at: &ContainerRef, other: &Container) -> Result<Image, String> {
    if let Some(image) =
        containers.sandboxes.with(&at.uid, |sandbox| sandbox.images.get(other.name.as_str()).cloned()).flatten()
    {
        return Ok(Image::clone(&image));
    }
    // The container's own pull reports the same warnings.
    let image = other.image.as_deref().unwrap_or_default();
    let warn = &|_, _| {};
    let request = PullRequest { image, policy: spec::pull_policy(other), pod, warn };
    match containers.images.pull(&containers.objects, request, std::future::ready(())).await {
        Ok((image, _)) => Ok(image),
        Err(PullFault::NotPresent) => Err("it is not on the node, and its pull policy is `Never`".to_owned()),
        Err(PullFault::InvalidName(why) | PullFault::Unsigned(why) | PullFault::Failed(why)) => Err(why),
    }
}

struct Linked {
    digest: String,
    is_library: bool,
}

/// Links the first of these programs to the others, and writes the result to `path`. `alone` is why it cannot
/// run by itself. Blocks.
fn link(files: &[(String, PathBuf)], path: &Path, alone: &str) -> Result<Option<Linked>, StartFault> {
    let failed = |err: io::Error| StartFault::Run(format!("linking the Pod's components: {err}"));
    let sizes = files.iter().map(|(_, path)| path.metadata().map(|metadata| metadata.len()));
    if sizes.sum::<io::Result<u64>>().map_err(failed)? > WASM_BYTES_MAX {
        let why = format!("{alone}; a Pod whose programs total more than {} MiB is not linked", WASM_BYTES_MAX >> 20);
        return Err(StartFault::Create(why));
    }
    let contents = files.iter().map(|(_, path)| std::fs::read(path)).collect::<Result<Vec<_>, _>>().map_err(failed)?;
    let components = files.iter().zip(&contents).map(|((container, _), wasm)| PodComponent { container, wasm });
    let components: Vec<_> = components.collect();
    let program = link_in_pod(components[0], &components[1..]);
    let program = program.map_err(|err| StartFault::Create(Chain(&err).to_string()))?;
    let (wasm, is_library) = match &program {
        None => return Ok(None),
        Some(PodProgram::Bundle(wasm)) => (&wasm[..], false),
        Some(PodProgram::Library(wasm)) => (*wasm, true),
    };
    path.parent().map_or(Ok(()), std::fs::create_dir_all).map_err(failed)?;
    dhow_files::write(path, wasm, Access::Public).map_err(failed)?;
    Ok(Some(Linked { digest: format!("sha256:{}", dhow_files::sha256(path).map_err(failed)?), is_library }))
}

/// Whether a container has settings that only its own program would see. Every Pod mounts its service account.
fn has_own_settings(container: &Container) -> bool {
    let mut mounts = container.volume_mounts.iter().flatten();
    container.env.is_some()
        || container.env_from.is_some()
        || mounts.any(|mount| !mount.mount_path.starts_with("/var/run/secrets/kubernetes.io/"))
        || ["cpu", "memory"].iter().any(|resource| spec::limit(container, resource).is_some())
        || spec::extended_resources(container).next().is_some()
}
