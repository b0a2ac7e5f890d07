//! Restores the volumes of a restored cluster as their nodes return or are replaced.
//!
//! ```text
//! restore/volumes.json       the place of each volume's copy, and the ID of each node's key
//! restore/archives/VOLUME    a copy from a local backup, which the service might not be able to read later
//! ```
//!
//! The list never changes, and is no object: no client can make a control node read a place of its choice. A volume
//! waits for as long as it has [`AWAITED_ANNOTATION`].
//!
//! Invariant: a volume is restored only to one of its own nodes, and under the rules of [`upload`].

use crate::backup::file::index::Located;
use crate::backup::pieces::{self, PieceReader};
use crate::backup::{Backups, VolumeAccess, upload};
use crate::streams::transfer;
use dhow_api::status::Reason;
use dhow_api::{Tree, meta};
use dhow_controllers::VolumeData;
use dhow_files::Access;
use dhow_health::restore::{AWAITED_ANNOTATION, DOUBTED_ANNOTATION};
use dhow_pki::{KEY_ANNOTATION, NO_KEY};
use dhow_replication::transfer::Request;
use dhow_s3::Bucket;
use dhow_state::{Key, Object};
use dhow_tasks::{Shares, Stop};
use dhow_types::{Backoff, Time};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{debug, info, warn};

const FORMAT: u32 = 1;
const DIR: &str = "restore";
const LIST: &str = "volumes.json";
const ARCHIVES: &str = "archives";

/// Six volumes, an owner's share of this, are restored at a time, each with a thread and 8 MiB. Further ones wait.
const RESTORES_MAX: usize = 8;
/// The interval for looking at a volume's nodes, which sends no request.
const POLL: Duration = Duration::from_secs(2);
/// The time that a returning node has to report that a volume has moved since the backup.
const SETTLE: Duration = Duration::from_secs(10);
/// The time in which a surviving machine may still mount the disk with a volume, whose data is newer than any copy.
const MOUNT_GRACE: Duration = Duration::from_secs(600);
const RETRY: Backoff = Backoff::from_ms(5_000, 300_000);

/// The copy from which a volume is to be restored.
#[derive(Debug)]
pub struct VolumeCopy {
    /// The PersistentVolume.
    pub volume: String,
    pub origin: Origin,
    pub located: Located,
}

/// The backup that has a copy.
#[derive(Debug)]
pub enum Origin {
    File(PathBuf),
    /// The URL of a folder in S3, and a key in it.
    Object {
        folder: String,
        key: String,
    },
}

