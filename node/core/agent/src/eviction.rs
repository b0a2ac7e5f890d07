//! Decides on evictions and node pressure, as a kubelet does.
//!
//! Pods that exceed one of their own limits are evicted first, all at once: an `emptyDir`'s `sizeLimit`, the Pod's
//! memory for an in-memory `emptyDir`, or `ephemeral-storage` of the Pod or a container. If there are none and the node
//! is low on memory or disk, one Pod is evicted per round, so that the next round sees how much was freed. Pods that
//! exceed their requests go first, then the order is by priority, then by the size of the excess. Critical Pods are
//! never evicted. Under disk pressure, the node removes unused data before it evicts a Pod, and evicts only Pods whose
//! files are needed to end the shortage.
//!
//! Nothing can replace a Pod while a Site is offline, so there an eviction only suspends it ([`Remedy`]), and only if that
//! frees enough to matter.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use dhow_api::quantity::Quantity;
use dhow_types::{ColdSort as _, Time, Uid};

use crate::k8s::{Container, Pod};
use crate::message::Remedy;
use crate::{spec, volumes};

/// A pod of this priority or more is the system's, and stays.
const CRITICAL_PRIORITY: i32 = 2_000_000_000;
/// How long a node says that it is short of something after it was seen to be, so that the answer does not flap.
const TRANSITION_MS: u64 = 5 * 60 * 1000;
/// The longest time that a suspended Pod waits for a shortage to end. One that lasts longer has another cause.
const SUSPENDED_MS_MAX: u64 = 5 * 60 * 1000;
/// In a Site, a Pod is suspended only if that frees this part of the threshold. Less would be used up again at once.
const GAIN_PARTS: u64 = 10;

/// The kubelet's signals for a Pod's own limits.
const EMPTY_DIR_LIMIT: &str = "emptydirfs.limit";
const POD_LIMIT: &str = "ephemeralpodfs.limit";
const CONTAINER_LIMIT: &str = "ephemeralcontainerfs.limit";

/// All values of [`Eviction::signal`].
pub const SIGNALS: [&str; 6] =
    [Signal::Memory.name(), Signal::Disk.name(), Signal::Inodes.name(), EMPTY_DIR_LIMIT, POD_LIMIT, CONTAINER_LIMIT];

/// What a node can be short of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Signal {
    /// `memory.available`
    Memory,
    /// `nodefs.available`
    Disk,
    /// `nodefs.inodesFree`
    Inodes,
}

impl Signal {
    /// The name of its threshold.
    const fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory.available",
            Self::Disk => "nodefs.available",
            Self::Inodes => "nodefs.inodesFree",
        }
    }

    fn parse(text: &str) -> Option<Self> {
        [Self::Memory, Self::Disk, Self::Inodes].into_iter().find(|signal| signal.name() == text)
    }

    /// An amount as a kubelet writes it.
    fn quantity(self, amount: u64) -> String {
        match self {
            Self::Memory | Self::Disk => binary(amount),
            Self::Inodes => amount.to_string(),
        }
    }

    /// The resource as messages call it.
    fn resource(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk => "ephemeral-storage",
            Self::Inodes => "inodes",
        }
    }
}

/// How little of something is too little.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Least {
    Amount(u64),
    /// Thousandths of the capacity.
    PerMille(u64),
    /// The [`memory_reserve`].
    Reserve,
}

/// Returns the bytes that a node with this much memory keeps free of Pods: 100 MiB, or a fifth on a small device.
pub fn memory_reserve(capacity: u64) -> u64 {
    (capacity / 5).min(100 << 20)
}

impl Least {
    fn amount(self, capacity: u64) -> u64 {
        match self {
            Self::Amount(amount) => amount,
            Self::PerMille(share) => (u128::from(capacity) * u128::from(share) / 1000) as u64,
            Self::Reserve => memory_reserve(capacity),
        }
    }
}

/// The levels of free memory and disk space below which a node evicts Pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Thresholds(BTreeMap<Signal, Least>);

