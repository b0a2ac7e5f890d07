//! `allowed_outbound_hosts`: the destinations that a component may connect to. All others are denied.

use std::net::IpAddr;
use std::ops::Range;

use ipnet::IpNet;
use url::Host;

use crate::variables::{VariableError, Variables};

/// The domain under which the components of an application reach each other, each by its ID.
pub const INTERNAL_DOMAIN: &str = ".spin.internal";
/// The host name under which a component reaches the public routes of its application.
pub const SELF_HOST: &str = "self.alt";
/// The entries of one component, each of which is compared with each destination. A container with more does not start.
const ENTRIES_MAX: usize = 1000;
/// The longest entry that can be valid: a scheme, a DNS name and a port range, with room to spare.
const ENTRY_BYTES_MAX: usize = 512;
/// The hosts that a component of a version 1 manifest may reach if it has no `allowed_outbound_hosts`.
pub const VERSION_1_HOSTS: [&str; 3] = ["redis://*:*", "mysql://*:*", "postgres://*:*"];

/// An invalid list.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostError {
    /// An entry is malformed.
    #[error("`{entry}` in `allowed_outbound_hosts` {reason}")]
    Invalid {
        /// The entry as it is written, without the values of its variables.
        entry: String,
        /// The reason that it is invalid.
        reason: &'static str,
    },
    /// The list exceeds the limit.
    #[error("`allowed_outbound_hosts` has more than {ENTRIES_MAX} entries")]
    TooMany,
    /// An entry's template cannot be filled.
    #[error(transparent)]
    Variable(#[from] VariableError),
}

/// The parsed list of one component.
#[derive(Debug, Default)]
pub struct AllowedHosts(Vec<Entry>);

#[derive(Debug)]
struct Entry {
    /// `None` matches every scheme.
    scheme: Option<String>,
    hosts: Hosts,
    /// Wider than a port, so that the end can lie after the last one.
    ports: Range<u32>,
}

#[derive(Debug)]
enum Hosts {
    Any,
    /// The application itself.
    Own,
    /// All names with this suffix, which starts with a dot.
    Subdomains(String),
    Network(IpNet),
    One(Host),
}

impl AllowedHosts {
    /// Fills and parses the entries.
    pub fn new(entries: &[String], variables: &Variables) -> Result<Self, HostError> {
        if entries.len() > ENTRIES_MAX {
            return Err(HostError::TooMany);
        }
        let mut parsed = Vec::new();
        for entry in entries {
            let filled = variables.fill(entry)?;
            // An empty variable turns an optional endpoint off.
            if filled != *entry && matches!(filled.as_str(), "" | "http://" | "https://") {
                continue;
            }
            parsed.push(Entry::parse(&filled).map_err(|reason| HostError::Invalid { entry: entry.clone(), reason })?);
        }
        Ok(Self(parsed))
    }

    /// An upper bound for the memory of a list with this many entries.
    pub fn bytes_max(entries: usize) -> usize {
        entries * (size_of::<Entry>() + ENTRY_BYTES_MAX)
    }

    /// Whether an entry covers this destination. An IPv6 address may be written with or without brackets.
    pub fn allows(&self, scheme: &str, host: &str, port: u16) -> bool {
        let Some(host) = parse_host(host) else { return false };
        let covers = |entry: &Entry| entry.ports.contains(&port.into()) && entry.hosts.contain(&host);
        self.0.iter().any(|entry| entry.has_scheme(scheme) && covers(entry))
    }

    /// Whether the component may send requests to its own application. The port of the entry does not matter.
    pub fn allows_self(&self) -> bool {
        let is_http = |entry: &Entry| entry.has_scheme("http") || entry.has_scheme("https");
        self.0.iter().any(|entry| is_http(entry) && matches!(entry.hosts, Hosts::Any | Hosts::Own))
    }

    /// Whether any entry covers this name. A lookup of any other name could carry data to a name server.
    pub fn allows_lookup(&self, name: &str) -> bool {
        parse_host(name).is_some_and(|host| self.0.iter().any(|entry| entry.hosts.contain(&host)))
    }
}

/// Converts the older `allowed_http_hosts` to entries of `allowed_outbound_hosts`. Each host is allowed with both
/// schemes. A malformed host gives a malformed entry.
pub fn from_http_hosts(hosts: &[String]) -> Vec<String> {
    let convert = |text: &String| {
        let (host, default_port) = match (text.strip_prefix("https://"), text.strip_prefix("http://")) {
            (Some(host), _) => (host, ":443"),
            (_, host) => (host.unwrap_or(text), ":80"),
        };
        let host = host.strip_suffix('/').unwrap_or(host);
        match host.strip_suffix(default_port).unwrap_or(host) {
            "insecure:allow-all" => vec!["http://*:*".to_owned(), "https://*:*".to_owned()],
            "self" => vec!["http://self".to_owned()],
            host => vec![format!("http://{host}"), format!("https://{host}")],
        }
    };
    hosts.iter().flat_map(convert).collect()
}

