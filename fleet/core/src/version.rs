//! The version of a release.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A version must fit a label value and a registry tag.
const BYTES_MAX: usize = 63;

/// A semantic version without build metadata, such as `0.4.1` or `0.5.0-rc.1`. It is safe as a file name.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Version(String);

/// Text that is not a [`Version`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a version such as 0.4.1 or 0.5.0-rc.1")]
pub struct InvalidVersion(String);

impl Version {
    /// Returns the version as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Splits the numbers from the pre-release identifiers.
    fn parts(&self) -> (&str, Option<&str>) {
        self.0.split_once('-').map_or((self.0.as_str(), None), |(numbers, pre)| (numbers, Some(pre)))
    }
}

fn is_number(part: &str) -> bool {
    part.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_identifier(part: &str) -> bool {
    let has_leading_zero = part.len() > 1 && part.starts_with('0') && is_number(part);
    !part.is_empty() && !has_leading_zero && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// Numbers sort by length first, and before all words.
fn sort_keys(identifiers: &str) -> impl Iterator<Item = (usize, &str)> {
    identifiers.split('.').map(|part| (if is_number(part) { part.len() } else { usize::MAX }, part))
}

impl TryFrom<String> for Version {
    type Error = InvalidVersion;

    fn try_from(text: String) -> Result<Self, InvalidVersion> {
        let version = Self(text);
        let (numbers, pre) = version.parts();
        let is_valid = version.0.len() <= BYTES_MAX
            && numbers.split('.').count() == 3
            && numbers.split('.').all(|part| is_identifier(part) && is_number(part))
            && pre.is_none_or(|pre| pre.split('.').all(is_identifier));
        if is_valid { Ok(version) } else { Err(InvalidVersion(version.0)) }
    }
}

impl FromStr for Version {
    type Err = InvalidVersion;

    fn from_str(text: &str) -> Result<Self, InvalidVersion> {
        Self::try_from(text.to_owned())
    }
}

impl Ord for Version {
    fn cmp(&self, other: &Self) -> Ordering {
        let (ours, theirs) = (self.parts(), other.parts());
        sort_keys(ours.0).cmp(sort_keys(theirs.0)).then_with(|| match (ours.1, theirs.1) {
            (Some(ours), Some(theirs)) => sort_keys(ours).cmp(sort_keys(theirs)),
            (ours, theirs) => ours.is_none().cmp(&theirs.is_none()),
        })
    }
}

impl PartialOrd for Version {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_sort_by_precedence() {
        let sorted = ["0.4.0", "0.9.0", "0.10.0-2", "0.10.0-rc", "0.10.0-rc.2", "0.10.0-rc.10", "0.10.0", "1.0.0"];
        let versions = sorted.map(|text| text.parse::<Version>().unwrap());
        assert!(versions.windows(2).all(|pair| pair[0] < pair[1]));
    }

    #[test]
    fn other_text_is_refused() {
        let long = format!("1.0.0-{}", "a".repeat(BYTES_MAX));
        for text in ["", "1.0", "v1.0.0", "1.0.0.0", "01.0.0", "1.0.0-", "1.0.0+a", "1.0.0-a/../b", "1..0", &long] {
            assert!(text.parse::<Version>().is_err(), "{text}");
        }
        assert!(env!("CARGO_PKG_VERSION").parse::<Version>().is_ok());
    }
}
