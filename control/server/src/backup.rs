//! Writes backups, each a single file with the whole state: on request, and periodically to this member's disk and to
//! an S3 bucket.

mod admitted;
mod download;
pub(crate) mod file;
mod late;
mod missed;
mod omitted;
pub(crate) mod pieces;
pub(crate) mod receipt;
pub(crate) mod restore;
mod retention;
mod s3;
pub(crate) mod schedule;
pub(crate) mod stopped;
pub(crate) mod stored;
pub(crate) mod summary;
mod upload;
pub(crate) mod verify;
mod volumes;

pub(crate) use download::download;
pub use download::{BEGAN_HEADER, VOLUMES_HEADER};
pub(crate) use receipt::confirm;
pub(crate) use upload::upload;
pub(crate) use volumes::VolumeAccess;

use crate::clock::now;
use crate::membership::status::BackupStatus;
use dhow_api::{Tree, meta};
use dhow_files::{Access, NewFile};
use dhow_store::{Encryption, Snapshot};
use dhow_types::clocks::SKEW_MAX_MS;
use dhow_types::{ColdSort as _, Time};
use file::DamagedFiles;
use missed::Missed;
use parking_lot::{Mutex, MutexGuard};
use receipt::{Receipt, Whereabouts};
use serde_json::json;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tracing::warn;

/// How backups on this member's disk are made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupConfig {
    /// How often; `None` for never.
    pub every: Option<Duration>,
    /// How many are kept; the oldest go.
    pub kept: usize,
    /// True if the uploads to a bucket include the volumes.
    pub volumes: bool,
    /// Names the settings that enable such uploads, for `dhow status`. `None` if the program has none.
    pub volume_options: Option<&'static str>,
}

impl Default for BackupConfig {
    /// One a day, for a week.
    fn default() -> Self {
        Self { every: Some(Duration::from_secs(24 * 3600)), kept: 7, volumes: false, volume_options: None }
    }
}

/// The record of the last manual backup that has left the control nodes, so that a start knows it too.
const FETCHED: &str = "fetched.json";

/// The same for the last one that is on the disk of a control node.
const FETCHED_LOCALLY: &str = "fetched-locally.json";

/// The same for the last upload.
const UPLOADED: &str = "uploaded.json";

/// The same for the last download or upload with volumes.
const WITH_VOLUMES: &str = "with-volumes.json";

/// The volumes that the last upload has skipped.
const MISSED: &str = "missed.json";

/// Maximum damaged files of a volume that the status names. The rest are counted.
const NAMED_MAX: usize = 3;

/// The backups on this member's disk, and when the last one was fetched from it.
pub(crate) struct Backups {
    dir: PathBuf,
    config: BackupConfig,
    /// `{time, bytes}`, or null.
    fetched: Mutex<Tree>,
    /// `{format, time, bytes}`, or null.
    fetched_locally: Mutex<Tree>,
    bucket: Option<dhow_s3::Bucket>,
    /// `{time, file, bytes}`, or null.
    uploaded: Mutex<Tree>,
    /// `{format, time, lacking, damaged}`, or null.
    with_volumes: Mutex<Tree>,
    missed: Mutex<Option<Missed>>,
    /// A cache of what this process has read in the bucket.
    catalog: Mutex<retention::Catalog>,
}

impl Backups {
    pub(crate) fn new(dir: PathBuf, config: BackupConfig, bucket: Option<dhow_s3::Bucket>) -> Backups {
        // They only inform: one that cannot be read is none.
        let records = [FETCHED, FETCHED_LOCALLY, UPLOADED, WITH_VOLUMES];
        let [fetched, fetched_locally, uploaded, with_volumes] = records.map(|name| {
            Mutex::new(
                std::fs::read(dir.join(name))
                    .ok()
                    .and_then(|text| serde_json::from_slice(&text).ok())
                    .unwrap_or_default(),
            )
        });
        let is_here =
            |missed: &Missed| bucket.as_ref().map(|it| it.url()) == missed.folder.rsplit_once('/').map(|it| it.0);
        let missed = std::fs::read(dir.join(MISSED)).ok().and_then(|text| serde_json::from_slice::<Missed>(&text).ok());
        let missed = Mutex::new(missed.filter(|it| config.volumes && it.format == missed::FORMAT && is_here(it)));
        let catalog = Mutex::default();
        Backups { dir, config, fetched, fetched_locally, bucket, uploaded, with_volumes, missed, catalog }
    }

