//! URL, IP address and CIDR functions.

use super::{Opaque, Row};
use crate::value::Value;
use crate::{Error, failed, no_overload};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub(super) const ROWS: &[Row] = &[
    ("url", &["string -> kubernetes.URL"], |args, _| {
        let text = text(args)?;
        let url = Url::parse(text)
            .map_err(|why| failed(format!("URL parse error during conversion from string: parse {text:?}: {why}")))?;
        Ok(Value::opaque(Opaque::Url(url)))
    }),
    ("isURL", &["string -> bool"], |args, _| Ok(Value::Bool(Url::parse(text(args)?).is_ok()))),
    ("getScheme", &[".kubernetes.URL -> string"], |args, _| of_url(args, |url| url.scheme.clone())),
    ("getHost", &[".kubernetes.URL -> string"], |args, _| of_url(args, |url| url.host.clone())),
    ("getHostname", &[".kubernetes.URL -> string"], |args, _| of_url(args, |url| url.host_and_port().0.to_owned())),
    ("getPort", &[".kubernetes.URL -> string"], |args, _| of_url(args, |url| url.host_and_port().1.to_owned())),
    ("getEscapedPath", &[".kubernetes.URL -> string"], |args, _| of_url(args, |url| url.path.clone())),
    ("getQuery", &[".kubernetes.URL -> map(string, list(string))"], |args, budget| {
        let Some(Opaque::Url(url)) = opaque(args, 0) else { return Err(no_overload()) };
        let mut found: Vec<(String, Vec<Value<'_>>)> = Vec::new();
        for (key, value) in url.query_pairs() {
            budget.work(1)?;
            match found.iter_mut().find(|(known, _)| *known == key) {
                Some((_, values)) => values.push(Value::made(value)),
                None => found.push((key, vec![Value::made(value)])),
            }
        }
        let entries = found
            .into_iter()
            .filter_map(|(key, values)| Some((crate::value::Key::of(&Value::made(key))?, Value::list(values))));
        Ok(Value::Map(crate::value::Map::Made(std::rc::Rc::new(entries.collect()))))
    }),
    ("ip", &["string -> net.IP", ".net.CIDR -> net.IP"], |args, _| match opaque(args, 0) {
        Some(Opaque::Cidr(cidr)) => Ok(Value::opaque(Opaque::Ip(cidr.address))),
        _ => Ok(Value::opaque(Opaque::Ip(address(text(args)?)?))),
    }),
    ("isIP", &["string -> bool"], |args, _| Ok(Value::Bool(address(text(args)?).is_ok()))),
    ("ip.isCanonical", &["string -> bool"], |args, _| {
        let text = text(args)?;
        Ok(Value::Bool(address(text)?.to_string() == text))
    }),
    ("family", &[".net.IP -> int"], |args, _| match opaque(args, 0) {
        Some(Opaque::Ip(ip)) => Ok(Value::Int(if ip.is_ipv4() { 4 } else { 6 })),
        _ => Err(no_overload()),
    }),
    ("isUnspecified", &[".net.IP -> bool"], |args, _| of_ip(args, |ip| ip.is_unspecified())),
    ("isLoopback", &[".net.IP -> bool"], |args, _| of_ip(args, |ip| ip.is_loopback())),
    ("isLinkLocalMulticast", &[".net.IP -> bool"], |args, _| {
        of_ip(args, |ip| match ip {
            IpAddr::V4(ip) => ip.octets().starts_with(&[224, 0, 0]),
            IpAddr::V6(ip) => ip.segments()[0] & 0xff0f == 0xff02,
        })
    }),
    ("isLinkLocalUnicast", &[".net.IP -> bool"], |args, _| of_ip(args, is_link_local)),
    ("isGlobalUnicast", &[".net.IP -> bool"], |args, _| {
        of_ip(args, |ip| {
            let is_special = ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || is_link_local(ip);
            !is_special && ip != IpAddr::V4(Ipv4Addr::BROADCAST)
        })
    }),
    ("cidr", &["string -> net.CIDR"], |args, _| Ok(Value::opaque(Opaque::Cidr(Cidr::parse(text(args)?)?)))),
    ("isCIDR", &["string -> bool"], |args, _| Ok(Value::Bool(Cidr::parse(text(args)?).is_ok()))),
    ("containsIP", &[".net.CIDR, string -> bool", ".net.CIDR, net.IP -> bool"], |args, _| {
        let Some(Opaque::Cidr(cidr)) = opaque(args, 0) else { return Err(no_overload()) };
        match (&args[1], opaque(args, 1)) {
            (Value::String(text), _) => Ok(Value::Bool(cidr.contains(address(text)?))),
            (_, Some(Opaque::Ip(ip))) => Ok(Value::Bool(cidr.contains(*ip))),
            _ => Err(no_overload()),
        }
    }),
    ("containsCIDR", &[".net.CIDR, string -> bool", ".net.CIDR, net.CIDR -> bool"], |args, _| {
        let Some(Opaque::Cidr(cidr)) = opaque(args, 0) else { return Err(no_overload()) };
        let holds = |inner: &Cidr| Value::Bool(cidr.contains(inner.address) && cidr.bits <= inner.bits);
        match (&args[1], opaque(args, 1)) {
            (Value::String(text), _) => Ok(holds(&Cidr::parse(text)?)),
            (_, Some(Opaque::Cidr(inner))) => Ok(holds(inner)),
            _ => Err(no_overload()),
        }
    }),
    ("prefixLength", &[".net.CIDR -> int"], |args, _| match opaque(args, 0) {
        Some(Opaque::Cidr(cidr)) => Ok(Value::Int(cidr.bits.into())),
        _ => Err(no_overload()),
    }),
    ("masked", &[".net.CIDR -> net.CIDR"], |args, _| match opaque(args, 0) {
        Some(Opaque::Cidr(cidr)) => {
            let address = masked(cidr.address, cidr.bits);
            Ok(Value::opaque(Opaque::Cidr(Cidr { address, bits: cidr.bits })))
        }
        _ => Err(no_overload()),
    }),
];

pub(super) fn text<'v>(args: &'v [Value<'_>]) -> Result<&'v str, Error> {
    args.first().and_then(Value::as_str).ok_or_else(no_overload)
}

pub(super) fn opaque<'v, 'a>(args: &'v [Value<'a>], index: usize) -> Option<&'v Opaque<'a>> {
    match args.get(index) {
        Some(Value::Opaque(opaque)) => Some(opaque),
        _ => None,
    }
}

fn of_url<'a>(args: &[Value<'a>], read: fn(&Url) -> String) -> Result<Value<'a>, Error> {
    match opaque(args, 0) {
        Some(Opaque::Url(url)) => Ok(Value::made(read(url))),
        _ => Err(no_overload()),
    }
}

