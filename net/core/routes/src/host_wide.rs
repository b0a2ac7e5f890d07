//! The settings of an Ingress that ingress-nginx applies to a whole host: TLS, aliases, `app-root` and the `www` redirect.

use crate::annotations::truth;
use crate::objects::{HTTP, HTTPS};
use crate::owners::{CHALLENGES, Usage, User};
use crate::{Budgets, Builder, Cost, Draft, Host, Https, Ingress, Owners, PathRewrite, Policy, Redirect};
use http::StatusCode;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// Names in `server-alias`. Further ones are ignored with a warning.
const ALIASES_MAX: usize = 64;

/// The host-wide settings of one Ingress.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostSettings {
    app_root: Option<String>,
    redirects_www: bool,
    pub(crate) aliases: Vec<Host>,
    /// The hosts of its rules that `spec.tls` covers.
    pub(crate) secured: BTreeSet<Host>,
    /// Whether `ssl-redirect` is on.
    pub(crate) redirects_to_https: bool,
}

impl HostSettings {
    /// Reads an annotation. Returns whether its value is valid, or `None` for other annotations.
    pub(crate) fn take(&mut self, name: &str, value: &str) -> Option<bool> {
        match name {
            "app-root" => {
                let is_path = value.starts_with('/') && value.bytes().all(|byte| byte.is_ascii_graphic());
                self.app_root = (is_path && value != "/").then(|| value.to_owned());
                Some(self.app_root.is_some())
            }
            "from-to-www-redirect" => truth(value, &mut self.redirects_www),
            "server-alias" => {
                let is_name = |name: &&str| {
                    let is_label = |label: &str| {
                        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
                    };
                    name.len() <= 253 && name.strip_prefix("*.").unwrap_or(name).split('.').all(is_label)
                };
                let names = value.split([',', ' ']).filter(|name| !name.is_empty());
                self.aliases = names.clone().filter(is_name).take(ALIASES_MAX).map(Host::parse).collect();
                Some(self.aliases.len() == names.count())
            }
            _ => None,
        }
    }

    /// The number of redirects that it adds for each host.
    pub(crate) fn routes(&self) -> usize {
        usize::from(self.app_root.is_some()) + usize::from(self.redirects_www)
    }

    /// Returns the policy for the path `/`, if there is an `app-root`.
    pub(crate) fn root_redirect(&self) -> Option<Policy> {
        let location = format!("$scheme://$http_host{}", self.app_root.as_ref()?);
        Some(redirecting(Redirect { location: Some(location), ..redirect(StatusCode::FOUND) }))
    }

    /// Returns the other form of a host, with or without `www.`, and the policy that redirects from it.
    pub(crate) fn www_redirect(&self, host: &Host) -> Option<(Host, Policy)> {
        let Host::Exact(name) = host else { return None };
        self.redirects_www.then(|| {
            let other = name.strip_prefix("www.").map_or_else(|| format!("www.{name}"), str::to_owned);
            let redirect = Redirect { host: Some(name.to_string()), ..redirect(StatusCode::PERMANENT_REDIRECT) };
            (Host::Exact(other.into()), redirecting(redirect))
        })
    }
}

fn redirect(status: StatusCode) -> Redirect {
    Redirect { scheme: None, host: None, port: None, path: PathRewrite::Keep, location: None, status }
}

fn redirecting(redirect: Redirect) -> Policy {
    Policy { redirect: Some(redirect), ..Policy::default() }
}

/// The host-wide settings of all served Ingresses.
#[derive(Default)]
pub(crate) struct HostWide<'a> {
    /// The hosts with TLS, and the namespace that this holds for: all if it is `None`.
    secured: BTreeSet<(Option<&'a str>, &'a Host)>,
    /// By namespace and host.
    aliases: BTreeMap<(&'a str, &'a Host), Vec<&'a Host>>,
}

impl<'a> HostWide<'a> {
    /// Collects the settings. `served` has the oldest Ingress first.
    pub(crate) fn new(served: &[&'a Ingress], owners: &Owners) -> Self {
        let mut all = Self::default();
        for ingress in served {
            for host in ingress.host_settings.secured.iter().filter(|host| **host != Host::Any) {
                let is_owner = owners.check(host, User::of(&ingress.name), Usage::Certificate).is_ok();
                all.secured.insert(((!is_owner).then_some(&*ingress.name.namespace), host));
            }
        }
        if served.iter().any(|ingress| !ingress.host_settings.aliases.is_empty()) {
            all.find_aliases(served, owners);
        }
        all
    }

    /// An alias gets all routes that the namespace has for the host, so that it cannot lead around the guard of another
    /// Ingress. For the same reason it fits into the budget as a whole or not at all.
    fn find_aliases(&mut self, served: &[&'a Ingress], owners: &Owners) {
        let mut bytes: BTreeMap<(&str, &Host), usize> = BTreeMap::new();
        for ingress in served {
            for draft in &ingress.drafts {
                let sum = bytes.entry((&ingress.name.namespace, &draft.host)).or_default();
                *sum = sum.saturating_add(ingress.cost.bytes / ingress.drafts.len());
            }
        }
        // A namespace's own rules for a name come before its alias.
        let claims = |ingress: &&'a Ingress| {
            let ingress = *ingress;
            ingress.claims.iter().map(move |claim| (&*ingress.name.namespace, &claim.host))
        };
        let mut taken: BTreeSet<(&str, &Host)> = served.iter().flat_map(claims).collect();
        let mut budgets = Budgets::default();
        for ingress in served {
            let mut hosts = ingress.drafts.iter().filter(|draft| !draft.is_default).map(|draft| &draft.host);
            let Some(host) = hosts.find(|host| **host != Host::Any) else { continue };
            let key = (&*ingress.name.namespace, host);
            let cost = Cost { patterns: 0, bytes: bytes.get(&key).copied().unwrap_or(0) };
            for alias in &ingress.host_settings.aliases {
                let is_free = !taken.contains(&(key.0, alias))
                    && owners.check(alias, User::of(&ingress.name), Usage::Alias).is_ok();
                if is_free && budgets.charge(key.0, cost).is_ok() {
                    taken.insert((key.0, alias));
                    self.aliases.entry(key).or_default().push(alias);
                }
            }
        }
    }

    /// A host and its aliases.
    pub(crate) fn names<'b>(&'b self, namespace: &'b str, host: &'b Host) -> impl Iterator<Item = &'b Host> {
        std::iter::once(host).chain(self.aliases.get(&(namespace, host)).into_iter().flatten().copied())
    }

    /// Adds a route of an Ingress for its host and the host's aliases.
    pub(crate) fn add(&self, builder: &mut Builder, ingress: &Ingress, draft: &Draft) {
        let namespace = &*ingress.name.namespace;
        let mut own = Cow::Borrowed(draft);
        let is_secured = [None, Some(namespace)].iter().any(|scope| self.secured.contains(&(*scope, &draft.host)));
        // The solver of cert-manager is an Ingress without TLS, and is needed before there is a certificate.
        let redirects = ingress.host_settings.redirects_to_https && !draft.rule.path.text().starts_with(CHALLENGES);
        if is_secured && redirects && draft.rule.policy.https != Https::Required {
            own.to_mut().rule.policy.https = Https::Required;
        }
        builder.add(&[HTTP, HTTPS], &own);
        for alias in self.names(namespace, &draft.host).skip(1) {
            builder.add(&[HTTP, HTTPS], &Draft { host: alias.clone(), ..(*own).clone() });
        }
    }
}
