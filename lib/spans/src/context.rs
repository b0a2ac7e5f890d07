//! A request's trace context, as carried by the `traceparent` header.

use std::fmt;

/// A trace, and the span in it that a request comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Context {
    /// Of the whole trace; not zero.
    pub trace: u128,
    /// Of the span; not zero.
    pub span: u64,
    /// Whether its spans are kept.
    pub is_sampled: bool,
}

impl Context {
    /// Reads `00-TRACE-SPAN-FLAGS`; later versions may have more behind that. `None` if it is malformed.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.trim().split('-');
        let mut hex = |digits: usize| {
            let part = parts.next().filter(|part| part.len() == digits)?;
            let is_hex = part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
            is_hex.then(|| u128::from_str_radix(part, 16).ok())?
        };
        let version = hex(2)?;
        let trace = hex(32)?;
        let span = hex(16)?;
        let flags = hex(2)?;
        let is_valid = version != 0xff && trace != 0 && span != 0 && (version > 0 || parts.next().is_none());
        is_valid.then_some(Self { trace, span: span as u64, is_sampled: flags & 1 == 1 })
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace, self.span, u8::from(self.is_sampled))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_is_read_as_it_is_written() {
        const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
        let context =
            |is_sampled| Context { trace: 0x0af7651916cd43dd8448eb211c80319c, span: 0xb7ad6b7169203331, is_sampled };
        for (text, expected) in [
            (format!("00-{TRACE}-b7ad6b7169203331-01"), Some(context(true))),
            (format!("00-{TRACE}-b7ad6b7169203331-00"), Some(context(false))),
            (format!("cc-{TRACE}-b7ad6b7169203331-03-more"), Some(context(true))),
            (format!("00-{TRACE}-b7ad6b7169203331-01-more"), None),
            (format!("ff-{TRACE}-b7ad6b7169203331-01"), None),
            (format!("00-{TRACE}-0000000000000000-01"), None),
            (format!("00-{}-b7ad6b7169203331-01", "0".repeat(32)), None),
            (format!("00-{}-b7ad6b7169203331-01", TRACE.to_uppercase()), None),
            ("00-1-2-01".to_owned(), None),
            (String::new(), None),
        ] {
            assert_eq!(Context::parse(&text), expected, "{text}");
            if text.starts_with("00")
                && let Some(context) = expected
            {
                assert_eq!(context.to_string(), text);
            }
        }
    }
}
