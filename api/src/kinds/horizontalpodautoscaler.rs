//! HorizontalPodAutoscaler: scales a workload by its metrics. `autoscaling/v2` is stored, and `v1` is converted from
//! it.

use serde_json::json;

use super::{Column, Form, Kind, Rules, Subresource, common, plain};
use crate::field::{Fault, Faults, Path};
use crate::quantity::Quantity;
use crate::{Tree, meta, validate};

mod v1;

/// Metrics of pods that need no metrics API: the HTTP requests that clients make a second, and those under way at a time.
pub const HTTP_METRICS: [&str; 2] = ["http_requests_per_second", "http_requests_in_flight"];

/// The requests a second that pods answer with an error of their own. For comparing pods, not for scaling them.
pub const HTTP_ERRORS: &str = "http_errors_per_second";

/// The target of those who name no metric, in per cent of the requested CPU.
const CPU_PERCENT: i64 = 80;
/// How many metrics a cell shows before it only counts.
const METRICS_SHOWN: usize = 2;
/// The longest period of a scaling policy.
const PERIOD_MAX_S: i64 = 1800;
/// The longest time to look back.
const WINDOW_MAX_S: i64 = 3600;

/// HorizontalPodAutoscaler of `autoscaling/v2`.
pub(super) static HORIZONTAL_POD_AUTOSCALER: Kind = Kind::BuiltIn(&Rules {
    version: "v2",
    schema: "io.k8s.api.autoscaling.v2.HorizontalPodAutoscaler",
    default,
    prepare_create: |tree| meta::set(tree, "status", json!({"desiredReplicas": 0})),
    prepare_update: |new, old| common::restore(new, old, "status"),
    validate: validate_spec,
    columns: &[
        Column::name(),
        Column::new("Reference", "The workload to scale."),
        Column::new("Targets", "The current and target values of the metrics."),
        Column::new("MinPods", "The minimum number of Pods."),
        Column::new("MaxPods", "The maximum number of Pods."),
        Column::new("Replicas", "The current number of Pods."),
        Column::age(),
    ],
    cells: |tree, now| {
        let target = |field: &str| meta::text(tree, &format!("spec.scaleTargetRef.{field}"));
        let min = meta::int(tree, "spec.minReplicas").map_or_else(|| "<unset>".to_owned(), |min| min.to_string());
        vec![
            meta::name(tree).into(),
            format!("{}/{}", target("kind"), target("name")).into(),
            metrics_cell(tree).into(),
            min.into(),
            meta::int(tree, "spec.maxReplicas").unwrap_or(0).into(),
            meta::int(tree, "status.currentReplicas").unwrap_or(0).into(),
            crate::table::age(tree, now),
        ]
    },
    ..of_both()
});

/// HorizontalPodAutoscaler of `autoscaling/v1`, which knows the CPU alone and keeps the rest in annotations.
pub(super) static HORIZONTAL_POD_AUTOSCALER_V1: Kind = Kind::BuiltIn(&Rules {
    schema: "io.k8s.api.autoscaling.v1.HorizontalPodAutoscaler",
    form: Some(Form {
        of: &HORIZONTAL_POD_AUTOSCALER,
        to_stored: v1::to_v2,
        from_stored: v1::from_v2,
        field_labels: &[],
        validate: |_, _, _| {},
    }),
    ..of_both()
});

const fn of_both() -> Rules {
    Rules {
        group: "autoscaling",
        kind: "HorizontalPodAutoscaler",
        plural: "horizontalpodautoscalers",
        short_names: &["hpa"],
        categories: &["all"],
        subresources: &[Subresource::Status],
        ..plain()
    }
}

