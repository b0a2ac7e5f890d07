//! TLS configuration for clients and servers: TLS 1.3 only, and both sides present a certificate from the cluster's CA.

use crate::NODE_PREFIX;
use crate::error::QuicError;
use crate::site_peers::SitePeers;
use dhow_pki::verify_handshake_signatures;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DistinguishedName, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use std::fmt;
use std::sync::Arc;

/// The protocol's name and version.
const ALPN: &[u8] = b"dhow/1";

/// Who this side is and whom it trusts.
#[derive(Clone)]
pub struct Tls {
    /// The cluster's CA.
    pub ca_pem: String,
    /// This side's certificate, for use as server and as client.
    pub cert_pem: String,
    /// Its key.
    pub key_pem: String,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("cert_pem", &self.cert_pem).finish_non_exhaustive()
    }
}

impl Tls {
    pub(crate) fn server(&self, peers: &SitePeers) -> Result<QuicServerConfig, QuicError> {
        let provider = dhow_pki::PROVIDER.clone();
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(self.roots()?), provider.clone())
            .build()
            .map_err(identity)?;
        let mut config = rustls::ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(identity)?
            .with_client_cert_verifier(Arc::new(CallerVerifier(verifier, peers.clone())))
            .with_single_cert(self.chain()?, self.key()?)
            .map_err(identity)?;
        config.alpn_protocols = vec![ALPN.to_vec()];
        QuicServerConfig::try_from(config).map_err(identity)
    }

    #[expect(clippy::disallowed_methods, reason = "the peer is one of the cluster's nodes")]
    pub(crate) fn client(&self, peers: &SitePeers) -> Result<QuicClientConfig, QuicError> {
        let provider = dhow_pki::PROVIDER.clone();
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(self.roots()?), provider.clone())
            .build()
            .map_err(identity)?;
        let mut config = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(identity)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(NodeVerifier(verifier, peers.clone())))
            .with_client_auth_cert(self.chain()?, self.key()?)
            .map_err(identity)?;
        config.alpn_protocols = vec![ALPN.to_vec()];
        QuicClientConfig::try_from(config).map_err(identity)
    }

    fn roots(&self) -> Result<RootCertStore, QuicError> {
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_slice_iter(self.ca_pem.as_bytes()) {
            roots.add(root.map_err(identity)?).map_err(identity)?;
        }
        if roots.is_empty() {
            return Err(QuicError::Identity("no CA certificate".to_owned()));
        }
        Ok(roots)
    }

    fn chain(&self) -> Result<Vec<CertificateDer<'static>>, QuicError> {
        CertificateDer::pem_slice_iter(self.cert_pem.as_bytes()).collect::<Result<_, _>>().map_err(identity)
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>, QuicError> {
        PrivateKeyDer::from_pem_slice(self.key_pem.as_bytes()).map_err(identity)
    }
}

fn identity(error: impl fmt::Display) -> QuicError {
    QuicError::Identity(error.to_string())
}

/// Verifies a server by a DNS name in its certificate, or a node by its common name. The certificate of a node lacks
/// its name as a DNS name if that is also a name of the API server.
#[derive(Debug)]
struct NodeVerifier(Arc<WebPkiServerVerifier>, SitePeers);

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let is_that_node = || {
            let subject = dhow_pki::subject_of(end_entity);
            subject.is_ok_and(|subject| subject.common_name.strip_prefix(NODE_PREFIX) == Some(&*server_name.to_str()))
        };
        let now = self.1.time_for(end_entity, now);
        match self.0.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
            // The name is checked last, after the chain, the validity and the usage.
            Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if is_that_node() => Ok(ServerCertVerified::assertion()),
            verified => verified,
        }
    }

    verify_handshake_signatures!();
}

/// Verifies a caller, with the clock rule of [`SitePeers`].
#[derive(Debug)]
struct CallerVerifier(Arc<dyn ClientCertVerifier>, SitePeers);

impl ClientCertVerifier for CallerVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.0.verify_client_cert(end_entity, intermediates, self.1.time_for(end_entity, now))
    }

    verify_handshake_signatures!();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SiteMember;
    use dhow_pki::{Ca, KeyId, Subject, Usage, new_csr};
    use dhow_types::{NodeName, Time};
    use std::time::Duration;

    #[test]
    fn only_the_known_key_of_a_site_peer_is_accepted_at_any_time() {
        let issued = Time::from_secs(1_780_000_000);
        let [ca, foreign] = ["dhow", "other"].map(|name| Ca::create(name, issued).unwrap());
        let (csr, key_pem) = new_csr("a").unwrap();
        let key = KeyId::of_private_key(&key_pem).unwrap();
        for (signer, name, own_site, known_key, expected) in [
            (&ca, "system:node:a", Some("shop"), key.as_str(), [true, true, true]),
            (&ca, "system:node:a", Some("shop"), "replaced", [false, true, false]),
            (&ca, "system:node:a", Some("depot"), key.as_str(), [false, true, false]),
            (&ca, "system:node:a", None, key.as_str(), [false, true, false]),
            (&ca, "system:node:b", Some("shop"), key.as_str(), [false, true, false]),
            (&foreign, "system:node:a", Some("shop"), key.as_str(), [false, false, false]),
        ] {
            let peers = SitePeers::default();
            peers.set(NodeName::new("a"), Some(SiteMember { site: "shop".to_owned(), key: known_key.to_owned() }));
            peers.set_own_site(own_site);
            let subject = Subject { common_name: name.to_owned(), organizations: Vec::new() };
            let cert_pem = signer.sign_csr(&csr, &subject, &[], Usage::Both, issued, 1).unwrap();
            let tls = Tls { ca_pem: ca.cert_pem().to_owned(), cert_pem, key_pem: key_pem.clone() };
            let roots = Arc::new(tls.roots().unwrap());
            let provider = dhow_pki::PROVIDER.clone();
            let callers = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build().unwrap();
            let servers = WebPkiServerVerifier::builder_with_provider(roots, provider).build().unwrap();
            let callers = CallerVerifier(callers, peers.clone());
            let servers = NodeVerifier(servers, peers);
            let cert = tls.chain().unwrap().remove(0);
            let node = ServerName::try_from(&name[NODE_PREFIX.len()..]).unwrap();
            let times = [5, 1_780_000_000, 4_000_000_000].map(|at| UnixTime::since_unix_epoch(Duration::from_secs(at)));
            let row = format!("{name} {own_site:?} {known_key}");
            assert_eq!(times.map(|now| callers.verify_client_cert(&cert, &[], now).is_ok()), expected, "{row}");
            assert_eq!(
                times.map(|now| servers.verify_server_cert(&cert, &[], &node, &[], now).is_ok()),
                expected,
                "{row}"
            );
        }
    }
}
