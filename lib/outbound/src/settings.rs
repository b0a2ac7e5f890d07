//! Parses `/etc/resolv.conf` and `/etc/hosts` as glibc does.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::time::Duration;

/// glibc's limits for what `resolv.conf` may ask for.
const SERVERS_MAX: usize = 3;
const NDOTS_MAX: usize = 15;
const TIMEOUT_SECS_MAX: u64 = 30;
const ATTEMPTS_MAX: usize = 5;
const DNS_PORT: u16 = 53;

/// How names are looked up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The name servers, the preferred one first.
    pub servers: Vec<SocketAddr>,
    /// Domains in which a short name is looked for.
    pub search: Vec<String>,
    /// A name with so many dots is tried as it is before the search domains.
    pub ndots: usize,
    /// How long one server may take.
    pub timeout: Duration,
    /// How often all servers are asked.
    pub attempts: usize,
    /// Whether look-ups begin with each server in turn.
    pub rotate: bool,
    /// Whether servers are asked by TCP only.
    pub tcp: bool,
    /// The names of the hosts file, in lower case.
    pub hosts: BTreeMap<String, Vec<IpAddr>>,
}

impl Default for Settings {
    /// What holds without any file: one server on this machine.
    fn default() -> Self {
        Self {
            servers: vec![SocketAddr::new(Ipv4Addr::LOCALHOST.into(), DNS_PORT)],
            search: Vec::new(),
            ndots: 1,
            timeout: Duration::from_secs(5),
            attempts: 2,
            rotate: false,
            tcp: false,
            hosts: BTreeMap::new(),
        }
    }
}

impl Settings {
    /// From the texts of the two files. Lines that say nothing known are skipped.
    pub fn parse(resolv_conf: &str, hosts: &str) -> Settings {
        let mut settings = Settings { hosts: parse_hosts(hosts), ..Settings::default() };
        let mut servers = Vec::new();
        for line in resolv_conf.lines().filter(|line| !line.starts_with(['#', ';'])) {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => servers.extend(words.next().and_then(server)),
                Some("search" | "domain") => {
                    let domains = words.map(|domain| domain.trim_matches('.').to_ascii_lowercase());
                    settings.search = domains.filter(|domain| !domain.is_empty()).collect();
                }
                Some("options") => words.for_each(|option| settings.set(option)),
                _ => {}
            }
        }
        servers.truncate(SERVERS_MAX);
        if !servers.is_empty() {
            settings.servers = servers;
        }
        settings
    }

    fn set(&mut self, option: &str) {
        let (name, value) = option.split_once(':').unwrap_or((option, ""));
        let number = value.parse::<usize>().ok();
        match (name, number) {
            ("ndots", Some(number)) => self.ndots = number.min(NDOTS_MAX),
            ("timeout", Some(secs)) => self.timeout = Duration::from_secs((secs as u64).clamp(1, TIMEOUT_SECS_MAX)),
            ("attempts", Some(number)) => self.attempts = number.clamp(1, ATTEMPTS_MAX),
            ("rotate", _) => self.rotate = true,
            ("use-vc", _) => self.tcp = true,
            _ => {}
        }
    }

    /// The full names that a name may stand for, in the order in which they are tried.
    pub(crate) fn candidates(&self, name: &str) -> Vec<String> {
        let name = name.to_ascii_lowercase();
        if let Some(full) = name.strip_suffix('.') {
            return vec![full.to_owned()];
        }
        let mut all: Vec<String> = self.search.iter().map(|domain| format!("{name}.{domain}")).collect();
        let at = if name.matches('.').count() >= self.ndots { 0 } else { all.len() };
        all.insert(at, name);
        all
    }
}

/// An address, which may name its interface (`fe80::1%eth0`) as routers' announcements do.
fn server(text: &str) -> Option<SocketAddr> {
    let Some((ip, interface)) = text.split_once('%') else {
        return text.parse().ok().map(|ip| SocketAddr::new(ip, DNS_PORT));
    };
    let ip: Ipv6Addr = ip.parse().ok()?;
    let index = || std::fs::read_to_string(format!("/sys/class/net/{interface}/ifindex")).ok()?.trim().parse().ok();
    let scope = interface.parse().ok().or_else(|| (!interface.contains('/')).then(index)?)?;
    Some(SocketAddrV6::new(ip, DNS_PORT, 0, scope).into())
}

fn parse_hosts(text: &str) -> BTreeMap<String, Vec<IpAddr>> {
    let mut hosts: BTreeMap<String, Vec<IpAddr>> = BTreeMap::new();
    for line in text.lines() {
        let line = line.split('#').next().unwrap_or_default();
        let mut words = line.split_whitespace();
        let Some(ip) = words.next().and_then(|ip| ip.parse().ok()) else { continue };
        for name in words {
            let ips = hosts.entry(name.to_ascii_lowercase()).or_default();
            if !ips.contains(&ip) {
                ips.push(ip);
            }
        }
    }
    hosts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_glibc_reads_them() {
        let conf = "# by hand\nnameserver 192.0.2.1\nnameserver 2001:db8::1\nnameserver fe80::1%7\nnameserver 192.0.2.4\n\
                    domain old.example\nsearch Corp.Example. . lab.example\n\
                    options ndots:2 timeout:99 attempts:0 rotate edns0 trust-ad use-vc\nnonsense\n";
        let hosts = "127.0.0.1 localhost\n192.0.2.9\tNAS nas.home # the disk\n2001:db8::9 nas\nx y\n";
        let settings = Settings::parse(conf, hosts);
        let servers: Vec<String> = settings.servers.iter().map(ToString::to_string).collect();
        assert_eq!(servers, ["192.0.2.1:53", "[2001:db8::1]:53", "[fe80::1%7]:53"]);
        assert_eq!(settings.search, ["corp.example", "lab.example"]);
        let Settings { ndots, timeout, attempts, rotate, tcp, .. } = settings;
        assert_eq!((ndots, timeout.as_secs(), attempts, rotate, tcp), (2, 30, 1, true, true));
        assert_eq!(settings.hosts["nas"], ["192.0.2.9", "2001:db8::9"].map(|ip| ip.parse::<IpAddr>().unwrap()));
        assert_eq!(settings.hosts["nas.home"].len(), 1);
        assert_eq!(Settings::parse("", ""), Settings::default());
    }

    #[test]
    fn short_names_are_looked_for_in_the_domains() {
        let settings = Settings::parse("search a.example b.example", "");
        for (name, expected) in [
            ("Git", &["git.a.example", "git.b.example", "git"][..]),
            ("git.lab", &["git.lab", "git.lab.a.example", "git.lab.b.example"]),
            ("git.lab.", &["git.lab"]),
        ] {
            assert_eq!(settings.candidates(name), expected, "{name}");
        }
    }
}
