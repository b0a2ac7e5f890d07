//! Names the claims whose data a backup without volumes omits.

use crate::backup::volumes::{describe_external, listed, volume_kind};
use dhow_api::meta;
use dhow_controllers::VolumeData;
use dhow_state::{Object, State};
use dhow_types::ColdSort as _;
use std::sync::Arc;

/// Returns the warnings for a backup of this state without volumes.
pub(super) fn in_state(state: &State) -> Vec<String> {
    among(state.list(&volume_kind().resource(), None))
}

/// The same for the objects of a backup.
pub(super) fn among<'a>(objects: impl Iterator<Item = &'a Arc<Object>>) -> Vec<String> {
    let resource = volume_kind().resource();
    let mut own = Vec::new();
    let mut external = Vec::new();
    for volume in objects.filter(|it| *it.key.resource == *resource && it.part("status.phase") == "Bound") {
        let claim = volume.part("spec.claimRef");
        let names = if VolumeData::of(volume).is_some() { &mut own } else { &mut external };
        names.push(format!("claim {}/{}", meta::text(&claim, "namespace"), meta::text(&claim, "name")));
    }
    own.cold_sort();
    let advice = "to include it, run `dhow backup FILE --volumes` while the cluster runs";
    let own = (!own.is_empty()).then(|| format!("the backup omits the data of {}; {advice}", listed(&own)));
    own.into_iter().chain(describe_external(&external)).collect()
}
