//! Builds rustls configurations from PEM.

use crate::{Identity, PkiError, Trust, certificate_info, foreign_client_config, verify_handshake_signatures};
use parking_lot::RwLock;
use rustls::client::WantsClientCert;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ConfigBuilder, DistinguishedName, RootCertStore, ServerConfig, WantsVerifier};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use std::sync::Arc;
use std::time::Duration;

/// The certificate that a server shows, exchanged while it serves. Clones share it.
#[derive(Clone, Debug)]
pub struct ServerCert(Arc<RwLock<Arc<CertifiedKey>>>);

impl ServerCert {
    pub fn new(identity: &Identity) -> Result<Self, PkiError> {
        Ok(Self(Arc::new(RwLock::new(certified(identity)?))))
    }

    /// Shows `identity` to whoever connects from now on.
    pub fn replace(&self, identity: &Identity) -> Result<(), PkiError> {
        let fresh = certified(identity)?;
        *self.0.write() = fresh;
        Ok(())
    }
}

impl ResolvesServerCert for ServerCert {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.read().clone())
    }
}

fn certified(identity: &Identity) -> Result<Arc<CertifiedKey>, PkiError> {
    let (chain, key) = chain_and_key(identity)?;
    Ok(Arc::new(CertifiedKey::from_der(chain, key, &provider())?))
}

/// Settings for a server that shows `identity`. With a `client_ca_pem` it asks for a client certificate, refuses one
/// of another CA, and lets a caller without one through: those authenticate by token, or are anonymous.
pub fn server_config(
    identity: &Identity,
    client_ca_pem: Option<&str>,
    alpn: &[&str],
) -> Result<ServerConfig, PkiError> {
    let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let builder = match client_ca_pem {
        None => builder.with_no_client_auth(),
        Some(pem) => builder.with_client_cert_verifier(client_verifier(pem)?),
    };
    let (chain, key) = chain_and_key(identity)?;
    let mut config = builder.with_single_cert(chain, key)?;
    config.alpn_protocols = protocols(alpn);
    Ok(config)
}

/// Settings for the API server: its certificate can be exchanged, and a client certificate that is expired or not yet
/// valid passes the handshake. The caller must check its validity at every request: a node that was off for months, or
/// whose certificate was signed on a wrong clock, may ask for a new one and nothing else.
pub fn api_server_config(cert: &ServerCert, client_ca_pem: &str, alpn: &[&str]) -> Result<ServerConfig, PkiError> {
    let verifier = TolerantOfAge { strict: client_verifier(client_ca_pem)? };
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(Arc::new(cert.clone()));
    config.alpn_protocols = protocols(alpn);
    Ok(config)
}

fn client_verifier(ca_pem: &str) -> Result<Arc<dyn ClientCertVerifier>, PkiError> {
    WebPkiClientVerifier::builder_with_provider(Arc::new(roots(ca_pem)?), provider())
        .allow_unauthenticated()
        .build()
        .map_err(|err| PkiError::Malformed(err.to_string()))
}

/// Verifies a client certificate that is not valid now as of the nearest time at which it is.
#[derive(Debug)]
struct TolerantOfAge {
    strict: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for TolerantOfAge {
    fn offer_client_auth(&self) -> bool {
        self.strict.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.strict.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.strict.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let refusal = match self.strict.verify_client_cert(end_entity, intermediates, now) {
            Ok(verified) => return Ok(verified),
            Err(refusal) => refusal,
        };
        let Ok(info) = certificate_info(end_entity) else { return Err(refusal) };
        let [first, last] = [info.not_before, info.not_after].map(|at| u64::try_from(at.as_ms() / 1000).unwrap_or(0));
        match now.as_secs().max(first).min(last) {
            nearest if nearest == now.as_secs() => Err(refusal),
            nearest => {
                let then = UnixTime::since_unix_epoch(Duration::from_secs(nearest));
                self.strict.verify_client_cert(end_entity, intermediates, then)
            }
        }
    }

    verify_handshake_signatures!();
}

/// Settings for a client that trusts `ca_pem` alone and shows `identity` if it has one.
pub fn client_config(ca_pem: &str, identity: Option<&Identity>, alpn: &[&str]) -> Result<ClientConfig, PkiError> {
    client_as(client_builder()?.with_root_certificates(roots(ca_pem)?), identity, alpn)
}

#[expect(clippy::disallowed_methods, reason = "this is the one constructor")]
pub(crate) fn client_builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, PkiError> {
    Ok(ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?)
}

/// The settings that `builder` has come to, for a client that shows `identity` if it has one.
pub(crate) fn client_as(
    builder: ConfigBuilder<ClientConfig, WantsClientCert>,
    identity: Option<&Identity>,
    alpn: &[&str],
) -> Result<ClientConfig, PkiError> {
    let mut config = match identity {
        None => builder.with_no_client_auth(),
        Some(identity) => {
            let (chain, key) = chain_and_key(identity)?;
            builder.with_client_auth_cert(chain, key)?
        }
    };
    config.alpn_protocols = protocols(alpn);
    Ok(config)
}

/// Settings for the one call that a joining node makes before it knows the cluster's CA: any server is accepted,
/// and no secret may be sent. The caller fetches the CA and compares it with its token by
/// [`JoinToken::accepts`](crate::token::JoinToken::accepts).
pub fn pinned_client_config(alpn: &[&str]) -> Result<ClientConfig, PkiError> {
    foreign_client_config(Trust::Anybody, None, alpn)
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    crate::PROVIDER.clone()
}

fn protocols(alpn: &[&str]) -> Vec<Vec<u8>> {
    alpn.iter().map(|name| name.as_bytes().to_vec()).collect()
}

fn roots(ca_pem: &str) -> Result<RootCertStore, PkiError> {
    let mut roots = RootCertStore::empty();
    for cert in CertificateDer::pem_slice_iter(ca_pem.as_bytes()) {
        roots.add(cert.map_err(|_| PkiError::Pem { what: "certificate" })?)?;
    }
    if roots.is_empty() { Err(PkiError::Pem { what: "certificate" }) } else { Ok(roots) }
}

fn chain_and_key(identity: &Identity) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), PkiError> {
    let chain = CertificateDer::pem_slice_iter(identity.cert_pem.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|_| PkiError::Pem { what: "certificate" })?;
    let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes())
        .map_err(|_| PkiError::Pem { what: "private key" })?;
    Ok((chain, key))
}

