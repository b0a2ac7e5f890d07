//! `dhow:crypto/pbkdf2`. Calls are short and run on the guest's thread, so its CPU limit applies between them.

use dhow_host::{Guest, Wasi};
use ring::hmac;
use wasmtime::component::{ComponentType, Lift, Linker, WasmList};

use crate::row::Row;

const INTERFACE: &str = "dhow:crypto/pbkdf2@0.1.0";
/// About half a millisecond of work. More is an error.
const ROUNDS_MAX: u32 = 512;
/// The largest block of the hash functions. A longer key or link is an error.
const INPUT_BYTES_MAX: usize = 128;

pub(crate) const ROWS: &[Row] = &[Row { names: &[INTERFACE], wasi: Wasi::P2, add_to_linker }];

#[derive(Clone, Copy, ComponentType, Lift)]
#[component(enum)]
#[repr(u8)]
#[allow(dead_code, reason = "guests construct it")]
enum Hash {
    #[component(name = "sha1")]
    Sha1,
    #[component(name = "sha256")]
    Sha256,
    #[component(name = "sha384")]
    Sha384,
    #[component(name = "sha512")]
    Sha512,
}

/// The lists stay in the guest's memory, so that a large one is refused without a copy.
type Call = (Hash, WasmList<u8>, WasmList<u8>, u32);

fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.instance(INTERFACE)?.func_wrap("iterate", |store, (hash, key, link, rounds): Call| {
        Ok((iterate(hash, key.as_le_slice(&store), link.as_le_slice(&store), rounds),))
    })
}

fn iterate(hash: Hash, key: &[u8], link: &[u8], rounds: u32) -> Result<(Vec<u8>, Vec<u8>), String> {
    if !(1..=ROUNDS_MAX).contains(&rounds) || key.len().max(link.len()) > INPUT_BYTES_MAX {
        return Err(format!(
            "a call takes 1 to {ROUNDS_MAX} rounds, and a key and a link of up to {INPUT_BYTES_MAX} bytes"
        ));
    }
    let algorithm = match hash {
        Hash::Sha1 => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        Hash::Sha256 => hmac::HMAC_SHA256,
        Hash::Sha384 => hmac::HMAC_SHA384,
        Hash::Sha512 => hmac::HMAC_SHA512,
    };
    let key = hmac::Key::new(algorithm, key);
    let mut last = hmac::sign(&key, link);
    let mut sum = last.as_ref().to_vec();
    for _ in 1..rounds {
        last = hmac::sign(&key, last.as_ref());
        sum.iter_mut().zip(last.as_ref()).for_each(|(sum, byte)| *sum ^= byte);
    }
    Ok((last.as_ref().to_vec(), sum))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ring::pbkdf2;

    #[test]
    fn a_call_computes_one_block_within_its_limits() {
        for (hash, algorithm) in [
            (Hash::Sha1, pbkdf2::PBKDF2_HMAC_SHA1),
            (Hash::Sha256, pbkdf2::PBKDF2_HMAC_SHA256),
            (Hash::Sha384, pbkdf2::PBKDF2_HMAC_SHA384),
            (Hash::Sha512, pbkdf2::PBKDF2_HMAC_SHA512),
        ] {
            let (_, sum) = iterate(hash, &[7; 128], b"salt\0\0\0\x01", ROUNDS_MAX).unwrap();
            pbkdf2::verify(algorithm, ROUNDS_MAX.try_into().unwrap(), b"salt", &[7; 128], &sum).unwrap();
        }
        for (key, link, rounds) in [(129, 1, 1), (1, 129, 1), (1, 1, 0), (1, 1, ROUNDS_MAX + 1)] {
            assert!(iterate(Hash::Sha256, &vec![0; key], &vec![0; link], rounds).is_err());
        }
    }
}
