//! The first generation of Spin's HTTP interfaces, which pass whole messages instead of streams: the import
//! `fermyon:spin/http` (`outbound`) and the export `fermyon:spin/inbound-http` (`inbound`), and Wagi (`wagi`).

pub(crate) mod inbound;
mod outbound;
pub(crate) mod wagi;

use std::pin::pin;

use bytes::Bytes;
use dhow_host::{MemoryMeter, Wasi};
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body_util::{BodyExt, Full};
use hyper::body::Body;
use wasmtime::ResourceLimiterAsync;
use wasmtime::component::{ComponentType, Lift, Lower};
use wasmtime_wasi_http::WasiBody;

use crate::row::Row;

pub(crate) const ROWS: &[Row] =
    &[Row { names: &[outbound::INTERFACE], wasi: Wasi::P2, add_to_linker: outbound::add_to_linker }];

/// The largest body that is buffered for a guest. A larger request gets 413, and a larger response is an error.
const BODY_BYTES_MAX: usize = 128 << 20;
/// The most headers that a guest's message may have, well below the capacity of a `HeaderMap`. More are an error.
const HEADERS_MAX: usize = 1024;
/// The most bytes in their names and values, as in `wasi:http`. They may all point to the same memory of the guest.
const HEADERS_BYTES_MAX: usize = 128 << 10;

#[derive(Clone, Copy, PartialEq, ComponentType, Lift, Lower)]
#[component(enum)]
#[repr(u8)]
enum Method {
    #[component(name = "get")]
    Get,
    #[component(name = "post")]
    Post,
    #[component(name = "put")]
    Put,
    #[component(name = "delete")]
    Delete,
    #[component(name = "patch")]
    Patch,
    #[component(name = "head")]
    Head,
    #[component(name = "options")]
    Options,
}

impl Method {
    const ALL: [Self; 7] = [Self::Get, Self::Post, Self::Put, Self::Delete, Self::Patch, Self::Head, Self::Options];

    fn to_http(self) -> http::Method {
        match self {
            Self::Get => http::Method::GET,
            Self::Post => http::Method::POST,
            Self::Put => http::Method::PUT,
            Self::Delete => http::Method::DELETE,
            Self::Patch => http::Method::PATCH,
            Self::Head => http::Method::HEAD,
            Self::Options => http::Method::OPTIONS,
        }
    }
}

type Headers = Vec<(String, String)>;

#[derive(ComponentType, Lift, Lower)]
#[component(record)]
struct Request {
    method: Method,
    uri: String,
    headers: Headers,
    /// Spin neither fills nor reads this field. Go's adapter passes an option in it.
    params: Headers,
    body: Option<Vec<u8>>,
}

#[derive(ComponentType, Lift, Lower)]
#[component(record)]
struct Response {
    status: u16,
    headers: Option<Headers>,
    body: Option<Vec<u8>>,
}

// These three run for each request. Inlining gives them the engine's optimization level.
#[inline]
fn to_pairs(headers: &HeaderMap) -> Headers {
    let pair = |(name, value): (&HeaderName, &HeaderValue)| {
        (name.as_str().to_owned(), String::from_utf8_lossy(value.as_bytes()).into_owned())
    };
    headers.iter().map(pair).collect()
}

/// Converts a guest's headers, without those that describe the connection or the length of the body.
#[inline]
fn from_pairs(pairs: Headers) -> Result<HeaderMap, String> {
    if pairs.len() > HEADERS_MAX {
        return Err(format!("it has more than {HEADERS_MAX} headers"));
    }
    if pairs.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > HEADERS_BYTES_MAX {
        return Err(format!("its headers have more than {HEADERS_BYTES_MAX} bytes"));
    }
    let mut headers = HeaderMap::new();
    for (name, value) in pairs {
        let name = HeaderName::try_from(name).map_err(|_| "a header has an invalid name".to_owned())?;
        let value = HeaderValue::from_bytes(value.as_bytes())
            .map_err(|_| format!("the header `{name}` has an invalid value"))?;
        headers.append(name, value);
    }
    for name in wasmtime_wasi_http::DEFAULT_FORBIDDEN_HEADERS {
        headers.remove(name);
    }
    Ok(headers)
}

#[inline]
fn full_body(bytes: Bytes) -> WasiBody {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

/// The reason that a body was not read.
enum Unread {
    TooLarge,
    Interrupted,
}

/// Reads a whole body, and counts it in `meter`. The outer error is the container's memory limit.
async fn read_body(
    body: impl Body<Data = Bytes>,
    meter: &mut MemoryMeter,
) -> wasmtime::Result<Result<Vec<u8>, Unread>> {
    if body.size_hint().lower() > BODY_BYTES_MAX as u64 {
        return Ok(Err(Unread::TooLarge));
    }
    let mut body = pin!(body);
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await.map(Result::ok) {
        let Some(frame) = frame else { return Ok(Err(Unread::Interrupted)) };
        let Ok(chunk) = frame.into_data() else { continue };
        if bytes.len() + chunk.len() > BODY_BYTES_MAX {
            return Ok(Err(Unread::TooLarge));
        }
        meter.memory_growing(0, chunk.len(), None).await?;
        bytes.extend_from_slice(&chunk);
    }
    Ok(Ok(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_limited_in_number_and_size() {
        for (count, bytes, is_accepted) in [(1024, 127, true), (1025, 1, false), (1024, 128, false)] {
            let pairs = vec![("a".to_owned(), "b".repeat(bytes)); count];
            assert_eq!(from_pairs(pairs).is_ok(), is_accepted, "{count} of {bytes} bytes");
        }
    }
}
