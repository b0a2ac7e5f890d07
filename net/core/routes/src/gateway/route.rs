//! Parses Gateway API routes: matches, filters and backends.

use super::RouteKind;
use super::read::target;
use crate::policy::{Cors, HeaderEdits, PathRewrite, Policy, Redirect};
use crate::{Conditions, Host, ObjectName, Path, Text};
use dhow_api::{Tree, meta};
use dhow_net_types::{BACKOFF_MS, RETRIES_MAX, RetryRule};
use dhow_types::{Time, duration_ms};
use http::{HeaderName, HeaderValue, Method, StatusCode};

/// A million: what mirrors count by.
const MILLION: u64 = 1_000_000;

/// A route of any kind.
#[derive(Clone, Debug)]
pub struct Route {
    /// Which one.
    pub name: ObjectName,
    /// Its kind.
    pub kind: RouteKind,
    /// When it was made.
    pub created: Time,
    pub(super) hosts: Vec<Host>,
    pub(super) parents: Vec<Parent>,
    pub(super) rules: Vec<RouteRule>,
    /// Why it cannot be served at all.
    pub(super) fault: Option<String>,
}

/// The listeners that a route wants to attach to.
#[derive(Clone, Debug)]
pub(super) struct Parent {
    pub(super) gateway: ObjectName,
    /// Whether it is a Gateway at all.
    pub(super) is_gateway: bool,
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
    pub(super) fn read(kind: RouteKind, tree: &Tree) -> Self {
        let name = ObjectName::new(meta::namespace(tree), meta::name(tree));
        let parent = |one: &Tree| Parent {
            gateway: target(&name.namespace, one),
            is_gateway: matches!(meta::text(one, "kind"), "" | "Gateway")
                && matches!(meta::at(one, "group").and_then(Tree::as_str), None | Some(super::GROUP)),
            section: Some(meta::text(one, "sectionName").to_owned()).filter(|name| !name.is_empty()),
            port: meta::int(one, "port").and_then(|port| u16::try_from(port).ok()),
            reference: one.clone(),
        };
        let mut fault = None;
        let rules = meta::list(tree, "spec.rules").iter().map(|one| rule(kind, &name, one, &mut fault)).collect();
        Self {
            kind,
            created: meta::creation_timestamp(tree).unwrap_or_default(),
            hosts: meta::list(tree, "spec.hostnames").iter().filter_map(Tree::as_str).map(Host::parse).collect(),
            parents: meta::list(tree, "spec.parentRefs").iter().map(parent).collect(),
            rules,
            fault,
            name,
        }
    }
}

fn rule(kind: RouteKind, route: &ObjectName, tree: &Tree, fault: &mut Option<String>) -> RouteRule {
    let mut policy = Policy::default();
    let mut mirrors = Vec::new();
    for filter in meta::list(tree, "filters") {
        if let Err(why) = take_filter(route, filter, &mut policy, &mut mirrors) {
            fault.get_or_insert(why);
        }
    }
    let time = |path: &str| duration_ms(meta::text(tree, path)).filter(|ms| *ms > 0);
    policy.total_ms = time("timeouts.request");
    policy.read_ms = time("timeouts.backendRequest");
    policy.retry = meta::at(tree, "retry").filter(|tree| tree.is_object()).map(retry);
    let matches: Vec<_> = meta::list(tree, "matches").iter().filter_map(|one| condition(kind, one, fault)).collect();
    let is_open = meta::list(tree, "matches").is_empty();
    RouteRule {
        matches: if is_open { vec![(Path::prefix("/"), Conditions::default())] } else { matches },
        policy,
        backends: meta::list(tree, "backendRefs").iter().map(|one| backend(route, one, fault)).collect(),
        mirrors,
    }
}

fn backend(route: &ObjectName, tree: &Tree, fault: &mut Option<String>) -> BackendRef {
    let mut policy = Policy::default();
    for filter in meta::list(tree, "filters") {
        if let Err(why) = take_filter(route, filter, &mut policy, &mut Vec::new()) {
            fault.get_or_insert(why);
        }
    }
    BackendRef {
        service: target(&route.namespace, tree),
        is_service: matches!(meta::text(tree, "kind"), "" | "Service") && meta::text(tree, "group").is_empty(),
        port: meta::int(tree, "port").and_then(|port| u16::try_from(port).ok()).unwrap_or(0),
        weight: meta::int(tree, "weight").and_then(|weight| u32::try_from(weight).ok()).unwrap_or(1),
        request: policy.request,
        response: policy.response,
    }
}

