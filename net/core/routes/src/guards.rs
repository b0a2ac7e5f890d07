//! The ingress-nginx annotations that restrict access and that the proxy cannot enforce.

/// The routes that are closed in place of a guard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Closes {
    #[default]
    Nothing,
    /// Those of the Ingress.
    Paths,
    /// Also those that other Ingresses of the namespace have for its hosts: nginx applies the guard to a whole server.
    Hosts,
}

/// Classifies an unsupported annotation. `client_check` is the value of `auth-tls-verify-client`.
pub(crate) fn closes(name: &str, value: &str, client_check: &str) -> Closes {
    match name {
        _ if value.is_empty() => Closes::Nothing,
        "auth-tls-error-page" => Closes::Nothing,
        _ if name.starts_with("auth-tls-") && client_check == "off" => Closes::Nothing,
        _ if name.starts_with("auth-tls-") || name == "server-snippet" => Closes::Hosts,
        // Every request is checked, over pooled connections.
        _ if name.starts_with("auth-cache-") || name.starts_with("auth-keepalive") => Closes::Nothing,
        // A snippet can contain any directive, such as `deny all`.
        _ if name.starts_with("auth-") || name.ends_with("-snippet") => Closes::Paths,
        "enable-modsecurity" | "enable-owasp-core-rules" if !is_off(value) => Closes::Paths,
        _ => Closes::Nothing,
    }
}

pub(crate) fn is_off(value: &str) -> bool {
    ["off", "false", "f", "0"].iter().any(|off| value.eq_ignore_ascii_case(off))
}
