//! Per-route policy: request and response modifications, and access control.

use crate::{ClientCheck, ExternalAuth, Limits, ObjectName, Path, spelling, template};
use dhow_net_types::{Cidr, RetryRule};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use std::net::IpAddr;
use std::sync::Arc;

/// Everything that a rule says besides where requests go.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    /// Whether requests in plain text are sent to https.
    pub https: Https,
    /// The clients that may come; all if empty.
    pub allow: Vec<Cidr>,
    /// The clients that may not.
    pub deny: Vec<Cidr>,
    /// Who has to say a password.
    pub auth: Option<BasicAuth>,
    /// The server that decides about each request.
    pub external_auth: Option<Arc<ExternalAuth>>,
    /// Whether one of `allow`, `auth` and `external_auth` is enough.
    pub satisfies_any: bool,
    /// The limits for each client.
    pub limits: Option<Arc<Limits>>,
    /// Whether its requests stay out of the access log.
    pub skips_access_log: bool,
    /// For scripts of other sites.
    pub cors: Option<Cors>,
    /// The longest body of a request.
    pub body_max: Option<u64>,
    /// How long a backend may take to accept a connection.
    pub connect_ms: Option<u64>,
    /// How long it may be silent.
    pub read_ms: Option<u64>,
    /// How long the whole exchange may take.
    pub total_ms: Option<u64>,
    /// Which requests are sent again; if it says nothing, the service does.
    pub retry: Option<RetryRule>,
    /// The host that the backend is told.
    pub host: Option<HeaderValue>,
    /// The path that it is asked for.
    pub path: PathRewrite,
    /// Changes of the request's headers.
    pub request: HeaderEdits,
    /// Changes of the response's headers.
    pub response: HeaderEdits,
    /// An answer instead of a backend's.
    pub redirect: Option<Redirect>,
    /// The text that an ACME authority is to find here, whatever else the policy says.
    pub challenge: Option<String>,
    /// The verification that the client's connection must have passed.
    pub client_check: Option<Arc<ClientCheck>>,
    /// Whether the node terminates the TLS of a connection that it passes on.
    pub terminates_tls: bool,
    /// The reason that no request is served.
    pub refusal: Option<Refusal>,
}

/// The reason that a rule serves no request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// It has a guard that cannot be enforced.
    Closed,
    /// It stands in for the real rule, which would take too much pattern matching to find.
    TooCostly,
}

/// Whether requests in plain text are sent to https.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Https {
    /// They are served.
    #[default]
    Optional,
    /// They are sent there.
    Required,
}

/// Passwords.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BasicAuth {
    /// The Secret that has them: a file of `htpasswd` in its key `auth`, or a user for each key.
    pub secret: ObjectName,
    /// Whether each key of the Secret is a user.
    pub is_map: bool,
    /// What browsers show.
    pub realm: String,
}

/// What scripts of other sites may do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cors {
    /// The sites; `*` is any of them, `https://*.example.com` any below that name.
    pub origins: Vec<String>,
    /// The methods.
    pub methods: String,
    /// The headers that they may send.
    pub headers: String,
    /// The headers that they may read.
    pub expose: String,
    /// Whether cookies are sent along.
    pub credentials: bool,
    /// How many seconds a browser remembers all that.
    pub max_age: u64,
    /// The meaning of a star in the origins.
    pub dialect: CorsDialect,
}

/// The meaning of a star in the allowed origins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CorsDialect {
    /// `*` is answered with `*`, for which browsers withhold responses to requests with cookies. Within a name, a star
    /// stands for one label.
    #[default]
    Nginx,
    /// With credentials, which are off by default, `*` is answered with the request's origin. A star can stand for
    /// several labels.
    GatewayApi,
}

