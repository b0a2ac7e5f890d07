//! The specs of the five kinds of routes.

use super::common;
use super::filters::{METHODS, URL_PATH, filters, header_value, token};
use super::schema::{Schema, int32, integer, keyed_list, list, object, one_of, set, string, text};
use dhow_api::Tree;
use serde_json::json;

const HOSTNAMES: &str = "Hosts to serve; *. matches one or more labels. By default those of the listener.";
const RULES: &str = "Rules that select requests and send them to backends.";

pub(super) fn http() -> Schema {
    let matches = json!([{"path": any_path()}]);
    let is_prefix = "size(self.matches) == 1 && self.matches[0].path.type == 'PathPrefix'";
    let replaces_prefix = |of: &str| {
        let by = |filter| format!("has(f.{filter}) && has(f.{filter}.path) && has(f.{filter}.path.replacePrefixMatch)");
        format!("has({of}.filters) && {of}.filters.exists(f, {} || {})", by("urlRewrite"), by("requestRedirect"))
    };
    let (of_rule, of_backend) = (replaces_prefix("self"), replaces_prefix("b"));
    let rule = request_rule(list(http_match()).default(matches.clone())).rule_at(
        "matches",
        &format!("{is_prefix} || !({of_rule} || has(self.backendRefs) && self.backendRefs.exists(b, {of_backend}))"),
        "must be exactly one match of type PathPrefix if a filter uses replacePrefixMatch",
    );
    request_route().field("rules", request_rules(rule).non_empty().default(json!([{"matches": matches}])), RULES)
}

pub(super) fn grpc() -> Schema {
    request_route().field("rules", request_rules(request_rule(list(grpc_match()))), RULES)
}

/// The spec of a TLSRoute since `v1alpha3`.
pub(super) fn tls() -> Schema {
    let hostname = common::hostname().rule("!isIP(self)", "must not be an IP address");
    stream().required("hostnames", list(hostname).non_empty().at_most(1024), "Server names to serve.")
}

pub(super) fn tls_v1alpha2() -> Schema {
    stream_v1alpha2().field("hostnames", list(common::hostname()).at_most(1024), HOSTNAMES)
}

/// The spec of a TCPRoute or a UDPRoute.
pub(super) fn stream() -> Schema {
    route().required("rules", list(stream_rule()).non_empty().at_most(1), "The one rule, which names the backends.")
}

pub(super) fn stream_v1alpha2() -> Schema {
    route().required("rules", named_rules(stream_rule()).non_empty(), "Rules that name the backends.")
}

fn route() -> Schema {
    let parent = common::gateway_reference()
        .field("sectionName", common::dns_name(), "Name of one listener, or of one port of a Service.")
        .field("port", common::port(), "Selects the listeners, or the port of a Service, with this number.");
    let is_same = common::same(&["group", "kind", "name"], &["__namespace__"]);
    let differs = "(has(a.sectionName) == has(b.sectionName)) && (has(a.sectionName) && a.sectionName != b.sectionName \
                   || has(a.port) && has(b.port) && a.port != b.port)";
    let parents = list(parent).at_most(32).rule(
        &format!("self.all(a, self.exists_one(b, {is_same} && !({differs})))"),
        "references to the same parent must each have a different sectionName or port",
    );
    object().field("parentRefs", parents, "Gateways, ListenerSets or Services that the route attaches to.")
}

fn named_rules(rule: Schema) -> Schema {
    list(rule).at_most(16).rule(
        "self.all(a, !has(a.name) || self.exists_one(b, has(b.name) && b.name == a.name))",
        "the names of rules must be unique",
    )
}

fn rule() -> Schema {
    object().field("name", common::dns_name(), "Name of the rule.")
}

fn backend() -> Schema {
    let weight = int32().range(0, 1_000_000).default(1);
    common::backend_reference().field("weight", weight, "Share of the traffic, relative to the other backends.")
}

fn stream_rule() -> Schema {
    rule().required("backendRefs", list(backend()).non_empty().at_most(16), "Receivers of the traffic.")
}

fn request_route() -> Schema {
    route().field("hostnames", list(common::hostname()).at_most(16), HOSTNAMES)
}

fn request_rules(rule: Schema) -> Schema {
    named_rules(rule).rule(
        "self.map(r, has(r.matches) ? size(r.matches) : 0).sum() <= 128",
        "all rules together may have at most 128 matches",
    )
}

