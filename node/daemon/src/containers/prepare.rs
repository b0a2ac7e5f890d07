//! Prepares the program, environment and files of a container before it starts.

use std::sync::Arc;

use dhow_agent::ephemeral::is_ephemeral;
use dhow_agent::eviction::memory_volume_limits;
use dhow_agent::k8s::{Container, Pod};
use dhow_agent::{ContainerRef, In, StartFault, env, files, spec, volumes};
use dhow_engine::{Io, Program};
use dhow_image::Image;
use dhow_runtime_contract::{ContainerSpec, EntryPoint, LogConfig, Mount};
use dhow_switch::PodNet;
use dhow_tasks::{Share, Shares, now};
use dhow_types::IpPair;
use tokio::sync::mpsc;

use crate::accounting::set_up_memory::Reserved;
use crate::containers::linking::{self, ProgramRequest};
use crate::containers::slots::Lease;
use crate::containers::termination_message::TerminationMessage;
use crate::containers::{AttemptRef, Containers, commands, entry, env_files, mqtt_home, quick_code, shim, toolbox};
use crate::images::apply_defaults;
use crate::images::toolbox::is_toolbox;
use crate::layout::{AttemptDir, Layout};
use crate::logs::files::{FILE_BYTES_MAX, FILES_MAX};
use crate::volumes::container_files::{ContainerFiles, TMP, image_dirs};
use crate::volumes::set_up::PodVolumes;

/// Where an attempt keeps what its program stores in no volume, among the files of its own.
const STORES: &str = "stores";
/// Maximum total size of the environment's copies for the other components of an application.
const ENV_COPIES_BYTES_MAX: usize = 16 << 20;
/// An environment within these sizes takes less time than the change to another thread.
const SMALL_ENV_ENTRIES: usize = 32;
const SMALL_ENV_LINK_BYTES: usize = 16 << 10;

/// All that the engine needs to start a container.
pub(crate) struct Prepared {
    pub(crate) program: Program,
    pub(crate) spec: ContainerSpec,
    /// The other programs of an application.
    pub(crate) others: Vec<(Program, ContainerSpec)>,
    pub(crate) io: Io,
    pub(crate) net: PodNet,
    pub(crate) last_word: Option<TerminationMessage>,
    pub(crate) lease: Lease,
    pub(crate) permit: Share,
}

