//! Volume binding: the node requirements of a Pod's claims, and Pods that have a node but unbound claims.
//!
//! A claim that waits for its first consumer gets a volume when a node is selected: either an available volume that is
//! usable there is reserved, or the node is passed to the class's provisioner. The Pod keeps its reservation on the
//! node meanwhile, and is bound once all its claims are.

use super::account::Account;
use super::copies::Copies;
use super::external_stores;
use super::pod_topology::Assumed;
use crate::cache::Cache;
use crate::drivers::replicated::Scope;
use crate::drivers::{Driver, shared};
use crate::io::Write;
use crate::views::{Claim, Class, Node, Pod, SELECTED_NODE, Term, Volume, bound_volume};
use dhow_api::meta;
use dhow_state::Key;
use dhow_types::{ColdSort as _, NodeName, Revision, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The name of the provisioner of classes whose volumes are made by hand.
const NOBODY: &str = "kubernetes.io/no-provisioner";
/// Limit for binding a pod's claims; its place is reserved until then. As in Kubernetes.
const BINDING_MS: u64 = 600_000;

/// Requirements of a pod's claims on its node. Ordered, so that equal ones are found again.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct VolumeNeeds {
    /// Of each bound volume, the terms of which a node must match one.
    pub(super) bound: Vec<Vec<Term>>,
    /// Claims that are to be bound where the pod goes.
    pub(super) wanting: Vec<UnboundClaim>,
    /// Whether another pod has a claim that is for one pod at a time.
    pub(super) taken: bool,
    /// The volume features that the node must have.
    pub(super) features: BTreeSet<String>,
    /// The bound volumes that have a record.
    pub(super) copies: Vec<Copies>,
    /// The preferred nodes, while only those are being tried.
    pub(super) within: Option<BTreeSet<NodeName>>,
}

impl VolumeNeeds {
    /// Adds the features for a driver, with a class's parameters or a volume's attributes.
    fn require(&mut self, driver: Option<&Driver>, settings: &BTreeMap<String, String>) {
        self.features.extend(driver.and_then(|driver| driver.feature).map(str::to_owned));
        self.features.extend(shared::feature(driver, settings));
    }

    /// Whether every node will do.
    pub(super) fn is_empty(&self) -> bool {
        self.bound.is_empty()
            && self.wanting.is_empty()
            && !self.taken
            && self.features.is_empty()
            && self.copies.is_empty()
    }
}

/// A claim that is to be bound where its pod goes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct UnboundClaim {
    pub(super) claim: Key,
    /// Free volumes that suit it, the smallest first.
    pub(super) free: Vec<FreeVolume>,
    /// The volume to provision, if its class does that.
    pub(super) made: Option<VolumeToProvision>,
}

/// An existing volume, and where it can be used.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FreeVolume {
    name: String,
    affinity: Option<Vec<Term>>,
    scope: Scope,
}

impl FreeVolume {
    fn of(cache: &Cache, volume: &Volume) -> Self {
        Self {
            name: volume.name().to_owned(),
            affinity: volume.affinity.clone(),
            scope: Scope::of_volume(cache, volume),
        }
    }

    fn is_usable_on(&self, node: &Node) -> bool {
        self.scope.admits(node) && self.affinity.as_ref().is_none_or(|terms| matches(terms, node))
    }
}

/// A volume that is to be made.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct VolumeToProvision {
    /// The name that it will have.
    pub(super) name: String,
    pub(super) bytes: i64,
    /// Whether it will lie on the node's own disk.
    pub(super) local: bool,
    /// The only node where it can be, if it is being made already.
    pub(super) node: Option<String>,
    /// The nodes that its class allows.
    pub(super) scope: Scope,
}

/// The volume for one claim on the chosen node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// A free volume is set aside.
    Take(Key, String),
    /// One is made.
    Make(Key, VolumeToProvision),
}

