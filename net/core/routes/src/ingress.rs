//! Ingresses: their rules, certificates and classes.

use crate::annotations::Annotations;
use crate::{
    Backend, Canary, Conditions, Draft, Host, Https, ObjectName, Path, Policy, PortRef, Problem, Rule, Upstream,
    challenge,
};
use dhow_api::{Tree, meta};
use dhow_net_types::ServiceId;
use dhow_types::Time;
use http::StatusCode;

/// What an IngressClass says whose Ingresses are served here.
pub const CONTROLLER: &str = "dhow.dev/ingress";
/// Where a class was named before it had a field.
const OLD_CLASS: &str = "kubernetes.io/ingress.class";
/// The annotation that makes a class the one of Ingresses that name none.
const IS_DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";

/// The classes whose Ingresses are served here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IngressClasses {
    own: Vec<String>,
    takes_unnamed: bool,
}

impl IngressClasses {
    /// From all IngressClasses.
    pub fn read<'a>(classes: impl IntoIterator<Item = &'a Tree>) -> Self {
        let mut found = Self::default();
        for class in classes.into_iter().filter(|class| meta::text(class, "spec.controller") == CONTROLLER) {
            found.takes_unnamed |= meta::annotation(class, IS_DEFAULT) == Some("true");
            found.own.push(meta::name(class).to_owned());
        }
        found
    }

    /// Whether an Ingress is served here.
    pub fn have(&self, ingress: &Ingress) -> bool {
        match &ingress.class {
            Some(class) => self.own.contains(class),
            None => self.takes_unnamed,
        }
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
    pub path: (String, String),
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
    pub claims: Vec<Claim>,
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
        let annotations = Annotations::read(tree, &mut problems);
        let certificates: Vec<Certificate> =
            meta::list(tree, "spec.tls").iter().filter_map(|tls| certificate(&name, tls)).collect();
        let has_tls = |host: &Host| {
            let mut all = meta::list(tree, "spec.tls").iter();
            all.any(|tls| {
                let mut hosts = meta::list(tls, "hosts").iter().filter_map(Tree::as_str).map(Host::parse).peekable();
                hosts.peek().is_none() || hosts.any(|own| own.intersect(host).is_some_and(|both| both == *host))
            })
        };
        let mut ingress = Self {
            name,
            uid: meta::uid(tree).to_owned(),
            created,
            class,
            drafts: Vec::new(),
            claims: Vec::new(),
            certificates,
            problems,
        };
        for rule in meta::list(tree, "spec.rules") {
            let host = Host::parse(meta::text(rule, "host"));
            for path in meta::list(rule, "http.paths") {
                let (kind, text) = (meta::text(path, "pathType"), meta::text(path, "path"));
                let Some(asked) = annotations.path(kind, text) else {
                    let words = format!("path `{text}` is not a supported regular expression and is ignored");
                    ingress.problems.push(Problem::new("InvalidPath", words));
                    continue;
                };
                ingress.draft(&annotations, (host.clone(), asked, path.get("backend")), has_tls(&host), false);
            }
        }
        if let Some(backend) = meta::at(tree, "spec.defaultBackend") {
            ingress.draft(&annotations, (Host::Any, Path::prefix("/"), Some(backend)), false, true);
        }
        ingress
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
            let rule = self.rule(path, policy);
            self.drafts.push(Draft { host, one_label: true, created: self.created, is_default, rule });
            return;
        }
        let Some(service) = backend.and_then(|backend| meta::at(backend, "service")) else {
            let words =
                format!("the backend of `{host}{}` is not a Service; its requests get an error response", path.text());
            self.problems.push(Problem::new("InvalidBackend", words));
            return;
        };
        let port = match (meta::text(service, "port.name"), meta::int(service, "port.number")) {
            ("", number) => PortRef::Number(number.and_then(|number| u16::try_from(number).ok()).unwrap_or(0)),
            (name, _) => PortRef::Name(name.to_owned()),
        };
        let upstream = Upstream {
            service: ServiceId { namespace: self.name.namespace.clone(), name: meta::text(service, "name").into() },
            port,
            protocol: annotations.protocol,
        };
        let mut policy = annotations.policy.clone();
        if annotations.forces_https || (has_tls && annotations.redirects_to_https) {
            policy.https = Https::Required;
        }
        let (backends, canaries) = match &annotations.canary {
            Some(canary) => {
                let Canary { backend, header, cookie, total } = canary.clone();
                (Vec::new(), vec![Canary { backend: Backend::new(upstream, backend.weight), header, cookie, total }])
            }
            None => (vec![Backend::new(upstream, 1)], Vec::new()),
        };
        if canaries.is_empty() && !is_default {
            let kind = match &path {
                Path::Exact(_) => "Exact",
                Path::Prefix(_) => "Prefix",
                Path::Pattern { .. } => "Pattern",
            };
            self.claims.push(Claim { host: host.clone(), path: (kind.to_owned(), path.text().to_owned()) });
        }
        let rule = Rule { backends, canaries, affinity: annotations.affinity.clone(), ..self.rule(path, policy) };
        self.drafts.push(Draft { host, one_label: true, created: self.created, is_default, rule });
    }

    /// A rule that no service answers for yet.
    fn rule(&self, path: Path, policy: Policy) -> Rule<Upstream> {
        Rule {
            origin: self.name.clone(),
            path,
            conditions: Conditions::default(),
            policy,
            backends: Vec::new(),
            canaries: Vec::new(),
            mirrors: Vec::new(),
            missing: StatusCode::SERVICE_UNAVAILABLE,
            affinity: None,
        }
    }

    /// The services that it names, each once.
    pub fn upstreams(&self) -> Vec<&Upstream> {
        let rules = self.drafts.iter().map(|draft| &draft.rule);
        let named = rules.flat_map(|rule| {
            let backends = rule.backends.iter().map(|backend| &backend.upstream);
            backends.chain(rule.canaries.iter().map(|canary| &canary.backend.upstream))
        });
        let mut named: Vec<&Upstream> = named.collect();
        named.sort();
        named.dedup();
        named
    }
}

fn certificate(ingress: &ObjectName, tls: &Tree) -> Option<Certificate> {
    let secret = meta::text(tls, "secretName");
    let hosts = meta::list(tls, "hosts").iter().filter_map(Tree::as_str).map(Host::parse).collect();
    (!secret.is_empty()).then(|| Certificate { hosts, secret: ObjectName::new(&ingress.namespace, secret) })
}
