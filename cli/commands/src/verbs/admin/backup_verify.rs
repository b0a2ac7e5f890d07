//! `dhow backup verify`: makes the checks of a restore, without a cluster.

use super::backup_place;
use crate::output;
use anyhow::Context as _;
use dhow_cli_core::members;
use dhow_server::{Contents, VolumeList};
use std::path::Path;

/// Prints what a backup can restore, and returns its volumes.
pub(super) async fn run(place: &Path, key_file: Option<&Path>) -> anyhow::Result<VolumeList> {
    let (mut input, size) = backup_place::open(place).await?;
    let verified = tokio::task::block_in_place(|| dhow_server::verify(&mut input, key_file));
    let Contents { objects, revision, images, missing_images, volumes, omissions, .. } =
        verified.with_context(|| format!("verifying `{}`", place.display()))?;
    output::line(format!(
        "verified: {objects} objects of revision {}, {images} images and {} volumes in {}, {}",
        revision.0,
        volumes.restorable.len(),
        place.display(),
        members::bytes(size)
    ));
    if !missing_images.is_empty() {
        output::note(format!("these images are not in the backup: {}", missing_images.join(", ")));
    }
    omissions.iter().for_each(|text| output::note(format!("warning: {text}")));
    Ok(volumes)
}
