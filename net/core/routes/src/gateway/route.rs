//! Parses Gateway API routes: matches, filters and backends.

use super::references::target;
use super::{ParentKind, RouteKind};
use crate::budget::ENTRY_BYTES;
use crate::owners::Claimant;
use crate::pattern::{Extent, Pattern, PatternError, Patterns};
use crate::policy::{Cors, CorsDialect, HeaderEdits, PathRewrite, Policy, Redirect, Refusal};
use crate::{Affinity, Conditions, Cost, Host, ObjectName, Path, Problem, Text};
use dhow_api::{Tree, meta};
use dhow_net_types::{BACKOFF_MS, RETRIES_MAX, RetryRule};
use dhow_types::{Time, duration_ms};
use http::{HeaderName, HeaderValue, Method, StatusCode};

/// A million: what mirrors count by.
const MILLION: u64 = 1_000_000;
/// Parents of a route, as in the Gateway API's definitions. Admission refuses more, and further ones are ignored.
const PARENTS_MAX: usize = 32;
/// Header and query conditions of a match, and header changes of a rule or backend. A rule with more is closed. The
/// Gateway API's definitions allow 16 in each list.
const HEADERS_MAX: usize = 128;
/// Stands for a timeout of zero, which turns the limit off: a year.
const NO_TIMEOUT_MS: u64 = 365 * 24 * 3_600_000;

/// The reason of conditions and problems about a part that cannot be served.
pub(super) const UNSUPPORTED: &str = "UnsupportedValue";

/// A route of any kind.
#[derive(Clone, Debug)]
pub struct Route {
    /// Which one.
    pub name: ObjectName,
    /// Its kind.
    pub kind: RouteKind,
    /// When it was made.
    pub created: Time,
    pub(crate) hosts: Vec<Host>,
    pub(super) parents: Vec<Parent>,
    pub(super) rules: Vec<RouteRule>,
    /// Its cost for one listener.
    pub(crate) cost: Cost,
    pub(super) claimant: Claimant,
    /// The reasons that rules are closed.
    pub(super) problems: Vec<Problem>,
}

/// The listeners or the Service that a route attaches to.
#[derive(Clone, Debug)]
pub(super) struct Parent {
    pub(super) name: ObjectName,
    pub(super) kind: ParentKind,
    pub(super) section: Option<String>,
    pub(super) port: Option<u16>,
    /// As it is written: the status names it so.
    pub(super) reference: Tree,
}

#[derive(Clone, Debug)]
pub(super) struct RouteRule {
    pub(super) matches: Vec<(Path, Conditions)>,
    pub(super) policy: Policy,
    pub(super) backends: Vec<BackendRef>,
    pub(super) mirrors: Vec<BackendRef>,
    pub(super) affinity: Option<Affinity>,
}

/// A reference to a service.
#[derive(Clone, Debug)]
pub(super) struct BackendRef {
    pub(super) service: ObjectName,
    pub(super) is_service: bool,
    pub(super) port: u16,
    pub(super) weight: u32,
    pub(super) request: HeaderEdits,
    pub(super) response: HeaderEdits,
}

