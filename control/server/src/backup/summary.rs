//! The summary beside each automatic upload, by which a restore chooses a backup without downloading any.

use crate::backup::file::{DamagedFiles, VolumeName};
use crate::backup::verify::Contents;
use dhow_s3::Bucket;
use serde::{Deserialize, Serialize};

const FORMAT: u32 = 1;

/// A longer object counts as absent. This is enough for 30,000 skipped volumes.
const BYTES_MAX: u64 = 8 << 20;

/// The result of verifying a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupSummary {
    format: u32,
    /// The number of volumes that it can restore, including the damaged ones.
    pub volumes: usize,
    /// The volumes that it has skipped, each with the reason.
    pub lacking: Vec<(VolumeName, String)>,
    pub damaged: Vec<(VolumeName, DamagedFiles)>,
    pub missing_images: Vec<String>,
}

impl BackupSummary {
    pub fn of(contents: &Contents) -> Self {
        Self {
            format: FORMAT,
            volumes: contents.volumes.restorable.len(),
            lacking: contents.volumes.lacking.clone(),
            damaged: contents.volumes.damaged.clone(),
            missing_images: contents.missing_images.clone(),
        }
    }

    /// Returns true if it has skipped no volume, and lists no damaged file.
    pub fn is_complete(&self) -> bool {
        self.lacking.is_empty() && self.damaged.is_empty()
    }

    /// Returns the summary of the backup with this key, or `None` if there is no valid one.
    pub async fn read(bucket: &Bucket, backup: &str) -> Result<Option<Self>, dhow_s3::Error> {
        let Some(mut download) = bucket.download(&Self::key(backup), 0..BYTES_MAX).await? else { return Ok(None) };
        let mut text = Vec::new();
        while let Some(piece) = download.next().await? {
            text.extend_from_slice(&piece);
        }
        Ok(Self::parse(&text))
    }

    pub(super) async fn write(&self, bucket: &Bucket, backup: &str) -> Result<(), dhow_s3::Error> {
        let text = serde_json::to_vec(self).expect("a summary has only string keys");
        bucket.upload(&Self::key(backup), futures_util::stream::iter([Ok(text.into())])).await.map(drop)
    }

    pub(super) fn key(backup: &str) -> String {
        format!("{backup}.summary")
    }

    fn parse(text: &[u8]) -> Option<Self> {
        serde_json::from_slice::<Self>(text).ok().filter(|summary| summary.format == FORMAT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_summary_of_a_known_format_counts() {
        let stored = concat!(
            r#"{"format":1,"volumes":2,"lacking":[[{"volume":"a","namespace":"n","claim":"c"},"down"]],"#,
            r#""damaged":[[{"volume":"b","namespace":"","claim":""},{"count":1,"paths":["f"]}]],"missingImages":[]}"#
        );
        let summary = BackupSummary::parse(stored.as_bytes()).unwrap();
        assert_eq!(serde_json::to_string(&summary).unwrap(), stored);
        assert!(!BackupSummary { lacking: Vec::new(), ..summary }.is_complete());
        for text in [&stored[..stored.len() - 1], &stored.replace(r#""format":1"#, r#""format":2"#)] {
            assert_eq!(BackupSummary::parse(text.as_bytes()), None);
        }
    }
}
