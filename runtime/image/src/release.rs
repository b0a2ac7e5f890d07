//! Releases of Dhow or of an embedder's firmware in the cluster's registry, from which agents update themselves.
//!
//! A release is an OCI artifact tagged with its version. Its layers are files of the release folder: `SHA256SUMS`, the
//! signatures of that file, the archives, and optionally the keys of later releases.
//! [`Release`] pushes a folder, and [`fetch`] installs one binary from it.
//!
//! Invariants:
//! * The registry is not trusted. An archive's digest comes from the signed checksums, where its file name binds the
//!   version, the variant and the architecture.
//! * No archive is downloaded before the signature is verified, and none is unpacked before its digest is.

mod checksums;
mod folder;
mod unpack;

use std::io;
use std::path::{Path, PathBuf};

use dhow_client::Client;

use crate::pull::artifact::Artifact;
use crate::store::{blocking, hex};
use crate::{PullError, Reference, Store};

pub use checksums::{Build, ReleaseKey, Variant};
pub use folder::Release;

/// The repository of releases. The API server lets every node read it.
pub const REPOSITORY: &str = "kube-system/dhow-release";

const CHECKSUMS: &str = "SHA256SUMS";
const SIGNATURE: &str = "SHA256SUMS.sig";
/// The keys that replace those which signed the release. It counts only if `SHA256SUMS` lists it.
const SUCCESSORS: &str = "update-keys.pem";
/// Maximum signatures of a release, and maximum keys in that file.
const KEYS_MAX: usize = 8;
/// The limit for each of these files. A release has about 1.5 KiB of checksums.
const CHECKSUMS_BYTES_MAX: usize = 64 << 10;

/// Why a release cannot be read or installed.
#[derive(Debug, thiserror::Error)]
pub enum ReleaseError {
    /// The registry is unreachable or denies the request.
    #[error(transparent)]
    Download(PullError),
    #[error("release {version} is not in the cluster's registry; push it with `dhow fleet push DIR`")]
    NotFound { version: String },
    #[error(
        "the signature of release {version} matches no update key; sign its `SHA256SUMS` with a key that \
         `dhow fleet status --nodes` shows for the node, and push it again"
    )]
    BadSignature { version: String },
    #[error("the release has no `{archive}`; add it to the release folder and to `SHA256SUMS`, and push it again")]
    NoArchive { archive: String },
    #[error("the binary in `{archive}` is for another architecture (ELF machine {machine}); rebuild the release")]
    WrongArchitecture { archive: String, machine: u16 },
    /// A file or a name is malformed, damaged or too large.
    #[error("`{name}` is invalid: {why}")]
    Invalid { name: String, why: String },
    #[error("reading or writing `{}` failed", path.display())]
    Io { path: PathBuf, source: io::Error },
}

impl ReleaseError {
    /// Whether a retry is cheap and may succeed. Disk errors are final, because each retry would repeat the download.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Download(_) | Self::NotFound { .. })
    }

    /// The reason for a Node's status.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Download(_) => "DownloadFailed",
            Self::NotFound { .. } => "ReleaseNotFound",
            Self::BadSignature { .. } => "BadSignature",
            Self::NoArchive { .. } | Self::WrongArchitecture { .. } => "WrongArchitecture",
            Self::Invalid { .. } => "BadRelease",
            Self::Io { source, .. } => match source.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "DiskFull",
                _ => "DiskError",
            },
        }
    }

    fn invalid(name: impl ToString, why: impl ToString) -> Self {
        Self::Invalid { name: name.to_string(), why: why.to_string() }
    }

    fn io_at(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io { path: path.to_owned(), source }
    }

    fn of_pull(error: PullError, version: &str) -> Self {
        match error {
            PullError::Unreachable { .. } | PullError::Unauthorized { .. } => Self::Download(error),
            PullError::NotFound { .. } => Self::NotFound { version: version.to_owned() },
            PullError::Io { path, source } => Self::Io { path, source },
            other => Self::invalid(version, other),
        }
    }
}