/// Returns the requirements of the pod's claims, or the reason why no node fits.
pub(super) fn wanted(cache: &Cache, binding: &Binding, assumed: &Assumed, pod: &Pod) -> Result<VolumeNeeds, String> {
    let mut needs = VolumeNeeds::default();
    needs.features.extend(external_stores::are_used(cache, pod).then(|| external_stores::FEATURE.to_owned()));
    for name in &pod.claims {
        let key = Key::new(crate::views::resource::CLAIMS, Arc::clone(&pod.object.key.namespace), name.as_str());
        let Some(claim) = cache.get::<Claim>(&key) else {
            let awaited = "waiting for ephemeral volume controller to create the persistentvolumeclaim";
            return Err(if pod.ephemeral_claims.contains(name) {
                format!("{awaited} \"{name}\"")
            } else {
                format!("persistentvolumeclaim \"{name}\" not found")
            });
        };
        if claim.deleting() {
            return Err(format!("persistentvolumeclaim \"{name}\" is being deleted"));
        }
        if claim.phase == "Lost" {
            let volume = claim.volume.as_deref().unwrap_or_default();
            return Err(format!(
                "persistentvolumeclaim \"{name}\" bound to non-existent persistentvolume \"{volume}\""
            ));
        }
        needs.taken |= claim.is_for_one_pod() && is_used(cache, assumed, &key, pod);
        match claim.volume.as_deref().filter(|_| claim.bind_completed) {
            Some(volume) => {
                let Some(volume) = cache.named::<Volume>(volume) else {
                    return Err(format!(
                        "persistentvolumeclaim \"{name}\" bound to non-existent persistentvolume \"{volume}\""
                    ));
                };
                match Copies::of(cache, assumed, pod, claim, volume) {
                    Some(copies) => needs.copies.push(copies),
                    None => needs.bound.extend(volume.affinity.clone()),
                }
                needs.require(volume.driver, &volume.attributes);
                let record = volume.record.as_ref().filter(|record| record.new_formats);
                needs.features.extend(record.map(|_| crate::drivers::replicated::FORMATS_FEATURE.to_owned()));
            }
            None => {
                needs.wanting.push(wanting(cache, binding, claim)?);
                needs.features.extend(source_feature(cache, claim).map(Into::into));
                if let Some(class) = cache.named::<Class>(&claim.wanted.class) {
                    needs.require(class.driver, &class.parameters);
                }
            }
        }
    }
    Ok(needs)
}

/// Returns the feature that a node needs to receive the data of an unbound claim's source.
fn source_feature(cache: &Cache, claim: &Claim) -> Option<&'static str> {
    cache.named::<Class>(&claim.wanted.class)?.driver?;
    claim.source.as_ref()?.key().map(|_| dhow_replication::transfer::FEATURE)
}

/// Whether another pod uses a claim, or is about to.
fn is_used(cache: &Cache, assumed: &Assumed, claim: &Key, by_others_than: &Pod) -> bool {
    cache.pods_with(claim).any(|pod| {
        pod.uid() != by_others_than.uid()
            && !pod.phase.is_terminal()
            && (pod.node.is_some() || assumed.contains_key(&pod.object.key))
    })
}

fn wanting(cache: &Cache, binding: &Binding, claim: &Claim) -> Result<UnboundClaim, String> {
    let class = cache.named::<Class>(&claim.wanted.class).filter(|class| class.waits);
    let Some(class) = class.filter(|_| claim.volume.is_none()) else {
        return Err("pod has unbound immediate PersistentVolumeClaims".into());
    };
    let wanting = |free, made| UnboundClaim { claim: claim.object.key.clone(), free, made };
    if let Some(volume) = cache.volumes_of(&claim.object.key).find(|volume| volume.is_of(claim)) {
        // It has one, and is about to say so.
        return Ok(wanting(vec![FreeVolume::of(cache, volume)], None));
    }
    let mut free = Vec::new();
    for volume in cache.all::<Volume>("").filter(|volume| volume.suits(claim)) {
        match binding.chosen.get(volume.name()) {
            None => free.push((volume.offered.bytes, volume.name(), volume)),
            // For another pod with this claim.
            Some(chosen) if chosen.claim == claim.object.key => {
                return Ok(wanting(vec![FreeVolume::of(cache, volume)], None));
            }
            Some(_) => {}
        }
    }
    free.cold_sort_by_key(|(bytes, name, _)| (*bytes, *name));
    let made = (class.provisioner != NOBODY).then(|| VolumeToProvision {
        name: claim.volume_to_make(),
        bytes: claim.wanted.bytes,
        local: class.driver.is_some_and(|driver| driver.on_node_disk),
        scope: Scope::of_class(cache, class),
        node: claim.selected_node.clone().or_else(|| binding.promised_at(&claim.volume_to_make())),
    });
    if made.as_ref().is_some_and(|made| binding.chosen.contains_key(&made.name)) {
        // The same with a volume that is about to be made.
        free.clear();
    }
    let free = free.into_iter().map(|(_, _, volume)| FreeVolume::of(cache, volume)).collect();
    Ok(wanting(free, made))
}

