//! Shares a volume with a `name` between projects, although a claim belongs to one namespace.
//!
//! Each further namespace gets a *link*: a PersistentVolume for the same directory. The volume's name is an annotation
//! of the PersistentVolumes and not of the claims, so a user of one namespace can neither take nor offer a volume.
//! Linked PersistentVolumes have the policy `Retain`, so deleting one project never deletes the files of another.

use super::VOLUME_ANNOTATION;
use crate::run::extras::claim_spec;
use dhow_api::meta;
use dhow_replication::RECORD_ANNOTATION;
use serde_json::{Value as Tree, json};

/// The annotation of a linked PersistentVolume with its original reclaim policy.
const POLICY_ANNOTATION: &str = "dhow.dev/compose-reclaim-policy";

/// The drivers that can serve one directory through several PersistentVolumes.
const DRIVERS: [&str; 2] = ["dhow.dev/local", "dhow.dev/shared"];

/// A volume that has a `name` or is `external`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SharedVolume {
    /// Its name in all projects.
    pub name: String,
    /// Its claim in this project.
    pub claim: String,
    /// True if the project never creates or deletes its data.
    pub is_external: bool,
}

impl SharedVolume {
    /// Returns the PersistentVolumes that have its name.
    pub fn among<'a>(&self, volumes: &'a [Tree]) -> Vec<&'a Tree> {
        let has_name = |it: &&Tree| meta::annotation(it, VOLUME_ANNOTATION) == Some(&self.name);
        volumes.iter().filter(has_name).filter(|it| !is_discarded(it)).collect()
    }

    /// Returns the PersistentVolume to link to, if there is one. An error says why it cannot be linked.
    pub fn source<'a>(&self, volumes: &'a [Tree]) -> Result<Option<&'a Tree>, String> {
        let name = &self.name;
        let found = self.among(volumes);
        let Some(first) = found.first() else { return Ok(None) };
        let namespace = namespace_of(first);
        if let Some(other) = found.iter().find(|other| !has_same_data(first, other)) {
            return Err(format!(
                "the namespaces `{namespace}` and `{}` have different volumes named `{name}`\nhint: remove one with \
                 `dhow compose down -v`, or use another name",
                namespace_of(other)
            ));
        }
        if !DRIVERS.contains(&meta::text(first, "spec.csi.driver"))
            || meta::annotation(first, RECORD_ANNOTATION).is_some()
        {
            return Err(format!(
                "the volume `{name}` is replicated, was moved or has an external provisioner, so only the namespace \
                 `{namespace}` can use it\nhint: run this project there with `-n {namespace}`"
            ));
        }
        Ok(Some(first))
    }

    /// Returns a link to `source`, to which [`retain`] was applied, for the claim in this namespace.
    pub fn link(&self, source: &Tree, namespace: &str) -> Tree {
        let mut spec = source["spec"].clone();
        spec["claimRef"] = json!({"namespace": namespace, "name": self.claim});
        let annotations = &source["metadata"]["annotations"];
        let finalizers = &source["metadata"]["finalizers"];
        let metadata = json!({"generateName": "compose-", "annotations": annotations, "finalizers": finalizers});
        json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec})
    }

    /// Returns the claim for a link.
    pub fn claim_of(&self, link: &Tree) -> Tree {
        let mut spec = claim_spec();
        spec["volumeName"] = json!(meta::name(link));
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": self.claim}, "spec": spec})
    }
}

/// Returns the patch that keeps a PersistentVolume's files when its claim is deleted.
pub fn retain(volume: &Tree) -> Tree {
    let policy = original_policy(volume).unwrap_or(meta::text(volume, "spec.persistentVolumeReclaimPolicy"));
    json!({
        "metadata": {"resourceVersion": meta::resource_version(volume), "annotations": {POLICY_ANNOTATION: policy}},
        "spec": {"persistentVolumeReclaimPolicy": "Retain"},
    })
}

/// Returns the patch that undoes [`retain`], if that was applied.
pub fn discard(volume: &Tree) -> Option<Tree> {
    Some(json!({
        "metadata": {"annotations": {POLICY_ANNOTATION: null, VOLUME_ANNOTATION: null}},
        "spec": {"persistentVolumeReclaimPolicy": original_policy(volume)?},
    }))
}

/// Returns whether two PersistentVolumes are the same directory.
pub fn has_same_data(one: &Tree, other: &Tree) -> bool {
    meta::name(one) == meta::name(other)
        || (one["spec"]["csi"].is_object()
            && ["csi", "nodeAffinity"].iter().all(|key| one["spec"][key] == other["spec"][key]))
}

/// Returns the namespace of a PersistentVolume's claim.
pub fn namespace_of(volume: &Tree) -> &str {
    meta::text(volume, "spec.claimRef.namespace")
}

/// Returns a linked PersistentVolume's reclaim policy from before it was linked.
pub fn original_policy(volume: &Tree) -> Option<&str> {
    meta::annotation(volume, POLICY_ANNOTATION)
}

fn is_discarded(volume: &Tree) -> bool {
    !volume["metadata"]["deletionTimestamp"].is_null()
        || (volume["status"]["phase"] == "Released" && original_policy(volume).is_none())
}
