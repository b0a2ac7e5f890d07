//! StatefulSet: Pods with stable names and volumes, started and updated in order.

use serde_json::json;

use super::{Column, Kind, Rules, Subresource, common, persistentvolumeclaim, plain, pod, workload};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// StatefulSet.
pub(super) static STATEFUL_SET: Kind = Kind::BuiltIn(&Rules {
    group: "apps",
    kind: "StatefulSet",
    plural: "statefulsets",
    short_names: &["sts"],
    categories: &["all"],
    schema: "io.k8s.api.apps.v1.StatefulSet",
    subresources: &[Subresource::Scale, Subresource::Status],
    has_generation: true,
    name_faults: validate::dns1123_label,
    default,
    prepare_create: |tree| {
        common::begin(tree);
        meta::set(tree, "status", json!({"replicas": 0, "availableReplicas": 0}));
    },
    prepare_update: common::keep_status,
    validate: validate_spec,
    validate_create: |tree, faults| {
        let name = meta::text(tree, "spec.serviceName");
        if !name.is_empty() {
            validate::push_all(&Path::root("spec.serviceName"), name, validate::dns1123_label(name), faults);
        }
        let path = Path::root("spec.volumeClaimTemplates");
        for (i, claim) in meta::list(tree, "spec.volumeClaimTemplates").iter().enumerate() {
            let path = path.index(i);
            let spec = claim.get("spec").unwrap_or(&Tree::Null);
            persistentvolumeclaim::validate_spec(&path.field("spec"), spec, faults);
        }
    },
    warnings: |tree| {
        let mut warnings = workload::scaled_warnings(tree);
        if meta::int(tree, "spec.revisionHistoryLimit").is_some_and(i64::is_negative) {
            let words = "spec.revisionHistoryLimit: a negative value retains all historical revisions; a value >= 0 is \
                         recommended";
            warnings.push(words.to_owned());
        }
        warnings
    },
    validate_update,
    columns: &[
        Column::name(),
        Column::new("Ready", "The number of ready Pods out of the desired number."),
        Column::age(),
        Column::new("Containers", "The names of the containers in the template.").wide(),
        Column::new("Images", "The images in the template.").wide(),
    ],
    cells: |tree, now| {
        let count = |field: &str| meta::int(tree, field).unwrap_or(0);
        let ready = format!("{}/{}", count("status.readyReplicas"), count("spec.replicas"));
        let mut cells = vec![meta::name(tree).into(), ready.into(), crate::table::age(tree, now)];
        cells.extend(workload::container_cells(tree, "spec.template"));
        cells
    },
    ..plain()
});

fn default(tree: &mut Tree) {
    let spec = meta::map_of(tree).entry("spec").or_insert(Tree::Null);
    common::set_text(spec, "podManagementPolicy", "OrderedReady");
    if meta::text(spec, "updateStrategy.type").is_empty() {
        meta::set(spec, "updateStrategy.type", "RollingUpdate");
        meta::set_default(spec, "updateStrategy.rollingUpdate", json!({}));
    }
    let is_rolling = meta::text(spec, "updateStrategy.type") == "RollingUpdate";
    if is_rolling && meta::at(spec, "updateStrategy.rollingUpdate").is_some() {
        meta::set_default(spec, "updateStrategy.rollingUpdate.partition", 0);
    }
    for when in ["whenDeleted", "whenScaled"] {
        common::set_text(spec, &format!("persistentVolumeClaimRetentionPolicy.{when}"), "Retain");
    }
    meta::set_default(spec, "replicas", 1);
    meta::set_default(spec, "revisionHistoryLimit", 10);
    for claim in common::entries(spec, "volumeClaimTemplates") {
        common::set_text(claim, "apiVersion", "v1");
        common::set_text(claim, "kind", "PersistentVolumeClaim");
        persistentvolumeclaim::default(claim);
    }
    pod::defaults::template(tree);
}

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    match meta::text(tree, "spec.podManagementPolicy") {
        "" => faults.push(Fault::required(path.field("podManagementPolicy"), "")),
        "OrderedReady" | "Parallel" => {}
        other => {
            let words = "must be 'OrderedReady' or 'Parallel'";
            faults.push(Fault::invalid(path.field("podManagementPolicy"), other, words));
        }
    }
    strategy(&path.field("updateStrategy"), tree, faults);
    let policy = path.field("persistentVolumeClaimRetentionPolicy");
    for when in ["whenDeleted", "whenScaled"] {
        let value = meta::text(tree, &format!("spec.persistentVolumeClaimRetentionPolicy.{when}"));
        if !matches!(value, "Retain" | "Delete") {
            faults.push(Fault::not_supported(policy.field(when), value, &["Retain", "Delete"]));
        }
    }
    for field in ["replicas", "minReadySeconds", "ordinals.start"] {
        validate::not_negative(&path.field(field), meta::int(tree, &format!("spec.{field}")), faults);
    }
    workload::selector(&path, tree, "statefulset", faults);
    let template = made_template(tree);
    let path = path.field("template");
    workload::selected(&path, tree, &template, faults);
    pod::template(&path, &template, faults);
    workload::check_long_running(&path, &template, "StatefulSet", faults);
}

