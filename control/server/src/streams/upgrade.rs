//! Negotiates the upgrade from HTTP to SPDY or WebSocket, and the subprotocol.

use crate::protocol::request::{Call, header};
use crate::protocol::response::{self, ApiResponse};
use crate::streams::Streams;
use dhow_api::status::ApiError;
use http::header::{CONNECTION, HeaderName, HeaderValue, UPGRADE};
use http::{HeaderMap, Response, StatusCode};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

const SPDY: &str = "SPDY/3.1";

const STREAM_VERSION: HeaderName = HeaderName::from_static("x-stream-protocol-version");
const WS_PROTOCOL: HeaderName = HeaderName::from_static("sec-websocket-protocol");
const WS_KEY: HeaderName = HeaderName::from_static("sec-websocket-key");
const WS_ACCEPT: HeaderName = HeaderName::from_static("sec-websocket-accept");

/// The sub-protocols that a path speaks over SPDY and over WebSocket.
pub(crate) struct Protocols<T: 'static> {
    pub(crate) spdy: (&'static str, T),
    /// An empty name is for clients that offer none. The first is taken whenever it is offered, else the client's order
    /// counts.
    pub(crate) websocket: &'static [(&'static str, T)],
}

/// Whether the client asks for a WebSocket.
pub(crate) fn is_websocket(headers: &HeaderMap) -> bool {
    header(headers, UPGRADE).is_some_and(|upgrade| upgrade.eq_ignore_ascii_case("websocket"))
}

/// Chooses the sub-protocol, and makes the response that switches to it.
pub(crate) fn negotiate<T: Copy + 'static>(
    call: &Call<'_, Streams>,
    known: &Protocols<T>,
) -> Result<(T, ApiResponse), ApiError> {
    if is_websocket(call.headers) {
        return websocket(call.headers, known.websocket);
    }
    if !header(call.headers, UPGRADE).is_some_and(|upgrade| upgrade.eq_ignore_ascii_case(SPDY)) {
        return Err(ApiError::bad_request("Upgrade request required"));
    }
    let (name, protocol) = known.spdy;
    if !offered(call.headers, STREAM_VERSION).any(|version| version == name) {
        return Err(ApiError::bad_request(format!("the server supports only {name} over {SPDY}")));
    }
    let mut answer = switching(SPDY);
    answer.headers_mut().insert(STREAM_VERSION, HeaderValue::from_static(name));
    Ok((protocol, answer))
}

/// The same for a path that speaks WebSocket only.
pub(crate) fn websocket<T: Copy + 'static>(
    headers: &HeaderMap,
    known: &'static [(&'static str, T)],
) -> Result<(T, ApiResponse), ApiError> {
    let key = header(headers, WS_KEY).ok_or_else(|| ApiError::bad_request("Sec-WebSocket-Key is missing"))?;
    let mut wanted: Vec<&str> = offered(headers, WS_PROTOCOL).collect();
    if wanted.is_empty() {
        wanted.push("");
    }
    let find = |name: &&str| known.iter().find(|(known, _)| known == name);
    let best = known.first().filter(|(name, _)| wanted.contains(name));
    let Some((name, protocol)) = best.or_else(|| wanted.iter().find_map(find)) else {
        let names: Vec<&str> = known.iter().map(|(name, _)| *name).filter(|name| !name.is_empty()).collect();
        return Err(ApiError::bad_request(format!("the server supports only {}", names.join(", "))));
    };
    let accept = HeaderValue::from_str(&derive_accept_key(key.as_bytes()))
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    let mut answer = switching("websocket");
    answer.headers_mut().insert(WS_ACCEPT, accept);
    if !name.is_empty() {
        answer.headers_mut().insert(WS_PROTOCOL, HeaderValue::from_static(name));
    }
    Ok((*protocol, answer))
}

fn switching(protocol: &'static str) -> ApiResponse {
    let mut answer = Response::new(response::empty());
    *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    answer.headers_mut().insert(UPGRADE, HeaderValue::from_static(protocol));
    answer
}

/// The values of a header, which may be there several times, each with a list.
fn offered(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_protocol_is_taken_if_it_is_offered_else_the_clients_first() {
        const KNOWN: &[(&str, u8)] = &[("v5", 5), ("v4", 4), ("base64", 64), ("", 0)];
        for (offers, want) in [
            (&["v5"][..], Some((5, "v5"))),
            (&["v4, v5"], Some((5, "v5"))),
            (&["base64, v4"], Some((64, "base64"))),
            (&["v9", "v4"], Some((4, "v4"))),
            (&[], Some((0, ""))),
            (&["v9"], None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(WS_KEY, HeaderValue::from_static("dGhlIHNhbXBsZSBub25jZQ=="));
            for offer in offers {
                headers.append(WS_PROTOCOL, HeaderValue::from_static(offer));
            }
            let chosen = websocket(&headers, KNOWN).ok().map(|(protocol, answer)| {
                assert_eq!(answer.headers()[WS_ACCEPT], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
                (protocol, answer.headers().get(WS_PROTOCOL).map_or("", |name| name.to_str().unwrap()).to_owned())
            });
            assert_eq!(chosen, want.map(|(protocol, name)| (protocol, name.to_owned())), "{offers:?}");
        }
    }
}
