//! The filters of HTTPRoutes and GRPCRoutes, and the parts of HTTP messages that they share with matches.

use super::common;
use super::schema::{Schema, boolean, int32, integer, keyed_list, list, object, one_of, set, string, text};

pub(super) const METHODS: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];
/// The characters of a URL's path (RFC 3986).
pub(super) const URL_PATH: &str = "^([-A-Za-z0-9/._~!$&'()*+,;=:@]|%[0-9a-fA-F]{2})+$";

/// The name of a header or of a query parameter: a token (RFC 9110).
pub(super) fn token() -> Schema {
    text(256).pattern("^[-A-Za-z0-9!#$%&'*+.^_`|~]+$")
}

/// The value of a header, which has no control characters but tabs.
pub(super) fn header_value() -> Schema {
    text(4096).pattern(r"^[^\x00-\x08\x0a-\x1f\x7f]+$")
}

/// The filters of a rule or of a backend.
pub(super) fn filters() -> Schema {
    let variants = [
        ("RequestHeaderModifier", "requestHeaderModifier", headers(), "Changes the request's headers."),
        ("ResponseHeaderModifier", "responseHeaderModifier", headers(), "Changes the response's headers."),
        ("RequestMirror", "requestMirror", mirror(), "Copies requests to a backend and ignores its responses."),
        ("RequestRedirect", "requestRedirect", redirect(), "Answers with a redirect."),
        ("URLRewrite", "urlRewrite", new_url(), "Changes the host or the path that the backend sees."),
        ("ExtensionRef", "extensionRef", common::local_reference(), "A filter that another object defines."),
        ("CORS", "cors", cors(), "Allows requests from pages of other origins."),
        ("ExternalAuth", "externalAuth", external_auth(), "Asks a server whether to allow each request."),
    ];
    let types = one_of(&variants.each_ref().map(|(name, ..)| *name));
    let filter = variants.into_iter().fold(
        object().required("type", types, "Type of the filter, which selects one of the other fields."),
        |filter, (name, field, schema, description)| filter.variant(("type", name), field, schema, description),
    );
    list(filter)
        .at_most(16)
        .rule(
            "['RequestHeaderModifier', 'ResponseHeaderModifier', 'CORS'].all(t, size(self.filter(f, f.type == t)) < 2)",
            "RequestHeaderModifier, ResponseHeaderModifier and CORS may each appear only once",
        )
        .rule(
            "size(self.filter(f, f.type == 'RequestRedirect' || f.type == 'URLRewrite')) < 2",
            "only one filter may be a RequestRedirect or a URLRewrite",
        )
}

fn headers() -> Schema {
    let header = object().required("name", token(), "Name, in any case.").required("value", header_value(), "Value.");
    let headers = keyed_list("name", header).at_most(16);
    object()
        .field("set", headers.clone(), "Headers that replace those of the same name.")
        .field("add", headers, "Headers to append.")
        .field("remove", set(string()).at_most(16), "Names of headers to remove.")
}

fn mirror() -> Schema {
    let fraction = object()
        .required("numerator", int32().with("minimum", 0), "Numerator.")
        .field("denominator", int32().with("minimum", 1).default(100), "Denominator.")
        .rule_at("numerator", "self.denominator >= self.numerator", "must not exceed the denominator");
    object()
        .required("backendRef", common::backend_reference(), "The receiver of the copies.")
        .field("percent", int32().range(0, 100), "Share of requests to copy; all by default.")
        .field("fraction", fraction, "The same share as a fraction.")
        .rule_at("fraction", "!has(self.fraction) || !has(self.percent)", "must not be set together with percent")
}

fn new_url() -> Schema {
    let value = string().with("maxLength", 1024);
    let path = object()
        .required("type", one_of(&["ReplaceFullPath", "ReplacePrefixMatch"]), "The part to replace.")
        .variant(("type", "ReplaceFullPath"), "replaceFullPath", value.clone(), "Replaces the whole path.")
        .variant(("type", "ReplacePrefixMatch"), "replacePrefixMatch", value, "Replaces the matched prefix.");
    object().field("hostname", common::dns_name(), "New host.").field("path", path, "New path.")
}

fn redirect() -> Schema {
    let status = integer().with("enum", [301, 302, 303, 307, 308].as_slice()).default(302);
    new_url()
        .field("scheme", one_of(&["http", "https"]), "New scheme.")
        .field("port", common::port(), "New port; by default that of the new scheme, or else of the listener.")
        .field("statusCode", status, "Status of the response.")
}

fn cors() -> Schema {
    let or_all = |items: Schema, count: u32| {
        set(items).at_most(count).rule("size(self) < 2 || !('*' in self)", "* must be the only item")
    };
    let origin = text(253).pattern("^([*]|https?://([*]|([*][.])?[-a-zA-Z0-9]+([.][-a-zA-Z0-9]+)*)(:[0-9]{1,5})?)$");
    let method = one_of(&[METHODS.as_slice(), &["*"]].concat());
    object()
        .field("allowOrigins", or_all(origin, 64), "Allowed origins, such as https://*.example.com, or *.")
        .field("allowMethods", or_all(method, 9), "Allowed methods, or *.")
        .field("allowHeaders", or_all(token(), 64), "Allowed request headers, or *.")
        .field("allowCredentials", boolean(), "Whether requests may have cookies and other credentials.")
        .field("exposeHeaders", set(token()).at_most(64), "Response headers that scripts may read.")
        .field("maxAge", int32().with("minimum", 1).default(5), "Seconds for which a preflight may be cached.")
}

fn external_auth() -> Schema {
    let names = set(string()).at_most(64);
    let grpc = object().field("allowedHeaders", names.clone(), "Request headers to send to the server.");
    let http = grpc
        .clone()
        .field("allowedResponseHeaders", names, "Headers of the server's response to add to the request.")
        .field("path", string().with("maxLength", 1024).pattern(URL_PATH), "Prefix for the request's path.");
    let body = object().field("maxSize", integer(), "Maximum size in bytes.");
    object()
        .required("backendRef", common::backend_reference(), "The authorization server.")
        .required("protocol", one_of(&["HTTP", "GRPC"]), "Protocol of the server.")
        .variant(("protocol", "HTTP"), "http", http, "Settings for HTTP.")
        .variant(("protocol", "GRPC"), "grpc", grpc, "Settings for gRPC.")
        .field("forwardBody", body, "Sends the request's body to the server.")
}
