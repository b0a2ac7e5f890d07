//! Gang scheduling: the Pods of a group are scheduled together or not at all.
//!
//! A Pod names its group by one of the two coscheduling conventions: labels that define the group, or a label that
//! names a PodGroup object.

use super::choose::{Assignment, FitError};
use super::needs::Needs;
use super::pending::RETRY_MS;
use super::preemption::{PendingVictims, Victims, evict};
use super::{Decided, Scheduler, preemption, volumes};
use crate::cache::Cache;
use crate::views::Pod;
use dhow_api::meta;
use dhow_state::Key;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Labels that name the group, and how many of its pods have to start at a time.
const NAME: &str = "pod-group.scheduling.sigs.k8s.io/name";
const MIN: &str = "pod-group.scheduling.sigs.k8s.io/min-available";
/// The label with the name of a PodGroup.
const GROUP: &str = "scheduling.x-k8s.io/pod-group";
pub(super) const GROUPS: &str = "podgroups.scheduling.x-k8s.io";

/// The group of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Group {
    label: &'static str,
    name: String,
    /// The pods that have to start at a time.
    pub(super) min: usize,
}

/// The group that a pod belongs to. One without a number of pods is none.
pub(super) fn of(cache: &Cache, pod: &Pod) -> Option<Group> {
    let size = |number: i64| usize::try_from(number).ok().filter(|min| *min > 1);
    if let Some(name) = pod.label(NAME) {
        let min = pod.label(MIN).and_then(|text| text.parse().ok()).and_then(size)?;
        return Some(Group { label: NAME, name: name.to_owned(), min });
    }
    let name = pod.label(GROUP)?;
    let object = cache.object(&Key::new(GROUPS, &*pod.object.key.namespace, name))?;
    let min = meta::int(&object.part("spec"), "minMember").and_then(size)?;
    Some(Group { label: GROUP, name: name.to_owned(), min })
}

/// The pods of a group that have not ended.
fn members<'a>(cache: &'a Cache, namespace: &str, group: &Group) -> Vec<&'a Arc<Pod>> {
    let label = (group.label.to_owned(), group.name.clone());
    cache.pods_labelled(namespace, &label).filter(|pod| pod.active()).collect()
}

/// A place that a pod of a group would have. It is counted as if the pod had it, so that the next ones do not get the same
/// room.
struct Seat {
    pod: Arc<Pod>,
    place: Assignment,
    /// The node that was being made free for it.
    nominated: Option<(String, Arc<Pod>)>,
}

impl Scheduler {
    /// Returns the number of pods of a group that have a node.
    pub(super) fn placed_of(&self, cache: &Cache, pod: &Pod, group: &Group) -> usize {
        let members = members(cache, &pod.object.key.namespace, group);
        members.into_iter().filter(|pod| self.is_placed(pod)).count()
    }

    fn is_placed(&self, pod: &Pod) -> bool {
        pod.node.is_some() || self.assumed.contains_key(&pod.object.key)
    }

    /// Places the pods of a group together, or none of them. Other pods have to go only if that is enough for the group.
    pub(super) fn place_group(&mut self, cache: &Cache, pod: &Pod, group: &Group, decided: &mut Decided) {
        let name = &group.name;
        let min = group.min;
        let members = members(cache, &pod.object.key.namespace, group);
        let placed = members.iter().filter(|pod| self.is_placed(pod)).count();
        let waits = |pod: &&Arc<Pod>| !self.is_placed(pod) && self.waiting.contains_key(&pod.object.key);
        let waiting: Vec<Arc<Pod>> = members.into_iter().filter(waits).cloned().collect();
        let all = placed + waiting.len();
        if all < min {
            let why = format!("pod group {name:?} needs {min} pods at a time, but has {all}");
            self.leave_room(cache, &waiting);
            self.put_group_off(&waiting, &why, decided);
            return;
        }
        let (mut seats, misfits) = self.seat(cache, &waiting);
        let fit = placed + seats.len();
        let rooms = self.make_seats(cache, &misfits, min.saturating_sub(fit), &mut seats);
        seats.iter_mut().for_each(|seat| self.clear_seat(seat));
        self.known.clear();
        if fit >= min {
            seats.into_iter().for_each(|Seat { pod, place, .. }| self.assume(cache, &pod, place, decided));
            // The group runs. If this pod is one too many, it is looked at alone.
            if let Some(waiting) = self.waiting.get(&pod.object.key) {
                self.line.insert(waiting.rank.clone());
            }
            return;
        }
        if rooms.is_empty() {
            self.leave_room(cache, &waiting);
        } else {
            rooms.iter().for_each(|(pod, room)| evict(pod, room, decided));
            let nodes = seats.into_iter().map(|Seat { pod, place, .. }| (pod.object.key.clone(), (place.node, pod)));
            self.nominated.extend(nodes);
        }
        let why = misfits.first().map_or("", |(_, misfit)| misfit.why.as_str());
        let why = format!("{why} pod group {name:?} needs {min} pods at a time, {fit} fit");
        self.put_group_off(&waiting, &why, decided);
    }