/// The network resolves the text as it is written. A spelling that only a URL parser takes for another host, such as
/// `0xa000001` or `a%2Eexample`, is therefore not that host.
fn parse_host(text: &str) -> Option<Host> {
    match text.parse().map(Host::Ipv6).or_else(|_| Host::parse(text)).ok()? {
        host @ Host::Ipv6(_) => Some(host),
        host => host.to_string().eq_ignore_ascii_case(text).then_some(host),
    }
}

impl Entry {
    fn parse(text: &str) -> Result<Self, &'static str> {
        if text.len() > ENTRY_BYTES_MAX {
            return Err("is too long");
        }
        let (scheme, rest) = text
            .trim()
            .split_once("://")
            .ok_or("must have the form `SCHEME://HOST[:PORT]`; `*://*:*` allows every destination")?;
        if scheme != "*" && !scheme.chars().all(char::is_alphabetic) {
            return Err("must have a scheme of letters, or `*`");
        }
        // An IPv6 address or network contains colons, so the text is first tried without a port.
        let (hosts, ports) = match (Hosts::parse(rest), rest.rsplit_once(':')) {
            (Ok(hosts), _) => (hosts, ""),
            (Err(_), Some((hosts, ports))) => (Hosts::parse(hosts)?, ports.strip_suffix('/').unwrap_or(ports)),
            (Err(reason), None) => return Err(reason),
        };
        Ok(Self { ports: parse_ports(ports, scheme)?, hosts, scheme: (scheme != "*").then(|| scheme.to_owned()) })
    }

    fn has_scheme(&self, scheme: &str) -> bool {
        self.scheme.as_ref().is_none_or(|own| own == scheme)
    }
}

fn parse_ports(text: &str, scheme: &str) -> Result<Range<u32>, &'static str> {
    let number = |text: &str| match text.parse::<u16>() {
        Ok(port) => Ok(u32::from(port)),
        Err(_) if text.contains('/') => Err("must not have a path"),
        Err(_) => Err("must have a port that is a number, a range such as `8000..9000`, or `*`"),
    };
    let port = match (text, scheme) {
        ("*", _) => return Ok(0..1 << 16),
        ("", "http") => 80,
        ("", "https") => 443,
        ("", "mqtt") => 1883,
        ("", "mysql") => 3306,
        ("", "postgres") => 5432,
        ("", "redis") => 6379,
        ("", _) => return Err("must have a port, because its scheme has no default port"),
        _ => match text.split_once("..") {
            Some((start, end)) => return Ok(number(start)?..number(end)?),
            None => number(text)?,
        },
    };
    Ok(port..port + 1)
}

