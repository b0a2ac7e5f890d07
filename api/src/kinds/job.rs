//! Job: Pods that run to completion.

use std::collections::BTreeSet;

use dhow_types::Time;
use serde_json::json;

use super::{Column, Kind, Rules, Subresource, common, plain, pod, workload};
use crate::field::{Fault, Faults, Path};
use crate::selector;
use crate::table::human_duration;
use crate::{Tree, meta, validate};

/// Most pods of an indexed job at a time: the list of its indexes must fit into the status.
const PARALLELISM_MAX: i64 = 100_000;
/// Most indexes that may fail.
const FAILED_INDEXES_MAX: i64 = 100_000;
/// Above so many completions, fewer pods may run and fail.
const COMPLETIONS_SOFT_MAX: i64 = 100_000;
const HIGH_COMPLETIONS_MAX: i64 = 10_000;
/// Most rules of a policy, and patterns of a rule.
const RULES_MAX: usize = 20;
/// Most exit codes of a rule.
const EXIT_CODES_MAX: usize = 255;
/// Longest name of another controller.
const MANAGED_BY_MAX: usize = 63;
/// Longest list of indexes in a success policy.
const INDEXES_BYTES_MAX: usize = 64 * 1024;

/// The labels of a job's pods: each with its older name.
const NAME_LABELS: [&str; 2] = ["job-name", "batch.kubernetes.io/job-name"];
const UID_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];

/// Job.
pub(super) static JOB: Kind = Kind::BuiltIn(&Rules {
    group: "batch",
    kind: "Job",
    plural: "jobs",
    categories: &["all"],
    schema: "io.k8s.api.batch.v1.Job",
    subresources: &[Subresource::Status],
    has_generation: true,
    orphans: true,
    default,
    prepare_create: |tree| {
        make_selector(tree);
        own_labels(tree);
        common::begin(tree);
        meta::set(tree, "status", json!({}));
    },
    prepare_update: common::keep_status,
    validate: |tree, faults| {
        generated_selector(tree, faults);
        let path = Path::root("spec");
        spec(&path, meta::at(tree, "spec").unwrap_or(&Tree::Null), faults);
        match meta::at(tree, "spec.selector") {
            Some(wanted) => selector::validate(&path.field("selector"), wanted, faults),
            None => faults.push(Fault::required(path.field("selector"), "")),
        }
        let template = meta::at(tree, "spec.template").unwrap_or(&Tree::Null);
        workload::selected(&path.field("template"), tree, template, faults);
        last_host_name(tree, faults);
    },
    warnings: |tree| [workload::name_warnings(tree), workload::warnings(tree)].concat(),
    validate_update,
    columns: &[
        Column::name(),
        Column::new("Status", "The status of the Job."),
        Column::new("Completions", "The number of succeeded Pods out of the desired number."),
        Column::new("Duration", "How long the job has run."),
        Column::age(),
        Column::new("Containers", "The names of the containers in the template.").wide(),
        Column::new("Images", "The images in the template.").wide(),
        Column::new("Selector", "The label selector for the Pods.").wide(),
    ],
    cells: |tree, now| {
        let mut cells = vec![
            meta::name(tree).into(),
            status(tree).into(),
            completions(tree).into(),
            duration(tree, now).into(),
            crate::table::age(tree, now),
        ];
        cells.extend(workload::template_cells(tree));
        cells
    },
    field_labels: &["status.successful"],
    fields: |tree| vec![("status.successful", meta::int(tree, "status.succeeded").unwrap_or(0).to_string())],
    ..plain()
});

fn default(tree: &mut Tree) {
    let spec = meta::map_of(tree).entry("spec").or_insert(Tree::Null);
    if meta::at(spec, "parallelism").is_none() {
        meta::set_default(spec, "completions", 1);
        meta::set(spec, "parallelism", 1);
    }
    let has_limits = meta::at(spec, "backoffLimitPerIndex").is_some();
    meta::set_default(spec, "backoffLimit", if has_limits { i64::from(i32::MAX) } else { 6 });
    common::set_text(spec, "completionMode", "NonIndexed");
    meta::set_default(spec, "suspend", false);
    meta::set_default(spec, "manualSelector", false);
    let has_policy = meta::at(spec, "podFailurePolicy").is_some();
    common::set_text(spec, "podReplacementPolicy", if has_policy { "Failed" } else { "TerminatingOrFailed" });
    policy(spec);
    own_labels(tree);
    pod::defaults::template(tree);
}

/// A job without labels has those of its pods.
fn own_labels(tree: &mut Tree) {
    let labels = meta::at(tree, "spec.template.metadata.labels").cloned();
    if let Some(labels) = labels.filter(|_| meta::labels(tree).next().is_none()) {
        meta::set(tree, "metadata.labels", labels);
    }
}