fn of_ip<'a>(args: &[Value<'a>], holds: fn(IpAddr) -> bool) -> Result<Value<'a>, Error> {
    match opaque(args, 0) {
        Some(Opaque::Ip(ip)) => Ok(Value::Bool(holds(*ip))),
        _ => Err(no_overload()),
    }
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

fn address(text: &str) -> Result<IpAddr, Error> {
    let ip: IpAddr = text.parse().map_err(|_| {
        failed(format!(
            "IP Address {text:?} parse error during conversion from string: ParseAddr({text:?}): unable to parse IP"
        ))
    })?;
    match ip {
        IpAddr::V6(six) if six.to_ipv4_mapped().is_some() => {
            Err(failed(format!("IPv4-mapped IPv6 address {text:?} is not allowed")))
        }
        ip => Ok(ip),
    }
}

/// A network: `10.0.0.0/8`. The address may have bits behind the prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cidr {
    pub(super) address: IpAddr,
    bits: u8,
}

impl Cidr {
    fn parse(text: &str) -> Result<Cidr, Error> {
        let parsed = text.split_once('/').and_then(|(address, bits)| {
            let address: IpAddr = address.parse().ok()?;
            // No sign and no zero in front.
            let plain = bits.bytes().all(|byte| byte.is_ascii_digit()) && (bits.len() == 1 || !bits.starts_with('0'));
            let bits: u8 = bits.parse().ok().filter(|_| plain)?;
            (bits <= if address.is_ipv4() { 32 } else { 128 }).then_some(Cidr { address, bits })
        });
        match parsed {
            Some(Cidr { address: IpAddr::V6(six), .. }) if six.to_ipv4_mapped().is_some() => {
                Err(failed(format!("IPv4-mapped IPv6 address {text:?} is not allowed")))
            }
            Some(cidr) => Ok(cidr),
            None => Err(failed(format!("network address parse error during conversion from string: {text:?}"))),
        }
    }

    fn contains(&self, ip: IpAddr) -> bool {
        ip.is_ipv4() == self.address.is_ipv4() && masked(ip, self.bits) == masked(self.address, self.bits)
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.bits)
    }
}

