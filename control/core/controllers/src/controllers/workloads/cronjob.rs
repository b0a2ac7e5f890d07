//! CronJobs: create Jobs on a schedule.
//!
//! A Job's name is derived from its scheduled time, so no run starts twice. Creating the Job and updating the status
//! take two reconciles; in between, an existing Job counts as started.

mod on_node;

use crate::cache::{Cache, Seen};
use crate::events::Note;
use crate::io::{Propagation, Write};
use crate::plan::{Controller, Ctx, Plan, Planned, delete};
use crate::views::{Concurrency, CronJob, Job, controller_ref, resource};
use dhow_api::cron::{Schedule, Zone};
use dhow_api::{Tree, meta};
use dhow_state::Key;
use dhow_types::clocks::SKEW_MAX_MS;
use dhow_types::{ColdSort, Time};
use serde_json::json;
use std::sync::Arc;

/// The annotation with the time that a job is for.
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
/// More missed runs than this are told, as a clock may be wrong.
const MISSED_MAX: u64 = 100;

pub(crate) const CONTROLLER: Controller = Controller { name: "cronjob-controller", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(resource::CRON_JOBS) {
        wake(seen.key.clone());
    }
    on_node::wakes(cache, seen, wake);
    let (old, new) = seen.views::<Job>();
    for uid in [old, new].into_iter().flatten().filter_map(|job| job.controller.as_ref()) {
        let owner = cache.by_uid(uid).filter(|owner| &*owner.key.resource == resource::CRON_JOBS);
        owner.into_iter().for_each(|owner| wake(owner.key.clone()));
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(cron) = ctx.cache.get::<CronJob>(key) else { return plan };
    let own = |job: &&Arc<Job>| job.controller.as_deref() == Some(cron.uid());
    let jobs: Vec<&Arc<Job>> = ctx.cache.all::<Job>(&key.namespace).filter(own).collect();
    let mut tree = cron.object.tree();
    let is_changed = update_status(ctx, cron, &jobs, &mut tree, &mut plan);
    if is_changed {
        plan.write(Write::UpdateStatus { tree });
    }
    if cron.object.index.deleting {
        return plan;
    }
    // What comes next is decided on a status that is up to date: a job that is gone before it is told would run again.
    if is_changed {
        return plan;
    }
    forget_old(cron, &jobs, &mut plan);
    if !on_node::reconcile(ctx, cron, &mut plan) && !cron.suspended {
        run(ctx, cron, &jobs, &mut plan);
    }
    plan
}

/// Brings the list of active jobs and the times of the last runs up to date.
fn update_status(ctx: &Ctx<'_>, cron: &CronJob, jobs: &[&Arc<Job>], tree: &mut Tree, plan: &mut Plan) -> bool {
    let now = ctx.now;
    let listed = meta::list(tree, "status.active").to_vec();
    let mut active = Vec::new();
    for entry in &listed {
        let name = meta::text(entry, "name");
        match jobs.iter().find(|job| job.uid() == meta::text(entry, "uid")) {
            None => {
                let words = format!("Active job went missing: {name}");
                plan.notes.push(Note::normal(&cron.object, "MissingJob", words));
            }
            Some(job) => match job.ended {
                None => active.push(entry.clone()),
                Some(ended) => {
                    let condition = if ended.complete { "Complete" } else { "Failed" };
                    let words = format!("Saw completed job: {name}, condition: {condition}");
                    plan.notes.push(Note::normal(&cron.object, "SawCompletedJob", words));
                }
            },
        }
    }
    let stored_success = meta::time(tree, "status.lastSuccessfulTime");
    let mut scheduled = cron.last_schedule;
    let mut succeeded = stored_success;
    // A time from a wrong clock would hold up the schedule until it has come.
    let is_past = |at: &Time| at.ms_since(now) <= SKEW_MAX_MS;
    if let Some(future) = Some(scheduled.unwrap_or(cron.created)).filter(|at| !is_past(at)) {
        let words =
            format!("the last run or the creation is in the future ({future}): a clock was wrong; resuming from now");
        plan.notes.push(Note::warning(&cron.object, "ClockSkew", words));
        scheduled = Some(Time::from_secs(now.as_ms() / 1000));
    }
    succeeded = succeeded.filter(is_past);
    meta::remove(tree, "status.lastSuccessfulTime");
    for (started, finished) in ctx.cache.pods_of(cron.uid()).map(|pod| on_node::last_run(pod)) {
        (scheduled, succeeded) = (scheduled.max(started.filter(is_past)), succeeded.max(finished.filter(is_past)));
    }
    for job in jobs {
        succeeded = succeeded.max(job.completed.filter(is_past));
        // Jobs that a user has made from the template have no such time.
        let at = meta::annotation(&job.object.metadata(), SCHEDULED).and_then(|text| Time::parse(text).ok());
        let Some(at) = at else { continue };
        scheduled = scheduled.max(Some(at).filter(is_past));
        if job.ended.is_none() && !listed.iter().any(|entry| meta::text(entry, "uid") == job.uid()) {
            active.push(json!({"kind": "Job", "namespace": &*job.object.key.namespace, "name": job.name(),
                "uid": job.uid(), "apiVersion": "batch/v1", "resourceVersion": job.object.revision.to_string()}));
        }
    }
    let is_changed = active != listed || scheduled != cron.last_schedule || succeeded != stored_success;
    meta::set_or_remove(tree, "status.active", (!active.is_empty()).then_some(active));
    for (path, time) in [("status.lastScheduleTime", scheduled), ("status.lastSuccessfulTime", succeeded)] {
        if let Some(time) = time {
            meta::set(tree, path, time.to_rfc3339());
        }
    }
    is_changed
}

/// Deletes the oldest jobs that have ended, beyond what is to be kept of each sort.
fn forget_old(cron: &CronJob, jobs: &[&Arc<Job>], plan: &mut Plan) {
    for (complete, max) in [(true, cron.successes_max), (false, cron.failures_max)] {
        let Some(max) = max else { continue };
        let mut ended: Vec<&&Arc<Job>> =
            jobs.iter().filter(|job| job.ended.is_some_and(|ended| ended.complete == complete)).collect();
        ended.cold_sort_by_key(|job| (job.started.is_none(), job.started, job.name().to_owned()));
        let surplus = ended.len().saturating_sub(max);
        for job in ended.into_iter().take(surplus).filter(|job| !job.object.index.deleting) {
            remove(cron, job, plan);
        }
    }
}

fn remove(cron: &CronJob, job: &Job, plan: &mut Plan) {
    let done = Note::normal(&cron.object, "SuccessfulDelete", format!("Deleted job {}", job.name()));
    let refused = Note::warning(&cron.object, "FailedDelete", "Deleted job: ");
    let write = delete(&job.object, Propagation::Background);
    plan.writes.push(Planned { write, done: Some(done), refused: Some(refused) });
}

/// Starts the run that is due, if there is one and it may start.
fn run(ctx: &Ctx<'_>, cron: &CronJob, jobs: &[&Arc<Job>], plan: &mut Plan) {
    let zone = cron.zone.as_deref().unwrap_or_default();
    let Some(zone) = Zone::named(zone) else {
        let words = format!("invalid timeZone: {zone:?}: unknown time zone {zone}");
        plan.notes.push(Note::warning(&cron.object, "UnknownTimeZone", words));
        return;
    };
    let schedule = match Schedule::parse(&cron.schedule) {
        Ok(schedule) => schedule,
        Err(why) => {
            let words = format!("unparseable schedule: {:?} : {why}", cron.schedule);
            plan.notes.push(Note::warning(&cron.object, "UnparseableSchedule", words));
            return;
        }
    };
    if let Some(next) = schedule.next(ctx.now, &zone) {
        plan.again_in(next.ms_since(ctx.now).max(1));
    }
    let Due { last: Some(at), missed } = due(cron, &schedule, &zone, ctx.now) else { return };
    if missed > MISSED_MAX {
        let words = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
        plan.notes.push(Note::warning(&cron.object, "TooManyMissedTimes", words));
    }
    let name = format!("{}-{}", cron.object.key.name, at.as_ms().div_euclid(60_000));
    let key = Key::new(resource::JOBS, Arc::clone(&cron.object.key.namespace), name.as_str());
    if cron.last_schedule == Some(at) || ctx.cache.object(&key).is_some() {
        return;
    }
    // Jobs that a user has started from the template are not listed, and the policy does not apply to them.
    let status = cron.object.part("status");
    let is_active = |job: &Job| meta::list(&status, "active").iter().any(|entry| meta::text(entry, "uid") == job.uid());
    let running: Vec<&&Arc<Job>> = jobs.iter().filter(|job| is_active(job)).collect();
    match cron.concurrency {
        Concurrency::Forbid if !running.is_empty() => {
            let words = "Not starting job because prior execution is running and concurrency policy is Forbid";
            plan.notes.push(Note::normal(&cron.object, "JobAlreadyActive", words));
            return;
        }
        Concurrency::Replace => {
            running.into_iter().filter(|job| !job.object.index.deleting).for_each(|job| remove(cron, job, plan));
        }
        _ => {}
    }
    let done = Note::normal(&cron.object, "SuccessfulCreate", format!("Created job {name}"));
    let refused = Note::warning(&cron.object, "FailedCreate", "Error creating job: ");
    let write = Write::Create { tree: job_for(cron, &name, &zone.format(at)) };
    plan.writes.push(Planned { write, done: Some(done), refused: Some(refused) });
}

/// The job of one run.
pub(super) fn job_for(cron: &CronJob, name: &str, scheduled: &str) -> Tree {
    let tree = cron.object.tree();
    let template = meta::at(&tree, "spec.jobTemplate").unwrap_or(&Tree::Null);
    let mut metadata = json!({"name": name, "namespace": &*cron.object.key.namespace,
        "ownerReferences": [controller_ref(&cron.object)]});
    for field in ["labels", "annotations"] {
        if let Some(given) = meta::at(template, "metadata").and_then(|metadata| meta::at(metadata, field)) {
            metadata[field] = given.clone();
        }
    }
    let spec = meta::at(template, "spec").cloned().unwrap_or(Tree::Null);
    let mut job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec});
    meta::set_annotation(&mut job, SCHEDULED, scheduled);
    job
}

