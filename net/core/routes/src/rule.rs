//! One routing rule: the requests that it matches and the Services that handle them.

use crate::owners::User;
use crate::{Conditions, HeaderEdits, Host, HostSet, ObjectName, Pattern, Policy, Refusal, UpstreamTls};
use dhow_net_types::{Proto, ServiceId};
use dhow_types::Time;
use http::{HeaderMap, HeaderName, StatusCode, header};
use std::sync::Arc;

/// The longest request target or redirect location that a rewrite may produce, which is the longest URI that the `http`
/// crate accepts. Expansion stops soon after it, and the request gets status 414.
pub const TARGET_BYTES_MAX: usize = 65_534;

/// A port of a service that answers requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Upstream {
    /// The service.
    pub service: ServiceId,
    /// Which of its ports.
    pub port: PortRef,
    /// What is spoken there.
    pub protocol: Protocol,
    /// The TLS settings of its connections.
    pub tls: UpstreamTls,
    /// Whether a Service of type `ExternalName` is followed, as it is for Ingresses.
    pub follows_external_name: bool,
}

/// How an object names a port of a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PortRef {
    /// By its name.
    Name(String),
    /// By its number.
    Number(u16),
}

impl std::fmt::Display for PortRef {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Number(number) => write!(f, "{number}"),
        }
    }
}

/// What a backend speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    /// What the service's port says in `appProtocol`; else HTTP/1.1.
    #[default]
    Declared,
    /// HTTP/1.1.
    Http,
    /// HTTP/1.1 or HTTP/2 within TLS.
    Https,
    /// HTTP/2 in plain text.
    Http2,
    /// Any stream of bytes.
    Tcp,
    /// Datagrams.
    Udp,
}

impl Protocol {
    /// The protocol of the Service's port.
    pub fn transport(self) -> Proto {
        if self == Self::Udp { Proto::Udp } else { Proto::Tcp }
    }

    /// What an `appProtocol` means.
    pub fn declared(text: &str) -> Self {
        match text.to_ascii_lowercase().as_str() {
            "kubernetes.io/h2c" | "grpc" | "h2c" | "http2" => Self::Http2,
            "kubernetes.io/wss" | "https" => Self::Https,
            _ => Self::Http,
        }
    }
}

/// For which paths a rule is.
#[derive(Clone, Debug)]
pub enum Path {
    /// For this one.
    Exact(String),
    /// For those that begin with these segments; without a slash at its end.
    Prefix(String),
    /// For those whose beginning it matches.
    Pattern {
        /// As it was written.
        text: String,
        /// Made of it.
        pattern: Pattern,
    },
}

impl Path {
    /// A prefix; slashes at its end do not count.
    pub fn prefix(text: &str) -> Self {
        Self::Prefix(text.trim_end_matches('/').to_owned())
    }

    /// A substitute for a pattern that cannot be used, for a closed rule. It matches at least the same paths.
    pub(crate) fn superset(text: &str) -> Self {
        Self::Pattern { text: text.to_owned(), pattern: Pattern::superset(text) }
    }

    /// As it is written in objects.
    pub fn text(&self) -> &str {
        match self {
            Self::Exact(text) | Self::Pattern { text, .. } => text,
            Self::Prefix(text) if text.is_empty() => "/",
            Self::Prefix(text) => text,
        }
    }

    /// The name of its type. Paths with the same type and text match the same requests.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Exact(_) => "Exact",
            Self::Prefix(_) => "Prefix",
            Self::Pattern { .. } => "Pattern",
        }
    }
}

/// One of the services that answer for a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backend<U = usize> {
    /// The place of its upstream in the table; before there is one, the upstream itself.
    pub upstream: U,
    /// Its share of the requests.
    pub weight: u32,
    /// Changes of the request's headers for this one.
    pub request: HeaderEdits,
    /// Changes of its response's headers.
    pub response: HeaderEdits,
}

impl<U> Backend<U> {
    /// One that gets requests as they are.
    pub fn new(upstream: U, weight: u32) -> Self {
        Self { upstream, weight, request: HeaderEdits::default(), response: HeaderEdits::default() }
    }

    pub(crate) fn placed(self, place: &mut impl FnMut(U) -> usize) -> Backend {
        let Self { upstream, weight, request, response } = self;
        Backend { upstream: place(upstream), weight, request, response }
    }
}

/// A second service that gets some of the requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Canary<U = usize> {
    /// Where they go. Its weight is its part of [`total`](Self::total).
    pub backend: Backend<U>,
    /// Requests with this header go there: always with the value, or else by `always` and never by `never`.
    pub header: Option<(HeaderName, Option<String>)>,
    /// The same for a cookie, by `always` and `never`.
    pub cookie: Option<String>,
    /// Of so many other requests, the backend gets as many as its weight says.
    pub total: u32,
}

/// A cookie that brings a client back to its endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Affinity {
    /// The name of the cookie.
    pub cookie: String,
    /// What follows its value: `Path=/; HttpOnly`.
    pub attributes: String,
}

/// One route.
#[derive(Clone, Debug)]
pub struct Rule<U = usize> {
    /// The object that it is from.
    pub origin: ObjectName,
    /// For which paths.
    pub path: Path,
    /// What else a request must have.
    pub conditions: Conditions,
    /// What is done to it.
    pub policy: Policy,
    /// Who answers; if nobody, the answer is an error.
    pub backends: Vec<Backend<U>>,
    /// Who gets some of the requests instead.
    pub canaries: Vec<Canary<U>>,
    /// Who gets copies of requests, of a million so many as their weights say. Their responses are for nobody.
    pub mirrors: Vec<Backend<U>>,
    /// What is answered where a service is missing.
    pub missing: StatusCode,
    /// Whether clients come back to their endpoint.
    pub affinity: Option<Affinity>,
}

