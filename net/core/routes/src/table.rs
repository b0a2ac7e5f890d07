//! Finds the rule for a request.

use crate::owners::{CHALLENGES, HostOwner, User};
use crate::pattern::Work;
use crate::rule::Attachment;
use crate::{
    ClientCheck, Conditions, Frontend, Host, HostSet, MeshCall, MeshScope, ObjectName, Owners, Path, Policy, Refusal,
    Rule, Target, Upstream,
};
use dhow_types::ColdSort as _;
use http::{HeaderMap, Method, StatusCode};
use percent_encoding::percent_decode_str;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

/// The result of a lookup that was abandoned.
static TOO_COSTLY: LazyLock<Arc<Rule>> = LazyLock::new(|| {
    let policy = Policy::refusing(Refusal::TooCostly);
    Arc::new(Rule::new(ObjectName::new("", ""), Path::prefix("/"), policy, StatusCode::URI_TOO_LONG))
});

/// All routes of a cluster. Immutable: a change of an object makes a new one.
#[derive(Debug, Default)]
pub struct Table {
    /// By the port that clients are to use.
    pub listeners: BTreeMap<Frontend, Listener>,
    /// The routes whose parent is a Service.
    pub(crate) mesh: BTreeMap<MeshScope, Listener>,
    /// The services that rules refer to by their places here.
    pub upstreams: Vec<Upstream>,
}

impl Table {
    /// Whether any route has a Service as its parent.
    pub fn has_mesh(&self) -> bool {
        !self.mesh.is_empty()
    }

    /// The scopes with routes for a Pod's call, the narrowest first. Routes of the Pod's own namespace replace the others.
    pub fn mesh_scopes(&self, call: &MeshCall<'_>) -> Vec<MeshScope> {
        let of = |consumer| call.scopes(consumer).filter(|scope| self.mesh.contains_key(scope)).collect::<Vec<_>>();
        Some(of(Some(call.namespace))).filter(|own| !own.is_empty()).unwrap_or_else(|| of(None))
    }

    /// The rule for a request within the first of these scopes that has one.
    pub fn find_in(&self, scopes: &[MeshScope], target: &Target<'_>) -> Option<&Arc<Rule>> {
        scopes.iter().find_map(|scope| self.mesh.get(scope)?.find(target))
    }
}

/// The routes behind one port.
#[derive(Debug, Default)]
pub struct Listener {
    /// The certificates of its hosts, if it speaks TLS, the oldest first.
    pub(crate) certificates: Vec<HostCertificate>,
    /// The hosts of the Gateway listeners that use TLS.
    pub(crate) tls_hosts: HostSet,
    pub(crate) owners: Arc<Owners>,
    /// Whether it speaks TLS.
    pub is_tls: bool,
    /// Whether it passes on all that comes, whatever that is.
    pub is_raw: bool,
    /// Whether it serves no HTTPS: a client for whose host there is no route is turned away.
    pub is_passthrough: bool,
    streams: Option<Box<Listener>>,
    exact: BTreeMap<Box<str>, Paths>,
    /// By what follows the star: `.example.com`.
    suffixes: BTreeMap<Box<str>, Paths>,
    any: Paths,
}

/// A certificate that an Ingress or a Gateway provides.
#[derive(Debug)]
pub(crate) struct HostCertificate {
    pub(crate) host: Host,
    /// Whether a wildcard stands for one label, as in Ingresses.
    pub(crate) one_label: bool,
    /// `None` for a host that only verifies its clients.
    pub(crate) secret: Option<ObjectName>,
    pub(crate) client_check: Option<Arc<ClientCheck>>,
    pub(crate) by: ObjectName,
}

/// One search for a rule.
struct Lookup<'a> {
    target: &'a Target<'a>,
    /// The host without its port, in lower case.
    host: &'a str,
    /// The path in its plain form.
    path: &'a str,
    /// If set, only rules that this owner permits apply.
    owner: Option<&'a HostOwner>,
    work: Work,
}

/// The rules of one host.
#[derive(Debug, Default)]
struct Paths {
    exact: BTreeMap<Box<str>, Vec<Entry>>,
    /// Without a slash at the end; the root is empty.
    prefixes: BTreeMap<Box<str>, Vec<Entry>>,
    /// The longest first.
    patterns: Vec<Entry>,
}

#[derive(Clone, Debug)]
struct Entry {
    one_label: bool,
    gateway: Option<Arc<Attachment>>,
    rule: Arc<Rule>,
}

impl Listener {
    /// The rule for a whole connection to a host, which is passed on as it is.
    pub fn find_stream(&self, host: &str) -> Option<&Arc<Rule>> {
        let method = Method::GET;
        let headers = HeaderMap::new();
        let target = Target { host, path: "/", query: None, method: &method, headers: &headers };
        let host = bare(host);
        // On a port that also terminates TLS, passthrough would replace the certificate and all routes of the host.
        let owner = self.owners.of(&host).filter(|owner| owner.is_strict || !self.is_passthrough);
        self.streams
            .as_ref()?
            .search(&host, &Lookup { target: &target, host: &host, path: "/", owner, work: Work::default() })
    }

