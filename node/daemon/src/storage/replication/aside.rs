//! Lists the copies that no volume uses in an annotation of the Node, and carries out an administrator's orders.
//!
//! A copy that had to make way is in the directory of copies that are set aside. Any other stays in its place, where a
//! restore of a newer backup or a promotion can still find it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dhow_agent::volumes::{PersistentVolume, size};
use dhow_api::meta;
use dhow_client::{ClientError, Event, PatchType, resource_path};
use dhow_replication::Record;
use dhow_replication::aside::{ANNOTATION, LISTED_MAX, SetAside};
use dhow_types::{Chain, NodeName};
use serde_json::json;

use crate::layout::Layout;
use crate::storage::Storage;

/// The time for which a directory must be unused before it is listed. A new volume has its directory first.
const SETTLE: Duration = Duration::from_secs(2);
/// The time that a replaced copy has to compare itself with the primary and be removed, before it is listed.
const REMOVAL: Duration = Duration::from_secs(30);
/// The interval at which a list with entries is checked again: an administrator may remove directories, or the Node.
const AGAIN: Duration = Duration::from_secs(60);

/// The directories of the PersistentVolumes, by the volumes' names. `None` until the watch has listed them.
pub(super) type Used = Option<BTreeMap<String, Use>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Use {
    handle: String,
    /// The time by which the directory should be gone, if the node is not a member of the volume.
    until: Option<Instant>,
}

/// Applies an event of the watch, and returns whether anything has changed.
pub(super) fn note_use(used: &mut Used, node: &NodeName, event: &Event<PersistentVolume>) -> bool {
    let name = |volume: &PersistentVolume| volume.metadata.name.clone().unwrap_or_default();
    let use_of = |volume: &PersistentVolume, known: Option<&BTreeMap<String, Use>>| {
        let record = volume.replication().and_then(|source| Record::parse(source.record).ok());
        let is_replaced = record.is_some_and(|record| !record.members.contains(node) && record.restore.is_none());
        let until = known.and_then(|known| known.get(&name(volume))?.until).unwrap_or_else(|| Instant::now() + REMOVAL);
        size(volume, node.as_str()).map(|(handle, _)| Use { handle, until: is_replaced.then_some(until) })
    };
    match (event, used) {
        (Event::Restarted(list), used) => {
            *used = Some(list.iter().filter_map(|it| Some((name(it), use_of(it, used.as_ref())?))).collect());
            true
        }
        (Event::Applied(volume), Some(used)) => match use_of(volume, Some(used)) {
            Some(new) => used.insert(name(volume), new.clone()) != Some(new),
            None => used.remove(&name(volume)).is_some(),
        },
        (Event::Deleted(volume), Some(used)) => used.remove(&name(volume)).is_some(),
        (_, None) => false,
    }
}

/// Keeps the annotation current. Never returns.
pub(super) async fn publish(storage: &Arc<Storage>) {
    let mut used = storage.replication.used.subscribe();
    // Nothing writes to these directories, so each is read once.
    let mut measured: BTreeMap<SetAside, SetAside> = BTreeMap::new();
    loop {
        let began = Instant::now();
        let due =
            used.borrow_and_update().iter().flatten().filter_map(|(_, it)| it.until).filter(|at| *at > began).min();
        let before = scan(storage).await;
        tokio::time::sleep(SETTLE).await;
        let mut is_settled = true;
        if let Some((before, now)) = before.zip(scan(storage).await) {
            let copies: Vec<_> = now.intersection(&before).take(LISTED_MAX).cloned().collect();
            let layout = storage.layout.clone();
            let mut known = std::mem::take(&mut measured);
            let measure = move || {
                copies
                    .into_iter()
                    .map(|copy| known.remove_entry(&copy).unwrap_or_else(|| (copy.clone(), measure(&layout, copy))))
                    .collect()
            };
            measured = dhow_tasks::spawn_blocking(measure).await.unwrap_or_default();
            let result = annotate(storage, &measured.values().collect::<Vec<_>>()).await;
            let result =
                result.inspect_err(|error| tracing::debug!(err = %Chain(error), "listing unused copies failed"));
            is_settled = result.is_ok() && now.is_empty();
        }
        tokio::select! {
            _ = used.changed() => {}
            () = tokio::time::sleep(AGAIN), if !is_settled => {}
            () = tokio::time::sleep_until(due.unwrap_or(began).into()), if due.is_some() => {}
        }
    }
}

