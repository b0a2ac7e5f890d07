//! Replaces the data in a Pod's claim with a backup, or with the data of a surviving control node.
//!
//! The old data is moved only when the new is complete, and is never deleted. An interrupted restore can be repeated.

use crate::output;
use crate::verbs::admin::backup_place;
use crate::verbs::serve::server::state_dir;
use anyhow::Context as _;
use dhow_files::Access;
use dhow_server::{Config, Restored, StoppedNode};
use std::fs;
use std::io::{self, BufReader, Seek as _};
use std::path::Path;
use tokio::task::block_in_place;

/// The file with the number of the restore that created a state directory.
const NUMBER_FILE: &str = "restore-number";

/// Returns 0 for a directory that no restore has created.
pub(super) fn number_of(state_dir: &Path) -> u64 {
    fs::read_to_string(state_dir.join(NUMBER_FILE)).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

pub(super) async fn run(from: &Path, number: u64, data_dir: &Path, config: &Config) -> anyhow::Result<()> {
    let current = state_dir(data_dir);
    let new = data_dir.join("restored");
    fs::create_dir_all(data_dir).with_context(|| format!("creating `{}`", data_dir.display()))?;
    if number_of(&new) != number {
        let key_file = config.encryption_key_file.as_deref();
        let restored = unpack(from, data_dir, &new, key_file).await.context("restoring `restore.from`")?;
        // Nobody is there to accept a loss before it replaces the cluster.
        if !restored.damage.is_empty() {
            fs::remove_dir_all(&new)?;
            anyhow::bail!("`restore.from` is damaged, so nothing was replaced: {}", restored.damage.join("; "));
        }
        if let Err(error) = restored.check_ranges(config.service_cidr.as_deref(), config.cluster_cidr.as_deref()) {
            fs::remove_dir_all(&new)?;
            anyhow::bail!(
                "{error}. Nothing was replaced: clear `restore.from`, or restore into a new release with these IPv4 \
                 ranges as its `network` values"
            );
        }
        output::announce(format!("restored: {} objects of revision {}", restored.objects, restored.snapshot.0));
        restored.access.iter().for_each(output::note);
        if !restored.missing_images.is_empty() {
            // Automatic backups in the claim have no images, because the registry is beside them.
            if current.join("registry").is_dir() {
                link_all(&current.join("registry"), &new.join("registry")).context("keeping the claim's images")?;
            }
            let images = restored.missing_images.join(", ");
            output::note(format!(
                "these images are not in the backup; push them again unless this claim had them: {images}"
            ));
        }
        dhow_files::write(&new.join(NUMBER_FILE), number.to_string().as_bytes(), Access::Public)?;
    }
    if current.exists() {
        let aside = data_dir.join(format!("before-restore-{number}"));
        fs::create_dir_all(&aside)?;
        fs::rename(&current, state_dir(&aside)).with_context(|| format!("moving the data to `{}`", aside.display()))?;
        output::announce(format!("previous data: {}", aside.display()));
    }
    fs::rename(&new, &current)?;
    Ok(dhow_files::sync_directory(data_dir)?)
}

async fn unpack(from: &Path, data_dir: &Path, to: &Path, key_file: Option<&Path>) -> anyhow::Result<Restored> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    let input: backup_place::Input = if from.is_dir() {
        let mut file = tempfile::tempfile_in(data_dir)?;
        let survivor = block_in_place(|| StoppedNode::open(&state_dir(from), key_file))?;
        block_in_place(|| survivor.back_up(&mut file, true))?;
        file.rewind()?;
        Box::new(BufReader::new(file))
    } else {
        backup_place::open(from).await?.0
    };
    Ok(block_in_place(|| dhow_server::restore_from(input, from, to, key_file))?)
}

/// Adds hard links to the files that `to` lacks.
fn link_all(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            link_all(&entry.path(), &target)?;
        } else if !target.exists() {
            fs::hard_link(entry.path(), target)?;
        }
    }
    dhow_files::sync_directory(to)
}
