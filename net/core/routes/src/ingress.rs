//! Ingresses: their rules, certificates and classes.

use crate::annotations::{Annotations, PREFIX};
use crate::budget::ENTRY_BYTES;
use crate::global_guards::{GlobalGuard, Override};
use crate::guards::Closes;
use crate::host_wide::HostSettings;
use crate::owners::{CHALLENGES, Claimant, HOSTS_SINCE, Usage, User};
use crate::pattern::{PatternError, Patterns};
use crate::table::plain;
use crate::{
    Backend, Canary, Cost, Draft, Host, HostClaim, HostSet, Https, ObjectName, Owners, Path, PathRewrite, Policy,
    PortRef, Problem, Refusal, Rule, Upstream, challenge,
};
use crate::{ClientCheck, Source, UpstreamTls};
use dhow_api::{Tree, meta};
use dhow_net_types::ServiceId;
use dhow_types::{ColdSort as _, Time};
use http::StatusCode;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What an IngressClass says whose Ingresses are served here.
pub const CONTROLLER: &str = "dhow.dev/ingress";
/// Where a class was named before it had a field.
const OLD_CLASS: &str = "kubernetes.io/ingress.class";
/// The annotation that makes a class the one of Ingresses that name none.
const IS_DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";

/// The classes whose Ingresses are served here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IngressClasses {
    own: Vec<Class>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Class {
    name: String,
    is_default: bool,
    guards: Vec<GlobalGuard>,
}

impl IngressClasses {
    /// From all IngressClasses.
    pub fn read<'a>(classes: impl IntoIterator<Item = &'a Tree>) -> Self {
        let own = classes.into_iter().filter(|class| meta::text(class, "spec.controller") == CONTROLLER);
        let read = |class: &Tree| Class {
            name: meta::name(class).to_owned(),
            is_default: meta::annotation(class, IS_DEFAULT) == Some("true"),
            guards: GlobalGuard::recorded(class),
        };
        Self { own: own.map(read).collect() }
    }

    /// Whether an Ingress is served here.
    pub fn have(&self, ingress: &Ingress) -> bool {
        self.of(ingress).next().is_some()
    }

    /// Lists the guards of its class that close an Ingress.
    pub fn guards<'a>(&'a self, ingress: &'a Ingress) -> impl Iterator<Item = &'a GlobalGuard> {
        let is_overridden =
            |guard: &GlobalGuard| guard.overridden_by().is_some_and(|it| ingress.overrides.contains(&it));
        let all = self.of(ingress).flat_map(|class| &class.guards);
        all.filter(move |guard| !is_overridden(guard) && ingress.needs_guards())
    }

    fn of<'a>(&'a self, ingress: &'a Ingress) -> impl Iterator<Item = &'a Class> {
        self.own.iter().filter(|class| ingress.class.as_ref().map_or(class.is_default, |name| *name == class.name))
    }
}

/// The Secret with the key for some hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The hosts; all that the certificate names if empty.
    pub hosts: Vec<Host>,
    /// The Secret.
    pub secret: ObjectName,
}

/// A host and a path that an Ingress asks for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    /// The host.
    pub host: Host,
    /// The type and the text of the path.
    pub path: (&'static str, String),
}

impl Claim {
    pub(crate) fn of(draft: &Draft) -> Self {
        let path = &draft.rule.path;
        let text = if matches!(path, Path::Pattern { .. }) { path.text().into() } else { plain(path.text()) };
        Self { host: draft.host.clone(), path: (path.kind(), text.into_owned()) }
    }
}

/// An Ingress as the table needs it.
#[derive(Clone, Debug)]
pub struct Ingress {
    /// Which one.
    pub name: ObjectName,
    /// Its UID.
    pub uid: String,
    /// When it was made.
    pub created: Time,
    /// The class that it names.
    pub class: Option<String>,
    /// Its routes.
    pub drafts: Vec<Draft>,
    /// What it alone may have. Canaries have nothing.
    pub claims: BTreeSet<Claim>,
    /// The hosts of its rules and certificates.
    pub hosts: HostSet,
    /// The hosts that it can own: all but those that only a canary's rules name.
    pub host_claims: Vec<HostClaim>,
    /// The resources that it needs.
    pub cost: Cost,
    closes: Closes,
    overrides: Vec<Override>,
    /// The verification of clients, for all paths that its namespace has on its hosts.
    pub(crate) client_check: Option<Arc<ClientCheck>>,
    pub(crate) host_settings: HostSettings,
    /// The keys of the hosts that it has paths for, and of the wildcards directly above them.
    routed: BTreeSet<String>,
    pub(crate) claimant: Claimant,
    /// Its certificates.
    pub certificates: Vec<Certificate>,
    /// What of it cannot be done.
    pub problems: Vec<Problem>,
}

