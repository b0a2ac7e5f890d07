//! The objects that Pods read for their volumes and variables, and their keys in the saved state.

use dhow_agent::env::{self, References};
use dhow_agent::k8s::{PersistentVolumeClaim, Pod};
use dhow_agent::volumes::{self, api_access};
use dhow_client::resource_path;
use dhow_fleet::restore::REVISION_HASH;

use super::kept::daemon_set_of;
use super::{LastKnown, OBJECTS, SECRETS};

/// The part of a DaemonSet's name that its controller puts in the name of a ControllerRevision.
const OWNER_NAME_MAX: usize = 223;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    ConfigMap,
    Secret,
    /// Never saved: an offline node pulls nothing.
    PullSecret,
    Claim,
    Volume,
    /// The template of a DaemonSet's Pod, from its ControllerRevision.
    Template,
}

impl Source {
    pub(crate) fn plural(self) -> &'static str {
        match self {
            Self::ConfigMap => "configmaps",
            Self::Secret | Self::PullSecret => "secrets",
            Self::Claim => "persistentvolumeclaims",
            Self::Volume => "persistentvolumes",
            Self::Template => "controllerrevisions",
        }
    }

    pub(crate) fn path(self, namespace: &str, name: &str) -> String {
        let group = if self == Self::Template { "apps" } else { "" };
        resource_path(group, "v1", self.plural(), (self != Self::Volume).then_some(namespace), Some(name))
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
    let mut keys = Vec::from_iter(revision_name(pod).map(|name| Source::Template.key(namespace, &name)));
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

/// Returns the name of the ControllerRevision of a DaemonSet's Pod.
pub(crate) fn revision_name(pod: &Pod) -> Option<String> {
    let (_, set) = daemon_set_of(pod)?;
    let hash = pod.metadata.labels.as_ref()?.get(REVISION_HASH)?;
    Some(dhow_api::meta::derived_name(set.get(..OWNER_NAME_MAX).unwrap_or(set), &format!("-{hash}")))
}

pub(crate) fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())
}
