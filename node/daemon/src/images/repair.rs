//! Pulls a damaged image again, with the credentials of the Pods that use it.

use std::collections::BTreeSet;
use std::sync::Arc;

use dhow_agent::k8s::Pod;
use dhow_image::{Keyring, PullError, Reference};

use super::{Images, image_names, keyring, secret_names};
use crate::objects::ObjectReader;

impl Images {
    /// Repairs the image with this full name. Tries the pull secrets of each of these Pods that names its repository,
    /// because the tag that a Pod names may have moved.
    pub(crate) async fn repair(&self, objects: &ObjectReader, name: &str, pods: &[Arc<Pod>]) -> Result<(), PullError> {
        let damaged = Reference::parse(name)?;
        let is_it = |image: &str| {
            let named = Reference::parse(self.registries.short_name(image, &self.client));
            named.is_ok_and(|it| it.registry == damaged.registry && it.repository == damaged.repository)
        };
        let users = pods.iter().filter(|pod| image_names(pod).any(is_it));
        let secrets: BTreeSet<_> =
            users.map(|pod| (pod.metadata.namespace.clone().unwrap_or_default(), secret_names(pod))).collect();
        let mut keyrings = Vec::new();
        for (namespace, names) in secrets.iter().filter(|(_, names)| !names.is_empty()) {
            keyrings.push(keyring(objects, namespace, names).await.0);
        }
        if keyrings.is_empty() {
            keyrings.push(Keyring::default());
        }
        let mut repaired = Ok(());
        for secrets in &keyrings {
            repaired = self.store.repair(name, self.sources(secrets, &BTreeSet::new())).await;
            if repaired.is_ok() {
                break;
            }
        }
        repaired
    }
}
