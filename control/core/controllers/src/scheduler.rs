//! The scheduler: selects a node for each Pod.
//!
//! It keeps its own incrementally updated account of the nodes, so the cost of placing a Pod does not grow with the
//! number of running Pods. A decision is assumed immediately, so that the next one takes it into account; the binding
//! follows.
//!
//! Pods wait in `pending`. `choose` selects the best node using `filter` and `score`, which have one file per rule.
//! `bind` writes the binding, `preemption` makes room, and `report` explains why a Pod is unschedulable.

mod account;
mod bind;
mod choose;
mod copies;
mod explain;
pub(crate) mod external_stores;
mod filter;
mod groups;
mod line;
mod needs;
mod pending;
mod placement;
mod pod_topology;
mod preemption;
mod regions;
mod report;
mod score;
mod simulation;
mod volumes;

pub use explain::{EXPLAINED_BY, Explanation, NodeVerdict, explain};
pub(crate) use placement::{Fit, Placement};
pub(crate) use simulation::{Placed, Row, Simulation};

use crate::cache::{Cache, Seen, Side};
use crate::config::Config;
use crate::events::Note;
use crate::io::Write;
use crate::views::{Node, Pod, Volume, resource};
use account::Account;
use choose::FitError;
use dhow_state::Key;
use dhow_types::{Rng, Time};
use line::Line;
use needs::Needs;
use pending::{RETRY_MS, Waiting};
use pod_topology::{Assumed, ClusterView, TopologyCache};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use volumes::Binding;

/// As Kubernetes names it.
pub(crate) const NAME: &str = "default-scheduler";
/// Pods that one round places. Their bindings fill a group commit; in between, changes are taken in.
const BATCH_MAX: usize = 512;

/// One try to place a pod, or to say why it cannot be placed.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pod: Arc<Pod>,
    act: Act,
}

#[derive(Clone, Debug)]
enum Act {
    /// Bind it to this node.
    Bind(String),
    /// Bind one of its claims, by a change of this object.
    BindVolume(Key),
    Tell,
}

/// The decisions of a round.
#[derive(Debug, Default)]
pub(crate) struct Decided {
    pub(crate) writes: Vec<(Attempt, Write)>,
    pub(crate) notes: Vec<Note>,
}

/// The scheduler.
#[derive(Debug)]
pub(crate) struct Scheduler {
    account: Account,
    waiting: BTreeMap<Key, Waiting>,
    line: Line,
    /// Pods that are put off, by the time when they are tried again.
    due: BTreeSet<(Time, Key)>,
    /// Those of them that were put off after the last change that may help.
    stuck: BTreeSet<Key>,
    /// Pods whose binding is on its way, and where to.
    assumed: Assumed,
    /// Pods that wait for others to leave a node, and which. Pods of lower priority do not get that room.
    nominated: Assumed,
    /// A pod waits for others to come near some node.
    waits_for_pods: bool,
    /// Those of them whose claims have to be bound before.
    binding: Binding,
    /// A claim or a volume changed since they were looked at.
    volumes_changed: bool,
    /// Something changed that may help pods that fitted nowhere.
    eased: bool,
    /// Pods that do not choose themselves fill few nodes.
    packs: bool,
    /// What pods see near the nodes, by template.
    known: TopologyCache,
    /// The place of the node that is looked at next, where not all are.
    next: usize,
    /// The UID of the Pod that is being placed. It outlasts a round only if that panics.
    pub(crate) deciding: Option<String>,
    /// The UIDs of Pods that caused a panic. They stay pending.
    skipped: BTreeSet<String>,
    rng: Rng,
    now: Time,
}

/// What a round has found out about pods with the same needs.
struct Hopeless {
    why: FitError,
    /// Up to this priority it does not help to evict others.
    helpless: Option<i64>,
}

