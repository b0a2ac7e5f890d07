//! Parses paths under `/v2/`.

use crate::disk::Digest;
use crate::error::{Code, Refusal};
use http::StatusCode;

/// The longest repository name, as Docker's registry allows.
const NAME_LEN_MAX: usize = 255;

/// The longest tag, as the specification says.
const TAG_LEN_MAX: usize = 128;

/// What a request is about.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Route {
    Base,
    Catalog,
    Tags { name: String },
    Manifest { name: String, reference: Reference },
    Blob { name: String, digest: Digest },
    Referrers { name: String, subject: Digest },
    Uploads { name: String },
    Upload { name: String, upload: String },
}

/// How a manifest is named.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Reference {
    Tag(String),
    Digest(Digest),
}

impl Route {
    pub(crate) fn parse(path: &str) -> Result<Self, Refusal> {
        let unknown = || Refusal::new(StatusCode::NOT_FOUND, Code::NameUnknown, format!("path `{path}` not found"));
        let rest = path.strip_prefix("/v2").ok_or_else(unknown)?.trim_matches('/');
        if rest.is_empty() {
            return Ok(Self::Base);
        }
        if rest == "_catalog" {
            return Ok(Self::Catalog);
        }
        let parts: Vec<&str> = rest.split('/').collect();
        match parts[..] {
            [ref name @ .., "tags", "list"] => Ok(Self::Tags { name: repository(name)? }),
            [ref name @ .., "blobs", "uploads"] => Ok(Self::Uploads { name: repository(name)? }),
            [ref name @ .., "blobs", "uploads", upload] => {
                Ok(Self::Upload { name: repository(name)?, upload: upload.to_owned() })
            }
            [ref name @ .., "manifests", reference] => {
                Ok(Self::Manifest { name: repository(name)?, reference: self::reference(reference)? })
            }
            [ref name @ .., "blobs", digest] => Ok(Self::Blob { name: repository(name)?, digest: digest.parse()? }),
            [ref name @ .., "referrers", digest] => {
                Ok(Self::Referrers { name: repository(name)?, subject: digest.parse()? })
            }
            _ => Err(unknown()),
        }
    }
}

/// The first component of a repository's name; empty if it has only one.
pub(crate) fn namespace_of(repository: &str) -> &str {
    repository.split_once('/').map_or("", |(namespace, _)| namespace)
}

/// Returns the name of the namespace that would own a push to this path, if such a namespace exists.
pub fn namespace_in(path: &str) -> Option<String> {
    match Route::parse(path).ok()? {
        Route::Manifest { name, .. } | Route::Uploads { name } | Route::Upload { name, .. } => {
            Some(name.split_once('/')?.0.to_owned())
        }
        _ => None,
    }
}

/// The value of a key in a query, percent-decoded. A `+` stays, because media types have it.
pub(crate) fn query_value(query: &str, key: &str) -> Option<String> {
    let value = query.split('&').find_map(|pair| pair.strip_prefix(key)?.strip_prefix('='))?;
    let mut parts = value.split('%');
    let mut decoded = parts.next()?.to_owned();
    for part in parts {
        match part.split_at_checked(2).and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest))) {
            Some((byte, rest)) => decoded.extend([char::from(byte)].into_iter().chain(rest.chars())),
            None => decoded.extend(["%", part]),
        }
    }
    Some(decoded)
}

/// A repository's name: lower-case parts with `.`, `_`, `-` between letters and digits.
pub(crate) fn repository(parts: &[&str]) -> Result<String, Refusal> {
    let edge = |byte: Option<u8>| byte.is_some_and(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    let part_fits = |part: &&str| {
        let bytes = part.as_bytes();
        let inner = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(byte);
        edge(bytes.first().copied()) && edge(bytes.last().copied()) && bytes.iter().all(inner) && !part.contains("..")
    };
    let name = parts.join("/");
    if parts.is_empty() || name.len() > NAME_LEN_MAX || !parts.iter().all(part_fits) {
        let message = format!(
            "`{name}` is not a valid repository name: use lowercase letters, digits, `.`, `_` and `-`, in \
             components separated by `/`"
        );
        return Err(Refusal::new(StatusCode::BAD_REQUEST, Code::NameInvalid, message));
    }
    Ok(name)
}

pub(crate) fn reference(text: &str) -> Result<Reference, Refusal> {
    if text.contains(':') {
        return Ok(Reference::Digest(text.parse()?));
    }
    let first = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let rest = |byte: u8| first(byte) || byte == b'.' || byte == b'-';
    let fits = text.len() <= TAG_LEN_MAX && text.bytes().next().is_some_and(first) && text.bytes().all(rest);
    if !fits {
        let message = format!("`{text}` is neither a tag nor a digest");
        return Err(Refusal::new(StatusCode::BAD_REQUEST, Code::ManifestInvalid, message));
    }
    Ok(Reference::Tag(text.to_owned()))
}
