//! The certificate that a container presents to TLS servers. Its files are read again when they change.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::client::Resumption;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, InconsistentKeys};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::{FileId, open_pem, read_pem, variable};
use crate::files::Files;

/// The variables that name the certificate chain and its key.
pub(super) const VARIABLES: [&str; 2] = ["DHOW_CLIENT_CERT_FILE", "DHOW_CLIENT_KEY_FILE"];

pub(crate) struct ClientCertificate {
    chain: PemFile,
    key: PemFile,
    files: Files,
    loaded: Mutex<Option<Loaded>>,
}

struct PemFile {
    variable: &'static str,
    /// `None` if the variable is not set.
    path: Option<String>,
}

/// Settings, and what they were made of.
struct Loaded {
    base: Arc<ClientConfig>,
    files: [FileId; 2],
    config: Arc<ClientConfig>,
}

impl ClientCertificate {
    /// Returns `None` if the environment names neither file.
    pub(crate) fn new(env: &[(String, String)], files: &Files) -> Option<Arc<Self>> {
        let [chain, key] =
            VARIABLES.map(|name| PemFile { variable: name, path: variable(env, name).map(str::to_owned) });
        let is_named = chain.path.is_some() || key.path.is_some();
        is_named.then(|| Arc::new(Self { chain, key, files: files.clone(), loaded: Mutex::new(None) }))
    }

    pub(crate) fn key_file(&self) -> Option<PathBuf> {
        self.files.identity(self.key.path.as_ref()?)
    }

    /// Returns a copy of `base` that presents the certificate.
    pub(crate) async fn add_to(self: Arc<Self>, base: Arc<ClientConfig>) -> Result<Arc<ClientConfig>, String> {
        dhow_tasks::spawn_blocking(move || self.load(base)).await.unwrap_or_else(|error| Err(error.to_string()))
    }

    fn load(&self, base: Arc<ClientConfig>) -> Result<Arc<ClientConfig>, String> {
        let (chain, chain_id) = self.chain.open(&self.files)?;
        let (key, key_id) = self.key.open(&self.files)?;
        let mut loaded = self.loaded.lock();
        let files = [chain_id, key_id];
        if let Some(loaded) = loaded.as_ref().filter(|it| it.files == files && Arc::ptr_eq(&it.base, &base)) {
            return Ok(loaded.config.clone());
        }
        let chain = read_pem(chain).map_err(|error| self.chain.failure(error))?;
        let chain = CertificateDer::pem_slice_iter(&chain).collect::<Result<Vec<_>, _>>().unwrap_or_default();
        if chain.is_empty() {
            return Err(self.chain.failure("it is not a certificate in PEM"));
        }
        let key = read_pem(key).map_err(|error| self.key.failure(error))?;
        let key =
            PrivateKeyDer::from_pem_slice(&key).map_err(|_| self.key.failure("it is not an unencrypted key in PEM"))?;
        let key = base.crypto_provider().key_provider.load_private_key(key).map_err(|error| self.key.failure(error))?;
        let certified = CertifiedKey::new(chain, key);
        // Other errors are for the server to judge: many brokers accept X.509 version 1, which `rustls` cannot parse.
        if certified.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
            return Err(self.key.failure("it is not the key of the certificate"));
        }
        let mut config = ClientConfig::clone(&base);
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certified));
        // Containers share the sessions of `base`, and a resumed session keeps its client's identity.
        config.resumption = Resumption::default();
        Ok(loaded.insert(Loaded { base, files, config: Arc::new(config) }).config.clone())
    }
}

impl PemFile {
    fn open(&self, files: &Files) -> Result<(File, FileId), String> {
        let path = self.path.as_ref().ok_or(io::ErrorKind::NotFound.into());
        path.and_then(|path| open_pem(&files.tree().find(path)?)).map_err(|error| self.failure(error))
    }

    fn failure(&self, reason: impl std::fmt::Display) -> String {
        match &self.path {
            Some(path) => format!("reading `{path}` ({}): {reason}", self.variable),
            None => format!("a client certificate also needs `{}`", self.variable),
        }
    }
}
