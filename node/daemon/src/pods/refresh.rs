//! Keeps the volumes of running Pods up to date with their sources: ConfigMaps, Secrets, ClusterTrustBundles, and the
//! Pod's labels, tokens and certificates.
//!
//! Each ConfigMap and Secret that a volume uses is watched once for all Pods, unless it is immutable. A failed update
//! is retried later. Until then the volume keeps its content, because stale files are better for a running program than
//! none.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::env::References;
use dhow_agent::granted;
use dhow_agent::k8s::{Pod, ResourceRequirements};
use dhow_agent::volumes::{self, TokenRequest};
use dhow_api::Tree;
use dhow_client::Client;
use dhow_tasks::{Share, Shares, Stop, boxed};
use dhow_types::Uid;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

use crate::events::{Recorder, warning};
use crate::last_known::LastKnown;
use crate::sandbox::Sandboxes;
use crate::volumes::certificates::TRUST_BUNDLES;
use crate::volumes::mounter::Mounter;
use crate::volumes::set_up;

/// Pods that wait to be looked at. One that finds no room is looked at with all others, a little later.
const TOLD_MAX: usize = 4096;
/// Objects that are watched at the same time: each is a stream of the one connection to the API server. The others are
/// looked at every [`LOOK_EVERY`].
const WATCHES_MAX: usize = 256;
/// How often what is not watched, and what went wrong, is looked at again, as a kubelet does.
const LOOK_EVERY: Duration = Duration::from_secs(60);

/// Tells the task which pods have come, gone or changed.
pub(crate) struct Refresh {
    told: mpsc::Sender<Uid>,
}

impl Refresh {
    pub(crate) fn new() -> (Self, mpsc::Receiver<Uid>) {
        #[expect(clippy::disallowed_methods, reason = "nothing waits for it, and a periodic pass makes up for losses")]
        let (told, hears) = mpsc::channel(TOLD_MAX);
        (Self { told }, hears)
    }

    /// A pod is set up, changed, or torn down.
    pub(crate) fn tell(&self, uid: &Uid, pod: &Pod) {
        if volumes::changeable(pod) {
            // No room: everything is looked at again before long.
            let _full = self.told.try_send(uid.clone());
        }
    }
}

/// A ConfigMap or Secret: its resource, namespace and name. [`TRUST_BUNDLES`] without these stands for all of them.
type Source = (&'static str, String, String);

/// What is known of one source.
#[derive(Default)]
struct Watched {
    pods: BTreeSet<Uid>,
    task: Option<AbortHandle>,
    /// It cannot change, so that nobody has to look.
    immutable: bool,
}

/// What downward volumes may show of a pod that can change.
#[derive(PartialEq)]
struct Shown {
    labels: Option<Arc<BTreeMap<String, String>>>,
    annotations: Option<Arc<BTreeMap<String, String>>>,
    /// Of its containers, in their order.
    resources: Vec<Option<ResourceRequirements>>,
}

/// What is known of one pod.
struct Known {
    namespace: String,
    sources: BTreeSet<Source>,
    /// What its downward volumes may show.
    shown: Shown,
    /// The tokens that its volumes show.
    tokens: BTreeSet<TokenRequest>,
    /// It could not be refreshed.
    stale: bool,
}

/// Whether it is said at the pod that its volumes could not be refreshed, or kept until the next look.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Told,
    Kept,
}

/// What a watch saw.
struct News {
    source: Source,
    immutable: bool,
    /// It is not there any more.
    gone: bool,
}

/// The parts of the node that a refresh uses.
pub(crate) struct RefreshParts {
    pub(crate) mounter: Arc<Mounter>,
    pub(crate) sandboxes: Arc<Sandboxes>,
    pub(crate) client: Client,
    pub(crate) last_known: Arc<LastKnown>,
    pub(crate) events: Recorder,
}

/// The Pods that wait for a refresh, each at most once. Namespaces take turns, and so do the Pods of each.
#[derive(Default)]
struct Due {
    /// With the Pod that was taken last.
    namespaces: BTreeMap<String, (Option<Uid>, BTreeMap<Uid, Fault>)>,
    last: Option<String>,
}

impl Due {
    fn push(&mut self, namespace: &str, uid: &Uid, fault: Fault) {
        self.namespaces.entry(namespace.to_owned()).or_default().1.insert(uid.clone(), fault);
    }

    fn pop(&mut self) -> Option<(Uid, Fault)> {
        let namespace = advance(&mut self.last, &self.namespaces)?;
        let (last, pods) = self.namespaces.get_mut(namespace)?;
        let next = pods.remove_entry(advance(last, pods)?);
        if pods.is_empty() {
            self.namespaces.remove(namespace);
        }
        next
    }
}

