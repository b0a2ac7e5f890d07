//! Firmware that is a single program. Each version is a file, and the service runs the link `current`.

use dhow_node::FirmwareSteps;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

/// A directory with the link `current`, and with the programs under the names of their versions.
pub struct Slots(pub PathBuf);

impl FirmwareSteps for Slots {
    fn install(&self, version: &str, artifact: &Path) -> io::Result<()> {
        let running = fs::read_link(self.0.join("current"))?;
        for entry in fs::read_dir(&self.0)? {
            let name = entry?.file_name();
            if name != "current" && Some(&*name) != running.file_name() {
                fs::remove_file(self.0.join(name))?;
            }
        }
        let program = self.0.join(version);
        fs::copy(artifact, &program)?;
        fs::set_permissions(&program, Permissions::from_mode(0o755))?;
        File::open(&program)?.sync_all()?;
        self.select(version)
    }

    fn revert(&self, version: &str) -> io::Result<()> {
        self.select(version)
    }
}

impl Slots {
    /// Replaces the link atomically, so that a power cut leaves the old one or the new one.
    fn select(&self, version: &str) -> io::Result<()> {
        fs::metadata(self.0.join(version))?;
        let link = self.0.join("next");
        if link.is_symlink() {
            fs::remove_file(&link)?;
        }
        symlink(version, &link)?;
        fs::rename(&link, self.0.join("current"))?;
        File::open(&self.0)?.sync_all()
    }
}
