//! The record of the cluster's CA, and the decisions that renew and rotate it. No I/O.
//!
//! A renewal keeps the name and key. A rotation creates another CA, which the previous one cross-signs: every new
//! certificate carries that chain, so peers can switch in any order. Both CAs are trusted until the rotation is finished.
//!
//! The founding CA's key stays in the data directory. It seals the keys in the state, including those of later CAs, so
//! a restored backup or a control node that missed a rotation can open them.

use crate::store::CLUSTERS;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_pki::token::JoinToken;
use dhow_pki::{Ca, PkiError, certificate_info_pem, certificate_sha256_hex};
use dhow_state::{Expect, Key, Op, State};
use dhow_types::Time;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The name of the record. It is separate from the cluster's, whose key must not pass through a witness's log.
const RECORD: &str = "ca";

/// The purpose for which a CA's key is sealed.
const PURPOSE: &str = "certificate authority";

/// Maximum rotations that an offline node can miss. Each adds a certificate to every handshake.
const FORMER_MAX: usize = 3;

/// Returns why a cluster cannot be created at this time: a CA from an unset clock is expired once the clock is set.
pub(crate) fn check_founding_time(now: Time) -> Result<(), String> {
    if now < dhow_types::clocks::EARLIEST {
        return Err(format!("the system clock is at {}: set it, then start again", now.to_rfc3339()));
    }
    Ok(())
}

/// The current CA and its predecessors. The state has no record until the first renewal or rotation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct CaRecord {
    /// Grows with every change, so that a control node that replays its log never goes back.
    pub(crate) generation: u64,
    pub(crate) ca_cert: String,
    /// The key, sealed with the founding CA's. `None` for the founding CA, and on a witness.
    sealed_key: Option<String>,
    /// The replaced CAs, newest first.
    former: Vec<FormerCa>,
    /// Whether the newest of them is still trusted.
    is_overlapping: bool,
    /// The hashes of all earlier certificates, which the join tokens of their time pin.
    former_pins: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct FormerCa {
    cert: String,
    /// Its certificate for its successor.
    cross_cert: String,
}

impl CaRecord {
    /// The record of a CA that was never renewed or rotated.
    pub(crate) fn of(founding: &Ca) -> CaRecord {
        CaRecord { ca_cert: founding.cert_pem().to_owned(), ..CaRecord::default() }
    }

    pub(crate) fn key() -> Key {
        Key::new(CLUSTERS, "", RECORD)
    }

    /// The stored record, and the condition for replacing it.
    pub(crate) fn stored(state: &State) -> (Option<CaRecord>, Expect) {
        match state.get(&CaRecord::key()) {
            Some(object) => (serde_json::from_value(object.part("spec")).ok(), Expect::At(object.revision)),
            None => (None, Expect::Absent),
        }
    }

    pub(crate) fn put(&self, expect: Expect) -> Op {
        let value = json!({"metadata": {"name": RECORD}, "spec": self}).to_string().into();
        Op::Put { key: CaRecord::key(), value, expect, expires: None }
    }

    /// The record as a witness gets it.
    pub(crate) fn without_key(&self) -> CaRecord {
        CaRecord { sealed_key: None, ..self.clone() }
    }

    pub(crate) fn is_rotated(&self) -> bool {
        !self.former.is_empty()
    }

    /// The certificate of the previous CA, while a rotation is in progress.
    pub(crate) fn overlapping(&self) -> Option<&str> {
        self.former.first().filter(|_| self.is_overlapping).map(|former| former.cert.as_str())
    }

    /// The CAs whose certificates authenticate. The current one is first, because join tokens pin the first.
    pub(crate) fn trusted_pem(&self) -> String {
        [&self.ca_cert, self.overlapping().unwrap_or_default()].concat()
    }

    /// The CAs whose certificates pass the API server's handshake, if only to be renewed.
    pub(crate) fn renewable_pem(&self) -> String {
        std::iter::once(self.ca_cert.as_str()).chain(self.former.iter().map(|former| former.cert.as_str())).collect()
    }

    /// Whether the token was created by this cluster, at any time.
    pub(crate) fn matches(&self, token: &JoinToken) -> Result<bool, PkiError> {
        Ok(self.former_pins.contains(&token.ca_sha256_hex) || token.accepts(&self.ca_cert)?)
    }

    /// The current CA. It has a key if `founding` has one.
    pub(crate) fn open(&self, founding: &Ca) -> Result<Ca, PkiError> {
        let ca = match (founding.key_pem(), &self.sealed_key) {
            (None, _) => Ca::without_key(&self.ca_cert)?,
            (Some(_), None) if self.is_rotated() => return Err(PkiError::NoKey),
            (Some(key_pem), None) => Ca::load(&self.ca_cert, key_pem)?,
            (Some(_), Some(sealed)) => {
                let sealed = STANDARD.decode(sealed).map_err(|_| PkiError::Sealed)?;
                let key_pem = String::from_utf8(founding.open(PURPOSE, &sealed)?).map_err(|_| PkiError::Sealed)?;
                Ca::load(&self.ca_cert, &key_pem)?
            }
        };
        Ok(ca.with_chain(self.former.iter().map(|former| former.cross_cert.as_str()).collect()))
    }

