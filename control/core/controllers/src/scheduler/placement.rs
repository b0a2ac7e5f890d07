//! Checks with the scheduler's rules whether Pods of a template may run on a node. Used by controllers that run one Pod
//! per node.

use super::filter;
use super::needs::Needs;
use crate::views::{Node, Taint};
use dhow_api::{Tree, meta};

/// The use of a node for pods of a template.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    Starts,
    /// A pod that is there may stay.
    Stays,
    Never,
}

/// The rules of one pod template.
pub(crate) struct Placement {
    needs: Needs,
    node: String,
}

impl Placement {
    /// Reads the rules in a pod's spec.
    pub(crate) fn of(spec: &Tree) -> Self {
        Self { needs: Needs::of_spec(spec), node: meta::text(spec, "nodeName").to_owned() }
    }

    /// Checks the node name, the node selector and the required node affinity.
    pub(crate) fn selects(&self, node: &Node) -> bool {
        (self.node.is_empty() || self.node == *node.object.key.name) && filter::fits_affinity(&self.needs, node)
    }

    pub(crate) fn tolerates(&self, taint: &Taint) -> bool {
        self.needs.tolerates(taint)
    }

    pub(crate) fn fit(&self, node: &Node) -> Fit {
        if !self.selects(node) {
            return Fit::Never;
        }
        let bears = |effect: &str| {
            let matters = |taint: &&Taint| taint.effect == effect;
            node.taints.iter().filter(matters).all(|taint| self.needs.tolerates(taint))
        };
        match (bears("NoExecute"), bears("NoSchedule")) {
            (true, true) => Fit::Starts,
            (true, false) => Fit::Stays,
            (false, _) => Fit::Never,
        }
    }
}