pub(super) async fn prepare(
    containers: &Containers,
    starts: &Shares,
    answers: &mpsc::Sender<In>,
    AttemptRef { at, attempt }: AttemptRef<'_>,
    pod: Arc<Pod>,
) -> Result<Prepared, StartFault> {
    let gone = || StartFault::Run("the Pod no longer exists".to_owned());
    let (net, ips, volumes, image) = containers
        .sandboxes
        .with(&at.uid, |s| (s.net.clone(), s.ips, s.volumes.clone(), s.images.get(&at.container).cloned()))
        .ok_or_else(gone)?;
    let image = commands::main(containers, &pod, at, image.ok_or_else(gone)?);
    let hardware = containers.sandboxes.with(&at.uid, |sandbox| sandbox.hardware.clone()).ok_or_else(gone)?;
    let admit = || containers.hardware.admit(&containers.engine, &at.uid, &pod);
    hardware.get_or_try_init(admit).await.map_err(StartFault::Config)?;
    // What is left of earlier ones, because the agent was stopped or a command was begun as they ended.
    if containers.sandboxes.may_have_run(&at.uid, &at.container) {
        let private = containers.layout.private(&at.uid, &at.container, attempt).ok_or_else(gone)?;
        private.of_all_attempts().remove().await;
    }
    let Environment { env, own, links } = environment(containers, (&pod, at), ips, &volumes, image.clone()).await?;
    let image = shim::retain_components(image, &env)?;
    let env_bytes: usize = env.iter().map(|pair| size_of_val(pair) + pair.0.len() + pair.1.len()).sum();
    if env_bytes.saturating_mul(image.others.len()) > ENV_COPIES_BYTES_MAX {
        return Err(StartFault::Config(format!(
            "the copies of the environment for the application's {} components exceed {} MiB; mount large values as files",
            image.others.len() + 1,
            ENV_COPIES_BYTES_MAX >> 20
        )));
    }
    let spec_of = async |number, image| {
        let request = SpecRequest { pod: &pod, at, attempt, ips, volumes: &volumes, env: env.clone(), number, image };
        container_spec(containers, request).await
    };
    let (mut spec, view) = spec_of(0, &*image).await?;
    let mut specs = Vec::new();
    for (number, image) in (1..).zip(&image.others) {
        specs.push(spec_of(number, image).await?.0);
    }
    if let Some(home) = mqtt_home::of(&containers.layout, &pod, &at.container, &image) {
        let home = mqtt_home::open(&containers.last_known, &pod, home, attempt).await.map_err(StartFault::Config)?;
        mqtt_home::assign(&home, &mut spec, &mut specs);
    }
    if toolbox::is_debug_container(&containers.sandboxes, &pod, at) {
        spec.mounts.extend(toolbox::window(containers, at, attempt, &view).await);
    }
    let private = containers.layout.private(&at.uid, &at.container, attempt).ok_or_else(gone)?;
    let mut lease = containers.slots.lease(image.clone())?;
    let request = ProgramRequest { pod: &pod, at, image: &image, dir: &private.on_disk };
    let program = linking::program(containers, answers, request, &mut lease).await?;
    let container = container_of(&pod, at)?;
    shim::check_files(containers, (&pod, at), container, &image, (&spec, &view)).await?;
    let entry = entry::choose(containers, (&pod, at), container, &image, &program)?;
    quick_code::wait(containers, answers, AttemptRef { at, attempt }, entry::enter(&program, entry)).await;
    let program = entry::enter(&program, entry);
    shim::apply(containers, (&pod, at), container, &program, &mut spec, &specs);
    commands::load_helpers(containers, answers, &pod, at, (&image, &mut lease)).await?;
    let mut others = Vec::new();
    for (image, spec) in image.others.iter().zip(specs) {
        others.push((containers.images.program_for(&pod, at, image, answers).await?, spec));
    }
    // Only now, or the replicas of a program that is being compiled would hold up all other starts.
    let permit = starts.wait(pod.metadata.namespace.as_deref().unwrap_or_default()).await;
    // A volume may have been expanded during the compilation.
    for (dir, max) in &mut spec.size_limits {
        *max = containers.volume_sizes.read().get(dir).copied().unwrap_or(*max);
    }
    // Within the limit of starts, so that few slots are taken whose mappings cannot be counted yet.
    let stays_awake = stays_awake(&containers.layout, &program, &spec);
    if stays_awake {
        super::slots::check_mounts(&spec.namespace, others.iter().map(|(_, spec)| spec).chain([&spec]))?;
    }
    lease.start(&at.uid, stays_awake)?;
    // Dormant containers share one copy of their service links.
    let bytes = (own.bytes() + if stays_awake { links.bytes() } else { 0 }) * (1 + others.len());
    drop((own, links));
    lease.environment = containers.mounter.memory.reserve(&spec.namespace, bytes).map_err(StartFault::Config)?;
    let logs = containers.layout.logs(&pod, &at.container).ok_or_else(gone)?;
    if attempt > 1 {
        let readers = containers.logs.readers.clone();
        let logs = logs.clone();
        let pruned = dhow_tasks::spawn_blocking(move || readers.prune_for_restart(&logs, attempt - 1, now()));
        if let Err(err) = pruned.await {
            tracing::error!(%err, "removing logs panicked");
        }
    }
    let log = logs.file(attempt);
    spec.core_dump = spec::wants_core_dump(&pod).then(|| logs.core(attempt));
    let last_word =
        spec::container(&pod, &at.container).map(|container| TerminationMessage::of(container, &view, &log));
    let io = Io::Log(LogConfig { path: log, max_bytes: FILE_BYTES_MAX, max_files: FILES_MAX });
    Ok(Prepared { program, spec, others, io, net, last_word, lease, permit })
}

