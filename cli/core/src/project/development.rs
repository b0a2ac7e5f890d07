//! Adjusts objects for `dhow dev`, and decides which of them it may change and delete.

use super::name_of;
use dhow_languages::recipe::fingerprint;
use serde_json::Value as Tree;

/// The label of the objects that `dhow dev` has created. Its value identifies the project.
pub const OWNER: &str = dhow_health::code::DEVELOPMENT;

/// A Pod annotation that changes with the project's ConfigMaps and Secrets that the Pod names.
const CONFIGURATION: &str = "dev.dhow.dev/configuration";

/// Kinds whose deletion would delete stored data.
const WITH_DATA: [&str; 3] = ["PersistentVolumeClaim", "Namespace", "CustomResourceDefinition"];

/// The rules of one run of `dhow dev`.
#[derive(Clone, Debug)]
pub struct Development {
    /// The value of [`OWNER`].
    pub project: String,
    /// Leaves claims, and the other objects that hold data, without the label.
    pub keeps_volumes: bool,
}

/// The treatment of an object that exists already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// `dhow dev` has created it.
    Update,
    /// It holds data, and is used without a change.
    Use,
    /// It belongs to something else.
    Refuse,
}

impl Development {
    /// Labels the objects and their Pods, replaces Pods when their configuration changes, and keeps no old ReplicaSets.
    pub fn adjust(&self, objects: &mut [Tree]) {
        let configuration = objects.iter().filter(|object| object["kind"] == "ConfigMap" || object["kind"] == "Secret");
        let configuration: Vec<(String, String)> =
            configuration.map(|object| (format!("\"{}\"", name_of(object)), object.to_string())).collect();
        for object in objects {
            if !(self.keeps_volumes && holds_data(kind_of(object))) {
                set(object, &["metadata", "labels", OWNER], self.project.clone().into());
            }
            if object["kind"] == "Deployment" {
                set(object, &["spec", "revisionHistoryLimit"], 0.into());
            }
            let at = if object["kind"] == "CronJob" { "/spec/jobTemplate/spec/template" } else { "/spec/template" };
            if let Some(template) = object.pointer_mut(at).filter(|it| it["spec"]["containers"].is_array()) {
                set(template, &["metadata", "labels", OWNER], self.project.clone().into());
                let text = template["spec"].to_string();
                let used: Vec<_> = configuration.iter().filter(|(name, _)| text.contains(name)).collect();
                if !used.is_empty() {
                    let value = format!("{:016x}", fingerprint(used));
                    set(template, &["metadata", "annotations", CONFIGURATION], value.into());
                }
            }
        }
    }

    /// Checks for this project's label.
    pub fn owns(&self, object: &Tree) -> bool {
        object["metadata"]["labels"][OWNER] == *self.project
    }

    /// Decides about an object of the cluster that a manifest also names.
    pub fn existing(&self, object: &Tree) -> Existing {
        match (self.owns(object), holds_data(kind_of(object))) {
            (true, _) => Existing::Update,
            (false, true) => Existing::Use,
            (false, false) => Existing::Refuse,
        }
    }
}

/// Checks whether deleting an object of this kind would delete stored data.
pub fn holds_data(kind: &str) -> bool {
    WITH_DATA.contains(&kind)
}

/// Checks that deleting the object and creating it again loses no data. A custom object may own claims.
pub fn is_replaceable(object: &Tree) -> bool {
    matches!(object["apiVersion"].as_str(), Some("v1" | "apps/v1" | "batch/v1" | "rbac.authorization.k8s.io/v1"))
        && !holds_data(kind_of(object))
        && object["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] != "Delete"
}

/// Checks for an object that a user has created and not yet deleted, as opposed to one that the cluster generates.
pub fn is_independent(kind: &str, object: &Tree) -> bool {
    let is_generated = matches!(
        (kind, name_of(object)),
        ("Event" | "Endpoints" | "PodMetrics", _) | ("ServiceAccount", "default") | ("ConfigMap", "kube-root-ca.crt")
    );
    !is_generated && ["ownerReferences", "deletionTimestamp"].iter().all(|field| object["metadata"][field].is_null())
}

/// The names of a StatefulSet's claims, without their ordinals.
pub fn claim_prefixes(object: &Tree) -> Vec<String> {
    let templates = object["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten();
    templates.map(|template| format!("{}-{}-", name_of(template), name_of(object))).collect()
}

fn kind_of(object: &Tree) -> &str {
    object["kind"].as_str().unwrap_or_default()
}

/// Sets a nested field. A parent of the wrong type stays, so that the server reports it.
fn set(mut tree: &mut Tree, path: &[&str], value: Tree) {
    for key in path {
        if !tree.is_object() && !tree.is_null() {
            return;
        }
        tree = &mut tree[*key];
    }
    *tree = value;
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn adjusted(keeps_volumes: bool, greeting: &str) -> (Development, Vec<Tree>) {
        let workload = |kind: &str, config: &str| {
            let container = json!({"envFrom": [{"configMapRef": {"name": config}}]});
            json!({"kind": kind, "spec": {"template": {"spec": {"containers": [container]}}}})
        };
        let mut objects = vec![
            json!({"kind": "ConfigMap", "metadata": {"name": "words"}, "data": {"a": greeting}}),
            workload("Deployment", "words"),
            workload("StatefulSet", "other-words"),
            json!({"kind": "PersistentVolumeClaim"}),
            json!({"kind": "Deployment", "metadata": {"labels": ["wrong"]}, "spec": "wrong"}),
        ];
        let development = Development { project: "p".to_owned(), keeps_volumes };
        development.adjust(&mut objects);
        (development, objects)
    }

    #[test]
    fn a_configuration_change_replaces_only_the_pods_that_use_it() {
        let before = adjusted(false, "hello").1;
        let after = adjusted(false, "hi").1;
        assert!(before[1] != after[1] && before[2] == after[2]);
        assert_eq!(before[1]["spec"]["revisionHistoryLimit"], 0);
    }

    #[test]
    fn objects_that_would_take_data_with_them_are_not_replaced() {
        for (version, kind, when_deleted, expected) in [
            ("apps/v1", "StatefulSet", "Retain", true),
            ("apps/v1", "StatefulSet", "Delete", false),
            ("v1", "PersistentVolumeClaim", "", false),
            ("example.com/v1", "Database", "", false),
        ] {
            let spec = json!({"persistentVolumeClaimRetentionPolicy": {"whenDeleted": when_deleted}});
            assert_eq!(is_replaceable(&json!({"apiVersion": version, "kind": kind, "spec": spec})), expected, "{kind}");
        }
    }

    #[test]
    fn only_labelled_objects_are_changed_and_kept_claims_have_no_label() {
        use Existing::{Refuse, Update, Use};
        for (keeps_volumes, claim) in [(false, Update), (true, Use)] {
            let (development, objects) = adjusted(keeps_volumes, "");
            let found: Vec<Existing> = objects.iter().map(|object| development.existing(object)).collect();
            assert_eq!(found, [Update, Update, Update, claim, Refuse]);
        }
    }
}
