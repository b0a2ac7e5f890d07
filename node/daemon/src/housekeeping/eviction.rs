//! Measures the usage of the node and its Pods, and carries out the resulting eviction decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::eviction::{
    Availability, ClaimUse, ContainerUse, Eviction, Evictor, FileUse, Observation, PodUse, Pressure, Thresholds,
    memory_reserve,
};
use dhow_agent::k8s::{Container, Pod, Volume};
use dhow_agent::volume_health::VolumeHealth;
use dhow_agent::volumes::{claim_name, in_memory};
use dhow_agent::{In, Remedy};
use dhow_engine::Engine;
use dhow_metrics::process::resident_bytes;
use dhow_tasks::{Stop, now};
use dhow_types::Uid;
use tokio::sync::{mpsc, watch};

use crate::accounting::disk_use::{self, DiskUse, FileTotals, Medium, PodPaths, Scan, measure};
use crate::accounting::host;
use crate::events::Recorder;
use crate::housekeeping::gc::{self, Collector};
use crate::last_known::LastKnown;
use crate::layout::Layout;
use crate::logs::Logs;
use crate::sandbox::{LivePod, Sandboxes};
use crate::status::counters::Counters;
use crate::volumes::{VolumeDir, VolumeSizes};

/// How often everything is looked at.
const EVERY: Duration = Duration::from_secs(5);
/// Pods without a limit on what they store, and that store nothing in memory, are measured each so many rounds, or when
/// the disk runs short: walking the files of thousands of pods is no small work.
const WALK_ALL_ROUNDS: u32 = 12;
/// New pods that a round measures wholly; the others wait for a later one. When thousands start, there is other work.
const NEW_PER_ROUND_MAX: usize = 256;
/// How long the containers of a pod that is evicted may take to end; as a kubelet has it.
const GRACE_MS: u64 = 1_000;

/// Watches the node's memory and disk, and the usage of its Pods.
pub(crate) struct Monitor {
    /// The resources that the node is short of.
    pub(crate) pressure: watch::Sender<Pressure>,
    /// The evictor after its first measurement.
    pub(crate) evictor: Evictor,
    pub(crate) collector: Arc<Collector>,
    pub(crate) sandboxes: Arc<Sandboxes>,
    pub(crate) volume_sizes: VolumeSizes,
    pub(crate) engine: Engine,
    pub(crate) layout: Layout,
    pub(crate) logs: Arc<Logs>,
    pub(crate) events: Recorder,
    pub(crate) counters: Arc<Counters>,
    pub(crate) switch: dhow_switch::Switch,
}

/// Measures the node before its first status is written. Otherwise that status would lift the taints of a node that
/// was restarted while it was short of memory or disk space.
pub(crate) fn measure_at_start(thresholds: Thresholds, layout: &Layout) -> (Evictor, Pressure) {
    let mut evictor = Evictor::new(thresholds);
    let pressure = evictor.pressure(now(), &observe_host(layout));
    (evictor, pressure)
}

/// Evicts until told to stop.
pub(crate) async fn run(monitor: Arc<Monitor>, last_known: Arc<LastKnown>, answers: mpsc::Sender<In>, stop: Stop) {
    let mut evictor = monitor.evictor.clone();
    let mut round = 1_u32;
    // The first round logs a pressure that the node has started with.
    let mut pressed = Pressure::default();
    let mut volume_health = VolumeHealth::default();
    monitor.logs.retained.set_disk_pressure(monitor.pressure.borrow().disk);
    let own = resident_bytes();
    bound_guests(&monitor, own, memory_for_pods());
    while stop.or(tokio::time::sleep(EVERY)).await.is_some() {
        let is_timed_walk = round.is_multiple_of(WALK_ALL_ROUNDS);
        round = round.wrapping_add(1);
        // A dormant Pod holds no memory, but its files may have to go.
        let live = if pressed.disk { monitor.sandboxes.awake_or_measured() } else { monitor.sandboxes.awake() };
        let dormant = live.iter().filter(|pod| is_timed_walk && is_at_rest(pod)).map(|pod| pod.uid.clone()).collect();
        let Some(seen) = stop.or(observe(&monitor, &last_known, live, pressed.disk || is_timed_walk)).await else {
            return;
        };
        if is_timed_walk {
            monitor.sandboxes.rest(&dormant);
            monitor.switch.forget_deleted();
            let exists = |service: &_| !monitor.switch.service_ports(service).is_empty();
            monitor.counters.proxy_errors().sweep(monitor.switch.now(), exists);
        }
        bound_guests(&monitor, own, seen.memory);
        volume_health.observe(now(), &seen.pods).into_iter().for_each(|event| monitor.events.record(event));
        let decision = evictor.observe(now(), &seen);
        // The first round of a shortage has old measurements, which could blame the wrong namespace.
        let offender = (decision.reclaim && pressed.disk).then(|| seen.largest_disk_user()).flatten();
        if decision.pressure != pressed {
            tracing::warn!(low_on = %decision.pressure, "the node's pressure changed");
            pressed = decision.pressure;
        }
        monitor.pressure.send_if_modified(|known| std::mem::replace(known, pressed) != pressed);
        monitor.logs.retained.set_disk_pressure(pressed.disk);
        if decision.reclaim && stop.or(gc::reclaim(&monitor.collector, &last_known, offender)).await.is_none() {
            return;
        }
        let resumed = decision.resumed.map(|uid| resume(&monitor, uid));
        for input in resumed.into_iter().chain(decision.evictions.into_iter().map(|eviction| evict(&monitor, eviction)))
        {
            if !matches!(stop.or(answers.send(input)).await, Some(Ok(()))) {
                return;
            }
        }
    }
}

