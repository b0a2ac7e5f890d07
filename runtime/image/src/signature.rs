//! Verifies image signatures created by `cosign sign --key`.
//!
//! Since cosign 3, a signature is a Sigstore bundle, an artifact that refers to the image: a statement with the image's
//! digest, in a signed DSSE envelope. In earlier versions, and with `--new-bundle-format=false`, it is an artifact
//! tagged `sha256-<hex>.sig`; each layer is a small document with the digest, and a layer annotation holds the
//! signature of exactly those bytes. Keys are ECDSA P-256 or Ed25519.
//!
//! Sources: `specs/BUNDLE_SPEC.md` of cosign, the DSSE protocol (secure-systems-lab/dsse), in-toto's Statement v1.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::signature::{ECDSA_P256_SHA256_ASN1, ED25519, UnparsedPublicKey, VerificationAlgorithm};
use rustls_pki_types::SubjectPublicKeyInfoDer;
use rustls_pki_types::pem::PemObject;
use serde::Deserialize;
use x509_parser::prelude::FromDer;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::manifest::{Index, Manifest, digest_of};

/// The media type of the signed documents.
const PAYLOAD: &str = "application/vnd.dev.cosign.simplesigning.v1+json";
/// The annotation that holds the signature.
const SIGNATURE: &str = "dev.cosignproject.cosign/signature";
/// What the media types of bundles begin with; their version follows.
const BUNDLE: &str = "application/vnd.dev.sigstore.bundle";
/// The media type of an artifact's empty configuration.
const EMPTY: &str = "application/vnd.oci.empty.v1+json";
/// The type of what an envelope of an in-toto statement holds.
const STATEMENT: &str = "application/vnd.in-toto+json";
/// Says that a statement is a signature of an image, and no other attestation such as where it was built.
const SIGN: &str = "https://sigstore.dev/cosign/sign/v1";
/// Signatures of one image that are looked at: one a signer and release, so a handful; many would only cost time.
pub(crate) const SIGNATURES_MAX: usize = 32;
/// A signed document has some 300 bytes, a bundle some thousand.
pub(crate) const PAYLOAD_BYTES_MAX: usize = 64 << 10;

const EC_PUBLIC_KEY: &str = "1.2.840.10045.2.1";
const ED25519_KEY: &str = "1.3.101.112";
/// An uncompressed point of P-256: the only curve whose points are so long.
const P256_POINT_BYTES: usize = 65;

/// A key that signatures are checked with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PublicKey {
    algorithm: Algorithm,
    bytes: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Algorithm {
    P256,
    Ed25519,
}

/// One layer of a signature's artifact.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    /// The digest of the signed document.
    pub(crate) digest: String,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct Payload {
    critical: Critical,
}

#[derive(Deserialize)]
struct Critical {
    image: SignedImage,
}