impl Cors {
    /// What a response allows a site; `None` if nothing.
    pub fn allowed_origin(&self, origin: &str) -> Option<HeaderValue> {
        let covers = |own: &String| match own.split_once('*') {
            Some(("", "")) => true,
            Some((start, end)) => {
                let is_label = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
                let star = origin.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
                star.is_some_and(|star| !star.is_empty() && (self.dialect == CorsDialect::GatewayApi || is_label(star)))
            }
            None => own == origin,
        };
        let found = self.origins.iter().find(|own| covers(own))?;
        let names_any = self.credentials && self.dialect == CorsDialect::GatewayApi;
        let shown = if found == "*" && !names_any { "*" } else { origin };
        HeaderValue::from_bytes(shown.as_bytes()).ok()
    }
}

/// Changes of headers: first those that go, then those that are set, then those that come on top.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeaderEdits {
    /// Taken away.
    pub remove: Vec<HeaderName>,
    /// With this value alone.
    pub set: Vec<(HeaderName, HeaderValue)>,
    /// With this value too.
    pub add: Vec<(HeaderName, HeaderValue)>,
}

impl HeaderEdits {
    /// Makes the changes.
    pub fn apply(&self, headers: &mut HeaderMap) {
        for name in &self.remove {
            headers.remove(name);
        }
        for (name, value) in &self.set {
            headers.insert(name, value.clone());
        }
        for (name, value) in &self.add {
            headers.append(name, value.clone());
        }
    }
}

/// Another path for a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PathRewrite {
    /// The same.
    #[default]
    Keep,
    /// This one.
    Full(String),
    /// This instead of the prefix that the rule asks for.
    Prefix(String),
    /// This, with what the groups of the rule's pattern found for `$1` and so on.
    Template(String),
}

impl PathRewrite {
    /// The new path; `None` if it stays as it is.
    pub fn apply(&self, rule: &Path, path: &str) -> Option<String> {
        match self {
            Self::Keep => None,
            Self::Full(full) => Some(full.clone()),
            Self::Template(template) => {
                let new = template::expand(template, (rule, path), |_| None);
                Some(if new.starts_with('/') { new } else { format!("/{new}") })
            }
            Self::Prefix(new) => {
                let rest = spelling::behind(rule, path);
                let rest = rest.trim_start_matches('/');
                let new = new.trim_end_matches('/');
                // The slash between them is the path's own, unless nothing would be left.
                let slash = if rest.is_empty() && !new.is_empty() && !path.ends_with('/') { "" } else { "/" };
                Some(format!("{new}{slash}{rest}"))
            }
        }
    }
}

/// The address that a client is sent to. What is not said is as in the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    /// `http` or `https`.
    pub scheme: Option<String>,
    /// The host.
    pub host: Option<String>,
    /// The port.
    pub port: Option<u16>,
    /// The path.
    pub path: PathRewrite,
    /// A whole address instead of all that.
    pub location: Option<String>,
    /// The status of the answer.
    pub status: StatusCode,
}

impl Policy {
    pub(crate) fn refusing(refusal: Refusal) -> Self {
        Self { refusal: Some(refusal), ..Self::default() }
    }

    /// Whether it keeps some clients out.
    pub(crate) fn is_guarded(&self) -> bool {
        self.refusal.is_some()
            || self.client_check.is_some()
            || self.has_login()
            || !self.allow.is_empty()
            || !self.deny.is_empty()
    }

    fn has_login(&self) -> bool {
        self.auth.is_some() || self.external_auth.is_some()
    }

    /// Whether a client has to authenticate. With `satisfy: any`, one from the allowed ranges does not.
    pub fn needs_login(&self, client: IpAddr) -> bool {
        let is_listed = || self.allow.iter().any(|range| range.contains(client.to_canonical()));
        self.has_login() && !(self.satisfies_any && is_listed())
    }

    /// Whether a client may come.
    pub fn allows_client(&self, client: IpAddr) -> bool {
        let client = client.to_canonical();
        let within = |ranges: &[Cidr]| ranges.iter().any(|range| range.contains(client));
        (self.allow.is_empty() || within(&self.allow) || (self.satisfies_any && self.has_login()))
            && !within(&self.deny)
    }
}