fn evict(monitor: &Monitor, Eviction { uid, message, signal, disrupted, remedy }: Eviction) -> In {
    let action = if remedy == Remedy::End { "evicting a Pod" } else { "stopping a Pod until there is room" };
    tracing::warn!(pod = name_of(monitor, &uid), why = message.trim_end(), "{action}");
    monitor.counters.count_eviction(signal);
    In::Evict { uid, message, grace_ms: GRACE_MS, disrupted, remedy }
}

fn resume(monitor: &Monitor, uid: Uid) -> In {
    // A Pod that has failed or was deleted has no sandbox.
    if monitor.sandboxes.with(&uid, |_| ()).is_some() {
        tracing::warn!(pod = name_of(monitor, &uid), "starting a stopped Pod again");
    }
    In::Resume(uid)
}

fn name_of(monitor: &Monitor, uid: &Uid) -> Option<String> {
    let meta = &monitor.sandboxes.object(uid)?.metadata;
    Some(format!("{}/{}", meta.namespace.as_deref()?, meta.name.as_deref()?))
}

/// Counts the memory of compilers as available, because they give it up before a Pod has to.
fn memory_for_pods() -> Option<Availability> {
    let Availability { available, capacity } = host::memory()?;
    Some(Availability { available: (available + dhow_engine::compilers_memory_bytes()).min(capacity), capacity })
}

/// Lets the guests hold together what other programs leave of the memory, so that a growth that is faster than these rounds
/// ends its container and not the agent. `own` is what the agent had got before there were guests: of what these hold, they
/// may have touched little yet.
fn bound_guests(monitor: &Monitor, own: u64, memory: Option<Availability>) {
    let Some(Availability { available, capacity }) = memory else { return };
    let guests = monitor.engine.memory();
    let theirs = resident_bytes().saturating_sub(own).min(guests.held());
    guests.set_max((available + theirs).saturating_sub(memory_reserve(capacity)));
}

/// Returns whether a Pod's usage stays as it is until it wakes, and evicting it would free no memory.
fn is_at_rest(live: &LivePod) -> bool {
    let has_claims = live.disk.as_ref().is_some_and(|disk| disk.claims.values().next().is_some());
    live.is_dormant() && !has_claims && !in_memory(&live.pod)
}

async fn observe(monitor: &Monitor, last_known: &LastKnown, mut live: Vec<LivePod>, all: bool) -> Observation {
    let new = live.iter().filter(|pod| pod.disk.is_none()).take(NEW_PER_ROUND_MAX);
    let new: BTreeSet<&Uid> = new.map(|pod| &pod.uid).collect();
    let due = live.iter().enumerate().filter_map(|(at, pod)| {
        let whole = all || new.contains(&pod.uid);
        Some((at, (whole || may_soon_be_over(&pod.pod)).then(|| places(monitor, pod, whole))??))
    });
    let work: Vec<(usize, PodPaths)> = due.collect();
    if !work.is_empty() {
        let walked = dhow_tasks::spawn_blocking(move || {
            let mut scan = Scan::default();
            work.into_iter().map(|(at, places)| (at, measure(&places, &mut scan))).collect::<Vec<_>>()
        });
        match walked.await {
            Ok(walked) => {
                for (at, mut disk) in walked {
                    let pod = &mut live[at];
                    if let Some(before) = pod.disk.as_ref().filter(|_| !all) {
                        disk.claims = before.claims.clone();
                    }
                    pod.disk = Some(Arc::new(disk));
                    monitor.sandboxes.with(&pod.uid, |sandbox| sandbox.disk.clone_from(&pod.disk));
                }
            }
            Err(err) => tracing::error!(%err, "measuring Pod disk usage panicked"),
        }
    }
    let sizes = monitor.volume_sizes.read().clone();
    let pods = live.iter().map(|pod| pod_use(pod, pod.disk.as_ref(), &sizes)).collect();
    Observation { pods, is_in_site: last_known.is_in_site(), ..observe_host(&monitor.layout) }
}

fn observe_host(layout: &Layout) -> Observation {
    let disk = host::file_system(layout.root());
    // A file system that makes inodes as they are needed says that it has none.
    let inodes = disk.map(|found| found.inodes).filter(|inodes| inodes.capacity > 0);
    Observation { memory: memory_for_pods(), disk: disk.map(|found| found.bytes), inodes, ..Observation::default() }
}

