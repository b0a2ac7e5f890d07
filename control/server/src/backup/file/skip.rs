//! The reasons for which a backup has no intact archive of a volume, and their form in a `skipped/` part.

use super::DamagedFiles;
use std::fmt;

/// The entries of the fixed reasons. Part of the format.
const DELETED: &str = "it was deleted before its data was read";
const COMMITS_WITHHELD: &str = "it may have lost commits, so it replaces no earlier backup; see `dhow status`";
const DAMAGE_WITHHELD: &str = "it has damaged files, so it replaces no intact backup";

/// It is displayed as its entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::backup) enum Skip {
    /// Its user has deleted the volume, which is no failure.
    Deleted,
    /// The volume may have lost commits, and was skipped only to protect its earlier backup.
    CommitsWithheld,
    /// The same for a volume with damaged files.
    DamageWithheld,
    /// Its archive is complete, but these files in it are damaged.
    Damaged(DamagedFiles),
    Failed(String),
}

impl Skip {
    pub(in crate::backup) fn from_entry(entry: &str) -> Self {
        match entry {
            DELETED => Self::Deleted,
            COMMITS_WITHHELD => Self::CommitsWithheld,
            DAMAGE_WITHHELD => Self::DamageWithheld,
            _ => DamagedFiles::from_entry(entry).map_or_else(|| Self::Failed(entry.to_owned()), Self::Damaged),
        }
    }
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deleted => f.write_str(DELETED),
            Self::CommitsWithheld => f.write_str(COMMITS_WITHHELD),
            Self::DamageWithheld => f.write_str(DAMAGE_WITHHELD),
            Self::Damaged(files) => f.write_str(&files.to_entry()),
            Self::Failed(why) => f.write_str(why),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_those_of_released_backups() {
        for (entry, skip) in [
            ("it was deleted before its data was read", Skip::Deleted),
            ("it may have lost commits, so it replaces no earlier backup; see `dhow status`", Skip::CommitsWithheld),
            ("it has damaged files, so it replaces no intact backup", Skip::DamageWithheld),
            (r#"saved with damaged files (1): ["a"]"#, Skip::Damaged(DamagedFiles::new(vec!["a".to_owned()]))),
            ("node n1: down", Skip::Failed("node n1: down".to_owned())),
        ] {
            assert_eq!(skip.to_string(), entry);
            assert_eq!(Skip::from_entry(entry), skip);
        }
    }
}
