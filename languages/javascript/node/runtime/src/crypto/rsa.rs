//! RSA without padding. Numbers are big-endian bytes.

use crate::owned::{Bytes, throw};
use rquickjs::class::Trace;
use rquickjs::{Ctx, JsLifetime, Result};
use rsa::hazmat::{rsa_decrypt_and_check, rsa_encrypt};
use rsa::rand_core::OsRng;
use rsa::traits::{PrivateKeyParts, PublicKeyParts};
use rsa::{BigUint, RsaPrivateKey, RsaPublicKey};

/// OpenSSL's limit.
const MODULUS_BITS_MAX: usize = 16_384;

#[derive(Trace, JsLifetime)]
#[rquickjs::class]
pub struct Rsa {
    #[qjs(skip_trace)]
    public: RsaPublicKey,
    #[qjs(skip_trace)]
    private: Option<RsaPrivateKey>,
}

#[rquickjs::methods(rename_all = "camelCase")]
impl Rsa {
    #[qjs(constructor)]
    pub fn new(ctx: Ctx<'_>, numbers: Vec<Bytes>) -> Result<Self> {
        let numbers: Vec<BigUint> = numbers.iter().map(|bytes| BigUint::from_bytes_be(&bytes.0)).collect();
        let invalid = |err: rsa::Error| throw(&ctx, format!("Invalid RSA key: {err}"));
        let [n, e, secrets @ ..] = &numbers[..] else { return Err(invalid(rsa::Error::InvalidModulus)) };
        let public = RsaPublicKey::new_with_max_size(n.clone(), e.clone(), MODULUS_BITS_MAX).map_err(invalid)?;
        let private = match secrets {
            [d, p, q, ..] => {
                let primes = vec![p.clone(), q.clone()];
                Some(RsaPrivateKey::from_components(n.clone(), e.clone(), d.clone(), primes).map_err(invalid)?)
            }
            _ => None,
        };
        Ok(Self { public, private })
    }

    #[qjs(static)]
    pub fn generate(bits: usize, exponent: u32) -> Option<Vec<Bytes>> {
        let key = RsaPrivateKey::new_with_exp(&mut OsRng, bits, &BigUint::from(exponent)).ok()?;
        let [p, q] = key.primes() else { return None };
        let numbers = [key.n(), key.e(), key.d(), p, q, key.dp()?, key.dq()?, &key.crt_coefficient()?];
        Some(numbers.iter().map(|number| Bytes(number.to_bytes_be())).collect())
    }

    pub fn apply_public(&self, input: Bytes) -> Option<Bytes> {
        Some(self.block(&rsa_encrypt(&self.public, &self.number(&input)?).ok()?))
    }

    pub fn apply_private(&self, input: Bytes) -> Option<Bytes> {
        Some(self.block(&rsa_decrypt_and_check(self.private.as_ref()?, Some(&mut OsRng), &self.number(&input)?).ok()?))
    }
}

impl Rsa {
    fn number(&self, bytes: &Bytes) -> Option<BigUint> {
        Some(BigUint::from_bytes_be(&bytes.0)).filter(|number| number < self.public.n())
    }

    fn block(&self, number: &BigUint) -> Bytes {
        let bytes = number.to_bytes_be();
        Bytes([vec![0; self.public.size() - bytes.len()], bytes].concat())
    }
}
