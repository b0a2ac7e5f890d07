//! Turns the path of a request into a path below the site's root.

/// The decoded path without empty segments. `None` if it is malformed or has a segment `.` or `..`.
pub(crate) fn decode(raw: &str) -> Option<String> {
    let (mut bytes, mut decoded) = (raw.bytes(), Vec::new());
    while let Some(byte) = bytes.next() {
        let mut digit = || char::from(bytes.next()?).to_digit(16);
        decoded.push(if byte == b'%' { (digit()? * 16 + digit()?) as u8 } else { byte });
    }
    let decoded = String::from_utf8(decoded).ok().filter(|text| !text.contains(['\0', '\\']))?;
    let segments: Vec<&str> = decoded.split('/').filter(|segment| !segment.is_empty()).collect();
    segments.iter().all(|segment| !matches!(*segment, "." | "..")).then(|| segments.join("/"))
}

/// Whether a segment starts with a dot. `/.well-known` is public (RFC 8615).
pub(crate) fn is_hidden(path: &str) -> bool {
    path.split('/').enumerate().any(|(at, segment)| segment.starts_with('.') && (at, segment) != (0, ".well-known"))
}

/// The rest of `path` if it is `directory` or lies below it. Neither has a leading or trailing slash.
pub(crate) fn below<'a>(path: &'a str, directory: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(directory)?;
    if directory.is_empty() || rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
}
