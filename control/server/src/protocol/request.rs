//! A parsed request for a resource, and the response style that its headers select.

use crate::protocol::response::{self, Style};
use dhow_api::kinds::Kind;
use dhow_api::status::ApiError;
use dhow_gate::media::{self, Accepted, Endpoint};
use dhow_gate::write::Name;
use dhow_gate::{Query, ResourceRequest, User};

use http::HeaderMap;
use http::header::{ACCEPT, CONTENT_TYPE, USER_AGENT};
use std::sync::Arc;

/// A request on its way to a handler.
pub(crate) struct Call<'a, S> {
    /// The part of the server that the handler needs.
    pub(crate) state: &'a Arc<S>,
    pub(crate) user: &'a User,
    pub(crate) query: &'a Query<'a>,
    pub(crate) headers: &'a HeaderMap,
    pub(crate) kind: &'a Kind,
    pub(crate) target: &'a ResourceRequest,
}

impl<S> Call<'_, S> {
    /// The namespace and name in the request's path.
    pub(crate) fn name(&self) -> Name<'_> {
        Name { namespace: &self.target.namespace, name: &self.target.name }
    }

    /// What the client wants to read.
    pub(crate) fn accepted(&self, endpoint: Endpoint) -> Result<Accepted, ApiError> {
        let endpoint = match endpoint {
            Endpoint::Objects | Endpoint::Watch if self.kind.is_custom() => Endpoint::Custom,
            other => other,
        };
        media::negotiate(header(self.headers, ACCEPT), endpoint)
    }

    /// How it wants JSON written.
    pub(crate) fn style(&self, accepted: Accepted) -> Style {
        style(self.query, self.headers, accepted)
    }

    /// The media type of the body.
    pub(crate) fn content_type(&self) -> Option<&str> {
        header(self.headers, CONTENT_TYPE)
    }
}

/// How a client wants JSON written.
pub(crate) fn style(query: &Query<'_>, headers: &HeaderMap, accepted: Accepted) -> Style {
    let pretty = is_pretty(query, header(headers, USER_AGENT));
    Style { encoding: accepted.encoding, pretty, gzip: response::accepts_gzip(headers) }
}

/// Programs whose users read the JSON themselves, by the beginning of their `User-Agent`: upstream's list.
const READERS: [&str; 3] = ["curl", "Wget", "Mozilla/5.0"];

/// Whether JSON gets line breaks: as `?pretty` says, else if somebody is likely to read it.
pub(crate) fn is_pretty(query: &Query<'_>, agent: Option<&str>) -> bool {
    match query.non_empty("pretty") {
        Some(value) => matches!(value, "1" | "t" | "T" | "true" | "TRUE" | "True"),
        None => agent.is_some_and(|agent| READERS.iter().any(|reader| agent.starts_with(reader))),
    }
}

/// A header as text; several of one name count as one list.
pub(crate) fn header(headers: &HeaderMap, name: http::HeaderName) -> Option<&str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}
