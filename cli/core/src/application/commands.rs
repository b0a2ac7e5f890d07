//! Reads the commands with which a Dockerfile, a Procfile or a shell script starts a program.

use dhow_languages::sources::{code_lines, regex};
use dhow_types::ColdSort as _;

/// A comment, a redirection, an operator or a word of a shell.
const TOKEN: &str = r#"(?<ignored>#.*|\d?[<>]+&?\s*[^\s;&|()]+)|(?<operator>[;&|()]+)|(?:\$\([^)]*\)+|'[^']*'|"(?:\\.|[^"\\])*"|\\.|[^\s;&|()<>])+"#;

/// Returns each simple command with the number of its line. The likeliest comes first.
pub(super) fn of(path: &str, text: &str) -> Vec<(usize, String)> {
    let numbered = |(number, script): (usize, String)| simple(&script).into_iter().rev().map(move |it| (number, it));
    scripts(path, joined(text)).into_iter().flat_map(numbered).collect()
}

/// Splits a script at its operators, and looks into `sh -c`. Words keep their quotes, and are joined by one space.
fn simple(script: &str) -> Vec<String> {
    let mut commands: Vec<Vec<&str>> = vec![Vec::new()];
    for found in regex(TOKEN).captures_iter(script).filter(|found| found.name("ignored").is_none()) {
        match commands.last_mut() {
            Some(words) if found.name("operator").is_none() => words.extend(found.get(0).map(|it| it.as_str())),
            _ => commands.push(Vec::new()),
        }
    }
    let resolve = |words: Vec<&str>| match words.as_slice() {
        [] => Vec::new(),
        [.., shell, "-c", inner] if shell.ends_with("sh") => simple(&shlex::split(inner).unwrap_or_default().join(" ")),
        _ => vec![words.join(" ")],
    };
    commands.into_iter().flat_map(resolve).collect()
}

fn scripts(path: &str, lines: Vec<(usize, String)>) -> Vec<(usize, String)> {
    match path {
        "Dockerfile" | "Containerfile" => of_dockerfile(&lines),
        "Procfile" => {
            let named = lines.iter().filter_map(|(number, line)| Some((*number, line.split_once(':')?)));
            let mut processes: Vec<_> = named.filter(|(_, (name, _))| *name != "release").collect();
            processes.cold_sort_by_key(|(_, (name, _))| *name != "web");
            processes.into_iter().map(|(number, (_, command))| (number, command.trim().to_owned())).collect()
        }
        _ => lines,
    }
}

/// Joins the lines that end with a backslash.
fn joined(text: &str) -> Vec<(usize, String)> {
    let mut lines: Vec<(usize, String)> = Vec::new();
    for (number, line) in code_lines(text) {
        match lines.last_mut() {
            Some((_, last)) if last.ends_with('\\') => {
                last.pop();
                last.truncate(last.trim_end().len());
                last.extend([" ", line.trim()]);
            }
            _ => lines.push((number, line.trim().to_owned())),
        }
    }
    lines
}

/// The last `CMD` gives its arguments to the last `ENTRYPOINT`. If that is a wrapper, it is the command itself.
fn of_dockerfile(lines: &[(usize, String)]) -> Vec<(usize, String)> {
    let (from, start) = (regex(r"^(?i:FROM)\s"), regex(r"^(?i:CMD|ENTRYPOINT)\s"));
    let mut stages = lines.rsplit(|(_, line)| from.is_match(line));
    let lines = stages.find(|stage| stage.iter().any(|(_, line)| start.is_match(line))).unwrap_or_default();
    let last = |keyword: &str| {
        lines.iter().rev().find_map(|(number, line)| {
            let (first, rest) = line.split_once(char::is_whitespace)?;
            first.eq_ignore_ascii_case(keyword).then(|| (*number, rest.trim()))
        })
    };
    let command = last("CMD").map(|(number, text)| (number, for_shell(text)));
    let whole = last("ENTRYPOINT").map(|(number, text)| match &command {
        Some((_, arguments)) if text.starts_with('[') => (number, format!("{} {arguments}", for_shell(text))),
        _ => (number, for_shell(text)),
    });
    whole.into_iter().chain(command).collect()
}

fn for_shell(text: &str) -> String {
    let Ok(words) = serde_json::from_str::<Vec<String>>(text) else { return text.to_owned() };
    let plain = regex(r"^[\w@%+=:,./${}-]+$");
    let quote =
        |word: &String| if plain.is_match(word) { word.clone() } else { format!("'{}'", word.replace('\'', r"'\''")) };
    words.iter().map(quote).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    #[test]
    fn commands_are_read_as_by_a_shell() {
        for (text, want) in [
            (r#"CMD sh -c "a && b 'c; d'""#, &["b 'c; d'", "a"][..]),
            (r#"CMD ["bash", "-c", "(cd x; b  -v) > log 2>&1 # c"]"#, &["b -v", "cd x"]),
            ("cmd a -n $((1 + 2)) b#c \\\n  -v", &["a -n $((1 + 2)) b#c -v"]),
            (r#"CMD ["a", "b?c&d", "it's"]"#, &[r"a 'b?c&d' 'it'\''s'"]),
            ("FROM a\nENTRYPOINT [\"a\"]\nFROM b\nCMD b\nFROM b", &["b"]),
            ("ENTRYPOINT a\nCMD b", &["a", "b"]),
            ("CMD 'a \"b", &["'a \"b"]),
            ("RUN a", &[]),
        ] {
            let found: Vec<_> = super::of("Dockerfile", text).into_iter().map(|(_, command)| command).collect();
            assert_eq!(found, want, "{text}");
        }
    }
}
