//! Builds the object that a workload's controller would create next, so that admission can be asked about it in advance.

use super::{cronjob, daemonset, job, pods, replicaset, statefulset};
use crate::views::{View, view};
use dhow_api::Tree;
use dhow_state::Object;
use dhow_types::Time;
use std::sync::Arc;

/// Stands for the hash of a revision, and for the minute of a scheduled run.
const PLACEHOLDER: &str = "0";

/// A Pod, or the Job of a CronJob.
#[derive(Clone, Debug)]
pub struct NextObject {
    /// The name under which the controller writes.
    pub controller: &'static str,
    pub tree: Tree,
}

/// Builds it from the workload's current template. A DaemonSet's Pod is not yet specific to a node, nor a Job's to an
/// index. Returns `None` for other objects, including Deployments, whose Pods come from their ReplicaSets.
pub fn next_object(workload: &Arc<Object>, now: Time) -> Option<NextObject> {
    let template = workload.part("spec.template");
    let (controller, tree) = match view(workload) {
        View::ReplicaSet(_) => (replicaset::CONTROLLER.name, pods::from_template(workload, &template)),
        View::ReplicationController(_) => (replicaset::REPLICATION.name, pods::from_template(workload, &template)),
        View::Job(_) => (job::CONTROLLER.name, pods::from_template(workload, &template)),
        View::StatefulSet(set) => {
            (statefulset::CONTROLLER.name, statefulset::pod::of_template(&set, &template, PLACEHOLDER, set.start))
        }
        View::DaemonSet(_) => {
            let template = daemonset::template::of(&workload.tree(), PLACEHOLDER);
            (daemonset::CONTROLLER.name, pods::from_template(workload, &template))
        }
        View::CronJob(cron) => {
            let name = format!("{}-{PLACEHOLDER}", workload.key.name);
            (cronjob::CONTROLLER.name, cronjob::job_for(&cron, &name, &now.to_rfc3339()))
        }
        _ => return None,
    };
    Some(NextObject { controller, tree })
}
