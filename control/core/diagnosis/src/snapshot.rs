//! The input of a diagnosis: all that was read, and why the rest was not.

use crate::kinds::{Kind, WORKLOADS};
use crate::page::Page;
use crate::report::Ref;
use dhow_api::{Tree, meta};
use dhow_controllers::{Observed, ObservedPod};
use dhow_types::{ColdSort as _, Time};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Why something could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Gap {
    #[error("you do not have permission to read them")]
    Forbidden,
    #[error("the control node does not serve them; it may be of an older release")]
    NotFound,
    #[error("{0}")]
    Failed(String),
}

/// Objects by namespace, then by name.
type Objects = BTreeMap<String, BTreeMap<String, Tree>>;

pub struct Snapshot {
    pub now: Time,
    /// The response of `/dhow/v1/status`.
    pub control: Result<Tree, Gap>,
    /// The response of `/dhow/v1/certificates`.
    pub cluster_certificates: Result<Tree, Gap>,
    /// The response of `/dhow/v1/traffic`.
    pub traffic: Result<Tree, Gap>,
    /// The response of `/dhow/v1/images?orphaned=true`, or null.
    pub images: Tree,
    /// The response of `/dhow/v1/startable`.
    pub startable: Result<Tree, Gap>,
    /// The Secrets that [`Snapshot::wanted_certificates`] names.
    pub certificates: BTreeMap<Ref, Result<Tree, Gap>>,
    pub(crate) namespace: Option<String>,
    pub(crate) observed: Observed,
    /// Warning events by their object, newest first.
    pub(crate) warnings: BTreeMap<Ref, Vec<Tree>>,
    lists: BTreeMap<&'static str, Result<Objects, Gap>>,
    workloads_by_uid: BTreeMap<String, Ref>,
}

impl Snapshot {
    pub fn new(now: Time, namespace: Option<&str>, control: Result<Tree, Gap>) -> Self {
        Self {
            now,
            control,
            cluster_certificates: Err(Gap::NotFound),
            traffic: Err(Gap::NotFound),
            images: Tree::Null,
            startable: Err(Gap::NotFound),
            certificates: BTreeMap::new(),
            namespace: namespace.map(str::to_owned),
            observed: Observed::default(),
            warnings: BTreeMap::new(),
            lists: BTreeMap::new(),
            workloads_by_uid: BTreeMap::new(),
        }
    }

    /// Adds all objects of a kind.
    pub fn add(&mut self, kind: &Kind, pages: Result<Vec<Page>, Gap>) {
        let objects = pages.map(|pages| self.index(kind, pages));
        self.lists.insert(kind.name, objects);
    }

    fn index(&mut self, kind: &Kind, pages: Vec<Page>) -> Objects {
        let mut objects = Objects::new();
        let mut trees = Vec::new();
        for page in pages {
            page.objects.into_iter().for_each(|object| self.observed.add(self.now, object));
            trees.extend(page.trees);
        }
        if kind.name == "Event" {
            trees.cold_sort_by_cached_key(|event| Reverse(event_time(event)));
            for event in trees {
                let about = Ref::from_reference(&event["involvedObject"]);
                // The API accepts an event about another namespace, whose objects its author may not be able to read.
                if about.namespace.is_empty() || about.namespace == meta::namespace(&event) {
                    self.warnings.entry(about).or_default().push(event);
                }
            }
            return objects;
        }
        for tree in trees {
            if WORKLOADS.contains(&kind.name) {
                self.workloads_by_uid.insert(meta::uid(&tree).to_owned(), Ref::of(&tree));
            }
            objects.entry(meta::namespace(&tree).to_owned()).or_default().insert(meta::name(&tree).to_owned(), tree);
        }
        objects
    }

    /// Returns why a kind was not read, if it was not.
    pub(crate) fn gap(&self, kind: &str) -> Option<Gap> {
        self.lists.get(kind).map_or(Some(Gap::NotFound), |list| list.as_ref().err().cloned())
    }

    pub(crate) fn covers(&self, namespace: &str) -> bool {
        self.namespace.as_ref().is_none_or(|own| own == namespace)
    }

