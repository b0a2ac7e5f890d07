//! Canonical paths: absolute, without `.`, `..` or a trailing slash. That of the root is empty.

/// Returns the canonical form of a path whose links do not matter. A relative path starts at the root.
pub fn normalize(path: &str) -> String {
    let mut canonical = String::with_capacity(path.len());
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => canonical.truncate(parent(&canonical).len()),
            _ => canonical.extend(["/", name]),
        }
    }
    canonical
}

pub(crate) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

pub(crate) fn name(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(_, name)| name)
}

/// Whether `path` is `dir` or lies below it.
pub(crate) fn is_within(path: &str, dir: &str) -> bool {
    path.strip_prefix(dir).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns the name in `dir` that leads toward `path`, if that lies below it.
pub(crate) fn next_name<'a>(path: &'a str, dir: &str) -> Option<&'a str> {
    path.strip_prefix(dir)?.strip_prefix('/')?.split('/').next()
}

/// Returns the ancestors of a path that are longer than `known` bytes, from the top, and then the path itself.
pub(crate) fn prefixes(path: &str, known: usize) -> impl Iterator<Item = &str> {
    let ends = path.match_indices('/').map(|(at, _)| at).chain([path.len()]);
    ends.filter(move |end| *end > known).map(|end| &path[..end])
}
