//! The HTTP client of the ACME library. It records the server's `Retry-After`.

use super::RESPONSE_BYTES_MAX;
use crate::clock::now;
use bytes::Bytes;
use dhow_http::{Tls, Transport};
use dhow_types::{Chain, Time};
use http::header::{CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body_util::Full;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// How long one request may take.
const REQUEST_MAX: Duration = Duration::from_secs(30);

/// The requests of one order.
#[derive(Clone)]
pub(super) struct Http {
    tls: Tls,
    /// When the authority may be asked again, if it has said that.
    not_before: Arc<Mutex<Option<Time>>>,
}

impl Http {
    pub(super) fn new(tls: Tls) -> Self {
        Self { tls, not_before: Arc::default() }
    }

    pub(super) fn not_before(&self) -> Option<Time> {
        *self.not_before.lock()
    }

    /// Sends a request, and returns the response whatever its status.
    pub(super) async fn send(&self, mut request: Request<BodyWrapper<Bytes>>) -> Result<Response<Bytes>, String> {
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(concat!("dhow/", env!("CARGO_PKG_VERSION"))));
        let transport = Transport::Tls(self.tls.clone());
        match tokio::time::timeout(REQUEST_MAX, dhow_http::fetch(request, &transport, RESPONSE_BYTES_MAX)).await {
            Ok(answer) => answer.map_err(|error| Chain(&error).to_string()),
            Err(_) => Err(format!("no response within {} s", REQUEST_MAX.as_secs())),
        }
    }
}

impl HttpClient for Http {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let http = self.clone();
        let url = request.uri().to_string();
        let failed = move |why: String| Error::Other(format!("requesting `{url}`: {why}").into());
        Box::pin(async move {
            let answer = http.send(request).await.map_err(&failed)?;
            let status = answer.status();
            let headers = answer.headers();
            if matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
                *http.not_before.lock() = retry_after(headers, now());
            }
            // What stands before an authority may answer in its place.
            let is_json =
                headers.get(CONTENT_TYPE).and_then(|ty| ty.to_str().ok()).is_some_and(|ty| ty.contains("json"));
            if !status.is_success() && !is_json {
                return Err(failed(status.to_string()));
            }
            Ok(BytesResponse::from(answer.map(Full::new)))
        })
    }
}

/// Reads `Retry-After`: seconds, or a date.
pub(super) fn retry_after(headers: &HeaderMap, now: Time) -> Option<Time> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse::<u32>() {
        return Some(now + u64::from(seconds) * 1000);
    }
    let since = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(Time::from_secs(i64::try_from(since.as_secs()).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_the_next_request_is_read() {
        let now = Time::from_secs(1_000);
        for (text, expected) in [
            ("120", Some(Time::from_secs(1_120))),
            ("Thu, 01 Jan 1970 01:00:00 GMT", Some(Time::from_secs(3_600))),
            ("soon", None),
        ] {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static(text))]);
            assert_eq!(retry_after(&headers, now), expected, "{text}");
        }
        assert_eq!(retry_after(&HeaderMap::new(), now), None);
    }
}
