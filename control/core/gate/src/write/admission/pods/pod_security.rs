//! Pod Security admission: a namespace's labels decide which Pods are rejected and which cause a warning.
//!
//! The requirements of the `baseline` and `restricted` levels are in [`checks`].

use crate::write::admission::Attributes;
use crate::write::{Part, View};
use dhow_api::field::{Fault, Faults, Path};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_state::Key;
use dhow_types::ColdSort as _;
use std::collections::BTreeMap;
use std::fmt;

mod checks;

const PREFIX: &str = "pod-security.kubernetes.io/";

/// Pods that are looked at when a namespace gets a stricter level.
pub(crate) const PODS_MAX: usize = 3000;

/// How much a namespace asks of its pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Privileged,
    Baseline,
    Restricted,
}

/// Which release's list of checks applies: `v1.25`, or the latest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Version(Option<u32>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Wanted {
    level: Level,
    version: Version,
}

impl fmt::Display for Wanted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = match self.level {
            Level::Privileged => "privileged",
            Level::Baseline => "baseline",
            Level::Restricted => "restricted",
        };
        match self.version {
            Version(None) => write!(f, "{level}:latest"),
            Version(Some(minor)) => write!(f, "{level}:v1.{minor}"),
        }
    }
}

impl Version {
    /// Whether checks that came with this release apply.
    fn has(self, minor: u32) -> bool {
        self.0.is_none_or(|own| own >= minor)
    }
}

/// What the labels of a namespace say.
struct Policy {
    enforce: Wanted,
    audit: Wanted,
    warn: Wanted,
}

/// Reads the labels. One that cannot be read enforces the strictest level and warns of nothing, as upstream has it.
fn policy(namespace: &Tree, faults: &mut Faults) -> Policy {
    let path = Path::root("metadata.labels");
    let mut read = |mode: &str, unreadable: Level| {
        let mut wanted = Wanted { level: Level::Privileged, version: Version(None) };
        let label = format!("{PREFIX}{mode}");
        let version = format!("{PREFIX}{mode}-version");
        let given = meta::label(namespace, &label);
        match given {
            None | Some("privileged") => {}
            Some("baseline") => wanted.level = Level::Baseline,
            Some("restricted") => wanted.level = Level::Restricted,
            Some(other) => {
                wanted.level = unreadable;
                let words = "must be one of privileged, baseline, restricted";
                faults.push(Fault::invalid(path.key(&label), other, words));
            }
        }
        if let Some(text) = meta::label(namespace, &version).filter(|text| *text != "latest") {
            wanted.version = Version(text.strip_prefix("v1.").and_then(|minor| minor.parse().ok()));
            if wanted.version.0.is_none() {
                faults.push(Fault::invalid(path.key(&version), text, "must be \"latest\" or \"v1.x\""));
            }
        }
        (wanted, given.is_some())
    };
    let (enforce, _) = read("enforce", Level::Restricted);
    let (audit, _) = read("audit", Level::Privileged);
    let (mut warn, says_warn) = read("warn", Level::Privileged);
    if !says_warn && enforce.level > warn.level && faults.is_empty() {
        warn = enforce;
    }
    Policy { enforce, audit, warn }
}

