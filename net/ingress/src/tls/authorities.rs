//! CA certificates from ConfigMaps and Secrets.

use dhow_pki::PROVIDER;
use dhow_routes::Source;
use rustls::RootCertStore;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Certificates in one `ca.crt`: more than a system's bundle has. An object with more is not used.
const CERTIFICATES_MAX: usize = 256;

/// The CAs of one object, with their revocation lists.
#[derive(Debug)]
pub struct Authorities {
    roots: Arc<RootCertStore>,
    /// Built once, because parsing a revocation list takes much longer than a handshake.
    pub(crate) of_clients: Arc<dyn ClientCertVerifier>,
}

/// The reason that an object's CAs cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthorityError {
    /// No CA at all.
    #[error("`ca.crt` contains no valid PEM certificate")]
    NoCertificate,
    /// Too many.
    #[error("`ca.crt` has more than {CERTIFICATES_MAX} certificates")]
    TooMany,
    /// A revocation list that cannot be read. Skipping it would admit revoked certificates.
    #[error("`ca.crl` is not a valid PEM revocation list")]
    InvalidRevocations,
}

impl Authorities {
    /// Parses `ca.crt`, and `ca.crl`, which can be empty.
    pub fn parse(certificates: &[u8], revocations: &[u8]) -> Result<Self, AuthorityError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(
            CertificateDer::pem_slice_iter(certificates).flatten().take(CERTIFICATES_MAX + 1),
        );
        let revoked: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(revocations).collect();
        let revoked = revoked.ok().filter(|lists| lists.is_empty() == revocations.trim_ascii().is_empty());
        let roots = match roots.len() {
            0 => return Err(AuthorityError::NoCertificate),
            1..=CERTIFICATES_MAX => Arc::new(roots),
            _ => return Err(AuthorityError::TooMany),
        };
        let builder = WebPkiClientVerifier::builder_with_provider(roots.clone(), PROVIDER.clone());
        let of_clients = revoked.and_then(|lists| builder.with_crls(lists).build().ok());
        Ok(Self { roots, of_clients: of_clients.ok_or(AuthorityError::InvalidRevocations)? })
    }
}

/// The CAs of those sources that exist.
pub(crate) fn find(all: &BTreeMap<Source, Arc<Authorities>>, sources: &[Source]) -> Vec<Arc<Authorities>> {
    BTreeSet::from_iter(sources).into_iter().filter_map(|source| all.get(source).cloned()).collect()
}

pub(crate) fn merged(all: &[Arc<Authorities>]) -> RootCertStore {
    all.iter().flat_map(|one| one.roots.roots.iter().cloned()).collect()
}
