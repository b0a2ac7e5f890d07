//! Garbage collection: removes unreferenced manifests and the blobs that only they used.

use crate::disk::{Digest, Disk, UPLOAD_IDLE_MAX};
use crate::error::{Code, Refusal};
use crate::route::namespace_of;
use crate::{MANIFEST_BYTES_MAX, Registry};
use dhow_files::if_found;
use http::StatusCode;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// Files get times of a coarse clock, which may lag behind the one that is asked here.
const CLOCK_LAG: Duration = Duration::from_secs(1);

/// How long blobs stay without a manifest while something is being pushed: that push may have begun with them.
const PUSH_TIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// Which manifests stay, besides those that a tag names.
#[derive(Clone, Copy, Debug)]
pub struct Keep<'a> {
    /// The digests that something else names, such as a pod. `REPOSITORY@DIGEST` holds for one repository only.
    pub used: &'a BTreeSet<String>,
    /// The time that a manifest has after its last tag went to another one.
    pub untagged: Duration,
}

/// What a sweep has removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Swept {
    pub manifests: Vec<String>,
    pub blobs: usize,
    /// How many bytes these had.
    pub bytes: u64,
}

impl Registry {
    /// Removes what nobody needs any more. Blobs that were pushed within the last hour stay, and those of the last day
    /// while something is being pushed: their manifest may be on its way. Blocks.
    pub fn sweep(&self, keep: Keep<'_>) -> io::Result<Swept> {
        self.disk.sweep(keep)
    }
}

/// The content that the retained manifests of a repository refer to.
#[derive(Debug, Default)]
pub(crate) struct ReferencedContent {
    /// The manifests themselves, in hex.
    pub(crate) manifests: BTreeSet<String>,
    /// All blobs, the manifests' own bytes too, in hex.
    pub(crate) blobs: BTreeSet<String>,
}

impl Disk {
    fn sweep(&self, keep: Keep<'_>) -> io::Result<Swept> {
        let began = SystemTime::now() - CLOCK_LAG;
        let untagged_before = began.checked_sub(keep.untagged).unwrap_or(SystemTime::UNIX_EPOCH);
        self.close_idle()?;
        let mut swept = Swept::default();
        let mut users = BTreeMap::<String, BTreeSet<String>>::new();
        for name in self.repositories()? {
            let needed = self.needed(&name, keep.used, Some(untagged_before))?;
            for hex in names_in(&self.manifests_dir(&name))?.difference(&needed.manifests) {
                if self.remove_older(&self.manifests_dir(&name).join(hex), untagged_before)?.is_some() {
                    swept.manifests.push(format!("sha256:{hex}"));
                }
            }
            for hex in needed.blobs {
                users.entry(hex).or_default().insert(namespace_of(&name).to_owned());
            }
        }
        let age_max = if self.is_pushing()? { PUSH_TIME_MAX } else { UPLOAD_IDLE_MAX };
        let pushed_before = began.checked_sub(age_max).unwrap_or(SystemTime::UNIX_EPOCH);
        for hex in names_in(&self.root.join("blobs"))?.iter().filter(|hex| !users.contains_key(*hex)) {
            if let Some(bytes) = self.remove_older(&self.root.join("blobs").join(hex), pushed_before)? {
                swept.blobs += 1;
                swept.bytes += bytes;
            }
        }
        self.settle_accounts(&users);
        self.prune_subjects()?;
        Ok(swept)
    }

