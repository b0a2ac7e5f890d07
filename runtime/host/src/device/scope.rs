//! The state that interfaces keep for a container or a Pod, and its clean-up.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use dhow_tasks::{Shares, boxed};
use dhow_types::Uid;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{SetOnce, watch};

use super::Interface;
use super::data::Data;
use super::drivers::{self, CHORE_MAX, Offloaded, Pool, Work};

/// The time for a container's abandoned calls and its resources to be dropped, before its clean-up begins anyway.
const SETTLE_MAX: Duration = Duration::from_secs(1);
/// The clean-ups of one scope that may occupy a thread at a time.
const THREADS_MAX: usize = 16;

/// The state of one run of a container, or of one Pod. All interfaces of the node share it.
///
/// When it ends, its clean-ups run, and then its values are dropped. Each of the two steps has 5 s.
pub struct Scope(Arc<Inner>);

struct Inner {
    /// `None` once the end has begun.
    held: Mutex<Option<Held>>,
    /// Has a receiver for each call and resource.
    users: watch::Sender<()>,
    ended: SetOnce<()>,
}

#[derive(Default)]
struct Held {
    values: Vec<Arc<dyn Any + Send + Sync>>,
    clean_ups: Vec<Work>,
    /// Dropped last.
    _lease: Option<Box<dyn Send>>,
}

impl Scope {
    fn new(lease: Option<Box<dyn Send>>) -> Self {
        let held = Mutex::new(Some(Held { _lease: lease, ..Held::default() }));
        Self(Arc::new(Inner { held, users: watch::Sender::new(()), ended: SetOnce::new() }))
    }

    /// Returns the scope's value of this type, and creates it on first use. Its destructor may block.
    ///
    /// A scope that has ended keeps nothing.
    pub fn state<S: Send + Sync + 'static>(&self, create: impl FnOnce() -> S) -> Arc<S> {
        // `create` may block, so it runs outside the scope's lock.
        self.cell::<OnceLock<Arc<S>>>().get_or_init(|| Arc::new(create())).clone()
    }

    fn cell<C: Default + Send + Sync + 'static>(&self) -> Arc<C> {
        let mut held = self.0.held.lock();
        let Some(Held { values, .. }) = &mut *held else { return Arc::default() };
        values.iter().find_map(|value| value.clone().downcast().ok()).unwrap_or_else(|| {
            let cell = Arc::<C>::default();
            values.push(cell.clone());
            cell
        })
    }

    /// Runs `clean_up` when the scope ends, or now if it has ended. Register it once, for example while
    /// [`state`](Self::state) creates a value.
    pub fn on_end(&self, clean_up: impl Future<Output = ()> + Send + 'static) {
        self.add_clean_up(Work::new(boxed(async move {
            clean_up.await;
            Data::Unit
        })));
    }

    fn add_clean_up(&self, work: Work) {
        match &mut *self.0.held.lock() {
            Some(held) => held.clean_ups.push(work),
            None => drop(drivers::spawn_chore(clean_up(vec![work]))),
        }
    }

    /// Makes the end wait until `value` has been dropped.
    pub(crate) fn track<T: Send>(&self, value: &mut Offloaded<T>) {
        value.user = Some(self.0.users.subscribe());
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.0.held.lock().is_none()
    }

    async fn end(&self) {
        self.begin_end();
        self.0.ended.wait().await;
    }

    fn begin_end(&self) {
        let Some(mut held) = self.0.held.lock().take() else { return };
        if held.values.is_empty() && held.clean_ups.is_empty() && self.0.users.is_closed() {
            self.0.ended.set(()).ok();
            return;
        }
        let inner = self.0.clone();
        drivers::spawn_chore(async move {
            tokio::time::timeout(SETTLE_MAX, inner.users.closed()).await.ok();
            clean_up(std::mem::take(&mut held.clean_ups)).await;
            join_all(held.values.drain(..).map(|value| Offloaded::in_pool(Pool::Embedder, value).discard())).await;
            drop(held);
            inner.ended.set(()).ok();
        });
    }
}

async fn clean_up(all: Vec<Work>) {
    let threads = Shares::new(THREADS_MAX);
    let outcomes = join_all(all.into_iter().map(|work| drivers::run(work, &threads, "", Some(CHORE_MAX)))).await;
    for failure in outcomes.into_iter().filter_map(Result::err) {
        tracing::warn!(%failure, "a clean-up of an interface failed");
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        self.begin_end();
    }
}

impl fmt::Debug for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scope").finish_non_exhaustive()
    }
}

