//! The specs of GatewayClass, Gateway and ListenerSet.

use super::common::{self, KEY, PATH, domain};
use super::schema::{Schema, keyed_list, list, map, object, one_of, string, text};
use dhow_routes::gateway::GROUP;
use serde_json::json;

pub(super) fn class() -> Schema {
    let controller = text(253).pattern(format!("^{}/{PATH}$", domain())).rule("self == oldSelf", "is immutable");
    object()
        .required("controllerName", controller, "The controller that serves the Gateways of this class.")
        .field("description", string().with("maxLength", 64), "Free text.")
        .field("parametersRef", common::reference(), "An object with settings for the controller.")
}

pub(super) fn gateway() -> Schema {
    let allowed = object().field("namespaces", namespaces("None"), "Namespaces whose ListenerSets may attach.");
    object()
        .required("gatewayClassName", text(253), "Name of the GatewayClass.")
        .required("listeners", listeners(), "Ports and hosts on which the Gateway accepts traffic.")
        .field("addresses", addresses(), "Requested addresses. Without any, the controller assigns them.")
        .field("allowedListeners", allowed, "ListenerSets that may add listeners; none by default.")
        .field("infrastructure", infrastructure(), "Settings for the objects that implement the Gateway.")
        .field("tls", gateway_tls(), "Client certificates, in both directions.")
}

pub(super) fn listener_set() -> Schema {
    object().required("parentRef", common::gateway_reference(), "The Gateway that gets the listeners.").required(
        "listeners",
        listeners(),
        "Listeners in addition to those of the Gateway.",
    )
}

fn listeners() -> Schema {
    let protocol = text(255).pattern(format!("^([a-zA-Z0-9]([-a-zA-Z0-9]*[a-zA-Z0-9])?|{}/[A-Za-z0-9]+)$", domain()));
    let listener = object()
        .required("name", common::dns_name(), "Name, which routes can give as their sectionName.")
        .required("port", common::port(), "Port number.")
        .required("protocol", protocol, "HTTP, HTTPS, TLS, TCP or UDP.")
        .field("hostname", common::hostname(), "Host to serve; *. matches one or more labels. All hosts by default.")
        .field("tls", listener_tls(), "TLS settings, for the protocols HTTPS and TLS.")
        .field("allowedRoutes", allowed_routes(), "Routes that may attach.")
        .rule_at(
            "tls",
            "!has(self.tls) || !(self.protocol in ['HTTP', 'TCP', 'UDP'])",
            "must not be set for the protocols HTTP, TCP and UDP",
        )
        .rule_at("tls", "has(self.tls) || self.protocol != 'TLS'", "must be set for the protocol TLS")
        .rule_at(
            "tls.mode",
            "!has(self.tls) || self.protocol != 'HTTPS' || self.tls.mode == 'Terminate'",
            "must be Terminate for the protocol HTTPS",
        )
        .rule_at(
            "hostname",
            "!has(self.hostname) || !(self.protocol in ['TCP', 'UDP'])",
            "must not be set for the protocols TCP and UDP",
        );
    keyed_list("name", listener).non_empty().at_most(64).rule(
        &format!("self.all(a, self.exists_one(b, {}))", common::same(&["port", "protocol"], &["hostname"])),
        "listeners must differ in their port, protocol or hostname",
    )
}

fn listener_tls() -> Schema {
    // Earlier releases stored this field. Pruning it would open such a listener to clients without a certificate.
    let removed = object()
        .with("x-kubernetes-preserve-unknown-fields", true)
        .rule("false", "was removed in Gateway API 1.4; use spec.tls.frontend of the Gateway");
    object()
        .field("mode", one_of(&["Terminate", "Passthrough"]).default("Terminate"), "Whether the Gateway decrypts.")
        .field("certificateRefs", list(common::secret_reference()).at_most(64), "Secrets of type kubernetes.io/tls.")
        .field("options", common::options(), "Settings for the controller.")
        .field("frontendValidation", removed, "Removed: use spec.tls.frontend of the Gateway.")
        .rule_at(
            "certificateRefs",
            "self.mode != 'Terminate' || has(self.certificateRefs) && size(self.certificateRefs) > 0 \
             || has(self.options) && size(self.options) > 0",
            "mode Terminate needs certificateRefs or options",
        )
}

