//! Determines the scheme that a handler sees: `https` if the cluster's Ingress proxy terminated TLS for the request.

use http::uri::Scheme;
use http::{HeaderName, Request};

/// The proxy overwrites this header in every request. From any other client it proves nothing.
static FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// Marks a request that reached the cluster over TLS.
#[derive(Clone, Copy)]
struct Secure;

/// Records the scheme of a request whose connection is known to come from the Ingress proxy.
pub(super) fn trust_proxy<B>(request: &mut Request<B>) {
    if request.headers().get(&FORWARDED_PROTO).is_some_and(|scheme| scheme == "https") {
        request.extensions_mut().insert(Secure);
    }
}

/// The scheme that the client used.
pub(super) fn of<B>(request: &Request<B>) -> Scheme {
    if request.extensions().get::<Secure>().is_some() { Scheme::HTTPS } else { Scheme::HTTP }
}
