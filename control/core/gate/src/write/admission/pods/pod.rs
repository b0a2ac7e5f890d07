//! Admission of Pods: resolves the ServiceAccount of a new Pod, and binds a Pod to a Node.

use crate::write::admission::Attributes;
use crate::write::consult::{self, SubresourceWrite};
use crate::write::{Context, Name, Plan, Reply, existing, put_parts};
use dhow_api::Tree;
use dhow_api::kinds::{Kind, Subresource, api_access};
use dhow_api::meta;
use dhow_api::status::ApiError;
use dhow_state::{Expect, Key, Object};
use dhow_types::{Rng, Time};
use serde_json::json;

/// What every namespace has, or gets a moment after it was made: not waited for, so that a manifest may hold a namespace
/// and its pods.
const DEFAULT_ACCOUNT: &str = "default";

/// Rejects a new Pod whose ServiceAccount does not exist. A Pod without pull secrets inherits those of its account.
pub(crate) fn resolve_service_account(
    attributes: &Attributes<'_>,
    tree: &mut Tree,
    rng: &mut Rng,
) -> Result<(), ApiError> {
    if !attributes.is_create() {
        return Ok(());
    }
    let ctx = attributes.ctx;
    let name = match meta::text(tree, "spec.serviceAccountName") {
        "" => DEFAULT_ACCOUNT,
        name => name,
    };
    let namespace = meta::namespace(tree);
    let account = ctx.view.get(&Key::new("serviceaccounts", namespace, name));
    if account.is_none() && name != DEFAULT_ACCOUNT {
        let quoted = dhow_api::field::quote(name);
        let why = format!("error looking up service account {namespace}/{name}: serviceaccount {quoted} not found");
        return Err(ApiError::refused("pods", meta::name(tree), &why));
    }
    let says = |field: &str| account.as_ref().map(|account| account.part(field)).unwrap_or_default();
    if let Tree::Array(secrets) = says("imagePullSecrets")
        && !secrets.is_empty()
        && meta::list(tree, "spec.imagePullSecrets").is_empty()
    {
        meta::set(tree, "spec.imagePullSecrets", secrets);
    }
    let wish = meta::at(tree, "spec.automountServiceAccountToken").and_then(Tree::as_bool);
    let wish = wish.or_else(|| says("automountServiceAccountToken").as_bool());
    if wish != Some(false) {
        mount_token(tree, rng);
    }
    Ok(())
}

/// Shows a token of the account, the cluster's CA and the name of the namespace to every container that has nothing else
/// at that place.
fn mount_token(tree: &mut Tree, rng: &mut Rng) {
    let names = meta::list(tree, "spec.volumes").iter().map(|volume| meta::text(volume, "name"));
    // A manifest that was made of another pod's has the volume already.
    let there = names.into_iter().find(|name| name.starts_with(api_access::NAME_PREFIX)).map(str::to_owned);
    let volume = there.clone().unwrap_or_else(|| format!("{}{}", api_access::NAME_PREFIX, rng.name_suffix(5)));
    let mut is_mounted = false;
    for containers in ["spec.initContainers", "spec.containers"] {
        let Some(Tree::Array(containers)) = meta::at_mut(tree, containers) else { continue };
        for container in containers {
            let mut mounts = meta::list(container, "volumeMounts").to_vec();
            if mounts.iter().any(|mount| meta::text(mount, "mountPath") == api_access::DIR) {
                continue;
            }
            mounts.push(json!({"name": volume, "readOnly": true, "mountPath": api_access::DIR}));
            meta::set(container, "volumeMounts", mounts);
            is_mounted = true;
        }
    }
    if is_mounted && there.is_none() {
        let mut volumes = meta::list(tree, "spec.volumes").to_vec();
        volumes.push(Tree::from_iter([("name", volume.into()), ("projected", api_access::source())]));
        meta::set(tree, "spec.volumes", volumes);
    }
}

/// Plans the binding of a pod to the node that a `Binding` names; a pod is bound once.
pub fn bind(ctx: &Context<'_>, kind: &Kind, name: Name<'_>, binding: &Tree) -> Result<Plan, ApiError> {
    let asked = SubresourceWrite { subresource: Subresource::Binding, name, scales: None, new: binding };
    let binding = &*consult::below(ctx, kind, asked)?;
    let node = meta::text(binding, "target.name");
    let target_kind = meta::text(binding, "target.kind");
    if node.is_empty() {
        return Err(ApiError::bad_request("the target of a binding must name a node"));
    }
    if !target_kind.is_empty() && target_kind != "Node" {
        return Err(ApiError::bad_request(format!("the target of a binding must be a Node, not a {target_kind}")));
    }
    let old = existing(ctx, kind, name)?;
    let refuse = |why: String| Err(ApiError::conflict("pods/binding", name.name, &why));
    let uid = meta::uid(binding);
    if !uid.is_empty() && uid != old.index.uid {
        return Err(ApiError::uid_mismatch(&kind.qualified(), name.name, uid, &old.index.uid));
    }
    if old.index.deleting {
        return refuse(format!("pod {} is being deleted, cannot be assigned to a host", name.name));
    }
    match old.index.field(NODE).unwrap_or_default() {
        "" => {}
        taken => return refuse(format!("pod {} is already assigned to node \"{taken}\"", name.name)),
    }
    let node_name = Tree::from(node);
    let conditions = scheduled(&old, ctx.now);
    let mut parts = vec![(NODE, &node_name), ("status.conditions", &conditions)];
    let mut pod;
    if meta::annotations(binding).next().is_some() {
        pod = old.metadata();
        meta::annotations(binding).for_each(|(key, value)| meta::set_annotation(&mut pod, key, value));
        parts.push(("metadata", &pod["metadata"]));
    }
    let reply = Reply::Tree(json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201,
    }));
    let index = old.index.with_field(NODE, node);
    let first = put_parts(old.key.clone(), Expect::At(old.revision), &old, &parts, index)?;
    Plan::write(first, reply, 201).unless_dry(ctx)
}

/// The node that a pod is bound to.
const NODE: &str = "spec.nodeName";

/// The conditions of a pod with a `PodScheduled` that is true.
fn scheduled(pod: &Object, now: Time) -> Tree {
    let mut conditions = meta::list(&pod.part("status"), "conditions").to_vec();
    conditions.retain(|condition| meta::text(condition, "type") != "PodScheduled");
    let mut condition = json!({"type": "PodScheduled", "status": "True", "lastTransitionTime": now.to_rfc3339()});
    if let Some(generation) = pod.part("metadata.generation").as_i64() {
        condition["observedGeneration"] = generation.into();
    }
    conditions.push(condition);
    conditions.into()
}