/// A threshold that cannot be understood.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid eviction threshold `{0}`: expected a value like `memory.available<100Mi,nodefs.available<10%`")]
pub struct ThresholdFault(String);

impl Default for Thresholds {
    /// A kubelet's defaults; of the disk's bytes half as much, since a node may well be a machine that does other things too.
    fn default() -> Self {
        Self(BTreeMap::from([
            (Signal::Memory, Least::Reserve),
            (Signal::Disk, Least::PerMille(50)),
            (Signal::Inodes, Least::PerMille(50)),
        ]))
    }
}

impl Thresholds {
    /// Reads `memory.available<100Mi,nodefs.available<10%`. What is not named has no threshold.
    pub fn parse(text: &str) -> Result<Self, ThresholdFault> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        let parse = |part: &str| -> Option<(Signal, Least)> {
            let (signal, value) = part.split_once('<')?;
            Some((Signal::parse(signal.trim())?, least(value.trim())?))
        };
        parts.map(|part| parse(part).ok_or_else(|| ThresholdFault(part.to_owned()))).collect::<Result<_, _>>().map(Self)
    }

    /// Returns how much more of a resource can be used before the node is short of it.
    pub fn room(&self, signal: Signal, now: Availability) -> u64 {
        now.available.saturating_sub(self.0.get(&signal).map_or(0, |least| least.amount(now.capacity)))
    }
}

fn least(text: &str) -> Option<Least> {
    if let Some(percent) = text.strip_suffix('%') {
        let milli = Quantity::parse(percent).ok()?.milli();
        return u64::try_from(milli / 100).ok().filter(|share| *share <= 1000).map(Least::PerMille);
    }
    u64::try_from(Quantity::parse(text).ok()?.value()).ok().map(Least::Amount)
}

/// The capacity of a resource and the amount still available.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Availability {
    /// Bytes or inodes in all.
    pub capacity: u64,
    /// Those that nobody uses.
    pub available: u64,
}

impl Availability {
    /// How much of it is in use.
    pub fn used(self) -> u64 {
        self.capacity.saturating_sub(self.available)
    }
}

/// What one container uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ContainerUse {
    /// Memory, in bytes.
    pub memory: u64,
    /// Its own files and its logs.
    pub disk: FileUse,
    /// The part of `disk` that is logs.
    pub logs: FileUse,
}

/// What files take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileUse {
    pub bytes: u64,
    pub inodes: u64,
}

/// What one pod uses.
#[derive(Clone, Debug)]
pub struct PodUse {
    pub pod: Arc<Pod>,
    /// By name.
    pub containers: BTreeMap<String, ContainerUse>,
    /// What is in each `emptyDir`, by the volume's name.
    pub volumes: BTreeMap<String, FileUse>,
    /// What is in each claimed volume that says how much it is for, by the volume's name.
    pub claims: BTreeMap<String, ClaimUse>,
}

/// What a claimed volume holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClaimUse {
    /// Bytes that are there.
    pub bytes: u64,
    /// Bytes that it is for.
    pub capacity: u64,
}

/// What the node looks like.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// The node's memory, if it is known.
    pub memory: Option<Availability>,
    /// The file system of the node's data directory, if it is known.
    pub disk: Option<Availability>,
    pub inodes: Option<Availability>,
    /// The pods that run.
    pub pods: Vec<PodUse>,
    /// Whether the node belongs to a Site.
    pub is_in_site: bool,
}

/// A pod that has to leave.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Eviction {
    pub uid: Uid,
    /// Why, for its status.
    pub message: String,
    /// Why, for metrics.
    pub signal: &'static str,
    /// It has to leave for the node's sake, not for a limit of its own.
    pub disrupted: bool,
    pub remedy: Remedy,
}

/// How the node stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    /// `MemoryPressure`
    pub memory: bool,
    /// `DiskPressure`
    pub disk: bool,
}

