//! String and bytes literals: `'a'`, `"""b"""`, `r'\d'`, `b'\x00'`.

/// The value of a string or bytes literal.
pub(super) enum QuotedLiteral {
    String(String),
    Bytes(Vec<u8>),
}

/// How many bytes the literal at the beginning of a text has, if there is one.
pub(super) fn quoted_len(text: &str) -> Option<usize> {
    let (_, is_raw, begin) = prefix(text);
    let quote = quote(&text[begin..])?;
    let is_long = quote.len() == 3;
    let bytes = text.as_bytes();
    let mut at = begin + quote.len();
    while at < bytes.len() {
        match bytes[at] {
            _ if text.is_char_boundary(at) && text[at..].starts_with(quote) => return Some(at + quote.len()),
            b'\\' if !is_raw => at += 2,
            b'\n' | b'\r' if !is_long => return None,
            _ => at += 1,
        }
    }
    None
}

/// Whether a literal is of bytes and whether it is raw, and where its quote begins.
fn prefix(text: &str) -> (bool, bool, usize) {
    let mut bytes = text.bytes();
    let is_bytes = matches!(bytes.clone().next(), Some(b'b' | b'B'));
    if is_bytes {
        bytes.next();
    }
    let is_raw = matches!(bytes.next(), Some(b'r' | b'R'));
    (is_bytes, is_raw, usize::from(is_bytes) + usize::from(is_raw))
}

fn quote(text: &str) -> Option<&'static str> {
    ["\"\"\"", "'''", "\"", "'"].into_iter().find(|quote| text.starts_with(quote))
}

/// Reads a whole literal.
pub(super) fn read(literal: &str) -> Result<QuotedLiteral, String> {
    let literal = literal.replace("\r\n", "\n").replace('\r', "\n");
    let (is_bytes, is_raw, begin) = prefix(&literal);
    let quote = quote(&literal[begin..]).map_or(0, str::len);
    let content = &literal[begin + quote..literal.len() - quote];
    if is_raw || !content.contains('\\') {
        let content = content.to_owned();
        return Ok(if is_bytes { QuotedLiteral::Bytes(content.into_bytes()) } else { QuotedLiteral::String(content) });
    }
    let bytes = unescape(content, is_bytes)?;
    if is_bytes {
        return Ok(QuotedLiteral::Bytes(bytes));
    }
    String::from_utf8(bytes).map(QuotedLiteral::String).map_err(|_| "invalid unicode code point".to_owned())
}

fn unescape(content: &str, is_bytes: bool) -> Result<Vec<u8>, String> {
    const WHY: &str = "unable to unescape string";
    let mut out = Vec::with_capacity(content.len());
    let mut rest = content;
    while let Some(c) = rest.chars().next() {
        if c != '\\' {
            out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            rest = &rest[c.len_utf8()..];
            continue;
        }
        let code = rest[1..].chars().next().ok_or("unable to unescape string, found '\\' as last character")?;
        rest = &rest[1 + code.len_utf8()..];
        let plain = match code {
            'a' => 7,
            'b' => 8,
            'f' => 12,
            'n' => b'\n',
            'r' => b'\r',
            't' => b'\t',
            'v' => 11,
            '\\' | '\'' | '"' | '`' | '?' => code as u8,
            'x' | 'X' | 'u' | 'U' | '0'..='3' => {
                let (digits, radix, why) = match code {
                    'x' | 'X' => (2, 16, WHY),
                    'u' if !is_bytes => (4, 16, WHY),
                    'U' if !is_bytes => (8, 16, WHY),
                    '0'..='3' => (2, 8, "unable to unescape octal sequence in string"),
                    _ => return Err(WHY.to_owned()),
                };
                let text = rest.get(..digits).filter(|text| text.chars().all(|c| c.is_digit(radix))).ok_or(why)?;
                rest = &rest[digits..];
                let lead = if radix == 8 { code.to_digit(8).unwrap_or(0) << 6 } else { 0 };
                let number = lead + u32::from_str_radix(text, radix).map_err(|_| why)?;
                if is_bytes {
                    out.push(number as u8);
                } else {
                    let c = char::from_u32(number).ok_or("invalid unicode code point")?;
                    out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
                }
                continue;
            }
            _ => return Err(WHY.to_owned()),
        };
        out.push(plain);
    }
    Ok(out)
}
