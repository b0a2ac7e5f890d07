//! The CustomResourceDefinitions of `snapshot.storage.k8s.io/v1` that every cluster starts with.

use super::definitions::BuiltIn;
use super::definitions::schema::{Schema, boolean, integer, map, object, one_of, string};
use dhow_api::Tree;
use dhow_controllers::SNAPSHOT_GROUP as GROUP;
use serde_json::json;

/// The review that allowed the project to use a group of Kubernetes.
const APPROVAL: &str = "https://github.com/kubernetes-csi/external-snapshotter/pull/814";

/// One kind.
pub(super) struct Definition {
    kind: &'static str,
    plural: &'static str,
    short: &'static [&'static str],
    description: &'static str,
    scope: &'static str,
    has_status: bool,
    /// Adds the kind's fields to the root of the schema.
    fields: fn(Schema) -> Schema,
    /// The name, the type and the JSONPath of each column before the age.
    columns: &'static [(&'static str, &'static str, &'static str)],
}

pub(super) const DEFINITIONS: [Definition; 3] = [
    Definition {
        kind: "VolumeSnapshot",
        plural: "volumesnapshots",
        short: &["vs"],
        description: "A VolumeSnapshot requests a snapshot of a claim, or binds to an existing snapshot.",
        scope: "Namespaced",
        has_status: true,
        fields: snapshot,
        columns: &[
            ("ReadyToUse", "boolean", ".status.readyToUse"),
            ("SourcePVC", "string", ".spec.source.persistentVolumeClaimName"),
            ("SourceSnapshotContent", "string", ".spec.source.volumeSnapshotContentName"),
            ("RestoreSize", "string", ".status.restoreSize"),
            ("SnapshotClass", "string", ".spec.volumeSnapshotClassName"),
            ("SnapshotContent", "string", ".status.boundVolumeSnapshotContentName"),
            ("CreationTime", "date", ".status.creationTime"),
        ],
    },
    Definition {
        kind: "VolumeSnapshotContent",
        plural: "volumesnapshotcontents",
        short: &["vsc", "vscs"],
        description: "A VolumeSnapshotContent represents the stored data of one snapshot.",
        scope: "Cluster",
        has_status: true,
        fields: content,
        columns: &[
            ("ReadyToUse", "boolean", ".status.readyToUse"),
            ("RestoreSize", "integer", ".status.restoreSize"),
            ("DeletionPolicy", "string", ".spec.deletionPolicy"),
            ("Driver", "string", ".spec.driver"),
            ("VolumeSnapshotClass", "string", ".spec.volumeSnapshotClassName"),
            ("VolumeSnapshot", "string", ".spec.volumeSnapshotRef.name"),
            ("VolumeSnapshotNamespace", "string", ".spec.volumeSnapshotRef.namespace"),
        ],
    },
    Definition {
        kind: "VolumeSnapshotClass",
        plural: "volumesnapshotclasses",
        short: &["vsclass", "vsclasses"],
        description: "A VolumeSnapshotClass holds the settings with which a driver takes snapshots.",
        scope: "Cluster",
        has_status: false,
        fields: |root| with_driver(root).field("parameters", map(string()), "Settings of the driver."),
        columns: &[("Driver", "string", ".driver"), ("DeletionPolicy", "string", ".deletionPolicy")],
    },
];

impl BuiltIn for Definition {
    const REVISION: u32 = 1;

    fn name(&self) -> String {
        format!("{}.{GROUP}", self.plural)
    }

    fn outline(&self) -> Tree {
        let columns = self.columns.iter().chain(&[("Age", "date", ".metadata.creationTimestamp")]);
        let columns: Tree =
            columns.map(|(name, of, path)| json!({"name": name, "type": of, "jsonPath": path})).collect();
        let mut version = json!({
            "name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": object().0},
            "additionalPrinterColumns": columns,
        });
        if self.has_status {
            version["subresources"] = json!({"status": {}});
        }
        let names = json!({
            "kind": self.kind, "listKind": format!("{}List", self.kind), "plural": self.plural,
            "singular": self.kind.to_lowercase(), "shortNames": self.short,
        });
        json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": self.name(), "annotations": {"api-approved.kubernetes.io": APPROVAL}},
            "spec": {"group": GROUP, "names": names, "scope": self.scope, "versions": [version]},
        })
    }

    fn schemas(&self) -> impl Iterator<Item = Tree> {
        std::iter::once(Self::root(self.description, self.fields))
    }
}

