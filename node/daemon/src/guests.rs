//! Host services for guests that are backed by the API server: credential files, shared buckets and `dhow:kubernetes`.

pub(crate) mod api_access;
pub(crate) mod buckets;
pub(crate) mod cluster_api;
pub(crate) mod credentials;
mod request_limit;