/// What is wrong with a pod: each reason with its details.
type Violations = Vec<(&'static str, String)>;

/// Upstream's sentence for one pod: `host namespaces (hostNetwork=true), privileged (…)`.
fn details(violations: &Violations) -> String {
    let one = |(reason, detail): &(&str, String)| match detail.as_str() {
        "" => (*reason).to_owned(),
        detail => format!("{reason} ({detail})"),
    };
    violations.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// Refuses a pod that its namespace does not take, or warns of it. Only its containers and their images can make it worse
/// later.
pub(crate) fn admit_pod(attributes: &Attributes<'_>, pod: &Tree) -> Result<Vec<String>, ApiError> {
    if attributes.old.is_some_and(|old| attributes.part == Part::Resize || images(old) == images(pod)) {
        return Ok(Vec::new());
    }
    let Some(policy) = policy_of(attributes, pod) else { return Ok(Vec::new()) };
    let violations = checks::of(policy.enforce, pod);
    if !violations.is_empty() {
        let why = format!("violates PodSecurity \"{}\": {}", policy.enforce, details(&violations));
        return Err(ApiError::refused("pods", meta::name(pod), &why));
    }
    Ok(warning(policy.warn, pod))
}

/// Warns of a workload whose pods will not be taken, or will be warned of.
pub(crate) fn admit_workload(attributes: &Attributes<'_>, workload: &Tree) -> Result<Vec<String>, ApiError> {
    let template = TEMPLATES.into_iter().find_map(|path| meta::at(workload, path));
    let (Some(policy), Some(template)) = (policy_of(attributes, workload), template) else { return Ok(Vec::new()) };
    Ok(warning(policy.warn, template))
}

fn warning(wanted: Wanted, pod: &Tree) -> Vec<String> {
    let violations = checks::of(wanted, pod);
    let words = || format!("would violate PodSecurity \"{wanted}\": {}", details(&violations));
    (!violations.is_empty()).then(words).into_iter().collect()
}

/// What the audit log says of an object that was written: by which policy its pods were let in, and what its namespace wants
/// to be told of them.
pub fn audit(view: &dyn View, tree: &Tree) -> Vec<(&'static str, String)> {
    let template = TEMPLATES.into_iter().find_map(|path| meta::at(tree, path));
    let is_pod = meta::kind(tree) == "Pod";
    let (Some(policy), Some(pod)) = (policy_in(view, meta::namespace(tree)), template.or(is_pod.then_some(tree)))
    else {
        return Vec::new();
    };
    let enforced = is_pod.then(|| ("pod-security.kubernetes.io/enforce-policy", policy.enforce.to_string()));
    let told =
        warning(policy.audit, pod).into_iter().map(|words| ("pod-security.kubernetes.io/audit-violations", words));
    enforced.into_iter().chain(told).collect()
}

/// Where workloads have the template of their pods.
const TEMPLATES: [&str; 3] = ["spec.template", "spec.jobTemplate.spec.template", "template"];

/// The policy of an object's namespace, if it has one.
fn policy_of(attributes: &Attributes<'_>, tree: &Tree) -> Option<Policy> {
    policy_in(attributes.ctx.view, meta::namespace(tree))
}

fn policy_in(view: &dyn View, namespace: &str) -> Option<Policy> {
    let namespace = view.get(&Key::new("namespaces", "", namespace))?;
    if !namespace.index.labels.iter().any(|(label, _)| label.starts_with(PREFIX)) {
        return None;
    }
    Some(policy(&namespace.metadata(), &mut Faults::new()))
}

fn images(pod: &Tree) -> Vec<(&str, &str)> {
    let containers = ["spec.initContainers", "spec.containers", "spec.ephemeralContainers"];
    let containers = containers.into_iter().flat_map(|list| meta::list(pod, list));
    containers.map(|container| (meta::text(container, "name"), meta::text(container, "image"))).collect()
}

/// Refuses labels that cannot be read, and tells which pods of a namespace a stricter level would not take.
pub(crate) fn admit_namespace(attributes: &Attributes<'_>, namespace: &Tree) -> Result<Vec<String>, ApiError> {
    let mut faults = Faults::new();
    let new = policy(namespace, &mut faults);
    let mut before = Faults::new();
    let old = attributes.old.map(|old| policy(old, &mut before));
    let lines = |faults: &Faults| faults.iter().map(ToString::to_string).collect::<Vec<_>>();
    if !faults.is_empty() && lines(&faults) != lines(&before) {
        return Err(ApiError::invalid("Namespace", meta::name(namespace), &faults));
    }
    let Some(old) = old else { return Ok(Vec::new()) };
    let is_relaxed = new.enforce.version == old.enforce.version && new.enforce.level <= old.enforce.level;
    if is_relaxed || new.enforce.level == Level::Privileged {
        return Ok(Vec::new());
    }
    Ok(existing_pods(attributes, meta::name(namespace), new.enforce))
}

/// Describes the Pods of a namespace that the level of the safe defaults would refuse.
pub(crate) fn against_baseline(attributes: &Attributes<'_>, namespace: &str) -> Vec<String> {
    existing_pods(attributes, namespace, Wanted { level: Level::Baseline, version: Version(Some(36)) })
}

/// Upstream's sentences about the pods that are there: one for each set of reasons, with the first pod's name.
fn existing_pods(attributes: &Attributes<'_>, namespace: &str, wanted: Wanted) -> Vec<String> {
    let pods = attributes.ctx.view.list_in("pods", namespace);
    let mut found: BTreeMap<String, (String, usize)> = BTreeMap::new();
    for pod in pods.iter().take(PODS_MAX) {
        let violations = checks::of(wanted, &pod.tree());
        if !violations.is_empty() {
            let reasons: Vec<&str> = violations.iter().map(|(reason, _)| *reason).collect();
            found.entry(reasons.join(", ")).or_insert_with(|| (pod.key.name.to_string(), 0)).1 += 1;
        }
    }
    let mut warnings = Vec::new();
    if pods.len() > PODS_MAX {
        let checked = PODS_MAX;
        let all = pods.len();
        let words =
            format!("new PodSecurity enforce level only checked against the first {checked} of {all} existing pods");
        warnings.push(words);
    }
    if !found.is_empty() {
        let words = format!(
            "existing pods in namespace \"{namespace}\" violate the new PodSecurity enforce level \"{wanted}\""
        );
        warnings.push(words);
    }
    let line = |(reasons, (name, count)): (String, (String, usize))| match count {
        1 => format!("{name}: {reasons}"),
        2 => format!("{name} (and 1 other pod): {reasons}"),
        count => format!("{name} (and {} other pods): {reasons}", count - 1),
    };
    let mut lines: Vec<String> = found.into_iter().map(line).collect();
    lines.cold_sort();
    warnings.extend(lines);
    warnings
}
