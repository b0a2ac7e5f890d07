//! Headings for long lists of options. They go by name, so an option has the same heading in every command.

use clap::Command;

/// A heading, and the prefixes of its options. The first match counts; other options stay under "Options".
type Heading = (&'static str, &'static [&'static str]);

const OF_SERVERS: &[Heading] = &[
    ("Ingress and certificates", &["ingress-", "acme-"]),
    (
        "Network",
        &[
            "tls-san",
            "node-ip",
            "node-interface",
            "cluster-cidr",
            "service-cidr",
            "node-cidr",
            "load-balancer",
            "gateway-",
            "proxy-",
        ],
    ),
    ("Preset join tokens", &["agent-token", "control-token"]),
    ("Authentication", &["authentication-", "oidc-", "token-auth"]),
    ("Security", &["defaults", "hardened", "membership-", "outer-", "deny-", "encryption-", "keep-secrets"]),
    ("Audit log", &["audit-"]),
    ("Joining a cluster", &["server", "join", "token"]),
    ("Backups", &["backup"]),
    ("Logs, metrics and traces", &["log-", "otlp-", "metrics-", "ready-"]),
    ("Access to the host", &["allow-", "file-image", "share", "serial-", "gpio-", "i2c-"]),
    ("Pods and images", &["scheduler-", "eviction-", "scrub-", "shutdown-", "registry-", "compile", "pulley"]),
];
const OF_RUN: &[Heading] =
    &[("Container", &["env", "volume", "secret", "memory", "cpu"]), ("Network", &["port", "internal", "host"])];
const OF_OBJECTS: &[Heading] =
    &[("Selection", &["filename", "recursive", "selector", "field-selector", "all", "container"])];

pub(super) fn group(verb: Command) -> Command {
    let headings = match verb.get_name() {
        "up" | "server" | "agent" => OF_SERVERS,
        "run" => OF_RUN,
        "get" | "delete" | "logs" => OF_OBJECTS,
        _ => return verb,
    };
    verb.mut_args(|arg| {
        let name = arg.get_long().filter(|_| arg.get_help_heading().is_none()).unwrap_or_default();
        match headings.iter().find(|(_, prefixes)| prefixes.iter().any(|prefix| name.starts_with(prefix))) {
            Some((heading, _)) => arg.help_heading(*heading),
            None => arg,
        }
    })
}
