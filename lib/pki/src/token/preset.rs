//! Join tokens that are chosen before the cluster exists, and so cannot contain the hash of its CA.
//!
//! Both sides derive a bootstrap token and a proof key from the text. The server vouches for its CA with a MAC under that
//! key, and the node sends the bootstrap token only to a server with this CA. The labels of the derivation carry the
//! format's number.

use super::{ID_LEN, JoinToken, LETTERS, SECRET_LEN, random_letters};
use crate::{PkiError, certificate_sha256_hex};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use std::ops::RangeInclusive;
use std::str::FromStr;

/// The key in a preset token's Secret that holds its proof key.
pub const PROOF_KEY: &str = "dhow-proof-key";

/// A proof allows offline guessing, so the shortest token has 128 bits even in hex.
const LENGTHS: RangeInclusive<usize> = 32..=256;

/// The secrets that are derived from a preset token.
#[derive(Clone, PartialEq, Eq)]
pub struct PresetToken {
    /// The public part of the bootstrap token.
    pub id: String,
    /// The secret part of the bootstrap token.
    pub secret: String,
    /// The key for [`prove`]. A joining node never sends it.
    pub proof_key: String,
}

/// A text that is not a preset token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected 32 to 256 random letters, digits or `+/=_-`, such as the output of `openssl rand -hex 32`")]
pub struct PresetTokenError;

impl PresetToken {
    /// Returns random text for a new token, or for a nonce.
    pub fn random_text() -> Result<String, PkiError> {
        random_letters(*LENGTHS.start())
    }

    /// Returns the token that pins the first CA of the bundle, if `proof` vouches for it.
    pub fn pin(&self, bundle_pem: &str, nonce: &str, proof: &[u8]) -> Option<JoinToken> {
        let ca_sha256_hex = certificate_sha256_hex(bundle_pem).ok()?;
        let proof = URL_SAFE_NO_PAD.decode(proof).ok()?;
        hmac::verify(&key(&self.proof_key), format!("{ca_sha256_hex} {nonce}").as_bytes(), &proof).ok()?;
        Some(JoinToken { ca_sha256_hex, id: self.id.clone(), secret: self.secret.clone() })
    }
}

impl FromStr for PresetToken {
    type Err = PresetTokenError;

    fn from_str(text: &str) -> Result<Self, PresetTokenError> {
        let text = text.trim();
        // Without dots, a damaged `dhow1.` token cannot pass for a preset one.
        if !LENGTHS.contains(&text.len()) || !text.chars().all(|c| c.is_ascii_alphanumeric() || "+/=_-".contains(c)) {
            return Err(PresetTokenError);
        }
        let derive = |purpose: &str, len: usize| -> String {
            let tag = hmac::sign(&key(text), format!("dhow preset token 1 {purpose}").as_bytes());
            tag.as_ref().iter().take(len).map(|byte| char::from(LETTERS[usize::from(*byte) % LETTERS.len()])).collect()
        };
        Ok(Self { id: derive("id", ID_LEN), secret: derive("secret", SECRET_LEN), proof_key: derive("proof", 32) })
    }
}

/// Vouches for the first CA of the bundle to the node that chose `nonce`.
pub fn prove(proof_key: &str, bundle_pem: &str, nonce: &str) -> Result<String, PkiError> {
    let statement = format!("{} {nonce}", certificate_sha256_hex(bundle_pem)?);
    Ok(URL_SAFE_NO_PAD.encode(hmac::sign(&key(proof_key), statement.as_bytes())))
}

fn key(text: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Ca;
    use dhow_types::Time;

    #[test]
    fn a_proof_holds_for_one_token_ca_and_nonce() {
        let [ca, other_ca] = ["a", "b"].map(|name| Ca::create(name, Time::from_secs(1_780_000_000)).unwrap());
        let [token, other] = ["a", "b"].map(|letter| letter.repeat(32).parse::<PresetToken>().unwrap());
        let proof = prove(&token.proof_key, ca.cert_pem(), "1").unwrap();
        let pinned = token.pin(ca.cert_pem(), "1", proof.as_bytes()).unwrap();
        assert!(pinned.accepts(ca.cert_pem()).unwrap());
        assert_eq!(pinned.bearer(), "smtixy.9duep202guqhn53v", "the derivation is a stored format");
        for (token, ca, nonce) in [(&other, &ca, "1"), (&token, &other_ca, "1"), (&token, &ca, "2")] {
            assert_eq!(token.pin(ca.cert_pem(), nonce, proof.as_bytes()), None);
        }
        assert_eq!(token.pin(ca.cert_pem(), "1", b""), None);
    }

    #[test]
    fn short_texts_and_damaged_join_tokens_are_refused() {
        for text in ["a".repeat(31), "a".repeat(257), format!("dhow1.{}", "0".repeat(64))] {
            assert!(text.parse::<PresetToken>().is_err(), "{text}");
        }
    }
}
