//! Encrypts the data that the store writes to disk and to backups. The caller supplies the keys and stores them
//! elsewhere.
//!
//! Memory, watches and the messages between control nodes hold plaintext, so reads need no decryption and the protocol
//! does not depend on encryption.
//!
//! ```text
//! sealed = key u64 | salt (16 bytes) | number u64 | AES-256-GCM of the text | tag (16 bytes)      little endian
//! ```
//!
//! A key is identified by a prefix of its hash and is never used directly. Each process draws a salt, derives its own
//! key with HKDF-SHA256 and counts its messages, so a nonce is never reused, however much is written.

use dhow_state::Key;
use parking_lot::{Mutex, RwLock};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom, SystemRandom};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// What stands before a sealed text.
pub(crate) const HEAD_BYTES: usize = 32;

/// What sealing adds.
pub(crate) const OVERHEAD: usize = HEAD_BYTES + 16;

/// Tells these keys from whatever else may be derived from the same one day.
const PURPOSE: &[u8] = b"dhow store, 1";

/// A key that data at rest is encrypted with.
#[derive(Clone, PartialEq, Eq)]
pub struct DataKey([u8; 32]);

impl DataKey {
    /// A new one; `None` if the operating system gives no random numbers.
    pub fn random() -> Option<Self> {
        let mut bytes = [0; 32];
        SystemRandom::new().fill(&mut bytes).ok().map(|()| Self(bytes))
    }

    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// The name by which what it has encrypted says so. It tells nothing of the key.
    pub fn id(&self) -> DataKeyId {
        let hash = digest(&SHA256, &[PURPOSE, &self.0].concat());
        let first = hash.as_ref().first_chunk().expect("a SHA-256 has 32 bytes");
        DataKeyId(u64::from_be_bytes(*first))
    }

    fn derive(&self, salt: &[u8]) -> LessSafeKey {
        let made = Salt::new(HKDF_SHA256, salt).extract(&self.0);
        let made = made.expand(&[PURPOSE], &AES_256_GCM).expect("a key is within HKDF's output limit");
        LessSafeKey::new(UnboundKey::from(made))
    }
}

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DataKey({})", self.id())
    }
}

/// The name of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DataKeyId(pub(crate) u64);

impl fmt::Display for DataKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Why a sealed text cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SealError {
    #[error("it was encrypted with the key {0}, which is not available")]
    NoKey(DataKeyId),
    #[error("its encrypted data failed authentication")]
    Damaged,
}

/// How a store encrypts: the log as a whole, and the objects of some resources in the object database and in backups.
/// Cheap to clone; all clones have the same keys.
#[derive(Clone, Debug)]
pub struct Encryption(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    confidential: &'static [&'static str],
    is_apart: bool,
    keys: RwLock<Arc<Keys>>,
    /// The derived key that was last read with: all that one process wrote has the same.
    reader: Mutex<Option<Reader>>,
}

/// A derived key, with the data key and the salt that it comes from.
type Reader = (DataKeyId, [u8; 16], Arc<LessSafeKey>);

#[derive(Debug)]
struct Keys {
    /// The first one writes, all read.
    all: Vec<DataKey>,
    id: DataKeyId,
    salt: [u8; 16],
    writer: LessSafeKey,
    written: AtomicU64,
}

impl Keys {
    /// `None` if the operating system gives no random numbers.
    fn new(all: Vec<DataKey>) -> Option<Arc<Self>> {
        let mut salt = [0; 16];
        SystemRandom::new().fill(&mut salt).ok()?;
        let first = &all[0];
        let id = first.id();
        let writer = first.derive(&salt);
        Some(Arc::new(Self { id, writer, salt, written: AtomicU64::new(0), all }))
    }
}

