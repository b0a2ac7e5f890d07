//! Writes the combined rules into aggregated ClusterRoles. This is informational: the gate computes the effective rules
//! itself.

use crate::cache::{Cache, Seen};
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::resource;
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use std::sync::Arc;

pub(crate) const CONTROLLER: Controller = Controller { name: "clusterrole-aggregation-controller", wakes, reconcile };

/// There is one round for all sums: a role may be a part of any of them.
fn wakes(_: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(resource::CLUSTER_ROLES) {
        wake(Key::new(resource::CLUSTER_ROLES, "", ""));
    }
}

fn reconcile(ctx: &Ctx<'_>, _: &Key) -> Plan {
    let roles = ctx.cache.all_of(resource::CLUSTER_ROLES, "");
    let mut plan = Plan { cost_us: roles.len() as u64 * 5, ..Plan::default() };
    for role in roles.iter().filter(|role| !role.index.deleting) {
        let rule = role.part("aggregationRule");
        let selectors = meta::list(&rule, "clusterRoleSelectors").iter();
        let selectors: Vec<_> = selectors.filter_map(|selector| LabelSelector::from_tree(selector).ok()).collect();
        if selectors.is_empty() {
            continue;
        }
        let rules = sum(role, &selectors, &roles);
        let mut tree = role.tree();
        if meta::list(&tree, "rules") != rules {
            meta::set(&mut tree, "rules", rules);
            plan.write(Write::Update { tree });
        }
    }
    plan
}

/// What the selected roles allow, each rule once.
fn sum(of: &Object, selectors: &[LabelSelector], roles: &[&Arc<Object>]) -> Vec<Tree> {
    let mut rules: Vec<Tree> = Vec::new();
    let is_part = |role: &&&Arc<Object>| {
        role.key != of.key && selectors.iter().any(|selector| selector.matches_labels(&role.index.labels))
    };
    for part in roles.iter().filter(is_part) {
        let Tree::Array(more) = part.part("rules") else { continue };
        for rule in more {
            if !rules.contains(&rule) {
                rules.push(rule);
            }
        }
    }
    rules
}
