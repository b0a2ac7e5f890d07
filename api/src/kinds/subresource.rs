//! Subresources: their names, verbs, and request and response types.

use super::Kind;

/// Something that hangs below an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subresource {
    /// `/approval`
    Approval,
    /// `/status`
    Status,
    /// `/scale`
    Scale,
    /// `/log`
    Log,
    /// `/exec`
    Exec,
    /// `/attach`
    Attach,
    /// `/portforward`
    PortForward,
    /// `/proxy`
    Proxy,
    /// `/binding`
    Binding,
    /// `/eviction`
    Eviction,
    /// `/ephemeralcontainers`
    EphemeralContainers,
    /// `/resize`
    Resize,
    /// `/token`
    Token,
    /// `/finalize`
    Finalize,
}

impl Subresource {
    /// The last part of the path.
    pub fn name(self) -> &'static str {
        match self {
            Subresource::Approval => "approval",
            Subresource::Status => "status",
            Subresource::Scale => "scale",
            Subresource::Log => "log",
            Subresource::Exec => "exec",
            Subresource::Attach => "attach",
            Subresource::PortForward => "portforward",
            Subresource::Proxy => "proxy",
            Subresource::Binding => "binding",
            Subresource::Eviction => "eviction",
            Subresource::EphemeralContainers => "ephemeralcontainers",
            Subresource::Resize => "resize",
            Subresource::Token => "token",
            Subresource::Finalize => "finalize",
        }
    }

    /// What can be done with it, in discovery's order.
    pub fn verbs(self) -> &'static [&'static str] {
        match self {
            Subresource::Approval | Subresource::Status | Subresource::Scale => &["get", "patch", "update"],
            Subresource::EphemeralContainers | Subresource::Resize => &["get", "patch", "update"],
            Subresource::Log => &["get"],
            Subresource::Exec | Subresource::Attach | Subresource::PortForward => &["create", "get"],
            Subresource::Proxy => &["create", "delete", "get", "patch", "update"],
            Subresource::Binding | Subresource::Eviction | Subresource::Token => &["create"],
            Subresource::Finalize => &["update"],
        }
    }

    /// Group, version and kind of what is read and written there.
    pub fn response(self, parent: &Kind) -> (&str, &str, &str) {
        match self {
            Subresource::Scale => ("autoscaling", "v1", "Scale"),
            Subresource::Eviction => ("policy", "v1", "Eviction"),
            Subresource::Token => ("authentication.k8s.io", "v1", "TokenRequest"),
            Subresource::Binding => ("", "v1", "Binding"),
            Subresource::Exec => ("", "v1", "PodExecOptions"),
            Subresource::Attach => ("", "v1", "PodAttachOptions"),
            Subresource::PortForward => ("", "v1", "PodPortForwardOptions"),
            Subresource::Proxy if parent.plural() == "nodes" => ("", "v1", "NodeProxyOptions"),
            Subresource::Proxy if parent.plural() == "services" => ("", "v1", "ServiceProxyOptions"),
            Subresource::Proxy => ("", "v1", "PodProxyOptions"),
            Subresource::Approval
            | Subresource::Status
            | Subresource::Log
            | Subresource::EphemeralContainers
            | Subresource::Resize
            | Subresource::Finalize => (parent.group(), parent.version(), parent.kind()),
        }
    }
}
