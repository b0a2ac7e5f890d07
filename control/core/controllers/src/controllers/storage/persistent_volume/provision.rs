//! Provisions and expands volumes of the built-in driver, each a directory on one node's disk.

use super::{DATA_FINALIZER, IN_TREE, PROVISIONED_BY, PROVISIONER};
use crate::cache::Cache;
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Ctx, Plan};
use crate::views::{Claim, Class, ConditionStatus, HOSTNAME, LOCAL_DRIVER, Node, SELECTED_NODE, Volume, claim_ref};
use dhow_api::quantity::Quantity;
use dhow_api::{Tree, meta};
use serde_json::json;
use std::sync::Arc;

/// When a claim that found no room looks again, as often as Kubernetes' controller does: disks get free by much that
/// nobody tells it.
const AGAIN_MS: u64 = 15_000;
/// The earlier name of [`PROVISIONER`], which older provisioners read.
const BETA_PROVISIONER: &str = "volume.beta.kubernetes.io/storage-provisioner";

/// Makes a volume for a claim, or says why there is none.
pub(super) fn provide(ctx: &Ctx<'_>, claim: &Arc<Claim>, class: &Class, plan: &mut Plan) {
    if class.provisioner != LOCAL_DRIVER {
        return delegate(claim, &class.provisioner, plan);
    }
    match place(ctx, claim) {
        Ok(node) => {
            let words = format!("Successfully provisioned volume {}", claim.volume_to_make());
            let done = Note::normal(&claim.object, "ProvisioningSucceeded", words);
            plan.write_noted(Write::Create { tree: volume(claim, class, node) }, done);
        }
        Err(why) => {
            let words = format!("failed to provision volume with StorageClass \"{}\": {why}", class.name());
            let note = Note::warning(&claim.object, "ProvisioningFailed", words);
            if claim.selected_node.is_none() {
                plan.notes.push(note);
                plan.again_in(AGAIN_MS);
                return;
            }
            // The scheduler is to look for another node.
            let mut tree = claim.object.tree();
            if let Some(annotations) = meta::at_mut(&mut tree, "metadata.annotations").and_then(Tree::as_object_mut) {
                annotations.remove(SELECTED_NODE);
            }
            plan.write_noted(Write::Update { tree }, note);
        }
    }
}

/// Lets a claim's volume be for as much as the claim asks for now. The directory has room as its disk has; what grows
/// is the share that is promised.
pub(super) fn grow(ctx: &Ctx<'_>, claim: &Arc<Claim>, volume: &Volume, plan: &mut Plan) {
    if !volume.ours {
        let words = "waiting for an external controller to expand this PVC";
        plan.notes.push(Note::normal(&claim.object, "ExternalExpanding", words));
        return;
    }
    let more = claim.wanted.bytes - volume.offered.bytes;
    let node = volume.local_node.as_deref().and_then(|name| ctx.cache.named::<Node>(name));
    if node.is_some_and(|node| free_bytes(ctx.cache, node) >= more) {
        let mut tree = volume.object.tree();
        meta::set(&mut tree, "spec.capacity.storage", Quantity::from_bytes(claim.wanted.bytes).to_canonical());
        let done = Note::normal(&claim.object, "VolumeResizeSuccessful", "Resize volume succeeded");
        plan.write_noted(Write::Update { tree }, done);
    } else {
        let words = format!("resize volume \"{}\" failed: its node does not have enough free storage", volume.name());
        plan.notes.push(Note::warning(&claim.object, "VolumeResizeFailed", words));
        plan.again_in(AGAIN_MS);
    }
}

/// Hands a claim to an external provisioner.
fn delegate(claim: &Arc<Claim>, provisioner: &str, plan: &mut Plan) {
    let mut tree = claim.object.tree();
    let names = [PROVISIONER, BETA_PROVISIONER];
    if provisioner.starts_with(IN_TREE) || names.iter().all(|name| meta::annotation(&tree, name) == Some(provisioner)) {
        return plan.notes.push(waits_for_others(claim, provisioner));
    }
    names.iter().for_each(|name| meta::set_annotation(&mut tree, name, provisioner));
    plan.write(Write::Update { tree });
}

