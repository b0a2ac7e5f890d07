//! A release's `SHA256SUMS`: its signature, its lines, and the builds that they name.

use std::collections::BTreeMap;
use std::path::Path;

use super::{CHECKSUMS, ReleaseError};
use crate::reference::is_digest;
use crate::signature::PublicKey;

/// A public key that may sign releases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleaseKey(PublicKey);

impl ReleaseKey {
    /// Parses a PEM public key.
    pub fn from_pem(pem: &[u8]) -> Result<Self, &'static str> {
        PublicKey::from_pem(pem).map(Self)
    }

    /// Reads a PEM file.
    pub fn read(path: &Path) -> Result<Self, ReleaseError> {
        let pem = std::fs::read(path).map_err(ReleaseError::io_at(path))?;
        Self::from_pem(&pem).map_err(|why| ReleaseError::invalid(path.display(), why))
    }
}

/// The full binary, or the agent without a compiler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variant {
    Full,
    Small,
}

/// One binary of a release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Build {
    pub version: String,
    pub variant: Variant,
    /// `x86_64` or `aarch64`.
    pub architecture: String,
}

impl Build {
    /// The file name of its archive.
    pub fn archive(&self) -> String {
        format!("{}.tar.xz", self.folder())
    }

    /// The top-level folder in its archive.
    pub(super) fn folder(&self) -> String {
        let product = match self.variant {
            Variant::Full => "dhow",
            Variant::Small => "dhow-agent",
        };
        format!("{product}-{}-{}-linux", self.version, self.architecture)
    }

    /// The inverse of [`Self::archive`].
    pub(super) fn of_archive(name: &str) -> Option<Self> {
        let rest = name.strip_prefix("dhow-")?.strip_suffix("-linux.tar.xz").filter(|rest| !rest.contains('/'))?;
        let (variant, rest) = rest.strip_prefix("agent-").map_or((Variant::Full, rest), |rest| (Variant::Small, rest));
        let (version, architecture) = rest.rsplit_once('-')?;
        Some(Self { version: version.to_owned(), variant, architecture: architecture.to_owned() })
    }
}

pub(super) fn verify(version: &str, sums: &[u8], signature: &[u8], keys: &[ReleaseKey]) -> Result<(), ReleaseError> {
    let is_signed = keys.iter().any(|key| key.0.accepts(sums, signature));
    is_signed.then_some(()).ok_or_else(|| ReleaseError::BadSignature { version: version.to_owned() })
}

/// Parses the output of `sha256sum` into digests (`sha256:…`) by file name.
pub(super) fn parse(sums: &[u8]) -> Result<BTreeMap<String, String>, ReleaseError> {
    let mut digests = BTreeMap::new();
    for (index, line) in String::from_utf8_lossy(sums).lines().enumerate() {
        let invalid = |why: &str| ReleaseError::invalid(CHECKSUMS, format!("line {} {why}", index + 1));
        let (hex, rest) = line.split_once(' ').unwrap_or_default();
        let digest = format!("sha256:{hex}");
        let name = rest.strip_prefix([' ', '*']).filter(|_| is_digest(&digest));
        let name = name.ok_or_else(|| invalid("is not in the format of `sha256sum`"))?;
        if digests.insert(name.trim_start_matches("./").to_owned(), digest).is_some() {
            return Err(invalid("repeats a file name"));
        }
    }
    Ok(digests)
}