/// What follows from an observation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Who has to leave.
    pub evictions: Vec<Eviction>,
    /// A suspended Pod that may start again.
    pub resumed: Option<Uid>,
    /// Whether unused images and the logs of ended containers are to be removed. If that gives back enough, no pod has to
    /// leave.
    pub reclaim: bool,
    /// What to say of the node.
    pub pressure: Pressure,
}

/// Decides, round by round.
#[derive(Clone, Debug)]
pub struct Evictor {
    thresholds: Thresholds,
    /// When the node was last short of it.
    short_at: BTreeMap<Signal, Time>,
    /// Whether the last round had the node remove what nobody uses.
    reclaimed: bool,
    /// The Pods that wait for room, in the order of their evictions.
    suspended: Vec<Suspended>,
}

#[derive(Clone, Debug)]
struct Suspended {
    uid: Uid,
    /// `None` if it exceeded a limit of its own.
    lacks: Option<Signal>,
    since: Time,
}

impl Evictor {
    /// With these thresholds.
    pub fn new(thresholds: Thresholds) -> Self {
        Self { thresholds, short_at: BTreeMap::new(), reclaimed: false, suspended: Vec::new() }
    }

    /// Returns the node's pressure without evicting anything. A starting agent needs it for its first status.
    pub fn pressure(&mut self, now: Time, seen: &Observation) -> Pressure {
        for (signal, ..) in self.shortages(seen) {
            self.short_at.insert(signal, now);
        }
        self.short_at.retain(|_, at| now.ms_since(*at) < TRANSITION_MS);
        let says = |signal| self.short_at.contains_key(&signal);
        Pressure { memory: says(Signal::Memory), disk: says(Signal::Disk) || says(Signal::Inodes) }
    }

    /// Returns the signals that are below their thresholds, each with its threshold and the available amount.
    fn shortages(&self, seen: &Observation) -> Vec<(Signal, u64, u64)> {
        let shortage = |(&signal, least): (&Signal, &Least)| {
            let stock = seen.stock(signal)?;
            let threshold = least.amount(stock.capacity);
            (stock.available < threshold).then_some((signal, threshold, stock.available))
        };
        self.thresholds.0.iter().filter_map(shortage).collect()
    }

    /// One round.
    pub fn observe(&mut self, now: Time, seen: &Observation) -> Decision {
        let pressure = self.pressure(now, seen);
        let mut short = self.shortages(seen);
        let reclaim = !self.reclaimed && short.iter().any(|(signal, ..)| *signal != Signal::Memory);
        self.reclaimed = reclaim;
        let resumed = self.resume(now, |signal| short.iter().any(|(short, ..)| *short == signal));
        short.retain(|(signal, ..)| !reclaim || *signal == Signal::Memory);
        let mut evictions: Vec<Eviction> = seen.pods.iter().filter_map(|pod| over_limit(seen, pod)).collect();
        if evictions.is_empty() {
            // Memory first: a node without disk still runs, one without memory does not.
            let found = short.iter().find_map(|(signal, threshold, available)| {
                let victim = victim(*signal, seen, *threshold, threshold - available)?;
                let message = shortage(*signal, victim, *threshold, *available);
                let remedy = seen.remedy(victim, *signal);
                Some(Eviction { uid: victim.uid(), message, signal: signal.name(), disrupted: true, remedy })
            });
            evictions.extend(found);
        }
        for Eviction { uid, signal, .. } in evictions.iter().filter(|eviction| eviction.remedy != Remedy::End) {
            self.suspended.retain(|other| other.uid != *uid);
            self.suspended.push(Suspended { uid: uid.clone(), lacks: Signal::parse(signal), since: now });
        }
        Decision { evictions, resumed, reclaim, pressure }
    }

    /// Chooses one Pod per round, so that the next round sees what it takes. The last one evicted matters most.
    fn resume(&mut self, now: Time, is_short: impl Fn(Signal) -> bool) -> Option<Uid> {
        let at = self.suspended.iter().rposition(|pod| {
            // A clock that was set back must not prolong the wait.
            !pod.lacks.is_some_and(&is_short) || now.as_ms().abs_diff(pod.since.as_ms()) >= SUSPENDED_MS_MAX
        })?;
        Some(self.suspended.remove(at).uid)
    }
}

