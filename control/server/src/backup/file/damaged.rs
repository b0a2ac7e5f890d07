//! The list of the damaged files in a volume's archive.

use super::REASON_BYTES_MAX;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The start of the entry that follows an archive with damaged files. Part of the format.
const PREFIX: &str = "saved with damaged files (";

/// Maximum bytes of the paths in JSON, so that the entry is not cut off. Further paths are only counted.
const PATHS_BYTES_MAX: u64 = REASON_BYTES_MAX - 64;

/// The files of a volume that its node found damaged while it saved them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedFiles {
    pub count: usize,
    /// The first of them. The archive names all in `.dhow/damaged`.
    pub paths: Vec<String>,
}

impl DamagedFiles {
    pub(crate) fn new(mut paths: Vec<String>) -> Self {
        let count = paths.len();
        let mut bytes = 0;
        paths.retain(|path| {
            bytes += serde_json::json!(path).to_string().len() as u64 + 1;
            bytes <= PATHS_BYTES_MAX
        });
        Self { count, paths }
    }

    /// Encodes the entry. Releases up to 0.6 print it as the reason of a skipped volume.
    pub(crate) fn to_entry(&self) -> String {
        format!("{PREFIX}{}): {}", self.count, serde_json::json!(self.paths))
    }

    /// Returns `None` for the reason of a skipped volume.
    pub(crate) fn from_entry(entry: &str) -> Option<Self> {
        let (count, paths) = entry.strip_prefix(PREFIX)?.split_once("): ")?;
        Some(Self { count: count.parse().ok()?, paths: serde_json::from_str(paths).ok()? })
    }
}

impl fmt::Display for DamagedFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} damaged file{}", self.count, if self.count == 1 { "" } else { "s" })?;
        for (index, path) in self.paths.iter().enumerate() {
            write!(f, "{} `{path}`", if index == 0 { ":" } else { "," })?;
        }
        if self.count > self.paths.len() {
            write!(f, " (the restored volume lists all in `.dhow/damaged`)")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entry_keeps_its_format_and_is_never_cut_off() {
        let stored = r#"saved with damaged files (2): ["a","b\"): \n"]"#;
        let files = DamagedFiles::new(vec!["a".to_owned(), "b\"): \n".to_owned()]);
        assert_eq!(files.to_entry(), stored);
        assert_eq!(DamagedFiles::from_entry(stored), Some(files));
        assert_eq!(DamagedFiles::from_entry("node n1: down"), None);
        for (path, named) in [("\u{1}".repeat(100), 6), ("x".repeat(4096), 0)] {
            let files = DamagedFiles::new(vec![path; 1000]);
            assert!((files.to_entry().len() as u64) < REASON_BYTES_MAX);
            assert_eq!((files.count, files.paths.len()), (1000, named));
            assert!(files.to_string().contains(".dhow/damaged"));
        }
    }
}
