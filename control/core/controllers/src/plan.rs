//! Input and output of a controller's decision.

use crate::cache::{Cache, Seen};
use crate::config::Config;
use crate::controllers::{Memories, Memory, NodeGroupMemory, Tally};
use crate::events::Note;
use crate::io::{Disruption, Propagation, Write};
use crate::metrics::{Metrics, Question};
use crate::queue::{History, Job, Queue};
use crate::scheduler::Scheduler;
use crate::views::{Node, SnapshotContent, Viewed};
use dhow_api::kinds::Kinds;
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use dhow_types::{Rng, Time, Uid, is_within_share};
use std::sync::Arc;

/// How long the first status of a generation waits after the writes that follow from its spec: about as long as a pod takes to
/// be ready.
const FIRST_STATUS_MS: u64 = 10;

/// One row of the table of controllers.
pub(crate) struct Controller {
    /// As Kubernetes names it; the `by` of its writes and the source of its events.
    pub(crate) name: &'static str,
    /// Returns the keys that a change may matter to.
    pub(crate) wakes: fn(&Cache, &Seen, &mut dyn FnMut(Key)),
    /// Compares what is with what should be.
    pub(crate) reconcile: fn(&Ctx<'_>, &Key) -> Plan,
}

/// The input of a decision.
pub(crate) struct Ctx<'a> {
    pub(crate) cache: &'a Cache,
    pub(crate) config: &'a Config,
    pub(crate) now: Time,
    pub(crate) history: History,
    pub(crate) metrics: &'a Metrics,
    pub(crate) memories: &'a Memories,
    pub(crate) node_groups: &'a NodeGroupMemory,
    /// The last tally, if the key is a quota's.
    pub(crate) tally: Option<&'a Tally>,
    /// For decisions that depend on where pods would go.
    pub(crate) scheduler: &'a Scheduler,
    pub(crate) queue: &'a Queue,
    pub(crate) job: &'a Job,
}

impl Ctx<'_> {
    /// Returns the delay that keeps `interval_ms` between two writes of this key; `None` if a write
    /// may go out now.
    pub(crate) fn hold_ms(&self, interval_ms: u64) -> Option<u64> {
        let passed = self.now.ms_since(self.history.last_write?);
        (passed < interval_ms).then(|| interval_ms - passed)
    }

    /// When a node counts as lost if nothing more is heard of it.
    pub(crate) fn lost_at(&self, node: &Node) -> Time {
        let heard = self.cache.heartbeat(&node.object.key.name).unwrap_or(self.now);
        heard + self.grace_ms(node)
    }

    /// Returns a node's grace period. A site never shortens it, because earlier agents ignore its heartbeat interval.
    fn grace_ms(&self, node: &Node) -> u64 {
        let of_site = self.cache.profile_of(node).map_or(0, |profile| profile.grace_ms());
        self.config.node_grace_s.saturating_mul(1000).max(of_site)
    }

    /// Whether a node has been silent for its whole grace period.
    pub(crate) fn is_lost(&self, node: &Node) -> bool {
        self.lost_at(node) <= self.now
    }

    /// Whether a node has been heard of lately: one that is well is so several times within its grace period.
    pub(crate) fn has_recent_heartbeat(&self, node: &Node) -> bool {
        self.lost_at(node).ms_since(self.now) > self.grace_ms(node) / 2
    }

    /// Whether this key's namespace is within its share of the `keys_max` keys for which this controller may have writes
    /// under way.
    pub(crate) fn may_start(&self, keys_max: usize) -> bool {
        // A VolumeSnapshotContent has no namespace, but does the work of one.
        let owner = |key: &Key| {
            let content = (*key.resource == *SnapshotContent::RESOURCE).then(|| self.cache.get::<SnapshotContent>(key));
            content.flatten().map_or(key, |content| &content.snapshot).namespace.clone()
        };
        let (controller, key) = self.job;
        let own = owner(key);
        let busy = self.queue.busy_keys(*controller).map(owner).collect::<Vec<_>>();
        is_within_share(busy.iter().filter(|other| **other == own).count(), keys_max.saturating_sub(busy.len()))
    }
}

/// A decision: writes that do not depend on each other's results, and when to look again.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) writes: Vec<Planned>,
    pub(crate) notes: Vec<Note>,
    /// Measurements that the next decision needs. The key is looked at again when one has come.
    pub(crate) questions: Vec<Question>,
    /// Replaces what an autoscaler remembers.
    pub(crate) memory: Option<Memory>,
    /// Replaces what is remembered of node groups.
    pub(crate) node_groups: Option<NodeGroupMemory>,
    /// Replaces the tally of a quota.
    pub(crate) tally: Option<Tally>,
    pub(crate) again_in_ms: Option<u64>,
    /// About how many microseconds the decision took. An estimate from what was looked at: a measured time would make
    /// the decisions depend on the machine.
    pub(crate) cost_us: u64,
}

/// Estimates the microseconds that parsing an object takes, for [`Plan::cost_us`].
pub(crate) fn parse_cost_us(object: &Object) -> u64 {
    object.json().len() as u64 / 100
}

/// A write with what to say about it.
#[derive(Debug)]
pub(crate) struct Planned {
    pub(crate) write: Write,
    /// Recorded when the write succeeds.
    pub(crate) done: Option<Note>,
    /// Recorded when the write is refused: the reason of the fault is appended to the message.
    pub(crate) refused: Option<Note>,
}

