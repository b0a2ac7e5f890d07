//! Authentication and authorization: identifies the user of a request and decides whether the request is allowed.

pub mod authorize;
mod bucket;
pub mod certificates;
pub mod defaults;
pub mod devices;
pub mod hardening;
pub mod impersonation;
pub(crate) mod ingress;
pub mod keys;
pub mod log_sources;
pub mod node;
pub mod oidc;
mod pods;
pub mod rbac;
pub mod registry;
pub mod review;
pub mod shares;
pub mod token;
pub mod user;
