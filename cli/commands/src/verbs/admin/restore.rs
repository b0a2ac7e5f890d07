//! `dhow restore`: restores a control node's data directory from a backup, or its volumes to a running cluster.

use super::backup_place::{self, Object};
use super::restore_copies::{Found, Search};
use super::restore_folder::{Folder, Source, pass_over};
use super::restore_volumes;
use crate::kube::Global;
use crate::{output, paths};
use anyhow::{Context as _, bail};
use dhow_cli_core::members;
use dhow_server::{Origin, Restored, ServerError, Staged, VolumeCopy, VolumeIndex};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use tokio::task::block_in_place;

/// Advice about the control nodes of the replaced cluster.
pub(super) const OLD_MEMBERS: &str = "disable the services of the old control nodes and delete their data directories, then add them with `dhow member add`";

/// From what, and into what.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// A directory or `https://HOST/BUCKET[/PREFIX]`, to use its newest complete backup and have the restored control
    /// node restore the volumes too; or one backup, as a file or `https://HOST/BUCKET[/PREFIX]/NAME`
    #[arg(value_name = "BACKUP")]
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
    let state_dir = crate::verbs::serve::server::state_dir(&data_dir);
    let key_file = encryption_key_file.as_deref();
    let restored = match Folder::open(&file, key_file).await? {
        Some(folder) => restore_newest(folder, &state_dir, key_file).await?,
        None => restore_one(&file, &state_dir, key_file).await?,
    };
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
    let damage = restored.damage.join("; ");
    anyhow::ensure!(damage.is_empty(), "`{dir}` can be started, but lacks these parts of the backup: {damage}");
    Ok(())
}

/// Restores the objects and images of a backup, and leaves its volumes to `--volumes`.
async fn restore_one(file: &Path, state_dir: &Path, key_file: Option<&Path>) -> anyhow::Result<Restored> {
    let (input, size) = backup_place::open(file).await?;
    let restored = block_in_place(|| dhow_server::restore_from(input, file, state_dir, key_file))?;
    announce(&restored, file, size);
    for name in &restored.skipped_volumes {
        output::note(format!("warning: the backup lacks {name}, which could not be read when it was made"));
    }
    for (name, files) in &restored.damaged_volumes {
        output::note(format!("warning: the backup of {name} has {files}"));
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
    Ok(restored)
}

/// Restores the newest backup without damage, and tells its control node where each volume's best copy is.
async fn restore_newest(mut folder: Folder, state_dir: &Path, key_file: Option<&Path>) -> anyhow::Result<Restored> {
    let (backup, size, staged, index) = loop {
        let backup = folder.next_newest()?;
        let (input, size) = backup_place::open(&backup.place).await?;
        let (staged, index) = block_in_place(|| stage(input, &backup, state_dir, key_file))?;
        match staged {
            Ok(staged) if staged.damage().is_empty() => break (backup, size, staged, index?),
            Ok(staged) => pass_over(&backup.place, staged.damage().join("; ")),
            Err(error) => pass_over(&backup.place, dhow_server::damage_in(&error).ok_or(error)?),
        }
    };
    let sources = folder.choose(&backup).await?;
    let mut search = Search::new(staged.volumes_with_data());
    search.add(&backup.place, &index);
    search.read(&sources).await.context("looking for the volumes that it lacks")?;
    let (found, missing) = search.finish();
    let mut copies = Vec::new();
    for Found { name, place, located } in found {
        if located.time != backup.time {
            output::note(format!("{name}: its copy is from {}", located.time.to_rfc3339()));
        }
        let origin = match Object::at(&place)? {
            Some(Object { bucket, key }) => Origin::Object { folder: bucket.url().to_owned(), key },
            None => Origin::File(place),
        };
        copies.push(VolumeCopy { volume: name.volume, origin, located });
    }
    let count = copies.len();
    let is_in_s3 = copies.iter().any(|copy| matches!(copy.origin, Origin::Object { .. }));
    let restored = block_in_place(|| staged.commit(copies))?;
    announce(&restored, &backup.place, size);
    for name in missing {
        output::note(format!("warning: no backup has {name}, so its Pods wait unless its node still has the data"));
    }
    if count > 0 {
        let needs = if is_in_s3 { ", so it needs the AWS_* variables too" } else { "" };
        output::line(format!(
            "volumes: {count}; the control node restores each when its node returns without it or is replaced{needs}"
        ));
    }
    Ok(restored)
}

fn announce(restored: &Restored, backup: &Path, size: u64) {
    let what =
        format!("{} objects of revision {} and {} images", restored.objects, restored.snapshot.0, restored.images);
    output::line(format!("restored: {what} from {}, {}", backup.display(), members::bytes(size)));
}

/// Stages a backup and locates its volumes, in one download. Blocks.
fn stage(
    input: impl Read,
    backup: &Source,
    state_dir: &Path,
    key_file: Option<&Path>,
) -> io::Result<(Result<Staged, ServerError>, io::Result<VolumeIndex>)> {
    let (reader, writer) = io::pipe()?;
    std::thread::scope(|scope| {
        let indexer = scope.spawn(|| {
            let mut reader = BufReader::new(reader);
            let index = VolumeIndex::read(&mut reader, backup.time);
            io::copy(&mut reader, &mut io::sink()).and(index)
        });
        let staged = Staged::read(&mut Tee(input, BufWriter::new(writer)), &backup.place, state_dir, key_file);
        Ok((staged, indexer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))))
    })
}

/// Writes what is read from it.
struct Tee<R, W>(R, W);

impl<R: Read, W: Write> Read for Tee<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(buffer)?;
        self.1.write_all(&buffer[..read]).map(|()| read)
    }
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
