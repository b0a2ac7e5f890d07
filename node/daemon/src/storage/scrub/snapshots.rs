//! Verifies the node's snapshots, and names the damaged ones in an annotation of its Node.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use dhow_api::Tree;
use dhow_client::{PatchType, resource_path};
use dhow_files::{Access, Pace, if_found, is_damage};
use dhow_replication::damaged_snapshots::{self, ANNOTATION};
use dhow_types::Chain;
use dhow_volume::CopyError;
use serde_json::json;
use tokio::sync::watch;

use crate::layout::Layout;
use crate::storage::Storage;

/// The pause before an annotation that is still wrong is written again.
const REPORT_RETRY: Duration = Duration::from_secs(60);

/// Returns the snapshots that a copy has failed to read, and the damaged ones that were removed or accepted. Blocks.
pub(super) fn urgent<'a>(
    storage: &'a Storage,
    damaged: &'a BTreeMap<String, String>,
) -> impl Iterator<Item = String> + 'a {
    let suspects = std::mem::take(&mut *storage.suspect_snapshots.lock());
    let has_checksums = |name: &String| storage.layout.snapshot_checksums(name).is_some_and(|file| file.exists());
    let new = suspects.into_iter().filter(|name| !damaged.contains_key(name));
    new.chain(damaged.keys().filter(move |name| !has_checksums(name)).cloned())
}

/// Returns the damage of a snapshot. One without checksums gets them. Blocks.
pub(super) fn verify(layout: &Layout, name: &str, pace: Pace<'_>) -> io::Result<Option<String>> {
    let Some((dir, file)) = layout.snapshot(name).zip(layout.snapshot_checksums(name)) else { return Ok(None) };
    // While it is open, no other directory can get its number.
    let Some(opened) = if_found(File::open(&dir))? else { return Ok(None) };
    let number = opened.metadata()?.ino();
    let is_in_place = || fs::metadata(&dir).is_ok_and(|now| now.ino() == number);
    let verdict = match if_found(fs::read(&file)) {
        Ok(Some(manifest)) => dhow_volume::verify_dir(&dir, &manifest, pace),
        Ok(None) => dhow_volume::manifest_of(&dir, pace).and_then(|manifest| {
            file.parent().map(fs::create_dir_all).transpose()?;
            Ok(if is_in_place() { dhow_files::write(&file, &manifest, Access::Private) } else { Ok(()) }?)
        }),
        Err(error) => Err(error.into()),
    };
    match verdict {
        Err(CopyError::Io(error)) if is_in_place() && !is_damage(&error) => Err(error),
        Err(damage) if is_in_place() => {
            let advice = if file.exists() { format!("; to use it as it is, delete {file:?}") } else { String::new() };
            Ok(Some(format!("{damage}{advice}")))
        }
        _ => Ok(None),
    }
}

/// Keeps the Node's annotation equal to `damaged`, also after a restore of the control plane.
pub(super) async fn report(
    storage: &Storage,
    mut annotations: watch::Receiver<Option<Tree>>,
    mut damaged: watch::Receiver<Option<BTreeMap<String, String>>>,
) {
    let path = resource_path("", "v1", "nodes", None, Some(storage.node.as_str()));
    loop {
        let stored = annotations.borrow_and_update().as_ref().map(|all| all[ANNOTATION].clone());
        let wanted = damaged.borrow_and_update().as_ref().map(|all| json!(damaged_snapshots::to_json(all)));
        let change = wanted.filter(|wanted| stored.is_some_and(|stored| stored != *wanted));
        if let Some(value) = &change {
            let patch = json!({"metadata": {"annotations": {ANNOTATION: value}}});
            if let Err(err) = storage.client.patch(&path, PatchType::Merge, &patch).await {
                tracing::debug!(err = %Chain(&err), "reporting damaged snapshots failed");
            }
        }
        tokio::select! {
            Ok(()) = annotations.changed() => {}
            Ok(()) = damaged.changed() => {}
            () = tokio::time::sleep(REPORT_RETRY), if change.is_some() => {}
            else => return,
        }
    }
}
