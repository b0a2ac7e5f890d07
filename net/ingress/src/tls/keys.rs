//! TLS certificates and keys, selected by server name.

use crate::proxy::Routes;
use dhow_pki::PROVIDER;
use dhow_routes::ObjectName;
use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName};
use std::fmt;
use std::sync::Arc;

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
        let made = CertifiedKey::from_der(chain, key, &PROVIDER);
        made.map(|key| Self(Arc::new(key))).map_err(|error| KeyError::Mismatch(error.to_string()))
    }

    /// The key of the first Secret that exists, unless a later one of the same namespace fits the server name better.
    pub(crate) fn choose<'a>(routes: &'a Routes, secrets: &[&ObjectName], name: &str) -> Option<&'a Self> {
        let mut found = secrets.iter().filter_map(|secret| Some((&secret.namespace, routes.keys.get(secret)?)));
        let (namespace, first) = found.next()?;
        let mut others = found.filter(|(of, _)| *of == namespace).map(|(_, key)| key).peekable();
        if others.peek().is_none() || first.covers(name) {
            return Some(first);
        }
        others.find(|key| key.covers(name)).or(Some(first))
    }

    fn covers(&self, name: &str) -> bool {
        let certificate = self.0.cert.first().and_then(|first| ParsedCertificate::try_from(first).ok());
        certificate
            .zip(ServerName::try_from(name).ok())
            .is_some_and(|(one, name)| verify_server_name(&one, &name).is_ok())
    }

    /// A key that nobody vouches for, for hosts without one.
    pub(crate) fn unknown() -> Option<Self> {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).ok()?;
        let params = rcgen::CertificateParams::new(["ingress.dhow.invalid".to_owned()]).ok()?;
        let certificate = params.self_signed(&pair).ok()?;
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(pair.serialize_der()));
        let key = CertifiedKey::from_der(vec![certificate.der().clone()], key, &PROVIDER).ok()?;
        Some(Self(Arc::new(key)))
    }
}
