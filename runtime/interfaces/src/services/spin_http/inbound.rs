//! Calls handlers that export `fermyon:spin/inbound-http`.

use bytes::Bytes;
use dhow_host::{Guest, MemoryMeter};
use http::{StatusCode, header};
use hyper::body::Body;
use wasmtime::component::{ComponentExportIndex, InstancePre, TypedFunc};
use wasmtime::{ResourceLimiterAsync, Store, format_err};
use wasmtime_wasi_http::WasiBody;

use super::{Method, Request, Response, Unread, from_pairs, full_body, read_body, to_pairs};

/// A linked component that exports `fermyon:spin/inbound-http`.
#[derive(Clone)]
pub struct SpinHandlerPre {
    pre: InstancePre<Guest>,
    function: ComponentExportIndex,
}

/// An instance of a [`SpinHandlerPre`].
pub struct SpinHandler(TypedFunc<(Request,), (Response,)>);

impl SpinHandlerPre {
    /// The name of the export.
    pub const INTERFACE: &str = "fermyon:spin/inbound-http";

    /// Finds the handler among the exports.
    pub fn new(pre: InstancePre<Guest>) -> Option<Self> {
        let interface = pre.component().get_export_index(None, Self::INTERFACE)?;
        let function = pre.component().get_export_index(Some(&interface), "handle-request")?;
        Some(Self { pre, function })
    }

    /// The engine that it was compiled for.
    pub fn engine(&self) -> &wasmtime::Engine {
        self.pre.engine()
    }

    /// Creates an instance.
    pub async fn instantiate_async(&self, store: &mut Store<Guest>) -> wasmtime::Result<SpinHandler> {
        let instance = self.pre.instantiate_async(&mut *store).await?;
        instance.get_typed_func(store, self.function).map(SpinHandler)
    }
}

impl SpinHandler {
    /// Reads the whole request and calls the guest. Both bodies count toward the memory limit while the host holds them.
    pub async fn handle(
        &self,
        store: &mut Store<Guest>,
        request: http::Request<impl Body<Data = Bytes>>,
    ) -> wasmtime::Result<http::Response<WasiBody>> {
        let (head, body) = request.into_parts();
        let Some(method) = Method::ALL.into_iter().find(|method| method.to_http() == head.method) else {
            return Ok(empty(StatusCode::METHOD_NOT_ALLOWED));
        };
        let mut meter = store.data().memory.for_buffer();
        let body = match read_body(body, &mut meter).await? {
            Ok(body) => Some(body),
            Err(unread) => return Ok(unread.response()),
        };
        let uri = head.uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
        let request = Request { method, uri, headers: to_pairs(&head.headers), params: Vec::new(), body };
        let (response,) = self.0.call_async(&mut *store, (request,)).await?;
        drop(meter);
        to_http(response, &head.method, store.data().memory.for_buffer()).await
    }
}

/// Validates a guest's response, and counts its body in `meter`.
pub(super) async fn to_http(
    response: Response,
    method: &http::Method,
    meter: MemoryMeter,
) -> wasmtime::Result<http::Response<WasiBody>> {
    let invalid = |why: String| format_err!("the response is invalid: {why}");
    let status = StatusCode::from_u16(response.status).ok().filter(|status| !status.is_informational());
    let status = status.ok_or_else(|| invalid(format!("its status is {}", response.status)))?;
    let mut headers = from_pairs(response.headers.unwrap_or_default()).map_err(invalid)?;
    if method != http::Method::HEAD {
        headers.remove(header::CONTENT_LENGTH);
    }
    let mut body = Counted { bytes: response.body.unwrap_or_default(), meter };
    body.meter.memory_growing(0, body.bytes.len(), None).await?;
    let mut response = http::Response::new(full_body(Bytes::from_owner(body)));
    (*response.status_mut(), *response.headers_mut()) = (status, headers);
    Ok(response)
}

impl Unread {
    pub(super) fn response(self) -> http::Response<WasiBody> {
        empty(match self {
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Interrupted => StatusCode::BAD_REQUEST,
        })
    }
}

fn empty(status: StatusCode) -> http::Response<WasiBody> {
    let mut response = http::Response::new(full_body(Bytes::new()));
    *response.status_mut() = status;
    response
}

/// A body that counts toward its container's memory until it has been sent.
struct Counted {
    bytes: Vec<u8>,
    meter: MemoryMeter,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