    fn objects(&self, kind: &str) -> Option<&Objects> {
        self.lists.get(kind)?.as_ref().ok()
    }

    pub(crate) fn get(&self, kind: &str, namespace: &str, name: &str) -> Option<&Tree> {
        self.objects(kind)?.get(namespace)?.get(name)
    }

    pub(crate) fn find(&self, object: &Ref) -> Option<&Tree> {
        self.get(&object.kind, &object.namespace, &object.name)
    }

    pub(crate) fn with_deleted<'a>(&'a self, kind: &str) -> impl Iterator<Item = &'a Tree> + use<'a> {
        self.objects(kind).into_iter().flat_map(BTreeMap::values).flat_map(BTreeMap::values)
    }

    /// Returns the objects of a kind that are not being deleted.
    pub(crate) fn all<'a>(&'a self, kind: &str) -> impl Iterator<Item = &'a Tree> + use<'a> {
        self.with_deleted(kind).filter(|object| !meta::is_deleting(object))
    }

    pub(crate) fn within<'a>(&'a self, kind: &str, namespace: &str) -> impl Iterator<Item = &'a Tree> + use<'a> {
        self.objects(kind).and_then(|objects| objects.get(namespace)).into_iter().flat_map(BTreeMap::values)
    }

    /// Returns the workload that controls an object.
    pub(crate) fn controller_of(&self, object: &Tree) -> Option<&Tree> {
        let owner = meta::list(object, "metadata.ownerReferences").iter().find(|owner| owner["controller"] == true)?;
        self.workload(meta::namespace(object), meta::text(owner, "uid"))
    }

    /// Returns the workload whose template a user edits to change a Pod. For a CronJob, that is the Job.
    pub(crate) fn workload_of(&self, pod: ObservedPod<'_>) -> Option<&Tree> {
        let direct = self.workload(&pod.object().key.namespace, pod.controller()?)?;
        Some(self.controller_of(direct).filter(|_| meta::kind(direct) == "ReplicaSet").unwrap_or(direct))
    }

    /// Returns the object on which the problems of a Pod are reported.
    pub(crate) fn subject_of(&self, pod: ObservedPod<'_>) -> Ref {
        let key = &pod.object().key;
        self.workload_of(pod).map_or_else(|| Ref::core("Pod", &key.namespace, &key.name), Ref::of)
    }

    fn workload(&self, namespace: &str, uid: &str) -> Option<&Tree> {
        self.find(self.workloads_by_uid.get(uid).filter(|workload| workload.namespace == namespace)?)
    }

    /// Returns the Warning events of an object, newest first.
    pub(crate) fn warnings_of(&self, object: &Tree) -> Vec<&Tree> {
        let events = self.warnings.get(&Ref::of(object)).into_iter().flatten();
        events.filter(|event| is_about(event, meta::uid(object))).collect()
    }

    /// Returns the age of a timestamp. A missing one is arbitrarily old.
    pub(crate) fn age_ms(&self, tree: &Tree, path: &str) -> u64 {
        meta::time(tree, path).map_or(u64::MAX, |time| self.now.ms_since(time))
    }
}

/// Checks that an event is not about an earlier object of the same name. Events of nodes have the name as their UID.
pub(crate) fn is_about(event: &Tree, uid: &str) -> bool {
    [uid, "", meta::text(event, "involvedObject.name")].contains(&meta::text(event, "involvedObject.uid"))
}

pub(crate) fn event_time(event: &Tree) -> Time {
    let fields = ["series.lastObservedTime", "lastTimestamp", "eventTime", "metadata.creationTimestamp"];
    fields.into_iter().find_map(|field| meta::time(event, field)).unwrap_or_default()
}

/// Returns a condition of an object if it has this status.
pub(crate) fn condition<'a>(object: &'a Tree, kind: &str, status: &str) -> Option<&'a Tree> {
    meta::list(object, "status.conditions").iter().find(|one| one["type"] == kind && one["status"] == status)
}

/// Returns the message of a condition, an event or a container's state, or else its reason.
pub(crate) fn message(tree: &Tree) -> &str {
    Some(meta::text(tree, "message")).filter(|text| !text.is_empty()).unwrap_or(meta::text(tree, "reason"))
}
