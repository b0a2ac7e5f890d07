//! Rewrites the links of a proxied HTML page so that they also go through the proxy.

/// Attributes that hold a URL, whatever the tag.
const URL_ATTRIBUTES: [&str; 15] = [
    "action",
    "background",
    "cite",
    "classid",
    "codebase",
    "data",
    "formaction",
    "href",
    "icon",
    "longdesc",
    "manifest",
    "poster",
    "profile",
    "src",
    "usemap",
];

/// A link to the same host, with the proxy's path before its own. Relative ones and those to other hosts stay.
pub(crate) fn with_prefix(link: &str, prefix: &str, host: &str) -> String {
    let (origin, path) = match link.find("//") {
        Some(0) => link.split_at(link[2..].find('/').map_or(link.len(), |at| at + 2)),
        Some(at) if matches!(&link[..at], "http:" | "https:") => {
            link.split_at(link[at + 2..].find('/').map_or(link.len(), |end| end + at + 2))
        }
        _ => ("", link),
    };
    let is_other_host = !origin.is_empty() && origin.rsplit('/').next() != Some(host);
    let has_prefix = path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?', '#']));
    let is_relative = !path.starts_with('/') && (origin.is_empty() || !path.is_empty());
    if is_other_host || has_prefix || is_relative {
        return link.to_owned();
    }
    format!("{origin}{prefix}{path}")
}

/// Gives each link of a page to `change`. Whatever is no tag stays as it is, byte for byte.
pub(crate) fn rewrite(page: &[u8], change: impl Fn(&str) -> String) -> Vec<u8> {
    let mut out = Vec::with_capacity(page.len() + page.len() / 16);
    let mut rest = page;
    while let Some(at) = rest.iter().position(|byte| *byte == b'<') {
        let (text, tag) = rest.split_at(at);
        out.extend_from_slice(text);
        let end = if tag.starts_with(b"<!--") { find(tag, b"-->").map(|at| at + 3) } else { end_of_tag(tag) };
        let (tag, after) = tag.split_at(end.unwrap_or(tag.len()));
        if tag.get(1).is_some_and(u8::is_ascii_alphabetic) {
            rewrite_tag(tag, &change, &mut out);
        } else {
            out.extend_from_slice(tag);
        }
        rest = after;
        // What stands in a script is no page.
        if let Some(name) = [&b"script"[..], b"style"].into_iter().find(|name| has_name(tag, name)) {
            let closing = [b"</", name].concat();
            let len = rest.windows(closing.len()).position(|part| part.eq_ignore_ascii_case(&closing));
            let (raw, after) = rest.split_at(len.unwrap_or(rest.len()));
            out.extend_from_slice(raw);
            rest = after;
        }
    }
    out.extend_from_slice(rest);
    out
}

fn has_name(tag: &[u8], name: &[u8]) -> bool {
    let found = tag.get(1..=name.len()).is_some_and(|found| found.eq_ignore_ascii_case(name));
    found && !tag.get(name.len() + 1).is_some_and(u8::is_ascii_alphanumeric)
}

fn find(text: &[u8], wanted: &[u8]) -> Option<usize> {
    text.windows(wanted.len()).position(|part| part == wanted)
}

/// The length of a tag; a `>` between quotes does not end it.
fn end_of_tag(tag: &[u8]) -> Option<usize> {
    let mut quote = None;
    for (at, byte) in tag.iter().enumerate() {
        match (quote, byte) {
            (None, b'>') => return Some(at + 1),
            (None, b'"' | b'\'') => quote = Some(*byte),
            (Some(open), byte) if open == *byte => quote = None,
            _ => {}
        }
    }
    None
}

/// Copies a tag, with the quoted values of its URL attributes changed.
fn rewrite_tag(tag: &[u8], change: &impl Fn(&str) -> String, out: &mut Vec<u8>) {
    let mut rest = tag;
    while let Some(at) = rest.iter().position(|byte| matches!(byte, b'"' | b'\'')) {
        let (before, quoted) = rest.split_at(at);
        out.extend_from_slice(before);
        let Some(len) = quoted[1..].iter().position(|byte| *byte == quoted[0]) else {
            rest = quoted;
            break;
        };
        let name = before.trim_ascii_end().strip_suffix(b"=").unwrap_or_default().trim_ascii_end();
        let name = name.rsplit(|byte| byte.is_ascii_whitespace()).next().unwrap_or_default();
        let is_url = URL_ATTRIBUTES.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(name));
        match std::str::from_utf8(&quoted[1..=len]) {
            Ok(link) if is_url => {
                out.push(quoted[0]);
                out.extend_from_slice(change(link).as_bytes());
                out.push(quoted[0]);
            }
            _ => out.extend_from_slice(&quoted[..len + 2]),
        }
        rest = &quoted[len + 2..];
    }
    out.extend_from_slice(rest);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_of_the_page_lead_through_the_proxy() {
        let through = |link: &str| with_prefix(link, "/p", "me:1");
        for (page, want) in [
            (r#"<a href="/x">/x</a>"#, r#"<a href="/p/x">/x</a>"#),
            (r#"<A class='/x' HREF = '/x?y=/z'>"#, r#"<A class='/x' HREF = '/p/x?y=/z'>"#),
            (r#"<img alt="a > b" src="/i.png"/>"#, r#"<img alt="a > b" src="/p/i.png"/>"#),
            (r#"<a href="x"><a href="/p/x"><a href="">"#, r#"<a href="x"><a href="/p/x"><a href="">"#),
            (r#"<a href="http://other/x">"#, r#"<a href="http://other/x">"#),
            (r#"<a href="https://me:1/x"><a href="//me:1">"#, r#"<a href="https://me:1/p/x"><a href="//me:1/p">"#),
            (r#"<!-- <a href="/x"> --><br>"#, r#"<!-- <a href="/x"> --><br>"#),
            (
                r#"<script>s = '<a href="/x">'</script><b cite="/x">"#,
                r#"<script>s = '<a href="/x">'</script><b cite="/p/x">"#,
            ),
            (r#"<a href="/x"#, r#"<a href="/x"#),
            ("1 < 2 & 3 > 2", "1 < 2 & 3 > 2"),
        ] {
            assert_eq!(String::from_utf8(rewrite(page.as_bytes(), through)).unwrap(), want);
        }
    }
}
