//! Copies a request out of its connection's buffers, so that an instance that keeps it pays for it.
//!
//! Those buffers have no owner. That is harmless for one request, but a reused instance could collect all that it gets.

use bytes::Bytes;
use dhow_host::Guest;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request};
use hyper::body::Frame;

use crate::serve::request_body::RequestBody;

/// Prepares a request for an instance that has had others. Must be called in the scope of its owner.
pub(super) fn for_reused_instance(request: &mut Request<RequestBody>, guest: &mut Guest) {
    request.body_mut().count_toward_instance();
    // An instance without handles has kept no earlier head.
    if guest.table().is_empty() {
        return;
    }
    *request.headers_mut() = headers(request.headers());
    *request.method_mut() = Method::clone(request.method());
    if let Ok(uri) = request.uri().to_string().try_into() {
        *request.uri_mut() = uri;
    }
}

pub(super) fn frame(frame: Frame<Bytes>) -> Frame<Bytes> {
    match frame.trailers_ref() {
        Some(trailers) => Frame::trailers(headers(trailers)),
        None => frame.map_data(|data| dhow_heap::adopt(data.into()).into()),
    }
}

fn headers(headers: &HeaderMap) -> HeaderMap {
    let copy = |(name, value): (&HeaderName, &HeaderValue)| {
        let name = HeaderName::from_lowercase(name.as_ref()).unwrap_or_else(|_| name.clone());
        (name, HeaderValue::from_bytes(value.as_bytes()).unwrap_or_else(|_| value.clone()))
    };
    headers.iter().map(copy).collect()
}