#[derive(Deserialize)]
struct SignedImage {
    #[serde(rename = "docker-manifest-digest")]
    digest: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Bundle {
    dsse_envelope: Envelope,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Envelope {
    payload: String,
    payload_type: String,
    signatures: Vec<Signature>,
}

#[derive(Deserialize)]
struct Signature {
    sig: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Statement {
    predicate_type: String,
    subject: Vec<Subject>,
}

#[derive(Deserialize)]
struct Subject {
    /// By the name of the hash.
    digest: BTreeMap<String, String>,
}

impl PublicKey {
    /// Reads a key in PEM.
    pub(crate) fn from_pem(pem: &[u8]) -> Result<Self, &'static str> {
        let der = SubjectPublicKeyInfoDer::from_pem_slice(pem).map_err(|_| "the file contains no PEM public key")?;
        let (_, info) = SubjectPublicKeyInfo::from_der(&der).map_err(|_| "the public key is malformed")?;
        let bytes = info.subject_public_key.data.to_vec();
        let algorithm = match info.algorithm.algorithm.to_id_string().as_str() {
            EC_PUBLIC_KEY if bytes.len() == P256_POINT_BYTES => Algorithm::P256,
            ED25519_KEY => Algorithm::Ed25519,
            _ => return Err("the public key is neither ECDSA P-256 nor Ed25519"),
        };
        Ok(Self { algorithm, bytes })
    }

    /// A text that tells it from other keys.
    pub(crate) fn fingerprint(&self) -> String {
        digest_of(&self.bytes)
    }

    pub(crate) fn accepts(&self, message: &[u8], signature: &[u8]) -> bool {
        let algorithm: &dyn VerificationAlgorithm = match self.algorithm {
            Algorithm::P256 => &ECDSA_P256_SHA256_ASN1,
            Algorithm::Ed25519 => &ED25519,
        };
        UnparsedPublicKey::new(algorithm, &self.bytes).verify(message, signature).is_ok()
    }
}

/// The tag under which the signatures of an image lie.
pub(crate) fn tag(digest: &str) -> String {
    format!("{}.sig", digest.replacen(':', "-", 1))
}

/// The claims of a signature's artifact.
pub(crate) fn claims(manifest: &Manifest) -> Vec<Claim> {
    let signed = manifest.layers.iter().filter(|layer| layer.media_type == PAYLOAD);
    let claim = signed.filter_map(|layer| {
        let signature = STANDARD.decode(layer.annotations.get(SIGNATURE)?.trim()).ok()?;
        Some(Claim { digest: layer.digest.clone(), signature })
    });
    claim.take(SIGNATURES_MAX).collect()
}

/// The fingerprint of the key that signed the document, if one of these did and it speaks of the image `digest`.
pub(crate) fn check(claim: &Claim, payload: &[u8], digest: &str, keys: &[PublicKey]) -> Option<String> {
    let key = keys.iter().find(|key| key.accepts(payload, &claim.signature))?;
    let signed: Payload = serde_json::from_slice(payload).ok()?;
    (signed.critical.image.digest == digest).then(|| key.fingerprint())
}

/// The tag under which the artifacts that refer to an image lie where a registry does not list them itself.
pub(crate) fn referrers_tag(digest: &str) -> String {
    digest.replacen(':', "-", 1)
}

/// The artifacts that may be bundles among those that refer to an image, the certain ones first. In an index under the
/// [fallback tag](referrers_tag), cosign lists a bundle with the type of its empty configuration.
pub(crate) fn bundles(referrers: &Index) -> Vec<String> {
    let typed = referrers.manifests.iter().filter(|entry| entry.artifact_type.starts_with(BUNDLE));
    let untyped = referrers.manifests.iter().filter(|entry| matches!(entry.artifact_type.as_str(), "" | EMPTY));
    typed.chain(untyped).map(|entry| entry.digest.clone()).take(SIGNATURES_MAX).collect()
}

/// The digest of the bundle in an artifact, unless it has none or one that is too large for a signature, such as an
/// attested bill of materials.
pub(crate) fn bundle_in(manifest: &[u8]) -> Option<String> {
    let layer = serde_json::from_slice::<Manifest>(manifest).ok()?.layers.into_iter().next()?;
    (layer.media_type.starts_with(BUNDLE) && layer.size <= PAYLOAD_BYTES_MAX as u64).then_some(layer.digest)
}

/// The fingerprint of the key that signed the bundle's statement, if one of these did and it speaks of the image `digest`.
pub(crate) fn check_bundle(bundle: &[u8], digest: &str, keys: &[PublicKey]) -> Option<String> {
    let Bundle { dsse_envelope: Envelope { payload, payload_type, signatures } } =
        serde_json::from_slice(bundle).ok()?;
    let payload = STANDARD.decode(payload).ok()?;
    // What is signed: the envelope's parts with their lengths (DSSE's "pre-authentication encoding").
    let mut signed = format!("DSSEv1 {} {payload_type} {} ", payload_type.len(), payload.len()).into_bytes();
    signed.extend_from_slice(&payload);
    let signatures: Vec<_> = signatures.iter().filter_map(|one| STANDARD.decode(&one.sig).ok()).collect();
    let key = keys.iter().find(|key| signatures.iter().any(|signature| key.accepts(&signed, signature)))?;
    let Statement { predicate_type, subject } = serde_json::from_slice(&payload).ok()?;
    let (algorithm, hex) = digest.split_once(':')?;
    let names = |subject: &Subject| subject.digest.get(algorithm).is_some_and(|found| found == hex);
    let is_signature = payload_type == STATEMENT && predicate_type == SIGN && subject.iter().any(names);
    is_signature.then(|| key.fingerprint())
}

#[cfg(test)]
mod tests {
    use super::*;
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair};

    const IMAGE: &str = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

    /// A key of each kind in PEM, and what signs with it.
    type Signer = Box<dyn Fn(&[u8]) -> Vec<u8>>;

    fn pem(header: &[u8], key: &[u8]) -> Vec<u8> {
        let body = STANDARD.encode([header, key].concat());
        format!("-----BEGIN PUBLIC KEY-----\n{body}\n-----END PUBLIC KEY-----\n").into_bytes()
    }

    fn p256() -> (Vec<u8>, Signer) {
        let random = SystemRandom::new();
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, pkcs8.as_ref(), &random).unwrap();
        let header =
            b"\x30\x59\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x03\x42\x00";
        let pem = pem(header, pair.public_key().as_ref());
        (pem, Box::new(move |message| pair.sign(&random, message).unwrap().as_ref().to_vec()))
    }

