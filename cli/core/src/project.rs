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
pub mod recipe;
pub mod rollout;
pub mod start;

use serde_json::Value as Tree;

fn name_of(object: &Tree) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}
