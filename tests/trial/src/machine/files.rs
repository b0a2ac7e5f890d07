//! Changes and damage to the files of a machine.

use anyhow::{Context as _, ensure};
use dhow_testing::output;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::Machine;
use crate::event::DatabaseFile;
use crate::plan::Random;

impl Machine {
    /// Returns the path of the data directory for other namespaces.
    pub(crate) fn data(&self) -> PathBuf {
        self.disk.path().join(self.data_name())
    }

    /// Returns the words of a command that give another one this machine's disk, and the data directory's path there.
    pub(crate) fn with_disk(&self) -> ([String; 4], PathBuf) {
        (self.disk.wrapper(), self.disk.mount_point().join(self.data_name()))
    }

    /// Removes a directory below the data directory, or with an empty name all of it.
    pub(crate) fn remove(&self, name: &str) -> anyhow::Result<()> {
        let path = self.data().join(name);
        if path.exists() { fs::remove_dir_all(path).with_context(|| format!("removing `{name}`")) } else { Ok(()) }
    }

    /// Flips the bit that `number` selects in the files below a path, and describes it.
    pub(crate) fn flip(&self, path: &str, number: u64) -> anyhow::Result<String> {
        let (mut files, mut random) = (Vec::new(), Random(number));
        list_files(&self.data().join(path), &mut files);
        ensure!(!files.is_empty(), "{} has no data below `{path}`", self.host);
        files.sort_unstable();
        let (name, size) = &files[random.below(files.len())];
        let (file, offset, mut byte) =
            (File::options().read(true).write(true).open(name)?, random.below(*size) as u64, [0]);
        file.read_exact_at(&mut byte, offset)?;
        file.write_all_at(&[byte[0] ^ (1 << random.below(8))], offset)?;
        file.sync_all()?;
        Ok(format!("{}: byte {offset} of {}", self.host, name.strip_prefix(self.data())?.display()))
    }

    /// Creates an empty file below the data directory. This change and its removal survive a power cut.
    pub(crate) fn create_file(&self, path: &Path) -> anyhow::Result<()> {
        self.change_file(path, |path| fs::write(path, ""))
    }

    pub(crate) fn remove_file(&self, path: &Path) -> anyhow::Result<()> {
        self.change_file(path, |path| if path.exists() { fs::remove_file(path) } else { Ok(()) })
    }

    fn change_file(&self, path: &Path, change: impl FnOnce(&Path) -> std::io::Result<()>) -> anyhow::Result<()> {
        let (_mounted, file) = (self.state.lock(), self.data().join(path));
        let changed = change(&file).and_then(|()| File::open(file.with_file_name(""))?.sync_all());
        changed.with_context(|| format!("changing `{}` on {}", path.display(), self.host))
    }

    pub(crate) fn empty(&self, path: &str) -> anyhow::Result<()> {
        let emptied =
            File::options().write(true).truncate(true).open(self.data().join(path)).and_then(|it| it.sync_all());
        emptied.with_context(|| format!("emptying `{path}` on {}", self.host))
    }

    pub(crate) fn disk_bytes(&self) -> anyhow::Result<u64> {
        Ok(self.disk.space().map(|space| space.capacity - space.available)?)
    }

    /// Leaves an empty directory in place of the volumes' disk, until [`Self::mount_volumes`].
    pub(crate) fn unmount_volumes(&self) -> anyhow::Result<()> {
        Ok(self.volume_disk()?.unmount()?)
    }

    pub(crate) fn mount_volumes(&self) -> anyhow::Result<()> {
        let disk = self.volume_disk()?;
        for entry in fs::read_dir(disk.mount_point())? {
            let path = entry?.path();
            if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }?;
        }
        Ok(disk.mount()?)
    }

    pub(crate) fn wipe_volumes(&self) -> anyhow::Result<()> {
        let disk = self.volume_disk()?;
        Ok(disk.unmount().and_then(|()| disk.format()).and_then(|()| disk.mount())?)
    }

    /// Copies the volumes at one moment, as a hypervisor's snapshot does.
    pub(crate) fn save_volumes(&self) -> anyhow::Result<()> {
        self.signal(libc::SIGSTOP);
        let saved = self.tar(&["--create", "--sparse", "."]).context("saving the volumes");
        self.signal(libc::SIGCONT);
        saved
    }

    pub(crate) fn restore_volumes(&self) -> anyhow::Result<()> {
        self.wipe_volumes()?;
        self.tar(&["--extract"]).context("restoring the volumes")
    }

    fn tar(&self, args: &[&str]) -> anyhow::Result<()> {
        let mut tar = self.namespace.command("tar");
        tar.args(["--xattrs", "--file"]).arg(self.dir.join("volumes.tar"));
        Ok(output(tar.arg("--directory").arg(self.volume_disk()?.mount_point()).args(args), "").map(drop)?)
    }
}

/// Finds the only SQLite database in a volume, wherever the node keeps it.
pub(crate) fn find_database(volume: &Path) -> anyhow::Result<PathBuf> {
    let mut files = Vec::new();
    list_files(volume, &mut files);
    files.retain(|(path, _)| DatabaseFile::Database.matches(path));
    ensure!(files.len() == 1, "`{}` has {} databases", volume.display(), files.len());
    Ok(files.remove(0).0)
}

/// Returns the content of each file in a volume.
pub(crate) fn read_files(volume: &Path) -> anyhow::Result<Vec<Vec<u8>>> {
    let mut files = Vec::new();
    list_files(volume, &mut files);
    files.into_iter().map(|(path, _)| Ok(fs::read(path)?)).collect()
}

/// Collects the regular files that are not empty, with their sizes.
pub(super) fn list_files(path: &Path, files: &mut Vec<(PathBuf, usize)>) {
    let Ok(metadata) = fs::symlink_metadata(path) else { return };
    if metadata.is_dir() {
        fs::read_dir(path).into_iter().flatten().flatten().for_each(|entry| list_files(&entry.path(), files));
    } else if metadata.is_file() && metadata.len() > 0 {
        files.push((path.to_owned(), metadata.len() as usize));
    }
}