    fn catalog(&self) -> MutexGuard<'_, retention::Catalog> {
        self.catalog.lock()
    }

    fn missed(&self) -> Option<Missed> {
        self.missed.lock().clone()
    }

    pub(crate) fn status(&self) -> BackupStatus {
        let mut targets = vec![("disk", meta::time(&self.last_made(), "time"))];
        targets.extend(self.bucket.as_ref().map(|_| ("s3", meta::time(&self.last_uploaded(), "time"))));
        targets.retain(|_| self.config.every.is_some());
        let last = Some(self.with_volumes.lock().clone());
        let last = last.filter(|last| last["format"] == 1 && meta::time(last, "time").is_some_and(is_past));
        let volumes = json!({
            "last": last, "missed": self.missed(), "automatic": self.config.volumes,
            "options": self.config.volume_options,
        });
        let is_recent =
            |backup: &Tree| meta::time(backup, "time").is_some_and(|time| now().ms_since(time) < 7 * 86_400_000);
        let is_elsewhere = is_recent(&self.last_uploaded()) || is_recent(&self.fetched.lock());
        BackupStatus { last: self.last(), volumes, is_elsewhere, every: self.config.every, targets }
    }

    /// The last upload, if it went to the bucket that is configured now.
    fn last_uploaded(&self) -> Tree {
        let uploaded = self.uploaded.lock().clone();
        let is_here =
            self.bucket.as_ref().is_some_and(|bucket| meta::text(&uploaded, "file").starts_with(bucket.url()));
        if is_here && meta::time(&uploaded, "time").is_some_and(is_past) { uploaded } else { Tree::Null }
    }

    /// `{time, file, bytes}` of the youngest, or null; one that was fetched has no `file` here.
    pub(crate) fn last(&self) -> Tree {
        let fetched = self.fetched.lock().clone();
        let local = Some(self.fetched_locally.lock().clone()).filter(|local| local["format"] == 1).unwrap_or_default();
        let time = |backup: &Tree| meta::text(backup, "time").to_owned();
        [fetched, local, self.last_made(), self.last_uploaded()].into_iter().max_by_key(time).unwrap_or_default()
    }

    /// Notes a manual backup. Only a complete one counts as the last backup. Blocks.
    fn note_receipt(&self, receipt: Receipt, whereabouts: Whereabouts, at: Time) {
        let Receipt { bytes, volumes_at, lacking, damaged, .. } = receipt;
        let is_complete = lacking.is_empty() && damaged.is_empty();
        if let Some(began) = volumes_at {
            self.note_volumes(began.min(at), &lacking, damaged);
        }
        let (latest, name) = match whereabouts {
            Whereabouts::ControlNode => (&self.fetched_locally, FETCHED_LOCALLY),
            Whereabouts::Elsewhere => (&self.fetched, FETCHED),
        };
        if is_complete {
            self.note(latest, name, json!({"format": 1, "time": at.to_rfc3339(), "bytes": bytes}));
        }
    }

    fn note_uploaded(&self, at: Time, url: &str, bytes: u64) {
        self.note(&self.uploaded, UPLOADED, json!({"time": at.to_rfc3339(), "file": url, "bytes": bytes}));
    }

    /// Notes a backup of the PersistentVolumes that existed when it `began`, except those that are `lacking`.
    fn note_volumes(&self, began: Time, lacking: &[String], mut damaged: BTreeMap<String, DamagedFiles>) {
        damaged.values_mut().for_each(|files| files.paths.truncate(NAMED_MAX));
        let backup = json!({"format": 1, "time": began.to_rfc3339(), "lacking": lacking, "damaged": damaged});
        self.note(&self.with_volumes, WITH_VOLUMES, backup);
    }

    /// Adds the damaged files of a late copy to the record of the last backup with volumes.
    fn note_late_damage(&self, volume: &str, mut files: DamagedFiles) {
        files.paths.truncate(NAMED_MAX);
        let mut backup = self.with_volumes.lock().clone();
        let Some(record) = backup.as_object_mut() else { return };
        let Some(damaged) = record.entry("damaged").or_insert_with(|| json!({})).as_object_mut() else { return };
        damaged.insert(volume.to_owned(), json!(files));
        self.note(&self.with_volumes, WITH_VOLUMES, backup);
    }

    async fn note_missed(&self, missed: Missed) {
        let dir = self.dir.clone();
        let record = json!(missed);
        *self.missed.lock() = Some(missed);
        let _stopping = dhow_tasks::spawn_blocking(move || write_record(&dir, MISSED, &record)).await;
    }

    fn note(&self, latest: &Mutex<Tree>, name: &str, backup: Tree) {
        *latest.lock() = backup.clone();
        write_record(&self.dir, name, &backup);
    }

    fn last_made(&self) -> Tree {
        let Some(last) = self.all().into_iter().rfind(|path| modified(path).is_some_and(is_past)) else {
            return Tree::Null;
        };
        let bytes = std::fs::metadata(&last).map_or(0, |metadata| metadata.len());
        let time = modified(&last).map(|time| time.to_rfc3339());
        json!({"time": time, "file": last.display().to_string(), "bytes": bytes})
    }

    /// All of them, the oldest first: their names say when they were made.
    fn all(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let mut files: Vec<PathBuf> =
            entries.map(|entry| entry.path()).filter(|path| path.to_string_lossy().ends_with(stored::SUFFIX)).collect();
        files.cold_sort();
        files
    }

    /// Writes one, synced and verified or not at all, and then deletes the oldest.
    fn write(&self, snapshot: Snapshot, at: Time, keys: Option<Encryption>) -> io::Result<PathBuf> {
        std::fs::create_dir_all(&self.dir)?;
        let path = self.dir.join(stored::backup_key(at));
        dhow_files::remove_unfinished(&self.dir)?;
        let mut file = NewFile::create(&path, Access::Private)?;
        // Images lie on the same disk anyway.
        file::write(&mut file, snapshot, None, file::Volumes::default())?;
        file.commit_verified(|mut stored| verify::verify_with(&mut stored, keys).map(drop).map_err(io::Error::other))?;
        let names: Vec<_> = self.all().iter().filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect();
        for old in retention::series(&names, at).iter().skip(self.config.kept.max(1)) {
            std::fs::remove_file(self.dir.join(&old.key))?;
        }
        Ok(path)
    }
}

