//! Interprets error responses: which ones are worth a retry, and what they tell the user.

use crate::bucket::header;
use crate::upload::COPY_SOURCE;
use bytes::Bytes;
use http::{HeaderName, Method, Request, Response, StatusCode};

/// Maximum characters of a text from the server. The rest is cut off.
const TEXT_CHARS_MAX: usize = 300;

/// The codes of temporary failures that may come with a status of 4xx, apart from those that contain `Throttl`.
const TEMPORARY: [&str; 9] = [
    "BadDigest",
    "BandwidthLimitExceeded",
    "IncompleteBody",
    "PriorRequestNotComplete",
    "RequestLimitExceeded",
    "RequestTimeout",
    "RequestTimeoutException",
    "SlowDown",
    "TooManyRequestsException",
];

/// S3 sends the status of a POST or a copy before it does the work.
pub(crate) fn has_early_status(request: &Request<Bytes>) -> bool {
    request.method() == Method::POST || request.headers().contains_key(COPY_SOURCE)
}

/// A failure after an early status shows only in the body, or as none.
pub(crate) fn with_true_status(is_early: bool, mut response: Response<Bytes>) -> Response<Bytes> {
    let is_failure = || response.body().trim_ascii().is_empty() || element(&response, "Code").is_some();
    if is_early && response.status().is_success() && is_failure() {
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
    }
    response
}

pub(crate) fn is_temporary(response: &Response<Bytes>) -> bool {
    match response.status().as_u16() {
        408 | 429 | 500.. => true,
        400.. => element(response, "Code").is_some_and(|code| code.contains("Throttl") || TEMPORARY.contains(&&*code)),
        _ => false,
    }
}

/// Whether the status is 404 with this code, such as `NoSuchKey`.
pub(crate) fn is_not_found(response: &Response<Bytes>, code: &str) -> bool {
    response.status() == StatusCode::NOT_FOUND && element(response, "Code").is_some_and(|found| found == code)
}

/// Describes the failure of a request that was signed for `region`.
pub(crate) fn describe(response: &Response<Bytes>, region: &str) -> String {
    let mut text = response.status().to_string();
    text.extend(element(response, "Code").map(|code| format!(" {code}")));
    text.extend(element(response, "Message").map(|message| format!(": {}", message.trim_end_matches('.'))));
    let actual = header(response, HeaderName::from_static("x-amz-bucket-region")).map(printable);
    if let Some(actual) = actual.or_else(|| element(response, "Region")).filter(|actual| actual != region) {
        text.push_str(&format!("; set AWS_REGION to `{actual}`, and use that region's host"));
    }
    text
}

pub(crate) fn element(response: &Response<Bytes>, name: &str) -> Option<String> {
    let (_, rest) = std::str::from_utf8(response.body()).ok()?.split_once(&format!("<{name}>"))?;
    let text = Some(printable(rest.split_once('<')?.0)).filter(|text| !text.is_empty())?;
    let entities = [("&apos;", "'"), ("&#39;", "'"), ("&quot;", "\""), ("&#34;", "\""), ("&amp;", "&")];
    Some(entities.iter().fold(text, |text, (entity, plain)| text.replace(entity, plain)))
}

fn printable(text: &str) -> String {
    text.chars().filter(|char| !char.is_control()).take(TEXT_CHARS_MAX).collect()
}