impl Ingress {
    /// From the tree of an Ingress.
    pub fn read(tree: &Tree) -> Self {
        let name = ObjectName::new(meta::namespace(tree), meta::name(tree));
        let created = meta::creation_timestamp(tree).unwrap_or_default();
        let field = meta::at(tree, "spec.ingressClassName").and_then(Tree::as_str);
        let class = field.or_else(|| meta::annotation(tree, OLD_CLASS)).map(str::to_owned);
        let mut problems = Vec::new();
        let mut annotations = Annotations::read(tree, &mut problems);
        let rules = meta::list(tree, "spec.rules");
        let tls = meta::list(tree, "spec.tls");
        let rule_hosts = || rules.iter().map(|rule| Host::parse(meta::text(rule, "host")));
        let tls_hosts: HostSet = tls.iter().flat_map(hosts_of).collect();
        let is_all_tls = tls.iter().any(|tls| meta::list(tls, "hosts").is_empty());
        let paths = 1 + rules.iter().map(|rule| meta::list(rule, "http.paths").len()).sum::<usize>();
        let default_backend = meta::at(tree, "spec.defaultBackend");
        let paths = paths + rules.len() * (annotations.host_settings.routes() + usize::from(default_backend.is_some()));
        let others = tls.iter().map(|tls| meta::list(tls, "hosts").len().max(1)).sum::<usize>();
        let bytes = paths.saturating_mul(ENTRY_BYTES + annotations.bytes).saturating_add(others * ENTRY_BYTES);
        let claimant = Claimant::read(tree);
        let aliases = annotations.host_settings.aliases.clone();
        let mut ingress = Self {
            certificates: tls.iter().filter_map(|tls| certificate(&name, tls)).collect(),
            name,
            uid: meta::uid(tree).to_owned(),
            created,
            class,
            drafts: Vec::new(),
            claims: BTreeSet::new(),
            hosts: HostSet::default(),
            host_claims: Vec::new(),
            cost: Cost { patterns: 0, bytes },
            closes: annotations.closes,
            overrides: Override::read(tree, &annotations.policy),
            client_check: annotations.policy.client_check.clone().filter(|_| annotations.canary.is_none()),
            host_settings: HostSettings::default(),
            routed: BTreeSet::new(),
            claimant,
            problems,
        };
        if ingress.cost.check().is_err() {
            // It is never served, and a copy of its policy for each path would not fit in memory.
            annotations.reduce();
        }
        ingress.host_settings = annotations.host_settings.clone();
        let mut patterns = Patterns::default();
        let mut seen = BTreeSet::new();
        for (rule, host) in rules.iter().zip(rule_hosts()) {
            let has_tls = is_all_tls || tls_hosts.covers(&host);
            if annotations.canary.is_none() && seen.insert(host.clone()) {
                ingress.add_host(&annotations, (&host, default_backend), has_tls);
            }
            for path in meta::list(rule, "http.paths") {
                let text = meta::text(path, "path");
                let asked = annotations.path(meta::text(path, "pathType"), text, &mut patterns);
                let wider = asked.as_ref().ok().and_then(|asked| annotations.wider_path(asked, text, &mut patterns));
                for asked in [asked].into_iter().chain(wider) {
                    match asked {
                        Ok(asked) => {
                            ingress.draft(&annotations, (host.clone(), asked, path.get("backend")), has_tls, false)
                        }
                        Err(error) => ingress.skip_pattern(&annotations, (host.clone(), text), error),
                    }
                }
            }
        }
        // Hosts that both have rules would redirect to each other.
        ingress.drafts.retain(|draft| {
            !(draft.is_default
                && draft.rule.backends.is_empty()
                && draft.rule.policy.redirect.is_some()
                && seen.contains(&draft.host))
        });
        ingress.cost.patterns = patterns.cost;
        // The routes decide, so that no annotation can answer for a name without claiming it.
        let routed = ingress.drafts.iter().map(|draft| draft.host.clone());
        let named = || rule_hosts().chain(aliases.iter().cloned()).chain(routed.clone());
        let claimed = named().filter(|_| annotations.canary.is_none()).chain(tls_hosts.iter().cloned());
        let claim = |host| HostClaim { one_label: true, ..ingress.claimant.claim(host) };
        ingress.host_claims = claimed.collect::<HostSet>().iter().map(claim).collect();
        ingress.hosts = named().chain(tls_hosts.iter().cloned()).collect();
        if let Some(backend) = default_backend {
            ingress.draft(&annotations, (Host::Any, Path::prefix("/"), Some(backend)), false, true);
        }
        ingress
    }

