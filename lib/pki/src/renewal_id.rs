//! The identifier under which an ACME server publishes a certificate's renewal information (RFC 9773 §4.1).

use crate::ca::first_certificate;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use x509_parser::extensions::ParsedExtension;

/// Maximum size of a key identifier or serial number. Real ones have up to 32 bytes; a longer one gives no identifier.
const PART_BYTES_MAX: usize = 64;

/// Returns the identifier of the first certificate in a PEM text, or `None` if it does not name its issuer's key.
pub fn renewal_id(cert_pem: &str) -> Option<String> {
    let der = first_certificate(cert_pem).ok()?;
    let (_, cert) = x509_parser::parse_x509_certificate(&der).ok()?;
    let key = cert.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(authority) => Some(authority.key_identifier.as_ref()?.0),
        _ => None,
    })?;
    let encode = |part: &[u8]| (part.len() <= PART_BYTES_MAX).then(|| URL_SAFE_NO_PAD.encode(part));
    Some(format!("{}.{}", encode(key)?, encode(cert.raw_serial())?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyIdMethod, KeyPair};

    #[test]
    fn the_identifier_has_the_issuers_key_and_the_encoded_serial_number() {
        for (key_id, expected) in [(Some(vec![0xfb, 0xff]), Some("-_8.AIAB")), (Some(vec![1; 65]), None), (None, None)]
        {
            let mut params = CertificateParams::default();
            // DER puts a zero before a first byte of 128 or more.
            params.serial_number = Some(vec![0x80, 1].into());
            params.use_authority_key_identifier_extension = key_id.is_some();
            params.key_identifier_method = KeyIdMethod::PreSpecified(key_id.unwrap_or_default());
            let cert = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            assert_eq!(renewal_id(&cert.pem()).as_deref(), expected);
        }
    }
}
