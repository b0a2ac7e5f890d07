//! Parses certificate signing requests and issues certificates for their subjects.
//!
//! Names are copied from the request to the certificate byte for byte: a subject may have several groups, which the
//! library that builds all other certificates here cannot encode.

use crate::ca::{Subject, first_certificate, subject_in};
use crate::{Ca, KeyId, PkiError};
use dhow_types::Time;
use std::net::IpAddr;
use x509_parser::cri_attributes::ParsedCriAttribute;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::oid_registry::OID_X509_EXT_SUBJECT_ALT_NAME;
use x509_parser::prelude::{FromDer, X509CertificationRequest};
use yasna::models::ObjectIdentifier;
use yasna::{DERWriter, DERWriterSeq, construct_der};

/// What a key may be used for, by its bit in a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyUse {
    /// A bit of `keyUsage`.
    Bit(u8),
    /// A number below 1.3.6.1.5.5.7.3, of `extKeyUsage`.
    Extended(u64),
}

impl KeyUse {
    pub const DIGITAL_SIGNATURE: KeyUse = KeyUse::Bit(0);
    pub const KEY_ENCIPHERMENT: KeyUse = KeyUse::Bit(2);
    pub const SERVER_AUTH: KeyUse = KeyUse::Extended(1);
    pub const CLIENT_AUTH: KeyUse = KeyUse::Extended(2);
}

/// A request that was signed with the key that it is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SigningRequest {
    pub subject: Subject,
    pub key: KeyId,
    pub dns_names: Vec<String>,
    pub ips: Vec<IpAddr>,
    pub emails: Vec<String>,
    pub uris: Vec<String>,
    subject_der: Vec<u8>,
    key_der: Vec<u8>,
    /// The value of the extension that holds the alternative names.
    sans_der: Option<Vec<u8>>,
}

impl SigningRequest {
    /// Reads a request as `openssl req` writes it, and checks its signature.
    pub fn parse(pem: &[u8]) -> Result<Self, PkiError> {
        let malformed = |error: &dyn std::fmt::Display| PkiError::Malformed(error.to_string());
        let (_, block) = x509_parser::pem::parse_x509_pem(pem).map_err(|_| PkiError::Pem { what: LABEL })?;
        if block.label != LABEL {
            return Err(PkiError::Pem { what: LABEL });
        }
        let (_, request) = X509CertificationRequest::from_der(&block.contents).map_err(|error| malformed(&error))?;
        request.verify_signature().map_err(|error| malformed(&error))?;
        let info = &request.certification_request_info;
        let extensions = info.iter_attributes().filter_map(|attribute| match attribute.parsed_attribute() {
            ParsedCriAttribute::ExtensionRequest(requested) => Some(&requested.extensions),
            _ => None,
        });
        let sans = extensions.flatten().find(|extension| extension.oid == OID_X509_EXT_SUBJECT_ALT_NAME);
        let mut read = Self {
            subject: subject_in(&info.subject)?,
            key: KeyId::of_public_key(&info.subject_pki.subject_public_key.data),
            dns_names: Vec::new(),
            ips: Vec::new(),
            emails: Vec::new(),
            uris: Vec::new(),
            subject_der: info.subject.as_raw().to_vec(),
            key_der: info.subject_pki.raw.to_vec(),
            sans_der: sans.map(|extension| extension.value.to_vec()),
        };
        if let Some(ParsedExtension::SubjectAlternativeName(names)) = sans.map(|sans| sans.parsed_extension()) {
            names.general_names.iter().try_for_each(|name| read.add(name))?;
        }
        Ok(read)
    }

    fn add(&mut self, name: &GeneralName<'_>) -> Result<(), PkiError> {
        match name {
            GeneralName::DNSName(name) => self.dns_names.push((*name).to_owned()),
            GeneralName::RFC822Name(name) => self.emails.push((*name).to_owned()),
            GeneralName::URI(name) => self.uris.push((*name).to_owned()),
            GeneralName::IPAddress(bytes) => {
                let ip = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                let ip = ip.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
                self.ips.push(ip.map_err(|_| PkiError::Malformed("an IP address has an invalid length".to_owned()))?);
            }
            other => {
                return Err(PkiError::Malformed(format!(
                    "the subject alternative name {other} has an unsupported type"
                )));
            }
        }
        Ok(())
    }
}

const LABEL: &str = "CERTIFICATE REQUEST";