impl From<Write> for Planned {
    fn from(write: Write) -> Self {
        Self { write, done: None, refused: None }
    }
}

impl Plan {
    /// Asks for a write.
    pub(crate) fn write(&mut self, write: Write) {
        self.writes.push(write.into());
    }

    /// Asks for a write and a note when it has been made.
    pub(crate) fn write_noted(&mut self, write: Write, done: Note) {
        self.writes.push(Planned { write, done: Some(done), refused: None });
    }

    /// Whether a write would follow the last one of this key sooner than `interval_ms`. The key is then looked at again when
    /// it may go out.
    pub(crate) fn defers(&mut self, ctx: &Ctx<'_>, interval_ms: u64) -> bool {
        let wait_ms = ctx.hold_ms(interval_ms);
        wait_ms.into_iter().for_each(|ms| self.again_in(ms));
        wait_ms.is_some()
    }

    /// Whether a status waits, for the time between two or, if it is the first of a generation, until what this decision or the
    /// last one has set in motion shows. A first status told at once would go before the pods, and be out of date by then.
    pub(crate) fn defers_status(&mut self, ctx: &Ctx<'_>, is_first: bool, interval_ms: u64) -> bool {
        if is_first && !self.writes.is_empty() {
            self.again_in(FIRST_STATUS_MS);
            return true;
        }
        self.defers(ctx, if is_first { FIRST_STATUS_MS } else { interval_ms })
    }

    /// Asks to be run again after `ms`, or earlier if that was asked already.
    pub(crate) fn again_in(&mut self, ms: u64) {
        self.again_in_ms = Some(self.again_in_ms.map_or(ms, |asked| asked.min(ms)));
    }
}

/// The write that gives an object the status of `tree`.
pub(crate) fn status_of(object: &Object, mut tree: Tree) -> Write {
    let mut whole = object.without(&["status"]);
    whole["status"] = tree["status"].take();
    Write::UpdateStatus { tree: whole }
}

/// The deletion of an object in this life of it.
pub(crate) fn delete(object: &Object, propagation: Propagation) -> Write {
    delete_within(object, propagation, None)
}

/// The deletion of an object with a grace period of our choice.
pub(crate) fn delete_within(object: &Object, propagation: Propagation, grace_s: Option<i64>) -> Write {
    Write::Delete {
        resource: Arc::clone(&object.key.resource),
        namespace: Arc::clone(&object.key.namespace),
        name: Arc::clone(&object.key.name),
        uid: Uid::new(object.index.uid.as_str()),
        grace_s,
        propagation,
        disruption: None,
    }
}

/// The deletion of a pod that could have gone on, and why.
pub(crate) fn disrupt(pod: &Object, grace_s: Option<i64>, reason: &'static str, message: impl Into<String>) -> Write {
    let mut write = delete_within(pod, Propagation::Background, grace_s);
    if let Write::Delete { disruption, .. } = &mut write {
        *disruption = Some(Disruption { reason, message: message.into() });
    }
    write
}

/// The key that a write will change.
pub(crate) fn target(kinds: &Kinds, write: &Write) -> Option<Key> {
    let named = |tree: &Tree, name: Arc<str>| {
        let kind = kinds.by_kind(dhow_api::meta::api_version(tree), dhow_api::meta::kind(tree))?;
        Some(Key::new(kind.stored().resource(), dhow_api::meta::namespace(tree), name))
    };
    let of_tree = |tree: &Tree| named(tree, dhow_api::meta::name(tree).into());
    match write {
        Write::Create { tree }
        | Write::Update { tree }
        | Write::UpdateStatus { tree }
        | Write::SignToken { tree }
        | Write::Resize { tree }
        | Write::ApproveCertificate { tree }
        | Write::SignCertificate { tree }
        | Write::Finalize { tree }
        | Write::Event { tree } => of_tree(tree),
        Write::CreateLike { series, name } => named(&series.tree, Arc::clone(name)),
        Write::AfterTransfer { then, .. } => target(kinds, then),
        Write::OrderCertificate { order } => Some(order.key()),
        Write::Delete { resource, namespace, name, .. }
        | Write::Remove { resource, namespace, name, .. }
        | Write::Scale { resource, namespace, name, .. } => {
            Some(Key::new(Arc::clone(resource), Arc::clone(namespace), Arc::clone(name)))
        }
        Write::Bind { namespace, pod, .. } | Write::Evict { namespace, pod, .. } => {
            Some(Key::new(crate::views::resource::PODS, Arc::clone(namespace), Arc::clone(pod)))
        }
    }
}

/// Names follow from what was seen: deciding twice on the same sight makes the same names, so that an attempt whose
/// result was lost does not make a second set of objects.
pub(crate) fn names_from(sight: impl Iterator<Item = u8>) -> Rng {
    let mut seed: u64 = 0xcbf2_9ce4_8422_2325;
    for byte in sight {
        seed = (seed ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
    Rng::new(seed)
}

/// The object without one of its finalizers.
pub(crate) fn without_finalizer(object: &Object, finalizer: &str) -> Tree {
    let mut tree = object.tree();
    let mut kept = meta::list(&tree, "metadata.finalizers").to_vec();
    kept.retain(|entry| entry != finalizer);
    meta::set_or_remove(&mut tree, "metadata.finalizers", (!kept.is_empty()).then_some(kept));
    tree
}