async fn annotate(storage: &Storage, copies: &[&SetAside]) -> Result<(), ClientError> {
    let path = resource_path("", "v1", "nodes", None, Some(storage.node.as_str()));
    let value = (!copies.is_empty()).then(|| json!(copies).to_string());
    if meta::annotation(&storage.client.get(&path).await?, ANNOTATION) != value.as_deref() {
        let patch = json!({"metadata": {"annotations": {ANNOTATION: value}}});
        storage.client.patch(&path, PatchType::Merge, &patch).await?;
    }
    Ok(())
}

async fn scan(storage: &Arc<Storage>) -> Option<BTreeSet<SetAside>> {
    let layout = storage.layout.clone();
    let used = storage.replication.used.borrow().clone()?;
    dhow_tasks::spawn_blocking(move || list(&layout, &used)).await.ok()
}

fn list(layout: &Layout, used: &BTreeMap<String, Use>) -> BTreeSet<SetAside> {
    let used = used.values().filter(|it| it.until.is_none_or(|until| Instant::now() < until));
    let used: BTreeSet<&String> = used.map(|it| &it.handle).collect();
    let moved = directories(&layout.set_aside_copies()).filter_map(|name| {
        let (volume, since) = name.rsplit_once('.')?;
        Some(SetAside {
            volume: volume.to_owned(),
            since: Some(since.parse().ok()?),
            name,
            bytes: None,
            modified: None,
        })
    });
    let in_place = directories(&layout.local_volumes()).chain(directories(&layout.volume_copies()));
    let unused = in_place.filter(|name| !used.contains(name));
    moved
        .chain(unused.map(|name| SetAside { volume: name.clone(), name, since: None, bytes: None, modified: None }))
        .collect()
}

/// Adds the size and the age of a copy.
fn measure(layout: &Layout, copy: SetAside) -> SetAside {
    let places = match copy.since {
        Some(_) => vec![layout.set_aside_copies()],
        None => vec![layout.local_volumes(), layout.volume_copies()],
    };
    let mut bytes = 0;
    let mut modified = None;
    for dir in places.iter().map(|place| place.join(&copy.name)) {
        for meta in dhow_files::walk(&dir).flatten() {
            bytes += meta.blocks() * 512;
            modified = modified.max(meta.is_file().then(|| meta.mtime()));
        }
    }
    SetAside { bytes: Some(bytes), modified, ..copy }
}

/// Moves a directory to `aside`, followed by the time. Returns its new path. Blocks.
pub(crate) fn move_aside(dir: &Path, aside: &Path, now_s: i64) -> io::Result<PathBuf> {
    let mut names = (now_s..).map(|at| PathBuf::from(format!("{}.{at}", aside.display())));
    let to = names.find(|path| !path.exists()).expect("there are more numbers than directories");
    to.parent().map(std::fs::create_dir_all).transpose()?;
    std::fs::rename(dir, &to)?;
    to.ancestors().skip(1).take(3).try_for_each(dhow_files::sync_directory).map(|()| to)
}

fn directories(parent: &Path) -> impl Iterator<Item = String> + use<> {
    let entries = std::fs::read_dir(parent).into_iter().flatten().flatten();
    let names = entries.filter(|entry| entry.path().is_dir()).filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| !(name.starts_with('.') || name.ends_with(".deleted") || name == "lost+found"))
}

/// Deletes an unused copy, or else makes it a plain directory. Returns its path. Blocks.
#[cfg(feature = "snapshots")]
pub(crate) fn take(storage: &Storage, name: &str, delete: bool) -> Result<PathBuf, String> {
    use super::disk::{Disk, Paths, Space};

    let used = storage.replication.used.borrow().clone().ok_or("the agent is still starting; try again")?;
    let copy = list(&storage.layout, &used).into_iter().find(|copy| copy.name == name);
    let copy = copy.ok_or_else(|| format!("no copy \"{name}\" is set aside; see `dhow volume list -A`"))?;
    let paths = Paths::new(&storage.layout, name).ok_or("the name is invalid")?;
    let dir = if copy.since.is_some() { paths.aside.clone() } else { paths.plain.clone() };
    if storage.sandboxes.uses(&dir) {
        return Err("a Pod on this node still uses it".to_owned());
    }
    let work = |disk: &mut Disk| match (copy.since, delete) {
        (Some(_), true) => Ok(crate::volumes::removal::remove_dir(&dir)?),
        (Some(_), false) => Ok(()),
        (None, true) => disk.release(true),
        (None, false) => disk.keep_position().and_then(|_| disk.promote(false)),
    };
    let open = storage.replication.disks.lock().get(name).and_then(std::sync::Weak::upgrade);
    let result = match open {
        Some(disk) => disk.with(work),
        None => work(&mut Disk::new(paths, || Space { claimed: 0, spare: 0 })),
    };
    storage.replication.list_copies_again();
    result.map(|()| dir).map_err(|error| error.to_string())
}