/// Fills the rules of `podFailurePolicy`.
pub(super) fn policy(spec: &mut Tree) {
    for rule in common::entries(spec, "podFailurePolicy.rules") {
        for pattern in common::entries(rule, "onPodConditions") {
            common::set_text(pattern, "status", "True");
        }
    }
}

/// Labels the pods so that nobody else's selector finds them, unless the job brings a selector of its own.
fn make_selector(tree: &mut Tree) {
    if meta::truth(tree, "spec.manualSelector") {
        return;
    }
    let name = meta::name(tree).to_owned();
    let uid = meta::uid(tree).to_owned();
    let Some(spec) = tree.get_mut("spec").filter(|spec| spec.is_object()) else { return };
    let template = meta::map_of(spec).entry("template").or_insert(Tree::Null);
    for (labels, value) in [(NAME_LABELS, &name), (UID_LABELS, &uid)] {
        for label in labels {
            if meta::label(template, label).is_none() {
                meta::set_label(template, label, value);
            }
        }
    }
    let selector = meta::map_of(spec).entry("selector").or_insert(Tree::Null);
    let labels = meta::map_of(meta::map_of(selector).entry("matchLabels").or_insert(Tree::Null));
    labels.entry(UID_LABELS[1]).or_insert(uid.into());
}

fn generated_selector(tree: &Tree, faults: &mut Faults) {
    if meta::truth(tree, "spec.manualSelector") || meta::at(tree, "spec.selector").is_none() {
        return;
    }
    let template = meta::at(tree, "spec.template").unwrap_or(&Tree::Null);
    let path = Path::root("spec.template.metadata.labels");
    for (labels, value) in [(UID_LABELS, meta::uid(tree)), (NAME_LABELS, meta::name(tree))] {
        for label in labels {
            match meta::label(template, label) {
                None => faults.push(Fault::required(path.key(label), format!("must be '{value}'"))),
                Some(found) if found != value => {
                    faults.push(Fault::invalid(path.key(label), found, format!("must be '{value}'")));
                }
                Some(_) => {}
            }
        }
    }
}

/// Pods of an indexed job have their index behind the job's name as host name.
fn last_host_name(tree: &Tree, faults: &mut Faults) {
    let completions = meta::int(tree, "spec.completions").filter(|completions| *completions > 0);
    let Some(completions) = completions.filter(|_| meta::text(tree, "spec.completionMode") == "Indexed") else {
        return;
    };
    let host = format!("{}-{}", meta::name(tree), completions - 1);
    if !validate::dns1123_label(&host).is_empty() {
        let words = format!("will not able to create pod with invalid DNS label: {host}");
        faults.push(Fault::invalid("metadata.name", meta::name(tree), words));
    }
}

/// Finds the faults of a job's spec but for its selector; those of a CronJob's template are the same.
pub(super) fn spec(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    const NUMBERS: [&str; 7] = [
        "parallelism",
        "completions",
        "activeDeadlineSeconds",
        "backoffLimit",
        "ttlSecondsAfterFinished",
        "backoffLimitPerIndex",
        "maxFailedIndexes",
    ];
    for field in NUMBERS {
        validate::not_negative(&path.field(field), meta::int(spec, field), faults);
    }
    let per_index = meta::int(spec, "backoffLimitPerIndex");
    let failed_max = meta::int(spec, "maxFailedIndexes");
    if failed_max.is_some() && per_index.is_none() {
        faults.push(Fault::required(path.field("backoffLimitPerIndex"), "when maxFailedIndexes is specified"));
    }
    managed_by(&path.field("managedBy"), meta::at(spec, "managedBy"), faults);
    match meta::text(spec, "completionMode") {
        "Indexed" => indexed(path, spec, faults),
        "" | "NonIndexed" => {
            for (field, value) in [("backoffLimitPerIndex", per_index), ("maxFailedIndexes", failed_max)] {
                if let Some(value) = value {
                    faults.push(Fault::invalid(path.field(field), value, "requires indexed completion mode"));
                }
            }
        }
        other => faults.push(Fault::not_supported(path.field("completionMode"), other, &["Indexed", "NonIndexed"])),
    }
    failure_policy(&path.field("podFailurePolicy.rules"), spec, faults);
    success_policy(&path.field("successPolicy"), spec, faults);
    let has_policy = meta::at(spec, "podFailurePolicy").is_some();
    let supported: &[&str] = if has_policy { &["Failed"] } else { &["Failed", "TerminatingOrFailed"] };
    validate::one_of(&path.field("podReplacementPolicy"), meta::text(spec, "podReplacementPolicy"), supported, faults);
    let template = meta::at(spec, "template").unwrap_or(&Tree::Null);
    pod::template(&path.field("template"), template, faults);
    pod::per_device::refuse(&path.field("template"), template, faults);
    let path = path.field("template.spec.restartPolicy");
    match meta::text(template, "spec.restartPolicy") {
        "" | "Always" => faults.push(Fault::required(path, "valid values: \"OnFailure\", \"Never\"")),
        "OnFailure" if has_policy => {
            let words = "only \"Never\" is supported when podFailurePolicy is specified";
            faults.push(Fault::invalid(path, "OnFailure", words));
        }
        other => validate::one_of(&path, other, &["Never", "OnFailure"], faults),
    }
}