impl Route {
    pub(crate) fn read(kind: RouteKind, tree: &Tree) -> Self {
        let name = ObjectName::new(meta::namespace(tree), meta::name(tree));
        let parent = |one: &Tree| Parent {
            name: target(&name.namespace, one),
            kind: ParentKind::read(one),
            section: Some(meta::text(one, "sectionName").to_owned()).filter(|name| !name.is_empty()),
            port: meta::int(one, "port").and_then(|port| u16::try_from(port).ok()),
            reference: one.clone(),
        };
        let parents = meta::list(tree, "spec.parentRefs");
        let given = meta::list(tree, "spec.rules");
        // Without rules, all requests match and get an error.
        let given = if given.is_empty() { std::slice::from_ref(&Tree::Null) } else { given };
        let mut reader = Reader { kind, route: &name, patterns: Patterns::default(), faults: Vec::new() };
        let mut rules = Vec::new();
        let mut problems = Vec::new();
        for (at, one) in given.iter().enumerate() {
            let mut rule = reader.rule(one);
            if !reader.faults.is_empty() {
                rule.policy = Policy::refusing(Refusal::Closed);
                (rule.backends, rule.mirrors) = (Vec::new(), Vec::new());
            }
            problems.extend(reader.faults.drain(..).map(|fault| match fault.is_refusal {
                true => Problem::refusal(fault.reason, format!("spec.rules[{at}]: {}", fault.message)),
                false => {
                    Problem::new(fault.reason, format!("spec.rules[{at}]: {}: its requests are denied", fault.message))
                }
            }));
            rules.push(rule);
        }
        if parents.len() > PARENTS_MAX {
            problems.push(Problem::refusal(UNSUPPORTED, format!("spec.parentRefs has more than {PARENTS_MAX} items")));
        }
        let hosts: Vec<Host> =
            meta::list(tree, "spec.hostnames").iter().filter_map(Tree::as_str).map(Host::parse).collect();
        if !hosts.is_empty()
            && !parents.is_empty()
            && parents.iter().all(|one| ParentKind::read(one) == ParentKind::Service)
        {
            problems.push(Problem::new(UNSUPPORTED, "spec.hostnames are ignored for a Service as the parent"));
        }
        let bytes = given.iter().map(rule_bytes).fold(ENTRY_BYTES, usize::saturating_add);
        Self {
            kind,
            created: meta::creation_timestamp(tree).unwrap_or_default(),
            cost: Cost { patterns: reader.patterns.cost, bytes }.times(hosts.len().max(1)),
            hosts,
            parents: parents.iter().take(PARENTS_MAX).map(parent).collect(),
            rules,
            claimant: Claimant::read(tree),
            problems,
            name,
        }
    }

    /// Whether the parent is a Service of another namespace, so that the route applies only to its own namespace's calls.
    pub(super) fn is_consumer_of(&self, parent: &Parent) -> bool {
        parent.kind == ParentKind::Service && parent.name.namespace != self.name.namespace
    }

    pub(crate) fn parent_count(&self) -> usize {
        self.parents.len()
    }
}

/// The estimated size of a rule's table entries for one host: each match has a copy of the filters and backends.
fn rule_bytes(rule: &Tree) -> usize {
    let bytes = |field: &str| rule.get(field).map_or(0, |part| part.to_string().len());
    let entry = ENTRY_BYTES + bytes("filters") + bytes("backendRefs") + bytes("retry");
    meta::list(rule, "matches").len().max(1).saturating_mul(entry).saturating_add(bytes("matches"))
}

/// Parses the rules of one route.
struct Reader<'a> {
    kind: RouteKind,
    route: &'a ObjectName,
    patterns: Patterns,
    /// The reasons that the current rule cannot be served as it is written.
    faults: Vec<Problem>,
}