fn strategy(path: &Path<'_>, tree: &Tree, faults: &mut Faults) {
    let strategy = meta::at(tree, "spec.updateStrategy").unwrap_or(&Tree::Null);
    let rolling = path.field("rollingUpdate");
    match (meta::text(strategy, "type"), meta::at(strategy, "rollingUpdate")) {
        ("", _) => faults.push(Fault::required(path, "")),
        ("OnDelete", Some(update)) => {
            let words = "only allowed for updateStrategy 'RollingUpdate'";
            faults.push(Fault::invalid(rolling, update.clone(), words));
        }
        ("RollingUpdate", Some(update)) => {
            validate::not_negative(&rolling.field("partition"), meta::int(update, "partition"), faults);
            let Some(unavailable) = update.get("maxUnavailable") else { return };
            let path = rolling.field("maxUnavailable");
            if workload::share(&path, Some(unavailable), faults) == 0 {
                faults.push(Fault::invalid(path, unavailable.clone(), "cannot be 0"));
            }
        }
        ("OnDelete" | "RollingUpdate", None) => {}
        _ => {
            let words = "must be 'RollingUpdate' or 'OnDelete'";
            faults.push(Fault::invalid(path, strategy.clone(), words));
        }
    }
}

/// The template as the controller will use it: with a volume for each claim, and without the names that it sets.
fn made_template(tree: &Tree) -> Tree {
    let mut template = meta::at(tree, "spec.template").cloned().unwrap_or(Tree::Null);
    meta::remove(&mut template, "spec.subdomain");
    meta::remove(&mut template, "spec.hostname");
    let claims: Vec<&str> = meta::list(tree, "spec.volumeClaimTemplates").iter().map(meta::name).collect();
    if !claims.is_empty() {
        let volume = |name: &&str| json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
        let mut volumes: Vec<Tree> = claims.iter().map(volume).collect();
        let own = meta::list(&template, "spec.volumes").iter();
        volumes.extend(own.filter(|volume| !claims.contains(&meta::text(volume, "name"))).cloned());
        meta::set(&mut template, "spec.volumes", volumes);
    }
    template
}

fn validate_update(new: &Tree, old: &Tree, faults: &mut Faults) {
    const MAY_CHANGE: [&str; 7] = [
        "replicas",
        "template",
        "updateStrategy",
        "minReadySeconds",
        "ordinals",
        "revisionHistoryLimit",
        "persistentVolumeClaimRetentionPolicy",
    ];
    let kept = |tree: &Tree| -> Tree {
        let fields = meta::map(tree, "spec").into_iter().flatten();
        let fields = fields.filter(|(field, _)| !MAY_CHANGE.contains(&field.as_str()));
        fields.map(|(field, value)| (field.clone(), value.clone())).collect()
    };
    if kept(new) != kept(old) {
        let words = "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', \
                     'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and \
                     'minReadySeconds' are forbidden";
        faults.push(Fault::forbidden("spec", words));
    }
}
