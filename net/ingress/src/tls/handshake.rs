//! TLS handshakes with clients: the certificate for the server name, and the verification of client certificates.

use crate::downstream::client::{Client, ClientOrigin};
use crate::proxy::Routes;
use crate::tls::authorities::{self, Authorities};
use crate::tls::keys::Key;
use dhow_pki::{PROVIDER, verify_handshake_signatures};
use dhow_routes::{ClientCheck, ClientMode};
use http::{HeaderMap, HeaderName, HeaderValue};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{Acceptor, NoServerSessionStorage};
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, DistinguishedName, ServerConfig};
use rustls_pki_types::{CertificateDer, UnixTime};
use std::io;
use std::sync::{Arc, OnceLock};
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use x509_parser::objects::{oid_registry, oid2abbrev};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// TLS sessions that clients may go on with, by ticket.
const TICKETS: usize = 2;
/// Total size of the CA names that clients are told. With more, none is sent: the field has room for 64 KiB.
const HINT_BYTES_MAX: usize = 8 << 10;
/// The protocols that are offered to clients and endpoints of HTTP routes.
pub(crate) const HTTP_ALPN: [&[u8]; 2] = [b"h2", b"http/1.1"];
/// The headers that describe a client's certificate, with the names that ingress-nginx uses.
static HEADERS: [HeaderName; 4] = [
    HeaderName::from_static("ssl-client-verify"),
    HeaderName::from_static("ssl-client-subject-dn"),
    HeaderName::from_static("ssl-client-issuer-dn"),
    HeaderName::from_static("ssl-client-cert"),
];

/// The settings that all handshakes of a node share.
pub(crate) struct Handshakes {
    /// It has the self-signed certificate for hosts without one.
    base: ServerConfig,
}

/// The result of a handshake.
pub(crate) struct Session {
    /// In lower case; empty if the client has named none.
    pub(crate) server_name: String,
    /// The verification that the client has passed.
    pub(crate) check: Option<Arc<ClientCheck>>,
    /// The values of [`HEADERS`].
    identity: [Option<HeaderValue>; 4],
}

impl Session {
    /// Replaces the headers that describe the client's certificate, or removes them if the route has not checked it.
    pub(crate) fn describe(client: &Client, is_checked: bool, headers: &mut HeaderMap) {
        // A trusted load balancer may have verified the client itself.
        if !is_checked && (client.caller().is_some() || client.is_relayed) {
            return;
        }
        // Many frameworks read `_` in a name as `-`.
        let is_forged = |name: &&HeaderName| {
            name.as_str().starts_with("ssl")
                && HEADERS.iter().any(|own| own == name.as_str().replace('_', "-").as_str())
        };
        for name in headers.keys().filter(is_forged).cloned().collect::<Vec<_>>() {
            headers.remove(name);
        }
        if let Some(session) = client.session().filter(|_| is_checked) {
            let values = HEADERS.iter().zip(&session.identity);
            headers.extend(values.filter_map(|(name, value)| Some((name.clone(), value.clone()?))));
        }
    }
}

impl Handshakes {
    pub(crate) fn new() -> io::Result<Self> {
        let unknown = Key::unknown().ok_or_else(|| io::Error::other("creating a self-signed certificate failed"))?;
        let versions = ServerConfig::builder_with_provider(PROVIDER.clone()).with_safe_default_protocol_versions();
        let builder = versions.map_err(io::Error::other)?.with_no_client_auth();
        let mut base = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(unknown.0)));
        base.ticketer = rustls::crypto::ring::Ticketer::new().map_err(io::Error::other)?;
        base.send_tls13_tickets = TICKETS;
        Ok(Self { base })
    }

    /// Performs a handshake in which the protocols `alpn` are offered.
    pub(crate) async fn accept(
        &self,
        origin: &ClientOrigin,
        socket: TcpStream,
        alpn: &[&[u8]],
    ) -> io::Result<(TlsStream<TcpStream>, Session)> {
        let started = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
        let server_name = started.client_hello().server_name().unwrap_or("").trim_end_matches('.').to_ascii_lowercase();
        let routes = origin.routing.borrow().routes.clone();
        let listener = routes.table.listeners.get(&origin.port).ok_or(io::ErrorKind::NotFound)?;
        let verifier = listener.client_check(&server_name).map(|check| Arc::new(Verifier::new(check.clone(), &routes)));
        let mut config =
            verifier.as_ref().map_or_else(|| Ok(self.base.clone()), |verifier| self.verifying(verifier))?;
        if let Some(key) = Key::choose(&routes, &listener.certificates(&server_name), &server_name) {
            config.cert_resolver = Arc::new(SingleCertAndKey::from(key.0.clone()));
        }
        config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
        drop(routes);
        let stream = started.into_stream(Arc::new(config)).await?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let identity = verifier.as_ref().map(|verifier| verifier.identity(certificate)).unwrap_or_default();
        Ok((stream, Session { server_name, check: verifier.map(|verifier| verifier.check.clone()), identity }))
    }

    /// Sessions are not resumed, so that each connection is verified by the current CAs.
    fn verifying(&self, verifier: &Arc<Verifier>) -> io::Result<ServerConfig> {
        let versions = ServerConfig::builder_with_provider(PROVIDER.clone()).with_safe_default_protocol_versions();
        let builder = versions.map_err(io::Error::other)?.with_client_cert_verifier(verifier.clone());
        let mut config = builder.with_cert_resolver(self.base.cert_resolver.clone());
        (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
        Ok(config)
    }
}

