//! Parses the `WWW-Authenticate` challenge of a registry.

use http::{HeaderMap, header};

/// What a registry wants to see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Challenge {
    /// User and password.
    Basic,
    /// A token that the server at `realm` gives.
    Bearer { realm: String, service: Option<String>, scope: Option<String> },
}

impl Challenge {
    /// The strongest way that an answer offers and that is understood here.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        let values = headers.get_all(header::WWW_AUTHENTICATE).iter().filter_map(|value| value.to_str().ok());
        let offered: Vec<_> = values.flat_map(challenges).filter_map(Self::read).collect();
        offered.iter().find(|one| **one != Self::Basic).or(offered.first()).cloned()
    }

    fn read((scheme, parameters): (String, Vec<(String, String)>)) -> Option<Self> {
        if scheme.eq_ignore_ascii_case("basic") {
            return Some(Self::Basic);
        }
        if !scheme.eq_ignore_ascii_case("bearer") {
            return None;
        }
        let find = |name: &str| {
            let found = parameters.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
            found.map(|(_, value)| value.clone()).filter(|value| !value.is_empty())
        };
        Some(Self::Bearer { realm: find("realm")?, service: find("service"), scope: find("scope") })
    }
}

/// The schemes in one header and their parameters. One header may hold several (RFC 9110, 11.6.1): what a comma begins is a
/// new scheme if it has no `=` behind its first word.
fn challenges(text: &str) -> Vec<(String, Vec<(String, String)>)> {
    let mut found: Vec<(String, Vec<_>)> = Vec::new();
    let mut rest = text;
    loop {
        rest = rest.trim_start_matches([' ', ',', '\t']);
        if rest.is_empty() {
            return found;
        }
        let (word, after) = rest.split_at(rest.find(['=', ' ', '\t', ',']).unwrap_or(rest.len()));
        let Some(value) = after.trim_start().strip_prefix('=') else {
            found.push((word.to_owned(), Vec::new()));
            rest = after;
            continue;
        };
        let value = value.trim_start();
        let (value, left) = match value.strip_prefix('"') {
            Some(quoted) => unquote(quoted),
            None => {
                let end = value.find(',').unwrap_or(value.len());
                (value[..end].trim().to_owned(), &value[end..])
            }
        };
        if let Some((_, parameters)) = found.last_mut() {
            parameters.push((word.to_owned(), value));
        }
        rest = left;
    }
}

/// The text up to the closing quotation mark, and what follows it.
fn unquote(text: &str) -> (String, &str) {
    let mut value = String::new();
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => return (value, &text[at + 1..]),
            '\\' => value.extend(characters.next().map(|(_, escaped)| escaped)),
            _ => value.push(character),
        }
    }
    (value, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bearer(realm: &str, service: Option<&str>, scope: Option<&str>) -> Option<Challenge> {
        let text = |text: Option<&str>| text.map(str::to_owned);
        Some(Challenge::Bearer { realm: realm.to_owned(), service: text(service), scope: text(scope) })
    }

    #[test]
    fn challenges_are_read_as_they_are_written() {
        for (values, expected) in [
            (&[r#"Basic realm="Registry Realm""#][..], Some(Challenge::Basic)),
            (&["basic"], Some(Challenge::Basic)),
            (&["Negotiate"], None),
            (&[], None),
            (
                &[r#"Bearer realm="https://a/token",service="r",scope="repository:a/b:pull,push""#],
                bearer("https://a/token", Some("r"), Some("repository:a/b:pull,push")),
            ),
            (&[r#"bearer  scope=x , Realm="https://a/\"t""#], bearer("https://a/\"t", None, Some("x"))),
            (&["Basic realm=x", r#"Bearer realm="https://a""#], bearer("https://a", None, None)),
            (&[r#"Basic realm="x, y", Bearer realm="https://a",scope="b""#], bearer("https://a", None, Some("b"))),
            (&[r#"Negotiate, Basic realm = x , Digest nonce="1""#], Some(Challenge::Basic)),
            (&["Negotiate YWJj==, basic"], Some(Challenge::Basic)),
            (&[r#"Bearer service="r""#], None),
            (&[r#"Bearer realm="unfinished"#], bearer("unfinished", None, None)),
        ] {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(header::WWW_AUTHENTICATE, value.parse().unwrap());
            }
            assert_eq!(Challenge::of(&headers), expected, "{values:?}");
        }
    }
}
