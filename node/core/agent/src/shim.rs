//! Interprets the settings of containerd's Wasm shims, those of Spin and runwasi, in a Pod's manifest.

use std::collections::BTreeSet;

use dhow_runtime_contract::{HTTP_PORT_DEFAULT, SpinComponent};
use dhow_spin::VARIABLE_PREFIX;

use crate::entry::{self, Notice};
use crate::k8s::{Container, Pod};
use crate::{eviction, spec};

/// The variable that selects components of a Spin application.
const COMPONENTS_TO_RETAIN: &str = "SPIN_COMPONENTS_TO_RETAIN";
/// The file from which Spin's shim reads its runtime configuration, and what to do instead.
pub const RUNTIME_CONFIG: (&str, &str) =
    ("/runtime-config.toml", "configure stores, databases and variables with volumes and environment variables");
/// The same for the manifest in an image that Docker has built.
pub const MANIFEST: (&str, &str) = ("/spin.toml", "publish the application with `dhow push` or `spin registry push`");

/// The default port of Spin's shim. That of runwasi is [`HTTP_PORT_DEFAULT`].
const SPIN_PORT: u16 = 80;
/// The variables that set a handler's address.
const ADDRESSES: [&str; 2] = ["SPIN_HTTP_LISTEN_ADDR", "WASMTIME_HTTP_PROXY_SOCKET_ADDR"];
/// The variables that have no effect, each with what to do instead.
const UNUSED: [(&str, &str); 2] = [
    ("SPIN_MAX_INSTANCE_MEMORY", "set `resources.limits.memory`, which limits all instances together"),
    ("WASMTIME_HTTP_BACKLOG", "remove it, because the backlog is fixed"),
];
/// The variables that configure the telemetry of Spin's shim. Elsewhere, they are for the program's own exporter.
const TELEMETRY: [&str; 4] = [
    "OTEL_EXPORTER_OTLP_ENDPOINT",
    "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
    "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT",
    "OTEL_EXPORTER_OTLP_LOGS_ENDPOINT",
];

type Env = [(String, String)];

/// Whether a container was written for Spin's shim.
pub fn is_for_spin(pod: &Pod, container: &Container) -> bool {
    let class = pod.spec.as_ref().and_then(|spec| spec.runtime_class_name.as_deref()).unwrap_or_default();
    class.split(['-', '.']).any(|word| word == "spin") || entry::named(container).is_some_and(|(file, _)| file == "/")
}

/// Returns the ports of an HTTP handler, and warnings if they are not those that a shim would give it.
pub fn http_ports(pod: &Pod, container: &Container, env: &Env) -> (Vec<u16>, Vec<Notice>) {
    let address = ADDRESSES.into_iter().find_map(|name| Some((name, value(env, name)?)));
    let wanted = address.and_then(|(_, address)| port_of(address));
    let declared: Vec<u16> = spec::tcp_ports(container).collect();
    let is_implied = declared.is_empty();
    let (ports, conflict) = if is_implied { implied_ports(pod, container, wanted) } else { (declared, None) };
    let warning = address.and_then(|(name, address)| {
        let why = match wanted {
            None => "it is not of the form `0.0.0.0:PORT`".to_owned(),
            Some(port) if !ports.contains(&port) && is_implied => {
                format!("another container declares port {port}, so the handler is served on port {}", ports[0])
            }
            Some(port) if !ports.contains(&port) => {
                format!("the handler is served on port {}; declare {port} as a `containerPort`", ports[0])
            }
            Some(_) if address.starts_with("0.0.0.0:") || address.starts_with("[::]:") => return None,
            Some(port) => {
                format!("port {port} is served on all addresses of the Pod; restrict it with a NetworkPolicy")
            }
        };
        Some(ignored(container, name, &why))
    });
    (ports, warning.into_iter().chain(conflict).collect())
}

