//! Determines how a node's Pods and volumes affect the update of its agent.

use crate::cache::Cache;
use crate::plan::Ctx;
use crate::views::{Budget, ConditionStatus, Node, Pod, Volume, resource};
use crate::waves::{activity, is_unhealthy};
use dhow_fleet::waves::agents::{GATES_LABEL, gates_updates};
use dhow_fleet::waves::{Activity, Limit};
use dhow_net_types::{ISOLATION_LABEL, ISOLATION_STRICT};
use std::collections::{BTreeMap, BTreeSet};

/// The facts about one node.
pub(super) struct Workloads {
    pub(super) activity: Activity,
    pub(super) problems: Vec<String>,
    pub(super) limits: Vec<Limit>,
    /// The namespaces of its Pods that can stop an update, unless all of the cluster can.
    pub(super) namespaces: Option<Vec<String>>,
}

/// Returns the facts by node.
pub(super) fn of<'a>(ctx: &Ctx<'a>, nodes: &[&'a Node], pause_ms: u64) -> BTreeMap<&'a str, Workloads> {
    let cache = ctx.cache;
    let tenants = cache.everywhere_of(resource::NAMESPACES).filter(|namespace| {
        !gates_updates(
            namespace.index.label(GATES_LABEL),
            namespace.index.label(ISOLATION_LABEL) == Some(ISOLATION_STRICT),
        )
    });
    let tenants: BTreeSet<&str> = tenants.map(|namespace| &*namespace.key.name).collect();
    let mut all: BTreeMap<&str, Workloads> = BTreeMap::new();
    for node in nodes {
        let name = &*node.object.key.name;
        let is_trusted = |pod: &Pod| pod.active() && !tenants.contains(&*pod.object.key.namespace);
        let pods = || cache.pods_on(name).filter(|pod| is_trusted(pod));
        // Any Pod that has not ended can show that an offline node has stopped in order.
        let is_offline = node.ready != Some(ConditionStatus::True);
        let witnesses = cache.pods_on(name).filter(|pod| is_trusted(pod) || (is_offline && !pod.phase.is_terminal()));
        let activity = witnesses.map(|pod| activity(ctx, node, pod, pause_ms)).max().unwrap_or(Activity::Running);
        let problems: BTreeSet<String> =
            pods().filter(|pod| is_unhealthy(ctx, pod)).map(|pod| workload(cache, pod)).collect();
        let namespaces = || pods().map(|pod| pod.object.key.namespace.to_string()).collect::<BTreeSet<String>>();
        let namespaces = (!tenants.is_empty()).then(|| Vec::from_iter(namespaces()));
        all.insert(name, Workloads { activity, problems: Vec::from_iter(problems), limits: Vec::new(), namespaces });
    }
    let mut limit = |node: &str, name: &str, needed: usize, left: usize| {
        all.get_mut(node).into_iter().for_each(|it| it.limits.push(Limit { name: name.to_owned(), needed, left }));
    };
    for budget in cache.everywhere::<Budget>().filter(|budget| !tenants.contains(&*budget.object.key.namespace)) {
        let key = &budget.object.key;
        let mut counts = BTreeMap::<&str, usize>::new();
        let pods =
            cache.pods_selected(&key.namespace, &budget.selector).into_iter().filter(|it| it.active() && it.ready());
        pods.filter_map(|pod| pod.node.as_ref()).for_each(|node| *counts.entry(node.as_str()).or_default() += 1);
        let name = format!("PodDisruptionBudget {}/{}", key.namespace, key.name);
        counts.into_iter().for_each(|(node, count)| limit(node, &name, count, budget.allowed.try_into().unwrap_or(0)));
    }
    for volume in cache.everywhere::<Volume>().filter(|volume| volume.local_node.is_none()) {
        let Some(record) = volume.record.as_ref().filter(|record| record.members.len() > 1) else { continue };
        let name = format!("the last current copy of volume {}", volume.name());
        record.in_sync.iter().for_each(|node| limit(node.as_str(), &name, 1, usize::from(record.in_sync.len() > 1)));
    }
    all
}

fn workload(cache: &Cache, pod: &Pod) -> String {
    let owner = pod.controller.as_ref().and_then(|uid| cache.by_uid(uid)).unwrap_or(&pod.object);
    format!("{}/{}", pod.object.key.namespace, owner.key.name)
}
