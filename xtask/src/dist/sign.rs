//! The signing key, and the install script that carries its public half.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::docs;

const SCRIPT: &str = include_str!("../../../deploy/install.sh");

/// The start of every uncompressed P-256 public key with a named curve, the only form that agents verify.
const P256_PREFIX: &str = "-----BEGIN PUBLIC KEY-----\nMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE";

pub(super) struct Key {
    private: PathBuf,
    pub(super) public_pem: String,
}

impl Key {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        // A pipe could not be read again for signing.
        ensure!(path.is_file(), "the key `{}` is not a file", path.display());
        let public = Command::new("openssl").args(["pkey", "-pubout", "-passin", "pass:", "-in"]).arg(path).output();
        let public_pem = String::from_utf8(public.context("running `openssl`")?.stdout)?;
        ensure!(
            public_pem.starts_with(P256_PREFIX),
            "`{}` is not an unencrypted ECDSA P-256 private key\n\
             hint: openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out FILE",
            path.display()
        );
        Ok(Self { private: path.to_owned(), public_pem })
    }

    /// Returns the signature in DER.
    pub(super) fn sign(&self, file: &Path) -> anyhow::Result<Vec<u8>> {
        docs::output(Command::new("openssl").args(["dgst", "-sha256", "-sign"]).arg(&self.private).arg(file))
    }
}

/// Returns the install script with a release's key and address.
pub(super) fn install_script(key: Option<&Key>, url: Option<&str>) -> anyhow::Result<String> {
    if let Some(url) = url {
        let is_http = url.starts_with("https://") || url.starts_with("http://");
        let is_plain = url.chars().all(|char| char.is_ascii_graphic() && !"'?#".contains(char));
        ensure!(is_http && is_plain, "`--base-url` must be the HTTP address of a folder, not `{url}`");
    }
    let key = key.map_or("", |key| key.public_pem.trim_end());
    Ok(SCRIPT.replacen("RELEASE_URL=''", &format!("RELEASE_URL='{}'", url.unwrap_or_default()), 1).replacen(
        "RELEASE_KEY=''",
        &format!("RELEASE_KEY='{key}'"),
        1,
    ))
}
