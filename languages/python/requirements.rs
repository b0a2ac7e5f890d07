//! Reads a Python project's dependencies from any of the usual files.

use crate::recipe::{Read, table};
use regex_lite::Regex;
use toml::Value;

/// Reads a file's dependencies. `None` means that it has no such list.
type Reader = fn(&str, &str, Read<'_>) -> Result<Option<Vec<String>>, String>;

/// The files, by precedence.
pub(super) const FILES: [(&str, Reader); 9] = [
    ("pyproject.toml", project),
    ("requirements.txt", pip),
    ("requirements/production.txt", pip),
    ("requirements/prod.txt", pip),
    ("requirements/base.txt", pip),
    ("pyproject.toml", poetry),
    ("Pipfile", pipenv),
    ("setup.cfg", setup_cfg),
    ("setup.py", setup_py),
];

/// The files that one `requirements.txt` can include. A further one is an error.
const INCLUDES_MAX: usize = 32;

/// The keys that the build understands in an entry of Poetry or Pipenv.
const KEYS: &str =
    "version extras markers optional index source path file url develop editable git rev ref tag branch subdirectory";

const EXPORT: &str = "export the dependencies to requirements.txt, which takes precedence";

/// Returns the lines of a requirements file for pip, in a folder directly below the project. They include options.
pub(super) fn python(read: Read<'_>) -> Result<Vec<String>, String> {
    for (path, reader) in FILES {
        let Some(text) = read(path) else { continue };
        let found = reader(path, text.trim_start_matches('\u{feff}'), read);
        if let Some(lines) = found.map_err(|problem| format!("{path}: {problem}"))? {
            return Ok(lines);
        }
    }
    Ok(Vec::new())
}

/// Returns the lines of `requirements.txt`, in which `pip-compile` pins the dependencies of a `pyproject.toml`.
pub(super) fn pinned(read: Read<'_>) -> Vec<String> {
    pip("requirements.txt", "", read).ok().flatten().unwrap_or_default()
}

/// Returns the package that a line of [`python`] installs, or the line itself if it has only a location.
pub(super) fn package(line: &str) -> Option<&str> {
    let (name, rest) =
        line.split_at(line.find(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c)).unwrap_or(line.len()));
    match name {
        "-e" | "--editable" | "." | ".." | "" => Some(line),
        _ if name.starts_with('-') => None,
        _ => Some(if rest.starts_with([':', '+', '/']) { line } else { name }),
    }
}

fn project(_: &str, text: &str, _: Read<'_>) -> Result<Option<Vec<String>>, String> {
    let manifest = table(text)?;
    let Some(listed) = manifest.get("project").and_then(|project| project.get("dependencies")) else { return Ok(None) };
    let listed: Vec<String> =
        listed.clone().try_into().map_err(|_| "`project.dependencies` must be a list of strings")?;
    Ok(Some(listed.iter().map(|line| line.trim().to_owned()).collect()))
}

fn pip(path: &str, _: &str, read: Read<'_>) -> Result<Option<Vec<String>>, String> {
    let option = Regex::new(r"^(-r|--requirement|-c|--constraint)[\s=]*(.+)").expect("the pattern is valid");
    let mut lines = Vec::new();
    let mut files = vec![path.to_owned()];
    let mut next = 0;
    while let Some(path) = files.get(next).cloned() {
        next += 1;
        if next > INCLUDES_MAX {
            return Err(format!("it includes more than {INCLUDES_MAX} files, or itself"));
        }
        let text = read(&path).ok_or_else(|| format!("it includes `{path}`, which cannot be read"))?;
        let folder = &path[..path.rfind('/').map_or(0, |at| at + 1)];
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n").replace('\t', " ");
        let uncommented =
            text.lines().map(|line| format!(" {line}").split(" #").next().unwrap_or_default().trim().to_owned());
        for line in uncommented.collect::<Vec<_>>().join("\n").replace("\\\n", " ").lines().map(str::trim) {
            match option.captures(line) {
                Some(groups) if groups[1].contains("-r") => files.push(format!("{folder}{}", &groups[2])),
                Some(groups) if !groups[2].starts_with('/') && !groups[2].contains("://") => {
                    lines.push(format!("-c ../{folder}{}", &groups[2]));
                }
                _ => lines.extend((!line.is_empty()).then(|| line.to_owned())),
            }
        }
    }
    Ok(Some(lines))
}

fn poetry(_: &str, text: &str, _: Read<'_>) -> Result<Option<Vec<String>>, String> {
    let manifest = table(text)?;
    manifest.get("tool").and_then(|tool| tool.get("poetry")).map_or(Ok(None), |poetry| packages(poetry, "dependencies"))
}

fn pipenv(_: &str, text: &str, _: Read<'_>) -> Result<Option<Vec<String>>, String> {
    packages(&Value::Table(table(text)?), "packages")
}

/// Converts a table of Poetry or Pipenv. The build driver reads the sources of the packages itself.
fn packages(parent: &Value, key: &str) -> Result<Option<Vec<String>>, String> {
    let Some(listed) = parent.get(key).and_then(Value::as_table) else { return Ok(None) };
    let mut lines = Vec::new();
    for (name, entry) in listed.iter().filter(|(name, _)| *name != "python") {
        let is_known = |key: &String| KEYS.split(' ').any(|known| known == key);
        let version = entry.as_str().or_else(|| entry.get("version").map_or(Some("*"), Value::as_str));
        let is_plain = entry.is_str() || entry.as_table().is_some_and(|entry| entry.keys().all(is_known));
        let version = version.filter(|_| is_plain).and_then(specifier);
        let version = version.ok_or_else(|| format!("the entry of `{name}` is not supported; {EXPORT}"))?;
        let extras = entry.get("extras").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
        let extras = format!("[{}]", extras.collect::<Vec<_>>().join(",")).replace("[]", "");
        let markers = entry.get("markers").and_then(Value::as_str).map(|it| format!("; {it}")).unwrap_or_default();
        if entry.get("optional") != Some(&Value::Boolean(true)) {
            lines.push(format!("{name}{extras}{version}{markers}"));
        }
    }
    Ok(Some(lines))
}