impl Observation {
    /// Returns the namespace whose Pods and claims use more of the disk than everything else together, if there is one.
    pub fn largest_disk_user(&self) -> Option<String> {
        let disk = self.disk?;
        let mut used = BTreeMap::<&str, u64>::new();
        let mut claims = BTreeMap::new();
        for seen in &self.pods {
            let namespace = seen.pod.metadata.namespace.as_deref().unwrap_or_default();
            *used.entry(namespace).or_default() += seen.used(Signal::Disk);
            for volume in seen.pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
                // Several Pods can mount one claim.
                let key = (namespace, volumes::claim_name(&seen.pod, volume));
                claims.extend(seen.claims.get(&volume.name).map(|claim| (key, claim.bytes)));
            }
        }
        claims.into_iter().for_each(|((namespace, _), bytes)| *used.entry(namespace).or_default() += bytes);
        let half = disk.capacity.saturating_sub(disk.available) / 2;
        used.into_iter().find(|(_, bytes)| *bytes > half).map(|(namespace, _)| namespace.to_owned())
    }

    fn remedy(&self, pod: &PodUse, signal: Signal) -> Remedy {
        let policy = pod.pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
        match signal {
            _ if !self.is_in_site || policy == Some("Never") => Remedy::End,
            Signal::Memory if !volumes::in_memory(&pod.pod) => Remedy::Suspend,
            _ => Remedy::SuspendAndClear,
        }
    }

    /// Returns what the eviction of a Pod is worth. A Site's node trims logs instead.
    fn gain(&self, pod: &PodUse, signal: Signal) -> u64 {
        let spares_logs = self.is_in_site && signal != Signal::Memory;
        let logs = pod.containers.values().filter(|_| spares_logs).map(|container| container.logs.of(signal));
        pod.used(signal).saturating_sub(logs.sum())
    }

    fn stock(&self, signal: Signal) -> Option<Availability> {
        match signal {
            Signal::Memory => self.memory,
            Signal::Disk => self.disk,
            Signal::Inodes => self.inodes,
        }
    }
}

impl PodUse {
    pub(crate) fn uid(&self) -> Uid {
        Uid::new(self.pod.metadata.uid.as_deref().unwrap_or_default())
    }

    fn priority(&self) -> i32 {
        self.pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0)
    }

    /// What its containers have, and its volumes that lie there.
    fn used(&self, signal: Signal) -> u64 {
        let containers: u64 = self.containers.values().map(|container| container.of(signal)).sum();
        let volumes = empty_dirs(&self.pod).filter(|(_, dir)| dir.in_memory == (signal == Signal::Memory));
        containers + volumes.filter_map(|(name, _)| self.volumes.get(name)).map(|files| files.of(signal)).sum::<u64>()
    }
}

impl ContainerUse {
    fn of(self, signal: Signal) -> u64 {
        match signal {
            Signal::Memory => self.memory,
            Signal::Disk | Signal::Inodes => self.disk.of(signal),
        }
    }
}

impl FileUse {
    fn of(self, signal: Signal) -> u64 {
        match signal {
            Signal::Memory | Signal::Disk => self.bytes,
            Signal::Inodes => self.inodes,
        }
    }
}

struct EmptyDir {
    /// What it says itself; in memory no more than its pod may have.
    size_limit: Option<(u64, String)>,
    in_memory: bool,
}

/// Returns the Pod's in-memory volumes that have a size limit, with the limit in bytes.
pub fn memory_volume_limits(pod: &Pod) -> impl Iterator<Item = (&str, u64)> {
    let bounded = |(name, dir): (_, EmptyDir)| Some((name, dir.size_limit.filter(|_| dir.in_memory)?.0));
    empty_dirs(pod).filter_map(bounded)
}

