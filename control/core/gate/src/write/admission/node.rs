//! Admission of Nodes: timestamps taints that evict Pods, restricts an agent to its own Node, and records that
//! nodes have been selected for Ingresses.

use super::Attributes;
use crate::access::keys;
use crate::access::user::User;
use dhow_api::Tree;
use dhow_api::enrollment::Enrollment;
use dhow_api::field::quote;
use dhow_api::status::ApiError;
use dhow_api::{meta, site};
use dhow_fleet::{REQUEST_ANNOTATION, RESTART_ANNOTATION};
use dhow_net_types::{
    EXTRA_POD_RANGES, INGRESS_NODE_LABEL, INGRESS_RESTRICTED_LABEL, INGRESS_RESTRICTED_NAMESPACE, is_ingress_node,
};
use dhow_state::{Expect, Key, Op};
use dhow_types::Rng;

/// Gives the Node that an agent creates the labels and taints of its token. An agent's update leaves those labels as they
/// are: it sends its `--node-labels` at every start, and a refusal would keep it from running. The same holds for the
/// labels by which AgentUpdates select nodes, so that a device cannot choose its rollout.
pub(crate) fn enroll(attributes: &Attributes<'_>, new: &mut Tree, _: &mut Rng) -> Result<(), ApiError> {
    let Some(agent) = attributes.ctx.user.and_then(User::node) else { return Ok(()) };
    let enrollment = keys::enrollment(agent, attributes.ctx.view);
    let Some(old) = attributes.old else {
        enrollment.apply(new);
        return Ok(());
    };
    let has_changed = old["metadata"]["labels"] != new["metadata"]["labels"];
    let updates = if has_changed { attributes.ctx.view.list(dhow_fleet::waves::RESOURCE) } else { Vec::new() };
    let updates: Vec<Tree> = updates.iter().map(|update| update.tree()).collect();
    for key in
        enrollment.labels.keys().map(String::as_str).chain(updates.iter().flat_map(super::waves::selected_labels))
    {
        if let Some(value) = meta::label(old, key) {
            meta::set_label(new, key, value);
        } else if let Some(Tree::Object(labels)) = meta::at_mut(new, "metadata.labels") {
            labels.retain(|other, _| other != key);
        }
    }
    Ok(())
}

/// Records when each new evicting taint was added. Tolerations count from that time, and clients do not set it.
pub(crate) fn timestamp_taints(attributes: &Attributes<'_>, new: &mut Tree, _: &mut Rng) -> Result<(), ApiError> {
    const SINCE: &str = "timeAdded";
    let (old, now) = (attributes.old.unwrap_or(&Tree::Null), attributes.ctx.now);
    let Some(Tree::Array(taints)) = meta::at_mut(new, "spec.taints") else { return Ok(()) };
    for taint in taints {
        if meta::text(taint, "effect") != "NoExecute" || !meta::text(taint, SINCE).is_empty() {
            continue;
        }
        let same = |other: &&Tree| ["key", "effect"].iter().all(|field| other.get(field) == taint.get(field));
        let before = meta::list(old, "spec.taints").iter().find(same).map(|before| meta::text(before, SINCE));
        let since = before.filter(|since| !since.is_empty()).map_or_else(|| now.to_rfc3339(), str::to_owned);
        meta::set(taint, SINCE, since);
    }
    Ok(())
}

/// Limits Ingresses and Gateways to the selected Nodes, in the transaction that selects one.
pub(crate) fn restrict_ingress(attributes: &Attributes<'_>, new: &mut Tree, _: &mut Rng) -> Result<Vec<Op>, ApiError> {
    let is_selected = |node: &Tree| is_ingress_node(meta::label(node, INGRESS_NODE_LABEL));
    if !is_selected(new) || attributes.old.is_some_and(is_selected) {
        return Ok(Vec::new());
    }
    let namespace = attributes.ctx.view.get(&Key::new("namespaces", "", INGRESS_RESTRICTED_NAMESPACE));
    let namespace = namespace.ok_or_else(|| ApiError::not_found("namespaces", INGRESS_RESTRICTED_NAMESPACE))?;
    if namespace.index.label(INGRESS_RESTRICTED_LABEL).is_some() {
        return Ok(Vec::new());
    }
    let mut tree = namespace.tree();
    meta::set_label(&mut tree, INGRESS_RESTRICTED_LABEL, "selected");
    let (key, expect) = (namespace.key.clone(), Expect::At(namespace.revision));
    Ok(vec![Op::Put { key, value: crate::write::encode(&tree)?, expect, expires: None }])
}

/// Rejects an agent that would create another agent's Node or Lease, or would attract Pods to itself. For updates, the
/// request path identifies the object.
pub(crate) fn admit_node_restriction(attributes: &Attributes<'_>, new: &Tree) -> Result<Vec<String>, ApiError> {
    let Some(agent) = attributes.ctx.user.and_then(User::node) else { return Ok(Vec::new()) };
    let resource = attributes.kind.resource();
    let why = if attributes.is_create() && agent != meta::name(new) {
        Some(format!("to modify node {}", quote(meta::name(new))))
    } else if resource == "nodes" {
        overreach(attributes.old, new, &keys::enrollment(agent, attributes.ctx.view))
    } else {
        None
    };
    match why {
        Some(what) => {
            let why = format!("node {} is not allowed {what}", quote(agent));
            Err(ApiError::refused(&resource, meta::name(new), &why))
        }
        None => Ok(Vec::new()),
    }
}