impl Reader<'_> {
    fn rule(&mut self, tree: &Tree) -> RouteRule {
        let (mut policy, mirrors) = self.filters(tree);
        let time = |path: &str| duration_ms(meta::text(tree, path)).map(|ms| if ms == 0 { NO_TIMEOUT_MS } else { ms });
        policy.total_ms = time("timeouts.request");
        policy.read_ms = time("timeouts.backendRequest");
        policy.retry = meta::at(tree, "retry").filter(|tree| tree.is_object()).map(retry);
        let mut matches: Vec<_> = meta::list(tree, "matches").iter().filter_map(|one| self.condition(one)).collect();
        if meta::list(tree, "matches").is_empty() {
            matches.push((Path::prefix("/"), Conditions::default()));
        }
        let backend = |one| {
            let mut kinds = meta::list(one, "filters").iter().map(|filter| meta::text(filter, "type"));
            if let Some(kind) =
                kinds.find(|kind| matches!(*kind, "URLRewrite" | "RequestRedirect" | "RequestMirror" | "CORS"))
            {
                let words = format!("a backend cannot have a filter of type {kind}; move it to the rule");
                self.faults.push(Problem::new(UNSUPPORTED, words));
            }
            let (Policy { request, response, .. }, _) = self.filters(one);
            BackendRef { request, response, ..backend(self.route, one) }
        };
        let backends = meta::list(tree, "backendRefs").iter().map(backend).collect();
        let affinity = meta::at(tree, "sessionPersistence").filter(|tree| tree.is_object()).map(affinity).transpose();
        let affinity = affinity.map_err(|why| self.faults.push(Problem::new(UNSUPPORTED, why))).ok().flatten();
        RouteRule { matches, policy, backends, mirrors, affinity }
    }

    fn filters(&mut self, tree: &Tree) -> (Policy, Vec<BackendRef>) {
        let mut policy = Policy::default();
        let mut mirrors = Vec::new();
        for filter in meta::list(tree, "filters") {
            if let Err(why) = take_filter(self.route, filter, &mut policy, &mut mirrors) {
                self.faults.push(Problem::new(UNSUPPORTED, why));
            }
        }
        let count = |edits: &HeaderEdits| edits.set.len() + edits.add.len() + edits.remove.len();
        if count(&policy.request) + count(&policy.response) > HEADERS_MAX {
            self.faults.push(Problem::refusal(UNSUPPORTED, format!("filters change more than {HEADERS_MAX} headers")));
        }
        (policy, mirrors)
    }

    /// A pattern that cannot be used closes the rule, for all requests that it might match.
    fn pattern(&mut self, text: &str) -> Pattern {
        self.patterns.read(text, Extent::Whole).unwrap_or_else(|error| {
            let fault = Problem::new(UNSUPPORTED, format!("`{text}` {error}"));
            self.faults.push(Problem { is_refusal: error != PatternError::Unsupported, ..fault });
            Pattern::superset(text)
        })
    }

    fn path(&mut self, text: &str) -> Path {
        Path::Pattern { text: text.to_owned(), pattern: self.pattern(text) }
    }

    fn text(&mut self, tree: &Tree) -> Text {
        match (meta::text(tree, "type"), meta::text(tree, "value")) {
            ("RegularExpression", value) => Text::Pattern(self.pattern(value)),
            (_, value) => Text::Exact(value.to_owned()),
        }
    }

    /// Parses a match. `None` if no request can satisfy it.
    fn condition(&mut self, tree: &Tree) -> Option<(Path, Conditions)> {
        let value = meta::at(tree, "path.value").and_then(Tree::as_str).unwrap_or("/");
        let path = match meta::text(tree, "path.type") {
            _ if self.kind == RouteKind::Grpc => self.call(tree),
            "Exact" => Path::Exact(value.to_owned()),
            "RegularExpression" => self.path(value),
            _ => Path::prefix(value),
        };
        let mut conditions = Conditions::default();
        if self.kind != RouteKind::Grpc && !meta::text(tree, "method").is_empty() {
            conditions.method = Method::from_bytes(meta::text(tree, "method").as_bytes()).ok();
        }
        let headers = meta::list(tree, "headers");
        let query = meta::list(tree, "queryParams");
        if headers.len() + query.len() > HEADERS_MAX {
            self.faults.push(Problem::refusal(UNSUPPORTED, format!("a match has more than {HEADERS_MAX} conditions")));
        }
        for one in headers.iter().take(HEADERS_MAX) {
            let name = HeaderName::from_bytes(meta::text(one, "name").as_bytes()).ok()?;
            // Of several conditions for one header the first counts.
            if !conditions.headers.iter().any(|(known, _)| *known == name) {
                conditions.headers.push((name, self.text(one)));
            }
        }
        for one in query.iter().take(HEADERS_MAX) {
            let name = meta::text(one, "name");
            if !conditions.query.iter().any(|(known, _)| known == name) {
                conditions.query.push((name.to_owned(), self.text(one)));
            }
        }
        Some((path, conditions))
    }

    /// The path of a call of gRPC: `/service/method`.
    fn call(&mut self, tree: &Tree) -> Path {
        let service = meta::text(tree, "method.service");
        let method = meta::text(tree, "method.method");
        if meta::text(tree, "method.type") == "RegularExpression" {
            let part = |text: &str| if text.is_empty() { "[^/]+".to_owned() } else { format!("(?:{text})") };
            return self.path(&format!("/{}/{}", part(service), part(method)));
        }
        match (service, method) {
            ("", "") => Path::prefix("/"),
            (service, "") => Path::prefix(&format!("/{service}")),
            ("", method) => self.path(&format!("/[^/]+/{}", regex_lite::escape(method))),
            (service, method) => Path::Exact(format!("/{service}/{method}")),
        }
    }
}

