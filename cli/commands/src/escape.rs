//! Makes control characters visible, so that text from the cluster cannot send commands to a terminal.

/// Escapes all control characters except line breaks and tabs.
pub(crate) fn text(text: &str) -> String {
    escape(text, &['\n', '\t'])
}

/// Escapes all control characters, so that the text stays in its row and column.
pub(crate) fn cell(text: &str) -> String {
    escape(text, &[])
}

/// Escapes DEL and the C1 controls, which compact JSON may have in its strings. The value stays the same.
#[cfg(feature = "control")]
pub(crate) fn json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        match c.is_control() {
            true => escaped.extend(format!("\\u{:04x}", u32::from(c)).chars()),
            false => escaped.push(c),
        }
    }
    escaped
}

fn escape(text: &str, kept: &[char]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() && !kept.contains(&c) {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_become_visible() {
        let message = "ä\\\u{1b}[2J\u{7}\u{9b}\r\n\tb";
        assert_eq!(cell(message), r"ä\\u{1b}[2J\u{7}\u{9b}\r\n\tb");
        assert_eq!(text(message), "ä\\\\u{1b}[2J\\u{7}\\u{9b}\\r\n\tb");
    }
}
