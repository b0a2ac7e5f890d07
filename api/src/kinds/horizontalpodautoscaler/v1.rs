//! Conversion for `autoscaling/v1`: the CPU target is a field, and everything else is kept in annotations.

use serde_json::json;

use crate::decode::{self, Validation};
use crate::{Tree, full, meta};

const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";
const CURRENT: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";

/// What the fields of a metric are called: its kind, the names in `v2`, and those in `v1`.
const NAMES: &[(&str, &[(&str, &str)])] = &[
    (
        "resource",
        &[("target.averageUtilization", "targetAverageUtilization"), ("target.averageValue", "targetAverageValue")],
    ),
    (
        "containerResource",
        &[("target.averageUtilization", "targetAverageUtilization"), ("target.averageValue", "targetAverageValue")],
    ),
    (
        "pods",
        &[
            ("metric.name", "metricName"),
            ("metric.selector", "selector"),
            ("target.averageValue", "targetAverageValue"),
        ],
    ),
    (
        "object",
        &[
            ("metric.name", "metricName"),
            ("metric.selector", "selector"),
            ("target.value", "targetValue"),
            ("target.averageValue", "averageValue"),
            ("describedObject", "target"),
        ],
    ),
    (
        "external",
        &[
            ("metric.name", "metricName"),
            ("metric.selector", "metricSelector"),
            ("target.value", "targetValue"),
            ("target.averageValue", "targetAverageValue"),
        ],
    ),
];

/// The same for what is measured.
const CURRENT_NAMES: &[(&str, &[(&str, &str)])] = &[
    (
        "resource",
        &[("current.averageUtilization", "currentAverageUtilization"), ("current.averageValue", "currentAverageValue")],
    ),
    (
        "containerResource",
        &[("current.averageUtilization", "currentAverageUtilization"), ("current.averageValue", "currentAverageValue")],
    ),
    (
        "pods",
        &[
            ("metric.name", "metricName"),
            ("metric.selector", "selector"),
            ("current.averageValue", "currentAverageValue"),
        ],
    ),
    (
        "object",
        &[
            ("metric.name", "metricName"),
            ("metric.selector", "selector"),
            ("current.value", "currentValue"),
            ("current.averageValue", "averageValue"),
            ("describedObject", "target"),
        ],
    ),
    (
        "external",
        &[
            ("metric.name", "metricName"),
            ("metric.selector", "metricSelector"),
            ("current.value", "currentValue"),
            ("current.averageValue", "currentAverageValue"),
        ],
    ),
];

/// Makes a `v1` object of a stored one.
pub(super) fn from_v2(tree: &mut Tree) {
    let metrics = meta::remove(tree, "spec.metrics");
    let mut others = Vec::new();
    for metric in metrics.iter().flat_map(|metrics| metrics.as_array()).flatten() {
        match cpu_percent(metric, "target") {
            Some(percent) => meta::set(tree, "spec.targetCPUUtilizationPercentage", percent),
            None => others.push(renamed(metric, NAMES, |(new, old)| (new, old))),
        }
    }
    let current = meta::remove(tree, "status.currentMetrics");
    let current = current.as_ref().and_then(Tree::as_array).cloned().unwrap_or_default();
    if let Some(percent) = current.iter().find_map(|metric| cpu_percent(metric, "current")) {
        meta::set(tree, "status.currentCPUUtilizationPercentage", percent);
    }
    let current: Vec<Tree> =
        current.iter().map(|metric| renamed(metric, CURRENT_NAMES, |(new, old)| (new, old))).collect();
    let lists =
        [(METRICS, others), (CURRENT, current)].map(|(name, list)| (name, (!list.is_empty()).then(|| json!(list))));
    let rest = [(BEHAVIOR, "spec.behavior"), (CONDITIONS, "status.conditions")];
    let rest = rest.map(|(name, path)| (name, meta::remove(tree, path)));
    for (name, value) in lists.into_iter().chain(rest) {
        if let Some(value) = value {
            meta::set_annotation(tree, name, &value.to_string());
        }
    }
}

