//! The views of claims, volumes and their classes.

use super::affinity::Term;
use super::{DataSource, read};
use crate::drivers::{Driver, local};
use dhow_api::quantity::Quantity;
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, kinds, meta};
use dhow_replication::{MOVE_ANNOTATION, PROMOTE_ANNOTATION, RECORD_ANNOTATION, REPORTS_ANNOTATION, Record, Reports};
use dhow_state::{Key, Object};
use dhow_types::{NodeName, Time};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Set on a claim when it has been bound once: what it had then is lost if it is gone.
pub(crate) const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// Set on a claim and its volume if the controller bound them, rather than a user.
pub(crate) const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// Set on a claim by the scheduler: where its first consumer goes.
pub(crate) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// The annotation that named the class before there was a field.
const OLD_CLASS: &str = "volume.beta.kubernetes.io/storage-class";
/// By which label a volume names its node.
pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";

/// The properties that a claim requests and a volume offers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Storage {
    /// Empty for none.
    pub(crate) class: String,
    /// The VolumeAttributesClass; empty for none.
    pub(crate) attributes_class: String,
    pub(crate) bytes: i64,
    pub(crate) modes: Vec<String>,
    pub(crate) block: bool,
}

/// A claim.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    pub(crate) object: Arc<Object>,
    pub(crate) wanted: Storage,
    /// Whether its class is unset: neither a name nor the empty string.
    pub(crate) classless: bool,
    pub(crate) selector: Option<LabelSelector>,
    /// The data that its volume starts with.
    pub(crate) source: Option<DataSource>,
    pub(crate) volume: Option<String>,
    pub(crate) phase: String,
    pub(crate) bind_completed: bool,
    pub(crate) selected_node: Option<String>,
}

impl Claim {
    pub(crate) fn uid(&self) -> &str {
        &self.object.index.uid
    }

    pub(crate) fn deleting(&self) -> bool {
        self.object.index.deleting
    }

    /// Whether only one pod at a time may use it.
    pub(crate) fn is_for_one_pod(&self) -> bool {
        self.wanted.modes.iter().any(|mode| mode == "ReadWriteOncePod")
    }

    /// The name of the volume that is made for it.
    pub(crate) fn volume_to_make(&self) -> String {
        format!("pvc-{}", self.uid())
    }

    /// Returns the cluster's generation if the claim had no volume in a backup that was restored.
    pub(crate) fn restored_generation(&self) -> Option<u64> {
        meta::annotation(&self.object.metadata(), dhow_replication::RESTORED_ANNOTATION)?.parse().ok()
    }
}

/// The claim that a volume is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClaimRef {
    pub(crate) key: Key,
    /// Empty if the claim need not exist yet.
    pub(crate) uid: String,
}

/// A volume.
#[derive(Clone, Debug)]
pub(crate) struct Volume {
    pub(crate) object: Arc<Object>,
    pub(crate) offered: Storage,
    pub(crate) claim: Option<ClaimRef>,
    pub(crate) phase: String,
    pub(crate) reclaim: String,
    /// It can be used from nodes that match one of these; from all if `None`.
    pub(crate) affinity: Option<Vec<Term>>,
    /// The node that its affinity names, if it is a volume of the driver `local`.
    pub(crate) local_node: Option<String>,
    /// Its driver, if that is built in.
    pub(crate) driver: Option<&'static Driver>,
    /// `spec.csi.volumeHandle`, which names its directory.
    pub(crate) handle: String,
    /// `spec.csi.volumeAttributes`.
    pub(crate) attributes: BTreeMap<String, String>,
    /// The nodes that hold it, if it is replicated or was ever moved.
    pub(crate) record: Option<Record>,
    pub(crate) reports: Reports,
    /// The node that an administrator moves it to.
    pub(crate) move_to: Option<NodeName>,
    /// The node whose stale copy an administrator wants to lead.
    pub(crate) promote: Option<NodeName>,
}

impl Volume {
    /// Returns the nodes on whose disks it takes room.
    pub(crate) fn holders(&self) -> impl Iterator<Item = &str> {
        let members = self.record.iter().flat_map(|record| &record.members).map(NodeName::as_str);
        members.chain(self.local_node.as_deref().filter(|_| self.record.is_none()))
    }

