//! Calls conversion webhooks, which convert custom resources to another API version.

use crate::admission::Admission;
use crate::clock::seed;
use dhow_api::status::{ApiError, Reason};
use dhow_api::{Tree, meta};
use dhow_gate::webhook::{ClientConfig, Conversion};
use dhow_types::Rng;
use std::time::Duration;

/// How long a webhook may take for one part of a list: the longest that an admission webhook may.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The text of the objects of one call; a single object may have more. Answers of twice as much are read.
const PART_BYTES_MAX: usize = 2 << 20;

/// Asks for objects in another version, in the same order. `webhook` is the `spec.conversion.webhook` of their definition.
pub(crate) async fn convert(
    admission: &Admission,
    webhook: &Tree,
    objects: &[Tree],
    api_version: &str,
) -> Result<Vec<Tree>, ApiError> {
    let client = ClientConfig::read(webhook.get("clientConfig").unwrap_or(&Tree::Null));
    let mut converted = Vec::with_capacity(objects.len());
    while let [first, ..] = &objects[converted.len()..] {
        let part = first_part(&objects[converted.len()..], PART_BYTES_MAX);
        let of = format!("{}, Kind={}", meta::api_version(first), meta::kind(first));
        let wrong = |what: String| ApiError::new(500, Reason::Unknown, format!("conversion webhook for {of} {what}"));
        let failed = |why: String| wrong(format!("failed: {why}"));
        let conversion = Conversion::new(webhook, part, api_version, Rng::new(seed()?).uuid()).map_err(failed)?;
        let answer =
            admission.clients.post(&admission.streams, &client, &conversion.body(), TIMEOUT).await.map_err(failed)?;
        converted.extend(conversion.answered(&answer).map_err(wrong)?);
    }
    Ok(converted)
}

/// As many of the first objects as have no more text than that together, but one at least.
fn first_part(objects: &[Tree], bytes_max: usize) -> &[Tree] {
    let mut bytes = 0;
    let fitting = objects.iter().take_while(|object| {
        bytes += object.to_string().len();
        bytes <= bytes_max
    });
    &objects[..fitting.count().max(1)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_converted_in_parts() {
        let objects: Vec<Tree> = (1..=4).map(|size| "x".repeat(size * 10).into()).collect();
        // The texts have 12, 22, 32 and 42 bytes.
        for (bytes_max, want) in [(5, 1), (12, 1), (34, 2), (65, 2), (66, 3), (1000, 4)] {
            assert_eq!(first_part(&objects, bytes_max).len(), want, "{bytes_max}");
        }
    }
}