#[derive(Serialize, Deserialize)]
struct List {
    format: u32,
    volumes: BTreeMap<String, Entry>,
    /// The ID of each node's key in the backup. A replacement has another.
    #[serde(default)]
    keys: BTreeMap<String, String>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Entry {
    located: Located,
    /// The folder and the key in S3, or `None` if the archive is in [`ARCHIVES`].
    object: Option<(String, String)>,
}

/// Writes the list and the local archives to a new data directory, which the caller syncs. Blocks.
pub(super) fn save(data_dir: &Path, copies: Vec<VolumeCopy>, objects: &[Arc<Object>]) -> io::Result<()> {
    if copies.is_empty() {
        return Ok(());
    }
    let dir = data_dir.join(DIR);
    fs::create_dir_all(dir.join(ARCHIVES))?;
    let mut volumes = BTreeMap::new();
    for VolumeCopy { volume, origin, located } in copies {
        let object = match origin {
            Origin::Object { folder, key } => Some((folder, key)),
            Origin::File(path) => {
                let mut backup = File::open(path)?;
                backup.seek(io::SeekFrom::Start(located.offset))?;
                let path = dir.join(ARCHIVES).join(&volume);
                let mut archive = File::options().write(true).create_new(true).mode(0o600).open(path)?;
                io::copy(&mut located.archive(BufReader::new(backup))?, &mut archive)?;
                None
            }
        };
        volumes.insert(volume, Entry { located, object });
    }
    let nodes = objects.iter().filter(|object| &*object.key.resource == "nodes");
    let keys = nodes.filter_map(|node| Some((node.key.name.to_string(), key_id(node)?))).collect();
    dhow_files::write(&dir.join(LIST), &serde_json::to_vec(&List { format: FORMAT, volumes, keys })?, Access::Private)
}

fn key_id(node: &Object) -> Option<String> {
    meta::annotation(&node.metadata(), KEY_ANNOTATION).filter(|id| *id != NO_KEY).map(str::to_owned)
}

fn load(dir: &Path) -> io::Result<List> {
    let list: List = serde_json::from_slice(&fs::read(dir.join(LIST))?)?;
    if list.format == FORMAT { Ok(list) } else { Err(io::Error::other("it is of a newer release")) }
}

/// Runs until none of the volumes in this control node's list waits, and then deletes the list.
pub(crate) async fn run(backups: Arc<Backups>, access: VolumeAccess) {
    let dir = backups.dir.with_file_name(DIR);
    let store = &access.streams.store;
    let list = match load(&dir) {
        Ok(list) => list,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return,
        Err(error) => {
            let why = format!(
                "reading `{}` failed: {error}; run `dhow restore BACKUP --volumes`, and delete that directory",
                dir.display()
            );
            return store.health.report("restoring volumes", Some(why));
        }
    };
    let turns = Shares::new(RESTORES_MAX);
    let restores = list.volumes.iter().map(|(name, entry)| {
        let archive = dir.join(ARCHIVES).join(name);
        Restore {
            access: &access,
            turns: &turns,
            keys: &list.keys,
            name,
            entry,
            archive,
            imported_on: None,
            missing_since: None,
        }
        .run()
    });
    let all = async {
        // After a start, the objects may be out of date.
        while store.barrier().await.is_err() {
            tokio::time::sleep(POLL).await;
        }
        restores.collect::<FuturesUnordered<_>>().count().await
    };
    if store.background_stop.or(all).await.is_some() {
        info!("no volume waits for its restore any more");
        if let Ok(Err(error)) = dhow_tasks::spawn_blocking(move || fs::remove_dir_all(dir)).await {
            warn!(%error, "deleting the list of the volumes to restore failed");
        }
    }
}

/// Ends a volume's wait.
pub(in crate::backup) fn unmark(volume: &mut Tree) {
    if let Some(Tree::Object(annotations)) = meta::at_mut(volume, "metadata.annotations") {
        annotations.remove(AWAITED_ANNOTATION);
    }
}

pub(super) fn describe_absence(copied: Time, nodes: &[String]) -> String {
    let noun = if nodes.len() == 1 { "node" } else { "nodes" };
    format!("Its copy of {} waits for {noun} {} to return or be replaced.", copied.to_rfc3339(), nodes.join(", "))
}

/// The restore of one volume.
struct Restore<'a> {
    access: &'a VolumeAccess,
    turns: &'a Shares,
    keys: &'a BTreeMap<String, String>,
    name: &'a str,
    entry: &'a Entry,
    archive: PathBuf,
    /// The node that has got the copy, while the volume does not use it yet.
    imported_on: Option<String>,
    /// The time since which a surviving machine has been without the volume.
    missing_since: Option<Instant>,
}

