//! Interprets the settings of containerd's Wasm shims, those of Spin and runwasi, in a Pod's manifest.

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

/// Returns the ports of an HTTP handler, and a warning if they differ from the address in its environment.
pub fn http_ports(pod: &Pod, container: &Container, env: &Env) -> (Vec<u16>, Option<Notice>) {
    let address = ADDRESSES.into_iter().find_map(|name| Some((name, value(env, name)?)));
    let wanted = address.and_then(|(_, address)| port_of(address));
    let mut ports: Vec<u16> = spec::tcp_ports(container).collect();
    if ports.is_empty() {
        ports = implied_ports(pod, container, wanted);
    }
    let warning = address.and_then(|(name, address)| {
        let why = match wanted {
            None => "it is not of the form `0.0.0.0:PORT`".to_owned(),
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
    (ports, warning)
}

/// Returns the shim's port, and the default port, for which earlier releases made users change their Services. Neither
/// is taken from another container.
fn implied_ports(pod: &Pod, container: &Container, wanted: Option<u16>) -> Vec<u16> {
    let mut taken = Vec::new();
    for other in eviction::containers(pod).filter(|other| other.name != container.name) {
        let declared: Vec<u16> = spec::tcp_ports(other).collect();
        if declared.is_empty() {
            let addresses = other.env.iter().flatten().filter(|it| ADDRESSES.contains(&it.name.as_str()));
            taken.extend(addresses.filter_map(|it| port_of(it.value.as_deref()?)));
            // A second handler has an address so that the first one can have the default.
            let has_class = pod.spec.as_ref().is_some_and(|spec| spec.runtime_class_name.is_some());
            if wanted.is_some() && (has_class || entry::names_program(other)) {
                taken.push(HTTP_PORT_DEFAULT);
            }
        }
        taken.extend(declared);
    }
    let of_spin = (wanted.is_none() && is_for_spin(pod, container)).then_some(SPIN_PORT);
    let defaults = of_spin.into_iter().chain([HTTP_PORT_DEFAULT]).filter(|port| !taken.contains(port));
    let mut ports: Vec<u16> = wanted.into_iter().chain(defaults).collect();
    ports.dedup();
    if ports.is_empty() {
        // The container then fails, and names the conflict.
        ports.push(HTTP_PORT_DEFAULT);
    }
    ports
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

/// Returns the variables to add for Spin's shim, where `API_KEY` sets the application variable `api_key`.
pub fn prefixed_variables(component: &SpinComponent, env: &Env) -> Vec<(String, String)> {
    let prefixed = |variable: &String| {
        let plain = variable.to_ascii_uppercase();
        let name = format!("{VARIABLE_PREFIX}{plain}");
        let given = value(env, &plain).filter(|_| value(env, &name).is_none())?;
        Some((name, given.to_owned()))
    };
    component.application_variables.keys().filter_map(prefixed).collect()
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
