//! Shares the node's instance slots among namespaces, and those of a namespace among its HTTP containers.
//!
//! A request can last as long as its client wants, so containers with slow clients hold slots for minutes. Each
//! container therefore gets a few slots without competing, unless too many in its namespace are that busy; beyond
//! those, containers compete for at most three quarters of their namespace's share. The node's own requests have
//! reserved slots; otherwise a container whose clients hold all slots would fail its probes and be restarted.

use std::sync::Arc;
use std::time::Duration;

use dhow_tasks::{Share, Shares};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

/// Instances that a container may have without competing for them. With 512 slots, a namespace has room for the
/// first instances of eleven containers, whatever the others do.
const SURE: usize = 8;
/// Those of a container's requests that each program has for itself: all others of its container may be waiting for its
/// answers.
const REQUESTS_SURE: usize = 8;
/// Requests of the node itself that a program works on beside all others.
const NODE_REQUESTS: usize = 2;
/// Instances for requests of the node itself. Probes are short, so these serve many containers.
const NODE_INSTANCES: usize = 8;

/// All slots of the node.
#[derive(Clone)]
pub(crate) struct InstanceSlots {
    all: Shares,
    /// For what a container has beyond [`SURE`].
    contested: Shares,
    /// For instances that are kept from one request to the next: half of them all, so that containers which keep none, or
    /// have not been asked yet, always find a slot.
    warm: Shares,
    /// For requests of the node itself.
    node: Shares,
    /// Maximum time that a request waits before its handler starts.
    queue_max: Duration,
}

/// One container's way to them, which its programs share.
pub(crate) struct SlotClaims {
    slots: InstanceSlots,
    namespace: Arc<str>,
    sure: Arc<Semaphore>,
    /// For the requests that it works on, beyond the first ones of each program.
    requests: Arc<Semaphore>,
    /// How many each program has for itself.
    own_max: usize,
    /// For those of one program.
    own_requests: Semaphore,
    /// For those of the node to one program.
    node_requests: Semaphore,
}

/// A slot of an instance; free again when it is dropped.
pub(crate) struct InstanceSlot {
    _slot: Share,
    /// One of these two is set, except for a request of the node.
    _sure: Option<OwnedSemaphorePermit>,
    _contested: Option<Share>,
}

/// The origin of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requester {
    /// A client of the container.
    Client,
    /// Another component of the container's Spin application.
    Component,
    /// The node: a probe, or a hook.
    Node,
}

/// A request that waits for its handler to start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket {
    pub(crate) requester: Requester,
    /// All its waits end at this time.
    pub(crate) deadline: Instant,
}

impl InstanceSlots {
    pub(crate) fn new(instances_max: u32, queue_max: Duration) -> Self {
        let max = instances_max as usize;
        Self {
            all: Shares::new(max - NODE_INSTANCES),
            // With few slots, a quarter would not even cover the first instances of one more container.
            contested: Shares::new((max / 4 * 3).min(max - NODE_INSTANCES - 3 * SURE)),
            warm: Shares::new(max / 2),
            node: Shares::new(NODE_INSTANCES),
            queue_max,
        }
    }

    /// For a container that has no instance yet, and works on so many requests at a time.
    #[expect(clippy::disallowed_methods, reason = "these belong to one container")]
    pub(crate) fn claims(&self, namespace: &str, requests_max: u32) -> SlotClaims {
        let requests_max = requests_max as usize;
        let own_max = REQUESTS_SURE.min(requests_max);
        SlotClaims {
            slots: self.clone(),
            namespace: namespace.into(),
            sure: Arc::new(Semaphore::new(SURE)),
            requests: Arc::new(Semaphore::new(requests_max - own_max)),
            own_max,
            own_requests: Semaphore::new(own_max),
            node_requests: Semaphore::new(NODE_REQUESTS),
        }
    }
}

impl SlotClaims {
    /// For one more program of the container.
    #[expect(clippy::disallowed_methods, reason = "these belong to one program")]
    pub(crate) fn of_program(&self) -> Self {
        Self {
            slots: self.slots.clone(),
            namespace: self.namespace.clone(),
            sure: self.sure.clone(),
            requests: self.requests.clone(),
            own_max: self.own_max,
            own_requests: Semaphore::new(self.own_max),
            node_requests: Semaphore::new(NODE_REQUESTS),
        }
    }

    pub(crate) fn queue_max(&self) -> Duration {
        self.slots.queue_max
    }

    /// The ticket of a request that arrives now.
    pub(crate) fn ticket(&self, requester: Requester) -> Ticket {
        Ticket { requester, deadline: Instant::now() + self.slots.queue_max }
    }

