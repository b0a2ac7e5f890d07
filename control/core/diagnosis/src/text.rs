//! Small pieces of wording.

/// Messages quote what users and programs wrote. A longer one is cut.
const TEXT_CHARS_MAX: usize = 2000;
/// Items that a sentence names.
const NAMED_MAX: usize = 5;

/// Returns one line of bounded length.
pub(crate) fn line(text: &str) -> String {
    let mut chars = text.trim().chars().map(|char| if char == '\n' { ' ' } else { char });
    let mut line: String = chars.by_ref().take(TEXT_CHARS_MAX).collect();
    line.extend(chars.next().map(|_| '…'));
    line
}

/// Adds a capital letter and a full stop to a message.
pub(crate) fn sentence(text: &str) -> String {
    let mut text = line(text);
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    if !text.is_empty() && !text.ends_with(['.', '!', '?', '…']) {
        text.push('.');
    }
    text
}

/// Returns a name as one word of a shell command.
pub(crate) fn quoted(name: &str) -> String {
    let is_plain = !name.is_empty() && name.chars().all(|char| char.is_ascii_alphanumeric() || "-_./:@".contains(char));
    // A backtick would end the code span around the command.
    if is_plain { name.to_owned() } else { format!("'{}'", name.replace('\'', r"'\''").replace('`', "?")) }
}

pub(crate) fn count(number: impl ToString, noun: &str) -> String {
    let number = number.to_string();
    format!("{number} {noun}{}", if number == "1" { "" } else { "s" })
}

/// Names the first few items.
pub(crate) fn some<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let mut names: Vec<String> = items.into_iter().take(NAMED_MAX + 1).map(|item| item.to_string()).collect();
    if let Some(last) = names.get_mut(NAMED_MAX) {
        "…".clone_into(last);
    }
    names.join(", ")
}
