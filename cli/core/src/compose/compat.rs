//! Keeps the anonymous volumes of a workload that release 0.3 or earlier has created.

use super::anonymous::Volume;
use super::convert::Service;
use super::status::{needs_replacement, template_hash};
use dhow_api::meta;
use serde_json::{Value as Tree, json};

impl Service {
    /// Leaves the `emptyDir`s of a workload from an earlier release in place for as long as its Pods can stay, because
    /// they hold its data. Returns a warning if `current` is such a workload.
    pub fn keep_empty_dirs(&mut self, current: &Tree) -> Option<String> {
        let pod = &current["spec"]["template"]["spec"];
        let is_empty_dir = |volume: &&Volume| {
            let mounts = meta::list(&pod["containers"][0], "volumeMounts");
            mounts.iter().filter(|mount| mount["mountPath"] == volume.target).any(|mount| {
                meta::list(pod, "volumes").iter().any(|it| it["name"] == mount["name"] && it["emptyDir"] == json!({}))
            })
        };
        let found = self.anonymous.iter().find(is_empty_dir).filter(|_| current["spec"]["replicas"] != 0)?;
        let subject = format!("the anonymous volume `{}` of `{}` is an emptyDir", found.target, self.name);
        if template_hash(current) != template_hash(&self.workload) || needs_replacement(current, &self.workload) {
            return Some(format!("{subject}, whose files end with this update; later updates keep them"));
        }
        self.anonymous.clear();
        Some(format!(
            "{subject}, whose files end with the next update\nhint: save them with `dhow cp`, then run `dhow compose up \
             --renew-anon-volumes {}`",
            self.name
        ))
    }
}
