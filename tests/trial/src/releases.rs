//! The versions of Dhow in a run, and the other files that all machines can read.

use anyhow::{Context as _, ensure};
use std::fs;
use std::path::{Path, PathBuf};

use super::event::AgentVersion;
use crate::cargo;
use crate::signed_release::{Build, EXITS, HANGS, Signer};

/// The place of the shared directory on each machine.
pub(super) const SHARED: &str = "/run/trial";

/// In the environment of a version that loses its link. The trial cuts the link while such a process is old enough.
pub(super) const LATE_MARK: &str = "TRIAL_LOSES_LINK=1";

pub(super) struct Releases {
    pub(super) dir: PathBuf,
    signer: Signer,
    /// The version under test, and the one with which the cluster starts.
    pub(super) tested: Build,
    pub(super) first: Build,
}

impl Releases {
    pub(super) fn create(dir: PathBuf, tested: &Path, from: Option<&Path>) -> anyhow::Result<Self> {
        fs::create_dir(&dir)?;
        fs::copy(dhow_testing::find_faketime()?, dir.join("faketime.so"))?;
        fs::copy(cargo::root()?.join("deploy/install.sh"), dir.join("install.sh"))?;
        let share = |binary: &Path| {
            let build = Build::of(binary)?;
            let path = dir.join(format!("dhow-{}", build.version));
            ensure!(!path.exists(), "`--from` and the tested binary have the same version, {}", build.version);
            fs::copy(binary, &path)?;
            anyhow::Ok(build.at(path))
        };
        let tested = share(tested)?;
        let first = from.map_or_else(|| Ok(tested.clone()), share)?;
        Ok(Self { signer: Signer::create(dir.join("releases"))?, dir, tested, first })
    }

    /// Returns the path of a shared file on the machines.
    pub(super) fn on_machines(&self, file: impl AsRef<Path>) -> String {
        let below = file.as_ref().strip_prefix(&self.dir).expect("the file is shared");
        Path::new(SHARED).join(below).display().to_string()
    }

    pub(super) fn key(&self) -> String {
        self.on_machines(self.signer.public_key())
    }

    /// Returns the folder of a version that has been packed.
    pub(super) fn folder(&self, version: &str) -> PathBuf {
        self.dir.join("releases").join(version)
    }

    pub(super) fn pack(&self, build: &Build) -> anyhow::Result<()> {
        self.signer.release(build, 0).map(drop).with_context(|| format!("packing version {}", build.version))
    }

    /// Packs the version after `latest`, and returns its binary.
    pub(super) fn pack_successor(&self, latest: &Build, kind: AgentVersion) -> anyhow::Result<Build> {
        let next = latest.successor(&self.dir)?;
        let defect = match kind {
            AgentVersion::Good | AgentVersion::Seamless => return self.pack(&next).map(|()| next),
            AgentVersion::Exits => EXITS.to_owned(),
            AgentVersion::Hangs => HANGS.to_owned(),
            AgentVersion::Late => format!("export {LATE_MARK}"),
        };
        self.pack(&next.at(self.on_machines(&next.path).into()).launcher(&self.dir, &defect)?).map(|()| next)
    }
}
