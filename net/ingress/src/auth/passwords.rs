//! Verifies passwords against `htpasswd` hashes.

use crate::auth::hashing::{Busy, Hashing};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_routes::{BCRYPT_COST_MAX, bcrypt_cost};
use parking_lot::RwLock;
use ring::digest;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Credentials that were right are remembered, since some hashes take a tenth of a second on purpose. When there are more, all are
/// forgotten.
const KNOWN_MAX: usize = 1024;
/// The longest password for Apache's hash, which reads it some thousand times. `htpasswd` takes no longer one.
const APR1_BYTES_MAX: usize = 255;

/// Users and the hashes of their passwords.
#[derive(Debug, Default)]
pub struct Passwords {
    users: BTreeMap<String, String>,
    /// Hashes of headers that were right.
    known: RwLock<BTreeSet<[u8; 32]>>,
}

impl Passwords {
    /// From lines of `user:hash`.
    pub fn from_file(text: &str) -> Self {
        let lines = text.lines().filter_map(|line| line.trim().split_once(':'));
        Self::from_users(lines.map(|(user, hash)| (user.to_owned(), hash.to_owned())))
    }

    /// From users and hashes.
    pub fn from_users(users: impl IntoIterator<Item = (String, String)>) -> Self {
        Self {
            users: users.into_iter().map(|(user, hash)| (user, hash.trim().to_owned())).collect(),
            ..Self::default()
        }
    }

    /// Describes the users who cannot log in because their hash is too expensive, if there are any.
    pub fn fault(&self) -> Option<String> {
        let count = self.users.values().filter(|hash| bcrypt_cost(hash) > Some(BCRYPT_COST_MAX)).count();
        (count > 0).then(|| format!("users with a bcrypt cost above {BCRYPT_COST_MAX} are denied ({count} of them)"))
    }

    /// Whether an `Authorization` header is right. The work is charged to `namespace`.
    pub(crate) async fn accept(
        self: &Arc<Self>,
        header: &[u8],
        hashing: &Hashing,
        namespace: &Arc<str>,
    ) -> Result<bool, Busy> {
        let mut mark = [0; 32];
        mark.copy_from_slice(digest::digest(&digest::SHA256, header).as_ref());
        if self.known.read().contains(&mark) {
            return Ok(true);
        }
        let Some((user, password)) = credentials(header).filter(|(user, _)| self.users.contains_key(user)) else {
            return Ok(false);
        };
        let this = self.clone();
        hashing.run(namespace, move || this.verify(mark, &this.users[&user], &password)).await
    }

    fn verify(&self, mark: [u8; 32], hash: &str, password: &str) -> bool {
        // A browser sends several requests at once, of which only the first needs the hash.
        let is_known = self.known.read().contains(&mark);
        let is_right = is_known || is_hash_of(hash, password);
        if is_right {
            let mut known = self.known.write();
            if known.len() >= KNOWN_MAX {
                known.clear();
            }
            known.insert(mark);
        }
        is_right
    }
}

