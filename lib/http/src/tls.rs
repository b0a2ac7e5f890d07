//! TLS for the clients of outside servers: registries, S3, token issuers, webhooks, collectors and ACME.

use crate::{CredentialError, CredentialFile, system_roots};
use dhow_pki::{PkiError, Trust, foreign_client_config};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time after which the system's CAs are read again. They are hundreds of files, too many for each connection.
const SYSTEM_AGE_MAX: Duration = Duration::from_secs(300);

/// The certificates that a client trusts. Each is a CA, or the server's own certificate.
#[derive(Clone, Debug, Default)]
pub enum Roots {
    #[default]
    System,
    /// Only those in a PEM file.
    File(CredentialFile),
    SystemAndFile(CredentialFile),
    /// Only those in a PEM text.
    Pem(Vec<u8>),
}

/// The reason why a client has no certificates to trust.
#[derive(Debug, thiserror::Error)]
pub enum RootsError {
    #[error(transparent)]
    Unreadable(#[from] CredentialError),
    #[error("`{}` contains no PEM certificate", .0.display())]
    EmptyFile(PathBuf),
    #[error("no system CA certificates found: install `ca-certificates`, or configure the server's CA")]
    EmptySystem,
    #[error(transparent)]
    Invalid(#[from] PkiError),
    #[error("loading the CA certificates was interrupted")]
    Interrupted,
}

/// The TLS settings of a client, which follow the changes of its CA file. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Tls(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    roots: Roots,
    last: Mutex<Option<Built>>,
}

/// A configuration, which is reused so that its sessions can be resumed.
#[derive(Debug)]
struct Built {
    pem: Vec<u8>,
    at: Instant,
    config: Arc<ClientConfig>,
}

impl Roots {
    /// Trusts only the file if there is one, and else the system's CAs.
    pub fn file_or_system(path: Option<impl Into<PathBuf>>) -> Self {
        path.map_or(Self::System, |path| Self::File(CredentialFile::new(path)))
    }

    /// Trusts only the PEM text unless it is empty, and else the system's CAs.
    pub fn pem_or_system(pem: &[u8]) -> Self {
        if pem.is_empty() { Self::System } else { Self::Pem(pem.to_vec()) }
    }
}

impl Tls {
    /// Creates the settings without reading anything.
    pub fn new(roots: Roots) -> Self {
        Self(Arc::new(Inner { roots, last: Mutex::default() }))
    }

    /// Returns the configuration for a new HTTP/1.1 connection. Reads the certificates on a blocking thread.
    pub async fn config(&self) -> Result<Arc<ClientConfig>, RootsError> {
        let tls = self.clone();
        dhow_tasks::spawn_blocking(move || tls.config_blocking()).await.map_err(|_| RootsError::Interrupted)?
    }

    /// Like [`Tls::config`], on this thread. Callers use it to refuse a bad setting when the process starts.
    pub fn config_blocking(&self) -> Result<Arc<ClientConfig>, RootsError> {
        let pem = match &self.0.roots {
            Roots::System => Vec::new(),
            Roots::File(file) | Roots::SystemAndFile(file) => file.read_blocking()?,
            Roots::Pem(pem) => pem.clone(),
        };
        let mut last = self.0.last.lock();
        if let Some(built) = last.as_ref().filter(|built| built.pem == pem && built.at.elapsed() < SYSTEM_AGE_MAX) {
            return Ok(built.config.clone());
        }
        let config = Arc::new(build(&self.0.roots, &pem)?);
        *last = Some(Built { pem, at: Instant::now(), config: config.clone() });
        Ok(config)
    }
}

fn build(roots: &Roots, pem: &[u8]) -> Result<ClientConfig, RootsError> {
    let mut trusted: Vec<_> = CertificateDer::pem_slice_iter(pem).flatten().collect();
    match roots {
        Roots::File(file) | Roots::SystemAndFile(file) if trusted.is_empty() => {
            return Err(RootsError::EmptyFile(file.path().to_owned()));
        }
        Roots::File(_) | Roots::Pem(_) => {}
        Roots::System | Roots::SystemAndFile(_) => {
            trusted.extend(system_roots());
            if trusted.is_empty() {
                return Err(RootsError::EmptySystem);
            }
        }
    }
    Ok(foreign_client_config(Trust::Authorities(&trusted), None, &["http/1.1"])?)
}
