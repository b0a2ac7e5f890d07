//! The objects that Pods read for their volumes and variables, and their keys in the saved state.

use dhow_agent::env::{self, References};
use dhow_agent::k8s::{PersistentVolumeClaim, Pod};
use dhow_agent::volumes::{self, api_access};
use dhow_client::resource_path;

use super::{LastKnown, OBJECTS, SECRETS};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    ConfigMap,
    Secret,
    /// Never saved: an offline node pulls nothing.
    PullSecret,
    Claim,
    Volume,
}

impl Source {
    pub(crate) fn plural(self) -> &'static str {
        match self {
            Self::ConfigMap => "configmaps",
            Self::Secret | Self::PullSecret => "secrets",
            Self::Claim => "persistentvolumeclaims",
            Self::Volume => "persistentvolumes",
        }
    }

    pub(crate) fn path(self, namespace: &str, name: &str) -> String {
        resource_path("", "v1", self.plural(), (self != Self::Volume).then_some(namespace), Some(name))
    }

    /// Returns the object's key in the saved state.
    pub(crate) fn key(self, namespace: &str, name: &str) -> String {
        match self {
            Self::Secret | Self::PullSecret => format!("{SECRETS}{namespace}/{name}"),
            _ => format!("{OBJECTS}{namespace}{}", self.path(namespace, name)),
        }
    }
}

/// Returns the keys of the saved objects that a Pod may read.
pub(crate) fn keys_of(pod: &Pod, saved: &LastKnown) -> Vec<String> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let containers = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
    let of_volumes = [volumes::references(pod), volumes::references(&api_access::alone(pod))];
    let mut keys = Vec::new();
    for References { config_maps, secrets, claims, .. } in containers.map(env::references).chain(of_volumes) {
        keys.extend(config_maps.iter().map(|name| Source::ConfigMap.key(namespace, name)));
        keys.extend(secrets.iter().map(|name| Source::Secret.key(namespace, name)));
        for key in claims.iter().map(|name| Source::Claim.key(namespace, name)) {
            let claim: Option<PersistentVolumeClaim> = saved.object(&key);
            keys.extend(claim.as_ref().and_then(volume_name).map(|name| Source::Volume.key("", name)));
            keys.push(key);
        }
    }
    keys
}

pub(crate) fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())
}
