//! The handling of one HTTP request, from its head to the end of its response.

pub(crate) mod answer;
pub(crate) mod body;
pub(crate) mod exchange;
pub(crate) mod headers;
pub(crate) mod mirror;
pub(crate) mod pages;
pub(crate) mod proxied;
