//! Watches the PersistentVolumes on this node's disk: tracks their capacity, removes the content of deleted ones, and
//! then removes their finalizers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::EventKind;
use dhow_agent::volumes::{DATA_FINALIZER, PersistentVolume, SharedVolume, directory, size, to_release};
use dhow_client::{Client, Event, PatchType, resource_path};
use dhow_tasks::Stop;
use dhow_types::Chain;
use serde_json::json;

use crate::events::record_node_event;
use crate::storage::Storage;
use crate::volumes::identity;
use crate::volumes::removal::remove_dir;

/// The rest before a volume that could not be let go is tried again: a pod still has it, or the disk or the API server
/// said no.
const RETRY: Duration = Duration::from_secs(5);

/// Maximum directories that one event names.
const ORPHANS_NAMED_MAX: usize = 10;

const ORPHANS_ADVICE: &str = if cfg!(feature = "snapshots") {
    "see `dhow volume list -A`, and recover or delete them"
} else {
    "move the files to a new claim, or delete them"
};

/// The [`directory`] of each volume that is not being released, by the volume's name.
#[derive(Default)]
struct Holders(BTreeMap<String, (Option<String>, String)>);

impl Holders {
    fn observe(&mut self, event: &Event<PersistentVolume>, node: &str) {
        let entry =
            |it: &PersistentVolume| Some((name_of(it), directory(it, node).filter(|_| it.removal().is_none())?));
        match event {
            Event::Restarted(list) => self.0 = list.iter().filter_map(entry).collect(),
            Event::Applied(volume) => {
                self.0.remove(&name_of(volume));
                self.0.extend(entry(volume));
            }
            Event::Deleted(volume) => drop(self.0.remove(&name_of(volume))),
        }
    }

    /// Returns whether another volume still needs the directory of one that is being released.
    fn need(&self, volume: &PersistentVolume, node: &str) -> bool {
        directory(volume, node).is_some_and(|dir| self.0.values().any(|other| *other == dir))
    }
}

/// Watches volumes until told to stop.
pub(crate) async fn reclaim_volumes(storage: Arc<Storage>, stop: Stop) {
    let mut volumes = storage.feed.watch_as::<PersistentVolume>("/api/v1/persistentvolumes", |volume| {
        volume.metadata.resource_version.as_deref()
    });
    // Those that are still to be let go, by name.
    let mut due: BTreeMap<String, PersistentVolume> = BTreeMap::new();
    let mut holders = Holders::default();
    loop {
        let retry = async {
            match due.is_empty() {
                true => std::future::pending().await,
                false => tokio::time::sleep(RETRY).await,
            }
        };
        let event = tokio::select! {
            () = stop.stopped() => return,
            event = volumes.next() => Some(event),
            () = retry => None,
        };
        if let Some(event) = &event {
            holders.observe(event, storage.node.as_str());
            note_sizes(&storage, event, &holders);
            storage.reported.observe(&storage, event);
        }
        match event {
            Some(Event::Restarted(list)) => {
                stop.or(report_orphans(&storage)).await;
                due = list.into_iter().map(|volume| (name_of(&volume), volume)).collect();
            }
            Some(Event::Applied(volume)) => {
                due.insert(name_of(&volume), volume);
            }
            Some(Event::Deleted(volume)) => {
                due.remove(&name_of(&volume));
            }
            None => {}
        }
        for (name, volume) in std::mem::take(&mut due) {
            if let Some(in_share) = SharedVolume::to_remove(&volume).filter(|it| storage.shares.contains(&it.share)) {
                let removed = async {
                    if !holders.need(&volume, storage.node.as_str()) {
                        storage.shares.remove(&in_share).await?;
                    }
                    release(&storage.client, &name, &volume).await
                };
                let Some(result) = stop.or(removed).await else { return };
                if let Err(why) = result {
                    tracing::debug!(volume = name, why, "cannot release a deleted shared volume yet");
                    due.insert(name, volume);
                }
                continue;
            }
            // The handle of a volume that is to be let go, and whether its content is to be removed.
            let Some((handle, remove)) = to_release(&volume, storage.node.as_str()) else { continue };
            let remove = remove && !holders.need(&volume, storage.node.as_str());
            match stop.or(reclaim(&storage, &name, &volume, &handle, remove)).await {
                None => return,
                Some(Ok(())) => tracing::info!(volume = name, remove, "released a deleted volume"),
                Some(Err(why)) => {
                    tracing::debug!(volume = name, why, "cannot release a deleted volume yet");
                    due.insert(name, volume);
                }
            }
        }
    }
}

