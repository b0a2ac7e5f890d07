//! Authorizes a node's reads: its own Pods, the objects that they refer to, and what the Pod network is built from.

use super::authorize::{NODE_LEASES, contains};
use super::certificates::POD_REQUESTS;
use super::user::User;
use super::{ingress, pods, rbac};
use crate::request::{ResourceRequest, Verb};
use crate::view::{Name, View};
use dhow_api::{Tree, meta, site};
use dhow_fleet::restore::REVISION_HASH;
use dhow_routes::gateway::GROUP as GATEWAY_API;
use dhow_state::{Key, Object};
use serde::Deserialize;
use std::collections::BTreeMap;

/// Whether a node may get, list or watch a resource.
pub(super) fn may_read(node: &str, verb: Verb, request: &ResourceRequest, view: &dyn View) -> bool {
    let name = if request.name.is_empty() { &request.selected } else { &request.name };
    let object = Name { namespace: &request.namespace, name };
    let resource = request.resource.as_str();
    let stored = || view.get(&Key::new(resource, object.namespace, object.name));
    match (request.group.as_str(), resource) {
        ("", "pods") if verb == Verb::Get => stored().is_some_and(|pod| runs(node, &pod)),
        // A watch by name would go on with the next Pod of that name, wherever it runs.
        ("", "pods") => !node.is_empty() && request.node == node,
        ("", "secrets") => may_read_secret(node, object, stored().as_deref(), view),
        ("", "configmaps") => {
            is_named(node, resource, object, view)
                || ingress::may_read_config_map(node, object, stored().as_deref(), view)
        }
        ("", "persistentvolumeclaims" | "serviceaccounts") => is_named(node, resource, object, view),
        ("apps", "controllerrevisions") if verb == Verb::Get => is_template_on(node, object, view),
        // The node must learn that a request has expired.
        ("certificates.k8s.io", "podcertificaterequests") if verb == Verb::Get => {
            view.get(&Key::new(POD_REQUESTS, object.namespace, object.name)).is_none_or(|it| runs(node, &it))
        }
        ("coordination.k8s.io", "leases") => request.namespace == NODE_LEASES && name == node,
        (site::GROUP, "sites") => {
            let own = view.get(&Key::new("nodes", "", node));
            !name.is_empty() && own.is_some_and(|own| own.index.label(site::LABEL) == Some(name.as_str()))
        }
        // Agents find the volumes of their own disk by watching all of them.
        ("", "services" | "nodes" | "namespaces" | "persistentvolumes")
        | ("certificates.k8s.io", "certificatesigningrequests" | "clustertrustbundles")
        | ("discovery.k8s.io", "endpointslices")
        | ("networking.k8s.io", "ingresses" | "ingressclasses" | "networkpolicies")
        | (GATEWAY_API, _) => true,
        _ => false,
    }
}

/// Whether a node's open watch may show this version of a Secret. A watch outlives the Pod or the label that justified
/// it, and the Secret may have been created or replaced since.
pub fn may_show_secret(user: &User, secret: &Object, view: &dyn View) -> bool {
    let Some(node) = user.node() else { return true };
    let Key { namespace, name, .. } = &secret.key;
    may_read_secret(node, Name { namespace, name }, Some(secret), view)
        || rbac::allows(user, &rbac::ask("watch", "", "secrets", (namespace, name)), view)
}

fn may_read_secret(node: &str, name: Name<'_>, secret: Option<&Object>, view: &dyn View) -> bool {
    is_named(node, "secrets", name, view) || ingress::may_read(node, name, secret, view)
}

/// A node's claim about one of its Pods.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WorkloadClaim {
    node: String,
    namespace: String,
    service_account: String,
    labels: BTreeMap<String, String>,
}

