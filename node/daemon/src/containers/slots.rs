//! Counts the memory mappings of containers, and refuses a start before the process runs out of them.
//! [`dhow_agent::capacity`] defines the slots. Some programs need more mappings than a slot stands for, so the
//! process's actual mappings are checked too.
//!
//! File descriptors are not slots. Their pool is divided among namespaces, so that a node with too many Pods, as after a
//! restart with a lower limit, refuses those of the namespace that has the most.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::iter;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use dhow_agent::StartFault;
use dhow_agent::capacity::{MAPPINGS_PER_SLOT, PodCapacity, SlotUse};
use dhow_image::Image;
use dhow_runtime_contract::ContainerSpec;
use dhow_switch::descriptors;
use dhow_tasks::Share;
use dhow_types::Uid;
use parking_lot::Mutex;

use crate::accounting::set_up_memory::Reserved;

/// Mappings that no container may take: they are for threads, the allocator, HTTP instances and `exec`.
const RESERVED_MAPPINGS: u64 = 1_000;
/// The mappings that a slot is assumed to take until they are counted again.
const MAPPINGS_ASSUMED: u64 = 2 * MAPPINGS_PER_SLOT;
/// The time for which a count that left no room is not repeated. Counting takes tens of milliseconds on a full node.
const FULL_FOR: Duration = Duration::from_secs(5);
/// A loaded program keeps its compiled code open: twice if it is both a handler and a command, or has quick code.
const DESCRIPTORS_PER_PROGRAM: usize = 2;

/// The slots of the node.
pub(crate) struct Slots {
    pub(crate) capacity: PodCapacity,
    max_map_count: u64,
    count_mappings: fn() -> u64,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    used: SlotUse,
    /// Slots that may be taken before the mappings are counted again.
    unchecked: u64,
    full_since: Option<Instant>,
    /// The number of leases for each program's digest.
    programs: BTreeMap<String, usize>,
    /// The descriptors of each loaded program, by its digest. The namespace that has loaded it pays.
    code: BTreeMap<String, Weak<Share>>,
    /// The started containers of each Pod, and the commands among them.
    pods: BTreeMap<Uid, (u32, u32)>,
}

/// The slots of one attempt of a container, which are free again when it is dropped.
pub(crate) struct Lease {
    slots: Arc<Slots>,
    image: Arc<Image>,
    /// Slots that it shares with no other container.
    own: u32,
    /// The descriptors of its programs.
    code: Vec<Arc<Share>>,
    /// Its Pod and whether it is a command, once it starts.
    started: Option<(Uid, bool)>,
    /// The memory of its environment.
    pub(crate) environment: Reserved,
    /// The programs of its probes and hooks, which stay loaded between their runs.
    pub(crate) helpers: Vec<dhow_engine::Program>,
}

pub(super) fn digests(image: &Image) -> impl Iterator<Item = &String> {
    iter::once(image).chain(&image.others).map(|image| &image.digest)
}

/// Refuses a container whose mounts stay open, if they would leave its namespace too few descriptors to work with.
pub(super) fn check_mounts<'a>(
    namespace: &str,
    specs: impl IntoIterator<Item = &'a ContainerSpec>,
) -> Result<(), StartFault> {
    let mounts = specs.into_iter().flat_map(|spec| &spec.mounts).filter(|mount| mount.volume.is_some()).count();
    if mounts == 0 || descriptors::has_room_to_keep(namespace, mounts) {
        return Ok(());
    }
    let why = descriptors::refusal(namespace);
    Err(StartFault::Create(format!("the node cannot keep the container's mounts open: {why}")))
}

/// Counts the mappings of this process; 0 without `/proc`.
fn count_mappings() -> u64 {
    let lines = |file| BufReader::with_capacity(64 << 10, file).split(b'\n').map_while(Result::ok).count() as u64;
    std::fs::File::open("/proc/self/maps").map_or(0, lines)
}