impl Hosts {
    fn parse(text: &str) -> Result<Self, &'static str> {
        let text = text.trim();
        match text {
            "*" => return Ok(Self::Any),
            "self" | SELF_HOST => return Ok(Self::Own),
            _ => {}
        }
        if let Ok(network) = text.parse() {
            return Ok(Self::Network(network));
        }
        let text = text.strip_suffix('/').unwrap_or(text);
        let domain = text.strip_prefix("*.");
        let name = domain.unwrap_or(text);
        if name.contains('/') {
            return Err("must not have a path");
        }
        if name.contains('*') {
            return Err("may have `*` only as the whole host or as its first label");
        }
        match Host::parse(name) {
            _ if name.starts_with('{') => Err("must have one host, not a list"),
            Ok(Host::Domain(name)) if domain.is_some() => Ok(Self::Subdomains(format!(".{name}"))),
            Ok(host) if domain.is_none() => Ok(Self::One(host)),
            _ => Err("has an invalid host"),
        }
    }

    fn contain(&self, host: &Host) -> bool {
        match (self, host) {
            (Self::Any, _) => true,
            (Self::One(own), _) => own == host,
            (Self::Subdomains(suffix), Host::Domain(name)) => name.ends_with(suffix),
            (Self::Network(network), Host::Ipv4(ip)) => network.contains(&IpAddr::V4(*ip)),
            (Self::Network(network), Host::Ipv6(ip)) => network.contains(&IpAddr::V6(*ip)),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use dhow_runtime_contract::SpinComponent;

    use super::*;

    fn parse(entries: &[&str]) -> Result<AllowedHosts, HostError> {
        let declared = [("db", "db.example"), ("off", ""), ("secret", "hunter2/x")];
        let application_variables = declared.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into();
        let variables = Variables::new(&SpinComponent { application_variables, ..SpinComponent::default() }, &[])?;
        AllowedHosts::new(&entries.iter().map(|entry| (*entry).to_owned()).collect::<Vec<_>>(), &variables)
    }

    #[test]
    fn an_entry_covers_its_scheme_hosts_and_ports() {
        for (entry, allowed, denied) in [
            ("https://a.example", "https a.example 443, https A.Example 443", "http a.example 443, https a.example 80"),
            (" http://A.example/ ", "http a.example 80", "http b.a.example 80, http a.example.org 80"),
            ("http://a.example:81/", "http a.example 81", "http a.example 80"),
            ("redis://r", "redis r 6379", "rediss r 6379, redis r 6380"),
            ("postgres://{{ db }}", "postgres db.example 5432", "postgres db 5432"),
            ("mysql://m:", "mysql m 3306", "mysql m 3307"),
            ("mqtt://m", "mqtt m 1883", "mqtt m 8883"),
            ("*://*:*", "tcp 10.0.0.1 0, x y 65535, udp ::1 53", "http a/b 80"),
            ("https://*", "https a 443, https 10.0.0.1 443", "https a 444"),
            ("https://*.a.example", "https b.a.example 443, https c.b.a.example 443", "https a.example 443"),
            ("https://*.a.example:*", "https b.a.example 1", "https evila.example 443"),
            ("*://h:80..82", "tcp h 80, udp h 81", "tcp h 79, tcp h 82"),
            ("tcp://10.1.2.3/16:5", "tcp 10.1.0.0 5, tcp 10.1.255.255 5", "tcp 10.2.0.0 5, tcp name 5"),
            ("http://10.0.0.1", "http 10.0.0.1 80", "http 10.1 80, http 0xa000001 80, http 10.0.0.1. 80"),
            ("http://*.example", "http a_b.example 80", "http a.org%2Eexample 80, http a.exam\u{ad}ple 80"),
            ("http://10.0.0.0/8", "http 10.9.9.9 80", "http 10.9.9.9 8"),
            ("*://ff00::/8:*", "udp ff00::1 1, udp [ff01::1] 1", "udp fe00::1 1, udp 255.0.0.1 1"),
            ("http://[::1]", "http ::1 80, http [0::1] 80", "http ::2 80"),
            ("http://[::1]:81", "http [::1] 81", "http [::1] 80"),
            ("http://*.spin.internal", "http cart.spin.internal 80", "https cart.spin.internal 443"),
        ] {
            let hosts = parse(&[entry]).unwrap();
            for (destinations, expected) in [(allowed, true), (denied, false)] {
                for destination in destinations.split(", ") {
                    let words: Vec<_> = destination.split(' ').collect();
                    let found = hosts.allows(words[0], words[1], words[2].parse().unwrap());
                    assert_eq!(found, expected, "{entry}: {destination}");
                }
            }
        }
    }

    #[test]
    fn self_and_lookups_need_an_entry() {
        for (entries, own, lookup) in [
            (&[][..], false, false),
            (&["{{ off }}", "https://{{ off }}"], false, false),
            (&["http://self"], true, false),
            (&["https://self.alt:1"], true, false),
            (&["redis://self", "tcp://10.0.0.0/8:*"], false, false),
            (&["https://*"], true, true),
            (&["tcp://*.example:1"], false, true),
        ] {
            let hosts = parse(entries).unwrap();
            assert_eq!((hosts.allows_self(), hosts.allows_lookup("a.example")), (own, lookup), "{entries:?}");
            assert_eq!(hosts.allows("https", "self", 443), entries == ["https://*"], "{entries:?}");
        }
    }

    #[test]
    fn the_older_list_allows_both_schemes() {
        for (host, expected) in [
            ("a.example", "http://a.example https://a.example"),
            ("https://a.example:443/", "http://a.example https://a.example"),
            ("http://a.example:81", "http://a.example:81 https://a.example:81"),
            ("self", "http://self"),
            ("insecure:allow-all", "http://*:* https://*:*"),
        ] {
            assert_eq!(from_http_hosts(&[host.to_owned()]).join(" "), expected);
        }
    }

    #[test]
    fn a_malformed_entry_is_named() {
        for (entry, part) in [
            ("", "must have the form"),
            ("insecure:allow-all", "must have the form"),
            ("{a,b}://h:1", "a scheme of letters"),
            ("tcp://h", "has no default port"),
            ("*://h", "has no default port"),
            ("http://h:65536", "must have a port that is"),
            ("http://h:1..", "must have a port that is"),
            ("http://h/path", "must not have a path"),
            ("http://h:80/path", "must not have a path"),
            ("http://a.*.example", "may have `*` only"),
            ("http://*.10.0.0.1", "invalid host"),
            ("http://{a,b}", "not a list"),
            ("http://", "invalid host"),
            ("http://{{ secret }}", "`http://{{ secret }}` in `allowed_outbound_hosts` must not have a path"),
            ("http://{{ other }}", "`other` is not declared"),
        ] {
            let error = parse(&[entry]).unwrap_err().to_string();
            assert!(error.contains(part), "{entry}: {error}");
        }
        assert_eq!(parse(&["http://a"; ENTRIES_MAX + 1]).unwrap_err(), HostError::TooMany);
    }
}