/// The runs that are due.
#[derive(Debug, PartialEq, Eq)]
struct Due {
    /// The last of them, which is the only one that is started.
    last: Option<Time>,
    /// About how many there are.
    missed: u64,
}

/// The runs since the last one that was started, and not before the starting deadline.
fn due(cron: &CronJob, schedule: &Schedule, zone: &Zone, now: Time) -> Due {
    let none = Due { last: None, missed: 0 };
    let mut since = cron.last_schedule.unwrap_or(cron.created);
    if let Some(deadline_s) = cron.starting_deadline_s {
        let earliest = now.as_ms() - i64::try_from(deadline_s.saturating_mul(1000)).unwrap_or(i64::MAX);
        since = since.max(Time::from_ms(earliest));
    }
    let Some(first) = schedule.next(since, zone).filter(|first| *first <= now) else { return none };
    let Some(second) = schedule.next(first, zone).filter(|second| *second <= now) else {
        return Due { last: Some(first), missed: 1 };
    };
    let interval_ms = second.ms_since(first).max(1);
    let intervals = now.ms_since(first) / interval_ms;
    let missed = intervals + 1;
    // There may be very many. The last one is looked for from shortly before now, then from further and further back.
    let mut last = first;
    let mut back = 1;
    while back < intervals {
        let from = first + interval_ms * (intervals - back);
        if let Some(next) = schedule.next(from, zone).filter(|next| *next <= now) {
            last = next;
            break;
        }
        back *= 4;
    }
    while let Some(next) = schedule.next(last, zone).filter(|next| *next <= now) {
        last = next;
    }
    Due { last: Some(last), missed }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use dhow_state::Object;
    use dhow_types::Revision;

    #[test]
    fn the_last_of_the_missed_runs_is_due() {
        for (schedule, since, deadline_s, now, wanted) in [
            ("0 * * * *", "10:00:00", None, "10:59:59", (None, 0)),
            ("0 * * * *", "10:00:00", None, "11:00:00", (Some("11:00:00"), 1)),
            ("0 * * * *", "10:00:00", None, "13:30:00", (Some("13:00:00"), 3)),
            ("* * * * *", "00:00:00", None, "23:59:30", (Some("23:59:00"), 1439)),
            ("0 * * * *", "10:00:00", Some(600), "13:30:00", (None, 0)),
            ("0 * * * *", "10:00:00", Some(600), "13:05:00", (Some("13:00:00"), 1)),
            // The runs are not evenly spread.
            ("0 1,2,23 * * *", "00:30:00", None, "23:30:00", (Some("23:00:00"), 23)),
            ("0 1,2,3 * * *", "00:30:00", None, "20:00:00", (Some("03:00:00"), 20)),
        ] {
            let at = |time: &str| Time::parse(&format!("2026-01-01T{time}Z")).unwrap();
            let tree = json!({"metadata": {"name": "c", "namespace": "d", "uid": "c"}, "spec": {"schedule": schedule,
                "startingDeadlineSeconds": deadline_s}, "status": {"lastScheduleTime": at(since).to_rfc3339()}});
            let key = Key::new(resource::CRON_JOBS, "d", "c");
            let object = Object::restore(key.clone(), Revision(1), Bytes::from(tree.to_string())).unwrap();
            let mut cache = Cache::default();
            let new = Some(Arc::new(object.clone()));
            let last = Arc::new(object);
            cache.apply(at(now), &dhow_state::Change { revision: Revision(1), key: key.clone(), old: None, new, last });
            let cron = cache.get::<CronJob>(&key).unwrap();
            let found = due(cron, &Schedule::parse(schedule).unwrap(), &Zone::utc(), at(now));
            assert_eq!(found, Due { last: wanted.0.map(at), missed: wanted.1 }, "{schedule} since {since} at {now}");
        }
    }
}
