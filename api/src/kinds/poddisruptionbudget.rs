//! PodDisruptionBudget: limits the number of selected Pods that are unavailable at once.

use serde_json::json;

use super::{Column, Kind, Rules, Subresource, common, plain, workload};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, selector, validate};

/// PodDisruptionBudget.
pub(super) static POD_DISRUPTION_BUDGET: Kind = Kind::BuiltIn(&Rules {
    group: "policy",
    kind: "PodDisruptionBudget",
    plural: "poddisruptionbudgets",
    short_names: &["pdb"],
    schema: "io.k8s.api.policy.v1.PodDisruptionBudget",
    subresources: &[Subresource::Status],
    has_generation: true,
    allow_unconditional_update: false,
    prepare_create: |tree| {
        common::begin(tree);
        let none = json!({"disruptionsAllowed": 0, "currentHealthy": 0, "desiredHealthy": 0, "expectedPods": 0});
        meta::set(tree, "status", none);
    },
    prepare_update: common::keep_status,
    validate: validate_spec,
    columns: &[
        Column::name(),
        Column::new("Min Available", "The minimum number of available Pods."),
        Column::new("Max Unavailable", "The maximum number of unavailable Pods."),
        Column::new("Allowed Disruptions", "The number of Pods that may be evicted now.").integer(),
        Column::age(),
    ],
    cells: |tree, now| {
        let shown = |field: &str| match meta::at(tree, field) {
            Some(Tree::String(text)) => text.clone(),
            Some(number) => number.to_string(),
            None => "N/A".to_owned(),
        };
        vec![
            meta::name(tree).into(),
            shown("spec.minAvailable").into(),
            shown("spec.maxUnavailable").into(),
            meta::int(tree, "status.disruptionsAllowed").unwrap_or(0).into(),
            crate::table::age(tree, now),
        ]
    },
    ..plain()
});

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    let bounds = ["minAvailable", "maxUnavailable"];
    let given = bounds.map(|field| meta::at(tree, &format!("spec.{field}")));
    if given.iter().all(Option::is_some) {
        let spec = meta::at(tree, "spec").cloned().unwrap_or(Tree::Null);
        faults.push(Fault::invalid(path, spec, "minAvailable and maxUnavailable cannot be both set"));
    }
    for (field, value) in bounds.into_iter().zip(given) {
        workload::share(&path.field(field), value, faults);
    }
    selector::validate(&path.field("selector"), &tree["spec"]["selector"], faults);
    let policy = meta::text(tree, "spec.unhealthyPodEvictionPolicy");
    let supported = &["AlwaysAllow", "IfHealthyBudget"];
    validate::one_of(&path.field("unhealthyPodEvictionPolicy"), policy, supported, faults);
}
