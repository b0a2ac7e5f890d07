//! Parses the request headers that select a representation (RFC 9110).

use std::ops::Range;

/// Whether `Accept-Encoding` lists this coding with a weight above zero.
pub(crate) fn accepts(header: &str, coding: &str) -> bool {
    header.split(',').any(|entry| {
        let (name, weight) = entry.split_once(';').unwrap_or((entry, ""));
        let is_zero = weight.split_once('=').is_some_and(|(_, q)| q.trim().bytes().all(|b| matches!(b, b'0' | b'.')));
        name.trim().eq_ignore_ascii_case(coding) && !is_zero
    })
}

/// Whether `If-None-Match` covers this tag.
pub(crate) fn matches_tag(header: &str, tag: &str) -> bool {
    header.split(',').map(str::trim).any(|entry| entry == "*" || entry.trim_start_matches("W/") == tag)
}

/// The bytes that `Range` selects, which are none if it cannot be satisfied. `None` for a malformed header or several
/// ranges, which get the whole file.
pub(crate) fn range(header: &str, size: u64) -> Option<Range<u64>> {
    match header.strip_prefix("bytes=")?.trim().split_once('-')? {
        ("", count) => Some(size.saturating_sub(count.parse().ok()?)..size),
        (first, "") => Some(first.parse().ok()?..size),
        (first, last) => {
            let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
            (first <= last).then(|| first..size.min(last.saturating_add(1)))
        }
    }
}
