//! TLS to endpoints: the verification of their certificates, and the certificate that the proxy presents.

use crate::proxy::Routes;
use crate::tls::authorities::{self, Authorities};
use crate::tls::keys::Key;
use dhow_pki::{PROVIDER, verify_handshake_signatures};
use dhow_routes::{AltName, Host, ObjectName, ServerCheck};
use dhow_switch::Stream;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, RootCertStore};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, LazyLock, OnceLock, Weak};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use x509_parser::extensions::GeneralName;

static SYSTEM: LazyLock<RootCertStore> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(dhow_http::system_roots());
    roots
});

/// Makes the TLS connections of upstreams with the same settings, CAs and key.
pub(crate) struct Connector {
    /// Differs from that of every earlier connector, so that no connection outlives its settings.
    pub(crate) id: u64,
    check: Option<Arc<ServerCheck>>,
    authorities: Vec<Arc<Authorities>>,
    key: Option<Key>,
    tls: OnceLock<Result<TlsConnector, rustls::Error>>,
}

impl PartialEq for Connector {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for Connector {}

impl PartialOrd for Connector {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Connector {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.id.cmp(&other.id)
    }
}

type Settings = (Option<Arc<ServerCheck>>, Option<ObjectName>);

/// The connectors that are in use.
#[derive(Default)]
pub(crate) struct Connectors {
    known: BTreeMap<Settings, Weak<Connector>>,
    made: u64,
}

impl Connectors {
    pub(crate) fn get(&mut self, routes: &Routes, settings: Settings) -> Arc<Connector> {
        let check = settings.0.clone();
        let key = settings.1.as_ref().and_then(|name| routes.keys.get(name)).cloned();
        let authorities =
            authorities::find(&routes.authorities, check.as_ref().map_or(&[], |check| &check.authorities));
        let slot = self.known.entry(settings).or_default();
        let is_current = |known: &Arc<Connector>| {
            let address = |key: &Option<Key>| key.as_ref().map(|key| Arc::as_ptr(&key.0));
            known.authorities.iter().map(Arc::as_ptr).eq(authorities.iter().map(Arc::as_ptr))
                && address(&known.key) == address(&key)
        };
        if let Some(known) = slot.upgrade().filter(is_current) {
            return known;
        }
        self.made += 1;
        let connector = Arc::new(Connector { id: self.made, check, authorities, key, tls: OnceLock::new() });
        *slot = Arc::downgrade(&connector);
        connector
    }

    pub(crate) fn forget_unused(&mut self) {
        self.known.retain(|_, connector| connector.strong_count() > 0);
    }
}

impl Connector {
    /// The one without a check and a key.
    pub(crate) fn unverified() -> Arc<Self> {
        static ONE: LazyLock<Arc<Connector>> = LazyLock::new(|| {
            Arc::new(Connector { id: 0, check: None, authorities: Vec::new(), key: None, tls: OnceLock::new() })
        });
        ONE.clone()
    }

    /// Performs the handshake. The server name is that of the check, or else `host`.
    pub(crate) async fn connect(&self, stream: Stream, host: &str, alpn: &[&[u8]]) -> io::Result<TlsStream<Stream>> {
        let name = match &self.check {
            Some(check) => ServerName::try_from(check.name.clone()),
            None => ServerName::try_from(host.to_owned()).or_else(|_| ServerName::try_from("localhost")),
        };
        let tls = self.tls.get_or_init(|| self.build()).as_ref().map_err(|error| io::Error::other(error.clone()))?;
        tls.with_alpn(alpn.iter().map(|name| name.to_vec()).collect())
            .connect(name.map_err(io::Error::other)?, stream)
            .await
    }

    #[expect(clippy::disallowed_methods, reason = "endpoints are verified by the rules of their route")]
    fn build(&self) -> Result<TlsConnector, rustls::Error> {
        let verifier = Verifier { check: self.check.clone(), roots: authorities::merged(&self.authorities) };
        let builder = ClientConfig::builder_with_provider(PROVIDER.clone()).with_safe_default_protocol_versions()?;
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let config = match &self.key {
            Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key.0.clone()))),
            None => builder.with_no_client_auth(),
        };
        Ok(TlsConnector::from(Arc::new(config)))
    }
}

/// Whether a handshake failed because the endpoint's certificate is not trusted.
pub(crate) fn is_untrusted(error: &io::Error) -> bool {
    matches!(error.get_ref().and_then(|inner| inner.downcast_ref()), Some(rustls::Error::InvalidCertificate(_)))
}

/// Without a check it accepts any certificate, as ingress-nginx does: the endpoint is known by its address.
#[derive(Debug)]
struct Verifier {
    check: Option<Arc<ServerCheck>>,
    roots: RootCertStore,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(check) = &self.check else { return Ok(ServerCertVerified::assertion()) };
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = PROVIDER.signature_verification_algorithms.all;
        let roots = if check.trusts_system { &*SYSTEM } else { &self.roots };
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms)?;
        if check.alt_names.is_empty() {
            verify_server_name(&parsed, name)?;
        } else if !check.alt_names.iter().any(|name| has_alt_name(certificate, &parsed, name)) {
            return Err(CertificateError::NotValidForName.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_handshake_signatures!();
}

fn has_alt_name(certificate: &CertificateDer<'_>, parsed: &ParsedCertificate<'_>, wanted: &AltName) -> bool {
    if let AltName::Dns(name) = wanted
        && let Ok(name) = ServerName::try_from(name.as_str())
    {
        return verify_server_name(parsed, &name).is_ok();
    }
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate) else { return false };
    let names = certificate.subject_alternative_name().ok().flatten();
    names.iter().flat_map(|names| &names.value.general_names).any(|name| match (name, wanted) {
        (GeneralName::URI(uri), AltName::Uri(wanted)) => uri == wanted,
        (GeneralName::DNSName(name), AltName::Dns(wildcard)) => {
            Host::parse(wildcard).covers(&name.to_ascii_lowercase())
        }
        _ => false,
    })
}