impl Encryption {
    /// With the first of these keys, of which there is one; the others are there to read what they have written.
    /// `confidential` names the resources whose objects are encrypted where others are not. `None` if the operating
    /// system gives no random numbers.
    pub fn new(keys: Vec<DataKey>, confidential: &'static [&'static str]) -> Option<Self> {
        assert!(!keys.is_empty(), "there is an encryption key");
        let keys = RwLock::new(Keys::new(keys)?);
        Some(Self(Arc::new(Inner { confidential, is_apart: false, keys, reader: Mutex::default() })))
    }

    /// The same with keys that are kept apart: backups do not hold them.
    pub fn apart(self) -> Self {
        let keys = self.keys();
        let confidential = self.0.confidential;
        let keys = RwLock::new(keys);
        Self(Arc::new(Inner { confidential, is_apart: true, keys, reader: Mutex::default() }))
    }

    /// The key that is written with.
    pub fn key(&self) -> DataKey {
        self.keys().all[0].clone()
    }

    /// Writes with this key from now on; the former ones are still read. `None` if the operating system gives no random
    /// numbers, and nothing has changed then.
    pub fn change_key(&self, key: DataKey) -> Option<()> {
        let mut all = vec![key];
        all.extend(self.keys().all.iter().filter(|old| **old != all[0]).cloned().collect::<Vec<_>>());
        self.replace(Keys::new(all)?);
        Some(())
    }

    fn replace(&self, keys: Arc<Keys>) {
        *self.0.keys.write() = keys;
    }

    fn keys(&self) -> Arc<Keys> {
        self.0.keys.read().clone()
    }

    pub(crate) fn is_apart(&self) -> bool {
        self.0.is_apart
    }

    /// Whether an object is encrypted where others are not.
    pub(crate) fn covers(&self, key: &Key) -> bool {
        self.0.confidential.contains(&&*key.resource)
    }

    /// Seals what stands behind `from` and [`HEAD_BYTES`] that were left free there. It is opened with the same `place`
    /// only, so that no text can be put in the place of another.
    pub(crate) fn seal_in_place(&self, place: &[u8], out: &mut Vec<u8>, from: usize) {
        let keys = self.keys();
        let number = keys.written.fetch_add(1, Ordering::Relaxed);
        let (head, text) = out[from..].split_at_mut(HEAD_BYTES);
        head[..8].copy_from_slice(&keys.id.0.to_le_bytes());
        head[8..24].copy_from_slice(&keys.salt);
        head[24..].copy_from_slice(&number.to_le_bytes());
        let tag = keys.writer.seal_in_place_separate_tag(nonce(number), Aad::from(place), text);
        let tag = tag.expect("a single write is below the cipher's limit of 64 GiB");
        out.extend_from_slice(tag.as_ref());
    }

    pub(crate) fn seal(&self, place: &[u8], text: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(text.len() + OVERHEAD);
        out.resize(HEAD_BYTES, 0);
        out.extend_from_slice(text);
        self.seal_in_place(place, &mut out, 0);
        out
    }

    pub(crate) fn open(&self, place: &[u8], sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        let (head, text) = sealed.split_first_chunk::<HEAD_BYTES>().ok_or(SealError::Damaged)?;
        let [id, first, second, number] = *head.as_chunks::<8>().0 else { return Err(SealError::Damaged) };
        let salt = [first, second].concat().try_into().map_err(|_| SealError::Damaged)?;
        let key = self.reader(DataKeyId(u64::from_le_bytes(id)), salt)?;
        let mut text = text.to_vec();
        let opened = key.open_in_place(nonce(u64::from_le_bytes(number)), Aad::from(place), &mut text);
        let len = opened.map_err(|_| SealError::Damaged)?.len();
        text.truncate(len);
        Ok(text)
    }

    fn reader(&self, id: DataKeyId, salt: [u8; 16]) -> Result<Arc<LessSafeKey>, SealError> {
        let mut known = self.0.reader.lock();
        if let Some((known_id, known_salt, key)) = &*known
            && (*known_id, *known_salt) == (id, salt)
        {
            return Ok(key.clone());
        }
        let keys = self.keys();
        let key = keys.all.iter().find(|key| key.id() == id).ok_or(SealError::NoKey(id))?;
        let key = Arc::new(key.derive(&salt));
        *known = Some((id, salt, key.clone()));
        Ok(key)
    }
}

/// Opens what may have been written without any keys being here.
pub(crate) fn open(encryption: Option<&Encryption>, place: &[u8], sealed: &[u8]) -> Result<Vec<u8>, SealError> {
    match (encryption, sealed.first_chunk()) {
        (Some(encryption), _) => encryption.open(place, sealed),
        (None, Some(id)) => Err(SealError::NoKey(DataKeyId(u64::from_le_bytes(*id)))),
        (None, None) => Err(SealError::Damaged),
    }
}

fn nonce(number: u64) -> Nonce {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&number.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

/// Whose files they are, and how they are encrypted, if they are.
#[derive(Clone, Debug)]
pub(crate) struct Owner {
    pub(crate) member: u64,
    pub(crate) encryption: Option<Encryption>,
}

#[cfg(test)]
impl Owner {
    pub(crate) fn plain(member: u64) -> Self {
        Self { member, encryption: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_opened_with_its_key_at_its_place_and_as_it_was_only() {
        let keys = [(); 3].map(|()| DataKey::random().unwrap());
        let with = |keys: &[DataKey]| Encryption::new(keys.to_vec(), &["secrets"]).unwrap();
        let writer = with(&keys[..1]);
        let sealed = writer.seal(b"place", b"the text");
        assert!(!sealed.windows(4).any(|part| part == b"text"));
        assert_ne!(sealed, writer.seal(b"place", b"the text"), "no nonce comes twice");
        assert_eq!(sealed.len(), b"the text".len() + OVERHEAD);
        let other = with(&[keys[1].clone(), keys[0].clone()]);
        assert_eq!(other.open(b"place", &sealed).unwrap(), b"the text");
        assert_eq!(other.open(b"another", &sealed), Err(SealError::Damaged));
        assert_eq!(with(&keys[1..]).open(b"place", &sealed), Err(SealError::NoKey(keys[0].id())));
        assert_eq!(open(None, b"place", &sealed), Err(SealError::NoKey(keys[0].id())));
        for at in 0..sealed.len() {
            let mut bad = sealed.clone();
            bad[at] ^= 1;
            assert!(writer.open(b"place", &bad).is_err(), "byte {at}");
            assert!(writer.open(b"place", &sealed[..at]).is_err(), "cut at {at}");
        }
        other.change_key(keys[2].clone()).unwrap();
        assert_eq!(other.key(), keys[2]);
        assert_eq!(other.open(b"place", &sealed).unwrap(), b"the text", "former keys are still read");
        let newest = other.seal(b"", b"x");
        assert_eq!(with(&keys[..2]).open(b"", &newest), Err(SealError::NoKey(keys[2].id())));
    }
}
