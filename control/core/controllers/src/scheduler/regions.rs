//! Caches the nodes and domains that a topology spread constraint covers, since many Pods share them and nodes rarely
//! change.

use super::account::{Account, Domain};
use super::filter::fits_affinity;
use super::needs::Needs;
use crate::views::{Neighbours, Node, Spread, Toleration};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Regions that are kept. When more are asked for, the oldest is made anew.
const KEPT_MAX: usize = 64;

/// The nodes and domains that one constraint counts in.
#[derive(Debug, Default)]
pub(super) struct Region {
    /// Nodes whose pods do not count.
    pub(super) left_out: BTreeSet<String>,
    pub(super) domains: BTreeSet<Domain>,
}

/// What a region follows from, besides the nodes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Scope {
    topology_key: String,
    /// Labels that a node must have.
    labels: Vec<String>,
    /// Only nodes that the pod's node affinity allows.
    affinity: Option<Needs>,
    /// Only nodes whose taints are tolerated.
    tolerations: Option<Vec<Toleration>>,
}

impl Scope {
    pub(super) fn of(needs: &Needs, rules: &Neighbours, rule: &Spread) -> Self {
        let hard = rules.spread.iter().filter(|other| rule.hard && other.hard);
        Self {
            topology_key: rule.topology_key.clone(),
            labels: hard.map(|other| other.topology_key.clone()).collect(),
            affinity: rule.honors_affinity.then(|| needs.of_labels()),
            tolerations: rule.honors_taints.then(|| needs.tolerations.clone()),
        }
    }

    fn has(&self, node: &Node) -> bool {
        let tolerates = |tolerations: &Vec<Toleration>| {
            let covered = |taint| tolerations.iter().any(|toleration| toleration.covers(taint));
            node.taints.iter().filter(|taint| taint.effect != "PreferNoSchedule").all(covered)
        };
        self.labels.iter().all(|key| node.object.index.label(key).is_some())
            && self.affinity.as_ref().is_none_or(|needs| fits_affinity(needs, node))
            && self.tolerations.as_ref().is_none_or(tolerates)
    }

    fn region(&self, account: &Account) -> Region {
        let mut region = Region::default();
        for node in account.nodes() {
            if !self.has(node.node) {
                region.left_out.insert(node.name.to_owned());
            } else {
                region.domains.extend(node.domain(&self.topology_key));
            }
        }
        region
    }
}

/// The regions that were asked for, as long as no node changes.
#[derive(Debug, Default)]
pub(super) struct Regions(Vec<(Scope, Arc<Region>)>);

impl Regions {
    pub(super) fn of(&mut self, account: &Account, scope: Scope) -> Arc<Region> {
        if let Some((_, region)) = self.0.iter().find(|(known, _)| *known == scope) {
            return Arc::clone(region);
        }
        if self.0.len() >= KEPT_MAX {
            self.0.remove(0);
        }
        let region = Arc::new(scope.region(account));
        self.0.push((scope, Arc::clone(&region)));
        region
    }
}