    pub(crate) fn is_renewal_due(&self, now: Time) -> bool {
        certificate_info_pem(&self.ca_cert).is_ok_and(|info| info.renew_after() < now)
    }

    /// The record with a new certificate for the same name and key.
    pub(crate) fn renewed(&self, founding: &Ca, now: Time) -> Result<CaRecord, PkiError> {
        self.with_certificate(self.open(founding)?.renewed_cert_pem(now)?)
    }

    /// The record at the start of a rotation.
    pub(crate) fn rotated(&self, founding: &Ca, now: Time) -> Result<CaRecord, PkiError> {
        // Verifiers find an issuer by its name, so each CA needs its own.
        let successor = Ca::create(&format!("dhow-ca-{}", self.generation + 1), now)?;
        let cross_cert = self.open(founding)?.cross_sign(&successor, now)?;
        let sealed = founding.seal(PURPOSE, successor.key_pem().ok_or(PkiError::NoKey)?.as_bytes())?;
        let mut next = self.with_certificate(successor.cert_pem().to_owned())?;
        next.former.insert(0, FormerCa { cert: self.ca_cert.clone(), cross_cert });
        next.former.truncate(FORMER_MAX);
        Ok(CaRecord { sealed_key: Some(STANDARD.encode(sealed)), is_overlapping: true, ..next })
    }

    /// The record at the end of a rotation.
    pub(crate) fn finished(&self) -> CaRecord {
        CaRecord { generation: self.generation + 1, is_overlapping: false, ..self.clone() }
    }

    fn with_certificate(&self, ca_cert: String) -> Result<CaRecord, PkiError> {
        let mut next = CaRecord { generation: self.generation + 1, ca_cert, ..self.clone() };
        next.former_pins.push(certificate_sha256_hex(&self.ca_cert)?);
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::now;
    use dhow_pki::{San, Subject, Usage};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    #[test]
    fn no_cluster_is_created_by_a_clock_that_was_not_set() {
        for (time, want) in
            [("1970-01-01T00:00:09Z", false), ("2025-12-31T23:59:59Z", false), ("2026-01-01T00:00:00Z", true)]
        {
            assert_eq!(check_founding_time(Time::parse(time).unwrap()).is_ok(), want, "{time}");
        }
    }

    /// Whether a client that trusts `trusted_pem` accepts a server with a certificate from `ca`.
    async fn accepts(trusted_pem: &str, ca: &Ca) -> bool {
        let subject = Subject { common_name: "server".to_owned(), organizations: Vec::new() };
        let identity = ca.issue(&subject, &[San::Dns("server".to_owned())], Usage::Server, now(), 600_000).unwrap();
        let server = TlsAcceptor::from(std::sync::Arc::new(dhow_pki::server_config(&identity, None, &[]).unwrap()));
        let client = TlsConnector::from(std::sync::Arc::new(dhow_pki::client_config(trusted_pem, None, &[]).unwrap()));
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::join!(client.connect("server".try_into().unwrap(), near), server.accept(far)).0.is_ok()
    }

    #[tokio::test]
    async fn the_previous_ca_is_trusted_only_until_the_rotation_is_finished() {
        let founding = Ca::create("dhow-ca", now()).unwrap();
        let during = CaRecord::of(&founding).rotated(&founding, now()).unwrap();
        let after = during.finished();
        let successor = during.open(&founding).unwrap();
        assert!(accepts(&during.trusted_pem(), &founding).await && accepts(&during.trusted_pem(), &successor).await);
        assert!(!accepts(&after.trusted_pem(), &founding).await && accepts(&after.trusted_pem(), &successor).await);
        assert!(matches!(after.without_key().open(&founding), Err(PkiError::NoKey)));
    }

    #[tokio::test]
    async fn an_offline_node_can_miss_three_rotations_and_any_renewals() {
        let founding = Ca::create("dhow-ca", now()).unwrap();
        let token = JoinToken::random(&certificate_sha256_hex(founding.cert_pem()).unwrap()).unwrap();
        let mut record = CaRecord::of(&founding);
        for survives in [true, true, true, false] {
            record = record.renewed(&founding, now()).unwrap().rotated(&founding, now()).unwrap().finished();
            assert_eq!(accepts(founding.cert_pem(), &record.open(&founding).unwrap()).await, survives);
            assert_eq!(accepts(&record.renewable_pem(), &founding).await, survives);
            assert!(record.matches(&token).unwrap());
        }
        assert!(!record.matches(&JoinToken::random(&"0".repeat(64)).unwrap()).unwrap());
    }
}