    /// The Secrets with CA certificates that it uses.
    pub fn authorities(&self) -> impl Iterator<Item = &Source> {
        let of_backends =
            self.upstream_tls().flat_map(|tls| tls.checks.iter()).flat_map(|(_, check)| &check.authorities);
        self.client_check.iter().flat_map(|check| &check.authorities).chain(of_backends)
    }

    /// The Secrets with the certificates that backends are shown.
    pub fn client_keys(&self) -> impl Iterator<Item = &ObjectName> {
        self.upstream_tls().filter_map(|tls| tls.client_key.as_ref())
    }

    fn upstream_tls(&self) -> impl Iterator<Item = &UpstreamTls> {
        let rules = self.drafts.iter().map(|draft| &draft.rule);
        let backends = rules.flat_map(|rule| rule.backends.iter().chain(rule.canaries.iter().map(|one| &one.backend)));
        backends.map(|backend| &backend.upstream.tls)
    }

    /// Adds the routes that a host has besides its paths.
    fn add_host(&mut self, annotations: &Annotations, (host, default_backend): (&Host, Option<&Tree>), has_tls: bool) {
        if has_tls {
            self.host_settings.secured.insert(host.clone());
        }
        if let Some(policy) = self.host_settings.root_redirect() {
            let policy = Policy { refusal: annotations.policy.refusal, ..policy };
            self.push(host.clone(), self.rule(Path::Exact("/".to_owned()), policy), false);
        }
        if let Some((other, policy)) = self.host_settings.www_redirect(host) {
            self.push(other, self.rule(Path::prefix("/"), policy), true);
        }
        if default_backend.is_some() && *host != Host::Any {
            self.draft(annotations, (host.clone(), Path::prefix("/"), default_backend), has_tls, true);
        }
    }

    /// The requests of a guarded path must not fall through to an open one.
    fn skip_pattern(&mut self, annotations: &Annotations, (host, text): (Host, &str), error: PatternError) {
        let is_closed = annotations.policy.is_guarded() && annotations.canary.is_none();
        if is_closed {
            self.push(host, self.rule(Path::superset(text), Policy::refusing(Refusal::Closed)), false);
        }
        let effect = if is_closed { ": all requests that it might match are denied" } else { " and is ignored" };
        self.problems.push(match error {
            PatternError::Unsupported => Problem::new("InvalidPath", format!("path `{text}` {error}{effect}")),
            _ => Problem::refusal("InvalidPath", format!("path `{text}` {error}")),
        });
    }