/// Reports directories that no PersistentVolume names, as after a restore from a backup that is older than they are.
async fn report_orphans(storage: &Storage) {
    let root = storage.layout.local_volumes();
    let copies = storage.layout.volume_copies();
    let entries = [&root, &copies].into_iter().flat_map(std::fs::read_dir).flatten().flatten();
    let is_known = |entry: &std::fs::DirEntry| {
        entry.file_name().as_encoded_bytes().starts_with(b".")
            || storage.last_known.is_former_volume(&entry.file_name().to_string_lossy())
            || storage.volume_sizes.read().contains_key(&root.join(entry.file_name()))
    };
    let name = |entry: std::fs::DirEntry| Some(entry.path().strip_prefix(&root).ok()?.display().to_string());
    let names: Vec<String> = entries.filter(|entry| !is_known(entry)).filter_map(name).collect();
    if !names.is_empty() {
        let message = format!(
            "no PersistentVolume names {} of the directories in {}: {}; {ORPHANS_ADVICE}",
            names.len(),
            storage.layout.local_volumes().display(),
            names[..names.len().min(ORPHANS_NAMED_MAX)].join(", ")
        );
        record_node_event(&storage.client, &storage.node, EventKind::Warning, "OrphanedVolumes", &message).await;
    }
}

fn name_of(volume: &PersistentVolume) -> String {
    volume.metadata.name.clone().unwrap_or_default()
}

fn note_sizes(storage: &Storage, event: &Event<PersistentVolume>, holders: &Holders) {
    let of = |volume: &PersistentVolume| {
        let (handle, bytes) = size(volume, storage.node.as_str())?;
        Some((storage.layout.local_volume(&handle)?, bytes))
    };
    let mut sizes = storage.volume_sizes.write();
    let grow = |(dir, bytes): &(std::path::PathBuf, u64)| {
        if sizes.get(dir) != Some(bytes) {
            storage.engine.quotas().grow(dir, *bytes);
        }
    };
    match event {
        Event::Restarted(list) => *sizes = list.iter().filter_map(of).inspect(grow).collect(),
        Event::Applied(volume) => {
            let size = of(volume).inspect(grow);
            sizes.extend(size);
        }
        Event::Deleted(volume) => {
            if let Some((dir, _)) = of(volume).filter(|_| !holders.need(volume, storage.node.as_str())) {
                sizes.remove(&dir);
            }
        }
    }
}

async fn reclaim(
    storage: &Storage,
    name: &str,
    volume: &PersistentVolume,
    handle: &str,
    remove: bool,
) -> Result<(), String> {
    if remove {
        let dir = storage.layout.local_volume(handle).ok_or_else(|| format!("invalid volume handle `{handle}`"))?;
        if storage.sandboxes.uses(&dir) {
            return Err("a Pod on this node still uses it".to_owned());
        }
        let removed = dhow_tasks::spawn_blocking(move || remove_dir(&dir).and_then(|()| identity::forget(&dir))).await;
        removed.map_err(|err| err.to_string())?.map_err(|err| err.to_string())?;
    }
    release(&storage.client, name, volume).await
}

async fn release(client: &Client, name: &str, volume: &PersistentVolume) -> Result<(), String> {
    let finalizers = volume.metadata.finalizers.iter().flatten();
    let kept: Vec<&String> = finalizers.filter(|finalizer| *finalizer != DATA_FINALIZER).collect();
    let version = &volume.metadata.resource_version;
    let patch = json!({"metadata": {"finalizers": kept, "resourceVersion": version}});
    let path = resource_path("", "v1", "persistentvolumes", None, Some(name));
    match client.patch(&path, PatchType::Merge, &patch).await {
        // It is gone, or its new form comes by the watch.
        Err(err) if err.is(404) || err.is(409) => Ok(()),
        result => result.map(drop).map_err(|err| Chain(&err).to_string()),
    }
}
