//! LimitRange admission: default resources for containers, and bounds for containers and PersistentVolumeClaims.
//! Also the bound that a node sets for a resize.

use super::Attributes;
use crate::write::Part;
use dhow_api::kinds::pod_requests;
use dhow_api::quantity::Quantity;
use dhow_api::quota::{self, Usage};
use dhow_api::status::{ApiError, Cause};
use dhow_api::{Tree, meta};
use dhow_state::Key;
use dhow_types::{ColdSort as _, Rng};

const LIMITS: &str = "limitranges";
/// Tells what a pod got from here.
const ANNOTATION: &str = "kubernetes.io/limit-ranger";

/// The limits of the object's namespace, but for what they say of other types.
fn limits(attributes: &Attributes<'_>, tree: &Tree, types: &[&str]) -> Vec<Tree> {
    let ranges = attributes.ctx.view.list_in(LIMITS, meta::namespace(tree));
    let limits = ranges.iter().flat_map(|range| meta::list(&range.tree(), "spec.limits").to_vec());
    limits.filter(|limit| types.contains(&meta::text(limit, "type"))).collect()
}

/// Gives the containers of a new pod the default amounts.
pub(crate) fn fill(attributes: &Attributes<'_>, pod: &mut Tree, _: &mut Rng) -> Result<(), ApiError> {
    if !attributes.is_create() {
        return Ok(());
    }
    let mut told = Vec::new();
    for limit in limits(attributes, pod, &["Container"]) {
        for (list, what) in [("spec.containers", "container"), ("spec.initContainers", "init container")] {
            let Some(Tree::Array(containers)) = meta::at_mut(pod, list) else { continue };
            for container in containers {
                for (defaults, field, word) in
                    [("defaultRequest", "requests", "request"), ("default", "limits", "limit")]
                {
                    let set = fill_one(container, field, meta::map(&limit, defaults));
                    if !set.is_empty() {
                        told.push(format!("{} {word} for {what} {}", set.join(", "), meta::text(container, "name")));
                    }
                }
            }
        }
    }
    if !told.is_empty() {
        meta::set_annotation(pod, ANNOTATION, &format!("LimitRanger plugin set: {}", told.join("; ")));
    }
    Ok(())
}

/// Adds the amounts that a container lacks, and names them.
fn fill_one(container: &mut Tree, field: &str, defaults: Option<&serde_json::Map<String, Tree>>) -> Vec<String> {
    let path = format!("resources.{field}");
    let mut amounts = meta::map(container, &path).cloned().unwrap_or_default();
    let missing = defaults.into_iter().flatten().filter(|(name, _)| !amounts.contains_key(*name));
    let missing: Vec<(String, Tree)> = missing.map(|(name, value)| (name.clone(), value.clone())).collect();
    let mut names: Vec<String> = missing.iter().map(|(name, _)| name.clone()).collect();
    names.cold_sort();
    if !missing.is_empty() {
        amounts.extend(missing);
        meta::set(container, &path, amounts);
    }
    names
}

fn amounts(tree: &Tree, path: &str) -> Usage {
    let amounts = meta::texts(tree, path);
    amounts.filter_map(|(name, text)| Some((name.to_owned(), Quantity::parse(text).ok()?))).collect()
}

/// What somebody asks for.
struct Asked {
    requests: Usage,
    /// Nothing for what has no limits.
    limits: Option<Usage>,
}

impl Asked {
    fn of(container: &Tree) -> Asked {
        Asked {
            requests: amounts(container, "resources.requests"),
            limits: Some(amounts(container, "resources.limits")),
        }
    }
}

/// Refuses pods whose containers ask for too little or too much.
pub(crate) fn admit_pod(attributes: &Attributes<'_>, pod: &Tree) -> Result<Vec<String>, ApiError> {
    if !attributes.is_create() && attributes.part != Part::Resize {
        return Ok(Vec::new());
    }
    let mut faults = Vec::new();
    for limit in limits(attributes, pod, &["Container", "Pod"]) {
        if meta::text(&limit, "type") == "Pod" {
            check(&limit, &of_pod(pod), &mut faults);
            continue;
        }
        for container in ["spec.containers", "spec.initContainers"].into_iter().flat_map(|list| meta::list(pod, list)) {
            check(&limit, &Asked::of(container), &mut faults);
        }
    }
    refuse("pods", pod, faults)
}

