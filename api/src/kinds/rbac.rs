//! Role, ClusterRole and their bindings, which grant permissions.

use super::common::{self, CREATED_AT, entries, set_text};
use super::{Column, Kind, Rules, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, selector, validate};

const GROUP: &str = "rbac.authorization.k8s.io";

/// Role.
pub(super) static ROLE: Kind = Kind::BuiltIn(&Rules {
    kind: "Role",
    plural: "roles",
    schema: "io.k8s.api.rbac.v1.Role",
    validate: |tree, faults| rules(tree, true, faults),
    ..of_all()
});

/// ClusterRole.
pub(super) static CLUSTER_ROLE: Kind = Kind::BuiltIn(&Rules {
    kind: "ClusterRole",
    plural: "clusterroles",
    namespaced: false,
    schema: "io.k8s.api.rbac.v1.ClusterRole",
    validate: |tree, faults| {
        rules(tree, false, faults);
        aggregation(tree, faults);
    },
    ..of_all()
});

/// RoleBinding.
pub(super) static ROLE_BINDING: Kind = Kind::BuiltIn(&Rules {
    kind: "RoleBinding",
    plural: "rolebindings",
    schema: "io.k8s.api.rbac.v1.RoleBinding",
    validate: |tree, faults| binding(tree, &["ClusterRole", "Role"], faults),
    ..of_bindings()
});

/// ClusterRoleBinding.
pub(super) static CLUSTER_ROLE_BINDING: Kind = Kind::BuiltIn(&Rules {
    kind: "ClusterRoleBinding",
    plural: "clusterrolebindings",
    namespaced: false,
    schema: "io.k8s.api.rbac.v1.ClusterRoleBinding",
    validate: |tree, faults| binding(tree, &["ClusterRole"], faults),
    ..of_bindings()
});

const fn of_all() -> Rules {
    Rules {
        group: GROUP,
        allow_create_on_update: true,
        name_faults: common::path_segment,
        columns: CREATED_AT,
        cells: common::created_at,
        ..plain()
    }
}

const BINDING_COLUMNS: &[Column] = &[
    Column::name(),
    Column::new("Role", "The role that is granted."),
    Column::age(),
    Column::new("Users", "The users in the binding.").wide(),
    Column::new("Groups", "The groups in the binding.").wide(),
    Column::new("ServiceAccounts", "The ServiceAccounts in the binding.").wide(),
];

const fn of_bindings() -> Rules {
    Rules {
        default: |tree| {
            set_text(tree, "roleRef.apiGroup", GROUP);
            for subject in entries(tree, "subjects") {
                if matches!(meta::text(subject, "kind"), "User" | "Group") {
                    set_text(subject, "apiGroup", GROUP);
                }
            }
        },
        validate_update: |new, old, faults| {
            if new.get("roleRef") != old.get("roleRef") {
                let role = new.get("roleRef").cloned().unwrap_or(Tree::Null);
                faults.push(Fault::invalid("roleRef", role, "cannot change roleRef"));
            }
        },
        columns: BINDING_COLUMNS,
        cells: |tree, now| {
            let role = format!("{}/{}", meta::text(tree, "roleRef.kind"), meta::text(tree, "roleRef.name"));
            let subjects = |kind: &str| -> Tree {
                let of_kind = meta::list(tree, "subjects").iter().filter(|subject| meta::text(subject, "kind") == kind);
                let names = of_kind.map(|subject| match (kind, meta::text(subject, "namespace")) {
                    ("ServiceAccount", namespace) => format!("{namespace}/{}", meta::text(subject, "name")),
                    _ => meta::text(subject, "name").to_owned(),
                });
                names.collect::<Vec<_>>().join(", ").into()
            };
            let mut cells = vec![meta::name(tree).into(), role.into(), crate::table::age(tree, now)];
            cells.extend(["User", "Group", "ServiceAccount"].map(subjects));
            cells
        },
        ..of_all()
    }
}

fn rules(tree: &Tree, namespaced: bool, faults: &mut Faults) {
    let path = Path::root("rules");
    for (i, rule) in meta::list(tree, "rules").iter().enumerate() {
        let path = path.index(i);
        let none = |field: &str| meta::list(rule, field).is_empty();
        if none("verbs") {
            faults.push(Fault::required(path.field("verbs"), "verbs must contain at least one value"));
        }
        if let [_, ..] = meta::list(rule, "nonResourceURLs") {
            let path = path.field("nonResourceURLs");
            let urls = rule["nonResourceURLs"].clone();
            if namespaced {
                let words = "namespaced rules cannot apply to non-resource URLs";
                faults.push(Fault::invalid(path, urls.clone(), words));
            }
            if !none("apiGroups") || !none("resources") || !none("resourceNames") {
                let words = "rules cannot apply to both regular resources and non-resource URLs";
                faults.push(Fault::invalid(path, urls, words));
            }
            continue;
        }
        if none("apiGroups") {
            faults.push(Fault::required(path.field("apiGroups"), "resource rules must supply at least one api group"));
        }
        if none("resources") {
            faults.push(Fault::required(path.field("resources"), "resource rules must supply at least one resource"));
        }
    }
}

fn aggregation(tree: &Tree, faults: &mut Faults) {
    let Some(rule) = meta::at(tree, "aggregationRule") else { return };
    let path = Path::root("aggregationRule.clusterRoleSelectors");
    let selectors = meta::list(rule, "clusterRoleSelectors");
    if selectors.is_empty() {
        let words = "at least one clusterRoleSelector required if aggregationRule is non-nil";
        faults.push(Fault::required(path, words));
    }
    for (i, tree) in selectors.iter().enumerate() {
        selector::validate(&path.index(i), tree, faults);
    }
}

fn binding(tree: &Tree, roles: &[&str], faults: &mut Faults) {
    let path = Path::root("roleRef");
    let group = meta::text(tree, "roleRef.apiGroup");
    let kind = meta::text(tree, "roleRef.kind");
    let name = meta::text(tree, "roleRef.name");
    if group != GROUP {
        faults.push(Fault::not_supported(path.field("apiGroup"), group, &[GROUP]));
    }
    if !roles.contains(&kind) {
        faults.push(Fault::not_supported(path.field("kind"), kind, roles));
    }
    validate::required_name(&path.field("name"), name, common::path_segment, faults);
    let path = Path::root("subjects");
    for (i, one) in meta::list(tree, "subjects").iter().enumerate() {
        subject(&path.index(i), one, roles.len() == 1, faults);
    }
}

fn subject(path: &Path<'_>, subject: &Tree, needs_namespace: bool, faults: &mut Faults) {
    let name = meta::text(subject, "name");
    let group = meta::text(subject, "apiGroup");
    if name.is_empty() {
        faults.push(Fault::required(path.field("name"), ""));
    }
    match meta::text(subject, "kind") {
        "ServiceAccount" => {
            if !name.is_empty() {
                validate::push_all(&path.field("name"), name, validate::dns1123_subdomain(name), faults);
            }
            if !group.is_empty() {
                faults.push(Fault::not_supported(path.field("apiGroup"), group, &[""]));
            }
            if needs_namespace && meta::text(subject, "namespace").is_empty() {
                faults.push(Fault::required(path.field("namespace"), ""));
            }
        }
        "User" | "Group" if group != GROUP => {
            faults.push(Fault::not_supported(path.field("apiGroup"), group, &[GROUP]));
        }
        "User" | "Group" => {}
        kind => faults.push(Fault::not_supported(path.field("kind"), kind, &["Group", "ServiceAccount", "User"])),
    }
}
