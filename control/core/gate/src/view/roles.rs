//! An index of the RBAC roles and bindings, which a [`View`] may cache until one of them changes.

use super::View;
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_state::Key;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) const CLUSTER_ROLES: &str = "clusterroles.rbac.authorization.k8s.io";
pub(crate) const ROLES: &str = "roles.rbac.authorization.k8s.io";
pub(crate) const CLUSTER_ROLE_BINDINGS: &str = "clusterrolebindings.rbac.authorization.k8s.io";
pub(crate) const ROLE_BINDINGS: &str = "rolebindings.rbac.authorization.k8s.io";

/// All role bindings, with the rules of their roles resolved.
#[derive(Debug)]
pub struct Policy {
    /// By namespace; those of the whole cluster have none.
    bindings: BTreeMap<Arc<str>, Vec<Binding>>,
}

#[derive(Debug)]
pub(crate) struct Binding {
    pub(crate) subjects: Vec<Tree>,
    /// Shared by all bindings of the role.
    pub(crate) rules: Arc<Vec<Tree>>,
}

impl Policy {
    /// Whether a change of this resource makes it another policy.
    pub fn depends_on(resource: &str) -> bool {
        [CLUSTER_ROLES, ROLES, CLUSTER_ROLE_BINDINGS, ROLE_BINDINGS].contains(&resource)
    }

    /// Reads all bindings, and the roles that they name.
    pub fn read(view: &dyn View) -> Policy {
        let mut roles: BTreeMap<Key, Arc<Vec<Tree>>> = BTreeMap::new();
        let mut bindings: BTreeMap<Arc<str>, Vec<Binding>> = BTreeMap::new();
        for object in [CLUSTER_ROLE_BINDINGS, ROLE_BINDINGS].into_iter().flat_map(|resource| view.list(resource)) {
            let (namespace, tree) = (&object.key.namespace, object.tree());
            let Some(role) = role_key(&tree["roleRef"], namespace) else { continue };
            let rules = roles.entry(role).or_insert_with_key(|key| Arc::new(rules_of(key, view).unwrap_or_default()));
            let binding = Binding { subjects: meta::list(&tree, "subjects").to_vec(), rules: rules.clone() };
            bindings.entry(namespace.clone()).or_default().push(binding);
        }
        Policy { bindings }
    }

    /// Returns the bindings of a namespace, or the cluster-wide ones if `namespace` is empty.
    pub(crate) fn bindings_in(&self, namespace: &str) -> &[Binding] {
        self.bindings.get(namespace).map_or(&[], Vec::as_slice)
    }
}

/// The role that a binding names, if one in that namespace can name it.
pub(crate) fn role_key(reference: &Tree, namespace: &str) -> Option<Key> {
    let name = meta::text(reference, "name");
    match meta::text(reference, "kind") {
        "Role" if !namespace.is_empty() => Some(Key::new(ROLES, namespace, name)),
        "ClusterRole" => Some(Key::new(CLUSTER_ROLES, "", name)),
        _ => None,
    }
}

/// The rules of a role, if it is there.
pub(crate) fn rules_of(role: &Key, view: &dyn View) -> Option<Vec<Tree>> {
    view.get(role).map(|role| sum(&role.tree(), view, AGGREGATION_DEPTH_MAX))
}

/// Sums of sums of sums: `admin` has what `edit` has, which has what `view` has.
const AGGREGATION_DEPTH_MAX: usize = 4;

/// The rules of a role. Of one that is the sum of others theirs count, whatever it was last shown with.
fn sum(role: &Tree, view: &dyn View, depth: usize) -> Vec<Tree> {
    let selectors = meta::list(role, "aggregationRule.clusterRoleSelectors");
    if selectors.is_empty() {
        return meta::list(role, "rules").to_vec();
    }
    if depth == 0 {
        return Vec::new();
    }
    let selectors: Vec<LabelSelector> =
        selectors.iter().filter_map(|tree| LabelSelector::from_tree(tree).ok()).collect();
    let parts = view.list(CLUSTER_ROLES).into_iter();
    let parts = parts.filter(|part| selectors.iter().any(|selector| selector.matches(|label| part.index.label(label))));
    parts.flat_map(|part| sum(&part.tree(), view, depth - 1)).collect()
}
