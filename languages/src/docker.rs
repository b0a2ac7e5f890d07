//! Decides which of a component's files its Docker image would lack. All paths are relative to the component.

use crate::recipe::Read;
use regex_lite::Regex;
use std::path::Path;

/// The files that exclude others from Docker's build context. Only the first that exists applies. The last is Podman's.
pub const FILES: [&str; 3] = ["Dockerfile.dockerignore", ".dockerignore", ".containerignore"];

/// The files that a Docker build of a component can copy.
#[derive(Debug, Default)]
pub struct Context {
    ignored: Patterns,
    /// `None` stands for all files.
    copied: Option<Patterns>,
}

impl Context {
    /// Reads the component's ignore file. `sources` is the setting of that name.
    pub fn read(read: Read<'_>, sources: Option<&[String]>) -> Result<Self, String> {
        let (file, text) = FILES.iter().find_map(|file| Some((*file, read(file)?))).unwrap_or_default();
        let ignored = Patterns::of_file(&text).map_err(|problem| format!("{file}: {problem}"))?;
        Ok(Self { ignored, copied: sources.map(Patterns::of_sources).transpose()? })
    }

    /// Whether the ignore file keeps a file from every stage.
    pub fn ignores(&self, path: &Path) -> bool {
        self.ignored.matches(path)
    }

    pub fn excludes(&self, path: &Path) -> bool {
        self.ignores(path) || self.copied.as_ref().is_some_and(|copied| !copied.matches(path))
    }
}

/// Patterns in Docker's syntax. Each one also matches all that is in a matching folder, and the last match decides.
///
/// Unlike in Git, every pattern starts at the top, and an exception can name a file in an excluded folder.
#[derive(Debug, Default)]
pub(crate) struct Patterns(Vec<Rule>);

#[derive(Debug)]
struct Rule {
    expression: Regex,
    is_negated: bool,
}

impl Patterns {
    /// Docker drops the pattern `.`.
    fn of_file(text: &str) -> Result<Self, String> {
        let lines = text.trim_start_matches('\u{feff}').lines().filter(|line| !line.starts_with('#'));
        let rules = lines.filter(|line| line.trim() == "!" || !split(line).1.is_empty()).map(Rule::parse);
        rules.collect::<Result<_, _>>().map(Self)
    }

    /// As in `COPY`, the pattern `.` matches everything.
    pub(crate) fn of_sources(sources: &[String]) -> Result<Self, String> {
        sources.iter().map(|line| Rule::parse(line)).collect::<Result<_, _>>().map(Self)
    }

    fn matches(&self, path: &Path) -> bool {
        let path = path.to_string_lossy();
        self.0.iter().rev().find(|rule| rule.expression.is_match(&path)).is_some_and(|rule| !rule.is_negated)
    }
}

impl Rule {
    fn parse(line: &str) -> Result<Self, String> {
        let invalid = || format!("`{}` is not a valid pattern", line.trim());
        if matches!(line.trim(), "" | "!") {
            return Err(invalid());
        }
        let (is_negated, pattern) = split(line);
        let body = translate(if pattern.is_empty() { "**" } else { &pattern }).ok_or_else(invalid)?;
        let expression = Regex::new(&format!("(?s)^{body}(?:/|$)")).map_err(|_| invalid())?;
        Ok(Self { expression, is_negated })
    }
}

/// Returns whether a line is an exception, and its pattern without `.`, `..` and needless slashes.
fn split(line: &str) -> (bool, String) {
    let exception = line.trim().strip_prefix('!');
    let pattern = exception.unwrap_or(line).trim();
    let mut names = Vec::new();
    for name in pattern.split('/') {
        match name {
            "" | "." => {}
            ".." if names.last().is_some_and(|last| *last != "..") || pattern.starts_with('/') => drop(names.pop()),
            _ => names.push(name),
        }
    }
    (exception.is_some(), names.join("/"))
}

