//! TLS with clients and endpoints, and the certificates for both.

pub(crate) mod authorities;
pub(crate) mod backend_tls;
pub(crate) mod handshake;
pub(crate) mod keys;
