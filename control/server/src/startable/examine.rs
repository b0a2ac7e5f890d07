//! Puts the next Pod of each workload of a namespace before admission, and looks its images up in the registry.

use crate::admission::webhooks::consultation_of;
use crate::clock::now;
use crate::images::presence::{self, Presence};
use crate::images::{Images, space_of};
use crate::store::Store;
use dhow_api::kinds::Conversions;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_controllers::{NextObject, next_object};
use dhow_gate::access::registry::{self, cluster_image};
use dhow_gate::view::View;
use dhow_gate::write::{By, Context, Rehearsal, rehearse};
use dhow_registry::Space;
use dhow_state::{Key, Object};
use dhow_types::Revision;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time for one namespace, so that it cannot use up that of a request. Further workloads are not checked.
const TIME_MAX: Duration = Duration::from_secs(5);
/// Nodes run their toolbox if the registry lacks this repository.
const OPTIONAL_REPOSITORY: &str = "busybox";
const DEPLOYMENT_REVISION: &str = "deployment.kubernetes.io/revision";

pub(super) struct Examination {
    /// Only the workloads that have an obstacle.
    pub(super) workloads: Vec<Obstacles>,
    pub(super) space: Option<Space>,
    pub(super) is_complete: bool,
}

/// The reasons why a new Pod of a workload might not start.
pub(super) struct Obstacles {
    pub(super) key: Key,
    pub(super) uid: String,
    /// Admission's message.
    pub(super) refusal: Option<String>,
    /// The images that this member lacks, by name.
    pub(super) images: BTreeMap<String, Presence>,
}

/// Examines a namespace. Blocks.
pub(super) fn examine(images: &Images, namespace: &Object) -> Result<Examination, ApiError> {
    let space = space_of(images, namespace)?;
    let deadline = Instant::now() + TIME_MAX;
    let mut examination = Examination { workloads: Vec::new(), space, is_complete: true };
    for workload in workloads(&images.store.view(), &namespace.key.name) {
        if Instant::now() >= deadline {
            examination.is_complete = false;
            break;
        }
        let found = obstacles(images, &workload).filter(|it| it.refusal.is_some() || !it.images.is_empty());
        examination.workloads.extend(found);
    }
    Ok(examination)
}

/// Returns the workloads that can still create Pods. The current ReplicaSet of a Deployment stands for it.
fn workloads(view: &dyn View, namespace: &str) -> Vec<Arc<Object>> {
    let list = |resource| view.list_in(resource, namespace);
    let revision = |object: &Object| meta::annotation(&object.metadata(), DEPLOYMENT_REVISION).map(str::to_owned);
    let current: BTreeMap<String, Option<String>> =
        list("deployments.apps").iter().map(|owner| (owner.index.uid.clone(), revision(owner))).collect();
    let mut workloads = list("replicasets.apps");
    workloads.retain(|set| set.index.owners.iter().filter_map(|uid| current.get(uid)).all(|it| *it == revision(set)));
    workloads.extend(list("jobs.batch").into_iter().filter(|job| job.part("status.active").as_i64() > Some(0)));
    let others = ["replicationcontrollers", "statefulsets.apps", "daemonsets.apps", "cronjobs.batch"];
    workloads.extend(others.into_iter().flat_map(list));
    workloads.retain(|workload| !workload.index.deleting);
    workloads
}

fn obstacles(images: &Images, workload: &Arc<Object>) -> Option<Obstacles> {
    let next = next_object(workload, now())?;
    let verdict = admit(&images.store, &next);
    let lacking = match &verdict {
        Rehearsal::Accepted(pod) => lacking_images(images, pod),
        // Admission may replace an image, so only the workload's existing Pods show which ones it needs.
        Rehearsal::Refused(_) | Rehearsal::Unknown => {
            let mut lacking = lacking_images(images, &next.tree);
            if !lacking.is_empty() {
                let running = running_images(&images.store.view(), workload);
                lacking.retain(|name, _| running.contains(name));
            }
            lacking
        }
    };
    let refusal = if let Rehearsal::Refused(error) = verdict { Some(error.message) } else { None };
    Some(Obstacles { key: workload.key.clone(), uid: workload.index.uid.clone(), refusal, images: lacking })
}

/// Rehearses a controller's write. For the Job of a CronJob, the result is that of the Job's Pod.
fn admit(store: &Store, next: &NextObject) -> Rehearsal {
    let kinds = store.kinds();
    let Some(kind) = kinds.by_kind(meta::api_version(&next.tree), meta::kind(&next.tree)) else {
        return Rehearsal::Unknown;
    };
    let consultation = consultation_of(store, next.controller);
    let ctx = Context {
        view: &store.view(),
        now: now(),
        // A message quotes the generated name, and should not change from one report to the next.
        seed: 0,
        services: store.services,
        dry_run: true,
        by: By::Cluster,
        user: None,
        webhooks: consultation.as_ref(),
        conversions: &Conversions::default(),
    };
    match rehearse(&ctx, kind, &next.tree) {
        Rehearsal::Accepted(job) if kind.kind() == "Job" => {
            let key = Key::new(kind.resource(), meta::namespace(&job), meta::name(&job));
            let job = Object::restore(key, Revision::default(), job.to_string().into()).ok();
            let pod = job.and_then(|job| next_object(&Arc::new(job), ctx.now));
            pod.map_or(Rehearsal::Unknown, |pod| admit(store, &pod))
        }
        verdict => verdict,
    }
}

fn lacking_images(images: &Images, pod: &Tree) -> BTreeMap<String, Presence> {
    let view = images.store.view();
    let lacking = registry::images(pod).filter(|name| !name.is_empty()).filter_map(|name| {
        let image = cluster_image(name, &view).filter(|image| image.repository != OPTIONAL_REPOSITORY)?;
        Some((name.to_owned(), presence::of(images, image))).filter(|(_, presence)| *presence != Presence::Here)
    });
    lacking.collect()
}

/// Returns the images of one of a workload's Pods.
fn running_images(view: &dyn View, workload: &Object) -> BTreeSet<String> {
    let pods = view.list_in("pods", &workload.key.namespace);
    let pod = pods.iter().find(|pod| pod.index.owners.contains(&workload.index.uid));
    let pod = pod.map(|pod| pod.only("spec")).unwrap_or_default();
    registry::images(&pod).map(str::to_owned).collect()
}