/// What a pod uses; `sizes` are those of the node's volumes.
fn pod_use(live: &LivePod, disk: Option<&Arc<DiskUse>>, sizes: &BTreeMap<PathBuf, u64>) -> PodUse {
    let mut containers: BTreeMap<String, ContainerUse> = BTreeMap::new();
    for (name, running) in &live.running {
        containers.entry(name.to_string()).or_default().memory = running.container.usage().memory_bytes;
    }
    let files = |FileTotals { bytes, files }: FileTotals| FileUse { bytes, inodes: files };
    let mut volumes = BTreeMap::new();
    let mut claims = BTreeMap::new();
    if let Some(disk) = disk {
        let of = |(name, claim): (&String, &disk_use::ClaimUse)| {
            let capacity = *sizes.get(&live.volumes.places.get(name)?.path())?;
            Some((name.clone(), ClaimUse { bytes: claim.taken.bytes, capacity }))
        };
        claims = disk.claims.iter().filter_map(of).collect();
        for (name, taken) in disk.containers.iter() {
            let used = containers.entry(name.clone()).or_default();
            (used.disk, used.logs) = (files(taken.total()), files(taken.logs));
        }
        volumes = disk.volumes.iter().map(|(name, (_, taken))| (name.clone(), files(*taken))).collect();
    }
    PodUse { pod: live.pod.clone(), containers, volumes, claims }
}

/// Whether a pod says how much it may store, or stores something in memory, of which there is less.
fn may_soon_be_over(pod: &Pod) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let sized = |volume: &Volume| volume.empty_dir.as_ref().is_some_and(|dir| dir.size_limit.is_some());
    let limits = |container: &Container| {
        let limits = container.resources.as_ref().and_then(|resources| resources.limits.as_ref());
        limits.is_some_and(|limits| limits.contains_key("ephemeral-storage"))
    };
    in_memory(pod)
        || spec.volumes.iter().flatten().any(sized)
        || spec.containers.iter().chain(spec.init_containers.iter().flatten()).any(limits)
}

/// Where a pod's things lie; `None` if its names cannot be those of files. What it claims may be large, and is looked at
/// only when it is measured wholly.
fn places(monitor: &Monitor, live: &LivePod, whole: bool) -> Option<PodPaths> {
    let spec = live.pod.spec.as_ref()?;
    let mut places = PodPaths::default();
    for container in spec.containers.iter().chain(spec.init_containers.iter().flatten()) {
        let own = monitor.layout.private(&live.uid, &container.name, 0)?.on_disk.parent()?.to_owned();
        let logs = monitor.layout.logs(&live.pod, &container.name)?;
        places.containers.insert(container.name.clone(), (own, logs));
    }
    for volume in spec.volumes.iter().flatten() {
        let name = &volume.name;
        let path = || live.volumes.places.get(name).map(VolumeDir::path);
        if let Some(source) = &volume.empty_dir {
            let medium = if source.medium.as_deref() == Some("Memory") { Medium::Memory } else { Medium::Disk };
            places.volumes.extend(path().map(|path| (name.clone(), (medium, path))));
        } else if let Some(claim) = claim_name(&live.pod, volume).filter(|_| whole) {
            // A directory that somebody else keeps on this machine may be a disk that hangs.
            let own = path().filter(|path| path.starts_with(monitor.layout.root()));
            let limit = live.volumes.size_limits.get(name).map(|at_set_up| {
                // The volume may have been expanded since.
                own.as_ref().and_then(|path| monitor.volume_sizes.read().get(path).copied()).unwrap_or(*at_set_up)
            });
            places.claims.extend(own.map(|path| (name.clone(), (claim, path, limit))));
        }
    }
    Some(places)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::set_up::PodVolumes;
    use dhow_switch::Traffic;

    #[test]
    fn what_a_claimed_volume_holds_is_seen_beside_its_own_size() {
        let place = |name: &str| PathBuf::from("/volumes").join(name);
        let places = ["a", "b", "c", "d"].map(|name| (name.to_owned(), VolumeDir::from(place(name))));
        // The third was not measured yet.
        let sizes = [("a", 10), ("b", 20), ("c", 30)].map(|(name, size)| (place(name), size));
        let claim = |name: &str, bytes| {
            (
                name.to_owned(),
                disk_use::ClaimUse { claim: "b".to_owned(), taken: FileTotals { bytes, files: 1 }, limit: None },
            )
        };
        // The last one has no size.
        let claims = [claim("a", 1), claim("b", 2), claim("d", 4)].into_iter().collect();
        let live = LivePod {
            uid: Uid::new("u1"),
            pod: Arc::default(),
            traffic: Traffic { rx_bytes: 0, tx_bytes: 0 },
            running: Vec::new(),
            volumes: Arc::new(PodVolumes::from(BTreeMap::from(places))),
            disk: None,
        };
        let seen = pod_use(&live, Some(&Arc::new(DiskUse { claims, ..DiskUse::default() })), &BTreeMap::from(sizes));
        let found: Vec<_> = seen.claims.iter().map(|(name, used)| (name.as_str(), used.bytes, used.capacity)).collect();
        assert_eq!(found, [("a", 1, 10), ("b", 2, 20)]);
    }
}
