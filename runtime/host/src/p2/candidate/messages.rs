//! The functions of `wasi:http` that differ in the candidate. Few of them can return an error, so invalid arguments trap.

use std::time::Duration;

use wasmtime::component::{ComponentType, Lift, LinkerInstance, Lower, Resource};
use wasmtime::{Result, bail, format_err};
use wasmtime_wasi_http::WasiHttpView;
use wasmtime_wasi_http::p2::HeaderResult;
use wasmtime_wasi_http::p2::bindings::http::outgoing_handler::Host as _;
use wasmtime_wasi_http::p2::bindings::http::types::{
    ErrorCode, Fields, FutureIncomingResponse, FutureTrailers, HeaderError, HostFields, HostFutureIncomingResponse,
    HostFutureTrailers, HostOutgoingBody, HostOutgoingRequest, HostOutgoingResponse, HostResponseOutparam, Method,
    OutgoingBody, OutgoingRequest, OutgoingResponse, RequestOptions, ResponseOutparam, Scheme,
};

use super::Store;
use crate::guest::Guest;

#[derive(ComponentType, Lift, Lower)]
#[component(variant)]
pub(super) enum Error {
    #[component(name = "invalid-url")]
    InvalidUrl(String),
    #[component(name = "timeout-error")]
    Timeout(String),
    #[component(name = "protocol-error")]
    Protocol(String),
    #[component(name = "unexpected-error")]
    Unexpected(String),
}

/// Timeouts in milliseconds.
#[derive(ComponentType, Default, Lift)]
#[component(record)]
pub(super) struct Timeouts {
    #[component(name = "connect-timeout-ms")]
    connect: Option<u32>,
    #[component(name = "first-byte-timeout-ms")]
    first_byte: Option<u32>,
    #[component(name = "between-bytes-timeout-ms")]
    between_bytes: Option<u32>,
}

type Headers = Resource<Fields>;
type RequestParts = (Method, Option<String>, Option<Scheme>, Option<String>, Headers);
type Answer = Result<Resource<OutgoingResponse>, Error>;

#[inline]
pub(super) fn link_types(l: &mut LinkerInstance<'_, Guest>) -> Result<()> {
    link_fields(l)?;
    l.func_wrap("[constructor]outgoing-request", new_request)?;
    l.func_wrap("[method]outgoing-request.write", |mut store: Store<'_>, (this,): (Resource<OutgoingRequest>,)| {
        Ok((HostOutgoingRequest::body(&mut store.data_mut().http(), this)?,))
    })?;
    l.func_wrap("[constructor]outgoing-response", |mut store: Store<'_>, (status, headers): (u16, Headers)| {
        let http = &mut store.data_mut().http();
        let headers = HostFields::clone(http, headers)?;
        let response = HostOutgoingResponse::new(http, headers)?;
        http.set_status_code(borrow(&response), status)?.map_err(|()| format_err!("{status} is not a status code"))?;
        Ok((response,))
    })?;
    l.func_wrap("[method]outgoing-response.write", |mut store: Store<'_>, (this,): (Resource<OutgoingResponse>,)| {
        Ok((HostOutgoingResponse::body(&mut store.data_mut().http(), this)?,))
    })?;
    l.func_wrap("[static]response-outparam.set", respond)?;
    l.func_wrap("[static]outgoing-body.finish", finish)?;
    l.func_wrap("[method]future-trailers.get", |mut store: Store<'_>, (this,): (Resource<FutureTrailers>,)| {
        let http = &mut store.data_mut().http();
        Ok((match HostFutureTrailers::get(http, this)? {
            None => None,
            Some(Ok(Ok(Some(trailers)))) => Some(Ok(trailers)),
            Some(Ok(Ok(None))) => Some(Ok(HostFields::new(http)?)),
            Some(Ok(Err(code))) => Some(Err(Error::from(code))),
            Some(Err(())) => Some(Err(Error::Unexpected("the trailers were already read".to_owned()))),
        },))
    })?;
    l.func_wrap(
        "[method]future-incoming-response.get",
        |mut store: Store<'_>, (this,): (Resource<FutureIncomingResponse>,)| {
            let state = HostFutureIncomingResponse::get(&mut store.data_mut().http(), this)?;
            Ok((state.map(|ready| ready.map(|response| response.map_err(Error::from))),))
        },
    )
}

