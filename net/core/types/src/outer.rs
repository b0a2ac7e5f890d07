//! The list of Services that belong to the Kubernetes cluster in which Dhow runs.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// The annotation of `kube-system` that carries the list to the nodes.
pub const OUTER_SERVICES: &str = "dhow.dev/outer-services";

/// Maximum entries. Every node receives and saves the list, and one entry can cover a whole namespace.
const ENTRIES_MAX: usize = 256;
/// What an entry without a domain is followed by.
const DEFAULT_SUFFIX: &str = ".svc.cluster.local";
/// These stay Dhow's own, so that a Pod never sends its token to another cluster's API.
const RESERVED: [&str; 2] = ["kubernetes.default.svc.cluster.local", "kube-dns.kube-system.svc.cluster.local"];

/// Entries of the form `SERVICE.NAMESPACE` or `*.NAMESPACE`, optionally followed by `.svc.DOMAIN`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OuterServices {
    services: BTreeSet<String>,
    /// As `NAMESPACE.svc.DOMAIN`.
    namespaces: BTreeSet<String>,
}

/// An invalid list.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OuterServicesError {
    #[error("`{0}` is not of the form SERVICE.NAMESPACE or *.NAMESPACE, in lower case, optionally with .svc.DOMAIN")]
    Malformed(String),
    #[error("`{0}` is a Service of Dhow itself")]
    Reserved(String),
    #[error("the list has more than {ENTRIES_MAX} entries; use *.NAMESPACE")]
    TooLong,
}

impl OuterServices {
    /// Returns whether a full name, in lower case and without a final dot, is that of a listed Service or lies below it.
    pub fn covers(&self, name: &str) -> bool {
        let mut rest = name;
        while let Some((_, parent)) = rest.split_once('.') {
            if self.services.contains(rest) || self.namespaces.contains(parent) {
                return !RESERVED.contains(&rest);
            }
            rest = parent;
        }
        false
    }
}

impl FromStr for OuterServices {
    type Err = OuterServicesError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut list = Self::default();
        for (index, entry) in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()).enumerate() {
            if index == ENTRIES_MAX {
                return Err(OuterServicesError::TooLong);
            }
            let has_valid_labels = entry.strip_prefix("*.").unwrap_or(entry).split('.').all(is_label);
            let full = match entry.split('.').collect::<Vec<_>>()[..] {
                [_, _] if has_valid_labels => format!("{entry}{DEFAULT_SUFFIX}"),
                [_, _, "svc", _, ..] if has_valid_labels && entry.len() <= 253 => entry.to_owned(),
                _ => return Err(OuterServicesError::Malformed(entry.to_owned())),
            };
            if RESERVED.contains(&full.as_str()) {
                return Err(OuterServicesError::Reserved(entry.to_owned()));
            }
            match full.strip_prefix("*.") {
                Some(namespace) => list.namespaces.insert(namespace.to_owned()),
                None => list.services.insert(full),
            };
        }
        Ok(list)
    }
}

impl fmt::Display for OuterServices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let namespaces = self.namespaces.iter().map(|namespace| format!("*.{namespace}"));
        f.write_str(&namespaces.chain(self.services.iter().cloned()).collect::<Vec<_>>().join(","))
    }
}

fn is_label(text: &str) -> bool {
    (1..=63).contains(&text.len()) && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_covers_its_service_and_the_names_below_it() {
        let list: OuterServices = "db.shop, *.default,mq.bus.svc.corp.example".parse().unwrap();
        assert_eq!(list.to_string().parse(), Ok(list.clone()));
        for (name, expected) in [
            ("db.shop.svc.cluster.local", true),
            ("db-0.db.shop.svc.cluster.local", true),
            ("_sql._tcp.db.shop.svc.cluster.local", true),
            ("mydb.shop.svc.cluster.local", false),
            ("db.shop.svc.cluster.local.example", false),
            ("any.default.svc.cluster.local", true),
            ("default.svc.cluster.local", false),
            ("kubernetes.default.svc.cluster.local", false),
            ("mq.bus.svc.corp.example", true),
            ("mq.bus.svc.cluster.local", false),
        ] {
            assert_eq!(list.covers(name), expected, "{name}");
        }
    }

    #[test]
    fn invalid_lists_are_refused() {
        assert_eq!("".parse(), Ok(OuterServices::default()));
        let long = "a.b,".repeat(ENTRIES_MAX + 1);
        for text in ["db", "*", "*.*", "db.*", "DB.shop", "db.shop:1", "www.example.org", "kubernetes.default", &long] {
            assert!(text.parse::<OuterServices>().is_err(), "{text}");
        }
    }
}
