//! IngressClass: selects the controller for Ingresses.

use super::{Column, Kind, Rules, common, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// The annotation that makes a class the one of ingresses that name none.
const IS_DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";
/// Longest name of a controller.
const CONTROLLER_MAX: usize = 250;

/// IngressClass.
pub(super) static INGRESS_CLASS: Kind = Kind::BuiltIn(&Rules {
    group: "networking.k8s.io",
    kind: "IngressClass",
    plural: "ingressclasses",
    namespaced: false,
    schema: "io.k8s.api.networking.v1.IngressClass",
    has_generation: true,
    default: |tree| {
        if let Some(parameters) = meta::at_mut(tree, "spec.parameters") {
            common::set_text(parameters, "scope", "Cluster");
        }
    },
    prepare_create: |tree| meta::set_generation(tree, 1),
    prepare_update: common::keep_status,
    validate: validate_spec,
    validate_update: |new, old, faults| {
        let path = "spec.controller";
        validate::immutable(&Path::root(path), meta::at(new, path), meta::at(old, path), faults);
    },
    columns: &[
        Column::name(),
        Column::new("Controller", "The controller for Ingresses of this class."),
        Column::new("Parameters", "The controller's parameters."),
        Column::age(),
    ],
    cells: |tree, now| {
        let default = if is_default(tree) { " (default)" } else { "" };
        let parameters = meta::at(tree, "spec.parameters").map_or_else(
            || "<none>".to_owned(),
            |to| {
                let group = meta::at(to, "apiGroup").and_then(Tree::as_str);
                let group = group.map_or_else(String::new, |group| format!(".{group}"));
                format!("{}{group}/{}", meta::text(to, "kind"), meta::text(to, "name"))
            },
        );
        vec![
            format!("{}{default}", meta::name(tree)).into(),
            meta::text(tree, "spec.controller").into(),
            parameters.into(),
            crate::table::age(tree, now),
        ]
    },
    ..plain()
});

/// Whether a class is the one of ingresses that name none.
fn is_default(class: &Tree) -> bool {
    meta::annotation(class, IS_DEFAULT) == Some("true")
}

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    let controller = meta::text(tree, "spec.controller");
    if controller.len() > CONTROLLER_MAX {
        faults.push(Fault::too_long(path.field("controller"), CONTROLLER_MAX));
    }
    common::prefixed_path(&path.field("controller"), controller, faults);
    let Some(parameters) = meta::at(tree, "spec.parameters") else { return };
    let path = path.field("parameters");
    common::reference(&path, parameters, faults);
    let namespace = meta::at(parameters, "namespace").and_then(Tree::as_str);
    let at = path.field("namespace");
    match (meta::text(parameters, "scope"), namespace) {
        ("", _) => faults.push(Fault::required(path.field("scope"), "")),
        ("Namespace", None) => faults.push(Fault::required(at, "`parameters.scope` is set to 'Namespace'")),
        ("Namespace", Some(name)) => validate::push_all(&at, name, validate::dns1123_label(name), faults),
        ("Cluster", Some(_)) => faults.push(Fault::forbidden(at, "`parameters.scope` is set to 'Cluster'")),
        ("Cluster", None) => {}
        (scope, _) => faults.push(Fault::not_supported(path.field("scope"), scope, &["Cluster", "Namespace"])),
    }
}
