//! The ways in which a request can fail.

use http::Uri;
use std::io;

/// A request that got no complete response. An error status is a response, not an `Error`.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The URL has no valid host, or its scheme does not match the transport.
    #[error("URL `{0}` has an unsupported scheme or an invalid host")]
    Url(Uri),
    /// Connecting to the server or the proxy failed.
    #[error(transparent)]
    Connect(io::Error),
    /// The trusted certificates could not be loaded.
    #[error(transparent)]
    Roots(#[from] crate::RootsError),
    /// The TLS handshake failed.
    #[error(transparent)]
    Tls(io::Error),
    /// The connection broke, or the response is not valid HTTP.
    #[error(transparent)]
    Http(#[from] hyper::Error),
    /// The response body exceeds the caller's limit.
    #[error("response body exceeds {limit} bytes")]
    TooLarge { limit: usize },
}
