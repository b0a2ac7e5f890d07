//! Lists the backups in a directory or below a prefix in S3, in the order in which a restore tries them.

use super::backup_place::{self, Object};
use super::backup_substitutes;
use crate::output;
use anyhow::{Context as _, bail, ensure};
use dhow_server::StoredBackup;
use dhow_types::clocks::SKEW_MAX_MS;
use dhow_types::{ColdSort as _, Time};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use tokio::task::block_in_place;

const SUFFIX: &str = ".dhow-backup";

/// The backups of one cluster.
pub(super) struct Folder {
    place: PathBuf,
    /// Those that have not been tried, the newest last.
    backups: Vec<Listed>,
}

/// A backup or a late copy.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub(super) place: PathBuf,
    pub(super) time: Time,
    /// The PersistentVolume of a late copy.
    pub(super) volume: Option<String>,
}

#[derive(Debug)]
struct Listed {
    source: Source,
    cluster: String,
    /// The revision of a manual backup. It orders those, because a copy changes a file's time.
    revision: Option<u64>,
}

impl Folder {
    /// Returns `None` if `place` is a single backup. Fails unless the folder has the backups of exactly one cluster.
    pub(super) async fn open(place: &Path, key_file: Option<&Path>) -> anyhow::Result<Option<Self>> {
        let Some((root, keys)) = list(place).await? else { return Ok(None) };
        let mut backups: Vec<Listed> = keys.iter().filter_map(|key| automatic(&root, key)).collect();
        let is_manual = |key: &&String| key.ends_with(SUFFIX) && automatic(&root, key).is_none();
        let manual: Vec<PathBuf> = keys.iter().filter(is_manual).map(|key| format!("{root}/{key}").into()).collect();
        ensure!(
            backups.len() + manual.len() > 0,
            "`{root}` is no backup, and has no files named *{SUFFIX}: check the name, or give that of one backup"
        );
        if backups.is_empty() {
            for place in manual {
                let context = || format!("`{}` cannot be compared with the others; name one backup", place.display());
                backups.extend(identify(&place, key_file).await.with_context(context)?);
            }
        } else {
            manual.iter().for_each(|place| pass_over(place, "it is no automatic backup; name it to restore it"));
        }
        backups.cold_sort_by_key(|backup| (backup.revision, backup.source.time));
        if let Some(clusters) = describe_clusters(&backups) {
            bail!("`{root}` has the backups of several clusters; name a folder or a backup of one of them:{clusters}");
        }
        Ok(Some(Self { place: root.into(), backups }))
    }

    /// Returns the newest backup that has not been tried.
    pub(super) fn next_newest(&mut self) -> anyhow::Result<Source> {
        while let Some(Listed { source, revision, .. }) = self.backups.pop() {
            if revision.is_some() || source.time.ms_since(dhow_tasks::now()) <= SKEW_MAX_MS {
                return Ok(source);
            }
            pass_over(&source.place, "its date is in the future; check this machine's clock");
        }
        bail!(
            "`{}` has no complete backup, so nothing was changed; name one backup to restore its intact parts",
            self.place.display()
        )
    }

    /// Announces the choice, and returns the sources of the volumes that it lacks, the best first.
    pub(super) async fn choose(self, backup: &Source) -> anyhow::Result<Vec<Source>> {
        let time = backup.time.to_rfc3339();
        output::line(format!("chose: {} of {time}, the newest complete backup", backup.place.display()));
        let manual = self.backups.into_iter().rev().filter(|it| it.revision.is_some()).map(|it| it.source);
        Ok(substitutes(&backup.place).await?.into_iter().chain(manual).collect())
    }
}

/// Says why a backup is not used.
pub(super) fn pass_over(place: &Path, why: impl Display) {
    output::note(format!("warning: passed over `{}`: {why}", place.display()));
}

/// Returns the sources beside an automatic backup, the best first.
pub(super) async fn substitutes(backup: &Path) -> anyhow::Result<Vec<Source>> {
    let found = backup_substitutes::find(backup).await?;
    Ok(found.into_iter().map(|(place, StoredBackup { time, volume, .. })| Source { place, time, volume }).collect())
}

/// Returns a folder's name and the keys in it, or `None` if `place` is no folder.
async fn list(place: &Path) -> anyhow::Result<Option<(String, Vec<String>)>> {
    if place.is_dir() {
        return list_directory(place).map(Some).with_context(|| format!("reading `{}`", place.display()));
    }
    let Some(url) = place.to_str().filter(|url| !url.ends_with(SUFFIX)) else { return Ok(None) };
    let root = url.trim_end_matches('/');
    let Some(Object { bucket, .. }) = Object::at(format!("{root}/any").as_ref())? else { return Ok(None) };
    let listed = bucket.list("", StoredBackup::LISTED_MAX).await;
    // The listing comes first, because some stores report a prefix as an object.
    if !listed.as_ref().is_ok_and(|keys| !keys.is_empty())
        && let Ok(Some(Object { bucket, key })) = Object::at(place)
        && bucket.head(&key).await.is_ok_and(|found| found.is_some())
    {
        return Ok(None);
    }
    let keys = listed?;
    ensure!(
        keys.len() < StoredBackup::LISTED_MAX,
        "`{root}` has {} objects or more, so the newest backup may not be listed: name one control node's folder",
        StoredBackup::LISTED_MAX
    );
    Ok(Some((root.to_owned(), keys)))
}

