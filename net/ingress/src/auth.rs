//! Basic and external authentication of requests.

pub(crate) mod external_auth;
pub(crate) mod hashing;
pub(crate) mod passwords;
