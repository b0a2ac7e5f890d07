//! Builds the Pod for one ordinal of a StatefulSet.

use super::claims;
use crate::controllers::workloads::pods::from_template;
use crate::views::{REVISION_HASH, Revision, StatefulSet};
use dhow_api::{Tree, meta};
use serde_json::json;

/// The label with a pod's own name, so that a service can select one pod.
pub(super) const NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
/// The label with its ordinal.
const INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// The pod of an ordinal, by the template of a revision.
pub(super) fn of(set: &StatefulSet, revision: &Revision, ordinal: i64) -> Tree {
    of_template(set, &revision.template_tree(), revision.name(), ordinal)
}

/// Builds the Pod of an ordinal from a template and the name of its revision.
pub(crate) fn of_template(set: &StatefulSet, template: &Tree, revision: &str, ordinal: i64) -> Tree {
    let name = format!("{}-{ordinal}", set.name());
    let mut pod = from_template(&set.object, template);
    meta::set_name(&mut pod, &name);
    set_identity_labels(&mut pod, ordinal);
    meta::set_label(&mut pod, REVISION_HASH, revision);
    let spec = set.object.part("spec");
    meta::set(&mut pod, "spec.hostname", name);
    let service = meta::text(&spec, "serviceName");
    if !service.is_empty() {
        meta::set(&mut pod, "spec.subdomain", service);
    }
    mount_claims(&mut pod, set, &spec, ordinal);
    pod
}

/// Labels a pod with its name and ordinal.
pub(super) fn set_identity_labels(pod: &mut Tree, ordinal: i64) {
    let name = meta::name(pod).to_owned();
    meta::set_label(pod, NAME_LABEL, &name);
    meta::set_label(pod, INDEX_LABEL, &ordinal.to_string());
}

/// Adds a volume for each claim template; it replaces one of the same name in the pod template.
fn mount_claims(pod: &mut Tree, set: &StatefulSet, spec: &Tree, ordinal: i64) {
    let templates = meta::list(spec, "volumeClaimTemplates");
    if templates.is_empty() {
        return;
    }
    let mut volumes: Vec<Tree> = Vec::new();
    for template in templates {
        let claim = claims::name(set, template, ordinal);
        volumes.push(json!({"name": meta::name(template), "persistentVolumeClaim": {"claimName": claim}}));
    }
    let is_claim = |volume: &Tree| templates.iter().any(|template| meta::name(template) == meta::text(volume, "name"));
    let others = meta::list(pod, "spec.volumes").iter().filter(|volume| !is_claim(volume)).cloned().collect::<Vec<_>>();
    volumes.extend(others);
    meta::set(pod, "spec.volumes", volumes);
}