fn masked(ip: IpAddr, bits: u8) -> IpAddr {
    match ip {
        IpAddr::V4(ip) => {
            let mask = u32::MAX.checked_shl(32 - u32::from(bits)).unwrap_or(0);
            Ipv4Addr::from(u32::from(ip) & mask).into()
        }
        IpAddr::V6(ip) => {
            let mask = u128::MAX.checked_shl(128 - u32::from(bits)).unwrap_or(0);
            Ipv6Addr::from(u128::from(ip) & mask).into()
        }
    }
}

/// A URL as a request has it: absolute, or a path that begins with a slash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    text: String,
    scheme: String,
    host: String,
    path: String,
    query: String,
}

impl Url {
    pub(super) fn parse(text: &str) -> Result<Url, String> {
        if text.is_empty() {
            return Err("empty url".to_owned());
        }
        if text.bytes().any(|byte| byte < b' ' || byte == 0x7f) {
            return Err("net/url: invalid control character in URL".to_owned());
        }
        let (scheme, rest) = match text.find(|c: char| !c.is_ascii_alphanumeric() && !"+-.".contains(c)) {
            Some(0) if text.starts_with(':') => return Err("missing protocol scheme".to_owned()),
            Some(end) if text[end..].starts_with(':') => {
                if !text.starts_with(|c: char| c.is_ascii_alphabetic()) {
                    return Err("first path segment in URL cannot contain colon".to_owned());
                }
                (text[..end].to_ascii_lowercase(), &text[end + 1..])
            }
            _ => (String::new(), text),
        };
        let rest = rest.split('#').next().unwrap_or_default();
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        if scheme.is_empty() && !rest.starts_with('/') {
            return Err("invalid URI for request".to_owned());
        }
        let (authority, path) = match rest.strip_prefix("//").filter(|_| !scheme.is_empty()) {
            Some(behind) => behind.split_at(behind.find('/').unwrap_or(behind.len())),
            None if rest.starts_with('/') => ("", rest),
            // `mailto:somebody` has neither a host nor a path.
            None => ("", ""),
        };
        let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
        check_host(host)?;
        check_escapes(path)?;
        let host = host.to_owned();
        let query = query.to_owned();
        Ok(Url { text: text.to_owned(), scheme, host, path: escaped_path(path), query })
    }

    /// The host without brackets, and the port.
    fn host_and_port(&self) -> (&str, &str) {
        if let Some((host, port)) = self.host.strip_prefix('[').and_then(|host| host.split_once(']')) {
            return (host, port.trim_start_matches(':'));
        }
        self.host.rsplit_once(':').unwrap_or((&self.host, ""))
    }

    /// The parameters; those that cannot be read are left out.
    fn query_pairs(&self) -> impl Iterator<Item = (String, String)> {
        self.query.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';')).filter_map(|pair| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            Some((unescaped(key)?, unescaped(value)?))
        })
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

fn check_host(host: &str) -> Result<(), String> {
    if let Some(bad) = host.chars().find(|c| matches!(c, ' ' | '"' | '<' | '>' | '\\' | '^' | '`' | '{' | '|' | '}')) {
        return Err(format!("invalid character {:?} in host name", bad.to_string()));
    }
    let port = match host.strip_prefix('[') {
        Some(rest) => rest.split_once(']').ok_or("missing ']' in host")?.1,
        None => host.rfind(':').map_or("", |colon| &host[colon..]),
    };
    match port.strip_prefix(':') {
        Some(digits) if digits.bytes().all(|byte| byte.is_ascii_digit()) => Ok(()),
        None if port.is_empty() => Ok(()),
        _ => Err(format!("invalid port {port:?} after host")),
    }
}

fn check_escapes(text: &str) -> Result<(), String> {
    for (at, _) in text.match_indices('%') {
        let escape: String = text[at..].chars().take(3).collect();
        if escape.len() != 3 || !escape[1..].bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(format!("invalid URL escape {escape:?}"));
        }
    }
    Ok(())
}

/// The path with escapes for what may not stand in it.
fn escaped_path(path: &str) -> String {
    let mut out = String::with_capacity(path.len());
    for byte in path.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.~$&+,/:;=@!'()*[]%".contains(&byte) {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}

fn unescaped(text: &str) -> Option<String> {
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        out.push(match byte {
            b'+' => b' ',
            b'%' => {
                let digit = |byte: Option<u8>| char::from(byte?).to_digit(16);
                (digit(bytes.next())? * 16 + digit(bytes.next())?) as u8
            }
            byte => byte,
        });
    }
    String::from_utf8(out).ok()
}
