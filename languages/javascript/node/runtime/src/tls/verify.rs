//! Checks signatures and certificate chains.

use crate::owned::Bytes;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use webpki::{EndEntityCert, KeyUsage, RawPublicKeyEntity, anchor_from_trusted_cert};

const DER_SEQUENCE: u8 = 0x30;

type Der<'a> = CertificateDer<'a>;
type Verdict = Result<HandshakeSignatureValid, Error>;

pub fn algorithms() -> WebPkiSupportedAlgorithms {
    ring::default_provider().signature_verification_algorithms
}

/// Checks everything but the leaf's names and the roots themselves.
pub fn chain(leaf: &[u8], intermediates: &[Bytes], roots: &[Bytes], purpose: &str) -> Result<(), webpki::Error> {
    let [intermediates, roots] =
        [intermediates, roots].map(|all| all.iter().map(|it| Der::from(&*it.0)).collect::<Vec<_>>());
    let anchors = roots.iter().map(anchor_from_trusted_cert).collect::<Result<Vec<_>, _>>()?;
    let usage = if purpose == "client" { KeyUsage::client_auth() } else { KeyUsage::server_auth() };
    EndEntityCert::try_from(&Der::from(leaf))?
        .verify_for_usage(algorithms().all, &anchors, &intermediates, UnixTime::now(), usage, None, None)
        .map(drop)
}

/// Also reads certificates of version 1, which `openssl x509 -req` makes and `EndEntityCert` refuses.
pub fn public_key(certificate: &[u8]) -> Option<SubjectPublicKeyInfoDer<'static>> {
    let certificate = Der::from(certificate);
    let content = anchor_from_trusted_cert(&certificate).ok()?.subject_public_key_info;
    let mut key = match u16::try_from(content.len()).ok()?.to_be_bytes() {
        [0, low @ ..0x80] => vec![DER_SEQUENCE, low],
        [0, low] => vec![DER_SEQUENCE, 0x81, low],
        [high, low] => vec![DER_SEQUENCE, 0x82, high, low],
    };
    key.extend_from_slice(&content);
    Some(key.into())
}

pub fn has_signed(
    certificate: &[u8],
    mut algorithms: impl Iterator<Item = &'static &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Some(key) = public_key(certificate) else { return false };
    RawPublicKeyEntity::try_from(&key)
        .is_ok_and(|key| algorithms.any(|it| key.verify_signature(*it, message, signature).is_ok()))
}

/// Checks only that the peer has the key of its certificate.
#[derive(Debug)]
pub struct Possession {
    pub is_mandatory: bool,
}

impl ServerCertVerifier for Possession {
    fn verify_server_cert(
        &self,
        _: &Der,
        _: &[Der],
        _: &ServerName,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, message: &[u8], leaf: &Der, signed: &DigitallySignedStruct) -> Verdict {
        let candidates = algorithms().mapping.iter().filter(|it| it.0 == signed.scheme).flat_map(|it| it.1);
        has_signed(leaf, candidates, message, signed.signature())
            .then(HandshakeSignatureValid::assertion)
            .ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(&self, message: &[u8], leaf: &Der, signed: &DigitallySignedStruct) -> Verdict {
        let key = public_key(leaf).ok_or(CertificateError::BadEncoding)?;
        verify_tls13_signature_with_raw_key(message, &key, signed, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

impl ClientCertVerifier for Possession {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(&self, _: &Der, _: &[Der], _: UnixTime) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, message: &[u8], leaf: &Der, signed: &DigitallySignedStruct) -> Verdict {
        ServerCertVerifier::verify_tls12_signature(self, message, leaf, signed)
    }

    fn verify_tls13_signature(&self, message: &[u8], leaf: &Der, signed: &DigitallySignedStruct) -> Verdict {
        ServerCertVerifier::verify_tls13_signature(self, message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}
