//! Explains to users which nodes fit a Pod and how they score, using the scheduler's own rules.

use super::account::NodeInfo;
use super::filter::{self, Case, Reason};
use super::needs::Needs;
use super::pod_topology::PodTopology;
use super::{Scheduler, score, volumes};
use crate::cache::Cache;
use crate::config::Config;
use crate::views::{Pod, Resources, Taint, resource};
use dhow_api::{Tree, meta};
use dhow_state::{Change, Key, Object};
use dhow_types::{Revision, Time};
use std::collections::BTreeSet;
use std::sync::Arc;

/// What the scheduler thinks of a pod, as things are now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The node that the pod is on.
    pub node: Option<String>,
    /// Why it is not placed, in the words of the event; `None` if there is a node for it, or it is on one.
    pub refusal: Option<String>,
    /// Each node, by name.
    pub nodes: Vec<NodeVerdict>,
}

/// How a pod and a node suit each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeVerdict {
    /// The node's name.
    pub node: String,
    /// The rules that keep the pod off the node, each with its reason. The pod can go there if there are none.
    pub refusals: Vec<(&'static str, String)>,
    /// The points that each rule gives, weighed, if the pod can go there. The node with the greatest sum is chosen.
    pub scores: Vec<(&'static str, i64)>,
}

/// The kinds of objects that [`explain`] needs, all objects of each: plural and group.
pub const EXPLAINED_BY: [&str; 6] =
    ["nodes", "pods", "namespaces", "persistentvolumeclaims", "persistentvolumes", "storageclasses.storage.k8s.io"];

/// Explains a pod by the objects of its cluster, each with its resource. A pod that has a node is judged as if it had none
/// yet. `None` if the pod is not among the objects.
pub fn explain(config: &Config, now: Time, objects: &[(&str, Tree)], pod: (&str, &str)) -> Option<Explanation> {
    let mut cache = Cache::default();
    let mut scheduler = Scheduler::new(config);
    let mut node = None;
    let pod = Key::new(resource::PODS, pod.0, pod.1);
    for (resource, tree) in objects {
        let key = Key::new(*resource, meta::namespace(tree), meta::name(tree));
        let mut tree = tree.clone();
        if key == pod {
            node = meta::remove(&mut tree, "spec.nodeName").and_then(|node| node.as_str().map(str::to_owned));
        }
        let revision = Revision(meta::resource_version(&tree).parse().unwrap_or(1));
        // What the API shows is an object.
        let Ok(new) = Object::restore(key.clone(), revision, tree.to_string().into()).map(Arc::new) else { continue };
        let last = Arc::clone(&new);
        let seen = cache.apply(now, &Change { revision, key, old: None, new: Some(new), last });
        scheduler.observe(now, &seen);
    }
    let pod = cache.get::<Pod>(&pod)?.clone();
    let refusal = match node {
        Some(_) => None,
        None => {
            scheduler.find(&cache, &pod).err().map(|misfit| scheduler.describe_fit_error(&cache, &pod, &misfit, None))
        }
    };
    Some(Explanation { node, refusal, nodes: scheduler.judge(&cache, &pod) })
}

/// What the words of a refusal leave out: the amounts, or the taint.
fn detail(case: &Case<'_>, node: &NodeInfo<'_>, reason: &Reason) -> String {
    if *reason == Reason::UntoleratedTaint {
        let words = |Taint { key, value, effect, .. }: &Taint| format!(" ({key}={value}:{effect})");
        return filter::unbearable_taint(case, node).map(words).unwrap_or_default();
    }
    let Reason::Insufficient(resource) = reason else { return String::new() };
    let resource: &str = resource;
    let asked = &case.needs.requests;
    let has = &node.node.allocatable;
    let used = node.used;
    let extended = |amounts: &Resources| amounts.extended.get(resource).copied().unwrap_or(0);
    let (asked, free) = match resource {
        "cpu" => (asked.cpu_m, has.cpu_m - used.cpu_m),
        "memory" => (asked.memory, has.memory - used.memory),
        "ephemeral-storage" => (asked.ephemeral, has.ephemeral - used.ephemeral - node.volume_bytes),
        _ => (extended(asked), extended(has) - extended(used)),
    };
    let amount = |amount: i64| match resource {
        "cpu" => format!("{amount}m"),
        "memory" | "ephemeral-storage" => format!("{}Mi", amount >> 20),
        _ => amount.to_string(),
    };
    format!(" (requested {}, available {})", amount(asked), amount(free.max(0)))
}

impl Scheduler {
    /// What each rule says of each node.
    fn judge(&self, cache: &Cache, pod: &Arc<Pod>) -> Vec<NodeVerdict> {
        let mut needs = Needs::of(pod);
        let claims = volumes::wanted(cache, &self.binding, &self.assumed, pod);
        let claims_fault = match claims {
            Ok(claims) => {
                needs.volumes = claims;
                None
            }
            Err(why) => Some(("VolumeBinding", why)),
        };
        let near = PodTopology::of(self.world(cache), &needs, pod, &BTreeSet::new());
        let case = Case { needs: &needs, near: &near };
        let nodes: Vec<_> = self.account.nodes().collect();
        let refusals: Vec<Vec<(&'static str, String)>> = nodes
            .iter()
            .map(|node| {
                let reasons = filter::all_reasons(&case, node).into_iter();
                let told = reasons.map(|(rule, reason)| (rule, format!("{reason}{}", detail(&case, node, &reason))));
                told.chain(claims_fault.clone()).collect()
            })
            .collect();
        let fitting: Vec<_> =
            nodes.iter().zip(&refusals).filter(|(_, why)| why.is_empty()).map(|(node, _)| *node).collect();
        let mut scores = score::by_rule(&needs, &near, pod, self.packs(pod), &fitting).into_iter();
        let verdict = |(node, refusals): (&NodeInfo<'_>, Vec<_>)| NodeVerdict {
            node: node.name.to_owned(),
            scores: if refusals.is_empty() { scores.next().unwrap_or_default() } else { Vec::new() },
            refusals,
        };
        nodes.iter().zip(refusals).map(verdict).collect()
    }
}