fn snapshot(root: Schema) -> Schema {
    let source = either([
        ("persistentVolumeClaimName", "The claim to take a snapshot of, in the same namespace."),
        ("volumeSnapshotContentName", "The VolumeSnapshotContent of an existing snapshot."),
    ]);
    let class = string().rule("size(self) > 0", "must not be empty; omit it for the default class");
    let spec = object().required("source", source, "The origin of the data.").field(
        "volumeSnapshotClassName",
        class,
        "The VolumeSnapshotClass. Without one, the default class of the volume's driver applies.",
    );
    let quantity = Schema(json!({"anyOf": [{"type": "integer"}, {"type": "string"}]}))
        .with("x-kubernetes-int-or-string", true)
        .pattern(r"^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]+)?$");
    let status = status(time(), quantity)
        .field("boundVolumeSnapshotContentName", string(), "The VolumeSnapshotContent with the data.")
        .field("volumeGroupSnapshotName", string(), "The group snapshot that this snapshot belongs to.");
    root.required("spec", spec, "The desired state.").field("status", status, "The state that controllers report.")
}

fn content(root: Schema) -> Schema {
    let parts = ["apiVersion", "kind", "namespace", "name", "uid", "resourceVersion", "fieldPath"];
    let reference = parts
        .into_iter()
        .fold(object(), |all, part| all.field(part, string(), &format!("The {part} of the VolumeSnapshot.")))
        .with("x-kubernetes-map-type", "atomic")
        .rule("has(self.name) && has(self.__namespace__)", "name and namespace are required");
    let source = either([
        ("volumeHandle", "The driver's name for the volume to take a snapshot of."),
        ("snapshotHandle", "The driver's name for an existing snapshot."),
    ]);
    let spec = with_driver(object())
        .required("volumeSnapshotRef", reference, "The only VolumeSnapshot that may bind to this content.")
        .required("source", source, "The origin of the data.")
        .field("volumeSnapshotClassName", string(), "The VolumeSnapshotClass that the snapshot was taken with.");
    let spec = write_once(spec, "sourceVolumeMode", "The volume mode of the source: Filesystem or Block.");
    let int64 = || integer().with("format", "int64");
    let status = status(int64(), int64().with("minimum", 0))
        .field("snapshotHandle", string(), "The driver's name for the snapshot.")
        .field("volumeGroupSnapshotHandle", string(), "The driver's name for the snapshot's group.");
    root.required("spec", spec, "The desired state.").field("status", status, "The state that the driver reports.")
}

fn with_driver(parent: Schema) -> Schema {
    parent.required("driver", string(), "The volume driver that stores the snapshot.").required(
        "deletionPolicy",
        one_of(&["Delete", "Retain"]),
        "Specifies whether the data is deleted with its VolumeSnapshot.",
    )
}

/// Builds the part that both statuses have. A content has nanoseconds and bytes, a snapshot a date and a quantity.
fn status(created: Schema, size: Schema) -> Schema {
    let error = object().field("time", time(), "The time of the error.").field("message", string(), "The cause.");
    object()
        .field("creationTime", created, "The time of the snapshot.")
        .field("readyToUse", boolean(), "True if a claim can be restored from the snapshot.")
        .field("restoreSize", size, "The minimum size of a claim that is restored from the snapshot.")
        .field("error", error, "The latest error. It is removed when a retry succeeds.")
}

/// Builds an object with exactly one of two immutable fields.
fn either(fields: [(&str, &str); 2]) -> Schema {
    let [(first, _), (second, _)] = fields;
    let both = fields.into_iter().fold(object(), |all, (name, description)| write_once(all, name, description));
    let message = format!("exactly one of {first} and {second} must be set");
    both.rule(&format!("has(self.{first}) != has(self.{second})"), &message)
}

/// Adds a string that can be neither changed nor removed once it is set.
fn write_once(parent: Schema, name: &str, description: &str) -> Schema {
    let rule = format!("has(oldSelf.{name}) ? has(self.{name}) && self.{name} == oldSelf.{name} : true");
    parent.field(name, string(), description).rule(&rule, &format!("{name} is immutable"))
}

fn time() -> Schema {
    string().with("format", "date-time")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_definition_has_a_new_revision() {
        let found = crate::leader::definitions::fingerprint(&DEFINITIONS);
        assert_eq!(found, (1, 0xb26f_4f46), "increase REVISION, so that existing clusters get the change");
    }
}