/// The scope of one run of a container, and that of its Pod.
pub struct ContainerScope {
    pub(super) own: Scope,
    pub(super) pod: Arc<PodScope>,
}

impl ContainerScope {
    /// Ends the container's own scope, and waits for its clean-up.
    pub async fn end(&self) {
        self.own.end().await;
    }

    /// Ends it without waiting.
    pub fn begin_end(&self) {
        self.own.begin_end();
    }
}

pub(super) struct PodScope {
    pub(super) own: Scope,
    /// Each unit that the Pod holds: its extended resource and its number.
    pub(super) units: Vec<(String, u16)>,
}

/// The scopes of a node's Pods. It allocates nothing on a node whose interfaces have no functions.
pub struct PodScopes(Option<Mutex<BTreeMap<Uid, Weak<PodScope>>>>);

/// Ends the scope of a Pod when it is dropped.
pub struct PodLease(Arc<PodScope>);

impl Drop for PodLease {
    fn drop(&mut self) {
        self.0.own.begin_end();
        if !self.0.own.0.ended.initialized() {
            // Keeps it listed, so that a node that stops now waits for the clean-up.
            let pod = self.0.clone();
            drivers::spawn_chore(async move { pod.own.end().await });
        }
    }
}

impl PodScopes {
    pub fn new(interfaces: &[Interface]) -> Self {
        Self(interfaces.iter().any(Interface::has_items).then(Mutex::default))
    }

    /// Begins the scope of a Pod that holds `units`. `lease` is dropped after its clean-up. Returns `None` if there is
    /// nothing to keep.
    pub fn open(&self, uid: &Uid, units: Vec<(String, u16)>, lease: Box<dyn Send>) -> Option<PodLease> {
        if self.0.is_none() && units.is_empty() {
            return None;
        }
        let scope = Arc::new(PodScope { own: Scope::new(Some(lease)), units });
        if let Some(pods) = &self.0 {
            let mut pods = pods.lock();
            pods.retain(|_, scope| scope.strong_count() > 0);
            pods.insert(uid.clone(), Arc::downgrade(&scope));
        }
        Some(PodLease(scope))
    }

    /// Begins the scope of a container. If its Pod has none, it gets one for itself.
    pub fn open_container(&self, uid: &Uid) -> Option<Arc<ContainerScope>> {
        let pod = self.0.as_ref()?.lock().get(uid).and_then(Weak::upgrade);
        let pod = pod.unwrap_or_else(|| Arc::new(PodScope { own: Scope::new(None), units: Vec::new() }));
        Some(Arc::new(ContainerScope { own: Scope::new(None), pod }))
    }

    /// Ends the scopes of all Pods, and waits for their clean-up.
    pub async fn end_all(&self) {
        let Some(pods) = &self.0 else { return };
        let pods: Vec<_> = pods.lock().values().filter_map(Weak::upgrade).collect();
        join_all(pods.iter().map(|pod| pod.own.end())).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(20);

    /// Its destructor blocks while the lock is held for writing.
    struct Stuck(Arc<tokio::sync::RwLock<()>>);

    impl Drop for Stuck {
        fn drop(&mut self) {
            drop(self.0.blocking_read());
        }
    }

    async fn cleans_up() -> bool {
        let done = Arc::new(SetOnce::new());
        let noted = done.clone();
        let scope = Scope::new(None);
        scope.on_end(async move { noted.set(()).unwrap() });
        tokio::time::timeout(PATIENCE, scope.end()).await.is_ok() && done.initialized()
    }

    #[tokio::test]
    async fn a_task_that_blocks_delays_no_clean_up() {
        let barrier = Arc::new(Barrier::new(2));
        let in_task = barrier.clone();
        let task = async move {
            in_task.wait();
            in_task.wait();
        };
        Scope::new(None).on_end(async move { drop(tokio::spawn(task)) });
        barrier.wait();
        let has_cleaned_up = cleans_up().await;
        let pause = async {
            tokio::time::sleep(Duration::from_millis(1)).await;
            Data::Unit
        };
        let paused = drivers::run(Work::in_pool(Pool::Node, boxed(pause)), &Shares::new(1), "", Some(PATIENCE)).await;
        barrier.wait();
        assert!(has_cleaned_up);
        assert!(paused.is_ok(), "the timers of the node's own devices stand still");
    }

    #[tokio::test]
    async fn destructors_that_block_delay_no_clean_up() {
        let lock = Arc::new(tokio::sync::RwLock::new(()));
        let _held = lock.write().await;
        for _ in 0..drivers::THREADS_MAX {
            drop(Offloaded::new(Stuck(lock.clone())));
        }
        assert!(cleans_up().await);
    }
}