/// Moves a cursor to the next key, or from the last key to the first.
fn advance<'a, K: Clone + Ord, V>(cursor: &'a mut Option<K>, map: &BTreeMap<K, V>) -> Option<&'a K> {
    let after = cursor.take().map_or(Bound::Unbounded, Bound::Excluded);
    let (key, _) = map.range((after, Bound::Unbounded)).next().or_else(|| map.first_key_value())?;
    Some(cursor.insert(key.clone()))
}

struct Refresher {
    parts: RefreshParts,
    pods: BTreeMap<Uid, Known>,
    sources: BTreeMap<Source, Watched>,
    watches: JoinSet<()>,
    /// Has [`WATCHES_MAX`] places.
    watch_shares: Shares,
    due: Due,
    news: mpsc::Sender<News>,
}

/// Refreshes volumes until told to stop.
pub(crate) async fn refresh_volumes(parts: RefreshParts, mut told: mpsc::Receiver<Uid>, stop: Stop) {
    #[expect(clippy::disallowed_methods, reason = "its senders are watches, which have shares")]
    let (news, mut heard) = mpsc::channel(WATCHES_MAX);
    let pods = BTreeMap::new();
    let sources = BTreeMap::new();
    let watches = JoinSet::new();
    let mut refresher =
        Refresher { parts, pods, sources, watches, watch_shares: Shares::new(WATCHES_MAX), due: Due::default(), news };
    let mut look = tokio::time::interval(LOOK_EVERY);
    look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut contact = refresher.parts.last_known.contact();
    loop {
        let work = async {
            tokio::select! {
                Some(uid) = told.recv() => refresher.pod(&uid),
                Some(news) = heard.recv() => refresher.source(news),
                () = async {}, if !refresher.due.namespaces.is_empty() => refresher.refresh_next().await,
                Some(_ended) = refresher.watches.join_next() => {}
                _ = look.tick() => refresher.all(),
                Ok(()) = contact.changed() => {
                    if !refresher.parts.mounter.objects.is_disconnected() {
                        refresher.all();
                    }
                }
            }
        };
        if stop.or(work).await.is_none() {
            return;
        }
    }
}

impl Refresher {
    /// A pod has come, gone or changed.
    fn pod(&mut self, uid: &Uid) {
        let Some(pod) = self.parts.sandboxes.with(uid, |sandbox| sandbox.pod.clone()) else {
            self.forget(uid);
            return;
        };
        let pod = granted(&pod);
        let containers = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
        let resources = containers.map(|container| container.resources.clone()).collect();
        let shown =
            Shown { labels: pod.metadata.labels.clone(), annotations: pod.metadata.annotations.clone(), resources };
        match self.pods.get_mut(uid) {
            Some(known) if known.shown == shown => {}
            Some(known) => {
                known.shown = shown;
                self.refresh(uid, Fault::Told);
            }
            None => {
                let (sources, tokens) = sources(&pod);
                for source in &sources {
                    self.watch(source, uid);
                }
                self.pods.insert(
                    uid.clone(),
                    Known {
                        namespace: pod.metadata.namespace.clone().unwrap_or_default(),
                        sources,
                        shown,
                        tokens,
                        stale: false,
                    },
                );
            }
        }
    }

    fn forget(&mut self, uid: &Uid) {
        self.parts.mounter.tokens.forget(uid);
        let Some(known) = self.pods.remove(uid) else { return };
        // An unknown Pod may still wait for its signer.
        self.parts.mounter.certificates.forget(uid);
        for source in known.sources {
            let Some(watched) = self.sources.get_mut(&source) else { continue };
            watched.pods.remove(uid);
            if watched.pods.is_empty() {
                watched.task.take().inspect(AbortHandle::abort);
                self.sources.remove(&source);
            }
        }
    }

    fn watch(&mut self, source: &Source, uid: &Uid) {
        let watched = self.sources.entry(source.clone()).or_default();
        watched.pods.insert(uid.clone());
        if watched.task.is_none()
            && !watched.immutable
            && let Some(share) = self.watch_shares.take(&source.1)
        {
            let task = watch(self.parts.client.clone(), source.clone(), self.news.clone(), share);
            watched.task = Some(self.watches.spawn(boxed(task)));
        }
    }

    /// A source is there, changed, or gone.
    fn source(&mut self, news: News) {
        let Some(watched) = self.sources.get_mut(&news.source) else { return };
        if news.immutable {
            watched.immutable = true;
            watched.task.take().inspect(AbortHandle::abort);
        }
        // Its pods may be about to go as well: whoever deletes all at once is not to be warned.
        let fault = if news.gone { Fault::Kept } else { Fault::Told };
        for uid in watched.pods.clone() {
            self.refresh(&uid, fault);
        }
    }