fn default(tree: &mut Tree) {
    let spec = meta::map_of(tree).entry("spec").or_insert(Tree::Null);
    meta::set_default(spec, "minReplicas", 1);
    if meta::list(spec, "metrics").is_empty() {
        let target = json!({"type": "Utilization", "averageUtilization": CPU_PERCENT});
        meta::set(spec, "metrics", json!([{"type": "Resource", "resource": {"name": "cpu", "target": target}}]));
    }
    let Some(behavior) = meta::at_mut(spec, "behavior") else { return };
    let percent = json!({"type": "Percent", "value": 100, "periodSeconds": 15});
    let pods = json!({"type": "Pods", "value": 4, "periodSeconds": 15});
    for (direction, policies) in [("scaleUp", json!([pods, percent])), ("scaleDown", json!([percent]))] {
        let rules = meta::map_of(behavior).entry(direction).or_insert(Tree::Null);
        meta::map_of(rules);
        if direction == "scaleUp" {
            meta::set_default(rules, "stabilizationWindowSeconds", 0);
        }
        common::set_text(rules, "selectPolicy", "Max");
        meta::set_default(rules, "policies", policies);
    }
}

/// The kinds of metrics: the type, and the field that holds it.
const SOURCES: [(&str, &str); 5] = [
    ("ContainerResource", "containerResource"),
    ("External", "external"),
    ("Object", "object"),
    ("Pods", "pods"),
    ("Resource", "resource"),
];

fn metrics_cell(tree: &Tree) -> String {
    let metrics = meta::list(tree, "spec.metrics");
    let current = meta::list(tree, "status.currentMetrics");
    if metrics.is_empty() {
        return "<none>".to_owned();
    }
    let shown = metrics.iter().take(METRICS_SHOWN).enumerate().map(|(i, metric)| metric_cell(metric, current.get(i)));
    let shown = shown.collect::<Vec<_>>().join(", ");
    match metrics.len().saturating_sub(METRICS_SHOWN) {
        0 => shown,
        more => format!("{shown} + {more} more..."),
    }
}

fn metric_cell(metric: &Tree, current: Option<&Tree>) -> String {
    let ty = meta::text(metric, "type");
    let Some((_, field)) = SOURCES.iter().find(|(source, _)| *source == ty) else { return "<unknown type>".to_owned() };
    let source = metric.get(field).unwrap_or(&Tree::Null);
    let shown = |tree: Option<&Tree>, field: &str| match tree.and_then(|tree| tree.get(field))? {
        Tree::Null => None,
        Tree::String(text) => Some(text.clone()),
        number => Some(number.to_string()),
    };
    let target = source.get("target");
    let now = current.and_then(|current| current.get(field)?.get("current"));
    let pair = |field: &str, unit: &str| {
        let target = shown(target, field).map_or_else(|| "<auto>".to_owned(), |target| format!("{target}{unit}"));
        let now = shown(now, field).map_or_else(|| "<unknown>".to_owned(), |now| format!("{now}{unit}"));
        format!("{now}/{target}")
    };
    let is_average = shown(target, "averageValue").is_some();
    match ty {
        "Resource" | "ContainerResource" => {
            let pair = if is_average { pair("averageValue", "") } else { pair("averageUtilization", "%") };
            format!("{}: {pair}", meta::text(source, "name"))
        }
        "Pods" => pair("averageValue", ""),
        _ if is_average => format!("{} (avg)", pair("averageValue", "")),
        _ => pair("value", ""),
    }
}

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    let min = meta::int(tree, "spec.minReplicas");
    if let Some(min) = min.filter(|min| *min < 0) {
        faults.push(Fault::invalid(path.field("minReplicas"), min, "must be greater than or equal to 0"));
    }
    let max = meta::int(tree, "spec.maxReplicas").unwrap_or(0);
    let at = path.field("maxReplicas");
    match max {
        0 => faults.push(Fault::required(at, "must be set and greater than 0")),
        max if max < 0 => faults.push(Fault::invalid(at, max, "must be greater than or equal to 1")),
        _ => {}
    }
    if min.is_some_and(|min| max < min) {
        faults.push(Fault::invalid(at, max, "must be greater than or equal to `minReplicas`"));
    }
    let target = meta::at(tree, "spec.scaleTargetRef").unwrap_or(&Tree::Null);
    reference(&path.field("scaleTargetRef"), target, true, faults);
    let at = path.field("metrics");
    for (i, metric) in meta::list(tree, "spec.metrics").iter().enumerate() {
        validate_metric(&at.index(i), metric, faults);
    }
    // The use of pods cannot tell when the first one is needed.
    if min == Some(0) && !meta::list(tree, "spec.metrics").iter().any(works_without_pods) {
        let words = "must specify at least one Object or External metric, or a Pods metric of HTTP requests, to support \
                     scaling to zero replicas";
        faults.push(Fault::forbidden(path.field("metrics"), words));
    }
    let path = path.field("behavior");
    for direction in ["scaleUp", "scaleDown"] {
        if let Some(rules) = meta::at(tree, &format!("spec.behavior.{direction}")) {
            validate_rules(&path.field(direction), rules, faults);
        }
    }
}