impl Slots {
    pub(crate) fn new(capacity: PodCapacity, max_map_count: u64) -> Self {
        Self { capacity, max_map_count, count_mappings, inner: Mutex::default() }
    }

    pub(crate) fn used(&self) -> SlotUse {
        self.inner.lock().used
    }

    /// Takes a slot for each program of an image that no other container uses.
    pub(crate) fn lease(self: &Arc<Self>, image: Arc<Image>) -> Result<Lease, StartFault> {
        let mut inner = self.inner.lock();
        let new = digests(&image).filter(|digest| !inner.programs.contains_key(*digest)).count();
        self.check(&mut inner, new as u64)?;
        let before = inner.programs.len();
        digests(&image).for_each(|digest| *inner.programs.entry(digest.clone()).or_default() += 1);
        inner.used.slots += (inner.programs.len() - before) as u64;
        Ok(Lease {
            slots: self.clone(),
            image,
            own: 0,
            code: Vec::new(),
            started: None,
            environment: Reserved::default(),
            helpers: Vec::new(),
        })
    }

    fn check(&self, inner: &mut Inner, wanted: u64) -> Result<(), StartFault> {
        let has_slots = inner.used.slots + wanted <= self.capacity.slots;
        if has_slots && inner.unchecked < wanted && inner.full_since.is_none_or(|since| since.elapsed() >= FULL_FOR) {
            let free = self.max_map_count.saturating_sub(RESERVED_MAPPINGS + (self.count_mappings)());
            inner.unchecked = free / MAPPINGS_ASSUMED;
            inner.full_since = (inner.unchecked < wanted).then(Instant::now);
        }
        if has_slots && inner.unchecked >= wanted {
            inner.unchecked -= wanted;
            return Ok(());
        }
        if dhow_engine::AddressSpace::of_process().commands_max().is_some_and(|max| inner.used.slots + wanted > max) {
            return Err(StartFault::Create(format!(
                "the node has no address space left beside its {} commands and different programs; run the Pod on \
                 another node",
                inner.used.slots
            )));
        }
        Err(StartFault::Create(format!(
            "the node has no memory mappings left beside its {} commands and different programs; raise its \
             `vm.max_map_count` and restart its agent, or run the Pod on another node",
            inner.used.slots
        )))
    }
}

impl Lease {
    /// Takes a slot for this container alone.
    pub(crate) fn take_own(&mut self) -> Result<(), StartFault> {
        let mut inner = self.slots.inner.lock();
        self.slots.check(&mut inner, 1)?;
        inner.used.slots += 1;
        self.own += 1;
        Ok(())
    }

    /// Takes the descriptors of a program that is about to be loaded, unless another container has it loaded.
    pub(crate) fn hold_code(&mut self, namespace: &str, digest: &str) -> Result<(), StartFault> {
        let code = &mut self.slots.inner.lock().code;
        if let Some(share) = code.get(digest).and_then(Weak::upgrade) {
            self.code.push(share);
            return Ok(());
        }
        let Some(share) = descriptors::take(namespace, DESCRIPTORS_PER_PROGRAM).map(Arc::new) else {
            let why = descriptors::refusal(namespace);
            return Err(StartFault::Create(format!("the node cannot load another program: {why}")));
        };
        code.retain(|_, share| share.strong_count() > 0);
        code.insert(digest.to_owned(), Arc::downgrade(&share));
        self.code.push(share);
        Ok(())
    }

