//! Reads shell scripts and words without running them.
//!
//! An expanded word is plain text. Characters for private use mark what only the container or a real shell knows.

use dhow_languages::sources::regex;

/// A comment, a redirection, an operator or a word of a shell.
const TOKEN: &str = r#"(?<ignored>#.*|[\d&]?[<>]+&?[ \t]*[^\s;&|()]*)|(?<operator>[;&|()\n]+)|(?:\$\((?:[^()]|\([^()]*\))*\)+|\$\{[^}]*\}|`[^`]*`|'[^']*'|"(?:\\.|\$\((?:[^()]|\([^()]*\))*\)|[^"\\])*"|\\.|[^\s;&|()<>])+"#;

/// The longest script that is read. Unclosed brackets make the time grow with the square of the length.
pub(super) const SCRIPT_BYTES_MAX: usize = 64 * 1024;

/// The longest result of an expansion. A longer one counts as computed, because variables can double at each line.
const WORD_BYTES_MAX: usize = 16 * 1024;

/// The start and the end of a container's variable, as `NAME` or `NAME:-default`.
const OPEN: char = '\u{e000}';
const CLOSE: char = '\u{e001}';

/// Stands for a value that only running something would give.
pub(super) const COMPUTED: char = '\u{e002}';

/// A simple command.
pub(super) struct Step {
    pub(super) line: usize,
    /// They keep their quotes.
    pub(super) words: Vec<String>,
    /// It is in a branch, a loop or a function, or follows `||` or a test.
    pub(super) is_conditional: bool,
}

/// The values for an expansion.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) variable: &'a dyn Fn(&str) -> Option<String>,
    /// The value of `$@`. `None` selects the rules of a Dockerfile: no commands, no splitting, and no later values.
    pub(super) arguments: Option<&'a [String]>,
}

/// A part of an expanded word.
pub(super) enum Part<'a> {
    Text(&'a str),
    Variable { name: &'a str, default: Option<&'a str> },
}

/// Splits a script at its operators.
pub(super) fn steps(script: &str) -> Vec<Step> {
    let script = without_documents(if script.len() > SCRIPT_BYTES_MAX { "" } else { script });
    let joined = script.replace("\\\n", "  ");
    let mut steps: Vec<Step> = Vec::new();
    let mut depth = 0_usize;
    let mut operator = Some("\n");
    let mut position = (0, 1);
    for found in regex(TOKEN).captures_iter(&joined).filter(|found| found.name("ignored").is_none()) {
        let Some(token) = found.get(0) else { continue };
        let word = token.as_str();
        if found.name("operator").is_some() {
            // The word before is a pattern of `case`, or the name of a function.
            if operator.is_none() && (word.starts_with("()") || (word.starts_with(')') && depth > 0)) {
                steps.pop();
            }
            operator = operator.filter(|it| it.contains(['&', '|']) && word == "\n").or(Some(word));
            continue;
        }
        match (operator, word) {
            (None, _) => steps.last_mut().into_iter().for_each(|step| step.words.push(word.to_owned())),
            (_, "if" | "while" | "until" | "{") => depth += 1,
            (_, "fi" | "esac" | "done" | "}") => depth = depth.saturating_sub(1),
            (_, "then" | "else" | "elif" | "do" | "!") => {}
            (Some(before), _) => {
                depth += usize::from(matches!(word, "case" | "for"));
                let is_test = |step: &Step| matches!(step.words[0].as_str(), "[" | "[[" | "test");
                let is_guarded = before.contains("||") || (before.contains("&&") && steps.last().is_some_and(is_test));
                position = (token.start(), position.1 + script[position.0..token.start()].matches('\n').count());
                steps.push(Step {
                    line: position.1,
                    words: vec![word.to_owned()],
                    is_conditional: depth > 0 || is_guarded,
                });
                operator = None;
            }
        }
    }
    steps
}