/// Converts Poetry's `^1.2`, `~1.2` and `1.2` to pip's syntax.
fn specifier(version: &str) -> Option<String> {
    let convert = |part: &str| {
        let part = part.trim();
        let number = part.trim_start_matches(['^', '~']).trim();
        let fields: Vec<&str> = number.split('.').collect();
        let fixed = match part.chars().next()? {
            '*' => return Some(String::new()),
            '0'..='9' => return Some(format!("=={part}")),
            '^' => fields.iter().position(|field| *field != "0").map_or(fields.len(), |at| at + 1),
            '~' if !part.starts_with("~=") => fields.len().min(2),
            _ => return Some(part.to_owned()),
        };
        Some(format!(">={number},=={}.*", fields[..fixed].join(".")))
    };
    let parts: Option<Vec<_>> = version.split(',').map(convert).collect();
    parts.filter(|_| !version.contains('|')).map(|parts| parts.join(","))
}

fn setup_cfg(_: &str, text: &str, _: Read<'_>) -> Result<Option<Vec<String>>, String> {
    let mut lines = text.lines().skip_while(|line| !line.starts_with("install_requires"));
    let Some((_, first)) = lines.next().and_then(|line| line.split_once(['=', ':'])) else { return Ok(None) };
    let rest = lines.take_while(|line| line.is_empty() || line.starts_with([' ', '\t', '#']));
    let listed = first.split(';').chain(rest).filter_map(|line| Some(line.split('#').next()?.trim().to_owned()));
    Ok(Some(listed.filter(|line| !line.is_empty()).collect()))
}

/// Reads only a literal list, because the file is a program.
fn setup_py(_: &str, text: &str, _: Read<'_>) -> Result<Option<Vec<String>>, String> {
    let Some((_, rest)) = text.split_once("install_requires") else { return Ok(None) };
    let list = Regex::new(r#"^\s*=\s*(\[(?:\s|,|#.*\n|"[^"]*"|'[^']*')*\])\s*[,)]"#).expect("the pattern is valid");
    // Such a list is also valid TOML.
    let listed =
        list.captures(rest).and_then(|groups| table(&format!("a = {}", &groups[1])).ok()?.remove("a")?.try_into().ok());
    listed.map(Some).ok_or_else(|| format!("`install_requires` is not a plain list; {EXPORT}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_usual_file_gives_lines_for_pip() {
        let poetry = "[tool.poetry.dependencies]\npython = '^3'\na = '^1.2'\nb = '^0.4.1'\nc = '~1.2.3'\nd = '1.0'\n\
            e = {version = '>=1, <2', extras = ['x']}\nf = {version = '*', optional = true}";
        let pipfile = "[[source]]\nurl = 'https://pypi.org/simple'\n[packages]\na = '*'\nb = {markers = 'm'}";
        for (files, expected) in [
            (&[("pyproject.toml", "project.dependencies = [' a>1']"), ("requirements.txt", "b")][..], Ok("a>1")),
            (&[("pyproject.toml", "[project]"), ("requirements.txt", "\u{feff}a # b\r\n#c\r\n\r\n-i u")], Ok("a|-i u")),
            (&[("requirements.txt", "a==1 \\\n  --hash=x\n  # via b")], Ok("a==1  --hash=x")),
            (
                &[("requirements/prod.txt", "-r b.txt\n-c c.txt"), ("requirements/b.txt", "a")],
                Ok("-c ../requirements/c.txt|a"),
            ),
            (&[("pyproject.toml", poetry)], Ok("a>=1.2,==1.*|b>=0.4.1,==0.4.*|c>=1.2.3,==1.2.*|d==1.0|e[x]>=1,<2")),
            (&[("Pipfile", pipfile)], Ok("a|b; m")),
            (&[("setup.cfg", "[options]\ninstall_requires =\n  a>1 # x\n\n  b; m\nzip_safe = 0")], Ok("a>1|b; m")),
            (
                &[("setup.cfg", "[flake8]"), ("setup.py", "setup(install_requires=[\n'a[x]', # c\n\"b\",\n])")],
                Ok("a[x]|b"),
            ),
            (
                &[("setup.py", "setup(install_requires=['a'] + more)")],
                Err("setup.py: `install_requires` is not a plain"),
            ),
            (&[("requirements.txt", "-r requirements.txt")], Err("or itself")),
            (&[("requirements.txt", "--requirement=x.txt")], Err("includes `x.txt`")),
            (&[("Pipfile", "[packages]\na = {git = 'u', extras = ['x']}")], Ok("a[x]")),
            (&[("Pipfile", "[packages]\na = {hg = 'u'}")], Err("the entry of `a` is not")),
            (&[("pyproject.toml", "project.dependencies = 'a'")], Err("must be a list")),
        ] {
            let found =
                python(&|path| files.iter().find(|(name, _)| *name == path).map(|(_, text)| (*text).to_owned()));
            match (found, expected) {
                (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
                (found, _) => assert_eq!(found.map(|lines| lines.join("|")).as_deref(), Ok(expected.unwrap())),
            }
        }
    }

    #[test]
    fn a_line_names_its_package() {
        for (line, name) in [("A_b[x]>=1", "A_b"), ("c @ u", "c"), ("-i u", ""), ("-e .", "-e ."), ("git+u", "git+u")] {
            assert_eq!(package(line).unwrap_or_default(), name);
        }
    }
}