/// Returns whether a container never goes dormant. It then holds open files or threads, and counts as a command.
fn stays_awake(layout: &Layout, program: &Program, spec: &ContainerSpec) -> bool {
    let stays_open =
        |mount: &Mount| !mount.below.as_os_str().is_empty() || mount.host.starts_with(layout.local_volumes());
    program.entry() != EntryPoint::Http
        || program.has_one_instance()
        || spec.foreign_files
        || spec.mounts.iter().any(stays_open)
}

fn container_of<'a>(pod: &'a Pod, at: &ContainerRef) -> Result<&'a Container, StartFault> {
    let container = spec::container(pod, &at.container);
    container.ok_or_else(|| StartFault::Run("the pod has no such container".to_owned()))
}

/// The variables of a container, with their memory.
struct Environment {
    env: Arc<[(String, String)]>,
    own: Reserved,
    /// For its service links.
    links: Reserved,
}

/// Computes the environment of a container from the current state of its sources.
async fn environment(
    containers: &Containers,
    (pod, at): (&Arc<Pod>, &ContainerRef),
    ips: IpPair,
    volumes: &Arc<PodVolumes>,
    image: Arc<Image>,
) -> Result<Environment, StartFault> {
    let container = container_of(pod, at)?;
    let mounter = &containers.mounter;
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let objects = env_files::fetch(&containers.objects, mounter, namespace, env::references(container), volumes).await;
    let (objects, sources) = objects.map_err(StartFault::Config)?;
    let services = containers.service_links.all();
    let link_bytes = env::link_bytes(pod, &services);
    let entries = container.env.as_ref().map_or(0, Vec::len) + container.env_from.as_ref().map_or(0, Vec::len);
    let is_small = entries <= SMALL_ENV_ENTRIES && sources.bytes() == 0 && link_bytes <= SMALL_ENV_LINK_BYTES;
    let pod = pod.clone();
    let at = at.clone();
    let location = containers.location.of_pod(ips);
    let memory = mounter.memory.clone();
    let compute = move || {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let links = memory.reserve(namespace, link_bytes)?;
        let container = spec::container(&pod, &at.container).ok_or("the Pod has no such container")?;
        let mut env =
            env::environment(&pod, container, &location, &objects, &services).map_err(|err| err.to_string())?;
        shim::add_variables((&pod, container), &image, &objects, &mut env);
        let own = memory.reserve(namespace, env::bytes(&env).saturating_sub(link_bytes))?;
        Ok(Environment { env: env.into(), own, links })
    };
    let computed = if is_small { compute() } else { Box::pin(mounter.compute(namespace, compute)).await };
    computed.map_err(StartFault::Config)
}

/// The inputs of [`container_spec`].
pub(crate) struct SpecRequest<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) at: &'a ContainerRef,
    pub(crate) attempt: u32,
    pub(crate) ips: IpPair,
    pub(crate) volumes: &'a Arc<PodVolumes>,
    pub(crate) env: Arc<[(String, String)]>,
    /// The index of the program in an application; 0 for the main one.
    pub(crate) number: usize,
    /// The image of that program.
    pub(crate) image: &'a Image,
}

