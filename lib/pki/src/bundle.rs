//! Checks signatures against a bundle: one or more CA certificates in PEM.

use crate::PkiError;
use crate::ca::{first_certificate, sha256_hex};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use x509_parser::parse_x509_certificate;

/// The annotation of the EndpointSlice `kubernetes` with the [`bundle_id`] of the CAs that nodes should trust.
pub const BUNDLE_ANNOTATION: &str = "dhow.dev/ca-bundle";

/// Identifies a bundle: the SHA-256 of its text, in hex.
pub fn bundle_id(bundle_pem: &str) -> String {
    sha256_hex(bundle_pem.as_bytes())
}

/// Whether a CA of the bundle signed this DER certificate directly. Dates and names are not checked.
pub fn is_issued_by(cert_der: &[u8], bundle_pem: &str) -> bool {
    parse_x509_certificate(cert_der)
        .is_ok_and(|(_, cert)| verify(bundle_pem, cert.tbs_certificate.as_ref(), &cert.signature_value.data).is_ok())
}

/// [`is_issued_by`] for the first certificate in a PEM text.
pub fn is_issued_by_pem(cert_pem: &str, bundle_pem: &str) -> bool {
    first_certificate(cert_pem).is_ok_and(|der| is_issued_by(&der, bundle_pem))
}

/// Succeeds if a CA of the bundle made the signature.
pub(crate) fn verify(bundle_pem: &str, message: &[u8], signature: &[u8]) -> Result<(), PkiError> {
    for der in CertificateDer::pem_slice_iter(bundle_pem.as_bytes()) {
        let der = der.map_err(|_| PkiError::Pem { what: "certificate" })?;
        let (_, ca) = parse_x509_certificate(&der).map_err(|error| PkiError::Malformed(error.to_string()))?;
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &ca.public_key().subject_public_key.data);
        if key.verify(message, signature).is_ok() {
            return Ok(());
        }
    }
    Err(PkiError::Signature)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Ca, Subject, Usage};
    use dhow_types::Time;

    #[test]
    fn the_key_decides_which_ca_issued_a_certificate() {
        let now = Time::from_secs(1_780_000_000);
        let [ca, namesake] = ["dhow", "dhow"].map(|name| Ca::create(name, now).unwrap());
        let subject = Subject { common_name: "ann".to_owned(), organizations: Vec::new() };
        let cert = ca.issue(&subject, &[], Usage::Client, now, 1000).unwrap().cert_pem;
        assert!(is_issued_by_pem(&cert, ca.cert_pem()));
        assert!(is_issued_by_pem(&cert, &[namesake.cert_pem(), ca.cert_pem()].concat()));
        assert!(!is_issued_by_pem(&cert, namesake.cert_pem()));
        assert!(!is_issued_by_pem(&cert, ""));
    }
}
