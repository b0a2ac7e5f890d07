//! Saves how containers ended beside their logs, and loads those records when the agent starts.

use std::collections::BTreeMap;

use dhow_agent::ContainerRef;
use dhow_agent::exits::SavedExit;
use dhow_runtime_contract::Exit;
use dhow_types::Uid;

use crate::layout::Layout;
use crate::shared::Shared;

/// Saves an exit, unless its Pod is being deleted. The file is not synced, so a power cut can lose it.
pub(crate) async fn save(shared: &Shared, at: &ContainerRef, attempt: u32, exit: &Exit) {
    let pod = shared.sandboxes.with(&at.uid, |sandbox| sandbox.pod.clone());
    let pod = pod.filter(|pod| pod.metadata.deletion_timestamp.is_none());
    let Some(logs) = pod.and_then(|pod| shared.layout.logs(&pod, &at.container)) else { return };
    let record = serde_json::to_vec(&SavedExit::new(at, attempt, exit)).expect("an exit is serializable");
    let path = logs.exit(attempt);
    let write = move || {
        path.parent().map(std::fs::create_dir_all).transpose()?;
        std::fs::write(&path, record)
    };
    if let Ok(Err(err)) = tokio::task::spawn_blocking(write).await {
        tracing::debug!(%err, "saving a container's exit failed");
    }
}

/// The saved exits of each Pod. Blocks.
pub(crate) fn load(layout: &Layout) -> BTreeMap<Uid, Vec<SavedExit>> {
    let mut exits: BTreeMap<Uid, Vec<SavedExit>> = BTreeMap::new();
    for exit in layout.exits().filter_map(|path| serde_json::from_slice::<SavedExit>(&std::fs::read(path).ok()?).ok()) {
        exits.entry(exit.uid.clone()).or_default().push(exit);
    }
    exits
}
