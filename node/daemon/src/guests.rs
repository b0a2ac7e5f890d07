//! Host services for guests that are backed by the API server: shared buckets and `dhow:kubernetes`.

pub(crate) mod buckets;
pub(crate) mod cluster_api;
mod request_limit;
