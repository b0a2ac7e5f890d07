//! Converts private keys to SEC 1 (RFC 5915), the form of elliptic-curve keys in the kubeconfigs of other distributions.

use crate::request::pem;
use rustls_pki_types::PrivatePkcs8KeyDer;
use rustls_pki_types::pem::PemObject;
use yasna::Tag;

/// Converts a PKCS #8 elliptic-curve key to an `EC PRIVATE KEY`. Returns `None` for any other key. The Java client
/// fabric8 takes every `PRIVATE KEY` for an RSA key.
pub fn sec1_pem(pkcs8_pem: &str) -> Option<String> {
    let der = PrivatePkcs8KeyDer::from_pem_slice(pkcs8_pem.as_bytes()).ok()?;
    let (curve, key) = yasna::parse_der(der.secret_pkcs8_der(), |reader| {
        reader.read_sequence(|info| {
            let _version = info.next().read_u8()?;
            let curve = info.next().read_sequence(|algorithm| {
                algorithm.next().read_oid()?;
                algorithm.next().read_oid()
            })?;
            Ok((curve, info.next().read_bytes()?))
        })
    })
    .ok()?;
    let mut fields = Vec::new();
    let read = yasna::parse_der(&key, |reader| {
        reader.read_sequence_of(|field| field.read_der().map(|field| fields.push(field)))
    });
    read.ok()?;
    // PKCS #8 names the curve outside the key. On its own, the key needs it after its version and its secret.
    let curve = yasna::construct_der(|writer| writer.write_tagged(Tag::context(0), |writer| writer.write_oid(&curve)));
    if fields.get(2) != Some(&curve) {
        fields.insert(fields.len().min(2), curve);
    }
    let key = yasna::construct_der(|writer| {
        writer.write_sequence(|writer| fields.iter().for_each(|field| writer.next().write_der(field)));
    });
    Some(pem("EC PRIVATE KEY", &key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Ca, Identity, Subject, Usage, client_config};
    use dhow_types::Time;
    use rustls_pki_types::PrivateSec1KeyDer;

    #[test]
    fn a_converted_key_names_its_curve_and_still_fits_its_certificate() {
        let now = Time::from_secs(1_780_000_000);
        let ca = Ca::create("dhow", now).unwrap();
        let subject = Subject { common_name: "admin".to_owned(), organizations: Vec::new() };
        let identity = ca.issue(&subject, &[], Usage::Client, now, 1).unwrap();
        let key_pem = sec1_pem(&identity.key_pem).unwrap();
        let der = PrivateSec1KeyDer::from_pem_slice(key_pem.as_bytes()).unwrap();
        let p256 = b"\xa0\x0a\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
        assert_eq!(&der.secret_sec1_der()[39..51], p256);
        assert_eq!(sec1_pem(&key_pem), None);
        client_config(ca.cert_pem(), Some(&Identity { key_pem, ..identity }), &[]).unwrap();
        assert_eq!(sec1_pem(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap().serialize_pem()), None);
    }
}