    /// Returns the node that has its directory.
    pub(crate) fn primary(&self) -> Option<&str> {
        self.record.as_ref().map(|record| record.primary.as_str()).or(self.local_node.as_deref())
    }

    pub(crate) fn name(&self) -> &str {
        &self.object.key.name
    }

    pub(crate) fn deleting(&self) -> bool {
        self.object.index.deleting
    }

    /// Whether it is bound to this very claim.
    pub(crate) fn is_of(&self, claim: &Claim) -> bool {
        self.claim.as_ref().is_some_and(|of| of.key == claim.object.key && of.uid == claim.uid())
    }

    /// Whether somebody has set it aside for this claim, whose name may be all that he knew.
    pub(crate) fn is_kept_for(&self, claim: &Claim) -> bool {
        let same = |of: &ClaimRef| of.key == claim.object.key && (of.uid.is_empty() || of.uid == claim.uid());
        self.claim.as_ref().is_some_and(same)
    }

    /// Why it cannot be what the claim asks for, in upstream's words.
    pub(crate) fn misfit(&self, claim: &Claim) -> Option<&'static str> {
        let offered = &self.offered;
        let wanted = &claim.wanted;
        if offered.bytes < wanted.bytes {
            return Some("requested PV is too small");
        }
        // A volume that is reserved for the claim may be of any class.
        if offered.class != wanted.class && !self.is_kept_for(claim) {
            return Some("storageClassName does not match");
        }
        if offered.attributes_class != wanted.attributes_class {
            return Some("volumeAttributesClassName does not match");
        }
        if offered.block != wanted.block {
            return Some("incompatible volumeMode");
        }
        let has = |mode: &String| offered.modes.contains(mode);
        (!wanted.modes.iter().all(has)).then_some("incompatible accessMode")
    }

    /// Whether a claim that names no volume may get it.
    pub(crate) fn suits(&self, claim: &Claim) -> bool {
        let index = &self.object.index;
        !self.deleting()
            && self.misfit(claim).is_none()
            && (self.is_kept_for(claim)
                || (self.claim.is_none()
                    && self.phase == "Available"
                    && claim.selector.as_ref().is_none_or(|wanted| wanted.matches(|key| index.label(key)))))
    }
}

/// A class.
#[derive(Clone, Debug)]
pub(crate) struct Class {
    pub(crate) object: Arc<Object>,
    pub(crate) provisioner: String,
    /// Whether a claim waits for a pod that needs it.
    pub(crate) waits: bool,
    pub(crate) reclaim: String,
    /// The driver that `provisioner` names, if that is built in.
    pub(crate) driver: Option<&'static Driver>,
    pub(crate) parameters: BTreeMap<String, String>,
    pub(crate) default: bool,
    pub(crate) created: Time,
}

impl Class {
    pub(crate) fn name(&self) -> &str {
        &self.object.key.name
    }
}

impl Claim {
    pub(super) fn read(object: &Arc<Object>) -> Self {
        let tree = object.tree();
        let text = |path: &str| Some(meta::text(&tree, path)).filter(|text| !text.is_empty()).map(str::to_owned);
        let old = meta::annotation(&tree, OLD_CLASS);
        let selector = meta::at(&tree, "spec.selector");
        Claim {
            object: Arc::clone(object),
            wanted: storage(&tree, "spec.resources.requests"),
            classless: old.is_none() && meta::at(&tree, "spec.storageClassName").is_none(),
            // One that cannot be read, which the API refuses, selects nothing.
            selector: selector.map(|tree| LabelSelector::from_tree(tree).unwrap_or_else(|_| LabelSelector::nothing())),
            source: DataSource::read(&tree),
            volume: text("spec.volumeName"),
            phase: meta::text(&tree, "status.phase").to_owned(),
            bind_completed: meta::annotation(&tree, BIND_COMPLETED).is_some(),
            selected_node: meta::annotation(&tree, SELECTED_NODE).map(str::to_owned),
        }
    }
}

