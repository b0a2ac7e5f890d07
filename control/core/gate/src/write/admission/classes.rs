//! Applies a Pod's PriorityClass and RuntimeClass (overhead and scheduling), and the default IngressClass.

use super::Attributes;
use dhow_api::kinds::SYSTEM_PRIORITY_CLASSES;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_state::Key;
use dhow_types::Rng;
use serde_json::json;
use std::cmp::Reverse;

const PRIORITY_CLASSES: &str = "priorityclasses.scheduling.k8s.io";
const RUNTIME_CLASSES: &str = "runtimeclasses.node.k8s.io";
const INGRESS_CLASSES: &str = "ingressclasses.networking.k8s.io";
/// Where an Ingress named its class before it had a field.
const OLD_INGRESS_CLASS: &str = "kubernetes.io/ingress.class";
const IS_DEFAULT_INGRESS_CLASS: &str = "ingressclass.kubernetes.io/is-default-class";

fn refuse<T>(pod: &Tree, why: &str) -> Result<T, ApiError> {
    Err(ApiError::refused("pods", meta::name(pod), why))
}

/// Whether the cluster makes the pod for a workload. Workloads that were stored before there were classes may name some that
/// nobody could make: their pods go on as they did, without what a class would say.
fn is_of_workload(attributes: &Attributes<'_>) -> bool {
    attributes.ctx.user.is_none()
}

/// Gives a new pod the priority of its class, or of the one for pods that name none. Nobody may choose a number.
pub(crate) fn set_priority(attributes: &Attributes<'_>, pod: &mut Tree, _: &mut Rng) -> Result<(), ApiError> {
    const FIELDS: [&str; 2] = ["spec.priority", "spec.preemptionPolicy"];
    if let Some(old) = attributes.old {
        // Clients may leave out what they cannot choose.
        for field in FIELDS {
            if let (None, Some(value)) = (meta::at(pod, field), meta::at(old, field)) {
                meta::set(pod, field, value.clone());
            }
        }
        return Ok(());
    }
    let name = meta::text(pod, "spec.priorityClassName").to_owned();
    let class = if name.is_empty() { default_priority(attributes) } else { Some(priority(attributes, &name, pod)?) };
    let (value, policy) = match &class {
        Some(class) => {
            meta::set(pod, "spec.priorityClassName", meta::name(class));
            (meta::int(class, "value").unwrap_or(0), meta::text(class, "preemptionPolicy"))
        }
        None => (0, ""),
    };
    let policy = if policy.is_empty() { "PreemptLowerPriority" } else { policy };
    if let Some(given) = meta::int(pod, FIELDS[0]).filter(|given| *given != value) {
        let why = format!(
            "the integer value of priority ({given}) must not be provided in pod spec; priority admission controller \
             computed {value} from the given PriorityClass name"
        );
        return refuse(pod, &why);
    }
    let given = meta::text(pod, FIELDS[1]);
    if !given.is_empty() && given != policy {
        let why = format!(
            "the string value of PreemptionPolicy ({given}) must not be provided in pod spec; priority admission \
             controller computed {policy} from the given PriorityClass name"
        );
        return refuse(pod, &why);
    }
    meta::set(pod, FIELDS[0], value);
    meta::set(pod, FIELDS[1], policy);
    Ok(())
}

fn priority(attributes: &Attributes<'_>, name: &str, pod: &Tree) -> Result<Tree, ApiError> {
    if let Some(class) = attributes.ctx.view.get(&Key::new(PRIORITY_CLASSES, "", name)) {
        return Ok(class.tree());
    }
    // The cluster's own classes count also before their objects are made.
    match SYSTEM_PRIORITY_CLASSES.iter().find(|(system, ..)| *system == name) {
        Some((name, value, _)) => Ok(json!({"metadata": {"name": name}, "value": value})),
        None if is_of_workload(attributes) => Ok(json!({"metadata": {"name": name}, "value": 0})),
        None => refuse(pod, &format!("no PriorityClass with name {name} was found")),
    }
}

