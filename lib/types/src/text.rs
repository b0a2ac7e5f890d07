//! Decodes the bytes of a text that a user saved.

use std::borrow::Cow;

/// Bytes that are not text in a supported encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: this is not UTF-8 text; save it as UTF-8")]
pub struct TextError {
    /// The first line that cannot be decoded, from 1.
    pub line: usize,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, as Windows PowerShell writes it. The result has no byte order mark.
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => Cow::Owned(utf16(rest, u16::from_le_bytes)?),
        [0xfe, 0xff, rest @ ..] => Cow::Owned(utf16(rest, u16::from_be_bytes)?),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => {
            Cow::Borrowed(str::from_utf8(rest).map_err(|error| error_after(&rest[..error.valid_up_to()]))?)
        }
    };
    // Binary files, UTF-32, and UTF-16 without a byte order mark can pass as valid so far.
    match text.find('\0') {
        Some(offset) => Err(error_after(&text.as_bytes()[..offset])),
        None => Ok(text),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (pairs, rest) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        text.push(character.map_err(|_| error_after(text.as_bytes()))?);
    }
    if rest.is_empty() { Ok(text) } else { Err(error_after(text.as_bytes())) }
}

fn error_after(valid: &[u8]) -> TextError {
    TextError { line: valid.split(|byte| *byte == b'\n').count() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_decoded_or_its_first_bad_line_is_named() {
        let text = "a\r\né😀";
        let marked = format!("\u{feff}{text}");
        let encode = |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        let little_endian = encode(&marked, u16::to_le_bytes);
        for (bytes, expected) in [
            (&b""[..], Ok("")),
            (text.as_bytes(), Ok(text)),
            (marked.as_bytes(), Ok(text)),
            (&little_endian, Ok(text)),
            (&encode(&marked, u16::to_be_bytes), Ok(text)),
            (b"a\ngr\xfcn", Err(2)),
            (&little_endian[..little_endian.len() - 2], Err(2)),
            (&little_endian[..3], Err(1)),
            (&encode("a\nb", u16::to_le_bytes), Err(1)),
            (b"\xff\xfe\0\0a\0\0\0", Err(1)),
        ] {
            assert_eq!(decode_text(bytes).as_deref().map_err(|error| error.line), expected, "{bytes:?}");
        }
    }
}
