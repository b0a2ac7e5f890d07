//! The ports of the developer's machine that a project uses, such as that of its database.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value as Tree;
use std::collections::BTreeSet;
use std::fmt;

/// The name under which Pods reach the loopback of their node.
pub const HOST_NAME: &str = "host.dhow.internal";

/// For URLs without a port.
const DEFAULT_PORTS: [(&str, u16); 7] = [
    ("postgres", 5432),
    ("mysql", 3306),
    ("redis", 6379),
    ("mqtt", 1883),
    ("nats", 4222),
    ("https", 443),
    ("http", 80),
];

/// A port that Pods call, and the machine's port that it leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    /// The `N` of `N.host.dhow.internal`; 1 for [`HOST_NAME`] itself.
    pub alias: u8,
    pub called: u16,
    pub machine: u16,
}

impl HostPort {
    /// A port of [`HOST_NAME`], which is never translated.
    pub fn plain(port: u16) -> Self {
        Self { alias: 1, called: port, machine: port }
    }

    /// Reads the form that `Display` writes.
    pub fn parse(line: &str) -> Option<Self> {
        let [alias, called, machine] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
        Some(Self { alias: alias.parse().ok()?, called: called.parse().ok()?, machine: machine.parse().ok()? })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.alias, self.called, self.machine)
    }
}

/// Returns the ports of [`HOST_NAME`] that objects name, also in the data of Secrets and as `ExternalName` Services.
pub fn in_objects<'a>(objects: impl IntoIterator<Item = &'a Tree>) -> BTreeSet<HostPort> {
    let mut found = BTreeSet::new();
    for object in objects {
        found.extend(in_text(&object.to_string()));
        let encoded = object["data"].as_object().filter(|_| object["kind"] == "Secret").into_iter().flatten();
        for bytes in encoded.filter_map(|(_, value)| STANDARD.decode(value.as_str()?).ok()) {
            found.extend(in_text(&String::from_utf8_lossy(&bytes)));
        }
        let ports = object["spec"]["ports"].as_array().filter(|_| object["spec"]["externalName"] == HOST_NAME);
        let ports = ports.into_iter().flatten().filter_map(|port| u16::try_from(port["port"].as_u64()?).ok());
        found.extend(ports.map(HostPort::plain));
    }
    found
}

/// Returns the resource and name of each Secret and ConfigMap from which an object's Pods take variables or files.
pub fn settings_of(object: &Tree) -> Vec<(&'static str, &str)> {
    let mut found: Vec<_> = object.as_array().into_iter().flatten().flat_map(settings_of).collect();
    for (key, value) in object.as_object().into_iter().flatten() {
        match (key.as_str(), value["name"].as_str().or(value["secretName"].as_str())) {
            ("secret" | "secretRef" | "secretKeyRef", Some(name)) => found.push(("secrets", name)),
            ("configMap" | "configMapRef" | "configMapKeyRef", Some(name)) => found.push(("configmaps", name)),
            _ => found.extend(settings_of(value)),
        }
    }
    found
}

/// Returns the ports of [`HOST_NAME`] in the addresses and URLs of a text.
pub fn in_text(text: &str) -> impl Iterator<Item = HostPort> {
    text.split(['"', '\'', ' ', '\n', ',']).filter_map(|word| {
        let (before, after) = word.split_once(HOST_NAME)?;
        let continues_name = |c: char| c.is_ascii_alphanumeric() || c == '.' || c == '-';
        if before.ends_with(continues_name) || after.starts_with(continues_name) {
            return None;
        }
        let port = match after.strip_prefix(':') {
            Some(rest) => rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()?,
            None => {
                let (scheme, _) = before.split_once("://")?;
                DEFAULT_PORTS.iter().find(|(known, _)| scheme.contains(known))?.1
            }
        };
        Some(HostPort::plain(port))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn ports_are_found_in_urls_secrets_and_services() {
        for (object, expected) in [
            (json!({"stringData": {"url": "postgres://a:b@host.dhow.internal:5433/db"}}), &[5433][..]),
            (json!({"value": "postgresql+pg8000://host.dhow.internal/db"}), &[5432]),
            (json!({"value": "host.dhow.internal:1,host.dhow.internal:2"}), &[1, 2]),
            (json!({"kind": "Secret", "data": {"url": STANDARD.encode("redis://host.dhow.internal")}}), &[6379]),
            (json!({"spec": {"externalName": HOST_NAME, "ports": [{"port": 9}]}}), &[9]),
            (json!({"spec": {"externalName": "db", "ports": [{"port": 9}]}}), &[]),
            (json!(["http://host.dhow.internal.example", "ghost.dhow.internal:22", "host.dhow.internal:70000"]), &[]),
        ] {
            assert_eq!(in_objects([&object]), expected.iter().copied().map(HostPort::plain).collect(), "{object}");
        }
    }
}