fn link_fields(l: &mut LinkerInstance<'_, Guest>) -> Result<()> {
    l.func_wrap("[constructor]fields", |mut store: Store<'_>, (entries,): (Vec<(String, Vec<u8>)>,)| {
        let http = &mut store.data_mut().http();
        let fields = HostFields::new(http)?;
        for (name, value) in entries {
            unless_forbidden(http.append(borrow(&fields), name, value))?;
        }
        Ok((fields,))
    })?;
    l.func_wrap(
        "[method]fields.set",
        |mut store: Store<'_>, (this, name, values): (Headers, String, Vec<Vec<u8>>)| {
            unless_forbidden(HostFields::set(&mut store.data_mut().http(), this, name, values))
        },
    )?;
    l.func_wrap("[method]fields.append", |mut store: Store<'_>, (this, name, value): (Headers, String, Vec<u8>)| {
        unless_forbidden(store.data_mut().http().append(this, name, value))
    })?;
    l.func_wrap("[method]fields.delete", |mut store: Store<'_>, (this, name): (Headers, String)| {
        unless_forbidden(store.data_mut().http().delete(this, name))
    })
}

/// The candidate did not forbid headers such as `connection`, so they are dropped without an error.
fn unless_forbidden(changed: HeaderResult<()>) -> Result<()> {
    match changed.err().map(|error| error.downcast()).transpose()? {
        None | Some(HeaderError::Forbidden) => Ok(()),
        Some(error) => bail!("changing a header failed: {error}"),
    }
}

fn new_request(mut store: Store<'_>, parts: RequestParts) -> Result<(Resource<OutgoingRequest>,)> {
    let (method, path, scheme, authority, headers) = parts;
    let http = &mut store.data_mut().http();
    let headers = HostFields::clone(http, headers)?;
    let request = HostOutgoingRequest::new(http, headers)?;
    let results = [
        http.set_method(borrow(&request), method)?,
        http.set_path_with_query(borrow(&request), path)?,
        http.set_scheme(borrow(&request), scheme)?,
        // Spin's SDK passes an empty authority for a request to the application itself.
        http.set_authority(borrow(&request), authority.filter(|authority| !authority.is_empty()))?,
    ];
    if results.contains(&Err(())) {
        bail!("an outgoing request has an invalid method or URL");
    }
    Ok((request,))
}

fn respond(mut store: Store<'_>, (this, answer): (Resource<ResponseOutparam>, Answer)) -> Result<()> {
    let answer = answer.map_err(|error| {
        let (Error::InvalidUrl(why) | Error::Timeout(why) | Error::Protocol(why) | Error::Unexpected(why)) = error;
        ErrorCode::InternalError(Some(why))
    });
    HostResponseOutparam::set(&mut store.data_mut().http(), this, answer)
}

fn finish(mut store: Store<'_>, (this, trailers): (Resource<OutgoingBody>, Option<Headers>)) -> Result<()> {
    // A body of the wrong length is aborted, which its receiver sees.
    store.data_mut().http().finish(this, trailers).or_else(|error| error.downcast().map(drop))
}

pub(super) fn send(
    mut store: Store<'_>,
    (request, timeouts): (Resource<OutgoingRequest>, Option<Timeouts>),
) -> Result<(Result<Resource<FutureIncomingResponse>, Error>,)> {
    let Timeouts { connect, first_byte, between_bytes } = timeouts.unwrap_or_default();
    let [connect_timeout, first_byte_timeout, between_bytes_timeout] =
        [connect, first_byte, between_bytes].map(|ms| ms.map(|ms| Duration::from_millis(ms.into())));
    let mut http = store.data_mut().http();
    let options = http.table.push(RequestOptions { connect_timeout, first_byte_timeout, between_bytes_timeout })?;
    let sent = http.handle(request, Some(borrow(&options)));
    http.table.delete(options)?;
    Ok((match sent {
        Ok(response) => Ok(response),
        Err(error) => Err(error.downcast()?.into()),
    },))
}

impl From<ErrorCode> for Error {
    fn from(code: ErrorCode) -> Self {
        let kind = match code {
            ErrorCode::HttpRequestUriInvalid => Self::InvalidUrl,
            ErrorCode::ConnectionTimeout | ErrorCode::ConnectionReadTimeout | ErrorCode::HttpResponseTimeout => {
                Self::Timeout
            }
            ErrorCode::HttpProtocolError => Self::Protocol,
            _ => Self::Unexpected,
        };
        kind(code.to_string())
    }
}

fn borrow<T: 'static>(resource: &Resource<T>) -> Resource<T> {
    Resource::new_borrow(resource.rep())
}