/// Empties the lines of here-documents.
fn without_documents(script: &str) -> String {
    let start = regex(r#"^[^#]*(?:^|[^<])<<-?\s*["']?([A-Za-z_]\w*)"#);
    let mut end: Option<&str> = None;
    let mut kept = String::new();
    for line in script.lines() {
        match end {
            Some(word) => end = end.filter(|_| line.trim() != word),
            None => {
                let found = line.contains("<<").then(|| start.captures(line)).flatten();
                end = found.and_then(|groups| Some(groups.get(1)?.as_str()));
                kept.push_str(line);
            }
        }
        kept.push('\n');
    }
    kept
}

/// Replaces a word's variables and removes its quotes, which may give any number of words.
pub(super) fn expand(word: &str, scope: Scope<'_>) -> Vec<String> {
    if let (Some(arguments), "$@" | "${@}" | "$*") = (scope.arguments, word.trim_matches('"')) {
        return arguments.to_vec();
    }
    let mut words = Vec::new();
    let mut current: Option<String> = None;
    let mut quote = None;
    let mut bytes = 0;
    let mut rest = word;
    while let Some(char) = rest.chars().next() {
        let reference = reference(rest, scope).filter(|_| quote != Some('\''));
        rest = &rest[reference.as_ref().map_or(char.len_utf8(), |(length, _)| *length)..];
        match (char, reference) {
            (_, Some((_, value))) => {
                bytes += value.len();
                if bytes > WORD_BYTES_MAX {
                    return vec![COMPUTED.to_string()];
                }
                for char in value.chars() {
                    match char.is_whitespace() && quote.is_none() && scope.arguments.is_some() {
                        true => words.extend(current.take()),
                        false => current.get_or_insert_default().push(char),
                    }
                }
            }
            _ if quote == Some(char) => quote = None,
            ('"' | '\'', _) if quote.is_none() => {
                quote = Some(char);
                current.get_or_insert_default();
            }
            ('\\', _) if quote.is_none() || (quote == Some('"') && rest.starts_with(['"', '\\', '$', '`'])) => {
                let mut chars = rest.chars();
                current.get_or_insert_default().extend(chars.next());
                rest = chars.as_str();
            }
            _ => current.get_or_insert_default().push(char),
        }
    }
    // A quote that stays open is a syntax error.
    words.extend(quote.map(|_| COMPUTED.to_string()).or(current));
    words
}

/// Expands an assignment's value, or another text that stays one word.
pub(super) fn expand_whole(word: &str, scope: Scope<'_>) -> String {
    expand(word, scope).join(" ")
}

/// Returns the length and the value of the variable or command at the start of the text.
fn reference(text: &str, scope: Scope<'_>) -> Option<(usize, String)> {
    let is_shell = scope.arguments.is_some();
    let name_length = |text: &str| text.find(|it: char| !it.is_ascii_alphanumeric() && it != '_').unwrap_or(text.len());
    let (length, inner) = match text.as_bytes() {
        [b'`', ..] if is_shell => return Some(substitution(text[1..].find('`').map_or(text, |end| &text[..end + 2]))),
        [b'$', b'(', ..] if is_shell => return Some(substitution(bracketed(text, '(', ')'))),
        [b'$', b'{', ..] => {
            let whole = bracketed(text, '{', '}');
            (whole.len(), whole[2..].strip_suffix('}').unwrap_or(""))
        }
        [b'$', b'@' | b'*' | b'#' | b'?' | b'!' | b'$', ..] if is_shell => (2, ""),
        [b'$', ..] => Some(name_length(&text[1..])).filter(|it| *it > 0).map(|it| (it + 1, &text[1..=it]))?,
        _ => return None,
    };
    let (name, modifier) = inner.split_at(name_length(inner));
    let computed = || COMPUTED.to_string();
    let operand = |operators: &[char]| {
        let text = modifier.strip_prefix(':').unwrap_or(modifier).strip_prefix(operators)?;
        // This bounds the recursion.
        Some(if text.matches('$').count() > 4 { computed() } else { expand_whole(text, scope) })
    };
    let known = (scope.variable)(name).filter(|value| !value.is_empty() || !modifier.starts_with(':'));
    let value = match (known, operand(&['-', '=']), operand(&['+'])) {
        _ if !name.starts_with(|it: char| it.is_ascii_alphabetic() || it == '_') => computed(),
        (known, _, Some(other)) if !is_shell => known.map(|_| other).unwrap_or_default(),
        (_, None, _) if !modifier.is_empty() && !modifier.starts_with(":?") => computed(),
        (Some(value), ..) => value,
        (None, default, _) if !is_shell => default.unwrap_or_else(computed),
        (None, None, _) => format!("{OPEN}{name}{CLOSE}"),
        (None, Some(default), _) if default.is_empty() || is_plain(&default) => {
            format!("{OPEN}{name}:-{default}{CLOSE}")
        }
        (None, Some(default), _) => default,
    };
    Some((length, value))
}

/// The text up to the bracket that closes its first one.
fn bracketed(text: &str, open: char, close: char) -> &str {
    let mut depth = 0;
    let mut closes = |char: char| {
        depth += i32::from(char == open) - i32::from(char == close);
        depth == 0 && char == close
    };
    text.char_indices().find(|(_, char)| closes(*char)).map_or(text, |(end, _)| &text[..=end])
}

/// Of all commands, only the search for a program has a known result.
fn substitution(text: &str) -> (usize, String) {
    let words: Vec<_> = text.trim_matches(['$', '(', ')', '`']).split_whitespace().collect();
    match words[..] {
        ["which", name] | ["command", "-v", name] if is_plain(name) => (text.len(), name.to_owned()),
        _ => (text.len(), COMPUTED.to_string()),
    }
}

/// Splits `NAME=value`.
pub(super) fn assignment(word: &str) -> Option<(&str, &str)> {
    word.split_once('=').filter(|(name, _)| is_name(name))
}

fn is_name(name: &str) -> bool {
    name.starts_with(|it: char| !it.is_ascii_digit()) && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_')
}

/// Divides an expanded word into its text and the container's variables.
pub(super) fn parts(word: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    for piece in word.split(OPEN) {
        let Some((inner, text)) = piece.split_once(CLOSE) else {
            parts.push(Part::Text(piece));
            continue;
        };
        let (name, default) = inner.split_once(":-").map_or((inner, None), |(name, default)| (name, Some(default)));
        parts.push(if is_name(name) && default.is_none_or(|it| it.is_empty() || is_plain(it)) {
            Part::Variable { name, default }
        } else {
            Part::Text(inner)
        });
        parts.push(Part::Text(text));
    }
    parts
}

/// The value of an expanded word in a container that has only these variables.
pub(super) fn resolve(word: &str, variable: &dyn Fn(&str) -> Option<String>) -> String {
    let value = |part| match part {
        Part::Text(text) => text.to_owned(),
        Part::Variable { name, default } => variable(name).or(default.map(str::to_owned)).unwrap_or_default(),
    };
    parts(word).into_iter().map(value).collect()
}

/// Spells expanded words as a command.
pub(super) fn join(words: &[String]) -> String {
    let spell = |part: Part<'_>| match part {
        Part::Text(text) if text.is_empty() || is_plain(text) => text.to_owned(),
        Part::Text(text) => format!("'{}'", text.replace('\'', r"'\''")),
        Part::Variable { name, default: None } => format!("${{{name}}}"),
        Part::Variable { name, default: Some(default) } => format!("${{{name}:-{default}}}"),
    };
    let quote =
        |word: &String| if word.is_empty() { "''".to_owned() } else { parts(word).into_iter().map(spell).collect() };
    words.iter().map(quote).collect::<Vec<String>>().join(" ")
}

