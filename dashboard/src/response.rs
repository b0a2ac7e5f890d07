//! Responses, and errors in the form of a Kubernetes `Status`.

use bytes::Bytes;
use dhow_api::Tree;
use dhow_client::ClientError;
use dhow_gate::Query;
use dhow_types::Chain;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use serde::Serialize;
use serde_json::json;

pub(crate) type Request = http::Request<Incoming>;
pub(crate) type Response = http::Response<Full<Bytes>>;

/// `Status` of `protocol.ts`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Failure {
    pub(crate) code: u16,
    pub(crate) reason: String,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(code: u16, reason: &str, message: impl Into<String>) -> Self {
        Self { code, reason: reason.to_owned(), message: message.into() }
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(400, "BadRequest", message)
    }

    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(403, "Forbidden", message)
    }

    pub(crate) fn unreachable(message: impl Into<String>) -> Self {
        Self::new(502, "Unreachable", message)
    }

    /// Returns whether the same request may succeed later without any action of the user.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self.code, 410 | 429 | 500..)
    }

    pub(crate) fn into_response(self) -> Response {
        let Self { code, reason, message } = self;
        let status = json!({"kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": message});
        let mut response = json(&status);
        *response.status_mut() = StatusCode::from_u16(code).unwrap_or(StatusCode::BAD_GATEWAY);
        response
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Api(status) => Self { code: status.code, reason: status.reason, message: status.message },
            ClientError::Request(_) => Self::bad_request(error.to_string()),
            error => Self::unreachable(Chain(&error).to_string()),
        }
    }
}

pub(crate) fn typed(content_type: &'static str, body: Bytes) -> Response {
    let mut response = Response::new(Full::new(body));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

pub(crate) fn json(value: &impl Serialize) -> Response {
    typed("application/json", serde_json::to_vec(value).expect("the protocol's maps have string keys").into())
}

pub(crate) async fn read_body(body: Incoming, bytes_max: usize) -> Result<Bytes, Failure> {
    match Limited::new(body, bytes_max).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<http_body_util::LengthLimitError>() => {
            Err(Failure::new(413, "RequestEntityTooLarge", format!("the request exceeds {bytes_max} bytes")))
        }
        Err(error) => Err(Failure::bad_request(format!("reading the request failed: {error}"))),
    }
}

pub(crate) fn required<'a>(query: &'a Query<'_>, key: &str) -> Result<&'a str, Failure> {
    query.non_empty(key).ok_or_else(|| Failure::bad_request(format!("the parameter `{key}` is missing")))
}

/// Returns the API path of the Pod that `?namespace=&pod=` names.
pub(crate) fn pod_path(query: &Query<'_>) -> Result<String, Failure> {
    let namespace = required(query, "namespace")?;
    let pod = required(query, "pod")?;
    Ok(dhow_client::resource_path("", "v1", "pods", Some(namespace), Some(pod)))
}

/// Removes an object's `null` fields: the protocol leaves out what is absent.
pub(crate) fn without_nulls(mut object: Tree) -> Tree {
    if let Tree::Object(fields) = &mut object {
        fields.retain(|_, value| !value.is_null());
    }
    object
}
