//! The cluster's keys: its certificate authority, the certificates that it issues, TLS configurations, join tokens, the
//! signing key for ServiceAccount tokens, and signatures of compiled code.
//!
//! One CA signs for control nodes, agents and administrators. As in Kubernetes, a certificate's subject is the
//! identity: the common name is the user and the organizations are the groups.
//!
//! Invariants: private keys leave this crate only as PEM that the caller requested. Times come from the caller,
//! randomness from the operating system. No disk or network I/O.

mod bundle;
mod ca;
mod code;
mod description;
mod foreign;
mod handshake;
mod jwk;
mod jwt;
mod key_id;
mod pod;
mod renewal_id;
mod request;
mod seal;
mod sec1;
mod tls;
pub mod token;

pub use bundle::{BUNDLE_ANNOTATION, bundle_id, is_issued_by, is_issued_by_pem};
pub use ca::{
    CLOCK_SKEW_MS, Ca, CertificateInfo, Identity, San, Subject, Usage, certificate_info, certificate_info_pem,
    certificate_sha256_hex, csr_for, csr_in_group, dns_names_of, new_csr, new_host_csr, new_key, subject_of,
};
pub use code::{CodeStatement, verify_code};
pub use description::description_of;
pub use foreign::{Trust, foreign_client_config};
pub use handshake::PROVIDER;
pub use jwk::{KeySet, TOKEN_ALGORITHMS, unverified_claims};
pub use jwt::{PublicKey, TokenKey};
pub use key_id::{KEY_ANNOTATION, KeyId, NO_KEY};
pub use pod::{ListedCertificate, PodKey, list_certificates};
pub use renewal_id::renewal_id;
pub use request::{KeyUse, SigningRequest, certificate_pem};
pub use seal::SealKey;
pub use sec1::sec1_pem;
pub use tls::{ServerCert, api_server_config, client_config, pinned_client_config, server_config};

/// Why a certificate, a key, or TLS settings could not be made.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// A PEM text holds no such thing, or not exactly one.
    #[error("the PEM data contains no {what}")]
    Pem {
        /// `certificate`, `private key`, …
        what: &'static str,
    },
    /// The authority's key is not here.
    #[error("the cluster CA's private key is not available")]
    NoKey,
    /// A certificate, a request, or a key could not be made or understood.
    #[error("making a certificate")]
    Certificate(#[from] rcgen::Error),
    /// A DER certificate could not be read.
    #[error("a certificate is malformed: {0}")]
    Malformed(String),
    /// A signature is not the cluster's, or is under something else.
    #[error("the signature is not from the cluster's CA, or covers different content")]
    Signature,
    #[error("building the TLS configuration")]
    Tls(#[from] rustls::Error),
    /// What was sealed with another key, for another purpose, or is damaged.
    #[error("the sealed data cannot be decrypted with this key")]
    Sealed,
    /// A token could not be signed.
    #[error("signing a token")]
    Token(#[from] jsonwebtoken::errors::Error),
    /// The operating system gave no randomness.
    #[error("reading random bytes from the operating system failed: {0}")]
    Random(getrandom::Error),
}