    /// Looks at everything that nobody watches, and at what pods have come and gone unheard.
    fn all(&mut self) {
        let changeable = self.parts.sandboxes.select(|sandbox| volumes::changeable(&sandbox.pod));
        let gone: Vec<Uid> = self.pods.keys().filter(|uid| !changeable.contains(*uid)).cloned().collect();
        for uid in gone {
            self.forget(&uid);
        }
        self.parts.mounter.tokens.keep(|uid| self.parts.sandboxes.with(uid, |_| ()).is_some());
        // The cluster may refuse the sources of a kept Pod, and each attempt costs traffic.
        let is_kept = |uid: &Uid| self.parts.last_known.keeps(uid.as_str());
        for watched in self.sources.values_mut().filter(|watched| watched.pods.iter().all(is_kept)) {
            watched.task.take().inspect(AbortHandle::abort);
        }
        for uid in changeable {
            self.pod(&uid);
            let Some(known) = self.pods.get(&uid).filter(|known| self.needs_a_look(&uid, known)) else { continue };
            if !self.parts.last_known.keeps(uid.as_str()) {
                known.sources.clone().iter().for_each(|source| self.watch(source, &uid));
                self.refresh(&uid, Fault::Told);
            }
        }
    }

    fn needs_a_look(&self, uid: &Uid, known: &Known) -> bool {
        let unwatched = |source: &Source| {
            self.sources.get(source).is_none_or(|watched| watched.task.is_none() && !watched.immutable)
        };
        let Mounter { tokens, certificates, .. } = &*self.parts.mounter;
        known.stale
            || known.sources.iter().any(unwatched)
            || tokens.is_due(uid, &known.tokens)
            || certificates.is_due(uid)
    }

    fn refresh(&mut self, uid: &Uid, fault: Fault) {
        if let Some(known) = self.pods.get(uid) {
            self.due.push(&known.namespace, uid, fault);
        }
    }

    async fn refresh_next(&mut self) {
        let Some((ref uid, fault)) = self.due.pop() else { return };
        let found = self.parts.sandboxes.with(uid, |s| (s.pod.clone(), s.ips, s.volumes.clone()));
        let Some((pod, ips, volumes)) = found else { return };
        let pod = granted(&pod);
        // A watch can resume before the node counts as connected, and its change is not in the saved objects.
        let may_be_outdated = self.parts.mounter.objects.is_disconnected();
        let was_kept = self.parts.last_known.keeps(uid.as_str());
        let result = set_up::refresh(&self.parts.mounter, uid, &pod, ips, volumes).await;
        if let Some(known) = self.pods.get_mut(uid) {
            known.stale = result.is_err() || may_be_outdated || was_kept || self.parts.last_known.keeps(uid.as_str());
        }
        if let (Err(message), Fault::Told) = (result, fault) {
            self.parts.events.record(warning(&pod, uid, "FailedMount", message));
        }
        if let Some(message) = self.parts.mounter.certificates.overdue(uid) {
            self.parts.events.record(warning(&pod, uid, "CertificateNotRenewed", message));
        }
    }
}

/// The objects that a pod's volumes take files from, and the tokens.
fn sources(pod: &Pod) -> (BTreeSet<Source>, BTreeSet<TokenRequest>) {
    let References { config_maps, secrets, tokens, has_trust_bundles, .. } = volumes::references(pod);
    let namespace = pod.metadata.namespace.clone().unwrap_or_default();
    let maps = config_maps.into_iter().map(|name| ("configmaps", name));
    let all = maps.chain(secrets.into_iter().map(|name| ("secrets", name)));
    let bundles = has_trust_bundles.then(|| (TRUST_BUNDLES, String::new(), String::new()));
    (all.map(|(resource, name)| (resource, namespace.clone(), name)).chain(bundles).collect(), tokens)
}

/// Tells of each change of a source, until nobody listens.
async fn watch(client: Client, source: Source, news: mpsc::Sender<News>, _share: Share) {
    let (resource, namespace, name) = &source;
    let selected = dhow_client::escape(&format!("metadata.name={name}"));
    let path = match *resource {
        TRUST_BUNDLES => TRUST_BUNDLES.to_owned(),
        _ => format!("/api/v1/namespaces/{namespace}/{resource}?fieldSelector={selected}"),
    };
    let mut changes = client.watch(&path).quiet();
    loop {
        let found = changes.next().await.into_object();
        let immutable = found.as_ref().is_some_and(is_immutable);
        let gone = found.is_none();
        if news.send(News { source: source.clone(), immutable, gone }).await.is_err() {
            return;
        }
    }
}

fn is_immutable(tree: &Tree) -> bool {
    dhow_api::meta::truth(tree, "immutable")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_that_keeps_changing_starves_no_pod() {
        let mut due = Due::default();
        due.push("b", &Uid::new("b1"), Fault::Told);
        let order = [(); 5].map(|()| {
            for pod in ["a1", "a2", "a3"] {
                due.push("a", &Uid::new(pod), Fault::Told);
            }
            due.pop().unwrap().0
        });
        assert_eq!(order, ["a1", "b1", "a2", "a3", "a1"].map(Uid::new));
    }
}
