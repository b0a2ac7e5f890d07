//! Expands nginx variables and capture groups in the addresses that annotations give.

use crate::spelling;
use crate::table::plain;
use crate::{Path, PathRewrite, Policy, TARGET_BYTES_MAX};
use http::{Method, StatusCode, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::borrow::Cow;
use std::net::Ipv4Addr;

/// All bytes but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const RESERVED_IN_PATH: &AsciiSet = &RESERVED.remove(b'/');

/// The properties of a request that templates can refer to.
#[derive(Clone, Copy, Debug)]
pub struct Variables<'a> {
    /// `http` or `https`.
    pub scheme: &'a str,
    /// The host without its port.
    pub host: &'a str,
    /// The port in the `Host` header.
    pub port: Option<u16>,
    /// The request target as it was sent.
    pub uri: &'a Uri,
    /// The request method.
    pub method: &'a Method,
    /// The client's address.
    pub client: std::net::IpAddr,
}

impl<'a> Variables<'a> {
    fn get(&self, name: &str) -> Option<Cow<'a, str>> {
        let target = self.uri.path_and_query().map_or("/", |target| target.as_str());
        let host = || self.host.trim_end_matches('.').to_ascii_lowercase();
        Some(match name {
            "scheme" | "pass_access_scheme" => self.scheme.into(),
            "host" => host().into(),
            "http_host" | "best_http_host" => self.port.map_or_else(host, |port| format!("{}:{port}", host())).into(),
            "request_uri" => target.into(),
            "escaped_request_uri" => utf8_percent_encode(target, RESERVED).into(),
            "uri" => utf8_percent_encode(&plain(self.uri.path()), RESERVED_IN_PATH).to_string().into(),
            "args" | "query_string" => self.uri.query().unwrap_or("").into(),
            "is_args" => self.uri.query().map_or("", |_| "?").into(),
            "request_method" => self.method.as_str().into(),
            "remote_addr" => self.client.to_canonical().to_string().into(),
            _ => return None,
        })
    }

    /// Expands a template, or enough of it to exceed [`TARGET_BYTES_MAX`]. `rule` provides the capture groups.
    pub fn expand(&self, template: &str, rule: &Path) -> String {
        expand(template, (rule, self.uri.path()), |name| self.get(name))
    }
}

impl Policy {
    /// Returns the redirect that an annotation asks for. A `rewrite-target` with a scheme is one.
    pub fn annotated_redirect(&self, rule: &Path, request: &Variables<'_>) -> Option<(StatusCode, String)> {
        match (&self.redirect, &self.path) {
            (Some(redirect), _) => Some((redirect.status, request.expand(redirect.location.as_ref()?, rule))),
            (None, PathRewrite::Template(target)) if is_absolute(target) => {
                Some((StatusCode::FOUND, self.path.with_query(request.expand(target, rule), request.uri.query())))
            }
            _ => None,
        }
    }
}

impl PathRewrite {
    /// Appends the request's query to a rewritten path. As in nginx, it follows the template's own query, and a template
    /// that ends with `?` drops it.
    pub fn with_query(&self, mut path: String, query: Option<&str>) -> String {
        if matches!(self, Self::Template(template) if template.ends_with('?')) {
            path.pop();
        } else if let Some(query) = query {
            path.push(if path.contains('?') { '&' } else { '?' });
            path.push_str(query);
        }
        path
    }
}

/// Whether a `rewrite-target` is a redirect.
pub(crate) fn is_absolute(target: &str) -> bool {
    ["http://", "https://", "$scheme"].iter().any(|start| target.starts_with(start))
}

/// Finds a variable that [`Variables`] does not have.
pub(crate) fn unknown_variable(template: &str) -> Option<&str> {
    let uri = Uri::default();
    let client = Ipv4Addr::UNSPECIFIED.into();
    let any = Variables { scheme: "", host: "", port: None, uri: &uri, method: &Method::GET, client };
    let mut names = template.split('$').skip(1).map(|after| split_name(after).0);
    names.find(|name| !name.is_empty() && name.parse::<usize>().is_err() && any.get(name).is_none())
}

/// Expands the groups that a rule captures from a path, and the variables that `value` knows. Others stay as written.
pub(crate) fn expand<'a>(
    template: &str,
    (rule, path): (&Path, &str),
    value: impl Fn(&str) -> Option<Cow<'a, str>>,
) -> String {
    let mut out = String::with_capacity(template.len() + path.len());
    let mut rest = template;
    let mut groups = None;
    while let Some((before, after)) = rest.split_once('$').filter(|_| out.len() <= TARGET_BYTES_MAX) {
        out.push_str(before);
        let (name, behind) = split_name(after);
        rest = behind;
        if let Ok(group) = name.parse::<usize>() {
            let groups: &Vec<Cow<'_, str>> = groups.get_or_insert_with(|| spelling::groups(rule, path));
            out.push_str(groups.get(group).map_or("", |group| group));
        } else if let Some(value) = value(name) {
            out.push_str(&value);
        } else {
            out.push('$');
            rest = after;
        }
    }
    out + rest
}

/// Splits the text after a `$` into a name or number, which may be in braces, and the rest.
fn split_name(text: &str) -> (&str, &str) {
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    if let Some(braced) = text.strip_prefix('{') {
        let (name, rest) = braced.split_at(braced.find(|c| !is_name(c)).unwrap_or(braced.len()));
        return rest.strip_prefix('}').map_or(("", text), |rest| (name, rest));
    }
    let is_number = text.starts_with(|c: char| c.is_ascii_digit());
    text.split_at(text.find(|c: char| if is_number { !c.is_ascii_digit() } else { !is_name(c) }).unwrap_or(text.len()))
}