/// Returns the names of the Pod's `emptyDir` volumes.
pub fn empty_dir_names(pod: &Pod) -> impl Iterator<Item = &str> {
    empty_dirs(pod).map(|(name, _)| name)
}

fn empty_dirs(pod: &Pod) -> impl Iterator<Item = (&str, EmptyDir)> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| {
        let source = volume.empty_dir.as_ref()?;
        let in_memory = source.medium.as_deref() == Some("Memory");
        let own = source.size_limit.as_ref().and_then(|limit| amount(&limit.0)).filter(|(bytes, _)| *bytes > 0);
        // A container without a limit may have as much as the node, and so may what the pod keeps in memory.
        let is_whole = spec::pod_limit(pod, "memory").is_some();
        let bounded = is_whole || containers(pod).all(|container| limit(container, "memory").is_some());
        let of_pod = pod_limit(pod, "memory").filter(|_| in_memory && bounded).map(|bytes| (bytes, binary(bytes)));
        let size_limit = own.into_iter().chain(of_pod).min_by_key(|(bytes, _)| *bytes);
        Some((volume.name.as_str(), EmptyDir { size_limit, in_memory }))
    })
}

/// A quantity in bytes, and as it is written.
fn amount(text: &str) -> Option<(u64, String)> {
    let quantity = Quantity::parse(text).ok()?;
    Some((u64::try_from(quantity.value()).ok()?, quantity.to_canonical()))
}

/// Those that run as long as their pod does.
pub(crate) fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    let always = |c: &&Container| c.restart_policy.as_deref() == Some("Always");
    pod.spec
        .iter()
        .flat_map(move |spec| spec.containers.iter().chain(spec.init_containers.iter().flatten().filter(always)))
}

fn limit(container: &Container, resource: &str) -> Option<(u64, String)> {
    amount(&container.resources.as_ref()?.limits.as_ref()?.get(resource)?.0)
}

/// The limit of the pod as a whole, or else those of the containers that have one, together.
fn pod_limit(pod: &Pod, resource: &str) -> Option<u64> {
    if let Some(limit) = spec::pod_limit(pod, resource) {
        return u64::try_from(limit.value()).ok();
    }
    containers(pod).filter_map(|container| limit(container, resource)).map(|(bytes, _)| bytes).reduce(|a, b| a + b)
}

/// What a container asks for; a limit alone is a request too. If it asks for another amount now, what its node has granted
/// counts: else a request that no node can fulfil would protect it.
fn request(pod: &Pod, container: &Container, resource: &str) -> u64 {
    let statuses = pod.status.iter().flat_map(|s| s.container_statuses.iter().chain(&s.init_container_statuses));
    let status = statuses.flatten().find(|status| status.name == container.name);
    let granted = status.and_then(|status| amount(&status.allocated_resources.as_ref()?.get(resource)?.0));
    let asked = || amount(&container.resources.as_ref()?.requests.as_ref()?.get(resource)?.0);
    granted.or_else(asked).or_else(|| limit(container, resource)).map_or(0, |(bytes, _)| bytes)
}

/// Whether a pod is over a limit of its own; the first that a kubelet would name.
fn over_limit(node: &Observation, seen: &PodUse) -> Option<Eviction> {
    let pod = &*seen.pod;
    let of_volume = over_size_limit(seen).map(|message| (EMPTY_DIR_LIMIT, message));
    let (signal, message) = of_volume.or_else(|| Some((POD_LIMIT, over_pod_limit(seen)?))).or_else(|| {
        let over = |container: &Container| {
            let used = seen.containers.get(&container.name)?.disk.bytes;
            let (bytes, text) = limit(container, "ephemeral-storage")?;
            let name = &container.name;
            (used > bytes).then(|| format!("Container {name} exceeded its local ephemeral storage limit \"{text}\". "))
        };
        Some((CONTAINER_LIMIT, containers(pod).find_map(over)?))
    })?;
    Some(Eviction { uid: seen.uid(), message, signal, disrupted: false, remedy: node.remedy(seen, Signal::Disk) })
}

