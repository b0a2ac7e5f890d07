//! Keys, requests and trust anchors for the certificates of Pods, whose signers are outside the cluster's CA.

use crate::request::pem;
use crate::{KeyId, PkiError, SigningRequest};
use dhow_types::Time;
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use std::collections::BTreeSet;
use x509_parser::parse_x509_certificate;
use x509_parser::pem::Pem;

/// A new private key, and the proof that its holder asks for a certificate.
pub struct PodKey {
    /// PKCS #8.
    pub pem: String,
    /// A PKCS #10 request without a subject, in DER.
    pub request: Vec<u8>,
}

impl PodKey {
    /// Generates a key of a `keyType` of Kubernetes. Returns `None` for the types that `ring` cannot generate.
    pub fn generate(key_type: &str) -> Result<Option<Self>, PkiError> {
        let key = KeyPair::generate_for(match key_type {
            "ECDSAP256" => &rcgen::PKCS_ECDSA_P256_SHA256,
            "ECDSAP384" => &rcgen::PKCS_ECDSA_P384_SHA384,
            "ED25519" => &rcgen::PKCS_ED25519,
            _ => return Ok(None),
        })?;
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        let request = params.serialize_request(&key)?.der().to_vec();
        Ok(Some(Self { pem: pem("PRIVATE KEY", &portable(key.serialize_der())), request }))
    }
}

/// `ring` writes an Ed25519 key in version 2 of PKCS #8, which OpenSSL 3.0 cannot read. Version 1 omits the public key.
fn portable(der: Vec<u8>) -> Vec<u8> {
    const VERSION: &[u8] = &[2, 1, 1];
    const ALGORITHM_AND_HEADER: &[u8] = &[0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
    let rest = der.get(2..).and_then(|it| it.strip_prefix(VERSION)?.strip_prefix(ALGORITHM_AND_HEADER));
    match rest.and_then(|rest| rest.get(..32)) {
        Some(seed) => [&[0x30, 0x2e, 2, 1, 0], ALGORITHM_AND_HEADER, seed].concat(),
        None => der,
    }
}

impl SigningRequest {
    /// Reads a request in DER, and checks its signature.
    pub fn from_der(der: &[u8]) -> Result<Self, PkiError> {
        Self::parse(pem("CERTIFICATE REQUEST", der).as_bytes())
    }
}

/// One certificate of a chain or a trust bundle.
pub struct ListedCertificate {
    /// Without comments, and with lines of the usual length.
    pub pem: String,
    pub key: KeyId,
    pub is_ca: bool,
    pub not_before: Time,
    pub not_after: Time,
}

/// Reads a PEM text with one or more different certificates and no other block. The error names the faulty entry.
pub fn list_certificates(text: &str) -> Result<Vec<ListedCertificate>, String> {
    let mut listed = Vec::new();
    let mut seen = BTreeSet::new();
    for (i, block) in Pem::iter_from_buffer(text.as_bytes()).enumerate() {
        let block = block.map_err(|_| format!("entry {i} is not a valid PEM block"))?;
        if block.label != "CERTIFICATE" {
            return Err(format!("entry {i} has bad block type: {:.64}", block.label));
        }
        let (_, cert) =
            parse_x509_certificate(&block.contents).map_err(|_| format!("entry {i} does not parse as X.509"))?;
        listed.push(ListedCertificate {
            pem: pem("CERTIFICATE", &block.contents),
            key: KeyId::of_public_key(&cert.public_key().subject_public_key.data),
            is_ca: cert.is_ca(),
            not_before: Time::from_secs(cert.validity().not_before.timestamp()),
            not_after: Time::from_secs(cert.validity().not_after.timestamp()),
        });
        if !seen.insert(block.contents) {
            return Err(format!("entry {i} is a duplicate"));
        }
    }
    if listed.is_empty() { Err("must contain at least one CERTIFICATE block".to_owned()) } else { Ok(listed) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Ca;

    #[test]
    fn a_request_is_signed_with_its_key() {
        for key_type in ["ECDSAP256", "ECDSAP384", "ED25519"] {
            let key = PodKey::generate(key_type).unwrap().unwrap();
            let request = SigningRequest::from_der(&key.request).unwrap();
            assert_eq!(request.key, KeyId::of_private_key(&key.pem).unwrap(), "{key_type}");
        }
        assert!(PodKey::generate("RSA3072").unwrap().is_none());
        // The start of the example in RFC 8410, section 10.3.
        assert!(PodKey::generate("ED25519").unwrap().unwrap().pem.contains("\nMC4CAQAwBQYDK2VwBCIEI"));
    }

    #[test]
    fn a_list_has_only_different_certificates() {
        let ca = Ca::create("one", Time::from_secs(1_800_000_000)).unwrap();
        let cert = ca.cert_pem();
        let key = ca.key_pem().unwrap();
        let listed = list_certificates(&format!("# A comment\n{cert}")).unwrap();
        assert_eq!((listed.len(), listed[0].is_ca, listed[0].pem.as_str()), (1, true, cert));
        for (text, error) in [
            (String::new(), "must contain at least one CERTIFICATE block"),
            (format!("{cert}{cert}"), "entry 1 is a duplicate"),
            (format!("{cert}{key}"), "entry 1 has bad block type: PRIVATE KEY"),
            (pem("CERTIFICATE", b"text"), "entry 0 does not parse as X.509"),
        ] {
            assert_eq!(list_certificates(&text).err().as_deref(), Some(error));
        }
    }
}
