//! `fermyon:spin/http`: sends a request in the same way as `wasi:http`, and follows redirects.

use bytes::Bytes;
use dhow_host::Guest;
use http::{HeaderValue, StatusCode, header};
use url::{Position, Url};
use wasmtime::component::{ComponentType, Linker, Lower};
use wasmtime::{ResourceLimiterAsync, StoreContextMut};
use wasmtime_wasi_http::{Error, WasiBody, WasiHttpView};

use super::{Method, Request, Response, from_pairs, full_body, read_body, to_pairs};

pub(super) const INTERFACE: &str = "fermyon:spin/http";

/// The origin of a URI that is only a path: the component's own application.
const OWN_ORIGIN: &str = "http://self.alt";
/// Redirects that one request follows. One more is a `request-error`.
const REDIRECTS_MAX: usize = 10;
/// The entry of `params` with which a client that handles redirects itself asks to get them.
const MANUAL_REDIRECTS: (&str, &str) = ("dhow-redirect", "manual");

#[derive(Clone, Copy, ComponentType, Lower)]
#[component(enum)]
#[repr(u8)]
#[expect(dead_code, reason = "the interface defines `success`")]
enum HttpError {
    #[component(name = "success")]
    Success,
    #[component(name = "destination-not-allowed")]
    DestinationNotAllowed,
    #[component(name = "invalid-url")]
    InvalidUrl,
    #[component(name = "request-error")]
    RequestError,
    #[component(name = "runtime-error")]
    RuntimeError,
    #[component(name = "too-many-requests")]
    TooManyRequests,
}

pub(super) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut interface = linker.instance(INTERFACE)?;
    interface.func_wrap_async("send-request", |mut store: StoreContextMut<'_, Guest>, (request,): (Request,)| {
        Box::new(async move {
            let mut meter = store.data().memory.for_buffer();
            meter.memory_growing(0, request.body.as_ref().map_or(0, Vec::len), None).await?;
            let sent = send(store.data_mut(), request).await;
            drop(meter);
            let (head, body) = match sent {
                Ok(response) => response.into_parts(),
                Err(error) => return Ok((Err(error),)),
            };
            let mut meter = store.data().memory.for_buffer();
            let body = read_body(body, &mut meter).await?.map_err(|_| HttpError::RuntimeError);
            let status = head.status.as_u16();
            let headers = Some(to_pairs(&head.headers));
            Ok((body.map(|body| Response { status, headers, body: Some(body) }),))
        })
    })
}

async fn send(guest: &mut Guest, request: Request) -> Result<http::Response<WasiBody>, HttpError> {
    let Request { mut method, uri, headers, params, body } = request;
    let is_manual = params.iter().any(|(name, value)| (name.as_str(), value.as_str()) == MANUAL_REDIRECTS);
    // They can be large, so they must not be held while the request waits.
    drop(params);
    let absolute = if uri.starts_with('/') { format!("{OWN_ORIGIN}{uri}") } else { uri };
    let mut url = Url::parse(&absolute).map_err(|_| HttpError::InvalidUrl)?;
    let mut headers = from_pairs(headers).map_err(|_| HttpError::RuntimeError)?;
    headers.remove(header::CONTENT_LENGTH);
    let mut body = Bytes::from(body.unwrap_or_default());
    for _ in 0..=REDIRECTS_MAX {
        let mut request = http::Request::new(full_body(body.clone()));
        (*request.method_mut(), *request.headers_mut()) = (method.to_http(), headers.clone());
        address(&mut request, &url).ok_or(HttpError::InvalidUrl)?;
        let sending = guest.http().hooks.send_request(request, None, Box::new(async { Ok(()) }));
        let (response, _finish) = Box::into_pin(sending).await.map_err(|error| match error {
            Error::HttpRequestDenied | Error::DestinationIpProhibited => HttpError::DestinationNotAllowed,
            Error::HttpRequestUriInvalid => HttpError::InvalidUrl,
            Error::ConnectionLimitReached => HttpError::TooManyRequests,
            _ => HttpError::RuntimeError,
        })?;
        let keeps_method = match response.status() {
            _ if is_manual => return Ok(response),
            StatusCode::MOVED_PERMANENTLY | StatusCode::FOUND => method != Method::Post,
            StatusCode::SEE_OTHER => method == Method::Head,
            StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT => true,
            _ => return Ok(response),
        };
        let location = response.headers().get(header::LOCATION).and_then(|location| location.to_str().ok());
        let Some(next) = location.and_then(|location| url.join(location).ok()) else { return Ok(response) };
        if !keeps_method {
            (method, body) = (Method::Get, Bytes::new());
            headers.remove(header::CONTENT_TYPE);
        }
        if next.origin() != url.origin() {
            headers.remove(header::AUTHORIZATION);
            headers.remove(header::COOKIE);
        }
        url = next;
    }
    Err(HttpError::RequestError)
}

/// Sets the URI and the `Host` header.
fn address(request: &mut http::Request<WasiBody>, url: &Url) -> Option<()> {
    let scheme = Some(url.scheme()).filter(|scheme| ["http", "https"].contains(scheme))?;
    *request.uri_mut() = format!("{scheme}://{}", &url[Position::BeforeHost..Position::AfterQuery]).parse().ok()?;
    let host = HeaderValue::try_from(&url[Position::BeforeHost..Position::AfterPort]).ok()?;
    request.headers_mut().insert(header::HOST, host);
    Some(())
}