/// A pod whose node is chosen and whose claims are not bound.
#[derive(Debug)]
struct Pending {
    pod: Arc<Pod>,
    node: String,
    until: Time,
    choices: Vec<Choice>,
    /// Writes that have not been answered.
    writes: usize,
    /// The revisions of the answered writes. The cache has to show them before the progress is judged.
    made: Vec<(Key, Revision)>,
}

/// The progress of binding a pod's claims.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// All are bound.
    Done,
    /// Something is under way.
    Waits,
    /// It will not come to be on this node.
    Failed(String),
}

/// A volume that was chosen for a pod's claim.
#[derive(Debug)]
struct Chosen {
    claim: Key,
    promise: Option<Promise>,
}

/// A part of a node's own disk that a volume will fill which is not there yet.
#[derive(Debug)]
struct Promise {
    node: String,
    bytes: i64,
}

/// Pods whose claims are being bound.
#[derive(Debug, Default)]
pub(super) struct Binding {
    pods: BTreeMap<Key, Pending>,
    /// Volumes that were chosen for them, by name.
    chosen: BTreeMap<String, Chosen>,
}

impl Binding {
    /// Returns the number of such pods.
    pub(super) fn len(&self) -> usize {
        self.pods.len()
    }

    /// The parts of nodes' disks that volumes will fill which are not there yet.
    pub(super) fn promises(&self) -> impl Iterator<Item = (&str, i64)> {
        self.chosen
            .values()
            .filter_map(|chosen| chosen.promise.as_ref())
            .map(|promise| (promise.node.as_str(), promise.bytes))
    }

    /// The node on whose disk a volume is to be made.
    fn promised_at(&self, volume: &str) -> Option<String> {
        Some(self.chosen.get(volume)?.promise.as_ref()?.node.clone())
    }

    /// Sets the volumes aside that were chosen for a pod: others get neither them nor the disk that they will fill.
    pub(super) fn reserve_volumes(&mut self, account: &mut Account, node: &str, choices: &[Choice]) {
        for choice in choices {
            let (name, claim, promise) = match choice {
                Choice::Take(claim, volume) => (volume, claim, None),
                Choice::Make(claim, made) => {
                    let promise = made.local.then(|| Promise { node: node.to_owned(), bytes: made.bytes });
                    (&made.name, claim, promise)
                }
            };
            if let Some(Promise { node, bytes }) = &promise {
                account.add_volume(node, *bytes);
            }
            let before = self.chosen.insert(name.clone(), Chosen { claim: claim.clone(), promise });
            end_promise(account, before.and_then(|chosen| chosen.promise));
        }
    }

    /// Lets go of volumes that were set aside.
    pub(super) fn unreserve_volumes(&mut self, account: &mut Account, choices: &[Choice]) {
        for choice in choices {
            let (Choice::Take(_, name) | Choice::Make(_, VolumeToProvision { name, .. })) = choice;
            end_promise(account, self.chosen.remove(name).and_then(|chosen| chosen.promise));
        }
    }

    /// A volume is there, and counts by itself from now on.
    pub(super) fn volume_created(&mut self, account: &mut Account, volume: &str) {
        end_promise(account, self.chosen.get_mut(volume).and_then(|chosen| chosen.promise.take()));
    }

    /// Begins to bind a pod's claims, whose volumes are set aside; gives the writes.
    pub(super) fn begin(
        &mut self,
        cache: &Cache,
        now: Time,
        pod: &Arc<Pod>,
        node: &str,
        choices: Vec<Choice>,
    ) -> Vec<Write> {
        let writes: Vec<Write> = choices.iter().filter_map(|choice| write(cache, choice, node)).collect();
        let pod = Arc::clone(pod);
        let node = node.to_owned();
        let until = now + BINDING_MS;
        let key = pod.object.key.clone();
        self.pods.insert(key, Pending { pod, node, until, choices, writes: writes.len(), made: Vec::new() });
        writes
    }

    /// Takes the answer to a write that `begin` gave; false if it was for nothing.
    pub(super) fn written(&mut self, pod: &Pod, target: Key, revision: Option<Revision>) {
        let pending = self.pods.get_mut(&pod.object.key).filter(|pending| pending.pod.uid() == pod.uid());
        if let Some(pending) = pending {
            pending.writes = pending.writes.saturating_sub(1);
            pending.made.extend(revision.map(|revision| (target, revision)));
        }
    }

