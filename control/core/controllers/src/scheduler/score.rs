//! Node scores: each rule gives every node 0 to 100; the weighted sum decides.

mod affinity;
mod balanced;
mod images;
mod least_allocated;
mod most_allocated;
mod pod_affinity;
mod spread;
mod taints;
mod topology_spread;

use super::account::NodeInfo;
use super::needs::Needs;
use super::pod_topology::PodTopology;
use crate::views::Pod;

/// The input of a rule.
struct Case<'a> {
    needs: &'a Needs,
    pod: &'a Pod,
    nodes: &'a [NodeInfo<'a>],
    near: &'a PodTopology,
}

/// A rule: one score for each node of the case.
type Rule = fn(&Case<'_>) -> Vec<i64>;

/// The best that a rule gives.
const BEST: i64 = 100;

/// A rule with its name and its weights: for pods that are spread over nodes, and for those that fill few.
struct Weighed(&'static str, i64, i64, Rule);

/// The weights of spread pods are those of Kubernetes' default profile, where it has the rule. Among packed ones a full node
/// beats everything but what the pod itself wishes.
const RULES: [Weighed; 9] = [
    Weighed("LeastAllocated", 1, 0, least_allocated::score),
    Weighed("MostAllocated", 0, 5, most_allocated::score),
    Weighed("BalancedAllocation", 1, 0, balanced::score),
    Weighed("SelectorSpread", 2, 0, spread::score),
    Weighed("PodTopologySpread", 2, 10, topology_spread::score),
    Weighed("NodeAffinity", 2, 10, affinity::score),
    Weighed("InterPodAffinity", 2, 10, pod_affinity::score),
    Weighed("TaintToleration", 3, 15, taints::score),
    Weighed("ImageLocality", 1, 1, images::score),
];

/// The score of each node.
pub(super) fn scores(needs: &Needs, near: &PodTopology, pod: &Pod, packs: bool, nodes: &[NodeInfo<'_>]) -> Vec<i64> {
    if nodes.len() == 1 {
        return vec![0];
    }
    let mut sums = vec![0; nodes.len()];
    weigh(&Case { needs, pod, nodes, near }, packs, |at, _, points| sums[at] += points);
    sums
}

/// The points of each node by rule.
pub(super) fn by_rule(
    needs: &Needs,
    near: &PodTopology,
    pod: &Pod,
    packs: bool,
    nodes: &[NodeInfo<'_>],
) -> Vec<Vec<(&'static str, i64)>> {
    let mut all = vec![Vec::new(); nodes.len()];
    weigh(&Case { needs, pod, nodes, near }, packs, |at, name, points| all[at].push((name, points)));
    all
}

/// Gives the points of each node by each rule.
fn weigh(case: &Case<'_>, packs: bool, mut give: impl FnMut(usize, &'static str, i64)) {
    for Weighed(name, spread, pack, rule) in RULES {
        let weight = if packs { pack } else { spread };
        if weight > 0 {
            rule(case).into_iter().enumerate().for_each(|(at, score)| give(at, name, weight * score));
        }
    }
}

/// The share that an amount is of a whole, in so many parts; `None` of nothing.
fn share(amount: i64, whole: i64, parts: i64) -> Option<i64> {
    if whole <= 0 {
        return None;
    }
    // Division by 64 bits is several times as fast, and each pod asks for hundreds.
    let exact = || i128::from(amount) * i128::from(parts) / i128::from(whole);
    Some(match amount.checked_mul(parts) {
        Some(product) => product / whole,
        None => i64::try_from(exact()).unwrap_or(i64::MAX),
    })
}

/// Scores that count against a node, turned around: the highest count gets 0, none gets the best.
fn fewer_is_better(counts: Vec<i64>) -> Vec<i64> {
    let most = counts.iter().copied().max().unwrap_or(0);
    counts.into_iter().map(|count| if most == 0 { BEST } else { BEST - BEST * count / most }).collect()
}
