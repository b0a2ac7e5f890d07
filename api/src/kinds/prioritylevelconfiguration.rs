//! PriorityLevelConfiguration: the concurrency limit of a priority level.

use super::flowschema::known;
use super::{Column, Kind, Rules, Subresource, common, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

const QUEUES_MAX: i64 = 10_000_000;

/// PriorityLevelConfiguration.
pub(super) static PRIORITY_LEVEL_CONFIGURATION: Kind = Kind::BuiltIn(&Rules {
    group: "flowcontrol.apiserver.k8s.io",
    kind: "PriorityLevelConfiguration",
    plural: "prioritylevelconfigurations",
    namespaced: false,
    schema: "io.k8s.api.flowcontrol.v1.PriorityLevelConfiguration",
    subresources: &[Subresource::Status],
    has_generation: true,
    default,
    prepare_create: common::begin,
    prepare_update: common::keep_status,
    validate: validate_spec,
    columns: &[
        Column::name(),
        Column::new("Type", "Whether there is a limit."),
        Column::new("NominalConcurrencyShares", "The level's share of the server's concurrency limit."),
        Column::new("Queues", "The number of queues."),
        Column::new("HandSize", "The number of queues that a flow may use."),
        Column::new("QueueLengthLimit", "The maximum number of requests in a queue."),
        Column::age(),
    ],
    cells: |tree, now| {
        let number = |path: &str| -> Tree {
            meta::int(tree, &format!("spec.limited.{path}")).map_or_else(|| "<none>".into(), Tree::from)
        };
        vec![
            meta::name(tree).into(),
            meta::text(tree, "spec.type").into(),
            number("nominalConcurrencyShares"),
            number("limitResponse.queuing.queues"),
            number("limitResponse.queuing.handSize"),
            number("limitResponse.queuing.queueLengthLimit"),
            crate::table::age(tree, now),
        ]
    },
    ..plain()
});

fn default(tree: &mut Tree) {
    for (part, shares) in [("spec.exempt", 0), ("spec.limited", 30)] {
        if meta::map(tree, part).is_some() {
            meta::set_default(tree, &format!("{part}.nominalConcurrencyShares"), shares);
            meta::set_default(tree, &format!("{part}.lendablePercent"), 0);
        }
    }
    let queuing = "spec.limited.limitResponse.queuing";
    if meta::map(tree, queuing).is_some() {
        for (field, value) in [("handSize", 8), ("queues", 64), ("queueLengthLimit", 50)] {
            let path = format!("{queuing}.{field}");
            if meta::int(tree, &path).unwrap_or(0) == 0 {
                meta::set(tree, &path, value);
            }
        }
    }
}

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    let ty = meta::text(tree, "spec.type");
    if (ty == "Exempt") != (meta::name(tree) == "exempt") {
        faults.push(Fault::invalid(path.field("type"), ty, "must be 'Exempt' if and only if `name` is 'exempt'"));
    }
    let [exempt, limited] = ["spec.exempt", "spec.limited"].map(|part| meta::at(tree, part));
    match ty {
        "Exempt" if limited.is_some() => {
            faults.push(Fault::forbidden(path.field("limited"), "must be nil if the type is not Limited"));
        }
        "Limited" if exempt.is_some() => {
            faults.push(Fault::forbidden(path.field("exempt"), "must be nil if the type is Limited"));
        }
        "Limited" if limited.is_none() => {
            faults.push(Fault::required(path.field("limited"), "must not be empty when type is Limited"));
        }
        ty => known(&path.field("type"), ty, &["Exempt", "Limited"], faults),
    }
    for (field, part) in [("exempt", exempt), ("limited", limited)] {
        let (path, Some(part)) = (path.field(field), part) else { continue };
        for field in ["nominalConcurrencyShares", "borrowingLimitPercent"] {
            if let Some(number) = meta::int(part, field).filter(|number| *number < 0) {
                faults.push(Fault::invalid(path.field(field), number, "must be a non-negative integer"));
            }
        }
        if let Some(percent) = meta::int(part, "lendablePercent").filter(|percent| !(0..=100).contains(percent)) {
            let words = validate::range_fault(0, 100);
            faults.push(Fault::invalid(path.field("lendablePercent"), percent, words));
        }
    }
    if let Some(response) = limited.map(|limited| limited.get("limitResponse").unwrap_or(&Tree::Null)) {
        respond(&path.field("limited.limitResponse"), response, faults);
    }
}

fn respond(path: &Path<'_>, response: &Tree, faults: &mut Faults) {
    let at = path.field("queuing");
    match (meta::text(response, "type"), meta::at(response, "queuing")) {
        ("Reject", Some(_)) => {
            faults.push(Fault::forbidden(at, "must be nil if limited.limitResponse.type is not Limited"));
        }
        ("Queue", None) => {
            faults.push(Fault::required(at, "must not be empty if limited.limitResponse.type is Limited"));
        }
        ("Queue", Some(queuing)) => {
            let number = |field: &str| meta::int(queuing, field).unwrap_or(0);
            for field in ["queueLengthLimit", "queues", "handSize"] {
                if number(field) <= 0 {
                    faults.push(Fault::invalid(at.field(field), number(field), "must be positive"));
                }
            }
            let queues = number("queues");
            let hand = number("handSize");
            if queues > QUEUES_MAX {
                let words = format!("must not be greater than {QUEUES_MAX}");
                faults.push(Fault::invalid(at.field("queues"), queues, words));
            }
            if queues > 0 && hand > queues {
                let words = format!("should not be greater than queues ({queues})");
                faults.push(Fault::invalid(at.field("handSize"), hand, words));
            }
        }
        (ty, _) => known(&path.field("type"), ty, &["Queue", "Reject"], faults),
    }
}