    /// Counts the container as started, with a slot if it is a command.
    pub(crate) fn start(&mut self, pod: &Uid, is_command: bool) -> Result<(), StartFault> {
        if is_command {
            self.take_own()?;
        }
        let Inner { used, pods, .. } = &mut *self.slots.inner.lock();
        let (containers, commands) = pods.entry(pod.clone()).or_default();
        used.pods += u64::from(*containers == 0);
        used.command_pods += u64::from(is_command && *commands == 0);
        *containers += 1;
        *commands += u32::from(is_command);
        self.started = Some((pod.clone(), is_command));
        Ok(())
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let Inner { used, programs, pods, .. } = &mut *self.slots.inner.lock();
        used.slots -= u64::from(self.own);
        for digest in digests(&self.image) {
            let Some(leases) = programs.get_mut(digest) else { continue };
            *leases -= 1;
            if *leases == 0 {
                programs.remove(digest);
                used.slots -= 1;
            }
        }
        let Some((pod, is_command)) = &self.started else { return };
        let Some((containers, commands)) = pods.get_mut(pod) else { return };
        *containers -= 1;
        *commands -= u32::from(*is_command);
        used.command_pods -= u64::from(*is_command && *commands == 0);
        if *containers == 0 {
            pods.remove(pod);
            used.pods -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    fn start_in(slots: &Arc<Slots>, pod: &str, digest: &str, is_command: bool) -> Result<Lease, StartFault> {
        let image = Image {
            reference: String::new(),
            digest: digest.to_owned(),
            manifest: String::new(),
            path: Default::default(),
            files: None,
            size: 0,
            already_present: true,
            defaults: Default::default(),
            others: Vec::new(),
            commands: Default::default(),
            layers: Vec::new(),
        };
        let mut lease = slots.lease(Arc::new(image))?;
        lease.start(&Uid::new(pod), is_command).map(|()| lease)
    }

    #[test]
    fn a_process_that_is_short_of_mappings_starts_no_command_in_a_free_slot() {
        assert!(count_mappings() > 0);
        static USED: AtomicU64 = AtomicU64::new(100);
        let slots = Slots::new(PodCapacity::new(65_530, 1 << 30), RESERVED_MAPPINGS + 100 + 2 * MAPPINGS_ASSUMED);
        let slots = Arc::new(Slots { count_mappings: || USED.load(Ordering::Relaxed), ..slots });
        let _first = start_in(&slots, "a", "tool", true).unwrap();
        USED.fetch_add(MAPPINGS_ASSUMED + 1, Ordering::Relaxed);
        assert!(matches!(start_in(&slots, "b", "tool", true), Err(StartFault::Create(_))));
        assert!(start_in(&slots, "b", "tool", false).is_ok());
    }

    #[test]
    fn replicas_share_the_descriptors_of_their_program() {
        let slots = Arc::new(Slots::new(PodCapacity::new(65_530, 1 << 30), 65_530));
        let load = |digest: &str| {
            let mut lease = start_in(&slots, "a", digest, false).unwrap();
            lease.hold_code("team", digest).unwrap();
            lease
        };
        let [first, second, other] = ["web", "web", "shop"].map(load);
        assert!(Arc::ptr_eq(&first.code[0], &second.code[0]) && !Arc::ptr_eq(&first.code[0], &other.code[0]));
        let share = Arc::downgrade(&first.code[0]);
        drop((first, second));
        assert_eq!(share.strong_count(), 0);
    }

    #[test]
    fn commands_and_different_programs_take_slots_until_none_is_left() {
        let slots = Arc::new(Slots::new(PodCapacity { pods: 100, command_pods: 2, slots: 4 }, 65_530));
        let start = |pod, digest, is_command| start_in(&slots, pod, digest, is_command);
        let first = [("a", "web", false), ("b", "web", false), ("b", "tool", true), ("b", "tool", true)];
        let leases = first.map(|(pod, digest, is_command)| start(pod, digest, is_command).unwrap());
        assert_eq!(slots.used(), SlotUse { slots: 4, pods: 2, command_pods: 1 });
        for (digest, is_command) in [("tool", true), ("shop", false)] {
            let refused = start("c", digest, is_command);
            assert!(matches!(refused, Err(StartFault::Create(why)) if why.contains("vm.max_map_count")));
        }
        assert!(start("c", "web", false).is_ok(), "another replica of a handler needs no slot");
        drop(leases);
        assert_eq!(slots.used(), SlotUse::default());
    }
}