impl Volume {
    pub(super) fn read(object: &Arc<Object>) -> Self {
        let tree = object.tree();
        let claim = meta::at(&tree, "spec.claimRef").map(|of| ClaimRef {
            key: Key::new(super::resource::CLAIMS, meta::text(of, "namespace"), meta::text(of, "name")),
            uid: meta::text(of, "uid").to_owned(),
        });
        let affinity = read::<VolumeJson>(object).spec.node_affinity.and_then(|affinity| affinity.required);
        let affinity = affinity.map(|required| required.node_selector_terms.unwrap_or_default());
        let driver = meta::text(&tree, "spec.csi.driver");
        Volume {
            object: Arc::clone(object),
            offered: storage(&tree, "spec.capacity"),
            claim,
            phase: meta::text(&tree, "status.phase").to_owned(),
            reclaim: meta::text(&tree, "spec.persistentVolumeReclaimPolicy").to_owned(),
            local_node: affinity.as_deref().filter(|_| driver == local::DRIVER.name).and_then(|terms| match terms {
                [term] => term.only(HOSTNAME).map(str::to_owned),
                _ => None,
            }),
            affinity,
            driver: Driver::named(driver),
            handle: meta::text(&tree, "spec.csi.volumeHandle").to_owned(),
            attributes: texts(&tree, "spec.csi.volumeAttributes"),
            record: meta::annotation(&tree, RECORD_ANNOTATION).and_then(|json| Record::parse(json).ok()),
            reports: Reports::parse(meta::annotation(&tree, REPORTS_ANNOTATION)),
            move_to: meta::annotation(&tree, MOVE_ANNOTATION).map(NodeName::new),
            promote: meta::annotation(&tree, PROMOTE_ANNOTATION).map(NodeName::new),
        }
    }
}

impl Class {
    pub(super) fn read(object: &Arc<Object>) -> Self {
        let tree = object.tree();
        Class {
            object: Arc::clone(object),
            provisioner: meta::text(&tree, "provisioner").to_owned(),
            waits: meta::text(&tree, "volumeBindingMode") == "WaitForFirstConsumer",
            reclaim: meta::text(&tree, "reclaimPolicy").to_owned(),
            driver: Driver::named(meta::text(&tree, "provisioner")),
            parameters: texts(&tree, "parameters"),
            default: kinds::is_default_class(&tree),
            created: meta::creation_timestamp(&tree).unwrap_or_default(),
        }
    }
}

/// The volume with a reference to the claim that it is for.
pub(crate) fn bound_volume(claim: &Claim, volume: &Volume) -> Tree {
    let mut tree = volume.object.tree();
    // A claim reference that a user wrote stays when the claim is gone.
    if volume.claim.is_none() {
        meta::set_annotation(&mut tree, BOUND_BY_CONTROLLER, "yes");
    }
    meta::set(&mut tree, "spec.claimRef", claim_ref(claim));
    tree
}

/// A reference to a claim, as volumes have it.
pub(crate) fn claim_ref(claim: &Claim) -> Tree {
    let object = &claim.object;
    json!({
        "kind": "PersistentVolumeClaim", "apiVersion": "v1", "namespace": &*object.key.namespace,
        "name": &*object.key.name, "uid": object.index.uid, "resourceVersion": object.revision.to_string(),
    })
}

fn texts(tree: &Tree, path: &str) -> BTreeMap<String, String> {
    meta::texts(tree, path).map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn storage(tree: &Tree, amounts: &str) -> Storage {
    let bytes = Quantity::parse(meta::text(tree, &format!("{amounts}.storage"))).map_or(0, |bytes| bytes.value());
    let modes = meta::strings(tree, "spec.accessModes").map(str::to_owned).collect();
    let class = meta::annotation(tree, OLD_CLASS).unwrap_or_else(|| meta::text(tree, "spec.storageClassName"));
    Storage {
        class: class.to_owned(),
        attributes_class: meta::text(tree, "spec.volumeAttributesClassName").to_owned(),
        bytes: i64::try_from(bytes).unwrap_or(i64::MAX),
        modes,
        block: meta::text(tree, "spec.volumeMode") == "Block",
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct VolumeJson {
    spec: VolumeSpecJson,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct VolumeSpecJson {
    node_affinity: Option<AffinityJson>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AffinityJson {
    required: Option<RequiredJson>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RequiredJson {
    node_selector_terms: Option<Vec<Term>>,
}