fn condition(kind: RouteKind, tree: &Tree, fault: &mut Option<String>) -> Option<(Path, Conditions)> {
    let mut refuse = |why: String| {
        fault.get_or_insert(why);
        None::<()>
    };
    let text = |one: &Tree, refuse: &mut dyn FnMut(String) -> Option<()>| {
        let value = meta::text(one, "value");
        match meta::text(one, "type") {
            "RegularExpression" => Text::pattern(value).or_else(|| {
                refuse(format!("`{value}` is not a supported regular expression"));
                None
            }),
            _ => Some(Text::Exact(value.to_owned())),
        }
    };
    let path = match kind {
        RouteKind::Grpc => call(tree),
        _ => {
            let value = meta::at(tree, "path.value").and_then(Tree::as_str).unwrap_or("/");
            match meta::text(tree, "path.type") {
                "Exact" => Some(Path::Exact(value.to_owned())),
                "RegularExpression" => Path::whole_pattern(value),
                _ => Some(Path::prefix(value)),
            }
        }
    };
    let Some(path) = path else {
        refuse("a path is not a supported regular expression".to_owned());
        return None;
    };
    let mut conditions = Conditions::default();
    if kind != RouteKind::Grpc && !meta::text(tree, "method").is_empty() {
        conditions.method = Method::from_bytes(meta::text(tree, "method").as_bytes()).ok();
    }
    for one in meta::list(tree, "headers") {
        let name = HeaderName::from_bytes(meta::text(one, "name").as_bytes()).ok()?;
        // Of several conditions for one header the first counts.
        if !conditions.headers.iter().any(|(known, _)| *known == name) {
            conditions.headers.push((name, text(one, &mut refuse)?));
        }
    }
    for one in meta::list(tree, "queryParams") {
        let name = meta::text(one, "name");
        if !conditions.query.iter().any(|(known, _)| known == name) {
            conditions.query.push((name.to_owned(), text(one, &mut refuse)?));
        }
    }
    Some((path, conditions))
}

/// The path of a call of gRPC: `/service/method`.
fn call(tree: &Tree) -> Option<Path> {
    let (service, method) = (meta::text(tree, "method.service"), meta::text(tree, "method.method"));
    if meta::text(tree, "method.type") == "RegularExpression" {
        let part = |text: &str| if text.is_empty() { "[^/]+".to_owned() } else { format!("(?:{text})") };
        return Path::whole_pattern(&format!("/{}/{}", part(service), part(method)));
    }
    match (service, method) {
        ("", "") => Some(Path::prefix("/")),
        (service, "") => Some(Path::prefix(&format!("/{service}"))),
        ("", method) => Path::whole_pattern(&format!("/[^/]+/{}", regex_lite::escape(method))),
        (service, method) => Some(Path::Exact(format!("/{service}/{method}"))),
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
        "RequestHeaderModifier" => edit(&mut policy.request, &part("requestHeaderModifier")),
        "ResponseHeaderModifier" => edit(&mut policy.response, &part("responseHeaderModifier")),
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
                (Some(percent), _) => percent * MILLION / 100,
                (None, Some(part)) => part * MILLION / number("fraction.denominator").unwrap_or(100).max(1),
                (None, None) => MILLION,
            };
            let weight = u32::try_from(share.min(MILLION)).unwrap_or(0);
            mirrors.push(BackendRef { weight, ..backend(route, &to, &mut None) });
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

fn edit(edits: &mut HeaderEdits, tree: &Tree) {
    let pairs = |field: &str| -> Vec<(HeaderName, HeaderValue)> {
        let pair = |one: &Tree| {
            let name = HeaderName::from_bytes(meta::text(one, "name").as_bytes()).ok()?;
            Some((name, HeaderValue::from_str(meta::text(one, "value")).ok()?))
        };
        meta::list(tree, field).iter().filter_map(pair).collect()
    };
    edits.set.extend(pairs("set"));
    edits.add.extend(pairs("add"));
    let removed = meta::list(tree, "remove").iter().filter_map(Tree::as_str);
    edits.remove.extend(removed.filter_map(|name| HeaderName::from_bytes(name.as_bytes()).ok()));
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
    }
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
