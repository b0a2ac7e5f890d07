//! The store's record of an image.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::MountedLayer;
use crate::authorized::Authorized;
use crate::manifest::Defaults;

/// Stands for the files of an image with mounted layers. Releases before 0.6 find no such directory and pull the image
/// again; without it, they would run the program alone.
const NOT_MERGED: &str = "not-merged";

/// A directory with the files of an image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Files {
    /// A digest of the layers that they come from.
    pub digest: String,
    /// The bytes of those beside the program.
    pub size: u64,
    /// Which of its directories the program sees, if others of its application have theirs there too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub below: Option<String>,
}

/// What an image comes to on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Parts {
    /// The digest of the program, and its size.
    pub(crate) program: String,
    pub(crate) size: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) files: Option<Files>,
    #[serde(default)]
    pub(crate) defaults: Defaults,
    /// Whether other files were looked for: agents once took programs alone.
    #[serde(default)]
    pub(crate) complete: bool,
    /// Whether the image was checked for a Spin manifest with grants, which earlier releases did not read.
    #[serde(default)]
    pub(crate) grants_read: bool,
    /// The other programs of an application.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) others: Vec<Parts>,
    /// The digests of the programs in its `/bin`, by name. The size of `files` includes them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) commands: BTreeMap<String, String>,
    /// The layers that are mounted in place of `files`, with the root first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) layers: Vec<MountedLayer>,
}

impl Parts {
    /// Of an image that is nothing but a program.
    pub(crate) fn bare(program: String, size: u64) -> Self {
        let (defaults, others, commands, layers) = Default::default();
        Self { program, size, files: None, defaults, complete: true, grants_read: true, others, commands, layers }
    }

    /// Of an image with mounted layers. The size of the first includes the program.
    pub(crate) fn mounted(program: String, layers: Vec<MountedLayer>) -> Self {
        let files = Some(Files { digest: NOT_MERGED.to_owned(), size: 0, below: None });
        Self { files, commands: layers[0].commands.clone(), layers, ..Self::bare(program, 0) }
    }

    /// Its files, unless they are in mounted layers.
    pub(super) fn merged_files(&self) -> Option<&Files> {
        self.files.as_ref().filter(|_| self.layers.is_empty())
    }

    /// Whether the record has everything that this release takes from an image.
    pub(crate) fn is_current(&self) -> bool {
        self.complete && self.grants_read
    }

    /// Whether it is a Spin application without its grants, as far as the record shows.
    pub(super) fn lacks_grants(&self) -> bool {
        let is_spin = !self.defaults.routes.is_empty() || self.all_files().any(|files| files.below.is_some());
        is_spin && !self.grants_read
    }

    /// Each program, with what belongs to it.
    pub(super) fn each(&self) -> impl Iterator<Item = &Self> {
        [self].into_iter().chain(&self.others)
    }

    /// The files that its programs see; they may share them.
    pub(super) fn all_files(&self) -> impl Iterator<Item = &Files> {
        self.each().filter_map(Self::merged_files)
    }

    /// What the store keeps for it: digests and sizes.
    pub(super) fn kept(&self) -> BTreeMap<&str, u64> {
        let commands = self.commands.values().map(|digest| (digest.as_str(), 0));
        let programs = commands.chain(self.each().map(|one| (one.program.as_str(), one.size)));
        let layers = self.layers.iter().map(|layer| (layer.digest.as_str(), layer.size));
        programs.chain(layers).chain(self.all_files().map(|files| (files.digest.as_str(), files.size))).collect()
    }

    pub(super) fn all_bytes(&self) -> u64 {
        self.kept().values().sum()
    }
}

/// What a name stands for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) manifest: String,
    #[serde(flatten)]
    pub(crate) parts: Parts,
    /// The fingerprint of the key by which it is signed, if that was looked at.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) signed_by: Option<String>,
    #[serde(flatten)]
    pub(crate) authorized: Authorized,
}
