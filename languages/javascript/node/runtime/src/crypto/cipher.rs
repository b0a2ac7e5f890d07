//! Ciphers without padding, and the authenticators of GCM and ChaCha20-Poly1305.

use crate::owned::{Bytes, throw};
use aes::cipher::consts::U16;
use aes::cipher::inout::InOutBuf;
use aes::cipher::{
    BlockCipher, BlockDecrypt, BlockDecryptMut, BlockEncrypt, BlockEncryptMut, KeyInit, KeyIvInit, StreamCipher,
};
use ghash::GHash;
use ghash::universal_hash::UniversalHash;
use poly1305::Poly1305;
use rquickjs::class::Trace;
use rquickjs::{Ctx, JsLifetime, Result};

/// Transforms bytes in place, and returns whether it could.
type Apply = Box<dyn FnMut(&mut [u8]) -> bool>;

#[derive(Trace, JsLifetime)]
#[rquickjs::class]
pub struct Cipher {
    #[qjs(skip_trace)]
    apply: Apply,
}

#[rquickjs::methods]
impl Cipher {
    #[qjs(constructor)]
    pub fn new(ctx: Ctx<'_>, family: String, operation: String, key: Bytes, iv: Bytes) -> Result<Self> {
        let apply = match (family.as_str(), key.0.len()) {
            ("aes", 16) => any_mode::<aes::Aes128>(&operation, &key.0, &iv.0),
            ("aes", 24) => any_mode::<aes::Aes192>(&operation, &key.0, &iv.0),
            ("aes", 32) => any_mode::<aes::Aes256>(&operation, &key.0, &iv.0),
            ("des", _) => block_mode::<des::TdesEde3>(&operation, &key.0, &iv.0),
            ("chacha20", _) => stream::<chacha20::ChaCha20>(&key.0, &iv.0),
            _ => None,
        };
        apply.map(|apply| Self { apply }).ok_or_else(|| throw(&ctx, "invalid cipher, key or IV"))
    }

    pub fn apply(&mut self, ctx: Ctx<'_>, mut bytes: Bytes) -> Result<Bytes> {
        if (self.apply)(&mut bytes.0) { Ok(bytes) } else { Err(throw(&ctx, "invalid length for the cipher")) }
    }
}

fn any_mode<C>(operation: &str, key: &[u8], iv: &[u8]) -> Option<Apply>
where
    C: BlockCipher<BlockSize = U16> + BlockEncrypt + BlockDecrypt + KeyInit + 'static,
{
    match operation {
        "ctr" => stream::<ctr::Ctr128BE<C>>(key, iv),
        "ctr32" => stream::<ctr::Ctr32BE<C>>(key, iv),
        _ => block_mode::<C>(operation, key, iv),
    }
}

fn block_mode<C>(operation: &str, key: &[u8], iv: &[u8]) -> Option<Apply>
where
    C: BlockCipher + BlockEncrypt + BlockDecrypt + KeyInit + 'static,
{
    match operation {
        "ecb-encrypt" => C::new_from_slice(key).ok().map(encrypting),
        "ecb-decrypt" => C::new_from_slice(key).ok().map(decrypting),
        "cbc-encrypt" => cbc::Encryptor::<C>::new_from_slices(key, iv).ok().map(encrypting),
        "cbc-decrypt" => cbc::Decryptor::<C>::new_from_slices(key, iv).ok().map(decrypting),
        _ => None,
    }
}

fn encrypting(mut cipher: impl BlockEncryptMut + 'static) -> Apply {
    Box::new(move |bytes| {
        let (blocks, rest) = InOutBuf::from(bytes).into_chunks();
        cipher.encrypt_blocks_inout_mut(blocks);
        rest.is_empty()
    })
}

fn decrypting(mut cipher: impl BlockDecryptMut + 'static) -> Apply {
    Box::new(move |bytes| {
        let (blocks, rest) = InOutBuf::from(bytes).into_chunks();
        cipher.decrypt_blocks_inout_mut(blocks);
        rest.is_empty()
    })
}

fn stream<C: StreamCipher + KeyIvInit + 'static>(key: &[u8], iv: &[u8]) -> Option<Apply> {
    let mut cipher = C::new_from_slices(key, iv).ok()?;
    Some(Box::new(move |bytes| cipher.try_apply_keystream(bytes).is_ok()))
}

#[derive(Trace, JsLifetime)]
#[rquickjs::class]
pub struct Authenticator {
    #[qjs(skip_trace)]
    state: Universal,
}

enum Universal {
    GHash(GHash),
    Poly1305(Poly1305),
}

#[rquickjs::methods]
impl Authenticator {
    #[qjs(constructor)]
    pub fn new(ctx: Ctx<'_>, name: String, key: Bytes) -> Result<Self> {
        let state = match name.as_str() {
            "ghash" => GHash::new_from_slice(&key.0).ok().map(Universal::GHash),
            "poly1305" => Poly1305::new_from_slice(&key.0).ok().map(Universal::Poly1305),
            _ => None,
        };
        state.map(|state| Self { state }).ok_or_else(|| throw(&ctx, "invalid authenticator or key"))
    }

    pub fn update(&mut self, bytes: Bytes) {
        match &mut self.state {
            Universal::GHash(state) => state.update_padded(&bytes.0),
            Universal::Poly1305(state) => state.update_padded(&bytes.0),
        }
    }

    pub fn digest(&self) -> Bytes {
        Bytes(match &self.state {
            Universal::GHash(state) => state.clone().finalize().to_vec(),
            Universal::Poly1305(state) => state.clone().finalize().to_vec(),
        })
    }
}
