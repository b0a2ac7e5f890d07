//! CronJobs with the annotation [`RUN_OFFLINE`]: instead of Jobs they have one Pod, whose node keeps the schedule.
//!
//! The node keeps it while online too. Handing it back and forth would skip or repeat runs, because the two sides
//! notice an outage at different times.

use crate::cache::{Cache, Seen};
use crate::controllers::workloads::pods;
use crate::events::Note;
use crate::plan::{Ctx, Plan};
use crate::views::{CronJob, Node, Phase, Pod, REVISION_HASH, Template, resource};
use dhow_api::site::{RUN_OFFLINE, SCHEDULE, SCHEDULE_FEATURE};
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use dhow_types::Time;
use serde_json::json;
use std::sync::Arc;

pub(super) fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    let (old, new) = seen.views::<Pod>();
    let owner = new.or(old).and_then(|pod| cache.by_uid(pod.controller.as_ref()?));
    if let Some(owner) = owner.filter(|owner| &*owner.key.resource == resource::CRON_JOBS) {
        wake(owner.key.clone());
    }
    let (old, new) = seen.views::<Node>();
    let is_able = |node: Option<&Arc<Node>>| node.is_some_and(|node| node.supports(SCHEDULE_FEATURE));
    if is_able(old) != is_able(new) {
        cache.everywhere_of(resource::CRON_JOBS).filter(|cron| asks(cron)).for_each(|cron| wake(cron.key.clone()));
    }
}

fn asks(cron: &Object) -> bool {
    meta::annotation(&cron.metadata(), RUN_OFFLINE) == Some("true")
}

/// Creates, replaces or deletes the Pod. Returns whether a node has the schedule, so that no Job may be created.
pub(super) fn reconcile(ctx: &Ctx<'_>, cron: &CronJob, plan: &mut Plan) -> bool {
    let wanted = match (asks(&cron.object) && !cron.suspended).then(|| template(ctx, &cron.object.part("spec"))) {
        Some(Err(why)) => {
            let message = format!("This CronJob creates ordinary Jobs, which need the control plane: {why}");
            plan.notes.push(Note::warning(&cron.object, "CannotRunOffline", message));
            None
        }
        wanted => wanted.and_then(Result::ok),
    };
    let hash = wanted.as_ref().and_then(|template| meta::label(template, REVISION_HASH));
    let existing: Vec<&Arc<Pod>> =
        ctx.cache.pods_of(cron.uid()).filter(|pod| pod.label(REVISION_HASH).is_some()).collect();
    for pod in existing.iter().filter(|pod| !pod.deleting()) {
        let has_ended = matches!(pod.phase, Phase::Failed | Phase::Succeeded);
        if has_ended && ctx.now.ms_since(pod.created) < pods::FAILED_BACKOFF_MS {
            plan.again_in(pods::FAILED_BACKOFF_MS);
        } else if has_ended || pod.label(REVISION_HASH) != hash {
            pods::remove(&cron.object, pod, plan);
        }
    }
    // An offline node follows a deleted Pod's schedule until it hears of the deletion.
    if let Some((template, hash)) =
        wanted.as_ref().zip(hash).filter(|_| existing.is_empty() && !awaits_job(&cron.object))
    {
        let mut pod = pods::from_template(&cron.object, template);
        meta::set_name(&mut pod, &format!("{}-{hash}", cron.object.key.name));
        pods::create(&cron.object, pod, plan);
    }
    wanted.is_some() || !existing.is_empty()
}

/// Returns whether an ordinary Job is still active, and no run may overlap with it.
fn awaits_job(cron: &Object) -> bool {
    cron.part("spec")["concurrencyPolicy"] == "Forbid" && !meta::list(&cron.part("status"), "active").is_empty()
}

/// Returns the Pod's template, or the reason why a node cannot keep this schedule.
fn template(ctx: &Ctx<'_>, spec: &Tree) -> Result<Tree, String> {
    let job = &spec["jobTemplate"]["spec"];
    let pod = &job["template"]["spec"];
    let node = pod["nodeName"].as_str().or_else(|| pod["nodeSelector"]["kubernetes.io/hostname"].as_str());
    let node = node.ok_or("pin it to one node with `nodeName`, or a `nodeSelector` for `kubernetes.io/hostname`")?;
    if !ctx.cache.named::<Node>(node).is_some_and(|node| node.supports(SCHEDULE_FEATURE)) {
        return Err(format!("node `{node}` does not exist, or its agent needs an upgrade"));
    }
    let has_one_container = meta::list(pod, "containers").len() == 1 && meta::list(pod, "initContainers").is_empty();
    if !has_one_container || !pod["containers"][0]["restartPolicy"].is_null() {
        return Err(
            "it must have one container without a `restartPolicy` of its own, and no init containers".to_owned()
        );
    }
    let has_one_pod = ["parallelism", "completions"].iter().all(|field| meta::int(job, field).unwrap_or(1) == 1);
    if !has_one_pod || spec["concurrencyPolicy"] == "Replace" || !job["podFailurePolicy"].is_null() {
        return Err(
            "remove `parallelism`, `completions`, `podFailurePolicy` and `concurrencyPolicy: Replace`".to_owned()
        );
    }
    if meta::truth(job, "suspend") || job["managedBy"].as_str().is_some_and(|by| by != "kubernetes.io/job-controller") {
        return Err(
            "its Jobs wait for another controller: remove `suspend` and `managedBy` from `jobTemplate`".to_owned()
        );
    }
    let deadline = [job, pod].into_iter().filter_map(|spec| meta::int(spec, "activeDeadlineSeconds")).min();
    let rules = json!({"schedule": spec["schedule"], "timeZone": spec["timeZone"], "backoffLimit": job["backoffLimit"],
        "startingDeadlineSeconds": spec["startingDeadlineSeconds"], "activeDeadlineSeconds": deadline});
    let mut template = job["template"].clone();
    meta::set_annotation(&mut template, SCHEDULE, &rules.to_string());
    meta::set(&mut template, "spec.restartPolicy", "Always");
    meta::remove(&mut template, "spec.activeDeadlineSeconds");
    let hash = Template::of(&template).hash(0);
    meta::set_label(&mut template, REVISION_HASH, &hash);
    Ok(template)
}

/// Returns the start of the Pod's last run, and the end of its last finished run if that succeeded.
pub(super) fn last_run(pod: &Pod) -> (Option<Time>, Option<Time>) {
    let status = pod.object.part("status");
    let container = &status["containerStatuses"][0];
    let ended = &container["lastState"]["terminated"];
    let started = meta::time(container, "state.running.startedAt").or_else(|| meta::time(ended, "startedAt"));
    (started, meta::time(ended, "finishedAt").filter(|_| ended["exitCode"] == 0))
}
