//! VolumeAttachment: a request to attach a volume to a node.

use super::{Column, Kind, Rules, Subresource, common, csinode, plain};
use crate::field::{Fault, Path};
use crate::{meta, validate};

/// VolumeAttachment.
pub(super) static VOLUME_ATTACHMENT: Kind = Kind::BuiltIn(&Rules {
    group: "storage.k8s.io",
    kind: "VolumeAttachment",
    plural: "volumeattachments",
    namespaced: false,
    schema: "io.k8s.api.storage.v1.VolumeAttachment",
    subresources: &[Subresource::Status],
    allow_unconditional_update: false,
    returns_deleted: true,
    prepare_create: |tree| drop(meta::remove(tree, "status")),
    prepare_update: |new, old| common::restore(new, old, "status"),
    validate: |tree, faults| {
        let path = Path::root("spec");
        csinode::driver_name(&path.field("attacher"), meta::text(tree, "spec.attacher"), faults);
        let node = meta::text(tree, "spec.nodeName");
        validate::push_all(&path.field("nodeName"), node, validate::dns1123_subdomain(node), faults);
        let path = path.field("source");
        let [inline, volume] =
            ["inlineVolumeSpec", "persistentVolumeName"].map(|field| meta::at(tree, &format!("spec.source.{field}")));
        let words = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
        match (inline, volume) {
            (None, None) => faults.push(Fault::required(path, words)),
            (Some(_), Some(_)) => faults.push(Fault::forbidden(path, words)),
            (Some(_), None) => {}
            (None, Some(_)) => {
                let name = meta::text(tree, "spec.source.persistentVolumeName");
                let path = path.field("persistentVolumeName");
                validate::push_all(&path, name, validate::dns1123_subdomain(name), faults);
            }
        }
    },
    validate_update: |new, old, faults| {
        validate::immutable(&Path::root("spec"), new.get("spec"), old.get("spec"), faults);
    },
    columns: &[
        Column::name(),
        Column { format: "name", ..Column::new("Attacher", "The driver that attaches it.") },
        Column::new("PV", "The volume."),
        Column::new("Node", "The node."),
        Column::new("Attached", "Whether it is attached.").boolean(),
        Column::age(),
    ],
    cells: |tree, now| {
        vec![
            meta::name(tree).into(),
            meta::text(tree, "spec.attacher").into(),
            meta::text(tree, "spec.source.persistentVolumeName").into(),
            meta::text(tree, "spec.nodeName").into(),
            meta::truth(tree, "status.attached").into(),
            crate::table::age(tree, now),
        ]
    },
    ..plain()
});