/// Makes a stored object of one of `v1`.
pub(super) fn to_v2(tree: &mut Tree) {
    let mut taken = |name: &str| {
        let text = meta::annotation(tree, name)?.to_owned();
        full::remove(meta::map_of(tree.get_mut("metadata")?.get_mut("annotations")?), name);
        serde_json::from_str::<Tree>(&text).ok()
    };
    let [metrics, current, behavior, conditions] = [METRICS, CURRENT, BEHAVIOR, CONDITIONS].map(&mut taken);
    if meta::map(tree, "metadata.annotations").is_some_and(serde_json::Map::is_empty) {
        meta::remove(tree, "metadata.annotations");
    }
    let restored = |list: Option<Tree>, names, part: &str, path: &str| -> Vec<Tree> {
        let list = list.as_ref().and_then(Tree::as_array).cloned().unwrap_or_default();
        let metrics = list.iter().map(|metric| renamed(metric, names, |(new, old)| (old, new)));
        let metrics: Vec<Tree> = metrics.map(|metric| with_type(metric, part)).collect();
        if fits(path, &json!(metrics)) { metrics } else { Vec::new() }
    };
    let mut metrics = restored(metrics, NAMES, "target", "spec.metrics");
    if let Some(percent) = meta::remove(tree, "spec.targetCPUUtilizationPercentage") {
        let target = json!({"type": "Utilization", "averageUtilization": percent});
        metrics.push(json!({"type": "Resource", "resource": {"name": "cpu", "target": target}}));
    }
    let mut current = restored(current, CURRENT_NAMES, "", "status.currentMetrics");
    let percent = meta::remove(tree, "status.currentCPUUtilizationPercentage");
    if let Some(percent) = percent.filter(|_| current.is_empty()) {
        let current_cpu = json!({"name": "cpu", "current": {"averageUtilization": percent}});
        current.push(json!({"type": "Resource", "resource": current_cpu}));
    }
    let lists = [("spec.metrics", metrics), ("status.currentMetrics", current)];
    let lists = lists.map(|(path, list)| (path, (!list.is_empty()).then(|| json!(list))));
    let rest = [("spec.behavior", behavior), ("status.conditions", conditions)];
    let rest = rest.map(|(path, value)| (path, value.filter(|value| fits(path, value))));
    for (path, value) in lists.into_iter().chain(rest) {
        if let Some(value) = value {
            meta::set(tree, path, value);
        }
    }
}

/// Whether a value has the type that the stored field at a path has. Annotations are anybody's text, and an object with a
/// value of another type could not be shown in protobuf.
fn fits(path: &str, value: &Tree) -> bool {
    let mut tree = Tree::Null;
    meta::set(&mut tree, path, value.clone());
    decode::check(&tree, super::HORIZONTAL_POD_AUTOSCALER.schema(), Validation::Ignore).is_ok()
}

/// The percentage of a metric of the CPU, which `v1` has a field for.
fn cpu_percent(metric: &Tree, part: &str) -> Option<i64> {
    let resource = meta::at(metric, "resource").filter(|resource| meta::text(resource, "name") == "cpu")?;
    meta::int(resource, &format!("{part}.averageUtilization"))
}

type Names = &'static [(&'static str, &'static [(&'static str, &'static str)])];

fn renamed(
    metric: &Tree,
    names: Names,
    direction: fn((&'static str, &'static str)) -> (&'static str, &'static str),
) -> Tree {
    let mut metric = metric.clone();
    for (field, pairs) in names {
        let Some(source) = meta::at_mut(&mut metric, field) else { continue };
        let moved: Vec<_> = pairs
            .iter()
            .filter_map(|pair| {
                let (from, to) = direction(*pair);
                Some((to, meta::remove(source, from)?))
            })
            .collect();
        // What has been emptied is not there in the other version.
        for rest in ["target", "metric", "current"] {
            if meta::map(source, rest).is_some_and(|rest| rest.keys().all(|field| field == "type")) {
                meta::remove(source, rest);
            }
        }
        for (to, value) in moved {
            meta::set(source, to, value);
        }
    }
    metric
}

/// Says of a target what it is a target of, which `v1` leaves to its fields.
fn with_type(mut metric: Tree, part: &str) -> Tree {
    for (field, _) in NAMES {
        let Some(target) = meta::at_mut(&mut metric, &format!("{field}.{part}")).filter(|_| !part.is_empty()) else {
            continue;
        };
        let ty = match (meta::at(target, "averageUtilization"), meta::at(target, "value")) {
            (Some(_), _) => "Utilization",
            (None, Some(_)) if meta::at(target, "averageValue").is_none() => "Value",
            _ => "AverageValue",
        };
        meta::set(target, "type", ty);
    }
    metric
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotations_of_another_type_are_left_out() {
        for (name, text) in [
            (METRICS, r#"[{"type": "Resource", "resource": {"name": "cpu", "targetAverageValue": {}}}]"#),
            (METRICS, "5"),
            (CURRENT, "[5]"),
            (BEHAVIOR, r#"{"scaleUp": {"tolerance": []}}"#),
            (CONDITIONS, "[5]"),
        ] {
            let mut tree = json!({"metadata": {"annotations": {name: text}}, "spec": {"maxReplicas": 3}});
            to_v2(&mut tree);
            assert_eq!(tree, json!({"metadata": {}, "spec": {"maxReplicas": 3}}), "{text}");
        }
    }
}