/// Returns a pattern's regular expression, or `None` for an unfinished escape or bracket.
fn translate(pattern: &str) -> Option<String> {
    // In this form alone, a leading `**` also matches the start of a name.
    if let Some(ending) = pattern.strip_prefix("**")
        && !ending.starts_with('/')
        && !ending.contains(['*', '?', '[', ']', '\\'])
    {
        return Some(format!(".*{}", regex_lite::escape(ending)));
    }
    let literal = |character: char| regex_lite::escape(&character.to_string());
    let mut expression = String::new();
    let mut is_in_class = false;
    let mut rest = pattern.chars().peekable();
    while let Some(character) = rest.next() {
        match character {
            '\\' => expression += &literal(rest.next()?),
            '^' | '-' if is_in_class => expression.push(character),
            ']' if is_in_class => {
                is_in_class = false;
                expression.push(character);
            }
            _ if is_in_class => expression += &literal(character),
            '[' => {
                is_in_class = true;
                expression.push(character);
            }
            '*' if rest.next_if_eq(&'*').is_some() => {
                rest.next_if_eq(&'/');
                expression += if rest.peek().is_some() { "(?:.*/)?" } else { ".*" };
            }
            '*' => expression += "[^/]*",
            '?' => expression += "[^/]",
            _ => expression += &literal(character),
        }
    }
    (!is_in_class).then_some(expression)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn context(text: &str, sources: Option<&str>) -> Result<Context, String> {
        let sources: Option<Vec<_>> = sources.map(|list| list.split(' ').map(str::to_owned).collect());
        Context::read(&|file| (file == ".dockerignore").then(|| text.to_owned()), sources.as_deref())
    }

    #[test]
    fn patterns_follow_docker() {
        for (text, sources, excluded, kept) in [
            ("dev.py\n*.md", None, "dev.py a.md .a.md b.md/c", "app/dev.py text/a.md dev.pyc"),
            ("\u{feff}/a/\r\n  ./b//c/../d  \n#e\n #f\n.\n/\n../g", None, "a a/x b/d #f", "#e g b/c"),
            ("**/a\nb/**\nc/**/d", None, "a x/y/a/z b/x c/d c/x/y/d", "xa b c/xd"),
            ("**.log\n**.t?t\ne**", None, "a.log x/a.log x/.txt ef/g", "a.txt"),
            ("*\n! src\nsrc/*/key\n!src/a/key", None, "a .env src/b/key", "src/b/c src/a/key"),
            ("docs\n!docs/a/b\n!c\nc", None, "docs/a/c c", "docs/a/b"),
            ("?\n[a-c]1\n[^a]2\n[!a]3\n\\*4\n(a|b)+", None, "é b1 b2 a3 !3 *4 (a|b)+", "d1 a2 b3 a4 aa"),
            ("src/dev.py", Some("./src/ *.py !b.py"), "src/dev.py b.py c/a.py a.js", "src/c/a.js a.py"),
            ("a", Some("."), "a", "b .c/d"),
        ] {
            let context = context(text, sources).unwrap();
            let all = excluded.split(' ').chain(kept.split(' '));
            let found: Vec<_> = all.filter(|path| context.excludes(Path::new(path))).collect();
            assert_eq!(found.join(" "), excluded, "{text}");
        }
    }

    #[test]
    fn only_the_first_list_applies() {
        for first in 0..FILES.len() {
            let context = Context::read(&|file| FILES[first..].contains(&file).then(|| file.to_owned()), None).unwrap();
            assert_eq!(Vec::from_iter(FILES.into_iter().filter(|it| context.excludes(Path::new(it)))), [FILES[first]]);
        }
    }

    #[test]
    fn invalid_patterns_are_named() {
        for line in ["[a", "a\\", "!", "[z-a]", "[]"] {
            assert_eq!(context(line, None).unwrap_err(), format!(".dockerignore: `{line}` is not a valid pattern"));
        }
    }
}
