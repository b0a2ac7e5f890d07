//! HTTP building blocks that all handlers share: requests, their bodies, and responses.

pub(crate) mod body;
mod gzip;
pub(crate) mod request;
pub(crate) mod response;