    fn ed25519() -> (Vec<u8>, Signer) {
        let pkcs8 = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        let pair = Ed25519KeyPair::from_pkcs8(pkcs8.as_ref()).unwrap();
        let header = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
        let pem = pem(header, pair.public_key().as_ref());
        (pem, Box::new(move |message| pair.sign(message).as_ref().to_vec()))
    }

    fn payload(digest: &str) -> Vec<u8> {
        format!(
            r#"{{"critical":{{"identity":{{"docker-reference":"r/x"}},"image":{{"docker-manifest-digest":"{digest}"}},"type":"cosign container image signature"}},"optional":null}}"#
        )
        .into_bytes()
    }

    #[test]
    fn only_the_right_key_over_the_right_digest_is_believed() {
        for (pem, sign) in [p256(), ed25519()] {
            let key = PublicKey::from_pem(&pem).unwrap();
            let stranger = PublicKey::from_pem(&p256().0).unwrap();
            let good = payload(IMAGE);
            let other = payload("sha256:other");
            let claim = |message: &[u8]| Claim { digest: String::new(), signature: sign(message) };
            let keys = [stranger.clone(), key.clone()];
            assert_eq!(check(&claim(&good), &good, IMAGE, &keys), Some(key.fingerprint()));
            assert_eq!(check(&claim(&good), &good, IMAGE, &[stranger]), None);
            assert_eq!(check(&claim(&other), &other, IMAGE, &keys), None, "signed, but not this image");
            assert_eq!(check(&claim(&other), &good, IMAGE, &keys), None, "another document");
            assert_eq!(check(&claim(b"no json"), b"no json", IMAGE, &keys), None);
            let none = Claim { digest: String::new(), signature: Vec::new() };
            assert_eq!(check(&none, &good, IMAGE, &keys), None);
        }
    }