    /// Whether this life of the pod is one of them.
    pub(super) fn has(&self, pod: &Pod) -> bool {
        self.pods.get(&pod.object.key).is_some_and(|pending| pending.pod.uid() == pod.uid())
    }

    /// A pod is bound, or its node was a wrong choice.
    pub(super) fn end(&mut self, account: &mut Account, pod: &Key) {
        if let Some(pending) = self.pods.remove(pod) {
            self.unreserve_volumes(account, &pending.choices);
        }
    }

    /// Returns the progress of each pod.
    pub(super) fn look(&self, cache: &Cache, now: Time) -> Vec<(Arc<Pod>, String, Progress)> {
        let one = |pending: &Pending| (Arc::clone(&pending.pod), pending.node.clone(), progress(cache, now, pending));
        self.pods.values().map(one).collect()
    }

    /// When the first of them has waited for too long.
    pub(super) fn next(&self) -> Option<Time> {
        self.pods.values().map(|pending| pending.until).min()
    }
}

fn end_promise(account: &mut Account, promise: Option<Promise>) {
    if let Some(Promise { node, bytes }) = promise {
        account.add_volume(&node, -bytes);
    }
}

fn progress(cache: &Cache, now: Time, pending: &Pending) -> Progress {
    if now >= pending.until {
        return Progress::Failed("binding volumes: context deadline exceeded".into());
    }
    if pending.writes > 0 || !pending.made.iter().all(|(key, revision)| cache.holds(key, *revision)) {
        return Progress::Waits;
    }
    let mut all_bound = true;
    for choice in &pending.choices {
        let (Choice::Take(key, _) | Choice::Make(key, _)) = choice;
        let Some(claim) = cache.get::<Claim>(key) else {
            return Progress::Failed(format!("binding volumes: persistentvolumeclaim \"{}\" not found", key.name));
        };
        if claim.bind_completed {
            let volume = claim.volume.as_deref().and_then(|name| cache.named::<Volume>(name));
            let usable =
                |terms: &Vec<Term>| cache.named::<Node>(&pending.node).is_some_and(|node| matches(terms, node));
            if volume.is_none_or(|volume| !volume.affinity.as_ref().is_none_or(usable)) {
                return Progress::Failed("binding volumes: the volume cannot be used on the chosen node".into());
            }
            continue;
        }
        all_bound = false;
        let under_way = match choice {
            Choice::Take(_, volume) => cache.named::<Volume>(volume).is_some_and(|volume| volume.is_of(claim)),
            Choice::Make(..) => claim.selected_node.as_deref() == Some(pending.node.as_str()),
        };
        if !under_way {
            let name = &key.name;
            return Progress::Failed(format!("binding volumes: provisioning failed for PVC \"{name}\""));
        }
    }
    if all_bound { Progress::Done } else { Progress::Waits }
}

fn matches(terms: &[Term], node: &Node) -> bool {
    terms.iter().any(|term| term.matches(node))
}

fn write(cache: &Cache, choice: &Choice, node: &str) -> Option<Write> {
    match choice {
        Choice::Take(claim, volume) => {
            let tree = bound_volume(cache.get::<Claim>(claim)?, cache.named::<Volume>(volume)?);
            Some(Write::Update { tree })
        }
        Choice::Make(claim, _) => {
            let claim = cache.get::<Claim>(claim)?;
            if claim.selected_node.is_some() {
                return None;
            }
            let mut tree = claim.object.tree();
            meta::set_annotation(&mut tree, SELECTED_NODE, node);
            Some(Write::Update { tree })
        }
    }
}

/// A volume for each wanting claim on a node, each volume once; `None` if one goes without.
pub(super) fn choose(needs: &VolumeNeeds, node: &Node) -> Option<Vec<Choice>> {
    let name = &*node.object.key.name;
    let mut chosen = BTreeSet::new();
    let mut choices = Vec::new();
    for wanting in &needs.wanting {
        let free = wanting.free.iter().find(|free| !chosen.contains(free.name.as_str()) && free.is_usable_on(node));
        let made = wanting.made.as_ref().filter(|made| made.node.as_deref().is_none_or(|only| only == name));
        match (free, made) {
            (Some(FreeVolume { name: volume, .. }), _) => {
                chosen.insert(volume.as_str());
                choices.push(Choice::Take(wanting.claim.clone(), volume.clone()));
            }
            (None, Some(made)) => choices.push(Choice::Make(wanting.claim.clone(), made.clone())),
            (None, None) => return None,
        }
    }
    Some(choices)
}
