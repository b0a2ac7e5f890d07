//! Finds the places where an application's containers keep their data.

use super::Application;
use super::paths::absolute;
use dhow_languages::sources::is_within;
use serde_json::Value;

/// The sources of volumes that outlive a Pod.
const LASTING: [&str; 2] = ["persistentVolumeClaim", "hostPath"];

/// A container that runs the application.
pub(super) struct Container {
    pub(super) directory: String,
    /// The names and paths of its writable mounts that outlive the Pod.
    pub(super) mounts: Vec<(String, String)>,
    /// The paths of all its mounts, including those of Secrets.
    pub(super) volumes: Vec<String>,
}

impl Container {
    pub(super) fn keeps(&self, path: &str) -> bool {
        self.mounts.iter().any(|(_, mount)| is_within(&absolute(&self.directory, path), mount))
    }
}

impl Application<'_> {
    /// Reads the manifests in `k8s`, or else those that `dhow init` would write. The result is never empty.
    pub(super) fn containers(&self) -> Vec<Container> {
        self.containers_or(|| {
            let adoption = if self.is_adopted { None } else { self.adoption() };
            adoption.into_iter().flat_map(|it| it.manifests).map(|file| file.text).collect()
        })
    }

    /// Likewise, with the given manifests if `k8s` has none.
    pub(super) fn containers_or(&self, manifests: impl FnOnce() -> Vec<String>) -> Vec<Container> {
        let own = self.folder.paths.iter().filter(|path| is_within(path, "k8s"));
        let mut texts: Vec<_> = own.filter_map(|path| self.folder.text(path)).collect();
        if texts.is_empty() {
            texts = manifests();
        }
        let is_own = |image: &Value| image.as_str().and_then(|it| it.split(':').next()) == Some(&self.name);
        let mut found = Vec::new();
        for object in texts.iter().filter_map(|text| crate::yaml::read(text).ok()).flatten() {
            let places = ["/spec/jobTemplate/spec/template/spec", "/spec/template/spec", "/spec"];
            let Some(pod) = places.iter().find_map(|place| object.pointer(place)) else { continue };
            let volumes = items(&pod["volumes"]).filter(|volume| LASTING.iter().any(|it| volume[it].is_object()));
            let claims = items(&object["spec"]["volumeClaimTemplates"]).map(|claim| &claim["metadata"]);
            let lasting: Vec<_> = volumes.chain(claims).map(|it| &it["name"]).collect();
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            found.extend(items(&pod["containers"]).filter(|it| is_own(&it["image"])).map(|container| {
                let mounts = items(&container["volumeMounts"]);
                let paths = items(&container["volumeMounts"]).map(|it| absolute("", &text(&it["mountPath"])));
                let mounts = mounts.filter(|it| lasting.contains(&&it["name"]) && it["readOnly"] != true);
                let directory = container["workingDir"].as_str().filter(|_| !self.rules.ignores_working_dir);
                Container {
                    directory: directory.unwrap_or(self.home()).to_owned(),
                    mounts: mounts.map(|it| (text(&it["name"]), absolute("", &text(&it["mountPath"])))).collect(),
                    volumes: paths.collect(),
                }
            }));
        }
        if found.is_empty() {
            found.push(Container { directory: self.home().to_owned(), mounts: Vec::new(), volumes: Vec::new() });
        }
        found
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
