//! The annotation in which a Node names its damaged snapshots.

use std::collections::BTreeMap;

/// The annotation's key. Its value is a JSON object with a message for each snapshot's name on the node.
pub const ANNOTATION: &str = "dhow.dev/damaged-snapshots";
/// Maximum size of the value, enough for about 200 snapshots. Further ones stay ready, but a restore refuses them.
pub const BYTES_MAX: usize = 64 << 10;
/// Maximum characters of a message, which contains a file's name. The rest is dropped.
const MESSAGE_CHARS_MAX: usize = 512;

/// Decodes the value. An invalid one counts as empty.
pub fn parse(json: Option<&str>) -> BTreeMap<String, String> {
    json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
}

/// Encodes the value, or returns `None` if no snapshot is damaged.
pub fn to_json(damaged: &BTreeMap<String, String>) -> Option<String> {
    let mut json = String::new();
    for (name, message) in damaged {
        let message: String = message.chars().take(MESSAGE_CHARS_MAX).collect();
        let entry = format!("{}:{}", serde_json::Value::from(name.as_str()), serde_json::Value::from(message));
        if json.len() + entry.len() + 2 <= BYTES_MAX {
            json.push(if json.is_empty() { '{' } else { ',' });
            json.push_str(&entry);
        }
    }
    (!json.is_empty()).then(|| json + "}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_stays_valid_within_its_limit() {
        assert_eq!(to_json(&BTreeMap::new()), None);
        let damaged = (0..1000).map(|number| (number.to_string(), "\"".repeat(1000))).collect();
        let json = to_json(&damaged).unwrap();
        assert!(json.len() <= BYTES_MAX);
        assert_eq!(parse(Some(&json))["0"], "\"".repeat(MESSAGE_CHARS_MAX));
    }
}
