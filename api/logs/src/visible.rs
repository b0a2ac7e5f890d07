//! The text of a line as its reader sees it, which is also the text that a search matches.

use std::borrow::Cow;

/// Removes a trailing carriage return, and the escape sequences that set colors or clear the rest of the line.
pub fn visible(text: &str) -> Cow<'_, str> {
    let text = text.trim_end_matches('\r');
    if !text.contains('\u{1b}') {
        return text.into();
    }
    let mut pieces = text.split("\u{1b}[");
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match piece.trim_start_matches(|c: char| matches!(c, '0'..='9' | ';' | ':')).strip_prefix(['m', 'K']) {
            Some(rest) => plain.push_str(rest),
            None => plain.extend(["\u{1b}[", piece]),
        }
    }
    plain.into()
}
