//! Admission under the [safe defaults](crate::access::defaults).

use super::Attributes;
use super::pods::pod_security;
use crate::access::defaults::{self, MEMORY_LIMIT, POD_SECURITY};
use crate::access::hardening;
use dhow_api::quantity::Quantity;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_net_types::{DEFAULTS_LABEL, HARDENED_LABEL, HARDENED_NAMESPACE, NO_DEFAULTS};
use dhow_types::Rng;

/// The lines of a preview. Each is a header of the response.
const WARNINGS_MAX: usize = 30;

/// Keeps the version on `kube-system` unless it is set to `none`, and gives other Namespaces their Pod Security level.
pub(super) fn label_namespace(attributes: &Attributes<'_>, new: &mut Tree, _: &mut Rng) -> Result<(), ApiError> {
    if meta::name(new) != HARDENED_NAMESPACE {
        if defaults::of(attributes.ctx.view).is_some() && meta::label(new, POD_SECURITY[0].0).is_none() {
            POD_SECURITY.into_iter().for_each(|(key, value)| meta::set_label(new, key, value));
        }
        return Ok(());
    }
    let before = attributes.old.and_then(|old| meta::label(old, DEFAULTS_LABEL));
    let Some(version) = meta::label(new, DEFAULTS_LABEL).or(before).map(str::to_owned) else { return Ok(()) };
    meta::set_label(new, DEFAULTS_LABEL, &version);
    if version != NO_DEFAULTS && before != Some(&version) {
        defaults::check(&version).map_err(|why| ApiError::refused("namespaces", HARDENED_NAMESPACE, &why))?;
        meta::set_label(new, HARDENED_LABEL, "true");
    }
    Ok(())
}

/// Says what the adoption of the defaults would refuse or limit, so that a dry run shows it.
pub(super) fn preview(attributes: &Attributes<'_>, new: &Tree) -> Result<Vec<String>, ApiError> {
    let view = attributes.ctx.view;
    let version = meta::label(new, DEFAULTS_LABEL);
    let is_adopted = version.is_some_and(|it| it != NO_DEFAULTS && defaults::of(view).as_deref() != Some(it));
    if meta::name(new) != HARDENED_NAMESPACE || !is_adopted {
        return Ok(Vec::new());
    }
    let mut warnings = if hardening::is_on(view) { Vec::new() } else { hardening::node_problems(view) };
    if !warnings.is_empty() {
        warnings.insert(
            0,
            "the defaults harden the cluster, and only `dhow up` labels its own nodes as trusted".to_owned(),
        );
    }
    for namespace in view.list("namespaces").iter().filter(|it| *it.key.name != *HARDENED_NAMESPACE) {
        let name = &*namespace.key.name;
        if namespace.index.label(POD_SECURITY[0].0).is_none() {
            warnings.extend(pod_security::against_baseline(attributes, name));
        }
        let pods = view.list_in("pods", name);
        let unlimited =
            pods.iter().take(pod_security::PODS_MAX).filter(|pod| give_limits(&mut pod.only("spec"), false));
        if let [first, others @ ..] = &unlimited.collect::<Vec<_>>()[..] {
            let first = &first.key.name;
            let others = others.len();
            warnings.push(format!(
                "pod {name}/{first} and {others} others of its namespace have no memory limit; their replacements get \
                 {MEMORY_LIMIT}"
            ));
        }
    }
    if warnings.len() > WARNINGS_MAX {
        let more = warnings.drain(WARNINGS_MAX..).count();
        warnings.push(format!("{more} more lines are not shown"));
    }
    Ok(warnings)
}

/// Limits the memory of a new Pod's containers, after LimitRanges have had their turn.
pub(super) fn limit_memory(attributes: &Attributes<'_>, pod: &mut Tree, _: &mut Rng) -> Result<(), ApiError> {
    if attributes.is_create()
        && meta::namespace(pod) != HARDENED_NAMESPACE
        && defaults::of(attributes.ctx.view).is_some()
    {
        let quotas = attributes.ctx.view.list_in("resourcequotas", meta::namespace(pod));
        let counts_requests = |hard: Tree| ["memory", "requests.memory"].iter().any(|name| hard.get(name).is_some());
        give_limits(pod, quotas.iter().any(|quota| counts_requests(quota.part("spec.hard"))));
    }
    Ok(())
}

/// Returns whether a container lacked a limit.
///
/// A missing request becomes 0, so that as many Pods fit on a node as before. Where a quota counts requests, it becomes
/// the limit, as with a LimitRange.
fn give_limits(pod: &mut Tree, is_counted: bool) -> bool {
    let mut has_changed = false;
    if meta::at(pod, "spec.resources.limits.memory").is_some() {
        return false;
    }
    let of_pod = meta::text(pod, "spec.resources.requests.memory").to_owned();
    for list in ["spec.initContainers", "spec.containers"] {
        let containers = meta::at_mut(pod, list).and_then(Tree::as_array_mut).into_iter().flatten();
        for container in containers.filter(|it| meta::at(it, "resources.limits.memory").is_none()) {
            let request = if is_counted && of_pod.is_empty() { MEMORY_LIMIT } else { "0" };
            meta::set_default(container, "resources.requests.memory", request);
            let amounts = [meta::text(container, "resources.requests.memory"), &of_pod, MEMORY_LIMIT];
            let limit = amounts.into_iter().max_by_key(|text| Quantity::parse(text).map_or(0, |it| it.value()));
            let limit = limit.unwrap_or_default().to_owned();
            meta::set(container, "resources.limits.memory", limit);
            has_changed = true;
        }
    }
    has_changed
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_container_gets_a_limit_that_covers_its_request() {
        let memory = |request: &str, limit: &str| json!({"requests": {"memory": request}, "limits": {"memory": limit}});
        for (before, after) in [
            (json!({}), memory("0", "1Gi")),
            (json!({"requests": {"memory": "5Mi"}}), memory("5Mi", "1Gi")),
            (json!({"requests": {"memory": "2Gi"}}), memory("2Gi", "2Gi")),
            (memory("1Mi", "4Gi"), memory("1Mi", "4Gi")),
        ] {
            let mut pod = json!({"spec": {"containers": [{"resources": before}]}});
            assert_eq!(give_limits(&mut pod, false), before != after);
            assert_eq!(pod["spec"]["containers"][0]["resources"], after);
        }
        for (of_pod, is_counted, after) in [
            (json!({}), true, memory("1Gi", "1Gi")),
            (json!({"limits": {"cpu": "1"}}), false, memory("0", "1Gi")),
            (json!({"requests": {"memory": "2Gi"}}), true, memory("0", "2Gi")),
            (json!({"limits": {"memory": "2Gi"}}), false, Tree::Null),
        ] {
            let mut pod = json!({"spec": {"resources": of_pod, "containers": [{}]}});
            give_limits(&mut pod, is_counted);
            assert_eq!(pod["spec"]["containers"][0]["resources"], after);
        }
    }
}