    fn draft(
        &mut self,
        annotations: &Annotations,
        (host, path, backend): (Host, Path, Option<&Tree>),
        has_tls: bool,
        is_default: bool,
    ) {
        if let Some(answer) = backend.and_then(challenge::read) {
            let policy = Policy { challenge: Some(answer.to_owned()), ..Policy::default() };
            return self.push(host, self.rule(path, policy), is_default);
        }
        let Some(service) = backend.and_then(|backend| meta::at(backend, "service")) else {
            let words =
                format!("the backend of `{host}{}` is not a Service; its requests get an error response", path.text());
            self.problems.push(Problem::new("InvalidBackend", words));
            if annotations.policy.is_guarded() && annotations.canary.is_none() {
                self.push(host, self.rule(path, Policy::refusing(Refusal::Closed)), is_default);
            }
            return;
        };
        let port = match (meta::text(service, "port.name"), meta::int(service, "port.number")) {
            ("", number) => PortRef::Number(number.and_then(|number| u16::try_from(number).ok()).unwrap_or(0)),
            (name, _) => PortRef::Name(name.to_owned()),
        };
        let id = ServiceId { namespace: self.name.namespace.clone(), name: meta::text(service, "name").into() };
        let upstream = Upstream {
            tls: annotations.tls.upstream(&id, annotations.protocol),
            service: id,
            port,
            protocol: annotations.protocol,
            follows_external_name: true,
        };
        let mut policy = annotations.policy.clone();
        // As in ingress-nginx, which many manifests with `rewrite-target: /` rely on.
        if matches!(&policy.path, PathRewrite::Template(target) if target == path.text()) {
            policy.path = PathRewrite::Keep;
        }
        if let Some(auth) = &policy.external_auth {
            policy.external_auth = auth.for_host(&host);
            if policy.external_auth.is_none() {
                policy.refusal = Some(Refusal::Closed);
                let words = format!(
                    "annotation `{PREFIX}auth-url`: `$host` would let the clients of `{host}` choose the server, so all their requests are denied: name the server instead"
                );
                self.problems.push(Problem::new("InvalidAnnotation", words));
                self.problems.dedup();
            }
        }
        if annotations.forces_https || (has_tls && annotations.redirects_to_https) {
            policy.https = Https::Required;
        }
        let (backends, canaries) = match &annotations.canary {
            // Its requests would get the policy of the main route, which may be open.
            Some(_) if policy.refusal.is_some() => return,
            Some(canary) => {
                let Canary { backend, header, cookie, total } = canary.clone();
                (Vec::new(), vec![Canary { backend: Backend::new(upstream, backend.weight), header, cookie, total }])
            }
            None => (vec![Backend::new(upstream, 1)], Vec::new()),
        };
        let rule = Rule { backends, canaries, affinity: annotations.affinity.clone(), ..self.rule(path, policy) };
        self.push(host, rule, is_default);
    }

    fn push(&mut self, host: Host, rule: Rule<Upstream>, is_default: bool) {
        let created = self.claimant.since(&host);
        let draft = Draft { host, one_label: true, created, gateway: None, is_default, rule };
        if !draft.rule.backends.is_empty() && !is_default {
            self.claims.insert(Claim::of(&draft));
            let key = draft.host.key();
            self.routed.extend(Host::wider_keys(key).take(1).chain([key]).map(str::to_owned));
        }
        self.drafts.push(draft);
    }

    /// A rule that no service answers for yet.
    fn rule(&self, path: Path, policy: Policy) -> Rule<Upstream> {
        Rule::new(self.name.clone(), path, policy, StatusCode::SERVICE_UNAVAILABLE)
    }

    /// Whether admission checks or sets an annotation of Ingresses.
    pub fn is_admitted_annotation(key: &str) -> bool {
        key.starts_with(PREFIX) || key == OLD_CLASS || key == HOSTS_SINCE
    }

    /// Whether two versions of an Ingress have the same effect on other objects.
    pub fn has_same_claims(&self, other: &Ingress) -> bool {
        (&self.class, &self.host_claims, &self.claims, self.closes)
            == (&other.class, &other.host_claims, &other.claims, other.closes)
    }

    /// A canary has the guards of its main Ingress, and ACME challenges must reach cert-manager's solver.
    fn needs_guards(&self) -> bool {
        let is_challenge = |path: &Path| {
            let below = path.text().strip_prefix(CHALLENGES);
            !matches!(path, Path::Pattern { .. }) && below.is_some_and(|rest| rest.starts_with('/'))
        };
        self.drafts.iter().any(|draft| draft.rule.canaries.is_empty() && !is_challenge(&draft.rule.path))
    }

    /// Whether it closes the other Ingresses of its namespace and hosts.
    pub fn closes_hosts(&self) -> bool {
        self.closes == Closes::Hosts
    }