    fn is_pushing(&self) -> io::Result<bool> {
        let uploads = self.root.join("uploads");
        for id in names_in(&uploads)? {
            let modified = if_found(fs::metadata(uploads.join(id)))?.map(|found| found.modified()).transpose()?;
            if modified.is_some_and(|at| at.elapsed().is_ok_and(|age| age < UPLOAD_IDLE_MAX)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Removes a file unless it was touched after `time` or an archive is being read; gives its length.
    fn remove_older(&self, path: &Path, time: SystemTime) -> io::Result<Option<u64>> {
        let archives = self.lock();
        let Some(found) = if_found(fs::metadata(path))? else { return Ok(None) };
        if *archives > 0 || found.modified()? > time {
            return Ok(None);
        }
        Ok(if_found(fs::remove_file(path))?.map(|()| found.len()))
    }

    /// Returns the content that a repository's tags need, the digests in `used`, and the manifests that were touched after
    /// `young`. A referrer stays as long as its subject.
    pub(crate) fn needed(
        &self,
        name: &str,
        used: &BTreeSet<String>,
        young: Option<SystemTime>,
    ) -> io::Result<ReferencedContent> {
        let mut roots = Vec::new();
        for tag in names_in(&self.tags_dir(name))? {
            let digest = if_found(fs::read(self.tags_dir(name).join(tag)))?.unwrap_or_default();
            roots.extend(String::from_utf8_lossy(&digest).strip_prefix("sha256:").map(str::to_owned));
        }
        for hex in names_in(&self.manifests_dir(name))? {
            let touched = if_found(fs::metadata(self.manifests_dir(name).join(&hex)))?;
            let touched = touched.map(|found| found.modified()).transpose()?;
            let is_used = used.contains(&format!("sha256:{hex}")) || used.contains(&format!("{name}@sha256:{hex}"));
            if is_used || young.is_some_and(|young| touched > Some(young)) {
                roots.push(hex);
            }
        }
        let mut needed = ReferencedContent::default();
        let mut referrers = self.referrers_by_subject(name)?;
        while let Some(hex) = roots.pop() {
            if !needed.manifests.insert(hex.clone()) {
                continue;
            }
            // An index can list any blob, including a huge layer.
            let path = self.root.join("blobs").join(&hex);
            let is_small = if_found(fs::metadata(&path))?.is_some_and(|found| found.len() <= MANIFEST_BYTES_MAX as u64);
            let bytes = if is_small { if_found(fs::read(path))?.unwrap_or_default() } else { Vec::new() };
            roots.extend(referrers.remove(&hex).unwrap_or_default());
            needed.blobs.insert(hex);
            let tree: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
            let hexes = |list: &str| {
                let parts = tree[list].as_array().into_iter().flatten();
                parts.filter_map(digest_of).collect::<Vec<_>>()
            };
            needed.blobs.extend(digest_of(&tree["config"]));
            needed.blobs.extend(hexes("layers"));
            roots.extend(hexes("manifests"));
        }
        Ok(needed)
    }

    /// Removes a blob from a repository whose manifests do not need it. Its file stays while another one has it.
    pub(crate) fn remove_blob(&self, name: &str, digest: &Digest) -> Result<(), Refusal> {
        if self.refers_to(name, digest)? {
            let message = format!("an image in repository `{name}` uses `{digest}`: remove the image instead");
            return Err(Refusal::new(StatusCode::METHOD_NOT_ALLOWED, Code::Unsupported, message));
        }
        self.sweep_wanted.notify_one();
        if self.forget(name, digest) {
            return Ok(());
        }
        for other in self.repositories()? {
            if self.refers_to(&other, digest)? {
                return Ok(());
            }
        }
        let _removing = self.lock();
        if_found(fs::remove_file(self.blob_path(digest)))?.ok_or_else(|| Refusal::blob_unknown(digest.as_str()))
    }
}

/// The digest of a descriptor in hex. It is validated, because it becomes a file name.
pub(crate) fn digest_of(part: &serde_json::Value) -> Option<String> {
    Some(part["digest"].as_str()?.parse::<Digest>().ok()?.hex().to_owned())
}

/// The names of a directory's entries; none if there is no such directory.
pub(crate) fn names_in(dir: &Path) -> io::Result<BTreeSet<String>> {
    let Some(entries) = if_found(fs::read_dir(dir))? else { return Ok(BTreeSet::new()) };
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}
