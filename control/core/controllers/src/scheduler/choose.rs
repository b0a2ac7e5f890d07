//! Selects the best node for a Pod, or returns the reasons why none fits.

use super::account::NodeInfo;
use super::filter::{self, Case, Reason};
use super::needs::Needs;
use super::pod_topology::ClusterView;
use super::preemption::claimed;
use super::volumes::{self, Choice, VolumeNeeds};
use super::{Scheduler, copies, score};
use crate::cache::Cache;
use crate::views::Pod;
use dhow_types::ColdSort as _;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Up to this number of nodes the best of all that fit is chosen; of more, the best of so many, taken at random.
const COMPARED_MAX: usize = 100;

/// Why a pod has no node.
#[derive(Clone, Debug)]
pub(super) struct FitError {
    pub(super) why: String,
    pub(super) nodes: usize,
    /// Nodes that might take it if other pods left.
    pub(super) freeable: usize,
}

/// The chosen node of a pod, and the volumes for its claims.
pub(super) struct Assignment {
    pub(super) node: String,
    pub(super) volumes: Vec<Choice>,
}

impl Scheduler {
    /// What a pod's claims ask of its node, or why they cannot be used yet.
    pub(super) fn volumes(&self, cache: &Cache, pod: &Pod) -> Result<VolumeNeeds, FitError> {
        volumes::wanted(cache, &self.binding, &self.assumed, pod).map_err(|why| {
            let nodes = self.account.nodes().count();
            FitError { why: format!("0/{nodes} nodes are available: {why}."), nodes, freeable: 0 }
        })
    }

    /// What a pod and its claims ask of its node, or why the claims cannot be used yet.
    pub(super) fn needs(&self, cache: &Cache, pod: &Pod) -> Result<Needs, FitError> {
        Ok(Needs { volumes: self.volumes(cache, pod)?, ..Needs::of(pod) })
    }

    /// The best node for a pod and its volumes, or why there is none.
    pub(super) fn find(&mut self, cache: &Cache, pod: &Arc<Pod>) -> Result<Assignment, FitError> {
        let needs = self.needs(cache, pod)?;
        self.place(cache, &needs, pod)
    }

    /// The best node, or why there is none.
    pub(super) fn place(&mut self, cache: &Cache, needs: &Needs, pod: &Arc<Pod>) -> Result<Assignment, FitError> {
        if let Some(rules) = &pod.neighbours {
            self.account.learn(rules);
        }
        let world = ClusterView { cache, account: &self.account, assumed: &self.assumed, nominated: &self.nominated };
        let near = self.known.take(world, needs, pod);
        let preferred = copies::preferred(&needs.volumes.copies).into_iter().find_map(|nodes| {
            let needs =
                Needs { volumes: VolumeNeeds { within: Some(nodes), ..needs.volumes.clone() }, ..needs.clone() };
            self.choose(&Case { needs: &needs, near: &near }, pod).ok()
        });
        let placed = preferred.map_or_else(|| self.choose(&Case { needs, near: &near }, pod), Ok);
        self.known.keep(needs, pod, near);
        placed
    }

    fn choose(&mut self, case: &Case<'_>, pod: &Pod) -> Result<Assignment, FitError> {
        let Case { needs, near } = case;
        let mut reasons: BTreeMap<Reason, usize> = BTreeMap::new();
        let mut nodes = 0;
        let mut freeable = 0;
        let compared = if self.packs(pod) { self.account.len() } else { COMPARED_MAX };
        let mut fitting = Vec::with_capacity(compared.min(self.account.len()));
        let claimed = claimed(&self.nominated, pod);
        // Where not all are compared, each pod begins where the one before has ended.
        let mut next = if self.account.len() > compared { self.next } else { 0 };
        for (following, node) in self.account.nodes_from(next) {
            nodes += 1;
            next = following;
            let mut why = filter::reasons(case, &node);
            if why.is_empty() {
                why = self.reserved(case, claimed.get(node.name), &node);
            }
            if why.is_empty() {
                fitting.push(node);
                if fitting.len() >= compared {
                    break;
                }
            } else if pod.preempts && fitting.is_empty() && filter::could_come_free(case, &node, &why) {
                freeable += 1;
            }
            for reason in why {
                *reasons.entry(reason).or_default() += 1;
            }
        }
        self.next = next;
        if nodes == 0 {
            return Err(FitError { why: "no nodes available to schedule pods".into(), nodes, freeable });
        }
        if fitting.is_empty() {
            let mut counted: Vec<String> = reasons.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
            counted.cold_sort();
            let why = format!("0/{nodes} nodes are available: {}.", counted.join(", "));
            return Err(FitError { why, nodes, freeable });
        }
        let scores = score::scores(needs, near, pod, self.packs(pod), &fitting);
        let best = scores.iter().copied().max().unwrap_or(0);
        let equals: Vec<usize> = (0..fitting.len()).filter(|at| scores[*at] == best).collect();
        let chosen = equals[usize::try_from(self.rng.below(equals.len() as u64)).unwrap_or(0)];
        let node = &fitting[chosen];
        let volumes = volumes::choose(&needs.volumes, node.node).unwrap_or_default();
        Ok(Assignment { node: node.name.to_owned(), volumes })
    }

    /// Whether a pod goes where others are, and not where there is most room.
    pub(super) fn packs(&self, pod: &Pod) -> bool {
        self.packs || pod.packs
    }

    /// Why a pod does not fit beside those that room is being made for.
    fn reserved(&self, case: &Case<'_>, others: Option<&Vec<&Arc<Pod>>>, node: &NodeInfo<'_>) -> Vec<Reason> {
        let Some(others) = others else { return Vec::new() };
        let Some(mut taken) = self.account.taken(node.name) else { return Vec::new() };
        others.iter().for_each(|other| taken.add(other));
        self.account.info_of(&taken).map(|info| filter::reasons(case, &info)).unwrap_or_default()
    }
}
