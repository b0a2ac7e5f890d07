//! The primitives of `lib/crypto`, which has the formats, the paddings and the checks of arguments.
//! `lib/native/crypto.d.ts` describes each.

mod cipher;
mod curve;
mod hash;
mod rsa;

#[rquickjs::module]
pub mod native {
    use crate::owned::{Bytes, throw};
    use rquickjs::{Ctx, Result, TypedArray};
    use subtle::ConstantTimeEq;

    pub use super::cipher::Authenticator;
    pub use super::cipher::Cipher;
    pub use super::curve::Curve;
    pub use super::hash::Hash;
    pub use super::rsa::Rsa;

    #[rquickjs::function]
    pub fn randomize(ctx: Ctx<'_>, array: TypedArray<'_, u8>) -> Result<()> {
        use ::rsa::rand_core::{OsRng, RngCore};
        // SAFETY: no JavaScript runs while the bytes are borrowed.
        let bytes = unsafe { &mut *crate::bytes::contents(&array) };
        // The host limits the size of one request.
        bytes.chunks_mut(1 << 16).try_for_each(|chunk| OsRng.try_fill_bytes(chunk)).map_err(|err| throw(&ctx, err))
    }

    #[rquickjs::function]
    pub fn equal(left: Bytes, right: Bytes) -> bool {
        left.0.ct_eq(&right.0).into()
    }

    #[rquickjs::function]
    pub fn pbkdf2(hash: String, password: Bytes, salt: Bytes, rounds: u32, length: usize) -> Option<Bytes> {
        super::hash::pbkdf2(&hash, &password.0, &salt.0, rounds, length).map(Bytes)
    }

    #[rquickjs::function]
    pub fn scrypt(password: Bytes, salt: Bytes, log_n: u8, r: u32, p: u32, length: usize) -> Option<Bytes> {
        // The length among the parameters applies only to hashes in text form.
        let params = ::scrypt::Params::new(log_n, r, p, ::scrypt::Params::RECOMMENDED_LEN).ok()?;
        let mut key = vec![0; length];
        (length == 0 || ::scrypt::scrypt(&password.0, &salt.0, &params, &mut key).is_ok()).then_some(Bytes(key))
    }
}
