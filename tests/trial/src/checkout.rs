//! The tills' checkout: the Go server in `tests/trial/checkout`, built as any existing application is.

use anyhow::Context as _;
use dhow_testing::output;
use std::fs;

use super::plan::Random;
use super::testbed::Testbed;
use crate::cargo;
use crate::signed_release::Build;

const PROJECT: &str = "[app]\nentry = \".\"\ninclude = [\"catalog.bin\"]\n";

/// The size of the file that differs in each version. A slow link takes a while to carry it.
const CATALOG_BYTES: usize = 2 << 20;

/// Databases by path and objects for each device need 0.5.
pub(super) fn runs_on(build: &Build) -> bool {
    !["0.1.", "0.2.", "0.3.", "0.4."].iter().any(|early| build.version.starts_with(early))
}

impl Testbed {
    pub(super) fn has_checkout(&self) -> bool {
        !self.shops.is_empty() && runs_on(&self.releases.first)
    }

    /// Builds a version with the release that the cluster starts with. Go may need its proxy, so this runs outside the
    /// hub. All versions have the same program, because compiling each one would take more than the rest of a run.
    pub(super) fn build_checkout(&self, version: u32) -> anyhow::Result<()> {
        let project = self.dir.join("checkout");
        fs::create_dir_all(&project)?;
        for entry in fs::read_dir(cargo::root()?.join("tests/trial/checkout"))? {
            let entry = entry?;
            fs::copy(entry.path(), project.join(entry.file_name()))?;
        }
        fs::write(project.join("dhow.toml"), PROJECT)?;
        let mut random = Random(version.into());
        fs::write(
            project.join("catalog.bin"),
            (0..CATALOG_BYTES).map(|_| random.below(256) as u8).collect::<Vec<_>>(),
        )?;
        let mut dhow = cargo::command(&self.releases.first.path)?;
        output(dhow.current_dir(project).arg("build"), "").map(drop).context("running `dhow build` for the checkout")
    }

    /// Pushes the latest build as `checkout:VERSION`.
    pub(super) fn push_checkout(&self, version: u32) -> anyhow::Result<()> {
        self.api.run(&format!("dhow push checkout/.dhow/image checkout:{version}")).map(drop)
    }
}