/// The annotations through which the cluster directs a node.
const CLUSTER_ANNOTATIONS: [&str; 4] =
    [EXTRA_POD_RANGES, REQUEST_ANNOTATION, RESTART_ANNOTATION, dhow_fleet::waves::agents::OWNER];

/// What an agent would change of its node that others rely on, if anything.
fn overreach(old: Option<&Tree>, new: &Tree, enrollment: &Enrollment) -> Option<String> {
    if let Some(old) = old {
        for (path, what) in [("spec.taints", "taints"), ("metadata.ownerReferences", "ownerReferences")] {
            if meta::list(old, path) != meta::list(new, path) {
                return Some(format!("to modify {what}"));
            }
        }
    }
    for key in CLUSTER_ANNOTATIONS {
        if old.and_then(|old| meta::annotation(old, key)) != meta::annotation(new, key) {
            return Some(format!("to modify the annotation {key}"));
        }
    }
    let label = |tree: Option<&Tree>, key: &str| tree.and_then(|tree| meta::label(tree, key)).map(str::to_owned);
    let labels = |tree| meta::texts(tree, "metadata.labels").map(|(key, _)| key);
    let mut forbidden: Vec<&str> = labels(new).chain(old.into_iter().flat_map(labels)).collect();
    let allowed = |key: &str| if old.is_some() { label(old, key) } else { enrollment.labels.get(key).cloned() };
    forbidden.retain(|key| is_reserved(key) && allowed(key) != label(Some(new), key));
    forbidden.sort_unstable();
    forbidden.dedup();
    (!forbidden.is_empty()).then(|| format!("to set the following labels: {}", forbidden.join(", ")))
}

/// Labels of Kubernetes that an agent may choose.
const OWN_LABELS: [&str; 12] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/instance-type",
    "node.kubernetes.io/instance-type",
    "kubernetes.io/instance-type",
];

/// Whether only others may set a label of a node: by such labels pods are kept where they are trusted.
pub(crate) fn is_reserved(key: &str) -> bool {
    let Some((domain, _)) = key.split_once('/') else { return false };
    let is_below = |root: &str| domain.strip_suffix(root).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    let is_own = is_below("kubelet.kubernetes.io") || is_below("node.kubernetes.io") || OWN_LABELS.contains(&key);
    key == site::LABEL || ((is_below("kubernetes.io") || is_below("k8s.io")) && !is_own)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_agent_draws_no_pods_to_itself() {
        let overreach = |old: Option<&Tree>, new: &Tree| overreach(old, new, &Enrollment::default());
        let node = |labels: Tree, taints: Tree| json!({"metadata": {"labels": labels}, "spec": {"taints": taints}});
        let old = node(json!({"a": "1", "node-restriction.kubernetes.io/pci": "yes"}), json!([{"key": "a"}]));
        let labels = |more: Tree| {
            let mut labels = old["metadata"]["labels"].clone();
            more.as_object().into_iter().flatten().for_each(|(key, value)| labels[key] = value.clone());
            labels
        };
        let same = json!([{"key": "a"}]);
        for (new, want) in [
            (node(labels(json!({"a": "2", "kubernetes.io/os": "linux"})), same.clone()), None),
            (node(labels(json!({"node.kubernetes.io/x": "2"})), same.clone()), None),
            (node(labels(json!({})), json!([])), Some("to modify taints")),
            (
                node(labels(json!({"node-restriction.kubernetes.io/pci": "no"})), same.clone()),
                Some("to set the following labels: node-restriction.kubernetes.io/pci"),
            ),
            (
                node(json!({"node-role.kubernetes.io/x": ""}), same),
                Some("to set the following labels: node-restriction.kubernetes.io/pci, node-role.kubernetes.io/x"),
            ),
        ] {
            assert_eq!(overreach(Some(&old), &new).as_deref(), want, "{new}");
        }
        assert_eq!(overreach(None, &node(json!({"kubernetes.io/arch": "amd64"}), json!([{"key": "b"}]))), None);
        assert!(overreach(None, &node(json!({"x.k8s.io/y": ""}), json!([]))).is_some());
        let extended = json!({"metadata": {"annotations": {EXTRA_POD_RANGES: "10.65.0.0/20"}}});
        assert!(overreach(None, &extended).is_some() && overreach(Some(&extended), &json!({})).is_some());
        assert_eq!(overreach(Some(&extended), &extended), None);
        let annotated = |key: &str| overreach(Some(&json!({})), &json!({"metadata": {"annotations": {key: "x"}}}));
        assert!(annotated(REQUEST_ANNOTATION).is_some() && annotated(dhow_fleet::REPORT_ANNOTATION).is_none());
    }
}
