//! The release's folder. Its files appear only when all of them are made, and each one is in the checksums.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};

use super::list;
use super::pack::digest;
use super::sign::Key;

const SUMS: &str = "SHA256SUMS";
const SIGNATURE: &str = "SHA256SUMS.sig";
const STAGING: &str = ".unfinished";

pub(super) struct Folder {
    out: PathBuf,
    staging: PathBuf,
    /// The files of the release that this one replaces.
    previous: Vec<String>,
    digests: BTreeMap<String, String>,
}

impl Folder {
    /// Refuses a folder with anything but a release in it. Such a file, perhaps the private key, would be published.
    pub(super) fn open(out: &Path) -> anyhow::Result<Self> {
        let out = std::path::absolute(out)?;
        let staging = out.join(STAGING);
        fs::create_dir_all(&out).with_context(|| format!("creating `{}`", out.display()))?;
        if staging.exists() {
            fs::remove_dir_all(&staging).with_context(|| format!("removing `{}`", staging.display()))?;
        }
        let (previous, sums) = (list(&out)?, fs::read_to_string(out.join(SUMS)).unwrap_or_default());
        let is_ours = |name: &str| {
            let has_our_name = name.starts_with("dhow") || ["install.sh", "release.pem", "PARTIAL.txt"].contains(&name);
            [SUMS, SIGNATURE].contains(&name) || (has_our_name && sums.contains(&format!("  {name}\n")))
        };
        if let Some(name) = previous.iter().find(|name| !is_ours(name)) {
            bail!("`{}` is not part of a release\nhint: pass an empty folder as `--out`", out.join(name).display());
        }
        fs::create_dir(&staging).with_context(|| format!("creating `{}`", staging.display()))?;
        Ok(Self { out, staging, previous, digests: BTreeMap::new() })
    }

    /// Adds a file, and returns the path that it has until [`Self::finish`].
    pub(super) fn add(&mut self, name: &str, bytes: &[u8]) -> anyhow::Result<PathBuf> {
        let path = self.staging.join(name);
        fs::write(&path, bytes).with_context(|| format!("writing `{}`", path.display()))?;
        self.digests.insert(name.to_owned(), digest(bytes));
        Ok(path)
    }

    /// Writes the checksums and their signature, and replaces the previous release.
    pub(super) fn finish(mut self, key: Option<&Key>, say: &impl Fn(&str)) -> anyhow::Result<()> {
        if let Some(key) = key {
            self.add("release.pem", key.public_pem.as_bytes())?;
        }
        let sums: String = self.digests.iter().flat_map(|(name, digest)| [digest, "  ", name, "\n"]).collect();
        let sums = self.add(SUMS, sums.as_bytes())?;
        if let Some(key) = key {
            self.add(SIGNATURE, &key.sign(&sums)?)?;
        }
        for path in self.previous.iter().map(|name| self.out.join(name)) {
            fs::remove_file(&path).with_context(|| format!("removing `{}`", path.display()))?;
        }
        for name in self.digests.keys() {
            let path = self.out.join(name);
            fs::rename(self.staging.join(name), &path).with_context(|| format!("writing `{}`", path.display()))?;
            say(&format!("{:>11} {name}", fs::metadata(path)?.len()));
        }
        Ok(())
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // The next run removes what is left.
        let _removed = fs::remove_dir_all(&self.staging);
    }
}
