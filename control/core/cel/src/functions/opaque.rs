//! Opaque values, which only library functions can inspect.

use super::authorizer::{Authorizer, AuthorizerCheck, Decision};
use super::network::{Cidr, Url};
use super::versions::Format;
use dhow_api::quantity::Quantity;
use semver::Version;
use std::fmt;
use std::net::IpAddr;

/// A value of a library's own type.
#[derive(Debug)]
pub enum Opaque<'a> {
    #[allow(missing_docs)]
    Url(Url),
    #[allow(missing_docs)]
    Ip(IpAddr),
    #[allow(missing_docs)]
    Cidr(Cidr),
    #[allow(missing_docs)]
    Quantity(Quantity),
    #[allow(missing_docs)]
    Semver(Version),
    #[allow(missing_docs)]
    Format(&'static Format),
    /// A question to the authorizer, as far as it has been asked.
    AuthorizerCheck(AuthorizerCheck<'a>),
    /// Its answer.
    Decision(Decision),
}

impl<'a> Opaque<'a> {
    pub(crate) fn authorizer(by: &'a dyn Authorizer) -> Opaque<'a> {
        Opaque::AuthorizerCheck(AuthorizerCheck::nothing(by))
    }

    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Opaque::Url(_) => "kubernetes.URL",
            Opaque::Ip(_) => "net.IP",
            Opaque::Cidr(_) => "net.CIDR",
            Opaque::Quantity(_) => "kubernetes.Quantity",
            Opaque::Semver(_) => "kubernetes.Semver",
            Opaque::Format(_) => "kubernetes.NamedFormat",
            Opaque::AuthorizerCheck(asked) => asked.type_name(),
            Opaque::Decision(_) => "kubernetes.authorization.Decision",
        }
    }

    /// Whether `string()` takes it.
    pub(crate) fn has_text(&self) -> bool {
        matches!(self, Opaque::Ip(_) | Opaque::Cidr(_))
    }

    /// How large Kubernetes takes it for when it counts costs.
    pub(crate) fn size(&self) -> Option<usize> {
        let of = |ip: &IpAddr| if ip.is_ipv4() { 4 } else { 16 };
        match self {
            Opaque::Ip(ip) => Some(of(ip)),
            Opaque::Cidr(cidr) => Some(of(&cidr.address)),
            _ => None,
        }
    }
}

impl PartialEq for Opaque<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Opaque::Url(left), Opaque::Url(right)) => left == right,
            (Opaque::Ip(left), Opaque::Ip(right)) => left == right,
            (Opaque::Cidr(left), Opaque::Cidr(right)) => left == right,
            (Opaque::Quantity(left), Opaque::Quantity(right)) => left == right,
            (Opaque::Semver(left), Opaque::Semver(right)) => left.cmp_precedence(right).is_eq(),
            (Opaque::Format(left), Opaque::Format(right)) => left.name == right.name,
            _ => false,
        }
    }
}

impl fmt::Display for Opaque<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Opaque::Url(url) => write!(f, "{url}"),
            Opaque::Ip(ip) => write!(f, "{ip}"),
            Opaque::Cidr(cidr) => write!(f, "{cidr}"),
            Opaque::Quantity(quantity) => write!(f, "{quantity}"),
            Opaque::Semver(version) => write!(f, "{version}"),
            _ => f.write_str(self.type_name()),
        }
    }
}