fn write_record(dir: &Path, name: &str, record: &Tree) {
    let written = std::fs::create_dir_all(dir)
        .and_then(|()| dhow_files::write(&dir.join(name), record.to_string().as_bytes(), Access::Private));
    if let Err(error) = written {
        warn!(%error, "recording a backup failed");
    }
}

/// A backup from a clock that was ahead must not hide that there is no recent one.
fn is_past(time: Time) -> bool {
    time.ms_since(now()) <= SKEW_MAX_MS
}

fn modified(path: &Path) -> Option<Time> {
    let since = std::fs::metadata(path).ok()?.modified().ok()?.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    Some(Time::from_ms(i64::try_from(since.as_millis()).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_store::{Alone, Config, Replica};
    use std::sync::Arc;

    #[tokio::test]
    async fn the_youngest_backups_are_kept_and_can_be_restored() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config::new(dir.path().join("store"));
        let opened = tokio::task::spawn_blocking(|| Replica::open(config, Arc::new(Alone))).await;
        let replica = opened.unwrap().unwrap();
        let config = BackupConfig { every: Some(Duration::from_secs(60)), kept: 2, ..BackupConfig::default() };
        let backups = Backups::new(dir.path().join("backups"), config, None);
        assert_eq!(backups.last(), Tree::Null);
        let mut made = Vec::new();
        for day in 1..=4 {
            let at = Time::parse(&format!("2026-01-0{day}T12:00:00Z")).unwrap();
            made.push(backups.write(replica.snapshot().await, at, None).unwrap());
        }
        let mut headless = replica.snapshot().await;
        headless.next();
        backups.write(headless, Time::parse("2026-01-05T12:00:00Z").unwrap(), None).unwrap_err();
        assert_eq!(backups.all(), made[2..]);
        assert_eq!(backups.last()["file"], made[3].display().to_string());
        assert!(backups.status().targets[0].1.is_some_and(|made| now().ms_since(made) < 30_000));
        let before = backups.last();
        let receipt = || Receipt { bytes: 7, ..Receipt::default() };
        backups.note_receipt(receipt(), Whereabouts::Elsewhere, Time::parse("2026-01-04T11:00:00Z").unwrap());
        assert_eq!(backups.last(), before, "it is older");
        let later = now().to_rfc3339();
        let again = |backups: &Backups| Backups::new(backups.dir.clone(), config, None);
        backups.note_receipt(receipt(), Whereabouts::ControlNode, Time::from_ms(now().as_ms() + 60_000));
        assert!(backups.last()["time"].as_str() > Some(&later) && backups.last()["bytes"] == 7);
        assert_eq!(again(&backups).last(), backups.last(), "also after a start");
        assert!(!backups.status().is_elsewhere);
        backups.note_receipt(receipt(), Whereabouts::Elsewhere, now());
        backups.note_receipt(receipt(), Whereabouts::ControlNode, now());
        assert!(again(&backups).status().is_elsewhere);
        replica.close().await;
        let file = std::fs::File::open(&made[3]).unwrap();
        dhow_store::restore(file, &dir.path().join("restored"), 1).unwrap();
    }
}
