//! Determines how a node's Pods and volumes affect the update of its agent.

use crate::cache::Cache;
use crate::plan::Ctx;
use crate::views::{Budget, Pod, Volume, resource};
use dhow_api::{meta, site};
use dhow_fleet::waves::Limit;
use dhow_fleet::waves::agents::{GATES_LABEL, gates_updates};
use dhow_net_types::{ISOLATION_LABEL, ISOLATION_STRICT};
use std::collections::{BTreeMap, BTreeSet};

/// The facts about one node.
#[derive(Default)]
pub(super) struct Workloads {
    pub(super) ailments: Vec<String>,
    pub(super) limits: Vec<Limit>,
    /// The namespaces of its Pods that can stop an update, unless all of the cluster can.
    pub(super) namespaces: Option<Vec<String>>,
}

/// Returns the facts by node.
pub(super) fn of<'a>(ctx: &Ctx<'a>, nodes: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, Workloads> {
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
        let pods = || cache.pods_on(node).filter(|pod| pod.active() && !tenants.contains(&*pod.object.key.namespace));
        let ailments: BTreeSet<String> = pods().filter(|pod| ails(ctx, pod)).map(|pod| workload(cache, pod)).collect();
        let namespaces = || pods().map(|pod| pod.object.key.namespace.to_string()).collect::<BTreeSet<String>>();
        let namespaces = (!tenants.is_empty()).then(|| Vec::from_iter(namespaces()));
        all.insert(node, Workloads { ailments: Vec::from_iter(ailments), limits: Vec::new(), namespaces });
    }
    let mut limit = |node: &str, name: &str, needed: usize, left: usize| {
        all.get_mut(node).into_iter().for_each(|it| it.limits.push(Limit { name: name.to_owned(), needed, left }));
    };
    for budget in cache.everywhere::<Budget>().filter(|budget| !tenants.contains(&*budget.object.key.namespace)) {
        let (key, mut counts) = (&budget.object.key, BTreeMap::<&str, usize>::new());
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

/// Returns whether a Pod that should keep running fails its work, or has had its time to become ready.
fn ails(ctx: &Ctx<'_>, pod: &Pod) -> bool {
    if pod.ready() {
        return pod.is_failing;
    }
    let tree = pod.object.tree();
    let mut statuses = meta::list(&tree, "status.containerStatuses").iter();
    matches!(meta::text(&tree, "spec.restartPolicy"), "" | "Always")
        && !statuses.any(|status| status["state"]["waiting"]["reason"] == site::WAITING_FOR_SCHEDULE)
        && (pod.restarts > 0 || !dhow_health::start::is_in_time(&tree, ctx.now))
}

fn workload(cache: &Cache, pod: &Pod) -> String {
    let owner = pod.controller.as_ref().and_then(|uid| cache.by_uid(uid)).unwrap_or(&pod.object);
    format!("{}/{}", pod.object.key.namespace, owner.key.name)
}