fn over_size_limit(seen: &PodUse) -> Option<String> {
    empty_dirs(&seen.pod).find_map(|(name, dir)| {
        let (bytes, text) = dir.size_limit?;
        let used = seen.volumes.get(name)?.bytes;
        (used > bytes).then(|| format!("Usage of EmptyDir volume \"{name}\" exceeds the limit \"{text}\". "))
    })
}

fn over_pod_limit(seen: &PodUse) -> Option<String> {
    let total = pod_limit(&seen.pod, "ephemeral-storage").filter(|total| seen.used(Signal::Disk) > *total)?;
    let text = binary(total);
    Some(format!("Pod ephemeral local storage usage exceeds the total limit of containers {text}. "))
}

/// The pod that leaves first, when the node is `lacking` that much.
fn victim(signal: Signal, node: &Observation, threshold: u64, lacking: u64) -> Option<&PodUse> {
    let too_little = if node.is_in_site { threshold / GAIN_PARTS } else { 0 };
    let may_leave = |seen: &&PodUse| seen.priority() < CRITICAL_PRIORITY && node.gain(seen, signal) > too_little;
    let mut ranked: Vec<&PodUse> = node.pods.iter().filter(may_leave).collect();
    ranked.cold_sort_by_cached_key(|seen| {
        let requested: u64 = match spec::pod_request(&seen.pod, signal.resource()) {
            Some(whole) => u64::try_from(whole.value()).unwrap_or(0),
            None => containers(&seen.pod).map(|c| request(&seen.pod, c, signal.resource())).sum(),
        };
        let beyond = i128::from(seen.used(signal)) - i128::from(requested);
        (beyond <= 0, seen.priority(), -beyond, seen.uid())
    });
    if signal == Signal::Memory && !node.is_in_site {
        return ranked.first().copied();
    }
    // Claims and other programs share the resource, so evicting every Pod may not be enough.
    let mut freed = 0;
    let last = ranked.iter().position(|seen| {
        freed += node.gain(seen, signal);
        freed >= lacking
    })?;
    let mut spare = freed - lacking;
    let needed = ranked[..=last].iter().rev().filter(|seen| {
        let rest = spare.checked_sub(node.gain(seen, signal));
        spare = rest.unwrap_or(spare);
        rest.is_none()
    });
    needed.copied().collect::<Vec<_>>().pop()
}

fn shortage(signal: Signal, seen: &PodUse, threshold: u64, available: u64) -> String {
    let resource = signal.resource();
    let threshold = signal.quantity(threshold);
    let available = signal.quantity(available);
    let mut message =
        format!("The node was low on resource: {resource}. Threshold quantity: {threshold}, available: {available}. ");
    for container in containers(&seen.pod) {
        let used = seen.containers.get(&container.name).map_or(0, |used| used.of(signal));
        let requested = request(&seen.pod, container, resource);
        if used > requested {
            let name = &container.name;
            let used = signal.quantity(used);
            let requested = signal.quantity(requested);
            message.push_str(&format!(
                "Container {name} was using {used}, request is {requested}, has larger consumption of {resource}. "
            ));
        }
    }
    for (name, _) in empty_dirs(&seen.pod).filter(|(_, dir)| dir.in_memory == (signal == Signal::Memory)) {
        if let Some(used) = seen.volumes.get(name).map(|files| files.of(signal)).filter(|used| *used > 0) {
            message.push_str(&format!("EmptyDir volume \"{name}\" was using {}. ", signal.quantity(used)));
        }
    }
    message
}

/// Bytes as a kubelet writes them.
pub(crate) fn binary(bytes: u64) -> String {
    Quantity::from_bytes(i64::try_from(bytes).unwrap_or(i64::MAX)).to_canonical()
}

impl fmt::Display for Pressure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.memory, self.disk) {
            (false, false) => "none",
            (true, false) => "memory",
            (false, true) => "disk",
            (true, true) => "memory and disk",
        })
    }
}

#[cfg(test)]
mod tests;