/// A route on its way into a table.
#[derive(Clone, Debug)]
pub struct Draft {
    /// For which hosts.
    pub host: Host,
    /// Whether the star of the host stands for one part of a name alone, as in Ingresses.
    pub one_label: bool,
    /// Since when its object has named the host: the older one wins.
    pub created: Time,
    /// For a route of the Gateway API, its listener.
    pub(crate) gateway: Option<Arc<Attachment>>,
    /// It answers only if no other does.
    pub is_default: bool,
    /// The route.
    pub rule: Rule<Upstream>,
}

/// The listener that a route is attached to.
#[derive(Debug)]
pub(crate) struct Attachment {
    /// The namespace of its Gateway or ListenerSet.
    pub(crate) namespace: Arc<str>,
    pub(crate) host: Host,
    /// The hosts of all listeners that the Gateway has on the port.
    pub(crate) siblings: Arc<HostSet>,
}

impl Attachment {
    /// Whether this is the Gateway's closest listener for a host name. Only that one gets its requests.
    pub(crate) fn is_closest(&self, name: &str) -> bool {
        self.siblings.closest(name).is_none_or(|closest| *closest == self.host)
    }
}

impl Draft {
    pub(crate) fn user(&self) -> User<'_> {
        User { namespace: &self.rule.origin.namespace, gateway: self.gateway.as_ref().map(|via| &*via.namespace) }
    }

    /// A copy that takes at least the same requests and serves none of them. ACME challenges stay open.
    pub(crate) fn closed(&self) -> Self {
        let Rule { origin, path, conditions, policy, missing, .. } = &self.rule;
        let policy = Policy { challenge: policy.challenge.clone(), ..Policy::refusing(Refusal::Closed) };
        let rule = Rule { conditions: conditions.clone(), ..Rule::new(origin.clone(), path.clone(), policy, *missing) };
        Self { host: self.host.clone(), gateway: self.gateway.clone(), rule, ..*self }
    }
}

impl<U> Rule<U> {
    /// A rule without backends.
    pub(crate) fn new(origin: ObjectName, path: Path, policy: Policy, missing: StatusCode) -> Self {
        let backends = Vec::new();
        let canaries = Vec::new();
        let mirrors = Vec::new();
        let conditions = Conditions::default();
        Self { origin, path, conditions, policy, backends, canaries, mirrors, missing, affinity: None }
    }
}

impl Rule {
    /// Chooses who answers a request; `draw` is a random number. `None`: nobody does.
    pub fn choose(&self, headers: &HeaderMap, draw: u32) -> Option<&Backend> {
        for canary in &self.canaries {
            match canary.wants(headers, draw) {
                true => return Some(&canary.backend),
                false => continue,
            }
        }
        if let [one] = self.backends.as_slice() {
            return (one.weight > 0).then_some(one);
        }
        let total: u64 = self.backends.iter().map(|backend| u64::from(backend.weight)).sum();
        let mut at = (u64::from(draw) * total) >> 32;
        self.backends.iter().find(|backend| {
            let weight = u64::from(backend.weight);
            let is_it = at < weight;
            at = at.saturating_sub(weight);
            is_it
        })
    }
}

impl Rule {
    /// Keeps a client with an affinity cookie on its side of a canary, unless the request asks for a side. `has_endpoint`
    /// tells whether the cookie names an endpoint of a backend.
    pub fn sticky_side(&self, headers: &HeaderMap, has_endpoint: impl Fn(&Backend) -> bool) -> Option<&Backend> {
        if self.backends.len() + self.canaries.len() < 2
            || self.canaries.iter().any(|canary| canary.is_asked_for(headers).is_some())
        {
            return None;
        }
        let canaries = self.canaries.iter().map(|canary| &canary.backend);
        self.backends.iter().chain(canaries).find(|backend| has_endpoint(backend))
    }
}

impl<U> Canary<U> {
    fn wants(&self, headers: &HeaderMap, draw: u32) -> bool {
        // Another part of the number than the one that chooses among backends.
        let is_drawn = u64::from(draw.rotate_left(16)) * u64::from(self.total) < u64::from(self.backend.weight) << 32;
        self.is_asked_for(headers).unwrap_or(is_drawn)
    }

    fn is_asked_for(&self, headers: &HeaderMap) -> Option<bool> {
        if let Some((name, value)) = &self.header
            && let Some(given) = headers.get(name).and_then(|given| given.to_str().ok())
        {
            match value {
                Some(value) if value == given => return Some(true),
                None if given == "always" => return Some(true),
                None if given == "never" => return Some(false),
                _ => {}
            }
        }
        match self.cookie.as_ref().and_then(|name| cookie(headers, name)) {
            Some("always") => Some(true),
            Some("never") => Some(false),
            _ => None,
        }
    }
}

/// The value of a cookie.
pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let lines = headers.get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok());
    let mut pairs = lines.flat_map(|line| line.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(key, _)| *key == name).map(|(_, value)| value)
}

impl Affinity {
    /// The value of the cookie in a request.
    pub fn of<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        cookie(headers, &self.cookie)
    }
}
