//! Turns a project's manifests and its built images into the objects to apply.

use crate::run::{Application, RunOptions};
use dhow_types::ColdSort;
use serde_json::Value as Tree;
use std::collections::BTreeMap;

/// Image references by component name.
pub type Images = BTreeMap<String, String>;

/// The lists of a Pod's containers.
pub(crate) const CONTAINER_LISTS: [&str; 2] = ["initContainers", "containers"];

/// Kinds that other objects depend on, in the order in which they are applied.
const FIRST: [&str; 10] = [
    "Namespace",
    "CustomResourceDefinition",
    "ServiceAccount",
    "ClusterRole",
    "ClusterRoleBinding",
    "Role",
    "RoleBinding",
    "Secret",
    "ConfigMap",
    "PersistentVolumeClaim",
];

/// The objects to apply.
#[derive(Debug, PartialEq, Eq)]
pub struct Plan {
    /// The objects, each after those that it depends on.
    pub objects: Vec<Tree>,
    /// The components that no manifest refers to.
    pub unused: Vec<String>,
}

/// Replaces each image that names a component. Without manifests, each component gets a Deployment and a Service.
pub fn plan(mut objects: Vec<Tree>, images: &Images) -> Plan {
    if objects.is_empty() {
        objects = images.keys().flat_map(|name| default_objects(name)).collect();
    }
    let mut unused: Vec<String> = images.keys().cloned().collect();
    for object in &mut objects {
        visit_images(object, &mut |image| {
            let name = image.split(':').next().unwrap_or_default();
            if let Some(built) = images.get(name) {
                unused.retain(|other| other != name);
                built.clone_into(image);
            }
        });
    }
    // A migration needs the Services and policies of its Pod, and precedes the workloads.
    let has_migration = objects.iter().any(is_before_rollout);
    let is_late = |object: &Tree| {
        has_migration
            && (object["spec"]["template"].is_object() || object["kind"] == "CronJob" || object["kind"] == "Pod")
    };
    objects.cold_sort_by_key(|object| {
        let rank = FIRST.iter().position(|kind| object["kind"] == *kind).unwrap_or(FIRST.len());
        (rank, is_late(object), !is_before_rollout(object) && is_late(object))
    });
    Plan { objects, unused }
}

/// Checks for a Job that each deployment runs to its end, before it changes any workload.
pub fn is_before_rollout(object: &Tree) -> bool {
    object["kind"] == "Job" && object["metadata"]["annotations"]["dhow.dev/before-rollout"] == "true"
}

fn default_objects(name: &str) -> [Tree; 2] {
    let shape = RunOptions { is_internal: true, ..RunOptions::default() };
    let name = name.to_owned();
    let image = name.clone();
    let application = Application { name, image, shape, env: BTreeMap::new(), restarted_at: None };
    [application.deployment(), application.service()]
}

/// Visits the images of all containers, also in the Pod templates of custom resources.
fn visit_images(tree: &mut Tree, visit: &mut impl FnMut(&mut String)) {
    match tree {
        Tree::Array(items) => items.iter_mut().for_each(|item| visit_images(item, visit)),
        Tree::Object(fields) => {
            for (key, value) in fields {
                let Some(containers) = value.as_array_mut().filter(|_| CONTAINER_LISTS.contains(&key.as_str())) else {
                    visit_images(value, visit);
                    continue;
                };
                for container in containers {
                    if let Some(Tree::String(image)) = container.get_mut("image") {
                        visit(image);
                    }
                }
            }
        }
        _ => {}
    }
}

/// The images of a Pod or a Pod template.
pub fn images_of(pod: &Tree) -> impl Iterator<Item = &str> {
    let containers = CONTAINER_LISTS.into_iter().filter_map(|list| pod["spec"][list].as_array()).flatten();
    containers.filter_map(|container| container["image"].as_str())
}

/// Derives a Service name from a folder's name: `My App` becomes `my-app`.
pub fn name_from(folder: &str) -> String {
    let lower = folder.to_lowercase();
    let words: Vec<&str> = lower.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    words.join("-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn images() -> Images {
        ["api", "web"].map(|name| (name.to_owned(), format!("{name}:1@sha256:0"))).into()
    }

    #[test]
    fn a_migration_precedes_only_the_workloads() {
        let workload = |kind: &str| json!({"kind": kind, "spec": {"template": {}}});
        let mut job = workload("Job");
        let kinds = |job: &Tree| {
            let given =
                vec![workload("Deployment"), job.clone(), json!({"kind": "Service"}), json!({"kind": "Secret"})];
            json!(plan(given, &images()).objects.iter().map(|object| &object["kind"]).collect::<Vec<_>>())
        };
        assert_eq!(kinds(&job), json!(["Secret", "Deployment", "Job", "Service"]));
        job["metadata"] = json!({"annotations": {"dhow.dev/before-rollout": "true"}});
        assert_eq!(kinds(&job), json!(["Secret", "Service", "Job", "Deployment"]));
    }

    #[test]
    fn only_images_of_components_are_pinned() {
        let pod = |images: [&str; 4]| {
            let containers = images.map(|image| json!({"image": image}));
            json!({"spec": {"initContainers": containers[..1], "containers": containers[1..]}})
        };
        let cron = |pod| json!({"kind": "CronJob", "spec": {"jobTemplate": {"spec": {"template": pod}}}});
        let config = json!({"kind": "ConfigMap", "data": {"image": "web", "containers": "web"}});
        let given = vec![cron(pod(["api", "api:latest", "example.com/api", "apis"])), config.clone()];
        let pinned = cron(pod(["api:1@sha256:0", "api:1@sha256:0", "example.com/api", "apis"]));
        assert_eq!(plan(given, &images()), Plan { objects: vec![config, pinned], unused: vec!["web".to_owned()] });
    }

    #[test]
    fn a_project_without_manifests_gets_deployments_and_services() {
        let Plan { objects, unused } = plan(Vec::new(), &images());
        let kinds: Vec<&str> = objects.iter().filter_map(|object| object["kind"].as_str()).collect();
        assert_eq!((kinds, unused), (vec!["Deployment", "Service", "Deployment", "Service"], vec![]));
        assert!(images_of(&objects[2]["spec"]["template"]).eq(["web:1@sha256:0"]));
        assert_eq!(name_from("My App (2)"), "my-app-2");
    }
}
