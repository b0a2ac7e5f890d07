//! Lists and verifies the things that a node stores. All calls block.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use dhow_files::{Pace, has_digest, if_found};
use serde::{Deserialize, Serialize};

#[cfg(feature = "snapshots")]
use super::snapshots;
use crate::storage::Storage;
use crate::volumes::identity::{self, Identity};

/// A unit of a pass, which takes them in this order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Item {
    /// A program or a directory of the image store, by its digest.
    Image(String),
    /// The compiled code of the program with this digest.
    Code(String),
    Volume(String),
    /// All copies of volumes whose primary is another node. Their drivers read them, at their own pace.
    Copies,
    Snapshot(String),
}

/// The result of verifying an item.
pub(super) enum Outcome {
    /// Any damage is on record elsewhere.
    Done,
    Image {
        digest: String,
        is_damaged: bool,
    },
    /// Running containers have damaged code, as this message explains.
    CodeInUse(String),
    #[cfg_attr(not(feature = "snapshots"), expect(dead_code))]
    Snapshot {
        name: String,
        damage: Option<String>,
    },
}

/// The owners of the items.
pub(super) struct Stores {
    pub(super) storage: Arc<Storage>,
    pub(super) images: dhow_image::Store,
}

impl Stores {
    /// Lists what is on the disk, so that an offline node needs no objects.
    pub(super) fn list(&self) -> BTreeSet<Item> {
        let mut items = BTreeSet::from([Item::Copies]);
        items.extend(or_warn(self.images.digests()).into_iter().map(Item::Image));
        items.extend(or_warn(self.storage.engine.code_files()).into_iter().map(|file| Item::Code(file.program)));
        items.extend(directories(&self.storage.layout.local_volumes()).map(Item::Volume));
        #[cfg(feature = "snapshots")]
        items.extend(directories(&self.storage.layout.snapshots()).map(Item::Snapshot));
        items
    }

    /// Returns the items that must not wait for a pass, such as volumes without checksums or with a failed read.
    #[cfg_attr(not(feature = "snapshots"), expect(unused_variables))]
    pub(super) fn urgent(&self, damaged_snapshots: &BTreeMap<String, String>) -> BTreeSet<Item> {
        let root = self.storage.layout.local_volumes();
        let lacks_checksums = |name: &String| self.storage.engine.volumes().needs_checksums(&root.join(name));
        let urgent = directories(&root).filter(lacks_checksums).map(Item::Volume);
        #[cfg(feature = "snapshots")]
        let urgent = urgent.chain(snapshots::urgent(&self.storage, damaged_snapshots).map(Item::Snapshot));
        urgent.collect()
    }

    pub(super) fn verify(&self, item: &Item, pace: Pace<'_>) -> io::Result<Outcome> {
        match item {
            Item::Image(digest) => self.verify_image(digest, pace),
            Item::Code(program) => self.verify_code(program, pace),
            Item::Volume(name) => self.verify_volume(name, pace).map(|()| Outcome::Done),
            #[cfg(feature = "replication")]
            Item::Copies => {
                self.storage.replication.scrub_copies();
                Ok(Outcome::Done)
            }
            #[cfg(feature = "snapshots")]
            Item::Snapshot(name) => {
                let damage = snapshots::verify(&self.storage.layout, name, pace)?;
                Ok(Outcome::Snapshot { name: name.clone(), damage })
            }
            #[cfg(not(feature = "snapshots"))]
            _ => Ok(Outcome::Done),
        }
    }

    fn verify_image(&self, digest: &str, pace: Pace<'_>) -> io::Result<Outcome> {
        self.images.verify(digest, pace)?;
        let is_damaged = self.images.is_damaged(digest);
        // Containers start from intact code as before, but a damaged program must not be compiled.
        if is_damaged && !self.storage.engine.compiled()?.contains_key(digest) {
            self.images.distrust(digest);
        }
        Ok(Outcome::Image { digest: digest.to_owned(), is_damaged })
    }

    fn verify_code(&self, program: &str, pace: Pace<'_>) -> io::Result<Outcome> {
        let engine = &self.storage.engine;
        let mut is_in_use = false;
        for file in engine.code_files()?.iter().filter(|file| file.program == program) {
            if if_found(has_digest(&file.path, &file.sha256, pace))? == Some(false) {
                tracing::warn!(path = %file.path.display(), "compiled code is damaged and will be recompiled");
                self.images.distrust(program);
                is_in_use |= engine.discard_code(file)?;
            }
        }
        if !is_in_use {
            return Ok(Outcome::Done);
        }
        let name = self.images.names_with(program).into_iter().next().unwrap_or_else(|| program.to_owned());
        Ok(Outcome::CodeInUse(format!(
            "The disk has damaged the compiled code of `{name}`. New containers get new code; restart the running ones."
        )))
    }

    fn verify_volume(&self, name: &str, pace: Pace<'_>) -> io::Result<()> {
        let dir = self.storage.layout.local_volumes().join(name);
        // An administrator may still be copying data into a directory that is not the volume's own.
        if !dir.try_exists()? || identity::file_of(&dir).exists() && identity::check(&dir)? != Identity::Own {
            return Ok(());
        }
        self.storage.engine.volumes().scrub(&dir, pace)
    }
}

/// Returns the names of the directories in `dir`, without those of the agent and the file system.
fn directories(dir: &Path) -> impl Iterator<Item = String> + use<> {
    let entries = or_warn(if_found(std::fs::read_dir(dir))).into_iter().flatten().flatten();
    let names = entries.filter(|entry| entry.path().is_dir()).filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| !name.starts_with('.') && name != "lost+found")
}

fn or_warn<T: Default>(listed: io::Result<T>) -> T {
    listed.inspect_err(|error| tracing::warn!(%error, "listing data to scrub failed")).unwrap_or_default()
}