fn backend(route: &ObjectName, tree: &Tree) -> BackendRef {
    BackendRef {
        service: target(&route.namespace, tree),
        is_service: matches!(meta::text(tree, "kind"), "" | "Service") && meta::text(tree, "group").is_empty(),
        port: meta::int(tree, "port").and_then(|port| u16::try_from(port).ok()).unwrap_or(0),
        weight: meta::int(tree, "weight").and_then(|weight| u32::try_from(weight).ok()).unwrap_or(1),
        request: HeaderEdits::default(),
        response: HeaderEdits::default(),
    }
}

fn take_filter(
    route: &ObjectName,
    filter: &Tree,
    policy: &mut Policy,
    mirrors: &mut Vec<BackendRef>,
) -> Result<(), String> {
    let part = |field: &str| filter.get(field).cloned().unwrap_or_default();
    match meta::text(filter, "type") {
        "RequestHeaderModifier" => edit(&mut policy.request, &part("requestHeaderModifier"))?,
        "ResponseHeaderModifier" => edit(&mut policy.response, &part("responseHeaderModifier"))?,
        "URLRewrite" => {
            let rewrite = part("urlRewrite");
            policy.host = Some(meta::text(&rewrite, "hostname"))
                .filter(|host| !host.is_empty())
                .and_then(|host| HeaderValue::from_str(host).ok());
            policy.path = path_rewrite(&rewrite);
        }
        "RequestRedirect" => {
            let redirect = part("requestRedirect");
            let text = |field: &str| Some(meta::text(&redirect, field).to_owned()).filter(|text| !text.is_empty());
            let status = meta::int(&redirect, "statusCode").and_then(|code| u16::try_from(code).ok()).unwrap_or(302);
            policy.redirect = Some(Redirect {
                scheme: text("scheme"),
                host: text("hostname"),
                port: meta::int(&redirect, "port").and_then(|port| u16::try_from(port).ok()),
                path: path_rewrite(&redirect),
                location: None,
                status: StatusCode::from_u16(status).unwrap_or(StatusCode::FOUND),
            });
        }
        "RequestMirror" => {
            let mirror = part("requestMirror");
            let to = mirror.get("backendRef").cloned().unwrap_or_default();
            let number = |path: &str| meta::int(&mirror, path).and_then(|number| u64::try_from(number).ok());
            let share = match (number("percent"), number("fraction.numerator")) {
                (Some(percent), _) => percent.saturating_mul(MILLION) / 100,
                (None, Some(part)) => {
                    part.saturating_mul(MILLION) / number("fraction.denominator").unwrap_or(100).max(1)
                }
                (None, None) => MILLION,
            };
            let weight = u32::try_from(share.min(MILLION)).unwrap_or(0);
            mirrors.push(BackendRef { weight, ..backend(route, &to) });
        }
        "CORS" => policy.cors = Some(cors(&part("cors"))),
        other => return Err(format!("filters of type {other} are not supported")),
    }
    Ok(())
}