    /// The parts that are not served because of other objects. `served` includes the served Ingresses whose hosts
    /// overlap with its own.
    pub fn conflicts(&self, served: &[&Ingress], owners: &Owners) -> Vec<Problem> {
        let user = User::of(&self.name);
        let certified = self.certificates.iter().flat_map(|certificate| &certificate.hosts);
        let mut problems: Vec<Problem> = certified.filter_map(|host| self.certificate_problem(host, owners)).collect();
        for draft in self.drafts.iter().filter(|draft| !draft.is_default) {
            let usage = if draft.rule.path.text().starts_with(CHALLENGES) { Usage::Challenge } else { Usage::Path };
            problems.extend(owners.check(&draft.host, user, usage).err().or_else(|| self.rival(draft, served, owners)));
        }
        let redirects = self.drafts.iter().filter(|draft| draft.is_default && draft.rule.policy.redirect.is_some());
        let unserved = redirects.filter_map(|draft| owners.check(&draft.host, user, Usage::Path).err());
        problems.extend(unserved.map(|refusal| Problem { is_refusal: false, ..refusal }));
        let aliases = self.host_settings.aliases.iter();
        problems.extend(aliases.filter_map(|alias| owners.check(alias, user, Usage::Alias).err()));
        let siblings = served.iter().filter(|other| other.name.namespace == self.name.namespace);
        for other in siblings.filter(|other| other.closes_hosts() && other.name != self.name) {
            if let Some(host) = self.hosts.iter().find(|host| other.hosts.contains(host)) {
                let message = format!(
                    "Ingress `{}` has a guard for host `{host}` that cannot be enforced: all requests are denied",
                    other.name.name
                );
                problems.push(Problem::new("HostClosed", message));
            }
        }
        problems.dedup();
        problems
    }

    /// The conflict of a certificate with the owner of its host. Unless it is a refusal, the certificate is a fallback:
    /// namespaces that share a host by paths usually each have a copy of its Secret.
    pub(crate) fn certificate_problem(&self, host: &Host, owners: &Owners) -> Option<Problem> {
        let user = User::of(&self.name);
        let refusal = owners.check(host, user, Usage::Certificate).err()?;
        if !self.routed.contains(host.key()) || owners.check(host, user, Usage::Path).is_err() {
            return Some(refusal);
        }
        let owner = &owners.of(host.key())?.namespace;
        let message = format!(
            "host `{host}` belongs to namespace `{owner}`: this Ingress's certificate is used only if the owner has none"
        );
        Some(Problem::new(refusal.reason, message))
    }

    /// Reports the Ingress that has the host and path of a draft instead.
    fn rival(&self, draft: &Draft, served: &[&Ingress], owners: &Owners) -> Option<Problem> {
        let claim = Claim::of(draft);
        let host = &claim.host;
        let path = &claim.path.1;
        let rivals = served.iter().filter(|other| other.claims.contains(&claim));
        let rivals = rivals.filter(|other| owners.check(host, User::of(&other.name), Usage::Path).is_ok());
        let winner = &rivals.min_by_key(|other| (other.claimant.since(host), &other.name))?.name;
        if draft.rule.canaries.is_empty() {
            let message =
                format!("`{host}{path}` belongs to the older Ingress `{winner}`, which receives its requests");
            return (*winner != self.name && self.claims.contains(&claim)).then(|| Problem::new("PathTaken", message));
        }
        let message = format!(
            "`{host}{path}` belongs to namespace `{}`: a canary must be in the namespace of its main Ingress",
            winner.namespace
        );
        (winner.namespace != self.name.namespace).then(|| Problem::refusal("ForeignCanary", message))
    }

    /// The services that it names, each once.
    pub fn upstreams(&self) -> Vec<&Upstream> {
        let rules = self.drafts.iter().map(|draft| &draft.rule);
        let named = rules.flat_map(|rule| {
            let backends = rule.backends.iter().map(|backend| &backend.upstream);
            backends.chain(rule.canaries.iter().map(|canary| &canary.backend.upstream))
        });
        let mut named: Vec<&Upstream> = named.collect();
        named.cold_sort();
        named.dedup();
        named
    }
}

fn hosts_of(tls: &Tree) -> impl Iterator<Item = Host> {
    meta::list(tls, "hosts").iter().filter_map(Tree::as_str).map(Host::parse)
}

fn certificate(ingress: &ObjectName, tls: &Tree) -> Option<Certificate> {
    let secret = meta::text(tls, "secretName");
    let hosts = hosts_of(tls).collect();
    (!secret.is_empty()).then(|| Certificate { hosts, secret: ObjectName::new(&ingress.namespace, secret) })
}