fn managed_by(path: &Path<'_>, value: Option<&Tree>, faults: &mut Faults) {
    let Some(name) = value.and_then(Tree::as_str) else { return };
    common::prefixed_path(path, name, faults);
    if name.len() > MANAGED_BY_MAX {
        faults.push(Fault::too_long(path, MANAGED_BY_MAX));
    }
}

fn indexed(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    let [completions, parallelism, failed_max] =
        ["completions", "parallelism", "maxFailedIndexes"].map(|field| meta::int(spec, field));
    let mut at_most = |field: &str, value: Option<i64>, max: i64, when: &str| {
        if let Some(value) = value.filter(|value| *value > max) {
            let words = format!("must be less than or equal to {max}{when}");
            faults.push(Fault::invalid(path.field(field), value, words));
        }
    };
    at_most("parallelism", parallelism, PARALLELISM_MAX, " when completion mode is Indexed");
    at_most("maxFailedIndexes", failed_max, FAILED_INDEXES_MAX, "");
    let is_large = completions.is_some_and(|completions| completions > COMPLETIONS_SOFT_MAX);
    let is_watched = is_large && meta::at(spec, "backoffLimitPerIndex").is_some();
    if is_watched {
        let when = format!(" when completions are above {COMPLETIONS_SOFT_MAX} and used with backoff limit per index");
        at_most("parallelism", parallelism, HIGH_COMPLETIONS_MAX, &when);
        at_most("maxFailedIndexes", failed_max, HIGH_COMPLETIONS_MAX, &when);
    }
    let Some(completions) = completions else {
        faults.push(Fault::required(path.field("completions"), "when completion mode is Indexed"));
        return;
    };
    if let Some(failed_max) = failed_max.filter(|failed_max| *failed_max > completions) {
        let words = "must be less than or equal to completions";
        faults.push(Fault::invalid(path.field("maxFailedIndexes"), failed_max, words));
    }
    if is_watched && failed_max.is_none() {
        let words = format!("must be specified when completions is above {COMPLETIONS_SOFT_MAX}");
        faults.push(Fault::required(path.field("maxFailedIndexes"), words));
    }
}

const ACTIONS: &[&str] = &["Count", "FailIndex", "FailJob", "Ignore"];

fn failure_policy(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    let rules = meta::list(spec, "podFailurePolicy.rules");
    if rules.len() > RULES_MAX {
        faults.push(Fault::too_many(path, rules.len(), RULES_MAX));
    }
    let names: BTreeSet<&str> = ["template.spec.containers", "template.spec.initContainers"]
        .into_iter()
        .flat_map(|list| meta::list(spec, list))
        .map(|container| meta::text(container, "name"))
        .collect();
    for (i, rule) in rules.iter().enumerate() {
        let path = path.index(i);
        let action = path.field("action");
        match meta::text(rule, "action") {
            "" => faults.push(Fault::required(action, format!("valid values: {ACTIONS:?}"))),
            "FailIndex" if meta::at(spec, "backoffLimitPerIndex").is_none() => {
                faults.push(Fault::invalid(action, "FailIndex", "requires the backoffLimitPerIndex to be set"));
            }
            other => validate::one_of(&action, other, ACTIONS, faults),
        }
        let codes = meta::at(rule, "onExitCodes");
        let conditions = meta::list(rule, "onPodConditions");
        if let Some(codes) = codes {
            exit_codes(&path.field("onExitCodes"), codes, &names, faults);
        }
        pod_conditions(&path.field("onPodConditions"), conditions, faults);
        let words = match (codes.is_some(), conditions.is_empty()) {
            (true, false) => "specifying both OnExitCodes and OnPodConditions is not supported",
            (false, true) => "specifying one of OnExitCodes and OnPodConditions is required",
            _ => continue,
        };
        faults.push(Fault::invalid(path, rule.clone(), words));
    }
}