    /// The Secrets with a certificate for a server name in lower case, the best first: the owner's before others, then
    /// that of the closest host, then the oldest. Among the others, a wildcard comes before the host itself: the owner may
    /// rely on it, and a namespace that adds a path must not replace it.
    pub fn certificates(&self, name: &str) -> Vec<&ObjectName> {
        self.tls_entries(name).into_iter().filter_map(|one| one.secret.as_ref()).collect()
    }

    /// The verification of the clients that ask for a server name in lower case. Only the host's owner can require one.
    pub fn client_check(&self, name: &str) -> Option<&Arc<ClientCheck>> {
        if self.certificates.iter().all(|one| one.client_check.is_none()) {
            return None;
        }
        let owner = self.owners.of(name.trim_end_matches('.'));
        let entries = self.tls_entries(name);
        let best = entries.first().filter(|best| owner.is_none_or(|owner| owner.permits(User::of(&best.by))))?;
        let mut equals = entries.iter().filter(|one| one.host == best.host && one.by.namespace == best.by.namespace);
        equals.find_map(|one| one.client_check.as_ref())
    }

    /// Whether a request's host belongs to another Gateway listener than the server name of its connection.
    pub fn is_misdirected(&self, server_name: &str, host: &str) -> bool {
        let host = bare(host);
        host != server_name
            && self.tls_hosts.closest(&host).is_some_and(|own| self.tls_hosts.closest(server_name) != Some(own))
    }

    fn tls_entries(&self, name: &str) -> Vec<&HostCertificate> {
        let name = name.trim_end_matches('.');
        let owner = self.owners.of(name);
        let is_foreign = |one: &HostCertificate| owner.is_some_and(|owner| !owner.permits(User::of(&one.by)));
        let fitting = self.certificates.iter().filter(|one| match &one.host {
            Host::Suffix(suffix) if one.one_label => {
                name.strip_suffix(&**suffix).is_some_and(|first| !first.contains('.'))
            }
            host => host.covers(name),
        });
        let is_strict = owner.is_some_and(|owner| owner.is_strict);
        let mut fitting: Vec<_> = fitting.filter(|one| !(is_strict && is_foreign(one))).collect();
        // `Exact` sorts before `Suffix`, and that before `Any`.
        fitting.cold_sort_by_key(|one| {
            let is_foreign = is_foreign(one);
            (is_foreign, is_foreign && !matches!(one.host, Host::Suffix(_)), &one.host)
        });
        fitting
    }

    /// Whether some connections are passed on as they are.
    pub fn has_streams(&self) -> bool {
        self.streams.is_some()
    }

    pub(crate) fn streams(&mut self) -> &mut Listener {
        self.streams.get_or_insert_default()
    }

    /// The rule that applies to a request: that of the closest host, there that of the closest path, there the one with the most
    /// conditions, and of equal ones the oldest.
    pub fn find(&self, target: &Target<'_>) -> Option<&Arc<Rule>> {
        let host = bare(target.host);
        let path = plain(target.path);
        let is_challenge = path.starts_with(CHALLENGES);
        let owner = if is_challenge || self.owners.has_strict { self.owners.of(&host) } else { None };
        let owner = owner.filter(|owner| owner.is_strict || is_challenge);
        let lookup = Lookup { target, host: &host, path: &path, owner, work: Work::default() };
        let found = self.search(&host, &lookup);
        if lookup.work.is_exceeded() { Some(&TOO_COSTLY) } else { found }
    }

    fn search(&self, host: &str, lookup: &Lookup<'_>) -> Option<&Arc<Rule>> {
        if let Some(found) = self.exact.get(host).and_then(|paths| paths.find(lookup, true)) {
            return Some(found);
        }
        if !self.suffixes.is_empty() {
            let mut one_label = true;
            for (at, _) in host.match_indices('.') {
                let paths = if at == 0 { None } else { self.suffixes.get(&host[at..]) };
                if let Some(found) = paths.and_then(|paths| paths.find(lookup, one_label)) {
                    return Some(found);
                }
                one_label = false;
            }
        }
        self.any.find(lookup, true)
    }