fn allowed_routes() -> Schema {
    let kind =
        object().field("group", common::group().default(GROUP), "API group.").required("kind", common::kind(), "Kind.");
    object()
        .field("namespaces", namespaces("Same"), "Namespaces whose routes may attach.")
        .field("kinds", list(kind).at_most(8), "Kinds of routes; by default all that fit the protocol.")
        .default(json!({"namespaces": {"from": "Same"}}))
}

fn namespaces(default: &str) -> Schema {
    let requirement = object()
        .required("key", string(), "Key of the label.")
        .required("operator", string(), "In, NotIn, Exists or DoesNotExist.")
        .field("values", list(string()), "Values for In and NotIn.");
    let selector = object()
        .field("matchLabels", map(string()), "Labels that must have these values.")
        .field("matchExpressions", list(requirement), "Requirements that must all hold.")
        .with("x-kubernetes-map-type", "atomic");
    object()
        .field("from", one_of(&["All", "Selector", "Same", "None"]).default(default), "The set of namespaces.")
        .field("selector", selector, "Labels of the namespaces, if from is Selector.")
        .default(json!({"from": default}))
}

fn addresses() -> Schema {
    let kind = text(253).pattern(format!("^(Hostname|IPAddress|NamedAddress|{}/{PATH})$", domain()));
    let address = object()
        .field("type", kind.default("IPAddress"), "IPAddress, Hostname, or a type with a domain prefix.")
        .field("value", string().with("maxLength", 253), "The address. Without it, the controller assigns one.")
        .rule_at("value", "self.type != 'IPAddress' || !has(self.value) || isIP(self.value)", "must be an IP address")
        .rule_at(
            "value",
            &format!("self.type != 'Hostname' || !has(self.value) || self.value.matches('^([*][.])?{}$')", domain()),
            "must be a DNS name in lower case",
        );
    let is_unique = format!("self.exists_one(b, {})", common::same(&["type"], &["value"]));
    list(address).at_most(16).rule(
        &format!("self.all(a, !has(a.value) || !(a.type in ['IPAddress', 'Hostname']) || {is_unique})"),
        "addresses must be unique",
    )
}

fn infrastructure() -> Schema {
    let with_keys = |map: Schema| {
        let rule = format!("self.all(k, k.matches('^({}/)?{KEY}$') && size(k.split('/')[0]) < 253)", domain());
        map.rule(&rule, "each key must be a name of up to 63 characters, with an optional DNS prefix and slash")
    };
    let value = string().with("maxLength", 63).pattern("^(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?$");
    object()
        .field("labels", with_keys(map(value).with("maxProperties", 8)), "Labels for those objects.")
        .field("annotations", with_keys(common::options()), "Annotations for those objects.")
        .field("parametersRef", common::local_reference(), "An object with settings for the controller.")
}

fn gateway_tls() -> Schema {
    let mode = one_of(&["AllowValidOnly", "AllowInsecureFallback"]).default("AllowValidOnly");
    let authorities = list(common::reference()).non_empty().at_most(16);
    let validation = object()
        .required("caCertificateRefs", authorities, "ConfigMaps with trusted certificates in ca.crt.")
        .field("mode", mode, "Whether a client needs a valid certificate.");
    let clients = object().field("validation", validation, "Verification of client certificates.");
    let of_port =
        object().required("port", common::port(), "Port number.").required("tls", clients.clone(), "Its settings.");
    let frontend = object().required("default", clients, "Settings for all HTTPS listeners.").field(
        "perPort",
        keyed_list("port", of_port).at_most(64),
        "Settings that replace the default for one port.",
    );
    let backend = object().field("clientCertificateRef", common::secret_reference(), "Certificate for backends.");
    object().field("frontend", frontend, "Connections from clients.").field(
        "backend",
        backend,
        "Connections to backends.",
    )
}
