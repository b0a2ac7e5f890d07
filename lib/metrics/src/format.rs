//! Chooses between OpenMetrics and the older Prometheus text format.

use std::collections::BTreeSet;

/// The media types of the two formats.
const OPENMETRICS: &str = "application/openmetrics-text";
const OPENMETRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PLAIN_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Writes an OpenMetrics page in the format that a client accepts, and gives its media type.
pub fn in_accepted_format(page: String, accept: &str) -> (&'static str, String) {
    let refused = |offer: &str| offer.split(';').any(|part| matches!(part.trim(), "q=0" | "q=0.0"));
    let offers = |offer: &str| offer.split(';').next().unwrap_or_default().trim().eq_ignore_ascii_case(OPENMETRICS);
    if accept.split(',').any(|offer| offers(offer) && !refused(offer)) {
        return (OPENMETRICS_TYPE, page);
    }
    (PLAIN_TYPE, plain_text(&page))
}

/// Converts OpenMetrics to the older format, in which the description of a counter has the suffix `_total` too.
pub fn plain_text(page: &str) -> String {
    let described = |line: &str| line.strip_prefix("# TYPE ")?.strip_suffix(" counter").map(str::to_owned);
    let counters: BTreeSet<String> = page.lines().filter_map(described).collect();
    let mut text = String::with_capacity(page.len() + page.len() / 8);
    for line in page.lines().filter(|line| *line != "# EOF" && !line.starts_with("# UNIT ")) {
        let mut words = line.splitn(4, ' ');
        match (words.next(), words.next(), words.next(), words.next()) {
            (Some("#"), Some(word), Some(name), Some(rest)) if counters.contains(name) => {
                text.push_str(&format!("# {word} {name}_total {rest}"));
            }
            _ => text.push_str(line),
        }
        text.push('\n');
    }
    text
}