/// A rule of an HTTPRoute or a GRPCRoute. Dhow applies the same filters, timeouts and retries to both.
fn request_rule(matches: Schema) -> Schema {
    let filters = filters();
    let backend = backend().field("filters", filters.clone(), "Filters for the requests to this backend.");
    rule()
        .field("matches", matches.at_most(64), "The rule applies to a request that meets any of these.")
        .field("filters", filters, "Filters for all requests of the rule.")
        .field("backendRefs", list(backend).at_most(16), "Receivers of the requests.")
        .field("timeouts", timeouts(), "Time limits; 0s disables one.")
        .field("retry", retry(), "Repeats requests that fail.")
        .field("sessionPersistence", session(), "Sends the requests of a session to the same endpoint.")
        .rule_at(
            "backendRefs",
            "!has(self.backendRefs) || size(self.backendRefs) == 0 || !has(self.filters) \
             || !self.filters.exists(f, has(f.requestRedirect))",
            "must be empty if the rule has a RequestRedirect filter",
        )
}

fn any_path() -> Tree {
    json!({"type": "PathPrefix", "value": "/"})
}

fn http_match() -> Schema {
    let literal = |condition: &str| format!("self.type == 'RegularExpression' || {condition}");
    let path = object()
        .field("type", one_of(&["Exact", "PathPrefix", "RegularExpression"]).default("PathPrefix"), "Comparison.")
        .field("value", string().with("maxLength", 1024).default("/"), "A prefix matches whole segments.")
        .rule_at("value", &literal("self.value.startsWith('/')"), "must start with /")
        .rule_at(
            "value",
            &literal(&format!("self.value.matches(\"{URL_PATH}\")")),
            "must contain only characters that are valid in a URL's path; percent-encode the others",
        )
        .rule_at(
            "value",
            &literal("!self.value.matches('//|%2[fF]|/[.][.]?(/|$)')"),
            "must not contain //, %2F or the segments . and ..",
        );
    object()
        .field("path", path.default(any_path()), "Condition on the path.")
        .field("method", one_of(&METHODS), "Required method.")
        .field("headers", named_values(header_value()), "Conditions on headers, which must all hold.")
        .field("queryParams", named_values(text(1024)), "Conditions on query parameters, which must all hold.")
}

fn grpc_match() -> Schema {
    let name = string().with("maxLength", 1024);
    let literal = |field: &str, pattern: &str| {
        format!("self.type != 'Exact' || !has(self.{field}) || self.{field}.matches('^{pattern}$')")
    };
    let word = "[A-Za-z_][A-Za-z_0-9]*";
    let method = object()
        .field("type", comparison(), "Comparison.")
        .field("service", name.clone(), "Service, with its package; any by default.")
        .field("method", name, "Method; any by default.")
        .rule("has(self.service) || has(self.method)", "service or method must be set")
        .rule_at("service", &literal("service", &format!("[.]?{word}([.]{word})*")), "must be identifiers and dots")
        .rule_at("method", &literal("method", word), "must be an identifier");
    object().field("method", method, "Condition on the service and the method.").field(
        "headers",
        named_values(text(4096)),
        "Conditions on metadata, which must all hold.",
    )
}

fn comparison() -> Schema {
    one_of(&["Exact", "RegularExpression"]).default("Exact")
}

fn named_values(value: Schema) -> Schema {
    let condition = object().required("name", token(), "Name.").required("value", value, "Value or pattern.");
    keyed_list("name", condition.field("type", comparison(), "Comparison.")).at_most(16)
}

/// A duration. In addition to the Gateway API's format, Dhow accepts fractions such as `1.5s`.
fn duration() -> Schema {
    string().pattern("^([0-9]{1,5}([.][0-9]{1,9})?(h|m|s|ms)){1,4}$")
}

fn timeouts() -> Schema {
    object()
        .field("request", duration(), "Limit for the whole request, such as 30s.")
        .field("backendRequest", duration(), "Limit for each attempt.")
        .rule_at(
            "backendRequest",
            "!has(self.request) || !has(self.backendRequest) || duration(self.request) == duration('0s') \
             || duration(self.backendRequest) <= duration(self.request)",
            "must not be longer than request",
        )
}

fn retry() -> Schema {
    object()
        .field("codes", set(integer().range(400, 599)), "Statuses that cause a retry.")
        .field("attempts", integer().with("minimum", 1), "Maximum number of retries.")
        .field("backoff", duration(), "Minimum delay between attempts.")
}

fn session() -> Schema {
    let lifetime = one_of(&["Permanent", "Session"]).default("Session");
    let cookie = object().field("lifetimeType", lifetime, "Whether the cookie outlasts the browser's session.");
    object()
        .field("type", one_of(&["Cookie", "Header"]).default("Cookie"), "Carrier of the session.")
        .field("sessionName", string().with("maxLength", 128), "Name of the cookie or the header.")
        .field("absoluteTimeout", duration(), "Maximum duration of a session.")
        .field("cookieConfig", cookie, "Settings of the cookie.")
        .rule_at("cookieConfig", "self.type == 'Cookie' || !has(self.cookieConfig)", "requires the type Cookie")
        .rule_at(
            "absoluteTimeout",
            "has(self.absoluteTimeout) || !has(self.cookieConfig) || self.cookieConfig.lifetimeType == 'Session'",
            "must be set for a Permanent cookie",
        )
}
