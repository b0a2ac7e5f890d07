//! Finds the volumes that a backup includes, and reads them from their nodes.

use crate::admission::Admission;
use crate::backup::file::{DamagedFiles, Pieces, Skip, VolumeName};
use crate::streams::Streams;
use crate::streams::transfer::{self, Received};
use dhow_api::kinds::{Kind, Kinds};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_controllers::VolumeData;
use dhow_gate::write::{self as plan, Name};
use dhow_replication::transfer::{Outcome, Source};
use dhow_state::{Key, Object};
use dhow_types::Time;
use futures_util::{StreamExt as _, TryStreamExt as _};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Questions to nodes that are open at a time.
pub(super) const CHECKS_MAX: usize = 16;
/// Volumes that one message names.
const LISTED_MAX: usize = 10;
/// The time in which an agent of 0.6 or earlier copies a volume first, enough for 1 TB at 50 MB/s. Then it is skipped.
const FIRST_PIECE_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// The same for each further piece, so that a disk that hangs does not stop all backups.
const PIECE_TIMEOUT: Duration = Duration::from_secs(600);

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
    unavailable: Vec<(VolumeName, Skip)>,
    /// The volumes of claims whose data is not on the nodes' disks.
    external: Vec<String>,
}

struct Available {
    name: VolumeName,
    node: String,
    source: Source,
}

impl Found {
    /// The volumes that still exist and cannot be read now.
    pub(super) fn unavailable(&self) -> Vec<(VolumeName, Skip)> {
        self.unavailable.iter().filter(|(_, why)| *why != Skip::Deleted).cloned().collect()
    }

    /// Counts these volumes as unavailable. A node reports damaged files itself, but not lost commits.
    pub(super) fn withhold(&mut self, damaged: &BTreeMap<String, Time>) {
        let withheld = self.available.extract_if(.., |volume| damaged.contains_key(&volume.name.volume));
        self.unavailable.extend(withheld.map(|volume| (volume.name, Skip::CommitsWithheld)));
    }

    /// Describes the volumes that no backup includes.
    pub(super) fn warning(&self) -> Option<String> {
        describe_external(&self.external)
    }
}

pub(super) fn describe_external(claims: &[String]) -> Option<String> {
    (!claims.is_empty()).then(|| format!("only local and replicated volumes can be included, not {}", listed(claims)))
}

/// Describes the volumes that cannot be read.
pub(super) fn describe_unavailable(volumes: &[(VolumeName, Skip)]) -> String {
    describe_failures(&Vec::from_iter(volumes.iter().map(|(name, why)| format!("{name}: {why}"))))
}

pub(super) fn describe_failures(failures: &[String]) -> String {
    format!("{} of the volumes cannot be read: {}", failures.len(), listed(failures))
}

pub(super) fn listed(volumes: &[String]) -> String {
    let more = if volumes.len() > LISTED_MAX { &format!("; and {} more", volumes.len() - LISTED_MAX) } else { "" };
    format!("{}{more}", volumes[..volumes.len().min(LISTED_MAX)].join("; "))
}

