//! Serves the page's files, which are embedded in their compressed form.

use crate::response::{self, Failure, Response};
use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_ENCODING, ETAG, IF_NONE_MATCH};
use http::{HeaderMap, HeaderValue, StatusCode};
use std::hash::{DefaultHasher, Hasher as _};

static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/assets.rs"));

/// Makes a debug build read the files from this directory, for work on the page.
const DIRECTORY_ENV: &str = "DHOW_UI_DIST";

/// Serves `/assets/NAME`, and `index.html` for every other path, because the page does its own routing.
pub(crate) fn serve(path: &str, headers: &HeaderMap) -> Result<Response, Failure> {
    let name = path.strip_prefix("/assets/").unwrap_or("index.html");
    let bytes = read(name).ok_or_else(|| Failure::new(404, "NotFound", format!("there is no file `{name}`")))?;
    let mut hasher = DefaultHasher::new();
    hasher.write(&bytes);
    let tag = HeaderValue::from_str(&format!("\"{:x}\"", hasher.finish())).expect("digits are a valid header value");
    let mut response;
    if headers.get(IF_NONE_MATCH) == Some(&tag) {
        response = Response::default();
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    } else {
        response = response::typed(content_type(name), bytes);
        response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    response.headers_mut().insert(ETAG, tag);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    Ok(response)
}

fn read(name: &str) -> Option<Bytes> {
    match std::env::var(DIRECTORY_ENV) {
        Ok(directory) if cfg!(debug_assertions) && !name.contains('/') => {
            std::fs::read(format!("{directory}/{name}.gz")).ok().map(Bytes::from)
        }
        _ => FILES.iter().find(|(own, _)| *own == name).map(|(_, bytes)| Bytes::from_static(bytes)),
    }
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}
