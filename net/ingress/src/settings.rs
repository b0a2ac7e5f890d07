//! The operator's settings for the proxy of a node, and the state that outlives versions of the routes.

use crate::access_log::AccessLog;
use crate::downstream::connections::Connections;
use crate::errors::ErrorCounts;
use crate::upstream::remote::Remotes;
use dhow_mesh::Cidr;
use dhow_routes::Limiter;
use dhow_types::Time;
use http::HeaderValue;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

/// Settings that apply to all Ingresses and Gateways of a node.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The load balancers whose `X-Forwarded-For`, `X-Forwarded-Proto` and `X-Forwarded-Port` are believed.
    pub trusted_proxies: Vec<Cidr>,
    /// The load balancers whose connections start with a PROXY protocol header.
    pub proxy_protocol: Vec<Cidr>,
    /// The `Strict-Transport-Security` of HTTPS responses that have none.
    pub hsts: Option<Hsts>,
    /// The destination of one line for each request.
    pub access_log: Option<AccessLog>,
}

/// A valid value of `Strict-Transport-Security`. Browsers silently ignore any other.
#[derive(Clone, Debug)]
pub struct Hsts(pub(crate) HeaderValue);

impl FromStr for Hsts {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut directives = text.split(';').map(str::trim);
        let seconds = directives.next().and_then(|first| first.strip_prefix("max-age=")?.parse::<u32>().ok());
        let is_known =
            |name: &str| ["includeSubDomains", "preload"].iter().any(|known| known.eq_ignore_ascii_case(name));
        let value = HeaderValue::from_str(text).ok().filter(|_| seconds.is_some() && directives.all(is_known));
        value
            .map(Self)
            .ok_or("expected `max-age=SECONDS`, optionally followed by `; includeSubDomains` and `; preload`")
    }
}

/// The state that all connections of a proxy share.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) settings: Settings,
    pub(crate) connections: Arc<Connections>,
    pub(crate) limiter: Mutex<Limiter>,
    pub(crate) remotes: Remotes,
    pub(crate) errors: Arc<ErrorCounts>,
}

impl Shared {
    pub(crate) fn new(settings: Settings, errors: Arc<ErrorCounts>) -> Self {
        Self { settings, errors, ..Self::default() }
    }

    /// Frees what has expired.
    pub(crate) fn sweep(&self, now: Time) {
        self.limiter.lock().sweep(now);
        self.remotes.sweep();
    }
}

/// Whether one of the ranges has an address.
pub(crate) fn is_within(ranges: &[Cidr], ip: IpAddr) -> bool {
    ranges.iter().any(|range| range.contains(ip.to_canonical()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hsts_needs_an_age_and_known_directives() {
        let values = ["max-age=0", "max-age=60; includeSubDomains; preload", "true", "max-age=1y", "max-age=60; all"];
        assert_eq!(values.map(|value| value.parse::<Hsts>().is_ok()), [true, true, false, false, false]);
    }
}