impl Restore<'_> {
    async fn run(mut self) {
        let copied = self.entry.located.time.to_rfc3339();
        // The ready nodes that were last asked for their data, and the nodes whose records were then awaited.
        let mut asked = (Vec::new(), Vec::new());
        let mut due = Instant::now();
        let mut backoff = RETRY;
        while let Some(data) = self.awaited() {
            let Holders { ready, absent } = Holders::of(&data.holders, |node| self.is_ready(node));
            if (&ready, &data.awaited) != (&asked.0, &asked.1) && self.imported_on.is_none() {
                due = Instant::now() + SETTLE;
                backoff.reset();
                self.missing_since = None;
                match self.keep(&data, &ready).await {
                    Err(why) if !absent.is_empty() => debug!(volume = self.name, why, "asking a node failed"),
                    // An attempt asks again, and reports the failure.
                    Ok(()) | Err(_) => asked = (ready, data.awaited.clone()),
                }
            }
            if !absent.is_empty() {
                self.report(describe_absence(self.entry.located.time, &absent)).await;
            } else if Instant::now() >= due {
                due = Instant::now() + SETTLE;
                if let Err(why) = self.attempt(&data).await {
                    warn!(volume = self.name, why, "restoring a volume failed");
                    due = Instant::now() + backoff.next_delay();
                    self.report(format!("Restoring its copy of {copied} has failed, and is retried: {why}")).await;
                }
            } else if backoff.last_delay_ms() == 0 && self.missing_since.is_none() {
                self.report(format!("Its copy of {copied} is being restored.")).await;
            }
            tokio::time::sleep(POLL).await;
        }
        // It goes with its directory at the latest.
        let _absent = dhow_tasks::spawn_blocking(move || fs::remove_file(self.archive)).await;
    }

    /// Returns `None` once the volume is restored, kept or deleted.
    fn awaited(&self) -> Option<VolumeData> {
        let volume = self.access.streams.store.replica.state().get(&self.key()).cloned()?;
        meta::annotation(&volume.metadata(), AWAITED_ANNOTATION)?;
        VolumeData::of(&volume)
    }

    fn key(&self) -> Key {
        Key::new("persistentvolumes", "", self.name)
    }

    /// Returns `None` for a node that was removed.
    fn is_ready(&self, node: &str) -> Option<bool> {
        let node = self.access.streams.store.replica.state().get(&Key::new("nodes", "", node)).cloned()?;
        Some(meta::is_ready(&node.only("status")))
    }

    /// Ends the wait if a node has current data, so that a later loss is not papered over with an old copy. No
    /// data is known to be current while the volume's record is unconfirmed.
    async fn keep(&self, data: &VolumeData, ready: &[String]) -> Result<(), String> {
        for node in ready.iter().filter(|node| data.awaited.is_empty() && data.in_sync.contains(node)) {
            if transfer::has(&self.access.streams, node, data.source.place.clone()).await? {
                return self.end().await;
            }
        }
        Ok(())
    }

    async fn end(&self) -> Result<(), String> {
        info!(volume = self.name, "a node still has the data of a volume, so it is not restored");
        let ended = self.access.update(self.name, |volume, _| {
            unmark(volume);
            Ok(())
        });
        ended.await.map_err(|error| error.message)
    }

    async fn attempt(&mut self, data: &VolumeData) -> Result<(), String> {
        let _turn = self.turns.wait("").await;
        // An administrator may have promoted another copy since.
        self.imported_on.take_if(|node| data.node().is_ok_and(|primary| primary != node));
        let node = match self.imported_on.take() {
            Some(node) => node,
            None => match upload::target_of_volume(self.access, self.name, None, false).await {
                Ok(target) if data.holders.contains(&target.node) => {
                    if self.waits_for_disk(data).await? {
                        return Ok(());
                    }
                    self.import(target.node, data).await?
                }
                Ok(_) => return Err("its nodes have changed".to_owned()),
                Err(error) if error.reason == Reason::AlreadyExists => {
                    if self.awaited().is_some_and(|data| !data.awaited.is_empty()) {
                        return Err(format!("{}, but another node may have newer data; see the claim", error.message));
                    }
                    return self.end().await;
                }
                Err(error) => return Err(error.message),
            },
        };
        self.imported_on = Some(node.clone());
        upload::reassign(self.access, self.name, &node).await?;
        info!(volume = self.name, node, from = self.entry.located.time.to_rfc3339(), "restored a volume");
        Ok(())
    }

    /// Delays the restore for [`MOUNT_GRACE`] if one of the volume's machines has survived, and then leaves a warning.
    /// Nothing tells a disk that is lost from one that is not mounted yet.
    async fn waits_for_disk(&mut self, data: &VolumeData) -> Result<bool, String> {
        let has_survived = |node: &&String| {
            let present = self.access.streams.store.replica.state().get(&Key::new("nodes", "", node.as_str())).cloned();
            present.and_then(|it| key_id(&it)).is_some_and(|id| self.keys.get(*node) == Some(&id))
        };
        let Some(node) = data.holders.iter().find(has_survived) else { return Ok(false) };
        let copied = self.entry.located.time.to_rfc3339();
        let cause = format!("Node {node} is the same machine as before, but has returned without the data.");
        if self.missing_since.get_or_insert_with(Instant::now).elapsed() < MOUNT_GRACE {
            let minutes = MOUNT_GRACE.as_secs() / 60;
            self.report(format!(
                "{cause} If its disk is not mounted, mount it and restart the agent. Otherwise the copy of {copied} is \
                 restored after {minutes} minutes."
            ))
            .await;
            return Ok(true);
        }
        let marked = self.access.update(self.name, |volume, _| {
            meta::set_annotation(volume, DOUBTED_ANNOTATION, &format!("{cause} The volume got the copy of {copied}."));
            Ok(())
        });
        marked.await.map(|()| false).map_err(|error| error.message)
    }

    async fn import(&self, node: String, data: &VolumeData) -> Result<String, String> {
        let entry = self.entry.clone();
        let archive = self.archive.clone();
        let stop = self.access.streams.store.background_stop.clone();
        let mut pieces = pieces::encode(move |out| {
            io::copy(&mut entry.open(&archive, stop)?, out)?;
            out.flush()
        });
        let pieces = futures_util::stream::poll_fn(move |cx| pieces.poll_recv(cx));
        let pieces = pieces.map(|piece| piece.map_err(|error| format!("reading the copy: {error}")));
        transfer::import(&self.access.streams, &node, &Request::Import(data.source.place.clone()), pieces).await?;
        Ok(node)
    }

    /// Says on the volume what it waits for, unless its wait has ended.
    async fn report(&self, state: String) {
        let volume = self.access.streams.store.replica.state().get(&self.key()).map(|volume| volume.metadata());
        if volume.is_none_or(|volume| meta::annotation(&volume, AWAITED_ANNOTATION).is_none_or(|old| old == state)) {
            return;
        }
        let reported = self.access.update(self.name, |volume, _| {
            if meta::annotation(volume, AWAITED_ANNOTATION).is_some() {
                meta::set_annotation(volume, AWAITED_ANNOTATION, &state);
            }
            Ok(())
        });
        if let Err(error) = reported.await {
            debug!(volume = self.name, error = error.message, "reporting on a restore failed");
        }
    }
}