impl VolumeAccess {
    /// Finds the volumes that have data. Call it before the state is read: it may annotate them.
    pub(super) async fn find(&self) -> Found {
        let all: Vec<_> = self.streams.store.replica.state().list(&volume_kind().resource(), None).cloned().collect();
        let mut found = Found::default();
        let mut checks = Vec::new();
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
                Err((name, why)) => {
                    let why = self.explain(&name.volume, why).await;
                    found.unavailable.push((name, why));
                }
            }
        }
        found
    }

    /// Returns the archive of one volume, or `None` if it was deleted or never used.
    pub(super) async fn find_one(&self, volume: &str) -> Result<Option<(VolumeName, Pieces)>, String> {
        let Some(volume) = self.existing(volume) else { return Ok(None) };
        let Some(data) = VolumeData::of(&volume) else { return Ok(None) };
        let found = self.check(self.name_of(&volume), data).await.map_err(|(name, why)| format!("{name}: {why}"))?;
        Ok(found.map(|volume| (volume.name.clone(), self.clone().archive(volume))))
    }

    /// Leaves out the volumes whose primary is not connected.
    pub(super) fn online<'a>(&self, volumes: impl Iterator<Item = &'a String>) -> BTreeSet<String> {
        let nodes = BTreeSet::from_iter(self.streams.nodes.names());
        let primary = |volume: &str| VolumeData::of(&self.existing(volume)?)?.holders.into_iter().next();
        volumes.filter(|volume| primary(volume).is_none_or(|node| nodes.contains(&node))).cloned().collect()
    }

    fn existing(&self, volume: &str) -> Option<Arc<Object>> {
        let key = plan::key_of(volume_kind(), Name { namespace: "", name: volume });
        let volume = self.streams.store.replica.state().get(&key).cloned();
        volume.filter(|volume| !self.is_deleted(volume))
    }

    /// Returns `None` for a volume that has never been used.
    async fn check(&self, name: VolumeName, data: VolumeData) -> Result<Option<Available>, (VolumeName, String)> {
        let failed = |why: String| (name.clone(), why);
        let node = data.node().map_err(failed)?.to_owned();
        let Source { place, is_unused } = data.source;
        match (
            transfer::has(&self.streams, &node, place.clone()).await.map_err(|error| failed(error.into()))?,
            is_unused,
        ) {
            (false, true) if self.is_withheld(&name) => {
                return Err(failed(format!(
                    "a Pod that node {node} has kept since a restore has its data; see `dhow status`"
                )));
            }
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

    /// Whether a Pod with the volume's claim is withheld, so that the data is still in the claim's former directory.
    fn is_withheld(&self, name: &VolumeName) -> bool {
        let pods: Vec<_> = self.streams.store.replica.state().list("pods", Some(&name.namespace)).cloned().collect();
        let has_claim = |pod: &&Arc<Object>| {
            let volumes = pod.part("spec.volumes");
            volumes.as_array().into_iter().flatten().any(|it| it["persistentVolumeClaim"]["claimName"] == *name.claim)
        };
        pods.iter().filter(has_claim).any(|pod| meta::condition(&pod.tree(), dhow_fleet::restore::WITHHELD).is_some())
    }

    /// Returns the archives of the volumes, to be read on a blocking thread. Each is taken when its turn comes.
    pub(super) fn archives(&self, found: Found) -> Vec<(VolumeName, Pieces)> {
        let failed = |(name, why)| (name, Box::new(std::iter::once(Err(why))) as Pieces);
        let archive = |volume: Available| (volume.name.clone(), self.clone().archive(volume));
        found.unavailable.into_iter().map(failed).chain(found.available.into_iter().map(archive)).collect()
    }

    fn archive(self, Available { name, node, source }: Available) -> Pieces {
        let streams = self.streams.clone();
        let runtime = tokio::runtime::Handle::current();
        let stalled = format!("node {node} has stopped sending; check its disk");
        let mut timeout = FIRST_PIECE_TIMEOUT;
        let export = async move { transfer::export(&streams, &node, source).await };
        let mut pieces = Box::pin(futures_util::stream::once(export).try_flatten());
        Box::new(std::iter::from_fn(move || {
            let next = async {
                let next = tokio::time::timeout(std::mem::replace(&mut timeout, PIECE_TIMEOUT), pieces.next()).await;
                match next.unwrap_or_else(|_| Some(Err(stalled.clone()))) {
                    Some(Err(why)) => Some(Err(self.explain(&name.volume, why).await)),
                    Some(Ok(Received::Piece(piece))) => Some(Ok(piece)),
                    Some(Ok(Received::End(Outcome::Damaged(paths)))) => {
                        Some(Err(Skip::Damaged(DamagedFiles::new(paths))))
                    }
                    Some(Ok(Received::End(_))) | None => None,
                }
            };
            let next = runtime.block_on(self.streams.store.stop.or(next));
            next.unwrap_or_else(|| Some(Err(Skip::Failed("the control node is stopping".to_owned()))))
        }))
    }

    /// Returns the reason to record for a volume that has failed with `why`.
    async fn explain(&self, volume: &str, why: String) -> Skip {
        // Its node may have learned of a deletion before this member.
        let _stale = self.streams.store.barrier().await;
        if self.existing(volume).is_none() { Skip::Deleted } else { Skip::Failed(why) }
    }

    /// Whether a volume only waits for its removal.
    fn is_deleted(&self, volume: &Object) -> bool {
        let goes_with_claim = volume.part("spec.persistentVolumeReclaimPolicy") == "Delete"
            && volume.part("spec.claimRef.uid").is_string();
        (volume.index.deleting || goes_with_claim) && self.name_of(volume).claim.is_empty()
    }

    /// The names of the PersistentVolumes that are known to have data on the nodes' disks.
    pub(super) fn with_data(&self) -> BTreeSet<String> {
        let mut all: Vec<_> =
            self.streams.store.replica.state().list(&volume_kind().resource(), None).cloned().collect();
        all.retain(|it| VolumeData::of(it).is_some_and(|data| !data.source.is_unused) && !self.is_deleted(it));
        all.iter().map(|volume| volume.key.name.to_string()).collect()
    }

    /// The PersistentVolumes whose claims report damage, for this reason or for any, each with the time since when.
    pub(super) fn damaged(&self, reason: Option<&str>) -> BTreeMap<String, Time> {
        let claims: Vec<_> = self.streams.store.replica.state().list("persistentvolumeclaims", None).cloned().collect();
        let entry = |claim: &Arc<Object>| {
            let conditions = claim.part("status.conditions");
            let is_damage = |it: &&Tree| it["type"] == dhow_health::damage::CONDITION && it["status"] == "True";
            let has_reason = |it: &&Tree| reason.is_none_or(|reason| meta::text(it, "reason") == reason);
            let since =
                meta::time(conditions.as_array()?.iter().find(is_damage).filter(has_reason)?, "lastTransitionTime");
            Some((claim.part("spec.volumeName").as_str()?.to_owned(), since.unwrap_or_default()))
        };
        claims.iter().filter_map(entry).collect()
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
        change: impl Fn(&mut Tree, Time) -> Result<(), String> + Sync,
    ) -> Result<(), ApiError> {
        let kind = volume_kind();
        let name = Name { namespace: "", name: volume };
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