/// Expands all words of a simple command, and leaves its variables to the container.
pub(super) fn words(command: &[String]) -> Vec<String> {
    command.iter().flat_map(|word| expand(word, Scope { variable: &|_| None, arguments: Some(&[]) })).collect()
}

fn is_plain(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || "_@%+=:,./-".contains(it))
}

#[cfg(test)]
mod tests {
    #[test]
    fn commands_are_read_as_by_a_shell() {
        for (text, expected) in [
            ("a && b 'c; d'", "1 a|1 b 'c; d'"),
            ("(cd x; b  -v) > log 2>&1 # c", "1 cd x|1 b -v"),
            ("# it's\na -n $((1 + 2)) b#c \\\n  -v\nd", "2 a -n '?' 'b#c' -v|4 d"),
            ("a \"b\nc\" $A \"${B:-1}x\" '$C' ${D%e} `f`", "1 a 'b\nc' ${A} ${B:-1}x '$C' '?' '?'"),
            ("cat <<EOF\nit's\nEOF\n$(command -v node) a", "1 cat|4 node a"),
            ("if a; then b; fi\n[ c ] && d\ne || f\ng", "1? a|1? b|2 '[' c ']'|2? d|3 e|3? f|4 g"),
            ("f() {\n a\n}\ncase x in\n y) b;;\nesac\nc", "2? a|4? case x in|5? b|7 c"),
            ("a 'b", "1 a '?'"),
            ("a \"$(b \"c; d\")\" e", "1 a '?' e"),
        ] {
            let show = |step: super::Step| {
                let command = super::join(&super::words(&step.words)).replace(super::COMPUTED, "?");
                format!("{}{} {command}", step.line, if step.is_conditional { "?" } else { "" })
            };
            assert_eq!(super::steps(text).into_iter().map(show).collect::<Vec<_>>().join("|"), expected);
        }
    }
}
