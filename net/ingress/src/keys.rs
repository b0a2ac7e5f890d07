//! TLS certificates and keys, selected by server name.

use crate::proxy::Routing;
use rustls::crypto::ring::default_provider;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use std::fmt;
use std::sync::Arc;
use tokio::sync::watch;

/// A key with its certificates.
#[derive(Clone)]
pub struct Key(pub(crate) Arc<CertifiedKey>);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

/// Why a Secret is no key of a host.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// Nothing that could be a certificate.
    #[error("`tls.crt` contains no PEM certificate")]
    NoCertificate,
    /// Nothing that could be a key.
    #[error("`tls.key` contains no PEM private key")]
    NoKey,
    /// They are for different keys, or of a kind that nobody knows.
    #[error("`tls.crt` and `tls.key` do not match: {0}")]
    Mismatch(String),
}

impl Key {
    /// From the texts of a Secret.
    pub fn parse(certificates: &[u8], key: &[u8]) -> Result<Self, KeyError> {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(certificates).collect();
        let chain = chain.ok().filter(|chain| !chain.is_empty()).ok_or(KeyError::NoCertificate)?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| KeyError::NoKey)?;
        let made = CertifiedKey::from_der(chain, key, &default_provider());
        made.map(|key| Self(Arc::new(key))).map_err(|error| KeyError::Mismatch(error.to_string()))
    }

    /// A key that nobody vouches for, for hosts without one.
    pub(crate) fn unknown() -> Option<Self> {
        let made = rcgen::generate_simple_self_signed(vec!["ingress.dhow.invalid".to_owned()]).ok()?;
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(made.signing_key.serialize_der()));
        let key = CertifiedKey::from_der(vec![made.cert.der().clone()], key, &default_provider()).ok()?;
        Some(Self(Arc::new(key)))
    }
}

/// Finds the key for the host that a client names.
#[derive(Debug)]
pub(crate) struct KeyFinder {
    pub(crate) routing: watch::Receiver<Arc<Routing>>,
    pub(crate) port: u16,
    pub(crate) unknown: Option<Key>,
}

impl ResolvesServerCert for KeyFinder {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().unwrap_or("").to_ascii_lowercase();
        let routing = self.routing.borrow();
        let secrets = routing.routes.table.listeners.get(&self.port).map(|port| port.certificates(&name));
        let found = secrets.into_iter().flatten().find_map(|secret| routing.routes.keys.get(secret));
        let found = found.map(|key| key.0.clone());
        found.or_else(|| self.unknown.as_ref().map(|key| key.0.clone()))
    }
}