impl Ca {
    /// Signs a certificate that speaks for whom the request names: the caller has decided that it may.
    pub fn sign_request(
        &self,
        request: &SigningRequest,
        uses: &[KeyUse],
        (not_before, not_after): (Time, Time),
    ) -> Result<String, PkiError> {
        let malformed = |error: &dyn std::fmt::Display| PkiError::Malformed(error.to_string());
        let authority = first_certificate(self.cert_pem())?;
        let (_, authority) = x509_parser::parse_x509_certificate(&authority).map_err(|error| malformed(&error))?;
        let authority_key = authority.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(key) => Some(key.0),
            _ => None,
        });
        let mut serial = [0u8; 16];
        getrandom::fill(&mut serial).map_err(PkiError::Random)?;
        serial[0] = serial[0] & 0x7f | 0x40;
        let content = construct_der(|writer| {
            writer.write_sequence(|writer| {
                writer.next().write_tagged(yasna::Tag::context(0), |writer| writer.write_u8(2));
                writer.next().write_bigint_bytes(&serial, true);
                write_algorithm(writer.next());
                writer.next().write_der(authority.subject().as_raw());
                writer.next().write_sequence(|writer| {
                    writer.next().write_der(&time(not_before));
                    writer.next().write_der(&time(not_after));
                });
                writer.next().write_der(&request.subject_der);
                writer.next().write_der(&request.key_der);
                writer.next().write_tagged(yasna::Tag::context(3), |writer| {
                    writer.write_sequence(|writer| write_extensions(writer, request, uses, authority_key));
                });
            });
        });
        let signature = self.sign(&content)?;
        let der = construct_der(|writer| {
            writer.write_sequence(|writer| {
                writer.next().write_der(&content);
                write_algorithm(writer.next());
                writer.next().write_bitvec_bytes(&signature, signature.len() * 8);
            });
        });
        Ok(certificate_pem(&der))
    }
}

fn oid(parts: &[u64]) -> ObjectIdentifier {
    ObjectIdentifier::from_slice(parts)
}

/// ECDSA with SHA-256, which the authority signs with.
fn write_algorithm(writer: DERWriter<'_>) {
    writer.write_sequence(|writer| writer.next().write_oid(&oid(&[1, 2, 840, 10045, 4, 3, 2])));
}

fn write_extensions(
    writer: &mut DERWriterSeq<'_>,
    request: &SigningRequest,
    uses: &[KeyUse],
    authority_key: Option<&[u8]>,
) {
    let mut extension = |number: u64, is_critical: bool, value: &[u8]| {
        writer.next().write_sequence(|writer| {
            writer.next().write_oid(&oid(&[2, 5, 29, number]));
            if is_critical {
                writer.next().write_bool(true);
            }
            writer.next().write_bytes(value);
        });
    };
    let bits = uses.iter().filter_map(|one| if let KeyUse::Bit(bit) = one { Some(*bit) } else { None });
    let bits = bits.fold(0u8, |bits, bit| bits | 0x80 >> bit);
    if bits != 0 {
        // Without the zeros at its end, as DER wants it.
        let len = 8 - bits.trailing_zeros() as usize;
        extension(15, true, &construct_der(|writer| writer.write_bitvec_bytes(&[bits], len)));
    }
    let extended: Vec<u64> =
        uses.iter().filter_map(|one| if let KeyUse::Extended(number) = one { Some(*number) } else { None }).collect();
    if !extended.is_empty() {
        let value = construct_der(|writer| {
            writer.write_sequence(|writer| {
                extended.iter().for_each(|number| writer.next().write_oid(&oid(&[1, 3, 6, 1, 5, 5, 7, 3, *number])));
            });
        });
        extension(37, false, &value);
    }
    // It is no authority.
    extension(19, true, &construct_der(|writer| writer.write_sequence(|_| {})));
    if let Some(key) = authority_key {
        let value = construct_der(|writer| {
            writer.write_sequence(|writer| {
                writer.next().write_tagged_implicit(yasna::Tag::context(0), |writer| writer.write_bytes(key));
            });
        });
        extension(35, false, &value);
    }
    if let Some(sans) = &request.sans_der {
        extension(17, request.subject.common_name.is_empty(), sans);
    }
}

/// A time as certificates say it: with two digits of the year until 2049, with four afterwards.
fn time(at: Time) -> Vec<u8> {
    let digits: String = at.to_rfc3339().chars().filter(char::is_ascii_digit).take(14).collect();
    let (tag, text) = if *digits < *"2050" { (0x17, &digits[2..]) } else { (0x18, &*digits) };
    [&[tag, text.len() as u8 + 1], text.as_bytes(), b"Z"].concat()
}

