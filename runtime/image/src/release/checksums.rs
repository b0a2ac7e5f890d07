//! A release's `SHA256SUMS`: its signature, its lines, and the builds that they name.

use std::collections::BTreeMap;
use std::path::Path;

use rustls_pki_types::SubjectPublicKeyInfoDer;
use rustls_pki_types::pem::PemObject as _;

use super::{CHECKSUMS, KEYS_MAX, ReleaseError, SUCCESSORS};
use crate::manifest::digest_of;
use crate::reference::is_digest;
use crate::signature::PublicKey;

/// A public key that may sign releases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleaseKey {
    key: PublicKey,
    pub pem: String,
    /// The SHA-256 of its DER form, in hex.
    pub fingerprint: String,
}

impl ReleaseKey {
    /// Parses a PEM public key.
    pub fn from_pem(pem: &[u8]) -> Result<Self, &'static str> {
        let key = PublicKey::from_pem(pem)?;
        let der = SubjectPublicKeyInfoDer::from_pem_slice(pem);
        let fingerprint = digest_of(&der.map_err(|_| "the public key is malformed")?).replace("sha256:", "");
        Ok(Self { key, pem: String::from_utf8_lossy(pem).into_owned(), fingerprint })
    }

    /// Parses the file of successors, after checking it against its signed digest.
    pub(super) fn successors(file: &[u8], digest: &str) -> Result<Vec<Self>, ReleaseError> {
        let text = String::from_utf8_lossy(file);
        let blocks = text.split_inclusive("-----END PUBLIC KEY-----").filter(|block| !block.trim().is_empty());
        let keys: Result<Vec<Self>, _> = blocks.map(|block| Self::from_pem(block.trim().as_bytes())).collect();
        let why = match keys {
            _ if digest_of(file) != digest => "it does not match `SHA256SUMS`",
            Ok(keys) if (1..=KEYS_MAX).contains(&keys.len()) => return Ok(keys),
            Ok(_) => &format!("it must have 1 to {KEYS_MAX} public keys"),
            Err(why) => why,
        };
        Err(ReleaseError::invalid(SUCCESSORS, why))
    }

    /// Reads a PEM file.
    pub fn read(path: &Path) -> Result<Self, ReleaseError> {
        let pem = std::fs::read(path).map_err(ReleaseError::io_at(path))?;
        Self::from_pem(&pem).map_err(|why| ReleaseError::invalid(path.display(), why))
    }
}

/// The binaries that a release has for each architecture.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Variant {
    Full,
    /// The agent without a compiler.
    Small,
    /// The small agent without the feature `services`.
    Slim,
    /// An embedder's firmware with this name, which is a DNS label. Its archive is a file that Dhow does not unpack.
    Firmware(String),
}

impl Variant {
    /// Returns the name of the firmware, unless this is Dhow itself.
    pub fn firmware(&self) -> Option<&str> {
        if let Self::Firmware(name) = self { Some(name) } else { None }
    }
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
        match &self.variant {
            Variant::Firmware(name) => format!("{name}_{}_{}.firmware", self.version, self.architecture),
            _ => format!("{}.tar.xz", self.folder()),
        }
    }

    /// The top-level folder in its archive.
    pub(super) fn folder(&self) -> String {
        // Version 0.4 ignores a file with this suffix, but would take another prefix for a part of the version.
        let (product, suffix) = match &self.variant {
            Variant::Full => ("dhow", ""),
            Variant::Small => ("dhow-agent", ""),
            Variant::Slim => ("dhow-agent", "-slim"),
            Variant::Firmware(name) => (name.as_str(), ""),
        };
        format!("{product}-{}-{}-linux{suffix}", self.version, self.architecture)
    }

    /// The inverse of [`Self::archive`].
    pub(super) fn of_archive(name: &str) -> Option<Self> {
        if let Some(rest) = name.strip_suffix(".firmware").filter(|rest| !rest.contains('/')) {
            let (name, rest) = rest.split_once('_')?;
            let (version, architecture) = rest.split_once('_')?;
            let variant = Variant::Firmware(name.to_owned());
            return Some(Self { version: version.to_owned(), variant, architecture: architecture.to_owned() });
        }
        let (rest, suffix) = name.strip_prefix("dhow-").filter(|rest| !rest.contains('/'))?.rsplit_once("-linux")?;
        let (variant, rest) = match (rest.strip_prefix("agent-"), suffix) {
            (None, ".tar.xz") => (Variant::Full, rest),
            (Some(rest), ".tar.xz") => (Variant::Small, rest),
            (Some(rest), "-slim.tar.xz") => (Variant::Slim, rest),
            _ => return None,
        };
        let (version, architecture) = rest.rsplit_once('-')?;
        Some(Self { version: version.to_owned(), variant, architecture: architecture.to_owned() })
    }
}

/// Returns whether a file is `SHA256SUMS.sig`, or a further signature such as `SHA256SUMS.2026.sig`.
pub(super) fn is_signature(name: &str) -> bool {
    name.strip_prefix(CHECKSUMS).is_some_and(|rest| rest.starts_with('.') && rest.rsplit('.').next() == Some("sig"))
}

/// Returns the keys that have signed, if there are any.
pub(super) fn verify(
    version: &str,
    sums: &[u8],
    signatures: &[&[u8]],
    keys: &[ReleaseKey],
) -> Result<Vec<ReleaseKey>, ReleaseError> {
    let has_signed = |key: &&ReleaseKey| signatures.iter().any(|signature| key.key.accepts(sums, signature));
    let signers: Vec<ReleaseKey> = keys.iter().filter(has_signed).cloned().collect();
    if signers.is_empty() { Err(ReleaseError::BadSignature { version: version.to_owned() }) } else { Ok(signers) }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_an_archive_gives_its_variant() {
        for (name, variant) in [
            ("dhow-1.0.0-rc.1-x86_64-linux.tar.xz", Some(Variant::Full)),
            // Installed agents of 0.4 ask for this name.
            ("dhow-agent-1.0.0-rc.1-x86_64-linux.tar.xz", Some(Variant::Small)),
            ("dhow-agent-1.0.0-rc.1-x86_64-linux-slim.tar.xz", Some(Variant::Slim)),
            ("dhow-1.0.0-rc.1-x86_64-linux-slim.tar.xz", None),
            ("dhow-agent-1.0.0-rc.1-x86_64-linux.tar", None),
            ("green-house_1.0.0-rc.1_x86_64.firmware", Some(Variant::Firmware("green-house".into()))),
            ("green-house-1.0.0-rc.1.firmware", None),
        ] {
            let build = |variant| Build { version: "1.0.0-rc.1".into(), variant, architecture: "x86_64".into() };
            assert_eq!(Build::of_archive(name), variant.clone().map(build), "{name}");
            assert!(variant.is_none_or(|variant| build(variant).archive() == name), "{name}");
        }
    }
}
