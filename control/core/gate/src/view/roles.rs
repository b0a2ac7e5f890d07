//! An index of the RBAC roles and bindings, which a [`View`] may cache and update.

use super::View;
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) const CLUSTER_ROLES: &str = "clusterroles.rbac.authorization.k8s.io";
pub(crate) const ROLES: &str = "roles.rbac.authorization.k8s.io";
pub(crate) const CLUSTER_ROLE_BINDINGS: &str = "clusterrolebindings.rbac.authorization.k8s.io";
pub(crate) const ROLE_BINDINGS: &str = "rolebindings.rbac.authorization.k8s.io";

/// All role bindings, with the rules of their roles resolved.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    /// By namespace and name; those of the whole cluster have no namespace.
    bindings: BTreeMap<Arc<str>, BTreeMap<Arc<str>, Binding>>,
    /// The rules of the existing roles that bindings have named.
    roles: BTreeMap<Key, Arc<Vec<Tree>>>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Binding {
    pub(crate) subjects: Arc<[Tree]>,
    pub(crate) role: Key,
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
        let mut policy = Policy::default();
        for object in [CLUSTER_ROLE_BINDINGS, ROLE_BINDINGS].into_iter().flat_map(|resource| view.list(resource)) {
            policy.insert(view, &object);
        }
        policy
    }

    /// Reads the roles and bindings that have changed. Only a ClusterRole, which may be a part of others, makes it read all.
    pub fn update(&mut self, view: &dyn View, changed: &BTreeSet<Key>) {
        if changed.iter().any(|key| *key.resource == *CLUSTER_ROLES) {
            *self = Policy::read(view);
            return;
        }
        let (roles, bindings): (Vec<&Key>, Vec<&Key>) = changed.iter().partition(|key| *key.resource == *ROLES);
        for role in roles {
            self.roles.remove(role);
            let rules = self.rules(view, role);
            let bindings = self.bindings.get_mut(&role.namespace).into_iter().flat_map(BTreeMap::values_mut);
            bindings.filter(|binding| binding.role == *role).for_each(|binding| binding.rules = rules.clone());
        }
        for key in bindings {
            self.remove(key);
            if let Some(object) = view.get(key) {
                self.insert(view, &object);
            }
        }
    }

    /// Returns the bindings of a namespace, or the cluster-wide ones if `namespace` is empty.
    pub(crate) fn bindings_in(&self, namespace: &str) -> impl Iterator<Item = &Binding> + use<'_> {
        self.bindings.get(namespace).into_iter().flat_map(BTreeMap::values)
    }

    fn insert(&mut self, view: &dyn View, object: &Object) {
        let Key { namespace, name, .. } = &object.key;
        let tree = object.tree();
        let Some(role) = role_key(&tree["roleRef"], namespace) else { return };
        let binding = Binding { subjects: meta::list(&tree, "subjects").into(), rules: self.rules(view, &role), role };
        self.bindings.entry(namespace.clone()).or_default().insert(name.clone(), binding);
    }

    fn remove(&mut self, binding: &Key) {
        let Some(bindings) = self.bindings.get_mut(&binding.namespace) else { return };
        bindings.remove(&binding.name);
        if bindings.is_empty() {
            self.bindings.remove(&binding.namespace);
        }
    }

    fn rules(&mut self, view: &dyn View, role: &Key) -> Arc<Vec<Tree>> {
        if !self.roles.contains_key(role) {
            self.roles.extend(rules_of(role, view).map(|rules| (role.clone(), Arc::new(rules))));
        }
        self.roles.get(role).cloned().unwrap_or_default()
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