/// The PEM text of a certificate.
pub fn certificate_pem(der: &[u8]) -> String {
    pem("CERTIFICATE", der)
}

pub(crate) fn pem(label: &str, der: &[u8]) -> String {
    use base64::Engine;
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    let lines = text.as_bytes().chunks(64).map(|line| String::from_utf8_lossy(line) + "\n");
    format!("-----BEGIN {label}-----\n{}-----END {label}-----\n", lines.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Identity, Usage, certificate_info_pem};
    use rcgen::{CertificateParams, DnType, KeyPair, SanType};

    const NOW: Time = Time::from_secs(1_780_000_000);

    fn request(key: &KeyPair) -> String {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "jane");
        params.distinguished_name.push(DnType::OrganizationName, "dev");
        params.subject_alt_names =
            vec![SanType::DnsName("a.example".try_into().unwrap()), SanType::IpAddress([192, 0, 2, 1].into())];
        params.serialize_request(key).unwrap().pem().unwrap()
    }

    #[test]
    fn a_certificate_says_what_its_request_says() {
        let ca = Ca::create("dhow", NOW).unwrap();
        let key = KeyPair::generate().unwrap();
        let request = SigningRequest::parse(request(&key).as_bytes()).unwrap();
        assert_eq!(
            (request.subject.common_name.as_str(), &*request.dns_names),
            ("jane", &["a.example".to_owned()][..])
        );
        assert_eq!(request.ips, [IpAddr::from([192, 0, 2, 1])]);
        let uses = [KeyUse::DIGITAL_SIGNATURE, KeyUse::KEY_ENCIPHERMENT, KeyUse::CLIENT_AUTH, KeyUse::SERVER_AUTH];
        for end in [NOW + 3_600_000, Time::parse("2051-02-03T04:05:06Z").unwrap()] {
            let cert_pem = ca.sign_request(&request, &uses, (NOW, end)).unwrap();
            let facts = certificate_info_pem(&cert_pem).unwrap();
            assert_eq!((&facts.subject, facts.usage), (&request.subject, Some(Usage::Both)));
            assert_eq!((facts.not_before, facts.not_after), (NOW, end));
            let identity = Identity { cert_pem, key_pem: key.serialize_pem() };
            crate::server_config(&identity, None, &[]).unwrap();
        }
    }

    /// The fixture was made by `openssl req -new -subj /CN=alice/CN=jane`.
    #[test]
    fn a_subject_with_several_common_names_is_refused() {
        let error = SigningRequest::parse(include_bytes!("request/two_names.pem")).unwrap_err().to_string();
        assert!(error.contains("more than one common name"), "{error}");
    }

    /// Made by `openssl req -new -newkey rsa:2048 -nodes -subj /O=dev/O=ops/CN=jane`.
    const OF_TWO_GROUPS: &str = include_str!("request/two_groups.pem");

    #[test]
    fn all_groups_are_kept_and_what_was_changed_is_refused() {
        let ca = Ca::create("dhow", NOW).unwrap();
        let request = SigningRequest::parse(OF_TWO_GROUPS.as_bytes()).unwrap();
        assert_eq!(request.subject.organizations, ["dev", "ops"]);
        let cert_pem = ca.sign_request(&request, &[KeyUse::CLIENT_AUTH], (NOW, NOW + 1000)).unwrap();
        assert_eq!(certificate_info_pem(&cert_pem).unwrap().subject, request.subject);
        let der = first_certificate(&cert_pem).unwrap();
        let authority = first_certificate(ca.cert_pem()).unwrap();
        let (_, cert) = x509_parser::parse_x509_certificate(&der).unwrap();
        let (_, authority) = x509_parser::parse_x509_certificate(&authority).unwrap();
        cert.verify_signature(Some(authority.public_key())).unwrap();
        for bad in ["", "x", &OF_TWO_GROUPS.replace("REQUEST", "THING"), &OF_TWO_GROUPS.replacen("MII", "MIJ", 1)] {
            assert!(SigningRequest::parse(bad.as_bytes()).is_err(), "{bad}");
        }
        let (_, block) = x509_parser::pem::parse_x509_pem(OF_TWO_GROUPS.as_bytes()).unwrap();
        let mut changed = block.contents;
        let at = changed.windows(4).position(|part| part == b"jane").unwrap();
        changed[at] = b'k';
        let changed = certificate_pem(&changed).replace("CERTIFICATE", LABEL);
        let error = SigningRequest::parse(changed.as_bytes()).unwrap_err().to_string();
        assert!(error.contains("signature"), "{error}");
    }
}
