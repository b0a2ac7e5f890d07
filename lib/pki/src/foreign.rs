//! The TLS configuration of every client of a server that is not the cluster's.

use crate::tls::{AcceptAny, client_as, client_builder, provider};
use crate::{Identity, PkiError, certificate_info, verify_handshake_signatures};
use dhow_types::Time;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::Arc;

/// Whom a server's certificate has to be from.
#[derive(Clone, Copy, Debug)]
pub enum Trust<'a> {
    /// The certificates of a PEM text: authorities, or the server's own one.
    Bundle(&'a [u8]),
    /// These authorities.
    Authorities(&'a [CertificateDer<'static>]),
    /// Anybody: who is connected to is not checked.
    Anybody,
}

/// Settings for a client of a server that is not the cluster's.
pub fn foreign_client_config(
    trust: Trust<'_>,
    identity: Option<&Identity>,
    alpn: &[&str],
) -> Result<ClientConfig, PkiError> {
    let trusted: Vec<CertificateDer<'static>> = match trust {
        Trust::Bundle(pem) => CertificateDer::pem_slice_iter(pem).flatten().collect(),
        Trust::Authorities(all) => all.to_vec(),
        Trust::Anybody => Vec::new(),
    };
    let builder = client_builder()?.dangerous();
    let builder = match trust {
        Trust::Anybody => builder.with_custom_certificate_verifier(Arc::new(AcceptAny)),
        _ => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(trusted.iter().cloned());
            let authorities = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build();
            let authorities = authorities.map_err(|_| PkiError::Pem { what: "CA certificate" })?;
            builder.with_custom_certificate_verifier(Arc::new(Pinned { trusted, authorities }))
        }
    };
    client_as(builder, identity, alpn)
}

/// Accepts a certificate that a trusted CA has signed, or that is itself trusted. `openssl req -x509` marks a
/// self-signed certificate as a CA, which rustls alone refuses for a server.
#[derive(Debug)]
struct Pinned {
    trusted: Vec<CertificateDer<'static>>,
    authorities: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if !self.trusted.iter().any(|trusted| trusted == end_entity) {
            // rustls refuses it too, but blames its mark as a CA and not the missing trust.
            if is_self_signed_authority(end_entity) {
                return Err(CertificateError::UnknownIssuer.into());
            }
            return self.authorities.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now);
        }
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
        let facts = certificate_info(end_entity).map_err(|_| CertificateError::BadEncoding)?;
        let now = Time::from_secs(i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
        if now < facts.not_before {
            return Err(CertificateError::NotValidYet.into());
        }
        if facts.is_expired(now) {
            return Err(CertificateError::Expired.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_handshake_signatures!();
}

fn is_self_signed_authority(der: &[u8]) -> bool {
    let Ok((_, cert)) = x509_parser::parse_x509_certificate(der) else { return false };
    cert.is_ca() && cert.subject().as_raw() == cert.issuer().as_raw()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Ca, San, Subject, Usage, ca::first_certificate};

    #[test]
    fn a_certificate_is_good_if_the_bundle_has_it_or_its_authority() {
        let now = Time::from_secs(1_780_000_000);
        let ca = Ca::create("a.b.svc", now).unwrap();
        let subject = Subject { common_name: "x".into(), organizations: vec![] };
        let sans = [San::Dns("a.b.svc".into())];
        let issued = ca.issue(&subject, &sans, Usage::Server, now, 1000 * 3600).unwrap().cert_pem;
        let own = issued.clone();
        let verify = |bundle: &str, cert: &str, name: &str, hours: u64| {
            let trusted: Vec<_> = CertificateDer::pem_slice_iter(bundle.as_bytes()).flatten().collect();
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(trusted.iter().cloned());
            let authorities = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build().unwrap();
            let name = ServerName::try_from(name.to_owned()).unwrap();
            let at = UnixTime::since_unix_epoch(std::time::Duration::from_secs(1_780_000_000 + hours * 3600));
            Pinned { trusted, authorities }.verify_server_cert(&first_certificate(cert).unwrap(), &[], &name, &[], at)
        };
        for (bundle, name, hours, want) in [
            (ca.cert_pem(), "a.b.svc", 0, true),
            (&own, "a.b.svc", 0, true),
            (&own, "c.b.svc", 0, false),
            (&own, "a.b.svc", 2, false),
            (ca.cert_pem(), "a.b.svc", 2, false),
        ] {
            assert_eq!(verify(bundle, &issued, name, hours).is_ok(), want, "{name} {hours}");
        }
        let other = Ca::create("a.b.svc", now).unwrap();
        assert!(verify(other.cert_pem(), &issued, "a.b.svc", 0).is_err());
        let refusal = verify(other.cert_pem(), ca.cert_pem(), "a.b.svc", 0).unwrap_err();
        assert_eq!(refusal, rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer));
        assert!(foreign_client_config(Trust::Bundle(b"none"), None, &[]).is_err());
        assert!(foreign_client_config(Trust::Anybody, None, &["http/1.1"]).is_ok());
    }
}
