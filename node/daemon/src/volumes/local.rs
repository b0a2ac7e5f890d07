//! Creates the directories of local volumes and reports that, so that a directory that goes missing is not replaced by an
//! empty one.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use dhow_agent::volumes::{VolumeContent, VolumePlan};
use dhow_types::Chain;
use serde_json::json;

use super::identity::{self, Identity};
use super::{DiskError, open_to_all};
use crate::volumes::mounter::Mounter;

pub(crate) const PATH: &str = "/dhow/v1/volumes";

/// Creates a volume's directory durably: after its report, a power cut must not make it look lost.
pub(crate) fn create(dir: &Path) -> Result<(), DiskError> {
    fs::create_dir_all(dir).map_err(DiskError::Io)?;
    open_to_all(dir)?;
    dir.ancestors().skip(1).take(2).try_for_each(dhow_files::sync_directory).map_err(DiskError::Io)
}

/// Makes sure that `dir` is the volume's own directory. Creates it for the first Pod.
pub(super) fn open(dir: &Path, volume: &str, was_created: bool) -> Result<(), DiskError> {
    if !was_created {
        if !dir.try_exists().map_err(DiskError::Io)? {
            create(dir)?;
        }
        identity::forget(dir).map_err(DiskError::Io)?;
    }
    match identity::check(dir).map_err(DiskError::Io)? {
        Identity::Own => Ok(()),
        Identity::Missing => Err(DiskError::Lost(volume.to_owned())),
        Identity::Other => Err(DiskError::Replaced(volume.to_owned(), identity::file_of(dir))),
    }
}

/// The names of the local and shared PersistentVolumes, by their names in the Pod.
pub(super) fn volumes(plans: &[VolumePlan]) -> BTreeMap<String, String> {
    let names = |plan: &VolumePlan| match &plan.content {
        VolumeContent::Local { volume, .. } => Some((plan.name.clone(), volume.clone())),
        VolumeContent::Shared(volume) => Some((plan.name.clone(), volume.name.clone())),
        _ => None,
    };
    plans.iter().filter_map(names).collect()
}

/// The enforced sizes of local volumes, by their names in the Pod.
pub(super) fn size_limits(plans: &[VolumePlan]) -> BTreeMap<String, u64> {
    let limit = |plan: &VolumePlan| match plan.content {
        VolumeContent::Local { size_limit, .. } => Some((plan.name.clone(), size_limit?)),
        _ => None,
    };
    plans.iter().filter_map(limit).collect()
}

/// The names of the local and shared PersistentVolumes whose creation has not been reported.
pub(super) fn unreported(plans: &[VolumePlan]) -> Vec<String> {
    let name = |plan: &VolumePlan| match &plan.content {
        VolumeContent::Local { volume, was_created: false, .. } => Some(volume.clone()),
        VolumeContent::Shared(volume) if !volume.was_created => Some(volume.name.clone()),
        _ => None,
    };
    plans.iter().filter_map(name).collect()
}

/// Reports that a volume's directory exists. A node that is offline does so at a later mount.
pub(super) async fn report_created(mounter: &Mounter, volume: &str) -> Result<(), String> {
    if mounter.objects.is_offline() {
        return Ok(());
    }
    match mounter.client.create(PATH, &json!({"name": volume})).await {
        Ok(_) => Ok(()),
        // A control node of an earlier release, or a webhook that forbids the annotation.
        Err(err) if err.is(400) || err.is(403) => {
            let why = format!("{}; its loss would go unnoticed", Chain(&err));
            mounter.duties.note_loss(&format!("recording the creation of volume {volume}"), why);
            Ok(())
        }
        Err(err) => Err(format!("recording the creation of volume \"{volume}\": {}", Chain(&err))),
    }
}
