//! Verifies passwords against `htpasswd` hashes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::RwLock;
use ring::digest;
use std::collections::{BTreeMap, BTreeSet};

/// Credentials that were right are remembered, since some hashes take a tenth of a second on purpose. When there are more, all are
/// forgotten.
const KNOWN_MAX: usize = 1024;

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

    /// Whether an `Authorization` header is right.
    pub(crate) fn accept(&self, header: &[u8]) -> bool {
        let mut mark = [0; 32];
        mark.copy_from_slice(digest::digest(&digest::SHA256, header).as_ref());
        if self.known.read().contains(&mark) {
            return true;
        }
        let Some(encoded) = std::str::from_utf8(header).ok().and_then(|header| header.split_once(' ')) else {
            return false;
        };
        let decoded = STANDARD.decode(encoded.1.trim()).ok().filter(|_| encoded.0.eq_ignore_ascii_case("basic"));
        let Some((user, password)) =
            decoded.as_deref().and_then(|text| std::str::from_utf8(text).ok()).and_then(|text| text.split_once(':'))
        else {
            return false;
        };
        let is_right = self.users.get(user).is_some_and(|hash| is_hash_of(hash, password));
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

/// Whether a hash can be compared here.
pub(crate) fn is_hash_of(hash: &str, password: &str) -> bool {
    let same = |one: &[u8], other: &[u8]| {
        one.len() == other.len() && one.iter().zip(other).fold(0, |all, (one, other)| all | (one ^ other)) == 0
    };
    if let Some(rest) = hash.strip_prefix("$apr1$") {
        let salt = rest.split('$').next().unwrap_or("");
        return same(hash.as_bytes(), apr1(password.as_bytes(), salt.as_bytes()).as_bytes());
    }
    if ["$2y$", "$2a$", "$2b$"].iter().any(|kind| hash.starts_with(kind)) {
        return bcrypt::verify(password, hash).unwrap_or(false);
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

    #[test]
    fn a_header_is_right_or_not() {
        let passwords = Passwords::from_file("# comment\nann:{PLAIN}a:b\n");
        for (header, is_right) in [
            ("Basic YW5uOmE6Yg==", true),
            ("basic YW5uOmE6Yg==", true),
            ("Bearer YW5uOmE6Yg==", false),
            ("Basic YW5uOmE=", false),
            ("Basic", false),
            ("", false),
        ] {
            assert_eq!(passwords.accept(header.as_bytes()), is_right, "{header}");
        }
    }
}