/// Accepts every server certificate, but checks that the server holds its key.
#[derive(Debug)]
pub(crate) struct AcceptAny;

impl ServerCertVerifier for AcceptAny {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    verify_handshake_signatures!();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Ca, Subject, Usage};
    use dhow_types::Time;

    #[test]
    fn settings_are_made_from_what_the_ca_issued() {
        let now = Time::from_secs(1_780_000_000);
        let ca = Ca::create("dhow", now).unwrap();
        let subject = Subject { common_name: "x".into(), organizations: vec![] };
        let identity = ca.issue(&subject, &[], Usage::Both, now, 1000).unwrap();
        assert!(server_config(&identity, Some(ca.cert_pem()), &["h2"]).is_ok());
        assert!(client_config(ca.cert_pem(), Some(&identity), &["h2"]).is_ok());
        assert!(matches!(client_config("", None, &[]), Err(PkiError::Pem { what: "certificate" })));
        assert!(matches!(
            server_config(&Identity { cert_pem: identity.cert_pem, key_pem: String::new() }, None, &[]),
            Err(PkiError::Pem { what: "private key" })
        ));
    }

    #[test]
    fn a_certificate_that_is_over_is_let_through_and_a_strange_one_is_not() {
        let now = Time::from_secs(1_780_000_000);
        let ca = Ca::create("dhow", now).unwrap();
        let other = Ca::create("dhow", now).unwrap();
        let verifier = TolerantOfAge { strict: client_verifier(ca.cert_pem()).unwrap() };
        let subject = Subject { common_name: "system:node:n1".into(), organizations: vec![] };
        let day_s = 24 * 3600;
        let at = |days: u64| UnixTime::since_unix_epoch(Duration::from_secs(1_780_000_000 + days * day_s));
        let verify = |ca: &Ca, usage: Usage, days: u64| {
            let identity = ca.issue(&subject, &[], usage, now, 30 * day_s * 1000).unwrap();
            verifier.verify_client_cert(&crate::ca::first_certificate(&identity.cert_pem).unwrap(), &[], at(days))
        };
        assert!(verify(&ca, Usage::Client, 1).is_ok());
        assert!(verifier.strict.root_hint_subjects().len() == 1);
        assert!(verify(&ca, Usage::Both, 300).is_ok());
        assert!(verify(&ca, Usage::Server, 300).is_err(), "not for clients");
        assert!(verify(&other, Usage::Both, 1).is_err());
        assert!(verify(&other, Usage::Both, 300).is_err());
        for (ca, is_accepted) in [(&ca, true), (&other, false)] {
            let future = ca.issue(&subject, &[], Usage::Both, now + 400 * day_s * 1000, 1000).unwrap();
            let der = crate::ca::first_certificate(&future.cert_pem).unwrap();
            assert_eq!(verifier.verify_client_cert(&der, &[], at(1)).is_ok(), is_accepted);
        }
    }

    #[test]
    fn a_servers_certificate_is_exchanged_while_it_serves() {
        let now = Time::from_secs(1_780_000_000);
        let ca = Ca::create("dhow", now).unwrap();
        let subject = Subject { common_name: "x".into(), organizations: vec![] };
        let issue = || ca.issue(&subject, &[], Usage::Both, now, 1000).unwrap();
        let first = issue();
        let second = issue();
        let cert = ServerCert::new(&first).unwrap();
        assert!(api_server_config(&cert, ca.cert_pem(), &["h2"]).is_ok());
        let shown = |cert: &ServerCert| cert.0.read().cert[0].to_vec();
        let before = shown(&cert);
        assert!(cert.replace(&Identity { key_pem: String::new(), ..first }).is_err());
        assert_eq!(shown(&cert), before);
        cert.replace(&second).unwrap();
        assert_eq!(shown(&cert), crate::ca::first_certificate(&second.cert_pem).unwrap().to_vec());
    }
}