impl Entry {
    /// Opens the archive. Blocks, as its reads do.
    fn open(self, local: &Path, stop: Stop) -> io::Result<Box<dyn Read>> {
        let Some((folder, key)) = self.object else { return Ok(Box::new(File::open(local)?)) };
        let env = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let bucket = Bucket::new(&folder, env).map_err(io::Error::other)?;
        let download = wait(&stop, bucket.download(&key, self.located.offset..u64::MAX))?;
        let mut download = download.ok_or_else(|| io::Error::other(format!("{folder}/{key} no longer exists")))?;
        Ok(Box::new(self.located.archive(PieceReader::new(move || wait(&stop, download.next())))?))
    }
}

fn wait<T>(stop: &Stop, request: impl Future<Output = Result<T, dhow_s3::Error>>) -> io::Result<T> {
    let response = tokio::runtime::Handle::current().block_on(stop.or(request));
    response.ok_or_else(|| io::Error::other("the control node is stopping"))?.map_err(io::Error::other)
}

/// The nodes of a volume.
#[derive(Debug)]
struct Holders {
    ready: Vec<String>,
    /// The nodes that the restore waits for.
    absent: Vec<String>,
}

impl Holders {
    /// Waits for removed nodes only if there is no other: the volume must not go to a machine of another location.
    fn of(nodes: &[String], is_ready: impl Fn(&str) -> Option<bool>) -> Self {
        let states: Vec<_> = nodes.iter().map(|node| (node, is_ready(node))).collect();
        let with = |state| states.iter().filter(|it| it.1 == state).map(|it| it.0.clone()).collect::<Vec<_>>();
        let removed = with(None);
        Self { ready: with(Some(true)), absent: if removed.len() == nodes.len() { removed } else { with(Some(false)) } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_waits_for_all_its_nodes_that_remain_and_never_goes_to_another() {
        for (nodes, absent) in [
            ("ready", ""),
            ("down", "down"),
            ("ready down", "down"),
            ("removed ready", ""),
            ("removed down", "down"),
            ("removed", "removed"),
        ] {
            let names: Vec<String> = nodes.split(' ').map(str::to_owned).collect();
            let holders = Holders::of(&names, |node| (node != "removed").then_some(node == "ready"));
            assert_eq!(holders.absent.join(" "), absent, "{nodes}");
        }
    }

    #[test]
    fn a_list_of_format_1_is_read_and_a_later_one_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = r#"{"pv": {"located": {"part": "volumes/pv/a/b", "offset": 7, "time": 1000},
            "object": ["https://host/bucket", "key"]}}"#;
        for (format, offset) in [(1, Some(7)), (2, None)] {
            fs::write(dir.path().join(LIST), format!(r#"{{"format": {format}, "volumes": {volumes}}}"#)).unwrap();
            assert_eq!(load(dir.path()).ok().map(|list| list.volumes["pv"].located.offset), offset);
        }
    }
}