/// An installed binary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    /// The size of the download.
    pub archive_bytes: u64,
    /// The SHA-256 of the binary, in hex.
    pub sha256: String,
    /// The given keys that have signed it, and the keys that it names as their successors.
    pub signers: Vec<ReleaseKey>,
    pub successors: Vec<ReleaseKey>,
}

/// The image name of a version of Dhow, or of a firmware. A tag cannot contain `+`, so `_` replaces it.
pub fn reference(firmware: Option<&str>, version: &str) -> Result<Reference, ReleaseError> {
    let prefix = firmware.map(|name| format!("{name}_")).unwrap_or_default();
    let parsed = Reference::parse(&format!("{REPOSITORY}:{prefix}{}", version.replace('+', "_"))).ok();
    let is_version = version.starts_with(|first: char| first.is_ascii_digit()) && !version.contains(['@', '_']);
    parsed.filter(|_| is_version).ok_or_else(|| ReleaseError::invalid(version, "expected a version, such as 0.4.1"))
}

/// Returns the size that the registry states for a build's archive, or 0 if the release lacks it.
pub async fn archive_bytes(store: &Store, client: &Client, build: &Build) -> Result<u64, ReleaseError> {
    let reference = reference(build.variant.firmware(), &build.version)?;
    let name = reference.to_string();
    let artifact = Artifact::open(store, client, &reference, &name).await;
    Ok(artifact.map_err(|error| ReleaseError::of_pull(error, &build.version))?.size(&build.archive()))
}

/// Downloads a build that one of `keys` has signed, and atomically writes its binary or firmware to `to`.
///
/// An interrupted or canceled download stays in `store`, and the next call resumes it.
pub async fn fetch(
    store: &Store,
    client: &Client,
    keys: &[ReleaseKey],
    build: &Build,
    to: &Path,
) -> Result<Fetched, ReleaseError> {
    let reference = reference(build.variant.firmware(), &build.version)?;
    let archive = build.archive();
    let name = reference.to_string();
    let failed = |error: PullError| ReleaseError::of_pull(error, &build.version);
    let mut artifact = Artifact::open(store, client, &reference, &name).await.map_err(failed)?;
    let sums = artifact.read(CHECKSUMS, CHECKSUMS_BYTES_MAX).await.map_err(failed)?;
    let mut signatures = Vec::new();
    for file in artifact.files().iter().filter(|file| checksums::is_signature(file)).take(KEYS_MAX) {
        signatures.push(artifact.read(file, CHECKSUMS_BYTES_MAX).await.map_err(failed)?);
    }
    let signers =
        checksums::verify(&build.version, &sums, &Vec::from_iter(signatures.iter().map(Vec::as_slice)), keys)?;
    let mut digests = checksums::parse(&sums)?;
    let successors = match digests.get(SUCCESSORS) {
        Some(digest) => {
            ReleaseKey::successors(&artifact.read(SUCCESSORS, CHECKSUMS_BYTES_MAX).await.map_err(failed)?, digest)?
        }
        None => Vec::new(),
    };

    let missing = || ReleaseError::NoArchive { archive: archive.clone() };
    let digest = digests.remove(&archive).ok_or_else(missing)?;
    let download = artifact.download(&digest).await.map_err(failed)?.ok_or_else(missing)?;
    let archive_bytes = download.size();
    if build.variant.firmware().is_some() {
        to.parent().map_or(Ok(()), std::fs::create_dir_all).map_err(ReleaseError::io_at(to))?;
        download.finish(to.to_owned()).await.map_err(ReleaseError::io_at(to))?;
        return Ok(Fetched { archive_bytes, sha256: hex(&digest).to_owned(), signers, successors });
    }
    let build = build.clone();
    let path = to.to_owned();
    let unpacked = blocking(move || {
        let unpacked = unpack::install(download.path(), &build, &path);
        download.discard();
        Ok(unpacked)
    });
    Ok(Fetched { archive_bytes, sha256: unpacked.await.map_err(ReleaseError::io_at(to))??, signers, successors })
}