    pub(crate) fn insert(&mut self, host: &Host, one_label: bool, gateway: Option<Arc<Attachment>>, rule: Arc<Rule>) {
        let paths = match host {
            Host::Exact(name) => self.exact.entry(name.clone()).or_default(),
            Host::Suffix(suffix) => self.suffixes.entry(suffix.clone()).or_default(),
            Host::Any => &mut self.any,
        };
        let entry = Entry { one_label, gateway, rule };
        match &entry.rule.path {
            Path::Exact(text) => insert(paths.exact.entry(plain(text).into()).or_default(), entry),
            Path::Prefix(text) => {
                insert(paths.prefixes.entry(plain(text).trim_end_matches('/').into()).or_default(), entry)
            }
            Path::Pattern { text, .. } => {
                let weight = |entry: &Entry| (entry.rule.path.text().len(), rank(&entry.rule.conditions));
                let own = (text.len(), rank(&entry.rule.conditions));
                let at = paths.patterns.partition_point(|other| weight(other) >= own);
                paths.patterns.insert(at, entry);
            }
        }
    }
}

/// Rules come in the order of their age: a later one goes behind its equals.
fn insert(entries: &mut Vec<Entry>, entry: Entry) {
    let own = rank(&entry.rule.conditions);
    let at = entries.partition_point(|other| rank(&other.rule.conditions) >= own);
    entries.insert(at, entry);
}

fn rank(conditions: &Conditions) -> (bool, usize, usize) {
    (conditions.method.is_some(), conditions.headers.len(), conditions.query.len())
}

impl Paths {
    fn find(&self, lookup: &Lookup<'_>, is_one_label: bool) -> Option<&Arc<Rule>> {
        let Lookup { target, host, path, owner, ref work } = *lookup;
        let is_permitted = |entry: &Entry| {
            let via = entry.gateway.as_deref();
            let user = User { namespace: &entry.rule.origin.namespace, gateway: via.map(|via| &*via.namespace) };
            (is_one_label || !entry.one_label)
                && owner.is_none_or(|owner| owner.permits(user))
                && via.is_none_or(|via| via.is_closest(host))
        };
        let applies = |entry: &&Entry| is_permitted(entry) && entry.rule.conditions.hold(target, work);
        let of = |entries: &'_ Vec<Entry>| entries.iter().position(|entry| applies(&entry));
        if let Some(entries) = self.exact.get(path)
            && let Some(at) = of(entries)
        {
            return Some(&entries[at].rule);
        }
        let pattern = self.patterns.iter().find(|entry| {
            // Patterns that are not permitted must not use up the request's work.
            is_permitted(entry)
                && matches!(&entry.rule.path, Path::Pattern { pattern, .. } if pattern.is_match(path, work))
                && entry.rule.conditions.hold(target, work)
        });
        let mut end = path.trim_end_matches('/').len();
        loop {
            let pattern = pattern.filter(|pattern| pattern.rule.path.text().len() >= end);
            // The pattern that widens a guarded prefix of an Ingress comes after that prefix, which has the canaries.
            let widens = |pattern: &Entry| {
                pattern.gateway.is_none() && pattern.rule.path.text().trim_end_matches('/') == &path[..end]
            };
            if pattern.is_none_or(widens)
                && let Some(entries) = self.prefixes.get(&path[..end])
                && let Some(at) = of(entries)
            {
                return Some(&entries[at].rule);
            }
            if let Some(pattern) = pattern {
                return Some(&pattern.rule);
            }
            end = path[..end].rfind('/')?;
        }
    }
}

/// A host without its port, in lower case.
fn bare(host: &str) -> Cow<'_, str> {
    let end = match host.rfind(':') {
        Some(colon) if !host[colon..].contains(']') => colon,
        _ => host.len(),
    };
    let host = host[..end].trim_end_matches('.');
    if host.bytes().any(|byte| byte.is_ascii_uppercase()) { host.to_ascii_lowercase().into() } else { host.into() }
}

/// A path as programs understand it, so that no other spelling leads around a rule.
pub(crate) fn plain(path: &str) -> Cow<'_, str> {
    if !path.contains('%') && !path.contains("//") && !path.contains("/.") {
        return path.into();
    }
    let decoded = percent_decode_str(path).decode_utf8_lossy();
    let mut parts: Vec<&str> = Vec::new();
    for part in decoded.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    let is_open = ["/", "/.", "/.."].iter().any(|end| decoded.ends_with(end));
    let end = if is_open && !parts.is_empty() { "/" } else { "" };
    format!("/{}{end}", parts.join("/")).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_spellings_of_a_path_are_the_same_path() {
        for (path, expected) in [
            ("/a/b", "/a/b"),
            ("/a/%62", "/a/b"),
            ("//a//b/", "/a/b/"),
            ("/a/./b/../c", "/a/c"),
            ("/a/%2e%2e/b", "/b"),
            ("/..", "/"),
            ("/a/.", "/a/"),
            ("/.well-known/x", "/.well-known/x"),
        ] {
            assert_eq!(plain(path), expected, "{path}");
        }
    }

    #[test]
    fn a_host_is_compared_without_port_and_case() {
        for (host, expected) in [("A.b:80", "a.b"), ("a.b.", "a.b"), ("[::1]:80", "[::1]"), ("[::1]", "[::1]")] {
            assert_eq!(bare(host), expected, "{host}");
        }
    }
}
