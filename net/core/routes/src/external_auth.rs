//! The annotations of external authentication: a server decides about each request.

use crate::Host;
use crate::annotations::truth;
use crate::template::unknown_variable;
use http::uri::Authority;
use http::{HeaderName, Method};
use std::sync::Arc;

/// Names in `auth-response-headers`. Each is looked up for every request, and more close the Ingress.
const RESPONSE_HEADERS_MAX: usize = 64;
/// The headers that frame or route a request or detect loops, which a server's answer must not replace.
const FRAMING: [&str; 7] = ["host", "content-length", "transfer-encoding", "connection", "upgrade", "te", "cdn-loop"];

/// The settings of `auth-url` and its related annotations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExternalAuth {
    /// The server's name or address. It is empty until [`ExternalAuth::for_host`] has replaced `$host`.
    pub host: Arc<str>,
    /// The server's port.
    pub port: u16,
    /// Whether the URL's scheme is `https`.
    pub is_tls: bool,
    /// The template of the path and query.
    pub target: String,
    /// The method of the check.
    pub method: Method,
    /// The template of the address to which status 401 redirects.
    pub signin: Option<String>,
    /// The template of `X-Auth-Request-Redirect`.
    pub request_redirect: Option<String>,
    /// The headers that the backend gets from the server, and never from the client.
    pub response_headers: Vec<HeaderName>,
    /// Whether the server's cookies are also set on error responses.
    pub always_sets_cookies: bool,
}

/// The annotations that have been read so far.
#[derive(Default)]
pub(crate) struct AuthParts {
    auth: ExternalAuth,
    has_url: bool,
    expects_global: bool,
    redirect_param: Option<String>,
    /// Whether the last one has an invalid value that must not be ignored.
    pub(crate) is_invalid: bool,
}

impl AuthParts {
    /// Reads an annotation. Returns whether its value is valid, or `None` for other annotations.
    pub(crate) fn take(&mut self, name: &str, value: &str) -> Option<bool> {
        let auth = &mut self.auth;
        let is_url = value.bytes().all(|byte| byte.is_ascii_graphic()) && unknown_variable(value).is_none();
        let given = (!value.is_empty()).then(|| value.to_owned());
        let is_valid = match name {
            "auth-url" => {
                self.has_url = !value.is_empty();
                !self.has_url || (is_url && auth.read_url(value).is_some())
            }
            "auth-signin" => {
                auth.signin = given;
                is_url
            }
            "auth-request-redirect" => {
                auth.request_redirect = given;
                is_url
            }
            "auth-signin-redirect-param" => {
                self.redirect_param = given;
                value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
            }
            "auth-method" if value.is_empty() => true,
            "auth-method" => {
                auth.method = value.parse().unwrap_or_default();
                ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE"].contains(&value)
            }
            "auth-response-headers" => {
                let names = value.split(',').map(str::trim).filter(|name| !name.is_empty());
                let valid = names
                    .clone()
                    .filter_map(|name| name.parse().ok())
                    .filter(|name: &HeaderName| !FRAMING.contains(&name.as_str()));
                auth.response_headers = valid.take(RESPONSE_HEADERS_MAX).collect();
                auth.response_headers.len() == names.count()
            }
            "enable-global-auth" => return truth(value, &mut self.expects_global),
            "auth-always-set-cookie" => return truth(value, &mut auth.always_sets_cookies),
            _ => return None,
        };
        self.is_invalid = !is_valid;
        Some(is_valid)
    }

    /// Whether the annotations expect a server that none of them names, as with ingress-nginx's `global-auth-url`.
    pub(crate) fn lacks_url(&self) -> bool {
        !self.has_url && (self.expects_global || self.auth.signin.is_some() || !self.auth.response_headers.is_empty())
    }

    /// Returns the settings, if there is an `auth-url`.
    pub(crate) fn finish(self) -> Option<Arc<ExternalAuth>> {
        let Self { mut auth, redirect_param, .. } = self;
        if let Some(signin) = &mut auth.signin {
            let param = redirect_param.as_deref().unwrap_or("rd");
            let query = signin.split_once('?').map(|(_, query)| query);
            let mut pairs =
                query.into_iter().flat_map(|query| query.split('&')).filter_map(|pair| pair.split_once('='));
            if !pairs.any(|(name, value)| name == param && !value.is_empty()) {
                let separator = if query.is_some() { '&' } else { '?' };
                *signin = format!("{signin}{separator}{param}=$scheme://$http_host$escaped_request_uri");
            }
        }
        (auth.port != 0).then(|| Arc::new(auth))
    }
}

impl ExternalAuth {
    fn read_url(&mut self, url: &str) -> Option<()> {
        let (scheme, rest) = url.split_once("://").filter(|(scheme, _)| matches!(*scheme, "http" | "https"))?;
        let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)?),
            None => (authority, if scheme == "https" { 443 } else { 80 }),
        };
        self.host = match host {
            "$host" | "$http_host" | "$best_http_host" => "".into(),
            _ if host.contains(['$', '@']) || host.parse::<Authority>().ok()?.host() != host => return None,
            _ => host.to_ascii_lowercase().into(),
        };
        (self.port, self.is_tls) = (port, scheme == "https");
        self.target = if target.starts_with('/') { target.to_owned() } else { format!("/{target}") };
        Some(())
    }

    /// Replaces `$host` with the host of a rule. Returns `None` for a rule that matches several hosts, because the client
    /// would choose the server that admits it.
    pub(crate) fn for_host(self: &Arc<Self>, host: &Host) -> Option<Arc<Self>> {
        match host {
            _ if !self.host.is_empty() => Some(self.clone()),
            Host::Exact(name) => Some(Arc::new(Self { host: (**name).into(), ..(**self).clone() })),
            Host::Suffix(_) | Host::Any => None,
        }
    }
}