/// Returns the shim's port, and the default port, for which earlier releases made users change their Services. The
/// manifest does not say whether another container is a handler or which ports it opens, so where that matters, the
/// handler gets what those releases gave it, and a warning.
fn implied_ports(pod: &Pod, container: &Container, wanted: Option<u16>) -> (Vec<u16>, Option<Notice>) {
    let mut declared = Vec::new();
    let mut addressed = Vec::new();
    let mut unknown = None;
    // Another handler that gets the default port besides its address.
    let mut rival = None;
    let mut is_earlier = true;
    for other in eviction::containers(pod) {
        if other.name == container.name {
            is_earlier = false;
        } else if spec::tcp_ports(other).next().is_some() {
            declared.extend(spec::tcp_ports(other));
        } else if let Some(port) = literal_port(other).filter(|port| Some(*port) != wanted) {
            addressed.push(port);
            rival = rival.or((is_earlier || wanted.is_none()).then_some(&other.name));
        } else {
            unknown = unknown.or(Some(&other.name));
        }
    }
    let is_free = |port: &u16| !declared.contains(port) && !addressed.contains(port);
    let of_spin = Some(SPIN_PORT).filter(|port| wanted.is_none() && is_for_spin(pod, container) && is_free(port));
    let own = wanted.filter(|port| !declared.contains(port)).or(of_spin.filter(|_| unknown.is_none()));
    // A handler without another port then fails if the default is in use, and names the conflict.
    let has_default = own.is_none() || (rival.is_none() && is_free(&HTTP_PORT_DEFAULT));
    let mut ports: Vec<u16> = own.into_iter().chain(has_default.then_some(HTTP_PORT_DEFAULT)).collect();
    ports.dedup();
    let why = match (own, of_spin.and(unknown), rival) {
        (None, Some(other), _) => format!("and not on port {SPIN_PORT}, which container \"{other}\" may open"),
        (None, None, Some(other)) => format!("which container \"{other}\" also gets if it is a handler"),
        _ => return (ports, None),
    };
    let message = format!(
        "Container \"{}\" is served on port {HTTP_PORT_DEFAULT}, {why}; declare the `containerPort` of each container \
         that listens",
        container.name
    );
    (ports, Some(Notice::warning("SettingIgnored", message)))
}

/// Returns the port of an address variable whose value is in the manifest.
fn literal_port(container: &Container) -> Option<u16> {
    let find = |name: &str| container.env.iter().flatten().rfind(|variable| variable.name == name);
    port_of(ADDRESSES.into_iter().find_map(find)?.value.as_deref()?)
}

fn port_of(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok().filter(|port| *port > 0)
}

/// Returns a warning for each variable that a shim reads and a node does not.
pub fn unused_variables(pod: &Pod, container: &Container, env: &Env) -> Vec<Notice> {
    let telemetry =
        TELEMETRY.map(|name| (name, "to export the traces of requests, start the nodes with `--otlp-endpoint`"));
    let telemetry = telemetry.into_iter().filter(|_| is_for_spin(pod, container));
    let set = UNUSED.into_iter().chain(telemetry).filter(|(name, _)| value(env, name).is_some());
    set.map(|(name, remedy)| ignored(container, name, remedy)).collect()
}

/// Returns the warning for a variable or a file.
pub fn ignored(container: &Container, setting: &str, why: &str) -> Notice {
    let message = format!("The node does not apply `{setting}` of container \"{}\": {why}", container.name);
    Notice::warning("SettingIgnored", message)
}

/// Returns the variables to add for Spin's shim, where `API_KEY` sets the application variable `api_key`. Only those
/// that the container declares count: `HOSTNAME` or a service link must not replace an application's default.
pub fn prefixed_variables<'a>(
    components: impl Iterator<Item = &'a SpinComponent>,
    env: &Env,
    is_declared: impl Fn(&str) -> bool,
) -> Vec<(String, String)> {
    let prefixed = |variable: &String| {
        let plain = variable.to_ascii_uppercase();
        let name = format!("{VARIABLE_PREFIX}{plain}");
        let given = value(env, &plain).filter(|_| is_declared(&plain) && value(env, &name).is_none())?;
        Some((name, given.to_owned()))
    };
    let variables: BTreeSet<&String> = components.flat_map(|it| it.application_variables.keys()).collect();
    variables.into_iter().filter_map(prefixed).collect()
}

/// Returns the components that `SPIN_COMPONENTS_TO_RETAIN` selects from `all`, or `None` if it is not set.
pub fn retained<'a>(env: &'a Env, all: &[&str]) -> Result<Option<Vec<&'a str>>, String> {
    let list = value(env, COMPONENTS_TO_RETAIN).unwrap_or_default();
    let names: Vec<&str> = list.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
    match names.iter().find(|name| !all.contains(name)) {
        Some(unknown) => Err(format!(
            "`{COMPONENTS_TO_RETAIN}` names the component `{unknown:.100}`, but the application has only: {}",
            all.join(", ")
        )),
        None => Ok((!names.is_empty()).then_some(names)),
    }
}

fn value<'a>(env: &'a Env, name: &str) -> Option<&'a str> {
    env.iter().rfind(|(given, _)| given == name).map(|(_, value)| value.as_str())
}

#[cfg(test)]
mod tests;