fn works_without_pods(metric: &Tree) -> bool {
    match meta::text(metric, "type") {
        "Object" | "External" => true,
        "Pods" => HTTP_METRICS.contains(&meta::text(metric, "pods.metric.name")),
        _ => false,
    }
}

fn reference(path: &Path<'_>, target: &Tree, needs_group: bool, faults: &mut Faults) {
    common::reference(path, target, faults);
    let version = meta::text(target, "apiVersion");
    let words = match version.split('/').count() {
        1 if needs_group => "apiVersion must specify API group".to_owned(),
        1 | 2 => return,
        _ => format!("unexpected GroupVersion string: {version}"),
    };
    faults.push(Fault::invalid(path.field("apiVersion"), version, words));
}

fn validate_metric(path: &Path<'_>, metric: &Tree, faults: &mut Faults) {
    let ty = meta::text(metric, "type");
    if ty.is_empty() {
        faults.push(Fault::required(path.field("type"), "must specify a metric source type"));
    }
    let expected = SOURCES.iter().find(|(source, _)| *source == ty).map(|(_, field)| *field);
    match expected {
        None => faults.push(Fault::not_supported(path.field("type"), ty, &SOURCES.map(|(source, _)| source))),
        Some(field) if meta::at(metric, field).is_none() => {
            let words = "must populate information for the given metric source";
            faults.push(Fault::required(path.field(field), words));
        }
        Some(_) => {}
    }
    for (_, field) in SOURCES {
        let Some(source) = meta::at(metric, field) else { continue };
        let path = path.field(field);
        if expected.is_some_and(|expected| expected != field) {
            faults.push(Fault::forbidden(path, "must populate the given metric source only"));
            continue;
        }
        validate_source(&path, field, source, faults);
    }
}

fn validate_source(path: &Path<'_>, kind: &str, source: &Tree, faults: &mut Faults) {
    let name = |path: &Path<'_>, at: &str, words: &str, faults: &mut Faults| match meta::text(source, at) {
        "" => faults.push(Fault::required(path, words)),
        name => validate::push_all(path, name, common::path_segment(name), faults),
    };
    match kind {
        "resource" | "containerResource" => {
            name(&path.field("name"), "name", "must specify a resource name", faults);
            if kind == "containerResource" {
                name(&path.field("container"), "container", "must specify a container", faults);
            }
        }
        _ => name(&path.field("metric.name"), "metric.name", "must specify a metric name", faults),
    }
    if kind == "object" {
        let object = source.get("describedObject").unwrap_or(&Tree::Null);
        reference(&path.field("describedObject"), object, false, faults);
    }
    let path = path.field("target");
    let target = source.get("target").unwrap_or(&Tree::Null);
    validate_target(&path, target, faults);
    let has = |field: &str| meta::at(target, field).is_some();
    let value = has("value");
    let average = has("averageValue");
    let percent = has("averageUtilization");
    match kind {
        "resource" | "containerResource" if !average && !percent => {
            let words = "must set either a target raw value or a target utilization";
            faults.push(Fault::required(path.field("averageUtilization"), words));
        }
        "resource" | "containerResource" if average && percent => {
            let words = "may not set both a target raw value and a target utilization";
            faults.push(Fault::forbidden(path.field("averageValue"), words));
        }
        "pods" if !average => {
            faults.push(Fault::required(path.field("averageValue"), "must specify a positive target averageValue"));
        }
        "object" if !value && !average => {
            let words = "must set either a target value or averageValue";
            faults.push(Fault::required(path.field("averageValue"), words));
        }
        "external" if !value && !average => {
            let words = "must set either a target value for metric or a per-pod target";
            faults.push(Fault::required(path.field("averageValue"), words));
        }
        "external" if value && average => {
            let words = "may not set both a target value for metric and a per-pod target";
            faults.push(Fault::forbidden(path.field("value"), words));
        }
        _ => {}
    }
}

