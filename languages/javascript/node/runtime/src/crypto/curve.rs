//! Elliptic curves. A method returns nothing if a key is invalid.

use crate::owned::Bytes;
use ed25519_dalek::{Signer, Verifier};
use p256::ecdsa::signature::hazmat::{PrehashSigner, PrehashVerifier};
use p256::elliptic_curve::sec1::ToEncodedPoint;
use rquickjs::JsLifetime;
use rquickjs::class::Trace;

const ED25519: &str = "ed25519";

/// Evaluates an expression in which `$curve` is the crate of the curve with that name.
macro_rules! with_curve {
    ($name:expr, $curve:ident => $body:expr) => {
        with_curve!($name, $curve => $body; "prime256v1" p256, "secp384r1" p384, "secp256k1" k256)
    };
    ($name:expr, $curve:ident => $body:expr; $($known:literal $library:ident),*) => {
        match $name.as_str() {
            $($known => {
                use $library as $curve;
                Some($body)
            })*
            _ => None,
        }
    };
}

#[derive(Trace, JsLifetime)]
#[rquickjs::class]
pub struct Curve {
    name: String,
}

#[rquickjs::methods(rename_all = "camelCase")]
impl Curve {
    #[qjs(constructor)]
    pub fn new(name: String) -> Self {
        Self { name }
    }

    pub fn public_key(&self, secret: Bytes) -> Option<Bytes> {
        if self.name == ED25519 {
            let key = ed25519_dalek::SigningKey::try_from(&*secret.0).ok()?;
            return Some(Bytes(key.verifying_key().to_bytes().to_vec()));
        }
        with_curve!(self.name, curve => {
            let key = curve::SecretKey::from_slice(&secret.0).ok()?;
            Bytes(key.public_key().to_encoded_point(false).as_bytes().to_vec())
        })
    }

    pub fn decompress(&self, point: Bytes) -> Option<Bytes> {
        with_curve!(self.name, curve => {
            let key = curve::PublicKey::from_sec1_bytes(&point.0).ok()?;
            Bytes(key.to_encoded_point(false).as_bytes().to_vec())
        })
    }

    pub fn agree(&self, secret: Bytes, point: Bytes) -> Option<Bytes> {
        with_curve!(self.name, curve => {
            let own = curve::SecretKey::from_slice(&secret.0).ok()?;
            let other = curve::PublicKey::from_sec1_bytes(&point.0).ok()?;
            Bytes(curve::ecdh::diffie_hellman(own.to_nonzero_scalar(), other.as_affine()).raw_secret_bytes().to_vec())
        })
    }

    pub fn sign(&self, secret: Bytes, input: Bytes) -> Option<Bytes> {
        if self.name == ED25519 {
            let key = ed25519_dalek::SigningKey::try_from(&*secret.0).ok()?;
            return Some(Bytes(key.sign(&input.0).to_bytes().to_vec()));
        }
        with_curve!(self.name, curve => {
            let key = curve::ecdsa::SigningKey::from_slice(&secret.0).ok()?;
            let signature: curve::ecdsa::Signature = key.sign_prehash(&widen(&input.0)).ok()?;
            Bytes(signature.to_vec())
        })
    }

    pub fn verify(&self, point: Bytes, input: Bytes, signature: Bytes) -> Option<bool> {
        if self.name == ED25519 {
            let key = ed25519_dalek::VerifyingKey::try_from(&*point.0).ok()?;
            return Some(key.verify(&input.0, &ed25519_dalek::Signature::from_slice(&signature.0).ok()?).is_ok());
        }
        with_curve!(self.name, curve => {
            let key = curve::ecdsa::VerifyingKey::from_sec1_bytes(&point.0).ok()?;
            let signature = curve::ecdsa::Signature::from_slice(&signature.0).ok()?;
            // OpenSSL accepts both forms of a signature, and the crate for secp256k1 only one.
            key.verify_prehash(&widen(&input.0), &signature.normalize_s().unwrap_or(signature)).is_ok()
        })
    }
}

/// The crates refuse a digest that is shorter than half of a key. Leading zeros do not change its value.
fn widen(digest: &[u8]) -> Vec<u8> {
    [&[0; 32][digest.len().min(32)..], digest].concat()
}