    #[test]
    fn a_bundle_counts_as_a_signature_of_its_image_only() {
        let (pem, sign) = p256();
        let key = PublicKey::from_pem(&pem).unwrap();
        let hex = IMAGE.trim_start_matches("sha256:");
        let bundle = |payload_type: &str, predicate: &str, hex: &str| {
            let payload = serde_json::json!({"_type": "https://in-toto.io/Statement/v1", "predicateType": predicate,
                "subject": [{"digest": {"sha256": hex}}], "predicate": {}});
            let payload = payload.to_string();
            let signed = format!("DSSEv1 {} {payload_type} {} {payload}", payload_type.len(), payload.len());
            serde_json::json!({"mediaType": BUNDLE, "verificationMaterial": {}, "dsseEnvelope": {
                "payload": STANDARD.encode(&payload), "payloadType": payload_type,
                "signatures": [{"sig": STANDARD.encode(sign(signed.as_bytes()))}]}})
        };
        let check =
            |bundle: &serde_json::Value| check_bundle(bundle.to_string().as_bytes(), IMAGE, std::slice::from_ref(&key));
        let good = bundle(STATEMENT, SIGN, hex);
        assert_eq!(check(&good), Some(key.fingerprint()));
        let stranger = PublicKey::from_pem(&p256().0).unwrap();
        assert_eq!(check_bundle(good.to_string().as_bytes(), IMAGE, &[stranger]), None);
        for (bad, why) in [
            (bundle(STATEMENT, SIGN, "00"), "another image"),
            (bundle(STATEMENT, "https://slsa.dev/provenance/v1", hex), "an attestation of something else"),
            (bundle("text/plain", SIGN, hex), "no statement"),
        ] {
            assert_eq!(check(&bad), None, "{why}");
        }
        let mut other = good.clone();
        other["dsseEnvelope"]["payloadType"] = "application/json".into();
        assert_eq!(check(&other), None, "the type is signed, too");
    }

    #[test]
    fn bundles_are_found_among_other_attachments() {
        let entries = [("empty", EMPTY), ("sbom", "application/spdx+json"), ("untyped", ""), ("typed", BUNDLE)];
        let entries = entries.map(|(digest, kind)| serde_json::json!({"digest": digest, "artifactType": kind}));
        let index = serde_json::from_value(serde_json::json!({"manifests": entries})).unwrap();
        assert_eq!(bundles(&index), ["typed", "empty", "untyped"]);
        for (kind, size, expected) in
            [(BUNDLE, 1, Some("d")), (BUNDLE, PAYLOAD_BYTES_MAX + 1, None), ("text/plain", 1, None)]
        {
            let layer = serde_json::json!({"mediaType": kind, "digest": "d", "size": size});
            let manifest = serde_json::json!({"schemaVersion": 2, "config": layer, "layers": [layer]});
            assert_eq!(bundle_in(manifest.to_string().as_bytes()).as_deref(), expected, "{kind} {size}");
        }
    }

    #[test]
    fn other_files_are_no_keys() {
        for (text, part) in [
            (&b"text"[..], "no PEM public key"),
            (&pem(b"\x30\x03\x01\x01\xff", b""), "malformed"),
            (&pem(b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x6e\x03\x21\x00", &[7; 32]), "neither"),
        ] {
            let why = PublicKey::from_pem(text).unwrap_err();
            assert!(why.contains(part), "{why}");
        }
    }

    #[test]
    fn claims_are_the_signed_layers() {
        assert_eq!(tag("sha256:ab"), "sha256-ab.sig");
        let manifest = serde_json::json!({"schemaVersion": 2, "config": {"mediaType": "c", "digest": "d", "size": 1}, "layers": [
            {"mediaType": PAYLOAD, "digest": "a", "size": 1, "annotations": {SIGNATURE: "AAE="}},
            {"mediaType": PAYLOAD, "digest": "b", "size": 1, "annotations": {SIGNATURE: "?"}},
            {"mediaType": PAYLOAD, "digest": "c", "size": 1},
            {"mediaType": "other", "digest": "d", "size": 1, "annotations": {SIGNATURE: "AAE="}}]});
        let manifest: Manifest = serde_json::from_value(manifest).unwrap();
        assert_eq!(claims(&manifest), [Claim { digest: "a".to_owned(), signature: vec![0, 1] }]);
    }
}