    /// Waits until the program may work on one more request. `None` if the deadline passes first.
    pub(crate) async fn request(&self, Ticket { requester, deadline }: Ticket) -> Option<SemaphorePermit<'_>> {
        if requester == Requester::Component {
            // These have a limit of their own, because their callers may hold every permit here.
            #[expect(clippy::disallowed_methods, reason = "it has more permits than there can be requests")]
            static UNLIMITED: Semaphore = Semaphore::const_new(Semaphore::MAX_PERMITS);
            return UNLIMITED.try_acquire().ok();
        }
        // The sleep of a time limit is made only when there is something to wait for.
        if let Ok(request) = self.own_requests.try_acquire() {
            return Some(request);
        }
        let request = async {
            tokio::select! {
                biased;
                request = self.own_requests.acquire() => request,
                request = self.requests.acquire() => request,
                request = self.node_requests.acquire(), if requester == Requester::Node => request,
            }
        };
        timeout_at(deadline, request).await.ok()?.ok()
    }

    /// Waits for a slot. `None` if the deadline passes first.
    pub(crate) async fn take(&self, Ticket { requester, deadline }: Ticket) -> Option<InstanceSlot> {
        let client = async {
            let (sure, contested) = tokio::select! {
                biased;
                sure = self.sure.clone().acquire_owned() => (sure.ok(), None),
                contested = self.slots.contested.wait(&self.namespace) => (None, Some(contested)),
            };
            InstanceSlot { _slot: self.slots.all.wait(&self.namespace).await, _sure: sure, _contested: contested }
        };
        let node = async {
            InstanceSlot { _slot: self.slots.node.wait(&self.namespace).await, _sure: None, _contested: None }
        };
        let taken = async {
            tokio::select! {
                biased;
                slot = client => slot,
                slot = node, if requester == Requester::Node => slot,
            }
        };
        timeout_at(deadline, taken).await.ok()
    }

    /// Explains why [`Self::take`] found no slot.
    pub(crate) fn refusal(&self) -> String {
        let namespace = &self.namespace;
        let held = self.slots.all.held(&self.namespace);
        format!(
            "namespace `{namespace}` has {held} instances, and the node's instance limit leaves no more for this container"
        )
    }

    /// A slot among those that may be kept for a next request, if there is one.
    pub(crate) fn take_warm(&self) -> Option<Share> {
        self.slots.warm.take(&self.namespace)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::task::unconstrained;

    const REQUESTS_MAX: u32 = 128;
    const QUEUE_MAX: Duration = Duration::from_secs(10);

    #[tokio::test]
    async fn who_wants_a_few_gets_them_whatever_others_hold() {
        let slots = InstanceSlots::new(512, QUEUE_MAX);
        let greedy: Vec<SlotClaims> = (0..2).map(|_| slots.claims("a", REQUESTS_MAX)).collect();
        let take =
            |claims: &SlotClaims| unconstrained(claims.take(claims.ticket(Requester::Client))).now_or_never().flatten();
        let mut held: Vec<InstanceSlot> =
            greedy.iter().flat_map(|claims| std::iter::from_fn(|| take(claims))).collect();
        assert_eq!(held.len(), 288 + 2 * SURE, "the second one finds nothing but what it is sure of");
        let modest = slots.claims("a", REQUESTS_MAX);
        held.extend((0..SURE).map(|_| take(&modest).unwrap()));
        assert!(take(&modest).is_none());
        assert!(modest.take(modest.ticket(Requester::Node)).now_or_never().flatten().is_some(), "a probe finds a slot");
        held.truncate(1);
        assert!(take(&modest).is_some());
    }

    #[tokio::test]
    async fn many_containers_of_one_namespace_leave_slots_for_another() {
        for (instances_max, expected) in [(512, [378, 95]), (64, [42, 11])] {
            let slots = InstanceSlots::new(instances_max, QUEUE_MAX);
            let take_all = |namespace: &str, requester| {
                let containers = (0..100).map(|_| slots.claims(namespace, REQUESTS_MAX));
                let slots_of = |claims: SlotClaims| {
                    std::iter::from_fn(move || unconstrained(claims.take(claims.ticket(requester))).now_or_never()?)
                };
                containers.flat_map(slots_of).collect::<Vec<_>>()
            };
            let clients = ["a", "b"].map(|namespace| take_all(namespace, Requester::Client));
            assert_eq!(clients.each_ref().map(Vec::len), expected);
            let probes = ["a", "b"].map(|namespace| take_all(namespace, Requester::Node));
            assert_eq!(probes.each_ref().map(Vec::len), [6, 2]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_is_asked_while_others_of_its_container_wait_for_it() {
        for limit in [1, 8, 9, REQUESTS_MAX] {
            let callee = InstanceSlots::new(128, QUEUE_MAX).claims("a", limit);
            let caller = callee.of_program();
            let ask = |requester| unconstrained(caller.request(caller.ticket(requester))).now_or_never().flatten();
            let held: Vec<_> = std::iter::from_fn(|| ask(Requester::Client)).collect();
            assert_eq!(held.len(), limit as usize);
            assert!(callee.request(callee.ticket(Requester::Client)).now_or_never().flatten().is_some());
            assert!(ask(Requester::Node).is_some(), "a probe is answered");
            assert!(caller.request(caller.ticket(Requester::Client)).await.is_none(), "nobody waits for ever");
        }
    }
}