impl Scheduler {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            account: Account::default(),
            waiting: BTreeMap::new(),
            line: Line::default(),
            due: BTreeSet::new(),
            stuck: BTreeSet::new(),
            assumed: BTreeMap::new(),
            nominated: BTreeMap::new(),
            waits_for_pods: false,
            binding: Binding::default(),
            volumes_changed: false,
            eased: false,
            packs: config.packs,
            known: TopologyCache::default(),
            next: 0,
            deciding: None,
            skipped: BTreeSet::new(),
            rng: Rng::new(config.seed),
            now: Time::default(),
        }
    }

    /// Returns a new scheduler that skips the Pods which have made this one or its predecessors panic.
    pub(crate) fn restart(self, config: &Config) -> Self {
        Self { skipped: self.skipped.into_iter().chain(self.deciding).collect(), ..Self::new(config) }
    }

    /// What surrounds a new pod.
    fn world<'a>(&'a self, cache: &'a Cache) -> ClusterView<'a> {
        ClusterView { cache, account: &self.account, assumed: &self.assumed, nominated: &self.nominated }
    }

    /// Takes a change into the account.
    pub(crate) fn observe(&mut self, now: Time, seen: &Seen) {
        self.now = now;
        if seen.is(resource::NODES) {
            let node = |side: &Option<Side>| side.as_ref().and_then(Side::get::<Node>).cloned();
            if self.account.set_node(&seen.key.name, node(&seen.new)) {
                self.known.clear_nodes();
                self.eased |= seen.new.is_some();
            }
            return;
        }
        if seen.is(resource::NAMESPACES) {
            self.known.clear();
        }
        if seen.is(groups::GROUPS) {
            let spec = |side: &Option<Side>| side.as_ref().map(|side| side.object.part("spec"));
            self.eased |= spec(&seen.old) != spec(&seen.new);
        }
        if [resource::CLAIMS, resource::VOLUMES, resource::CLASSES].iter().any(|resource| seen.is(resource)) {
            self.observe_storage(seen);
            return;
        }
        if !seen.is(resource::PODS) {
            return;
        }
        let (old, new) = seen.views::<Pod>();
        let was = old.filter(|pod| holds_place(pod));
        let is = new.filter(|pod| holds_place(pod));
        match (was, is) {
            (Some(old), Some(new)) if is_like(old, new) && old.node == new.node => {}
            (None, Some(new)) if self.has_assumed(new) => {
                // It is counted already.
                self.binding.end(&mut self.account, &seen.key);
                self.assumed.remove(&seen.key);
                self.eased |= std::mem::take(&mut self.waits_for_pods);
            }
            (None, None) => {}
            _ => {
                // What was assumed of it goes first: an account has one entry for each pod with rules about others.
                self.forget_assumed(&seen.key);
                self.move_pod(was, is);
            }
        }
        // A changed spec, such as one more toleration, may let it fit.
        self.eased |= new.is_some_and(|pod| pod.has_stale_verdict);
        self.queue(now, &seen.key, new.cloned());
    }

    /// A pod has come to a node, left it, or changed there.
    fn move_pod(&mut self, old: Option<&Arc<Pod>>, new: Option<&Arc<Pod>>) {
        self.known.clear();
        if let Some((old, node)) = old.and_then(|pod| Some((pod, pod.node.as_ref()?))) {
            self.account.remove(node.as_str(), old);
            self.eased |= new.is_none_or(|new| new.requests != old.requests);
        }
        if let Some((new, node)) = new.and_then(|pod| Some((pod, pod.node.as_ref()?))) {
            self.account.add(node.as_str(), new);
            self.eased |= std::mem::take(&mut self.waits_for_pods);
        }
    }

    /// Whether a pod has the node that we chose for it.
    fn has_assumed(&self, pod: &Pod) -> bool {
        let chosen = self.assumed.get(&pod.object.key);
        chosen.is_some_and(|(node, assumed)| {
            pod.node.as_ref().is_some_and(|bound| bound.as_str() == node) && is_like(assumed, pod)
        })
    }

    fn observe_storage(&mut self, seen: &Seen) {
        (self.eased, self.volumes_changed) = (true, true);
        if seen.is(resource::VOLUMES) && seen.new.is_some() {
            self.binding.volume_created(&mut self.account, &seen.key.name);
        }
        for (side, sign) in [(&seen.old, -1), (&seen.new, 1)] {
            if let Some(volume) = side.as_ref().and_then(Side::get::<Volume>) {
                volume.holders().for_each(|node| self.account.add_volume(node, sign * volume.offered.bytes));
            }
        }
    }

    /// Returns the number of entries of each map.
    pub(crate) fn sizes(&self) -> [(&'static str, usize); 8] {
        [
            ("scheduler's nodes", self.account.len()),
            ("waiting pods", self.waiting.len()),
            ("queued pods", self.line.len()),
            ("pods in backoff", self.due.len()),
            ("stuck pods", self.stuck.len()),
            ("assumed pods", self.assumed.len()),
            ("nominated pods", self.nominated.len()),
            ("pods whose claims are bound", self.binding.len()),
        ]
    }

    /// Names what is not as in a scheduler that has seen the same objects and decided nothing.
    pub(crate) fn drifted(&self, cache: &Cache, mut anew: Self) -> Vec<&'static str> {
        for (key, (node, pod)) in &self.assumed {
            anew.leave(key);
            anew.account.add(node, pod);
        }
        self.binding.promises().for_each(|(node, bytes)| anew.account.add_volume(node, bytes));
        let figures = self.account.figures().into_iter().zip(anew.account.figures());
        let figures = figures.filter(|(is, should_be)| is != should_be).map(|((name, _), _)| name);
        let waiting = (!self.waiting.keys().eq(anew.waiting.keys())).then_some("waiting pods");
        let known = (!self.known.holds(self.world(cache))).then_some("pods near the nodes");
        figures.chain(waiting).chain(known).collect()
    }

    /// When there is something to do.
    pub(crate) fn next(&self) -> Option<Time> {
        let to_look = self.volumes_changed && self.binding.len() > 0;
        if !self.line.is_empty() || (self.eased && !self.stuck.is_empty()) || to_look {
            return Some(self.now);
        }
        self.due.first().map(|(at, _)| *at).into_iter().chain(self.binding.next()).min()
    }

    /// Whether a node is to this pod what it is to any other with the same needs. What is near a node differs from pod to
    /// pod.
    fn is_plain(&self, pod: &Pod) -> bool {
        pod.neighbours.is_none() && !self.account.has_rules_about(pod)
    }

    /// Places pods of the line, as many as may be written.
    pub(crate) fn schedule(&mut self, now: Time, cache: &Cache, room: usize) -> Decided {
        self.now = now;
        self.requeue(now);
        let mut decided = Decided::default();
        self.bind_ready(now, cache, &mut decided);
        // Pods of one template that fitted nowhere a moment ago fit nowhere now: the nodes only got fuller since.
        let mut hopeless: BTreeMap<Needs, Hopeless> = BTreeMap::new();
        for _ in 0..room.min(BATCH_MAX) {
            let Some(key) = self.line.pop() else { break };
            let Some(pod) = cache.get::<Pod>(&key).filter(|pod| !self.skipped.contains(pod.uid())).cloned() else {
                self.leave(&key);
                continue;
            };
            self.deciding = Some(pod.uid().to_owned());
            if let Some(group) = groups::of(cache, &pod)
                && self.placed_of(cache, &pod, &group) < group.min
            {
                self.place_group(cache, &pod, &group, &mut decided);
                continue;
            }
            let mut needs = Needs::of(&pod);
            let is_plain = self.is_plain(&pod);
            let mut is_helpless = false;
            let volumes = self.volumes(cache, &pod);
            let has_volumes = volumes.is_ok();
            let placed = match volumes {
                Ok(volumes) => {
                    needs.volumes = volumes;
                    let known = hopeless.get(&needs).filter(|_| is_plain && !self.nominated.contains_key(&key));
                    is_helpless = known.is_some_and(|known| Some(pod.priority) <= known.helpless);
                    known.map_or_else(|| self.place(cache, &needs, &pod), |known| Err(known.why.clone()))
                }
                Err(misfit) => Err(misfit),
            };
            match placed {
                Ok(place) => self.assume(cache, &pod, place, &mut decided),
                Err(why) => {
                    let attempts = self.back_off(now, &key, RETRY_MS);
                    self.waits_for_pods |= pod.neighbours.is_some();
                    let may_help = has_volumes && !is_helpless;
                    let room = may_help.then(|| self.make_room(cache, &needs, &pod, &mut decided)).flatten();
                    if room.is_none() {
                        self.leave_room(cache, std::slice::from_ref(&pod));
                    }
                    let words = self.describe_fit_error(cache, &pod, &why, room.as_deref());
                    self.report(&pod, &words, attempts, &mut decided);
                    // If its claims or its neighbours are in the way, that says nothing of other pods.
                    if is_plain && has_volumes {
                        let before = hopeless.get(&needs).and_then(|known| known.helpless);
                        // Nor does it that no more pods have to go for one that waits for some to end.
                        let finds_none = room.is_none() && pod.preempts && pod.nominated.is_none();
                        let helpless = before.max(finds_none.then_some(pod.priority));
                        hopeless.insert(needs, Hopeless { why, helpless });
                    }
                }
            }
        }
        self.deciding = None;
        decided
    }
}

/// Whether two states of a pod are the same to the pods around it.
fn is_like(old: &Pod, new: &Pod) -> bool {
    old.uid() == new.uid()
        && old.requests == new.requests
        && old.priority == new.priority
        && old.controller == new.controller
        && old.deleting() == new.deleting()
        && old.object.index.labels == new.object.index.labels
}

/// A pod that takes room on its node.
pub(crate) fn holds_place(pod: &Pod) -> bool {
    pod.node.is_some() && !pod.phase.is_terminal()
}