/// The class of pods that name none: of several, that with the lowest value.
fn default_priority(attributes: &Attributes<'_>) -> Option<Tree> {
    let classes = attributes.ctx.view.list(PRIORITY_CLASSES).into_iter();
    // Asked for each new pod, and most clusters have none.
    let defaults = classes.filter(|class| class.part("globalDefault") == Tree::Bool(true)).map(|class| class.tree());
    defaults.min_by_key(|class| meta::int(class, "value").unwrap_or(0))
}

/// Gives a new Ingress that names no class the default one: of several, the newest.
pub(crate) fn set_ingress_class(attributes: &Attributes<'_>, ingress: &mut Tree, _: &mut Rng) -> Result<(), ApiError> {
    let named =
        meta::at(ingress, "spec.ingressClassName").is_some() || meta::annotation(ingress, OLD_INGRESS_CLASS).is_some();
    if !attributes.is_create() || named {
        return Ok(());
    }
    let classes = attributes.ctx.view.list(INGRESS_CLASSES).into_iter().map(|class| class.tree());
    let defaults = classes.filter(|class| meta::annotation(class, IS_DEFAULT_INGRESS_CLASS) == Some("true"));
    let rank = |class: &Tree| (meta::creation_timestamp(class), Reverse(meta::name(class).to_owned()));
    if let Some(class) = defaults.max_by_key(rank) {
        meta::set(ingress, "spec.ingressClassName", meta::name(&class));
    }
    Ok(())
}

/// Refuses a second class for pods that name none.
pub(crate) fn admit_priority_class(attributes: &Attributes<'_>, class: &Tree) -> Result<Vec<String>, ApiError> {
    let other = default_priority(attributes).filter(|other| meta::name(other) != meta::name(class));
    let Some(other) = other.filter(|_| meta::truth(class, "globalDefault")) else { return Ok(Vec::new()) };
    let why = format!("PriorityClass {} is already marked as default. Only one default can exist", meta::name(&other));
    Err(ApiError::refused(PRIORITY_CLASSES, meta::name(class), &why))
}

/// Gives a new pod what its RuntimeClass says of overhead and nodes.
pub(crate) fn set_runtime(attributes: &Attributes<'_>, pod: &mut Tree, _: &mut Rng) -> Result<(), ApiError> {
    if !attributes.is_create() {
        return Ok(());
    }
    let class = match meta::at(pod, "spec.runtimeClassName").and_then(Tree::as_str) {
        None => Tree::Null,
        Some(name) => match attributes.ctx.view.get(&Key::new(RUNTIME_CLASSES, "", name)) {
            Some(class) => class.tree(),
            None if is_of_workload(attributes) => Tree::Null,
            None => return refuse(pod, &format!("pod rejected: RuntimeClass \"{name}\" not found")),
        },
    };
    match (meta::at(&class, "overhead.podFixed"), meta::at(pod, "spec.overhead")) {
        (Some(overhead), Some(given)) if overhead != given => {
            return refuse(pod, "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead");
        }
        (Some(overhead), _) => meta::set(pod, "spec.overhead", overhead.clone()),
        (None, Some(_)) => {
            let why = "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead";
            return refuse(pod, why);
        }
        (None, None) => {}
    }
    for (key, value) in meta::texts(&class, "scheduling.nodeSelector") {
        let own = meta::map(pod, "spec.nodeSelector").and_then(|own| own.get(key)?.as_str()).map(str::to_owned);
        if let Some(own) = own.filter(|own| own != value) {
            let why = format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; pod.spec.nodeSelector[{key}] = {own}"
            );
            return refuse(pod, &why);
        }
        let spec = meta::map_of(pod).entry("spec").or_insert(Tree::Null);
        let selector = meta::map_of(spec).entry("nodeSelector").or_insert(Tree::Null);
        meta::map_of(selector).insert(key.to_owned(), value.into());
    }
    let mut tolerations = meta::list(pod, "spec.tolerations").to_vec();
    let more = meta::list(&class, "scheduling.tolerations");
    if !more.is_empty() {
        tolerations.extend(more.iter().filter(|one| !meta::list(pod, "spec.tolerations").contains(one)).cloned());
        meta::set(pod, "spec.tolerations", tolerations);
    }
    Ok(())
}
