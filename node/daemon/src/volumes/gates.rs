//! Counts the Pods that use each claim's directory, and makes new ones wait while replication does not allow a mount.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dhow_agent::volumes::{VolumeContent, VolumePlan};
use parking_lot::Mutex;
use tokio::sync::watch;

/// The longest wait for a volume to move to this node. Then the Pod gets an event, and tries again with a back-off.
const MOUNT_WAIT: Duration = Duration::from_secs(10);

/// The state of one directory.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    pub(crate) users: usize,
    /// Permission to mount it, or the reason for a refusal. `None` unless the volume is replicated or being moved.
    pub(crate) access: Option<Result<(), String>>,
    /// The last volume that replication has opened. Holding it after its end keeps a Pod from opening the directory as a
    /// local volume.
    #[cfg(feature = "replication")]
    pub(crate) volume: Option<Arc<dhow_volume::Volume>>,
}

/// The gates of this node, by volume handle. One lives while a Pod or the volume's replication holds it.
#[derive(Default)]
pub(crate) struct Gates(Mutex<BTreeMap<String, Weak<watch::Sender<Gate>>>>);

/// One Pod's use of a directory, which keeps the volume on this node.
#[derive(Debug)]
pub(crate) struct Use(Arc<watch::Sender<Gate>>);

impl Drop for Use {
    fn drop(&mut self) {
        self.0.send_modify(|gate| gate.users -= 1);
    }
}

impl Gates {
    pub(crate) fn get(&self, handle: &str) -> Arc<watch::Sender<Gate>> {
        let mut all = self.0.lock();
        all.get(handle).and_then(Weak::upgrade).unwrap_or_else(|| {
            let gate = Arc::default();
            all.retain(|_, gate| gate.strong_count() > 0);
            all.insert(handle.to_owned(), Arc::downgrade(&gate));
            gate
        })
    }

    /// Waits until a Pod may use all of its claims.
    pub(crate) async fn enter(&self, plans: &[VolumePlan]) -> Result<Vec<Use>, String> {
        let mut uses = Vec::new();
        for VolumePlan { name, content } in plans {
            if let VolumeContent::Local { handle, is_replicated, .. } = content {
                let failed = |why| format!("MountVolume.SetUp failed for volume \"{name}\" : {why}");
                uses.push(enter(self.get(handle), *is_replicated).await.map_err(failed)?);
            }
        }
        Ok(uses)
    }
}

async fn enter(gate: Arc<watch::Sender<Gate>>, is_replicated: bool) -> Result<Use, String> {
    if is_replicated && !cfg!(feature = "replication") {
        return Err("this agent was built without replicated volumes; use a node with the full binary".to_owned());
    }
    let mut changes = gate.subscribe();
    let deadline = tokio::time::Instant::now() + MOUNT_WAIT;
    loop {
        let mut refusal = None;
        gate.send_if_modified(|gate| {
            refusal = match &gate.access {
                None => is_replicated.then(|| "this node has no copy of the volume yet".to_owned()),
                Some(access) => access.clone().err(),
            };
            gate.users += usize::from(refusal.is_none());
            refusal.is_none()
        });
        let Some(why) = refusal else { return Ok(Use(gate)) };
        if tokio::time::timeout_at(deadline, changes.changed()).await.is_err() {
            return Err(why);
        }
    }
}