fn path_rewrite(tree: &Tree) -> PathRewrite {
    match meta::text(tree, "path.type") {
        "ReplaceFullPath" => PathRewrite::Full(meta::text(tree, "path.replaceFullPath").to_owned()),
        "ReplacePrefixMatch" => PathRewrite::Prefix(meta::text(tree, "path.replacePrefixMatch").to_owned()),
        _ => PathRewrite::Keep,
    }
}

/// A change that is skipped could let a header from the client through, so an invalid one is an error.
fn edit(edits: &mut HeaderEdits, tree: &Tree) -> Result<(), String> {
    if !tree.is_object() {
        return Err("a header modifier has no settings".to_owned());
    }
    let pair = |one: &Tree| {
        let name = meta::text(one, "name");
        let pair = HeaderName::from_bytes(name.as_bytes())
            .ok()
            .zip(HeaderValue::from_bytes(meta::text(one, "value").as_bytes()).ok());
        pair.ok_or_else(|| format!("header `{name}` has an invalid name or value"))
    };
    let pairs = |field: &str| meta::list(tree, field).iter().map(pair).collect::<Result<Vec<_>, _>>();
    edits.set.extend(pairs("set")?);
    edits.add.extend(pairs("add")?);
    for name in meta::list(tree, "remove").iter().map(|name| name.as_str().unwrap_or("")) {
        edits
            .remove
            .push(HeaderName::from_bytes(name.as_bytes()).map_err(|_| format!("`{name}` is not a header name"))?);
    }
    Ok(())
}

fn cors(tree: &Tree) -> Cors {
    let all = |field: &str| -> Vec<String> {
        meta::list(tree, field).iter().filter_map(Tree::as_str).map(str::to_owned).collect()
    };
    Cors {
        origins: all("allowOrigins"),
        methods: all("allowMethods").join(", "),
        headers: all("allowHeaders").join(", "),
        expose: all("exposeHeaders").join(", "),
        credentials: meta::truth(tree, "allowCredentials"),
        max_age: meta::int(tree, "maxAge").and_then(|age| u64::try_from(age).ok()).unwrap_or(5),
        dialect: CorsDialect::GatewayApi,
    }
}

fn affinity(tree: &Tree) -> Result<Affinity, &'static str> {
    let name = Some(meta::text(tree, "sessionName")).filter(|name| !name.is_empty()).unwrap_or("dhow-session");
    if !matches!(meta::text(tree, "type"), "" | "Cookie") || tree.get("idleTimeout").is_some() {
        return Err("session persistence supports only cookies, without `idleTimeout`");
    }
    if HeaderName::from_bytes(name.as_bytes()).is_err() {
        return Err("`sessionName` is not a valid cookie name");
    }
    let lifetime = duration_ms(meta::text(tree, "absoluteTimeout"));
    let max_age = match (meta::text(tree, "cookieConfig.lifetimeType"), lifetime) {
        (_, None) => String::new(),
        ("Permanent", Some(ms)) => format!("; Max-Age={}", ms.div_ceil(1000)),
        _ => return Err("`absoluteTimeout` needs `cookieConfig.lifetimeType: Permanent`"),
    };
    Ok(Affinity { cookie: name.to_owned(), attributes: format!("Path=/{max_age}; HttpOnly") })
}

fn retry(tree: &Tree) -> RetryRule {
    let number = |tree: &Tree| tree.as_u64().and_then(|number| u16::try_from(number).ok());
    let retries = meta::int(tree, "attempts").and_then(|attempts| u32::try_from(attempts).ok());
    RetryRule {
        statuses: meta::list(tree, "codes").iter().filter_map(number).map(|code| code..=code).collect(),
        after_break: true,
        after_silence: true,
        retries_max: retries.unwrap_or(1).min(RETRIES_MAX),
        backoff_ms: duration_ms(meta::text(tree, "backoff")).unwrap_or(BACKOFF_MS),
        ..RetryRule::default()
    }
}
