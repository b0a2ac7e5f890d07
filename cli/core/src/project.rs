//! The decisions of `dhow build`, `deploy` and `dev`.
//!
//! A *component* is a folder that builds one image. A *project* is a component, or a folder of components, with the
//! manifests in their `k8s` folders.

pub mod changes;
pub mod development;
pub mod endpoint;
pub mod host_ports;
pub mod ignore;
pub mod objects;
pub mod packing;
pub mod recipe;
pub mod requirements;
pub mod rollout;
pub(crate) mod settings;
pub mod tools;

use serde_json::Value as Tree;
use std::hash::{DefaultHasher, Hash, Hasher as _};

/// A hash for detecting changes. It may differ between releases, and is no protection against tampering.
pub fn fingerprint(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn name_of(object: &Tree) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}