    /// Finds a place for each pod where there is one; also gives the pods without.
    fn seat(&mut self, cache: &Cache, pods: &[Arc<Pod>]) -> (Vec<Seat>, Vec<(Arc<Pod>, FitError)>) {
        let mut seats = Vec::new();
        let mut misfits = Vec::new();
        // The nodes only get fuller: what fitted nowhere once need not be tried again.
        let mut hopeless: BTreeMap<Needs, FitError> = BTreeMap::new();
        for pod in pods {
            let is_plain = self.is_plain(pod);
            let has_room = self.nominated.contains_key(&pod.object.key);
            let found = self.needs(cache, pod).and_then(|needs| {
                if let Some(known) = hopeless.get(&needs).filter(|_| is_plain && !has_room) {
                    return Err(known.clone());
                }
                let found = self.place(cache, &needs, pod);
                if let (Err(misfit), true) = (&found, is_plain) {
                    hopeless.insert(needs, misfit.clone());
                }
                found
            });
            match found {
                Ok(place) => seats.push(self.take_seat(cache, pod, place)),
                Err(misfit) => misfits.push((Arc::clone(pod), misfit)),
            }
        }
        (seats, misfits)
    }

    /// Finds places for so many further pods where others of lower priority have to go; none at all if there are fewer.
    fn make_seats(
        &mut self,
        cache: &Cache,
        misfits: &[(Arc<Pod>, FitError)],
        lacking: usize,
        seats: &mut Vec<Seat>,
    ) -> Vec<(Arc<Pod>, Victims)> {
        let mut rooms = Vec::new();
        let mut leaving = PendingVictims::new();
        let mut helpless = BTreeSet::new();
        if misfits.iter().any(|(pod, _)| preemption::is_under_way(self.world(cache), pod)) {
            return rooms;
        }
        for (at, (pod, _)) in misfits.iter().enumerate() {
            if rooms.len() == lacking || rooms.len() + misfits.len() - at < lacking {
                break;
            }
            let Ok(needs) = self.needs(cache, pod) else { continue };
            let case = (pod.priority, needs);
            if helpless.contains(&case) {
                continue;
            }
            let Some(room) = preemption::room(self.world(cache), &case.1, pod, &leaving) else {
                helpless.insert(case);
                continue;
            };
            let node = self.account.node(&room.node);
            let volumes = node.and_then(|node| volumes::choose(&case.1.volumes, node)).unwrap_or_default();
            seats.push(self.take_seat(cache, pod, Assignment { node: room.node.clone(), volumes }));
            leaving.extend(room.victims.iter().map(|victim| (victim.object.key.clone(), Arc::clone(victim))));
            rooms.push((Arc::clone(pod), room));
        }
        if rooms.len() < lacking { Vec::new() } else { rooms }
    }

    fn take_seat(&mut self, cache: &Cache, pod: &Arc<Pod>, place: Assignment) -> Seat {
        self.count_placed(cache, pod, &place.node);
        self.binding.reserve_volumes(&mut self.account, &place.node, &place.volumes);
        Seat { pod: Arc::clone(pod), nominated: self.nominated.remove(&pod.object.key), place }
    }

    fn clear_seat(&mut self, Seat { pod, place, nominated }: &mut Seat) {
        self.binding.unreserve_volumes(&mut self.account, &place.volumes);
        self.account.remove(&place.node, pod);
        self.assumed.remove(&pod.object.key);
        self.nominated.extend(nominated.take().map(|at| (pod.object.key.clone(), at)));
    }

    /// Lets the pods of a group wait, and says why.
    fn put_group_off(&mut self, pods: &[Arc<Pod>], why: &str, decided: &mut Decided) {
        for pod in pods {
            let attempts = self.back_off(self.now, &pod.object.key, RETRY_MS);
            self.waits_for_pods |= pod.neighbours.is_some();
            self.report(pod, why, attempts, decided);
        }
    }
}
