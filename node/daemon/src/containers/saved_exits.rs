//! Saves how containers ended beside their logs, and loads those records when the agent starts.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::LazyLock;

use dhow_agent::exits::SavedExit;
use dhow_agent::k8s::Pod;
use dhow_agent::{ContainerRef, volumes};
use dhow_runtime_contract::{EntryPoint, Exit};
use dhow_tasks::Shares;
use dhow_types::Uid;

use crate::containers::Containers;
use crate::last_known::LastKnown;
use crate::layout::Layout;

/// Pods beyond which a stopping agent saves no exits of HTTP containers that nobody has called. The next agent reports
/// such a container's last state as unknown, unless its status was written.
const UNUSED_SAVED_MAX: u64 = 1_000;

/// Exits that are written at a time; the others wait. Each takes a thread, and a thread takes memory mappings.
static WRITES: LazyLock<Shares> = LazyLock::new(|| Shares::new(16));

/// Returns whether the exit of a container that still counts as running is worth a file.
pub(crate) fn is_needed(containers: &Containers, at: &ContainerRef) -> bool {
    if containers.shutdown.borrow().is_none() || containers.slots.used().pods <= UNUSED_SAVED_MAX {
        return true;
    }
    let Some(running) = containers.sandboxes.running(&at.uid, &at.container) else { return true };
    let usage = running.container.usage();
    running.container.entry() != EntryPoint::Http || usage.http_requests > 0 || usage.log_bytes > 0
}

/// Saves an exit, unless its Pod is being deleted. Returns the file if it records finished work and is to be synced.
pub(crate) async fn save(containers: &Containers, at: &ContainerRef, attempt: u32, exit: &Exit) -> Option<PathBuf> {
    let pod = containers.sandboxes.with(&at.uid, |sandbox| sandbox.pod.clone());
    let pod = pod.filter(|pod| pod.metadata.deletion_timestamp.is_none())?;
    let record = serde_json::to_vec(&SavedExit::new(at, attempt, exit)).expect("an exit is serializable");
    let path = containers.layout.logs(&pod, &at.container)?.exit(attempt);
    let write = move || {
        path.parent().map(std::fs::create_dir_all).transpose()?;
        std::fs::write(&path, record).map(|()| path)
    };
    let turn = WRITES.wait(pod.metadata.namespace.as_deref().unwrap_or_default()).await;
    let written = dhow_tasks::spawn_blocking(write).await.ok()?;
    drop(turn);
    let path = written.inspect_err(|err| tracing::debug!(%err, "saving a container's exit failed")).ok()?;
    if exit.code == 0 && init_containers(&pod).last() == Some(&*at.container) && !volumes::in_memory(&pod) {
        containers.last_known.put_initialized(&at.uid);
    }
    let policy = pod.spec.as_ref()?.restart_policy.as_deref();
    let is_scheduled = pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(dhow_api::site::SCHEDULE));
    let is_finished = is_scheduled || policy == Some("Never") || policy == Some("OnFailure") && exit.code == 0;
    // Elsewhere the status records it at once, and three syncs for each Pod would slow down Jobs.
    (is_finished && (containers.last_known.is_disconnected() || containers.last_known.is_edge())).then_some(path)
}

/// Makes a saved exit survive a power cut.
pub(crate) async fn sync(path: PathBuf) {
    // The file, its directory, and the parent of that directory, which may be new.
    let sync = move || path.ancestors().take(3).try_for_each(|path| std::fs::File::open(path)?.sync_all());
    if let Ok(Err(err)) = dhow_tasks::spawn_blocking(sync).await {
        tracing::debug!(%err, "syncing a container's exit failed");
    }
}

/// Forgets that a Pod was initialized if the container that starts is one of its init containers.
pub(crate) fn note_start(last_known: &LastKnown, at: &ContainerRef, pod: &Pod) {
    if init_containers(pod).any(|name| name == &*at.container) {
        last_known.reinitialize(&at.uid);
    }
}

/// Returns the names of the init containers that are not sidecars.
fn init_containers(pod: &Pod) -> impl Iterator<Item = &str> {
    let all = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    all.filter(|init| init.restart_policy.as_deref() != Some("Always")).map(|init| init.name.as_str())
}

/// The saved exits of each Pod. Blocks.
pub(crate) fn load(layout: &Layout) -> BTreeMap<Uid, Vec<SavedExit>> {
    let mut exits: BTreeMap<Uid, Vec<SavedExit>> = BTreeMap::new();
    for path in layout.exits() {
        let Ok(exit) = serde_json::from_slice::<SavedExit>(&std::fs::read(&path).unwrap_or_default()) else {
            tracing::warn!(path = %path.display(), "the record of an exit is damaged; its container may run again");
            continue;
        };
        exits.entry(exit.uid.clone()).or_default().push(exit);
    }
    exits
}