fn exit_codes(path: &Path<'_>, codes: &Tree, names: &BTreeSet<&str>, faults: &mut Faults) {
    let operator = meta::text(codes, "operator");
    match operator {
        "" => faults.push(Fault::required(path.field("operator"), "valid values: [\"In\" \"NotIn\"]")),
        operator => validate::one_of(&path.field("operator"), operator, &["In", "NotIn"], faults),
    }
    if let Some(name) = meta::at(codes, "containerName").and_then(Tree::as_str).filter(|name| !names.contains(name)) {
        let words = "must be one of the container or initContainer names in the pod template";
        faults.push(Fault::invalid(path.field("containerName"), name, words));
    }
    let path = path.field("values");
    let values: Vec<i64> = meta::list(codes, "values").iter().filter_map(Tree::as_i64).collect();
    match values.len() {
        0 => faults.push(Fault::invalid(path, json!([]), "at least one value is required")),
        EXIT_CODES_MAX.. if values.len() > EXIT_CODES_MAX => {
            faults.push(Fault::too_many(path, values.len(), EXIT_CODES_MAX));
        }
        _ => {}
    }
    let mut seen = BTreeSet::new();
    for (i, value) in values.iter().enumerate() {
        if *value == 0 && operator == "In" {
            faults.push(Fault::invalid(path.index(i), 0, "must not be 0 for the In operator"));
        }
        if !seen.insert(value) {
            faults.push(Fault::duplicate(path.index(i), *value));
        }
    }
    if !values.is_sorted() {
        faults.push(Fault::invalid(path, json!(values), "must be ordered"));
    }
}

fn pod_conditions(path: &Path<'_>, patterns: &[Tree], faults: &mut Faults) {
    if patterns.len() > RULES_MAX {
        faults.push(Fault::too_many(path, patterns.len(), RULES_MAX));
    }
    for (i, pattern) in patterns.iter().enumerate() {
        let path = path.index(i);
        let ty = meta::text(pattern, "type");
        validate::push_all(&path.field("type"), ty, validate::qualified_name(ty), faults);
        match meta::text(pattern, "status") {
            "" => faults.push(Fault::required(path.field("status"), "valid values: [\"False\" \"True\" \"Unknown\"]")),
            status => validate::one_of(&path.field("status"), status, &["False", "True", "Unknown"], faults),
        }
    }
}

fn success_policy(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    let Some(policy) = meta::at(spec, "successPolicy") else { return };
    if meta::text(spec, "completionMode") != "Indexed" {
        faults.push(Fault::invalid(path, policy.clone(), "requires indexed completion mode"));
        return;
    }
    let completions = meta::int(spec, "completions").unwrap_or(0);
    let path = path.field("rules");
    let rules = meta::list(policy, "rules");
    if rules.is_empty() {
        let words = "at least one rules must be specified when the successPolicy is specified";
        faults.push(Fault::required(path, words));
    }
    if rules.len() > RULES_MAX {
        faults.push(Fault::too_many(path, rules.len(), RULES_MAX));
    }
    for (i, rule) in rules.iter().enumerate() {
        success_rule(&path.index(i), rule, completions, faults);
    }
}

fn success_rule(path: &Path<'_>, rule: &Tree, completions: i64, faults: &mut Faults) {
    let count = meta::int(rule, "succeededCount");
    let indexes = meta::at(rule, "succeededIndexes");
    if count.is_none() && indexes.is_none() {
        let words = "at least one of succeededCount or succeededIndexes must be specified";
        faults.push(Fault::required(path, words));
    }
    let mut named = None;
    if let Some(text) = indexes.and_then(Tree::as_str) {
        let path = path.field("succeededIndexes");
        if text.len() > INDEXES_BYTES_MAX {
            faults.push(Fault::too_long(path, INDEXES_BYTES_MAX));
        }
        match count_indexes(text, completions) {
            Ok(total) => named = Some(total),
            Err(why) => faults.push(Fault::invalid(path, text, format!("error parsing succeededIndexes: {why}"))),
        }
    }
    let Some(count) = count else { return };
    let path = path.field("succeededCount");
    validate::not_negative(&path, Some(count), faults);
    if count > completions {
        let words = format!("must be less than or equal to {completions} (the number of specified completions)");
        faults.push(Fault::invalid(path, count, words));
    }
    if let Some(total) = named.filter(|total| count > *total) {
        let words = format!(
            "must be less than or equal to {total} (the number of indexes in the specified succeededIndexes field)"
        );
        faults.push(Fault::invalid(path, count, words));
    }
}

