//! `dhow restore`: restores a control node's data directory from a backup, or its volumes to a running cluster.

use super::{backup_place, restore_volumes};
use crate::kube::Global;
use crate::{output, paths};
use anyhow::{Context as _, bail};
use dhow_cli_core::members;
use std::path::{Path, PathBuf};

/// Advice about the control nodes of the replaced cluster.
pub(super) const OLD_MEMBERS: &str = "disable the services of the old control nodes and delete their data directories, then add them with `dhow member add`";

/// From what, and into what.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// A backup written by `dhow backup` or by a control node: a file, or an S3 object as
    /// `https://HOST/BUCKET[/PREFIX]/NAME`
    file: PathBuf,
    /// The data directory to create; if it exists, it must be empty except for config.yaml, address.json and the `nodes` of `dhow up`
    #[arg(long, value_name = "DIR", required_unless_present = "volumes")]
    data_dir: Option<PathBuf>,
    /// The encryption key file, if the key is stored separately; the key stays in that file
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
    /// Restore the data of volumes to the running cluster. Data that a node still has is kept, unless you pass --replace
    #[arg(long, conflicts_with_all = ["data_dir", "encryption_key_file"])]
    volumes: bool,
    #[command(flatten)]
    options: restore_volumes::Args,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let Args { file, data_dir, encryption_key_file, options, .. } = args;
    let Some(data_dir) = data_dir else {
        return restore_volumes::run(&options, &file, global).await;
    };
    check_empty(&data_dir)?;
    let (input, size) = backup_place::open(&file).await?;
    let (state_dir, key_file) = (crate::verbs::serve::server::state_dir(&data_dir), encryption_key_file.as_deref());
    let restored = tokio::task::block_in_place(|| dhow_server::restore_from(input, &file, &state_dir, key_file))?;
    let what =
        format!("{} objects of revision {} and {} images", restored.objects, restored.snapshot.0, restored.images);
    output::line(format!("restored: {what} from {}, {}", file.display(), members::bytes(size)));
    if !restored.missing_images.is_empty() {
        output::note(format!(
            "these images are not in the backup: push them again, or copy `server/registry` from the old data \
             directory: {}",
            restored.missing_images.join(", ")
        ));
    }
    for (member, options) in &restored.options {
        let path = data_dir.join(format!("{}.{member}", paths::CONFIG));
        std::fs::write(&path, options).with_context(|| format!("writing `{}`", path.display()))?;
        output::note(format!(
            "the options of {member} are in `{}`: adapt its addresses, remove `join`, and rename it to {}",
            path.display(),
            paths::CONFIG
        ));
    }
    restored.access.iter().for_each(output::note);
    let dir = data_dir.display();
    let key = key_file.map(|file| format!(" --encryption-key-file {}", file.display())).unwrap_or_default();
    output::note(format!(
        "start it with `dhow up --data-dir {dir}{key}`, or as a control node without Pods with \
         `dhow server --data-dir {dir}{key}`; if it replaces the cluster, {OLD_MEMBERS}"
    ));
    for name in &restored.skipped_volumes {
        output::note(format!("warning: the backup lacks {name}, which could not be read when it was made"));
    }
    let is_automatic = file.file_name().and_then(|name| dhow_server::StoredBackup::parse(name.to_str()?)).is_some();
    let has_substitutes = is_automatic && !restored.skipped_volumes.is_empty();
    if restored.volumes > 0 || has_substitutes {
        let more = if has_substitutes { ", which also looks for the others beside it" } else { "" };
        output::note(format!(
            "the backup has {} volumes: when the nodes have joined, run `dhow restore {} --volumes`{more}",
            restored.volumes,
            file.display()
        ));
    }
    let damage = restored.damage.join("; ");
    anyhow::ensure!(damage.is_empty(), "`{dir}` can be started, but lacks these parts of the backup: {damage}");
    Ok(())
}

/// Refuses a directory with anything in it: an agent's part beside a restored one would belong to another cluster.
fn check_empty(data_dir: &Path) -> anyhow::Result<()> {
    // An attempt that was cut short is begun anew.
    let half = dhow_server::unfinished(&crate::verbs::serve::server::state_dir(data_dir));
    // A new ext4 file system has `lost+found`.
    let is_harmless = |entry: std::fs::DirEntry| {
        entry.path() == half
            || ["lost+found", "nodes", paths::CONFIG, crate::verbs::serve::server::address::FILE]
                .iter()
                .any(|name| entry.file_name() == *name)
    };
    match std::fs::read_dir(data_dir).map(|entries| entries.flatten().all(is_harmless)) {
        Ok(true) => Ok(()),
        Ok(false) => bail!("`{}` is not empty: specify a new directory, or move its contents", data_dir.display()),
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(err) => Err(err).with_context(|| format!("reading the directory `{}`", data_dir.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_or_a_new_directory_will_do() {
        let dir = tempfile::tempdir().unwrap();
        check_empty(dir.path()).unwrap();
        check_empty(&dir.path().join("new")).unwrap();
        std::fs::create_dir(dir.path().join("server.restoring")).unwrap();
        std::fs::create_dir(dir.path().join("lost+found")).unwrap();
        std::fs::create_dir(dir.path().join("nodes")).unwrap();
        std::fs::write(dir.path().join("config.yaml"), "").unwrap();
        check_empty(dir.path()).unwrap();
        std::fs::create_dir(dir.path().join("agent")).unwrap();
        let err = check_empty(dir.path()).unwrap_err().to_string();
        assert!(err.contains("is not empty"), "{err}");
        let file = dir.path().join("file");
        std::fs::write(&file, "").unwrap();
        assert!(check_empty(&file).is_err());
    }
}
