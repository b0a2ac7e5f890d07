//! The version of a release.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A version must fit a label value and a registry tag.
const BYTES_MAX: usize = 63;

/// A semantic version without build metadata, such as `0.4.1` or `0.5.0-rc.1`. It is safe as a file name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Version(Box<(semver::Version, String)>);

/// Text that is not a [`Version`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a version such as 0.4.1 or 0.5.0-rc.1")]
pub struct InvalidVersion(String);

impl Version {
    /// Returns the version as text.
    pub fn as_str(&self) -> &str {
        &self.0.1
    }
}

impl TryFrom<String> for Version {
    type Error = InvalidVersion;

    fn try_from(text: String) -> Result<Self, InvalidVersion> {
        match semver::Version::parse(&text) {
            Ok(parsed) if text.len() <= BYTES_MAX && parsed.build.is_empty() => Ok(Self(Box::new((parsed, text)))),
            _ => Err(InvalidVersion(text)),
        }
    }
}

impl From<Version> for String {
    fn from(version: Version) -> Self {
        version.0.1
    }
}

impl FromStr for Version {
    type Err = InvalidVersion;

    fn from_str(text: &str) -> Result<Self, InvalidVersion> {
        Self::try_from(text.to_owned())
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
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