fn validate_target(path: &Path<'_>, target: &Tree, faults: &mut Faults) {
    let ty = meta::text(target, "type");
    if ty.is_empty() {
        faults.push(Fault::required(path.field("type"), "must specify a metric target type"));
    }
    if !matches!(ty, "Utilization" | "Value" | "AverageValue") {
        let words = "must be either Utilization, Value, or AverageValue";
        faults.push(Fault::invalid(path.field("type"), ty, words));
    }
    for field in ["value", "averageValue"] {
        let amount = meta::at(target, field).and_then(Quantity::from_tree);
        if let Some(amount) = amount.filter(|amount| amount.is_negative() || amount.is_zero()) {
            faults.push(Fault::invalid(path.field(field), amount.to_canonical(), "must be positive"));
        }
    }
    if let Some(percent) = meta::int(target, "averageUtilization").filter(|percent| *percent < 1) {
        faults.push(Fault::invalid(path.field("averageUtilization"), percent, "must be greater than 0"));
    }
}

fn validate_rules(path: &Path<'_>, rules: &Tree, faults: &mut Faults) {
    if let Some(window) = meta::int(rules, "stabilizationWindowSeconds") {
        let words = match window {
            window if window < 0 => "must be greater than or equal to zero".to_owned(),
            window if window > WINDOW_MAX_S => format!("must be less than or equal to {WINDOW_MAX_S}"),
            _ => String::new(),
        };
        if !words.is_empty() {
            faults.push(Fault::invalid(path.field("stabilizationWindowSeconds"), window, words));
        }
    }
    let supported = &["Disabled", "Max", "Min"];
    validate::one_of(&path.field("selectPolicy"), meta::text(rules, "selectPolicy"), supported, faults);
    let at = path.field("policies");
    let policies = meta::list(rules, "policies");
    if policies.is_empty() {
        faults.push(Fault::required(at, "must specify at least one Policy"));
    }
    for (i, policy) in policies.iter().enumerate() {
        let path = at.index(i);
        let ty = meta::text(policy, "type");
        if !matches!(ty, "Pods" | "Percent") {
            faults.push(Fault::not_supported(path.field("type"), ty, &["Percent", "Pods"]));
        }
        let period = meta::int(policy, "periodSeconds").unwrap_or(0);
        for (field, value) in [("value", meta::int(policy, "value").unwrap_or(0)), ("periodSeconds", period)] {
            if value <= 0 {
                faults.push(Fault::invalid(path.field(field), value, "must be greater than zero"));
            }
        }
        if period > PERIOD_MAX_S {
            let words = format!("must be less than or equal to {PERIOD_MAX_S}");
            faults.push(Fault::invalid(path.field("periodSeconds"), period, words));
        }
    }
    let tolerance = meta::at(rules, "tolerance").and_then(Quantity::from_tree);
    if let Some(tolerance) = tolerance.filter(|tolerance| tolerance.is_negative()) {
        let words = "must be greater than or equal to 0";
        faults.push(Fault::invalid(path.field("tolerance"), tolerance.to_canonical(), words));
    }
}