fn waits_for_others(claim: &Arc<Claim>, provisioner: &str) -> Note {
    if provisioner.starts_with(IN_TREE) {
        // Names of what is made by hand, or by code that was once a part of Kubernetes.
        let words = "no persistent volumes available for this claim, and its class does not provision any: create one";
        return Note::normal(&claim.object, "FailedBinding", words);
    }
    let words = format!(
        "Waiting for a volume to be created either by the external provisioner '{provisioner}' or manually by the \
         system administrator. If volume creation is delayed, please verify that the provisioner is running and \
         correctly registered."
    );
    Note::normal(&claim.object, "ExternalProvisioning", words)
}

/// The node that is to hold the claim's volume.
fn place<'a>(ctx: &Ctx<'a>, claim: &Claim) -> Result<&'a Arc<Node>, String> {
    let wanted = &claim.wanted;
    if wanted.block {
        return Err("block volumes are not supported; use volumeMode Filesystem".into());
    }
    if claim.selector.is_some() {
        return Err("claim.spec.selector is not supported".into());
    }
    if claim.has_source {
        return Err("cloning a volume is not supported; remove dataSource and dataSourceRef".into());
    }
    if let Some(mode) = wanted.modes.iter().find(|mode| !matches!(mode.as_str(), "ReadWriteOnce" | "ReadWriteOncePod"))
    {
        return Err(format!("a node-local volume cannot be {mode}; use ReadWriteOnce"));
    }
    let room = |node: &Node| free_bytes(ctx.cache, node) >= wanted.bytes;
    match &claim.selected_node {
        Some(name) => match ctx.cache.named::<Node>(name) {
            None => Err(format!("node \"{name}\" not found")),
            Some(node) if !room(node) => Err(format!("node \"{name}\" does not have enough free storage")),
            Some(node) => Ok(node),
        },
        // Of the nodes that could run a pod, the one with the most room.
        None => {
            let usable = |node: &&Arc<Node>| {
                !node.unschedulable
                    && !node.object.index.deleting
                    && node.ready == Some(ConditionStatus::True)
                    && room(node)
            };
            let nodes = ctx.cache.all::<Node>("").filter(usable);
            let best = nodes.max_by_key(|node| (free_bytes(ctx.cache, node), std::cmp::Reverse(&node.object.key.name)));
            best.ok_or_else(|| "no ready node has enough free storage".into())
        }
    }
}

/// The bytes of a node's disk that are not promised to volumes; without end if the node does not say how large it is.
fn free_bytes(cache: &Cache, node: &Node) -> i64 {
    if node.allocatable.ephemeral == 0 {
        return i64::MAX;
    }
    let here = cache.all::<Volume>("").filter(|volume| volume.local_node.as_deref() == Some(&*node.object.key.name));
    here.fold(node.allocatable.ephemeral, |free, volume| free.saturating_sub(volume.offered.bytes))
}

fn volume(claim: &Claim, class: &Class, node: &Node) -> Tree {
    let name = claim.volume_to_make();
    let asked = claim.object.tree();
    let asked = |path: &str| meta::at(&asked, path).cloned().unwrap_or(Tree::Null);
    let size = Quantity::from_bytes(claim.wanted.bytes).to_canonical();
    let mut source = json!({"driver": LOCAL_DRIVER, "volumeHandle": name});
    if class.enforces_size {
        source["volumeAttributes"] = json!({"enforceSize": "true"});
    }
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {
            "name": name, "annotations": {PROVISIONED_BY: LOCAL_DRIVER}, "finalizers": [DATA_FINALIZER],
        },
        "spec": {
            "capacity": {"storage": size},
            "accessModes": asked("spec.accessModes"),
            "claimRef": claim_ref(claim),
            "persistentVolumeReclaimPolicy": class.reclaim,
            "storageClassName": class.name(),
            "volumeMode": "Filesystem",
            "csi": source,
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [
                {"key": HOSTNAME, "operator": "In", "values": [&*node.object.key.name]}]}]}},
        },
    })
}
