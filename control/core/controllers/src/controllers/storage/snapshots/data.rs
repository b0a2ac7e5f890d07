//! Locates the data of a PersistentVolume on the nodes, for snapshots, clones and backups.

use crate::drivers::local;
use crate::views::{View, Volume, view};
use dhow_api::{Tree, meta};
use dhow_replication::transfer::{Place, Source};
use dhow_replication::{RECORD_ANNOTATION, Record};
use dhow_state::Object;
use dhow_types::{NodeName, Time};
use std::sync::Arc;

/// The annotation of a volume whose directory exists. An agent never creates an empty one for it.
const CREATED: &str = "dhow.dev/volume-created";

/// The data of a `local` or `replicated` volume.
#[derive(Clone, Debug)]
pub struct VolumeData {
    pub source: Source,
    /// The nodes that should have the directory or a replica, the primary first.
    pub holders: Vec<String>,
    /// The holders whose data counts as current.
    pub in_sync: Vec<String>,
    /// True if it is replicated or was ever moved.
    pub has_record: bool,
    /// The nodes whose records the search after a restore still waits for.
    pub awaited: Vec<String>,
    /// False while the primary's directory may be out of date.
    is_current: bool,
}

impl VolumeData {
    /// Returns `None` for a PersistentVolume whose data is not on the nodes' disks.
    pub fn of(object: &Arc<Object>) -> Option<Self> {
        let View::Volume(volume) = view(object) else { return None };
        Self::of_view(&volume)
    }

    pub(super) fn of_view(volume: &Volume) -> Option<Self> {
        let primary = volume.primary()?;
        let tree = volume.object.tree();
        let record = record(&tree);
        let is_created = meta::annotation(&tree, CREATED).is_some() || record.as_ref().is_some_and(|it| it.created);
        let place = Place::Volume(meta::text(&tree, "spec.csi.volumeHandle").to_owned());
        let others = volume.holders().filter(|node| *node != primary);
        Some(Self {
            source: Source { place, is_unused: !is_created },
            holders: std::iter::once(primary).chain(others).map(str::to_owned).collect(),
            in_sync: match &record {
                Some(record) => record.in_sync.iter().map(ToString::to_string).collect(),
                None => vec![primary.to_owned()],
            },
            has_record: record.is_some(),
            awaited: record
                .iter()
                .flat_map(|it| &it.restore)
                .flat_map(|it| &it.awaited)
                .map(ToString::to_string)
                .collect(),
            is_current: record.is_none_or(|record| record.leader().is_some() && record.restore.is_none()),
        })
    }

    /// Returns the node to read the data from.
    pub fn node(&self) -> Result<&str, String> {
        let primary = self.holders.first().filter(|_| self.is_current);
        primary.map(String::as_str).ok_or_else(|| format!("{} has no primary with current data", self.source.place))
    }

    /// Marks a PersistentVolume as having data, so that no node replaces a missing directory with an empty one.
    pub fn mark_created(volume: &mut Tree, now: Time) {
        if meta::annotation(volume, CREATED).is_none() {
            meta::set_annotation(volume, CREATED, &now.to_rfc3339());
        }
    }

    /// Lets a PersistentVolume go on with its surviving copies, under the rules of [`Record::without_lost`].
    pub fn drop_lost(volume: &mut Tree, lost: &[String], with_data: &[String]) -> Result<(), String> {
        let [lost, with_data] =
            [lost, with_data].map(|nodes| nodes.iter().map(|it| NodeName::new(it.as_str())).collect());
        let record = record(volume).ok_or("it has no record")?;
        let next = record.without_lost(&lost, &with_data).map_err(|refusal| refusal.to_string())?;
        meta::set_annotation(volume, RECORD_ANNOTATION, &next.to_json());
        Ok(())
    }

    /// Declares the directory on `node` to be the data of a PersistentVolume whose other nodes have none.
    pub fn reassign(volume: &mut Tree, node: &str, now: Time) -> Result<(), String> {
        Self::mark_created(volume, now);
        if let Some(record) = record(volume) {
            let forced = record.force(&NodeName::new(node)).map_err(|refusal| refusal.to_string())?;
            // A node that returns with a newer record than the backup's must keep its data.
            let restored_from = record.restore.map(|_| (record.generation, record.version)).or(record.restored_from);
            meta::set_annotation(
                volume,
                RECORD_ANNOTATION,
                &Record { created: true, restored_from, ..forced }.to_json(),
            );
        }
        if meta::text(volume, "spec.csi.driver") == local::DRIVER.name {
            meta::set(volume, "spec.nodeAffinity", local::affinity(node));
        }
        Ok(())
    }
}

fn record(volume: &Tree) -> Option<Record> {
    Record::parse(meta::annotation(volume, RECORD_ANNOTATION)?).ok()
}
