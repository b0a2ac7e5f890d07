//! Reads a release folder and pushes it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use bytes::Bytes;
use dhow_client::Client;
use serde_json::json;

use super::{
    Build, CHECKSUMS, CHECKSUMS_BYTES_MAX, KEYS_MAX, ReleaseError, ReleaseKey, SIGNATURE, SUCCESSORS, checksums,
    reference,
};
use crate::manifest::{Descriptor, digest_of};
use crate::pull::artifact::TITLE;
use crate::push::publish;
use crate::{IMAGE_BYTES_MAX, PushError, Reference};

/// The media type of the artifact's configuration, with the number of this layout.
const CONFIG: &str = "application/vnd.dhow.release.config.v1+json";
const FILE: &str = "application/octet-stream";

/// The files of a release folder that agents need.
pub struct Release {
    pub version: String,
    /// The name of the firmware, unless this is a release of Dhow.
    pub firmware: Option<String>,
    reference: Reference,
    sums: Bytes,
    /// The signatures and the successors, by their file names.
    files: BTreeMap<String, Bytes>,
    archives: Vec<(Build, Bytes)>,
}

impl Release {
    /// Reads the archives that `SHA256SUMS` lists and checks their digests. Absent ones are skipped, since a fleet
    /// rarely needs every build. Blocks.
    pub fn read(dir: &Path) -> Result<Self, ReleaseError> {
        let sums = read(&dir.join(CHECKSUMS), CHECKSUMS_BYTES_MAX as u64)?;
        let small = |name: String| Ok((name.clone(), read(&dir.join(name), CHECKSUMS_BYTES_MAX as u64)?));
        let entries = std::fs::read_dir(dir).map_err(ReleaseError::io_at(dir))?.flatten();
        let names =
            entries.filter_map(|entry| entry.file_name().into_string().ok()).filter(|it| checksums::is_signature(it));
        // Agents before 0.5 read only the first.
        let names = [SIGNATURE.to_owned()].into_iter().chain(names);
        let mut files = names.map(small).collect::<Result<BTreeMap<String, Bytes>, ReleaseError>>()?;
        if files.len() > KEYS_MAX {
            return Err(ReleaseError::invalid(dir.display(), format!("it has more than {KEYS_MAX} signatures")));
        }
        match checksums::parse(&sums)?.get(SUCCESSORS) {
            Some(digest) => {
                let (name, bytes) = small(SUCCESSORS.to_owned())?;
                ReleaseKey::successors(&bytes, digest)?;
                files.insert(name, bytes);
            }
            None if dir.join(SUCCESSORS).exists() => {
                return Err(ReleaseError::invalid(SUCCESSORS, "`SHA256SUMS` must list it; add it and sign again"));
            }
            None => {}
        }
        let mut archives = Vec::new();
        for (name, digest) in checksums::parse(&sums)? {
            let path = dir.join(&name);
            let Some(build) = Build::of_archive(&name).filter(|_| path.exists()) else { continue };
            let bytes = read(&path, IMAGE_BYTES_MAX)?;
            if digest_of(&bytes) != digest {
                return Err(ReleaseError::invalid(path.display(), "it does not match `SHA256SUMS`; download it again"));
            }
            archives.push((build, bytes));
        }
        let Some(Build { version, variant, .. }) = archives.first().map(|(build, _)| build.clone()) else {
            let why = "it has no `dhow[-agent]-VERSION-ARCH-linux.tar.xz` or `NAME_VERSION_ARCH.firmware` that its \
                       `SHA256SUMS` lists";
            return Err(ReleaseError::invalid(dir.display(), why));
        };
        if let Some((other, _)) = archives.iter().find(|(build, _)| build.version != version) {
            let why = format!("it mixes versions {version} and {}; use a folder for each", other.version);
            return Err(ReleaseError::invalid(dir.display(), why));
        }
        if let Some((other, _)) = archives.iter().find(|(build, _)| build.variant.firmware() != variant.firmware()) {
            let why = format!("`{}` belongs to another product; use a folder for each", other.archive());
            return Err(ReleaseError::invalid(dir.display(), why));
        }
        let firmware = variant.firmware().map(str::to_owned);
        Ok(Self { reference: reference(variant.firmware(), &version)?, firmware, version, sums, files, archives })
    }

    /// The builds in the folder, with the sizes of their archives.
    pub fn builds(&self) -> impl Iterator<Item = (&Build, u64)> {
        self.archives.iter().map(|(build, bytes)| (build, bytes.len() as u64))
    }

    /// Checks the signature as a node with these keys would.
    pub fn verify(&self, keys: &[ReleaseKey]) -> Result<(), ReleaseError> {
        let signatures = self.files.iter().filter(|(name, _)| checksums::is_signature(name));
        checksums::verify(&self.version, &self.sums, &Vec::from_iter(signatures.map(|(_, it)| &it[..])), keys).map(drop)
    }

    /// Pushes the release, replacing one of the same version, and returns the manifest's digest.
    pub async fn push(&self, client: &Client) -> Result<String, PushError> {
        let mut layers = vec![layer(CHECKSUMS, &self.sums)];
        layers.extend(self.files.iter().map(|(name, bytes)| layer(name, bytes)));
        layers.extend(self.archives.iter().map(|(build, bytes)| layer(&build.archive(), bytes)));
        publish(client, &self.reference, (CONFIG, json!({"version": self.version})), layers).await
    }
}

fn layer(name: &str, bytes: &Bytes) -> (Descriptor, Bytes) {
    let annotations = [(TITLE.to_owned(), name.to_owned())].into();
    (Descriptor { annotations, ..Descriptor::of(FILE, bytes) }, bytes.clone())
}

fn read(path: &Path, bytes_max: u64) -> Result<Bytes, ReleaseError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(bytes_max + 1).read_to_end(&mut bytes));
    if read.map_err(ReleaseError::io_at(path))? as u64 > bytes_max {
        return Err(ReleaseError::invalid(path.display(), format!("it is larger than {bytes_max} bytes")));
    }
    Ok(bytes.into())
}