/// Verifies the client of one connection.
#[derive(Debug)]
struct Verifier {
    check: Arc<ClientCheck>,
    authorities: Vec<Arc<Authorities>>,
    hints: Vec<DistinguishedName>,
    result: OnceLock<Result<(), rustls::Error>>,
}

impl Verifier {
    fn new(check: Arc<ClientCheck>, routes: &Routes) -> Self {
        let authorities = authorities::find(&routes.authorities, &check.authorities);
        let names = || authorities.iter().flat_map(|one| one.of_clients.root_hint_subjects());
        // With hints, a client may withhold a certificate of another CA.
        let has_hints = check.mode != ClientMode::Insecure
            && names().map(|name| name.as_ref().len()).sum::<usize>() <= HINT_BYTES_MAX;
        let hints = names().take_while(|_| has_hints).cloned().collect();
        Self { check, authorities, hints, result: OnceLock::new() }
    }

    fn identity(&self, certificate: Option<&CertificateDer<'_>>) -> [Option<HeaderValue>; 4] {
        let result = match self.result.get() {
            None => "NONE".to_owned(),
            Some(Ok(())) => "SUCCESS".to_owned(),
            Some(Err(error)) => format!("FAILED:{error}"),
        };
        let parsed = certificate.and_then(|der| Some(x509_parser::parse_x509_certificate(der).ok()?.1));
        let [subject, issuer] =
            parsed.map_or([None, None], |one| [one.subject(), one.issuer()].map(|name| Some(rfc_2253(name))));
        let pem = certificate.filter(|_| self.check.passes_certificate).map(|der| dhow_pki::certificate_pem(der));
        let pem = pem.map(|pem| pem.replace('\r', "").replace('\n', "%0A").replace(' ', "%20"));
        let pem = pem.map(|pem| pem.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D"));
        [Some(result), subject, issuer, pem].map(|text| HeaderValue::from_bytes(text?.as_bytes()).ok())
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.check.mode == ClientMode::Required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let intermediates = &intermediates[..intermediates.len().min(self.check.depth_max)];
        let result = self.result.get_or_init(|| {
            let verify =
                |one: &Arc<Authorities>| one.of_clients.verify_client_cert(certificate, intermediates, now).map(drop);
            verdict(self.authorities.iter().map(verify))
        });
        match result {
            Err(error) if self.check.mode != ClientMode::Insecure => Err(error.clone()),
            _ => Ok(ClientCertVerified::assertion()),
        }
    }

    verify_handshake_signatures!();
}

/// Accepts a certificate that one set of CAs accepts and none has revoked.
fn verdict(results: impl Iterator<Item = Result<(), rustls::Error>>) -> Result<(), rustls::Error> {
    let mut verdict = Err(CertificateError::UnknownIssuer.into());
    for result in results {
        if result == Err(CertificateError::Revoked.into()) {
            return result;
        }
        verdict = verdict.or(result);
    }
    verdict
}

/// Formats a name as nginx does. Separators in values are escaped, so that one attribute cannot pass for several.
fn rfc_2253(name: &X509Name<'_>) -> String {
    let escape = |byte: &u8| match byte {
        b',' | b'+' | b'"' | b'\\' | b'<' | b'>' | b';' => format!("\\{}", char::from(*byte)),
        b' '..=b'~' => char::from(*byte).to_string(),
        _ => format!("\\{byte:02X}"),
    };
    let attribute = |one: &AttributeTypeAndValue<'_>| {
        let key =
            oid2abbrev(one.attr_type(), oid_registry()).map_or_else(|_| one.attr_type().to_id_string(), str::to_owned);
        format!("{key}={}", one.as_slice().iter().map(escape).collect::<String>())
    };
    let mut parts: Vec<String> =
        name.iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+")).collect();
    parts.reverse();
    parts.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revocation_counts_even_if_other_authorities_accept_the_certificate() {
        let [revoked, unknown] =
            [CertificateError::Revoked, CertificateError::UnknownIssuer].map(|one| Err(one.into()));
        for (results, expected) in [
            (vec![], &unknown),
            (vec![unknown.clone(), Ok(()), unknown.clone()], &Ok(())),
            (vec![revoked.clone(), Ok(())], &revoked),
            (vec![Ok(()), revoked.clone()], &revoked),
        ] {
            assert_eq!(verdict(results.iter().cloned()), *expected, "{results:?}");
        }
    }
}