/// How many indexes a text like `1,3-5` names, each below `completions` and above the one before.
fn count_indexes(text: &str, completions: i64) -> Result<i64, String> {
    let mut total = 0;
    let mut last = -1;
    for part in text.split(',').filter(|_| !text.is_empty()) {
        let number = |text: &str| {
            let number = text.parse::<i64>().ok().filter(|number| *number >= 0);
            number.ok_or_else(|| format!("cannot convert string to integer for index: {text:?}"))
        };
        let (low, high) = match part.split_once('-') {
            Some((low, high)) => (number(low)?, number(high)?),
            None => (number(part)?, number(part)?),
        };
        if high >= completions {
            return Err(format!("too large index: {part:?}"));
        }
        if low > high || low <= last {
            return Err(format!("non-increasing order, previous: {last}, current: {low}"));
        }
        (total, last) = (total + high - low + 1, high);
    }
    Ok(total)
}

fn validate_update(new: &Tree, old: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    let at = |tree, field: &str| meta::at(tree, &format!("spec.{field}"));
    let completions = at(new, "completions");
    let parallelism = at(new, "parallelism");
    if meta::text(new, "spec.completionMode") != "Indexed" {
        validate::immutable(&path.field("completions"), completions, at(old, "completions"), faults);
    } else if completions != at(old, "completions") && completions != parallelism {
        let words = "can only be modified in tandem with spec.parallelism";
        let value = completions.cloned().unwrap_or(Tree::Null);
        faults.push(Fault::invalid(path.field("completions"), value, words));
    }
    let mut before = old.clone();
    let is_idle = meta::has_condition(old, "Suspended") && meta::int(old, "status.active").unwrap_or(0) == 0;
    if meta::truth(old, "spec.suspend") && (is_idle || meta::at(old, "status.startTime").is_none()) {
        take_over_scheduling(&mut before, new);
        take_over_resources(&mut before, new);
    }
    validate::immutable(&path.field("template"), at(new, "template"), at(&before, "template"), faults);
    const ONCE: [&str; 6] =
        ["selector", "completionMode", "podFailurePolicy", "backoffLimitPerIndex", "managedBy", "successPolicy"];
    for field in ONCE {
        validate::immutable(&path.field(field), at(new, field), at(old, field), faults);
    }
}

/// The resources of containers can change while the Job is suspended and has no Pods.
fn take_over_resources(before: &mut Tree, new: &Tree) {
    for list in ["spec.template.spec.containers", "spec.template.spec.initContainers"] {
        let containers = meta::at_mut(before, list).and_then(Tree::as_array_mut).into_iter().flatten();
        for (container, changed) in containers.zip(meta::list(new, list)) {
            meta::set_or_remove(container, "resources", changed.get("resources").cloned());
        }
    }
}

/// So can the placement of its Pods.
fn take_over_scheduling(before: &mut Tree, new: &Tree) {
    const MAY_CHANGE: [&str; 6] = [
        "metadata.annotations",
        "metadata.labels",
        "spec.nodeSelector",
        "spec.tolerations",
        "spec.schedulingGates",
        "spec.affinity.nodeAffinity",
    ];
    for field in MAY_CHANGE {
        let path = format!("spec.template.{field}");
        meta::copy(before, new, &path);
    }
    let affinity = "spec.template.spec.affinity";
    if meta::at(new, affinity).is_none() && meta::map(before, affinity).is_some_and(serde_json::Map::is_empty) {
        meta::remove(before, affinity);
    }
}

fn status(tree: &Tree) -> &'static str {
    let first_of = |types: &[&'static str]| types.iter().copied().find(|ty| meta::has_condition(tree, ty));
    match first_of(&["Complete", "Failed"]) {
        Some(ended) => ended,
        None if meta::is_deleting(tree) => "Terminating",
        None => first_of(&["Suspended", "FailureTarget", "SuccessCriteriaMet"]).unwrap_or("Running"),
    }
}

fn completions(tree: &Tree) -> String {
    let succeeded = meta::int(tree, "status.succeeded").unwrap_or(0);
    match (meta::int(tree, "spec.completions"), meta::int(tree, "spec.parallelism").unwrap_or(0)) {
        (Some(completions), _) => format!("{succeeded}/{completions}"),
        (None, parallelism) if parallelism > 1 => format!("{succeeded}/1 of {parallelism}"),
        (None, _) => format!("{succeeded}/1"),
    }
}

fn duration(tree: &Tree, now: Time) -> String {
    let Some(start) = meta::time(tree, "status.startTime") else { return String::new() };
    let end = meta::time(tree, "status.completionTime").unwrap_or(now);
    human_duration(end.as_ms() - start.as_ms())
}