/// Refuses a resize that the Pod's node could not grant even if it were empty.
pub(crate) fn admit_resize(attributes: &Attributes<'_>, pod: &Tree) -> Result<Vec<String>, ApiError> {
    let is_resized = attributes.part == Part::Resize && attributes.old.is_some_and(|old| old["spec"] != pod["spec"]);
    let node = is_resized.then(|| attributes.ctx.view.get(&Key::new("nodes", "", meta::text(pod, "spec.nodeName"))));
    let Some(node) = node.flatten() else { return Ok(Vec::new()) };
    let requests = quota::of_containers(pod, "requests");
    let allocatable = amounts(&node.part("status"), "allocatable");
    let excess = |name: &str| {
        let number = if name == "cpu" { Quantity::milli } else { Quantity::value };
        let requested = number(requests.get(name)?);
        let allocatable = number(allocatable.get(name)?);
        (requested > allocatable).then(|| format!("{name}, requested: {requested}, allocatable: {allocatable}"))
    };
    let faults: Vec<String> = ["cpu", "memory"].into_iter().filter_map(excess).collect();
    if faults.is_empty() {
        return Ok(Vec::new());
    }
    let why = format!("node didn't have enough allocatable resources: {}", faults.join("; "));
    let mut error = ApiError::refused("pods", meta::name(pod), &why);
    let cause = Cause { reason: "NodeCapacity".into(), message: String::new(), field: String::new() };
    error.details.get_or_insert_default().causes.push(cause);
    Err(error)
}

/// Refuses claims that ask for too little or too much.
pub(crate) fn admit_claim(attributes: &Attributes<'_>, claim: &Tree) -> Result<Vec<String>, ApiError> {
    let mut faults = Vec::new();
    for limit in limits(attributes, claim, &["PersistentVolumeClaim"]) {
        let asked = Asked { requests: amounts(claim, "spec.resources.requests"), limits: None };
        check(&limit, &asked, &mut faults);
    }
    refuse("persistentvolumeclaims", claim, faults)
}

fn refuse(resource: &str, tree: &Tree, mut faults: Vec<String>) -> Result<Vec<String>, ApiError> {
    faults.dedup();
    match faults.as_slice() {
        [] => Ok(Vec::new()),
        [one] => Err(ApiError::refused(resource, meta::name(tree), one)),
        all => Err(ApiError::refused(resource, meta::name(tree), &format!("[{}]", all.join(", ")))),
    }
}

fn of_pod(pod: &Tree) -> Asked {
    let sum = |field: &str| {
        let own = |container: &Tree| amounts(container, &format!("resources.{field}"));
        let inits = meta::list(pod, "spec.initContainers").iter();
        let inits = inits.map(|init| (meta::at(init, "restartPolicy").and_then(Tree::as_str), own(init)));
        let mut sum = pod_requests::effective(inits, meta::list(pod, "spec.containers").iter().map(own));
        sum.extend(amounts(pod, &format!("spec.resources.{field}")));
        sum
    };
    Asked { requests: sum("requests"), limits: Some(sum("limits")) }
}

/// Upstream's sentences about all amounts of one limit.
fn check(limit: &Tree, asked: &Asked, faults: &mut Vec<String>) {
    let ty = meta::text(limit, "type");
    for (name, least) in amounts(limit, "min") {
        let limit = asked.limits.as_ref().and_then(|limits| limits.get(&name));
        let begin = format!("minimum {name} usage per {ty} is {}", least.to_canonical());
        match (asked.requests.get(&name), limit) {
            (None, _) => faults.push(format!("{begin}.  No request is specified")),
            (Some(request), _) if *request < least => {
                faults.push(format!("{begin}, but request is {}", request.to_canonical()));
            }
            (_, Some(limit)) if *limit < least => {
                faults.push(format!("{begin}, but limit is {}", limit.to_canonical()));
            }
            _ => {}
        }
    }
    for (name, most) in amounts(limit, "max") {
        let begin = format!("maximum {name} usage per {ty} is {}", most.to_canonical());
        let request = asked.requests.get(&name);
        let limit = asked.limits.as_ref().map(|limits| limits.get(&name));
        match (request, limit) {
            (_, Some(None)) => faults.push(format!("{begin}.  No limit is specified")),
            (None, None) => faults.push(format!("{begin}.  No request is specified")),
            (_, Some(Some(limit))) if *limit > most => {
                faults.push(format!("{begin}, but limit is {}", limit.to_canonical()));
            }
            (Some(request), _) if *request > most => {
                faults.push(format!("{begin}, but request is {}", request.to_canonical()));
            }
            _ => {}
        }
    }
    for (name, ratio) in amounts(limit, "maxLimitRequestRatio") {
        let begin = format!("{name} max limit to request ratio per {ty} is {}", ratio.to_canonical());
        let given = |amounts: Option<&Usage>| amounts?.get(&name).copied().filter(|amount| !amount.is_zero());
        match (given(Some(&asked.requests)), given(asked.limits.as_ref())) {
            (None, _) => faults.push(format!("{begin}, but no request is specified or request is 0")),
            (_, None) => faults.push(format!("{begin}, but no limit is specified or limit is 0")),
            // Thousandths are as fine as cpus are counted.
            (Some(request), Some(limit)) if limit.milli() * 1000 > ratio.milli().saturating_mul(request.milli()) => {
                let found = limit.milli() * 1_000_000 / request.milli();
                let found = format!("{}.{:06}", found / 1_000_000, found % 1_000_000);
                faults.push(format!("{begin}, but provided ratio is {found}"));
            }
            _ => {}
        }
    }
}
