//! Hashes, and HMAC and PBKDF2 with each.

use crate::owned::{Bytes, throw};
use hmac::Hmac;
use hmac::digest::{FixedOutput, KeyInit, Update};
use rquickjs::class::Trace;
use rquickjs::{Ctx, JsLifetime, Result, TypedArray};

/// Evaluates an expression in which `$hash` is the type of the hash with that name.
macro_rules! with_hash {
    ($name:expr, $hash:ident => $body:expr) => {
        with_hash!($name, $hash => $body;
            "md5" md5::Md5, "ripemd160" ripemd::Ripemd160, "sha1" sha1::Sha1,
            "sha224" sha2::Sha224, "sha256" sha2::Sha256, "sha384" sha2::Sha384, "sha512" sha2::Sha512,
            "sha3-224" sha3::Sha3_224, "sha3-256" sha3::Sha3_256, "sha3-384" sha3::Sha3_384, "sha3-512" sha3::Sha3_512)
    };
    ($name:expr, $hash:ident => $body:expr; $($known:literal $type:ty),*) => {
        match $name {
            $($known => {
                type $hash = $type;
                $body
            })*
            _ => None,
        }
    };
}

#[derive(Trace, JsLifetime)]
#[rquickjs::class]
pub struct Hash {
    #[qjs(skip_trace)]
    state: Box<dyn State>,
}

#[rquickjs::methods]
impl Hash {
    #[qjs(constructor)]
    pub fn new(ctx: Ctx<'_>, name: String, key: Option<Bytes>) -> Result<Self> {
        let state = with_hash!(name.as_str(), H => match key {
            Some(key) => Hmac::<H>::new_from_slice(&key.0).ok().map(boxed),
            None => Some(boxed(H::default())),
        });
        state.map(|state| Self { state }).ok_or_else(|| throw(&ctx, "unknown hash"))
    }

    pub fn update(&mut self, array: TypedArray<'_, u8>) {
        // SAFETY: no JavaScript runs while the bytes are borrowed.
        self.state.add(unsafe { &*crate::bytes::contents(&array) });
    }

    pub fn digest(&self) -> Bytes {
        Bytes(self.state.digest())
    }

    pub fn copy(&self) -> Self {
        Self { state: self.state.copy() }
    }
}

pub fn pbkdf2(name: &str, password: &[u8], salt: &[u8], rounds: u32, length: usize) -> Option<Vec<u8>> {
    let mut key = vec![0; length];
    with_hash!(name, H => pbkdf2::pbkdf2::<Hmac<H>>(password, salt, rounds, &mut key).ok())?;
    Some(key)
}

trait State {
    fn add(&mut self, bytes: &[u8]);
    fn digest(&self) -> Vec<u8>;
    fn copy(&self) -> Box<dyn State>;
}

impl<T: Update + FixedOutput + Clone + 'static> State for T {
    fn add(&mut self, bytes: &[u8]) {
        self.update(bytes);
    }

    fn digest(&self) -> Vec<u8> {
        self.clone().finalize_fixed().to_vec()
    }

    fn copy(&self) -> Box<dyn State> {
        Box::new(self.clone())
    }
}

fn boxed(state: impl State + 'static) -> Box<dyn State> {
    Box::new(state)
}
