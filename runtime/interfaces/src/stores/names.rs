//! Maps the names of stores, keys and blobs to file names.
//!
//! A short name is percent-encoded. A longer one is replaced by its digest, so a lookup is one `open` for either. For
//! listings, a second file beside the value holds the long name.

use std::io;

use sha2::{Digest, Sha256};

/// Maximum length of a name, twice the 8 KiB that web servers commonly allow for a URL. Storing a longer one fails.
pub(crate) const NAME_BYTES_MAX: usize = 16 << 10;
/// Maximum length of a percent-encoded name. It is part of the stored format.
pub(crate) const ENCODED_BYTES_MAX: usize = 240;
/// Maximum total size of the hashed names in one listing, which the host holds in memory. A larger listing fails.
const LISTED_BYTES_MAX: usize = 128 << 20;
/// The prefix of a digest. It is invalid as percent-encoding, so no short name has it and earlier releases skip it.
const HASHED: &str = "%%";
/// The suffix of the file that holds a hashed name.
pub(crate) const NAME_SUFFIX: &str = ".name";

/// Returns the file name for a name that is to be stored.
pub(crate) fn encode(name: &str) -> io::Result<String> {
    check(name).map(|()| file_name(name))
}

/// Fails if a name is too long to be stored.
pub(crate) fn check(name: &str) -> io::Result<()> {
    if name.len() > NAME_BYTES_MAX {
        let why = format!("a name may be at most {NAME_BYTES_MAX} bytes, got {}", name.len());
        return Err(io::Error::new(io::ErrorKind::InvalidFilename, why));
    }
    Ok(())
}

/// Returns the file name under which to look for a name of any length.
pub(crate) fn file_name(name: &str) -> String {
    let mut file = String::new();
    for byte in name.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' => file.push(char::from(byte)),
            b'.' if !file.is_empty() => file.push('.'),
            _ => file.push_str(&format!("%{byte:02x}")),
        }
        if file.len() > ENCODED_BYTES_MAX {
            return hashed(name);
        }
    }
    if file.is_empty() {
        file.push('%');
    }
    file
}

/// Returns the file name that stands for a long name.
pub(crate) fn hashed(name: &str) -> String {
    format!("{HASHED}{}", hex::encode(Sha256::digest(name)))
}

/// Returns the file that holds the name of `file`, if that is hashed.
pub(crate) fn name_file(file: &str) -> Option<String> {
    let digest = file.strip_prefix(HASHED)?;
    let is_digest = digest.len() == 2 * Sha256::output_size() && digest.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_digest.then(|| format!("{file}{NAME_SUFFIX}"))
}

/// Checks the content of the name file of `file`, and adds its size to the total of a listing.
pub(crate) fn listed(file: &str, content: Vec<u8>, total_bytes: &mut usize) -> io::Result<String> {
    *total_bytes += content.len();
    if *total_bytes > LISTED_BYTES_MAX {
        let why = format!("the long names in the store exceed {} MiB, and cannot be listed", LISTED_BYTES_MAX >> 20);
        return Err(io::Error::other(why));
    }
    let damaged =
        || io::Error::other(format!("the store's file `{file}{NAME_SUFFIX}` is damaged: restore or delete it"));
    String::from_utf8(content).ok().filter(|name| hashed(name) == file).ok_or_else(damaged)
}

/// Returns the name that a percent-encoded file name stands for.
pub(crate) fn decode(file: &str) -> Option<String> {
    if file == "%" {
        return Some(String::new());
    }
    if file.starts_with('.') {
        return None;
    }
    let mut bytes = Vec::with_capacity(file.len());
    let mut rest = file.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'%' => {
                let mut digit = || char::from(rest.next()?).to_digit(16);
                u8::try_from(digit()? * 16 + digit()?).ok()?
            }
            byte => byte,
        });
    }
    String::from_utf8(bytes).ok()
}
