//! Provisions and expands volumes of the built-in drivers.

use super::{IN_TREE, PROVISIONED_BY, PROVISIONER};
use crate::cache::Cache;
use crate::controllers::storage::set_aside;
use crate::controllers::storage::snapshots::restore::{self, Origin};
use crate::drivers::replicated::Scope;
use crate::drivers::{Disks, Driver, Provisioned, Request, local};
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Ctx, Plan};
use crate::views::{Claim, Class, ConditionStatus, Node, SELECTED_NODE, Volume, claim_ref};
use dhow_api::quantity::Quantity;
use dhow_api::{Tree, meta};
use dhow_replication::transfer;
use serde_json::json;
use std::sync::Arc;

/// When a claim that found no room looks again, as often as Kubernetes' controller does: disks get free by much that
/// nobody tells it.
const AGAIN_MS: u64 = 15_000;
/// The earlier name of [`PROVISIONER`], which older provisioners read.
const BETA_PROVISIONER: &str = "volume.beta.kubernetes.io/storage-provisioner";

/// Makes a volume for a claim, or says why there is none.
pub(super) fn provide(ctx: &Ctx<'_>, claim: &Arc<Claim>, class: &Class, plan: &mut Plan) {
    let Some(driver) = class.driver else { return delegate(claim, &class.provisioner, plan) };
    let held = (driver.name == local::DRIVER.name).then(|| set_aside::hold(ctx, claim)).flatten();
    let origin = match held.map_or_else(|| restore::origin(ctx.cache, claim, driver), Err) {
        Ok(origin) => origin,
        Err(note) => {
            plan.notes.push(note);
            return plan.again_in(AGAIN_MS);
        }
    };
    match provision(ctx.cache, claim, class, driver, origin.as_ref()) {
        Ok((node, provisioned)) => {
            let words = format!("Successfully provisioned volume {}", claim.volume_to_make());
            let done = Note::normal(&claim.object, "ProvisioningSucceeded", words);
            let tree = volume(claim, class, provisioned);
            match origin {
                Some(origin) => restore::fill(ctx, origin, node, (tree, done), plan),
                None => plan.write_noted(Write::Create { tree }, done),
            }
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

/// Warns about a claim that waits for its first consumer although its class allows no node.
pub(super) fn check_scope(cache: &Cache, claim: &Claim, class: &Class) -> Option<Note> {
    let scope = Scope::of_class(cache, class);
    (scope != Scope::default() && !cache.all::<Node>("").any(|node| scope.admits(node))).then(|| {
        let message = format!("StorageClass \"{}\" needs a {}, and there is none", class.name(), scope.describe());
        Note::warning(&claim.object, "ProvisioningFailed", message)
    })
}

/// Lets a claim's volume be for as much as the claim asks for now. The directory has room as its disk has; what grows
/// is the share that is promised.
pub(super) fn grow(ctx: &Ctx<'_>, claim: &Arc<Claim>, volume: &Volume, plan: &mut Plan) {
    if volume.driver.is_none() {
        let words = "waiting for an external controller to expand this PVC";
        plan.notes.push(Note::normal(&claim.object, "ExternalExpanding", words));
        return;
    }
    let more = claim.wanted.bytes - volume.offered.bytes;
    let disks = Disks::of(ctx.cache);
    let has_room = |name: &str| ctx.cache.named::<Node>(name).is_some_and(|node| disks.free_bytes(node) >= more);
    if volume.holders().all(has_room) {
        let mut tree = volume.object.tree();
        meta::set(&mut tree, "spec.capacity.storage", Quantity::from_bytes(claim.wanted.bytes).to_canonical());
        let done = Note::normal(&claim.object, "VolumeResizeSuccessful", "Resize volume succeeded");
        plan.write_noted(Write::Update { tree }, done);
    } else {
        let node = if volume.holders().count() > 1 { "a node with a copy" } else { "its node" };
        let words = format!("resize volume \"{}\" failed: {node} does not have enough free storage", volume.name());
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

fn provision<'a>(
    cache: &'a Cache,
    claim: &Claim,
    class: &Class,
    driver: &Driver,
    origin: Option<&Origin>,
) -> Result<(Option<&'a Node>, Provisioned), String> {
    check(claim, driver)?;
    let node = place(cache, claim, driver, &Scope::of_class(cache, class), origin)?;
    Ok((node, (driver.provision)(cache, &Request { claim, class, node })?))
}

/// Refuses a claim that the driver cannot serve.
fn check(claim: &Claim, driver: &Driver) -> Result<(), String> {
    if claim.wanted.block {
        return Err("block volumes are not supported; use volumeMode Filesystem".into());
    }
    if claim.selector.is_some() {
        return Err("claim.spec.selector is not supported".into());
    }
    match claim.wanted.modes.iter().find(|mode| !driver.modes.contains(&mode.as_str())) {
        Some(mode) => Err(format!("a volume of {} cannot be {mode}; use {}", driver.name, driver.modes.join(" or "))),
        None => Ok(()),
    }
}

/// Returns the node to provision the volume for, if there is or must be one.
fn place<'a>(
    cache: &'a Cache,
    claim: &Claim,
    driver: &Driver,
    scope: &Scope,
    origin: Option<&Origin>,
) -> Result<Option<&'a Node>, String> {
    let disks = Disks::of(cache);
    let room = |node: &Node| !driver.on_node_disk || disks.free_bytes(node) >= claim.wanted.bytes;
    match &claim.selected_node {
        Some(name) => match cache.named::<Node>(name) {
            None => Err(format!("node \"{name}\" not found")),
            Some(node) if !driver.runs_on(node) => {
                Err(format!("the agent of node \"{name}\" does not support {}", driver.name))
            }
            Some(node) if !scope.admits(node) => Err(format!("\"{name}\" is not a {}", scope.describe())),
            Some(node) if !room(node) => Err(format!("node \"{name}\" does not have enough free storage")),
            Some(node) => Ok(Some(node)),
        },
        None if !driver.on_node_disk => Ok(None),
        // Of the nodes that could run a pod, prefer the one with the source's data, then those outside Sites.
        None => {
            let usable = |node: &&Arc<Node>| {
                !node.unschedulable
                    && !node.object.index.deleting
                    && node.ready == Some(ConditionStatus::True)
                    && driver.runs_on(node)
                    && (origin.is_none() || node.supports(transfer::FEATURE))
                    && scope.admits(node)
                    && room(node)
            };
            let nodes = cache.all::<Node>("").filter(usable);
            let has_data = |node: &Node| origin.is_some_and(|origin| origin.node == *node.object.key.name);
            let best = nodes.max_by_key(|node| {
                (
                    has_data(node),
                    node.site().is_none(),
                    disks.free_bytes(node),
                    std::cmp::Reverse(&node.object.key.name),
                )
            });
            let feature = driver
                .feature
                .or(origin.map(|_| transfer::FEATURE))
                .map(|name| format!(" and the volume feature \"{name}\""))
                .unwrap_or_default();
            best.map(|node| Some(&**node))
                .ok_or_else(|| format!("no ready {} has enough free storage{feature}", scope.describe()))
        }
    }
}

fn volume(claim: &Claim, class: &Class, provisioned: Provisioned) -> Tree {
    let Provisioned { attributes, mut annotations, affinity, finalizer } = provisioned;
    annotations.insert(PROVISIONED_BY.to_owned(), class.provisioner.clone());
    let name = claim.volume_to_make();
    let mut tree = json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": name, "annotations": annotations, "finalizers": finalizer.as_slice()},
        "spec": {
            "capacity": {"storage": Quantity::from_bytes(claim.wanted.bytes).to_canonical()},
            "accessModes": claim.wanted.modes,
            "claimRef": claim_ref(claim),
            "persistentVolumeReclaimPolicy": class.reclaim,
            "storageClassName": class.name(),
            "volumeMode": "Filesystem",
            "csi": {"driver": class.provisioner, "volumeHandle": name},
        },
    });
    if !attributes.is_empty() {
        meta::set(&mut tree, "spec.csi.volumeAttributes", json!(attributes));
    }
    if let Some(affinity) = affinity {
        meta::set(&mut tree, "spec.nodeAffinity", affinity);
    }
    tree
}
