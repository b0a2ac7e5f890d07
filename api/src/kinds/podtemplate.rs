//! PodTemplate: a standalone template for Pods.

use super::{Column, Kind, Rules, plain, pod, workload};
use crate::field::Path;
use crate::{Tree, meta};

/// PodTemplate.
pub(super) static POD_TEMPLATE: Kind = Kind::BuiltIn(&Rules {
    kind: "PodTemplate",
    plural: "podtemplates",
    schema: "io.k8s.api.core.v1.PodTemplate",
    has_generation: true,
    returns_deleted: true,
    default: |tree| pod::defaults::template_at(tree, "template"),
    prepare_create: |tree| meta::set_generation(tree, 1),
    prepare_update: |new, old| {
        let bump = i64::from(new.get("template") != old.get("template"));
        meta::set_generation(new, meta::generation(old) + bump);
    },
    validate: |tree, faults| {
        pod::template(&Path::root("template"), tree.get("template").unwrap_or(&Tree::Null), faults);
    },
    warnings: |tree| workload::warnings_at(tree, "template"),
    columns: &[
        Column::name(),
        Column::new("Containers", "The names of the containers in the template."),
        Column::new("Images", "The images in the template."),
        Column::new("Pod Labels", "The labels that the pods get."),
    ],
    cells: |tree, _| {
        let [names, images] = workload::container_cells(tree, "template");
        vec![meta::name(tree).into(), names, images, workload::labels_cell(tree, "template.metadata.labels")]
    },
    ..plain()
});