/// Builds the engine's description of a container, and its file system.
pub(crate) async fn container_spec(
    containers: &Containers,
    SpecRequest { pod, at, attempt, ips, volumes, env, number, image }: SpecRequest<'_>,
) -> Result<(ContainerSpec, ContainerFiles), StartFault> {
    let container = container_of(pod, at)?;
    let plans = volumes::mounts(pod, container, &env).map_err(|err| StartFault::Config(err.to_string()))?;
    let private = containers.layout.private(&at.uid, &at.container, attempt);
    let private = private.ok_or_else(|| StartFault::Config(format!("invalid container name `{}`", at.container)))?;
    // A claim may lead to such a directory as well as the pod itself.
    let foreign_files = plans
        .iter()
        .filter_map(|plan| volumes.places.get(&plan.volume))
        .any(|dir| !containers.layout.owns(&dir.path()));
    let mut own = files::own_files(pod, container, ips);
    let net = containers.switch.pod(&at.uid);
    own.extend(net.map(|net| ("/etc/resolv.conf".to_owned(), net.resolv_conf())));
    let stores = private.on_disk.join(STORES);
    let private = private.of_program(number);
    let own_dir = private.on_disk.clone();
    let mounts = if plans.is_empty() {
        Vec::new()
    } else {
        volumes.check_shares(&containers.mounter.shares).await.map_err(StartFault::Config)?;
        let volumes = volumes.clone();
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let mounted = containers.mounter.on_disk(namespace, move || mount_all(&private, &volumes, &plans));
        mounted.await.map_err(StartFault::Config)?
    };
    let mut view = ContainerFiles::new(&own_dir, mounts, own, image_dirs(containers.images.store(), image));
    if spec::has_read_only_root(container) {
        view.protect(files::message_path(container));
    }
    let mut spec = spec::container_spec(pod, container, attempt, env, (view.mounts.clone(), view.scratch.clone()));
    spec.image.clone_from(&view.image);
    apply_defaults(&image.defaults, container, &mut spec);
    if is_toolbox(image) {
        spec.args = toolbox::arguments(spec.args);
        // Where it can write: `wget` and others leave files where they are called. Who looks around begins at the top.
        if spec.working_dir.is_none() && !is_ephemeral(pod, &at.container) {
            spec.working_dir = Some(TMP.to_owned());
        }
    }
    let claims = volumes.size_limits.iter().filter_map(|(name, at_set_up)| {
        let path = volumes.places.get(name)?.path();
        // The volume may have been expanded since the Pod was set up.
        let max = containers.volume_sizes.read().get(&path).copied().unwrap_or(*at_set_up);
        Some((path, max))
    });
    let in_memory = memory_volume_limits(pod).filter_map(|(name, max)| Some((volumes.places.get(name)?.path(), max)));
    Ok((
        ContainerSpec { foreign_files, size_limits: in_memory.chain(claims).collect(), stores: Some(stores), ..spec },
        view,
    ))
}

/// Prepares the directories and files that a container mounts. Blocks.
fn mount_all(private: &AttemptDir, volumes: &PodVolumes, plans: &[volumes::MountPlan]) -> Result<Vec<Mount>, String> {
    let mounted = plans.iter().map(|plan| volumes.mount(plan, private)).collect();
    volumes.settle();
    mounted
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::Removal;
    use dhow_agent::{Keep, PodRef};
    use dhow_types::Uid;
    use std::collections::BTreeMap;

    /// The start was given up while its files were made.
    #[test]
    fn what_is_made_for_a_pod_that_was_removed_goes() {
        let dir = tempfile::tempdir().unwrap();
        let uid = Uid::new("u1");
        let layout = Layout::new(dir.path());
        let place = crate::volumes::VolumeDir::from(layout.volume(&uid, "v").unwrap());
        let volumes = PodVolumes::from(BTreeMap::from([("v".to_owned(), place)]));
        let private = layout.private(&uid, "c", 0).unwrap();
        let volume = "v".to_owned();
        let sub_path = String::new();
        let guest = "/data".to_owned();
        let plan =
            volumes::MountPlan { volume, sub_path, guest, read_only: false, frozen: false, is_persistent: false };
        let made = || {
            mount_all(&private, &volumes, std::slice::from_ref(&plan)).unwrap();
            dir.path().join("pods/u1").exists()
        };
        assert!(made());
        let pod = PodRef { namespace: "ns".to_owned(), name: "web".to_owned(), uid: uid.clone() };
        volumes.remove(Removal { layout: layout.clone(), pod, keep: Keep::Nothing });
        assert!(!made());
    }
}