impl WorkloadClaim {
    /// Whether a Pod with this namespace, account and labels is bound to the node. Its address is not compared, because
    /// a Pod can connect before its status is written, and the node writes that status anyway.
    pub fn is_true(&self, view: &dyn View) -> bool {
        pods::any_on(&self.node, Some(&self.namespace), (&self.service_account, &self.labels), view, |pod| {
            pod.index.field("spec.serviceAccountName").unwrap_or_default() == self.service_account
                && pod.index.labels.len() == self.labels.len()
                && pod.index.labels.iter().all(|(key, value)| self.labels.get(key) == Some(value))
        })
    }
}

/// Whether a Pod, or a request for its certificate, names the node.
pub(super) fn runs(node: &str, pod: &Object) -> bool {
    !node.is_empty() && pod.index.field("spec.nodeName") == Some(node)
}

/// Whether a Pod of the node was made from a DaemonSet's revision. The node saves that for an adoption after a restore.
fn is_template_on(node: &str, Name { namespace, name }: Name<'_>, view: &dyn View) -> bool {
    let Some(revision) = view.get(&Key::new("controllerrevisions.apps", namespace, name)) else { return false };
    let Some(hash) = revision.index.label(REVISION_HASH).filter(|_| !revision.index.owners.is_empty()) else {
        return false;
    };
    pods::any_on(node, Some(namespace), ("revision", name), view, |pod| {
        pod.index.owners == revision.index.owners && pod.index.label(REVISION_HASH) == Some(hash)
    })
}

/// Whether a Pod that is bound to the node refers to the object.
pub(super) fn is_named(node: &str, resource: &str, Name { namespace, name }: Name<'_>, view: &dyn View) -> bool {
    if name.is_empty() || namespace.is_empty() {
        return false;
    }
    let quoted = Tree::from(name).to_string();
    pods::any_on(node, Some(namespace), (resource, name), view, |pod| {
        // The text is searched first: most pods do not have the name anywhere and need not be parsed.
        (contains(pod.json(), quoted.as_bytes()) || contains(pod.json(), b"\"ephemeral\""))
            && pod_names(&pod.tree(), resource, name)
    })
}

/// Whether a pod's spec refers to an object: in an environment, a volume, as a pull secret or as its account.
fn pod_names(pod: &Tree, resource: &str, name: &str) -> bool {
    let is = |tree: &Tree, path: &str| meta::text(tree, path) == name;
    if resource == "serviceaccounts" {
        return is(pod, "spec.serviceAccountName");
    }
    if resource == "persistentvolumeclaims" {
        let own = |volume: &Tree| format!("{}-{}", meta::name(pod), meta::text(volume, "name")) == name;
        return meta::list(pod, "spec.volumes").iter().any(|volume| {
            is(volume, "persistentVolumeClaim.claimName") || (meta::at(volume, "ephemeral").is_some() && own(volume))
        });
    }
    let (env_from, key_ref, volume, volume_name, projected) = match resource {
        "secrets" => ("secretRef.name", "valueFrom.secretKeyRef.name", "secret", "secretName", "secret.name"),
        _ => ("configMapRef.name", "valueFrom.configMapKeyRef.name", "configMap", "name", "configMap.name"),
    };
    let in_containers =
        ["spec.initContainers", "spec.containers", "spec.ephemeralContainers"].into_iter().any(|containers| {
            meta::list(pod, containers).iter().any(|container| {
                meta::list(container, "envFrom").iter().any(|source| is(source, env_from))
                    || meta::list(container, "env").iter().any(|variable| is(variable, key_ref))
            })
        });
    let in_volumes = meta::list(pod, "spec.volumes").iter().any(|one| {
        is(one, &format!("{volume}.{volume_name}"))
            || meta::list(one, "projected.sources").iter().any(|source| is(source, projected))
    });
    let pulls = resource == "secrets" && meta::list(pod, "spec.imagePullSecrets").iter().any(|one| is(one, "name"));
    in_containers || in_volumes || pulls
}

#[cfg(test)]
mod tests;
