//! Host names with an optional wildcard as the first label.

use std::collections::BTreeMap;
use std::fmt;

/// With more hosts, searching a text for each is slower than parsing it.
const SEARCHED_MAX: usize = 16;

/// For which hosts a rule is.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Host {
    /// For this one.
    Exact(Box<str>),
    /// For those that end with it; it begins with a dot.
    Suffix(Box<str>),
    /// For all.
    Any,
}

impl Host {
    /// Reads `shop.example.com`, `*.example.com` or nothing.
    pub fn parse(text: &str) -> Self {
        let text = text.trim_end_matches('.').to_ascii_lowercase();
        match text.strip_prefix('*') {
            _ if text.is_empty() || text == "*" => Self::Any,
            Some(suffix) => Self::Suffix(suffix.into()),
            None => Self::Exact(text.into()),
        }
    }

    /// Whether a name in lower case is meant, whatever the star stands for.
    pub fn covers(&self, name: &str) -> bool {
        match self {
            Self::Exact(own) => **own == *name,
            Self::Suffix(suffix) => name.len() > suffix.len() && name.ends_with(&**suffix),
            Self::Any => true,
        }
    }

    /// The hosts that both are for: those of the narrower one.
    pub fn intersect(&self, other: &Host) -> Option<Host> {
        let narrower = match (self, other) {
            (Self::Any, _) => other,
            (_, Self::Any) => self,
            (Self::Exact(name), _) if other.covers(name) => self,
            (_, Self::Exact(name)) if self.covers(name) => other,
            (Self::Suffix(own), Self::Suffix(others)) if own.ends_with(&**others) => self,
            (Self::Suffix(own), Self::Suffix(others)) if others.ends_with(&**own) => other,
            _ => return None,
        };
        Some(narrower.clone())
    }

    /// The name, the suffix with its dot, or nothing.
    pub(crate) fn key(&self) -> &str {
        match self {
            Self::Exact(text) | Self::Suffix(text) => text,
            Self::Any => "",
        }
    }

    /// The keys of the wildcards above a key, the closest first.
    pub(crate) fn wider_keys(key: &str) -> impl Iterator<Item = &str> {
        key.match_indices('.').filter(|(at, _)| *at > 0).map(|(at, _)| &key[at..])
    }
}

/// The hosts that an object names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostSet(BTreeMap<Box<str>, Host>);

impl FromIterator<Host> for HostSet {
    fn from_iter<I: IntoIterator<Item = Host>>(hosts: I) -> Self {
        Self(hosts.into_iter().map(|host| (host.key().into(), host)).collect())
    }
}

impl HostSet {
    /// The hosts.
    pub fn iter(&self) -> impl Iterator<Item = &Host> {
        self.0.values()
    }

    /// Whether the sets have a host in common, or one has a wildcard above a host of the other.
    pub fn overlaps(&self, other: &HostSet) -> bool {
        other.iter().any(|host| self.covers(host)) || self.iter().any(|host| other.covers(host))
    }

    /// Whether the JSON text of an object may name overlapping hosts. This is much cheaper than parsing it.
    pub fn may_overlap(&self, json: &[u8]) -> bool {
        self.0.len() > SEARCHED_MAX
            || str::from_utf8(json)
                .is_ok_and(|json| json.contains("\"*.") || self.0.keys().any(|key| json.contains(&**key)))
    }

    /// The closest host that covers a name in lower case.
    pub(crate) fn closest(&self, name: &str) -> Option<&Host> {
        std::iter::once(name).chain(Host::wider_keys(name)).chain([""]).find_map(|key| self.0.get(key))
    }

    pub(crate) fn contains(&self, host: &Host) -> bool {
        self.0.contains_key(host.key())
    }

    /// Whether it has a host, or a wildcard above it.
    pub(crate) fn covers(&self, host: &Host) -> bool {
        self.contains(host) || Host::wider_keys(host.key()).any(|key| self.0.contains_key(key))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(name) => f.write_str(name),
            Self::Suffix(suffix) => write!(f, "*{suffix}"),
            Self::Any => f.write_str("*"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_meet_in_the_narrower_one() {
        for (one, other, both) in [
            ("", "a.b.c", "a.b.c"),
            ("*.b.c", "a.b.c", "a.b.c"),
            ("*.b.c", "*.c", "*.b.c"),
            ("*.b.c", "b.c", "-"),
            ("a.c", "b.c", "-"),
            ("*.ab.c", "*.b.c", "-"),
            ("", "*", "*"),
        ] {
            for (one, other) in [(one, other), (other, one)] {
                let met = Host::parse(one).intersect(&Host::parse(other));
                assert_eq!(met.map_or_else(|| "-".to_owned(), |host| host.to_string()), both, "{one} {other}");
            }
        }
    }
}