/// Goes as deep as the backups are in a data directory, or in a download of `PREFIX/NAME-ID/`.
fn list_directory(dir: &Path) -> anyhow::Result<(String, Vec<String>)> {
    let dir = dir.canonicalize()?;
    let root = dir.to_str().context("its name is not UTF-8")?;
    let mut keys = Vec::new();
    for depth in ["*", "*/*", "*/*/*"] {
        for path in glob::glob(&format!("{}/{depth}{SUFFIX}", glob::Pattern::escape(root)))? {
            match path {
                Ok(path) => keys.extend(path.strip_prefix(&dir)?.to_str().map(str::to_owned)),
                Err(error) => pass_over(error.path(), error.error()),
            }
        }
    }
    Ok((root.to_owned(), keys))
}

/// Recognizes an automatic backup by its name. One that is not in a control node's folder counts as that folder's.
fn automatic(root: &str, key: &str) -> Option<Listed> {
    let place = format!("{root}/{key}");
    let (folder, name) = place.rsplit_once('/')?;
    let time = StoredBackup::parse(name)?.time;
    let cluster = dhow_server::cluster_of(folder).unwrap_or(folder).to_owned();
    Some(Listed { source: Source { place: place.into(), time, volume: None }, cluster, revision: None })
}

/// Reads the objects of a manual backup. Returns `None` if they are damaged.
async fn identify(place: &Path, key_file: Option<&Path>) -> anyhow::Result<Option<Listed>> {
    let modified_s = match Object::at(place)? {
        Some(Object { bucket, key }) => bucket.head(&key).await?.map_or(0, |object| object.modified_s),
        None => std::fs::metadata(place)?.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs(),
    };
    let source = Source { place: place.to_owned(), time: Time::from_secs(modified_s.try_into()?), volume: None };
    let (mut input, _) = backup_place::open(place).await?;
    match block_in_place(|| dhow_server::identify(&mut input, key_file)) {
        Ok((cluster, revision)) => Ok(Some(Listed { source, cluster, revision: Some(revision.0) })),
        Err(error) => {
            pass_over(place, dhow_server::damage_in(&error).ok_or(error)?);
            Ok(None)
        }
    }
}

/// Returns a line for each cluster, if there are several. The newest backup is last.
fn describe_clusters(backups: &[Listed]) -> Option<String> {
    let mut clusters = BTreeMap::<&str, Vec<&Source>>::new();
    backups.iter().for_each(|backup| clusters.entry(&backup.cluster).or_default().push(&backup.source));
    let line = |(cluster, sources): (&&str, &Vec<&Source>)| {
        let since = sources.first()?.time.to_rfc3339();
        let newest = sources.last()?.place.display();
        Some(format!("\n  cluster {cluster}: {} since {since}; the newest is {newest}", sources.len()))
    };
    (clusters.len() > 1).then(|| clusters.iter().filter_map(line).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_backups_of_one_cluster_are_tried_from_the_newest_that_is_not_in_the_future() {
        // Each file is a folder and a year.
        for (files, expected) in [
            ("a-5f0c2a9e/2024 b-5f0c2a9e/2025 a-5f0c2a9e/2999", Ok("2025 2024")),
            ("prod/a-5f0c2a9e/2024 prod/a-5f0c2a9e/before-upgrade", Ok("2024")),
            ("./2024 ./2025", Ok("2025 2024")),
            ("a-5f0c2a9e/2024 a-00000000/2025", Err("cluster 5f0c2a9e: 1 since 2024-01-01")),
            ("one/2024 two/2025", Err("several clusters")),
            ("a/b/c/2024", Err("has no files named")),
        ] {
            let dir = tempfile::tempdir().unwrap();
            for file in files.split(' ') {
                let path = dir.path().join(format!("{file}0101T000000Z{SUFFIX}"));
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, "").unwrap();
            }
            match (Folder::open(dir.path(), None).await, expected) {
                (Ok(Some(mut folder)), Ok(years)) => {
                    let tried =
                        std::iter::from_fn(|| Some(folder.next_newest().ok()?.time.to_rfc3339()[..4].to_owned()));
                    assert_eq!(tried.collect::<Vec<_>>().join(" "), years, "{files}");
                }
                (Err(error), Err(text)) => assert!(error.to_string().contains(text), "{files}: {error}"),
                (opened, _) => panic!("{files}: {:?}", opened.map(|folder| folder.map(|it| it.backups))),
            }
        }
    }
}
