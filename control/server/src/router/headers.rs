//! The headers of every response: the time and the cluster's generation.

use crate::clock::now;
use http::header::DATE;
use http::{HeaderMap, HeaderName, HeaderValue};
use std::cell::RefCell;
use std::time::{Duration, UNIX_EPOCH};

thread_local! {
    /// The second for which the date was last formatted, and the result.
    static FORMATTED: RefCell<Option<(u64, HeaderValue)>> = const { RefCell::new(None) };
}

/// Adds the headers. Nodes compare their clocks with the date, and hyper's own stays ahead after the clock is set back.
pub(super) fn add(headers: &mut HeaderMap, generation: u64) {
    let second = u64::try_from(now().as_ms() / 1000).unwrap_or(0);
    FORMATTED.with_borrow_mut(|formatted| {
        if formatted.as_ref().is_none_or(|(at, _)| *at != second) {
            let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(second));
            *formatted = HeaderValue::try_from(date).ok().map(|date| (second, date));
        }
        if let Some((_, date)) = formatted {
            headers.insert(DATE, date.clone());
        }
    });
    // A proxied response may have one from a Pod or an aggregated server.
    let name = HeaderName::from_static(dhow_client::GENERATION_HEADER);
    if generation > 0 {
        headers.insert(name, generation.into())
    } else {
        headers.remove(name)
    };
}
