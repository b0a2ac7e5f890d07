//! Deletes old backups from an S3-compatible store.

use crate::backup::SUFFIX;
use dhow_s3::{Bucket, Error};

/// Maximum objects of a folder that are considered at a time, the oldest first.
const LISTED_MAX: usize = 1000;

/// Keeps `kept` backups up to the one named `latest`, and deletes older ones. Later names are from a wrong clock, and
/// do not count.
pub(super) async fn prune(folder: &Bucket, latest: &str, kept: usize) -> Result<(), Error> {
    let mut names = folder.list("", LISTED_MAX).await?;
    names.retain(|name| is_automatic(name) && name.as_str() <= latest);
    for name in &names[..names.len().saturating_sub(kept)] {
        folder.delete(name).await?;
    }
    Ok(())
}

/// Whether a control node gave a backup this name, such as `20260102T030405Z.dhow-backup`. Others are never deleted.
fn is_automatic(name: &str) -> bool {
    name.strip_suffix(SUFFIX)
        .is_some_and(|time| time.len() == 16 && time.bytes().all(|byte| byte.is_ascii_digit() || b"TZ".contains(&byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_automatic_backups_are_pruned() {
        assert!(is_automatic(&crate::backup::file_name(crate::clock::now())));
        assert!(!is_automatic("before-upgrade.dhow-backup") && !is_automatic("x/20260102T030405Z.dhow-backup"));
    }
}