/// The user and the password of an `Authorization` header.
fn credentials(header: &[u8]) -> Option<(String, String)> {
    let (scheme, encoded) = std::str::from_utf8(header).ok()?.split_once(' ')?;
    let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (user, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

/// Whether a hash can be compared here, and is that of the password.
fn is_hash_of(hash: &str, password: &str) -> bool {
    let same = |one: &[u8], other: &[u8]| {
        one.len() == other.len() && one.iter().zip(other).fold(0, |all, (one, other)| all | (one ^ other)) == 0
    };
    if let Some(rest) = hash.strip_prefix("$apr1$") {
        let salt = rest.split('$').next().unwrap_or("");
        return password.len() <= APR1_BYTES_MAX
            && same(hash.as_bytes(), apr1(password.as_bytes(), salt.as_bytes()).as_bytes());
    }
    if let Some(cost) = bcrypt_cost(hash) {
        return cost <= BCRYPT_COST_MAX && bcrypt::verify(password, hash).unwrap_or(false);
    }
    if let Some(encoded) = hash.strip_prefix("{SHA}") {
        let made = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, password.as_bytes());
        return same(encoded.as_bytes(), STANDARD.encode(made.as_ref()).as_bytes());
    }
    hash.strip_prefix("{PLAIN}").is_some_and(|plain| same(plain.as_bytes(), password.as_bytes()))
}

/// Apache's own hash, which `htpasswd` makes unless it is told otherwise.
fn apr1(password: &[u8], salt: &[u8]) -> String {
    const LETTERS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let salt = &salt[..salt.len().min(8)];
    let mut sum = md5::compute([password, salt, password].concat()).0;
    let mut text = [password, b"$apr1$", salt].concat();
    text.extend(sum.iter().cycle().take(password.len()));
    let mut length = password.len();
    while length > 0 {
        text.push(if length & 1 == 1 { 0 } else { password[0] });
        length >>= 1;
    }
    sum = md5::compute(text).0;
    for round in 0..1000 {
        let mut text = Vec::new();
        text.extend_from_slice(if round % 2 == 1 { password } else { &sum });
        if round % 3 != 0 {
            text.extend_from_slice(salt);
        }
        if round % 7 != 0 {
            text.extend_from_slice(password);
        }
        text.extend_from_slice(if round % 2 == 1 { &sum } else { password });
        sum = md5::compute(text).0;
    }
    let mut out = format!("$apr1${}$", String::from_utf8_lossy(salt));
    let mut letters = |mut bits: u32, count: usize| {
        for _ in 0..count {
            out.push(char::from(LETTERS[(bits & 63) as usize]));
            bits >>= 6;
        }
    };
    for (a, b, c) in [(0, 6, 12), (1, 7, 13), (2, 8, 14), (3, 9, 15), (4, 10, 5)] {
        letters(u32::from(sum[a]) << 16 | u32::from(sum[b]) << 8 | u32::from(sum[c]), 4);
    }
    letters(u32::from(sum[11]), 2);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hashes_of_htpasswd_are_understood() {
        for (hash, password, is_right) in [
            ("$apr1$r31.....$HqJZimcKQFAMYayBlzkrA/", "myPassword", true),
            ("$apr1$r31.....$HqJZimcKQFAMYayBlzkrA/", "mypassword", false),
            ("{SHA}VBPuJHI7uixaa6LQGWx4s+5GKNE=", "myPassword", true),
            ("$2y$05$c4WoMPo3SXsafkva.HHa6uXQZWr7oboPiC2bT/r7q1BB8I2s0BRqC", "myPassword", true),
            ("$2y$05$c4WoMPo3SXsafkva.HHa6uXQZWr7oboPiC2bT/r7q1BB8I2s0BRqC", "other", false),
            ("myPassword", "myPassword", false),
        ] {
            assert_eq!(is_hash_of(hash, password), is_right, "{hash} {password}");
        }
    }

    /// Computing the hash would take days.
    #[test]
    fn an_expensive_hash_is_reported_and_never_computed() {
        let hash = "$2y$31$c4WoMPo3SXsafkva.HHa6uXQZWr7oboPiC2bT/r7q1BB8I2s0BRqC";
        assert!(!is_hash_of(hash, "myPassword"));
        assert!(Passwords::from_file(&format!("ann:{hash}")).fault().unwrap().contains("cost above 14"));
        assert_eq!(Passwords::from_file(&format!("ann:{}", hash.replace("$31$", "$14$"))).fault(), None);
        let long = "x".repeat(APR1_BYTES_MAX + 1);
        assert!(!is_hash_of(&apr1(long.as_bytes(), b"salt"), &long));
    }

    #[tokio::test]
    async fn a_header_is_right_or_not() {
        let passwords = Arc::new(Passwords::from_file("# comment\nann:{PLAIN}a:b\n"));
        for (header, is_right) in [
            ("Basic YW5uOmE6Yg==", true),
            ("basic YW5uOmE6Yg==", true),
            ("Bearer YW5uOmE6Yg==", false),
            ("Basic YW5uOmE=", false),
            ("Basic", false),
            ("", false),
        ] {
            assert_eq!(
                passwords.accept(header.as_bytes(), &Hashing::default(), &"a".into()).await,
                Ok(is_right),
                "{header}"
            );
        }
    }
}
