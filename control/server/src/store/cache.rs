//! Caches of values that are derived from a few resources and rebuilt whenever one of their objects changes. Checking
//! an empty cache costs one atomic load.

use crate::store::Store;
use dhow_gate::aggregation::{Remotes, SOURCES};
use dhow_gate::policies::{self, Policies};
use dhow_gate::webhook::{CONFIGURATIONS, Webhooks};
use dhow_gate::write::View;
use dhow_store::{Filter, From, Watch, WatchItem};
use dhow_types::Revision;
use futures_util::future::select_all;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// How long the author of a change waits until it counts here; it takes a fraction of a millisecond.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(2);

/// Something that is read from a few resources as a whole.
pub(crate) trait Cacheable: Default + Send + Sync + 'static {
    const RESOURCES: &'static [&'static str];

    fn read(view: &dyn View) -> Self;
    fn is_empty(&self) -> bool;
    fn known(store: &Store) -> &Cache<Self>;
}

/// A registry as it is now.
pub(crate) struct Cache<T> {
    any: AtomicBool,
    /// With a revision that it holds, at least.
    now: watch::Sender<(Revision, Arc<T>)>,
}

impl<T: Default> Default for Cache<T> {
    fn default() -> Cache<T> {
        Cache { any: AtomicBool::new(false), now: watch::Sender::new((Revision(0), Arc::default())) }
    }
}

impl<T: Cacheable> Cache<T> {
    /// The registry; nothing if it is empty.
    pub(crate) fn now(&self) -> Option<Arc<T>> {
        self.any.load(Ordering::Acquire).then(|| self.now.borrow().1.clone())
    }

    /// The registry now and from now on.
    pub(crate) fn subscribe(&self) -> watch::Receiver<(Revision, Arc<T>)> {
        self.now.subscribe()
    }

    /// Waits until what was written at that revision counts.
    pub(crate) async fn until(&self, revision: Revision) {
        let mut now = self.now.subscribe();
        let followed = tokio::time::timeout(FOLLOW_TIMEOUT, now.wait_for(|(seen, _)| *seen >= revision));
        if followed.await.is_err() {
            tracing::warn!("timed out waiting for a written registration to take effect");
        }
    }

    fn read(&self, store: &Store) {
        let revision = store.replica.state().revision();
        let registry = T::read(&store.view());
        // Whoever hears of the revision finds the flag as it should be by then.
        self.now.send_modify(|now| {
            self.any.store(!registry.is_empty(), Ordering::Release);
            *now = (revision, Arc::new(registry));
        });
    }
}

/// Follows the objects of a registry until the server stops.
pub(crate) async fn follow<T: Cacheable>(store: Arc<Store>) {
    loop {
        let watches = T::RESOURCES.iter().map(|resource| store.replica.watch(Filter::new(*resource, None), From::Now));
        let Ok(mut watches) = watches.collect::<Result<Vec<Watch>, _>>() else { return };
        loop {
            T::known(&store).read(&store);
            let changed = select_all(watches.iter_mut().map(|watch| Box::pin(change(watch))));
            match store.background_stop.or(changed).await {
                None => return,
                Some((true, ..)) => {}
                Some((false, ..)) => break,
            }
        }
        // Closed, or far behind: the state says all.
        if store.background_stop.or(tokio::time::sleep(Duration::from_millis(10))).await.is_none() {
            return;
        }
    }
}

/// Waits for a change; `false` if the watch has ended.
async fn change(watch: &mut Watch) -> bool {
    loop {
        match watch.next().await {
            Some(WatchItem::Changes(_)) => return true,
            Some(WatchItem::Progress(_)) => {}
            Some(WatchItem::Lagged) | None => return false,
        }
    }
}

impl Cacheable for Webhooks {
    const RESOURCES: &'static [&'static str] = &CONFIGURATIONS;

    fn read(view: &dyn View) -> Webhooks {
        Webhooks::read(view)
    }

    fn is_empty(&self) -> bool {
        Webhooks::is_empty(self)
    }

    fn known(store: &Store) -> &Cache<Webhooks> {
        &store.webhooks
    }
}

impl Cacheable for Policies {
    const RESOURCES: &'static [&'static str] = policies::RESOURCES;

    fn read(view: &dyn View) -> Policies {
        Policies::read(view)
    }

    fn is_empty(&self) -> bool {
        Policies::is_empty(self)
    }

    fn known(store: &Store) -> &Cache<Policies> {
        &store.policies
    }
}

impl Cacheable for Remotes {
    const RESOURCES: &'static [&'static str] = &SOURCES;

    fn read(view: &dyn View) -> Remotes {
        Remotes::read(view)
    }

    fn is_empty(&self) -> bool {
        self.all().is_empty()
    }

    fn known(store: &Store) -> &Cache<Remotes> {
        &store.remotes
    }
}
