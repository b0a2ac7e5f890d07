//! Finds the volumes that a backup includes, and reads them from their nodes.

use crate::admission::Admission;
use crate::backup::file::{OnSkip, Pieces, VolumeName, Volumes};
use crate::streams::{Streams, transfer};
use dhow_api::kinds::{Kind, Kinds};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_controllers::VolumeData;
use dhow_gate::write::{self as plan, Name};
use dhow_replication::transfer::Source;
use dhow_state::{Key, Object};
use futures_util::{StreamExt as _, TryStreamExt as _};
use std::sync::Arc;

/// Questions to nodes that are open at a time.
pub(super) const CHECKS_MAX: usize = 16;
/// Volumes that one message names.
const LISTED_MAX: usize = 10;

/// The parts of the server that reach the volumes.
#[derive(Clone)]
pub(crate) struct VolumeAccess {
    pub(crate) streams: Arc<Streams>,
    pub(crate) admission: Arc<Admission>,
}

/// The volumes of one backup.
#[derive(Default)]
pub(super) struct Found {
    available: Vec<Available>,
    /// For each volume whose data cannot be read now, its name and the reason.
    unavailable: Vec<(VolumeName, String)>,
    /// The volumes of claims whose data is not on the nodes' disks.
    external: Vec<String>,
}

struct Available {
    name: VolumeName,
    node: String,
    source: Source,
}

impl Found {
    /// Describes each volume that cannot be read now.
    pub(super) fn unavailable(&self) -> Vec<String> {
        self.unavailable.iter().map(|(name, why)| format!("{name}: {why}")).collect()
    }

    /// Describes the volumes that no backup includes.
    pub(super) fn warning(&self) -> Option<String> {
        (!self.external.is_empty())
            .then(|| format!("only local and replicated volumes are included, not {}", listed(&self.external)))
    }
}

/// Describes the volumes that cannot be read.
pub(super) fn describe_unavailable(volumes: &[String]) -> String {
    format!("{} of the volumes cannot be read: {}", volumes.len(), listed(volumes))
}

fn listed(volumes: &[String]) -> String {
    let more = if volumes.len() > LISTED_MAX { "; and more" } else { "" };
    format!("{}{more}", volumes[..volumes.len().min(LISTED_MAX)].join("; "))
}

impl VolumeAccess {
    /// Finds the volumes that have data. Call it before the state is read: it may annotate them.
    pub(super) async fn find(&self) -> Found {
        let all: Vec<_> = self.streams.store.replica.state().list(&volume_kind().resource(), None).cloned().collect();
        let (mut found, mut checks) = (Found::default(), Vec::new());
        // A claim keeps a deleted volume in use.
        for volume in all.iter().filter(|volume| !volume.index.deleting || volume.part("status.phase") == "Bound") {
            let name = self.name_of(volume);
            match VolumeData::of(volume) {
                Some(data) => checks.push(self.check(name, data)),
                None if !name.claim.is_empty() => found.external.push(name.to_string()),
                None => {}
            }
        }
        for checked in futures_util::stream::iter(checks).buffered(CHECKS_MAX).collect::<Vec<_>>().await {
            match checked {
                Ok(available) => found.available.extend(available),
                Err(why) => found.unavailable.push(why),
            }
        }
        found
    }

    /// Returns `None` for a volume that has never been used.
    async fn check(&self, name: VolumeName, data: VolumeData) -> Result<Option<Available>, (VolumeName, String)> {
        let failed = |why: String| (name.clone(), why);
        let (node, Source { place, is_unused }) = (data.node().map_err(failed)?.to_owned(), data.source);
        match (transfer::has(&self.streams, &node, place.clone()).await.map_err(failed)?, is_unused) {
            (false, true) => return Ok(None),
            (false, false) => return Err(failed(format!("its data is missing on node {node}"))),
            (true, false) => {}
            // Without the mark, a restored cluster would start its Pod on an empty directory.
            (true, true) => {
                let marked = self.update(&name.volume, |volume, now| {
                    VolumeData::mark_created(volume, now);
                    Ok(())
                });
                marked.await.map_err(|error| failed(error.message))?;
            }
        }
        Ok(Some(Available { name, node, source: Source { place, is_unused: false } }))
    }

    /// Returns the archives of the volumes, to be read on a blocking thread. Each is taken when its turn comes.
    pub(super) fn archives(&self, found: Found, on_skip: Option<OnSkip>) -> Volumes {
        let (streams, runtime) = (self.streams.clone(), tokio::runtime::Handle::current());
        let archive = |Available { name, node, source }| {
            let (streams, runtime, stop) = (streams.clone(), runtime.clone(), streams.store.stop.clone());
            let export = async move { transfer::export(&streams, &node, source).await };
            let mut pieces = Box::pin(futures_util::stream::once(export).try_flatten());
            let pieces = std::iter::from_fn(move || {
                let next = runtime.block_on(stop.or(pieces.next()));
                next.unwrap_or_else(|| Some(Err("the control node is stopping".to_owned())))
            });
            (name, Box::new(pieces) as Pieces)
        };
        let failed = |(name, why)| (name, Box::new(std::iter::once(Err(why))) as Pieces);
        let archives = found.unavailable.into_iter().map(failed).chain(found.available.into_iter().map(archive));
        Volumes { archives: archives.collect(), on_skip }
    }

    /// Names a released volume without its former claim: a new claim may have the same name.
    fn name_of(&self, volume: &Object) -> VolumeName {
        let reference = volume.part("spec.claimRef");
        let [namespace, claim, uid] = ["namespace", "name", "uid"].map(|field| meta::text(&reference, field));
        let key = Key::new("persistentvolumeclaims", namespace, claim);
        let is_bound = self.streams.store.replica.state().get(&key).is_some_and(|claim| claim.index.uid == uid);
        let (namespace, claim) = if is_bound { (namespace, claim) } else { ("", "") };
        VolumeName { volume: volume.key.name.to_string(), namespace: namespace.to_owned(), claim: claim.to_owned() }
    }

    /// Changes a PersistentVolume as the cluster itself.
    pub(super) async fn update(
        &self,
        volume: &str,
        change: impl Fn(&mut Tree, dhow_types::Time) -> Result<(), String> + Sync,
    ) -> Result<(), ApiError> {
        let (kind, name) = (volume_kind(), Name { namespace: "", name: volume });
        let written = self.admission.write(kind, false, |ctx| {
            let stored = ctx.view.get(&plan::key_of(kind, name));
            let mut tree = stored.ok_or_else(|| ApiError::not_found(&kind.resource(), volume))?.tree();
            change(&mut tree, ctx.now).map_err(ApiError::bad_request)?;
            plan::update(&ctx.unasked(), kind, name, tree)
        });
        written.await.map(drop)
    }
}

pub(super) fn volume_kind() -> &'static Kind {
    Kinds::built_in().by_kind("v1", "PersistentVolume").expect("the kind is built in")
}
