//! The environment of a container: `env`, `envFrom`, service links, `$(VAR)`.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::sync::Arc;

use dhow_api::quantity::Quantity;
use dhow_types::{CLUSTER_DOMAIN, IpPair, Time};
use serde_json::Value;

use crate::k8s::{self, Container, EnvVarSource, PersistentVolumeClaim, Pod, ResourceFieldSelector};
use crate::spec;
use crate::volumes::{CertificateRequest, Credential, PersistentVolume, TokenRequest, TrustBundle};

mod file;

pub use file::{EnvFile, EnvFileContent, EnvFileFault};

/// What a container's variables may have together, but for the service links, and its arguments with what they name: what Linux
/// gives a process for both. The container of more waits.
const TEXT_BYTES_MAX: usize = 2 << 20;
/// The memory of a variable besides its text: two strings and their allocations.
const VARIABLE_BYTES: usize = 64;
/// Maximum variables of a container besides its service links, including those that a later one replaces.
const VARIABLES_MAX: usize = 100_000;

/// The entries of a ConfigMap or a Secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entries {
    /// `data`, of a Secret decoded.
    pub data: BTreeMap<String, Vec<u8>>,
    /// `binaryData` of a ConfigMap, decoded: for volumes only.
    pub binary: BTreeMap<String, Vec<u8>>,
}

impl Entries {
    /// Returns the memory that the entries take.
    pub fn bytes(&self) -> usize {
        self.data.iter().chain(&self.binary).map(|(key, value)| VARIABLE_BYTES + key.len() + value.len()).sum()
    }
}

/// Names of ConfigMaps, Secrets and claims in the pod's namespace, the tokens that it wants, and files in its volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct References {
    pub config_maps: BTreeSet<String>,
    pub secrets: BTreeSet<String>,
    /// PersistentVolumeClaims.
    pub claims: BTreeSet<String>,
    /// Tokens of its service account.
    pub tokens: BTreeSet<TokenRequest>,
    pub certificates: BTreeSet<CertificateRequest>,
    /// Whether it mounts any ClusterTrustBundle.
    pub has_trust_bundles: bool,
    /// Files with variables.
    pub files: BTreeSet<EnvFile>,
}

/// The objects that were asked for and exist.
#[derive(Clone, Debug, Default)]
pub struct Objects {
    /// ConfigMaps by name.
    pub config_maps: BTreeMap<String, Arc<Entries>>,
    /// Secrets by name.
    pub secrets: BTreeMap<String, Arc<Entries>>,
    /// PersistentVolumeClaims by name, with their volumes.
    pub claims: BTreeMap<String, ClaimedVolume>,
    /// Tokens of the pod's service account, or why there is none.
    pub tokens: BTreeMap<TokenRequest, Result<String, String>>,
    /// Certificates of the pod, or why there is none.
    pub certificates: BTreeMap<CertificateRequest, Result<Credential, String>>,
    /// All ClusterTrustBundles by name, if the pod mounts any.
    pub trust_bundles: BTreeMap<String, TrustBundle>,
    /// What the files with variables hold.
    pub files: BTreeMap<EnvFile, EnvFileContent>,
}

/// A claim and the volume that it names.
#[derive(Clone, Debug, Default)]
pub struct ClaimedVolume {
    pub claim: PersistentVolumeClaim,
    /// Its volume, if it has one that exists.
    pub volume: Option<PersistentVolume>,
}

/// Where a pod runs.
#[derive(Clone, Debug)]
pub struct PodLocation {
    /// `spec.nodeName`.
    pub node_name: String,
    /// `status.hostIPs`.
    pub host_ips: IpPair,
    /// `status.podIPs`.
    pub pod_ips: IpPair,
    /// What `limits.cpu` says where there is no limit, in thousandths.
    pub allocatable_cpu_m: i64,
    /// What `limits.memory` says where there is no limit, in bytes.
    pub allocatable_memory: i64,
    /// What `limits.ephemeral-storage` says where there is no limit, in bytes.
    pub allocatable_storage: i64,
    /// When this node began to limit the number of a Pod's variables and the size of its files.
    pub limits_since: Time,
}

impl PodLocation {
    /// Whether the Pod started before those limits, and so is exempt from them.
    pub(crate) fn predates_limits(&self, pod: &Pod) -> bool {
        // A status has whole seconds.
        let started = pod.status.as_ref().and_then(|status| status.start_time);
        started.is_some_and(|started| self.limits_since.ms_since(started.0) >= 1000)
    }
}

/// What a service link needs to know of a Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceLink {
    namespace: Box<str>,
    /// Whether every pod gets it, of whatever namespace.
    is_api: bool,
    /// What a container gets of it, as lines `NAME=value`. Of two with one name the later holds. They are one text because a node
    /// knows all services of the cluster.
    variables: Box<str>,
    /// The memory of these variables in an environment.
    bytes: usize,
}

struct LinkPort {
    name: String,
    protocol: String,
    port: u64,
}

/// Why the environment of a container cannot be made; in a kubelet's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigFault {
    #[error("configmap \"{0}\" not found")]
    NoConfigMap(String),
    #[error("secret \"{0}\" not found")]
    NoSecret(String),
    /// The object has no such key.
    #[error("couldn't find key {key} in {kind} {namespace}/{name}")]
    NoKey {
        /// `ConfigMap` or `Secret`.
        kind: &'static str,
        namespace: String,
        name: String,
        /// The missing key.
        key: String,
    },
    /// No container has written the file.
    #[error("couldn't find {0}")]
    NoFile(EnvFile),
    /// The file is none of variables.
    #[error("couldn't parse {file}: {fault}")]
    BadFile {
        file: EnvFile,
        /// What is wrong, and where.
        fault: EnvFileFault,
    },
    /// The file does not have the variable.
    #[error("environment variable key \"{key}\" not found in {file}")]
    NoFileKey {
        file: EnvFile,
        /// The missing key.
        key: String,
    },
    /// The variables are too long together, or the arguments.
    #[error("argument list too long: the environment and the arguments are each limited to {} MiB", TEXT_BYTES_MAX >> 20)]
    TooLong,
    #[error("a container may have at most {VARIABLES_MAX} environment variables; mount the keys as files")]
    TooMany,
    /// A field path that has no value for a container.
    #[error("unsupported fieldPath: {0}")]
    Field(String),
    /// A resource that cannot be named.
    #[error("unsupported container resource : {0}")]
    Resource(String),
    /// A source that this agent does not know.
    #[error("environment variable `{0}` has a source that this node does not support")]
    Source(String),
}

impl ServiceLink {
    /// From a Service object; `None` if it has no address to link to.
    pub fn of(service: &Value) -> Option<Self> {
        let text = |path: &str| service.pointer(path).and_then(Value::as_str).unwrap_or_default().to_owned();
        let ip = text("/spec/clusterIP");
        if ip.is_empty() || ip == "None" || text("/spec/type") == "ExternalName" {
            return None;
        }
        let ports = service.pointer("/spec/ports").and_then(Value::as_array).into_iter().flatten();
        let ports: Vec<_> = ports
            .filter_map(|port| {
                let text = |key: &str| port.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
                let protocol = text("protocol");
                Some(LinkPort {
                    name: text("name"),
                    protocol: if protocol.is_empty() { "TCP".to_owned() } else { protocol },
                    port: port.get("port")?.as_u64()?,
                })
            })
            .collect();
        let namespace = text("/metadata/namespace");
        let name = text("/metadata/name");
        let variables = variables(&name, &ip, &ports)?;
        let lines = variables.iter().map(|(name, value)| format!("{name}={value}\n"));
        Some(Self {
            is_api: namespace == "default" && name == "kubernetes",
            namespace: namespace.into(),
            variables: lines.collect(),
            bytes: bytes(&variables),
        })
    }

    fn variables(&self) -> impl Iterator<Item = (&str, &str)> {
        self.variables.lines().filter_map(|line| line.split_once('='))
    }
}

/// The variables for a service with these ports; `None` if it has none.
fn variables(name: &str, ip: &str, ports: &[LinkPort]) -> Option<Vec<(String, String)>> {
    let word = |text: &str| text.to_ascii_uppercase().replace('-', "_");
    let service = word(name);
    let first = ports.first()?;
    let host = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
    let url = |p: &LinkPort| format!("{}://{host}:{}", p.protocol.to_ascii_lowercase(), p.port);
    let mut env = vec![
        (format!("{service}_SERVICE_HOST"), ip.to_owned()),
        (format!("{service}_SERVICE_PORT"), first.port.to_string()),
        (format!("{service}_PORT"), url(first)),
    ];
    for port in ports.iter().filter(|p| !p.name.is_empty()) {
        env.push((format!("{service}_SERVICE_PORT_{}", word(&port.name)), port.port.to_string()));
    }
    for port in ports {
        let prefix = format!("{service}_PORT_{}_{}", port.port, port.protocol);
        env.push((prefix.clone(), url(port)));
        env.push((format!("{prefix}_PROTO"), port.protocol.to_ascii_lowercase()));
        env.push((format!("{prefix}_PORT"), port.port.to_string()));
        env.push((format!("{prefix}_ADDR"), ip.to_owned()));
    }
    Some(env)
}

/// The ConfigMaps, Secrets and files that a container's environment needs.
pub fn references(container: &Container) -> References {
    let mut refs = References::default();
    for source in container.env_from.iter().flatten() {
        refs.config_maps.extend(source.config_map_ref.as_ref().map(|r| r.name.clone()));
        refs.secrets.extend(source.secret_ref.as_ref().map(|r| r.name.clone()));
    }
    for source in container.env.iter().flatten().filter_map(|v| v.value_from.as_ref()) {
        refs.config_maps.extend(source.config_map_key_ref.as_ref().map(|r| r.name.clone()));
        refs.secrets.extend(source.secret_key_ref.as_ref().map(|r| r.name.clone()));
        refs.files.extend(source.file_key_ref.as_ref().map(EnvFile::of));
    }
    refs
}

/// The environment of a container: `HOSTNAME`, then `envFrom`, then `env` in order, then the service links that none
/// of them names.
pub fn environment(
    pod: &Pod,
    container: &Container,
    place: &PodLocation,
    objects: &Objects,
    services: &[Arc<ServiceLink>],
) -> Result<Vec<(String, String)>, ConfigFault> {
    let mut env = Ordered::new(hostname(pod), if place.predates_limits(pod) { TEXT_BYTES_MAX } else { VARIABLES_MAX });
    from_objects(container, objects, &mut env)?;
    let links: BTreeMap<&str, &str> = service_links(pod, services).flat_map(ServiceLink::variables).collect();
    for variable in container.env.iter().flatten() {
        let value = match (&variable.value, &variable.value_from) {
            (Some(text), _) if !text.is_empty() => {
                let value = |name: &str| env.get(name).or_else(|| links.get(name).copied());
                // Not made to be refused: one that names others twice, and so on, soon has more than there is memory.
                if parts(text, value).map(str::len).sum::<usize>() > env.room {
                    return Err(ConfigFault::TooLong);
                }
                expand(text, value)
            }
            (_, Some(source)) => match from_source(pod, container, &variable.name, source, place, objects)? {
                Some(value) => value,
                None => continue,
            },
            _ => String::new(),
        };
        env.set(variable.name.clone(), value)?;
    }
    let words = container.command.iter().chain(&container.args).flatten();
    let paths = container.volume_mounts.iter().flatten().filter_map(|mount| mount.sub_path_expr.as_ref());
    let expanded =
        words.chain(paths).flat_map(|text| parts(text, |name| env.get(name).or_else(|| links.get(name).copied())));
    if expanded.map(str::len).sum::<usize>() > TEXT_BYTES_MAX {
        return Err(ConfigFault::TooLong);
    }
    let links = links.into_iter().filter(|(name, _)| !env.positions.contains_key(*name));
    env.all.extend(links.map(|(name, value)| (name.to_owned(), value.to_owned())));
    Ok(env.all)
}

/// Whether the container's `env` or `envFrom` names a variable, as opposed to one that the node adds.
pub fn declares(container: &Container, objects: &Objects, name: &str) -> bool {
    let in_source = container.env_from.iter().flatten().any(|source| {
        let config_map = source.config_map_ref.as_ref().and_then(|it| objects.config_maps.get(&it.name));
        let secret = source.secret_ref.as_ref().and_then(|it| objects.secrets.get(&it.name));
        let key = name.strip_prefix(source.prefix.as_deref().unwrap_or_default());
        key.is_some_and(|key| config_map.into_iter().chain(secret).any(|entries| entries.data.contains_key(key)))
    });
    in_source || container.env.iter().flatten().any(|variable| variable.name == name)
}

/// Returns the memory that an environment takes.
pub fn bytes(env: &[(String, String)]) -> usize {
    env.iter().map(|(name, value)| VARIABLE_BYTES + name.len() + value.len()).sum()
}

/// Returns the memory that service links add to each container's environment, without creating them.
pub fn link_bytes(pod: &Pod, services: &[Arc<ServiceLink>]) -> usize {
    service_links(pod, services).map(|link| link.bytes).sum()
}

/// Returns the variables that the texts refer to, in one pass over the environment.
pub(crate) fn referenced<'a>(
    env: &'a [(String, String)],
    texts: impl Iterator<Item = &'a String>,
) -> BTreeMap<&'a str, &'a str> {
    let unexpanded = texts.flat_map(|text| parts(text, |_| None));
    let names: BTreeSet<&str> = unexpanded.filter_map(|part| part.strip_prefix("$(")?.strip_suffix(')')).collect();
    env.iter().map(|(name, value)| (name.as_str(), value.as_str())).filter(|(name, _)| names.contains(name)).collect()
}

/// The name that a pod's programs see as their host's.
pub fn hostname(pod: &Pod) -> String {
    let full = pod.spec.as_ref().is_some_and(|spec| spec.set_hostname_as_fqdn == Some(true));
    full_name(pod).filter(|_| full).unwrap_or_else(|| short_name(pod))
}

/// The name of a pod among those of its subdomain, which are behind it.
pub fn full_name(pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref().filter(|spec| spec.hostname_override.is_none() && spec.host_network != Some(true))?;
    let subdomain = spec.subdomain.as_deref().filter(|name| !name.is_empty())?;
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    Some(format!("{}.{subdomain}.{namespace}.svc.{CLUSTER_DOMAIN}", short_name(pod)))
}

/// The name of a pod without its domain. With `hostNetwork` it is the node's name.
pub fn short_name(pod: &Pod) -> String {
    if let Some(node) = pod.spec.as_ref().filter(|s| s.host_network == Some(true)).and_then(|s| s.node_name.clone()) {
        return node;
    }
    let named = pod.spec.as_ref().and_then(|s| s.hostname_override.clone().or_else(|| s.hostname.clone()));
    let mut name = named.filter(|n| !n.is_empty()).or_else(|| pod.metadata.name.clone()).unwrap_or_default();
    if let Some((end, _)) = name.char_indices().nth(63) {
        name.truncate(end);
    }
    name.truncate(name.trim_end_matches(['-', '.']).len());
    name
}

/// Puts variables into a text: `$(NAME)` becomes its value if `value` knows it and stays as it is otherwise; `$$`
/// is one `$`.
pub fn expand<'a>(text: &'a str, value: impl Fn(&str) -> Option<&'a str>) -> String {
    parts(text, value).collect()
}

/// What such a text is made of.
fn parts<'a>(text: &'a str, value: impl Fn(&str) -> Option<&'a str>) -> impl Iterator<Item = &'a str> {
    let mut rest = text;
    // Without this, each unclosed `$(` would search the rest of the text.
    let after_last_bracket = text.rsplit(')').next().map_or(0, str::len);
    let is_closed = move |inner: &&str| inner.len() > after_last_bracket;
    iter::from_fn(move || {
        let (part, after) = match rest.strip_prefix('$') {
            None if rest.is_empty() => return None,
            None => rest.split_at(rest.find('$').unwrap_or(rest.len())),
            Some(after) => match after.strip_prefix('(').filter(is_closed).and_then(|inner| inner.split_once(')')) {
                Some((name, after)) => (value(name).unwrap_or(&rest[..rest.len() - after.len()]), after),
                None => ("$", after.strip_prefix('$').unwrap_or(after)),
            },
        };
        rest = after;
        Some(part)
    })
}

/// What a `fieldRef` stands for.
pub fn field(pod: &Pod, place: &PodLocation, path: &str) -> Result<String, ConfigFault> {
    let meta = &pod.metadata;
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let key = |prefix: &str| path.strip_prefix(prefix)?.strip_suffix("']").map(str::to_owned);
    if let Some(key) = key("metadata.labels['") {
        return Ok(meta.labels.as_ref().and_then(|map| map.get(&key)).cloned().unwrap_or_default());
    }
    if let Some(key) = key("metadata.annotations['") {
        return Ok(meta.annotations.as_ref().and_then(|map| map.get(&key)).cloned().unwrap_or_default());
    }
    Ok(match path {
        "metadata.name" => text(&meta.name),
        "metadata.namespace" => text(&meta.namespace),
        "metadata.uid" => text(&meta.uid),
        "metadata.labels" => map_text(meta.labels.as_deref()),
        "metadata.annotations" => map_text(meta.annotations.as_deref()),
        "spec.nodeName" => place.node_name.clone(),
        "spec.serviceAccountName" => {
            pod.spec.as_ref().and_then(|s| s.service_account_name.clone()).unwrap_or_else(|| "default".to_owned())
        }
        "status.hostIP" => place.host_ips.first.to_string(),
        "status.hostIPs" => place.host_ips.to_string(),
        "status.podIP" => place.pod_ips.first.to_string(),
        "status.podIPs" => place.pod_ips.to_string(),
        _ => return Err(ConfigFault::Field(path.to_owned())),
    })
}

/// What a `resourceFieldRef` stands for, in units of its divisor, rounded up.
pub fn resource(
    pod: &Pod,
    container: Option<&Container>,
    selector: &ResourceFieldSelector,
    place: &PodLocation,
) -> Result<String, ConfigFault> {
    let unknown = || ConfigFault::Resource(selector.resource.clone());
    let named = selector.container_name.as_ref().filter(|n| !n.is_empty()).map(|name| {
        let spec = pod.spec.as_ref()?;
        spec.containers.iter().chain(spec.init_containers.iter().flatten()).find(|c| c.name == *name)
    });
    let container = named.unwrap_or(container).ok_or_else(unknown)?;
    let (list, resource) = selector.resource.split_once('.').ok_or_else(unknown)?;
    let resources = container.resources.as_ref();
    let find = |map: Option<&BTreeMap<String, k8s::Quantity>>| Quantity::parse(&map?.get(resource)?.0).ok();
    let limit = find(resources.and_then(|r| r.limits.as_ref()));
    let request = find(resources.and_then(|r| r.requests.as_ref()));
    let all = match resource {
        "cpu" => Quantity::from_milli(place.allocatable_cpu_m),
        "memory" => Quantity::from_bytes(place.allocatable_memory),
        "ephemeral-storage" => Quantity::from_bytes(place.allocatable_storage),
        _ => return Err(unknown()),
    };
    let amount = match list {
        "limits" => limit.or_else(|| spec::pod_limit(pod, resource)).unwrap_or(all),
        "requests" => request.or(limit).unwrap_or(Quantity::ZERO),
        _ => return Err(unknown()),
    };
    let divisor = selector.divisor.as_ref().and_then(|d| Quantity::parse(&d.0).ok()).map_or(0, |d| d.milli());
    let divisor = if divisor <= 0 { 1000 } else { divisor };
    Ok(((amount.milli() + divisor - 1) / divisor).to_string())
}

fn from_objects(container: &Container, objects: &Objects, env: &mut Ordered) -> Result<(), ConfigFault> {
    for source in container.env_from.iter().flatten() {
        let prefix = source.prefix.as_deref().unwrap_or_default();
        let (found, optional, missing) = if let Some(r) = &source.config_map_ref {
            (objects.config_maps.get(&r.name), r.optional, ConfigFault::NoConfigMap(r.name.clone()))
        } else if let Some(r) = &source.secret_ref {
            (objects.secrets.get(&r.name), r.optional, ConfigFault::NoSecret(r.name.clone()))
        } else {
            continue;
        };
        let Some(found) = found else {
            if optional == Some(true) {
                continue;
            }
            return Err(missing);
        };
        for (key, value) in &found.data {
            let name = format!("{prefix}{key}");
            // What cannot be the name of a variable is left out, as a kubelet does.
            if !name.is_empty() && !name.contains(['=', '\0']) {
                env.set(name, String::from_utf8_lossy(value).into_owned())?;
            } else {
                env.count(name.len())?;
            }
        }
    }
    Ok(())
}

/// The value of `valueFrom`; `None` if what it names is missing and may be.
fn from_source(
    pod: &Pod,
    container: &Container,
    name: &str,
    source: &EnvVarSource,
    place: &PodLocation,
    objects: &Objects,
) -> Result<Option<String>, ConfigFault> {
    if let Some(r) = &source.field_ref {
        return field(pod, place, &r.field_path).map(Some);
    }
    if let Some(r) = &source.resource_field_ref {
        return resource(pod, Some(container), r, place).map(Some);
    }
    if let Some(r) = &source.file_key_ref {
        return file::value(r, objects);
    }
    let (kind, found, object, key, optional, missing) = if let Some(r) = &source.config_map_key_ref {
        let missing = ConfigFault::NoConfigMap(r.name.clone());
        ("ConfigMap", objects.config_maps.get(&r.name), &r.name, &r.key, r.optional, missing)
    } else if let Some(r) = &source.secret_key_ref {
        let missing = ConfigFault::NoSecret(r.name.clone());
        ("Secret", objects.secrets.get(&r.name), &r.name, &r.key, r.optional, missing)
    } else {
        return Err(ConfigFault::Source(name.to_owned()));
    };
    let value = found.map(|entries| entries.data.get(key));
    match value {
        Some(Some(value)) => Ok(Some(String::from_utf8_lossy(value).into_owned())),
        _ if optional == Some(true) => Ok(None),
        None => Err(missing),
        Some(None) => {
            let namespace = pod.metadata.namespace.clone().unwrap_or_default();
            Err(ConfigFault::NoKey { kind, namespace, name: object.clone(), key: key.clone() })
        }
    }
}

fn service_links<'a>(pod: &'a Pod, services: &'a [Arc<ServiceLink>]) -> impl Iterator<Item = &'a ServiceLink> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let wanted = pod.spec.as_ref().and_then(|s| s.enable_service_links).unwrap_or(true);
    // The pod's own namespace wins over the API server's service.
    let links = services.iter().filter(|s| s.is_api);
    links.chain(services.iter().filter(move |s| wanted && *s.namespace == *namespace)).map(Arc::as_ref)
}

/// Labels or annotations as a file of the downward API has them.
fn map_text(map: Option<&BTreeMap<String, String>>) -> String {
    let lines = map.into_iter().flatten().map(|(key, value)| format!("{key}={}", Value::from(value.as_str())));
    lines.collect::<Vec<_>>().join("\n")
}

/// Variables in the order in which they were first set.
struct Ordered {
    all: Vec<(String, String)>,
    /// Bytes that may still be set.
    room: usize,
    /// The index of each name in `all`.
    positions: BTreeMap<String, usize>,
    /// Variables that may still be counted.
    left: usize,
}

impl Ordered {
    fn new(hostname: String, variables_max: usize) -> Self {
        let name = "HOSTNAME".to_owned();
        Self {
            all: vec![(name.clone(), hostname)],
            room: TEXT_BYTES_MAX,
            positions: [(name, 0)].into(),
            left: variables_max,
        }
    }

    /// Counts one variable toward the limits, which so bound the work as well as its result.
    fn count(&mut self, bytes: usize) -> Result<(), ConfigFault> {
        self.room = self.room.checked_sub(bytes).ok_or(ConfigFault::TooLong)?;
        self.left = self.left.checked_sub(1).ok_or(ConfigFault::TooMany)?;
        Ok(())
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.positions.get(name).map(|at| self.all[*at].1.as_str())
    }

    fn set(&mut self, name: String, value: String) -> Result<(), ConfigFault> {
        self.count(name.len() + value.len())?;
        let at = *self.positions.entry(name.clone()).or_insert(self.all.len());
        match self.all.get_mut(at) {
            Some((_, old)) => *old = value,
            None => self.all.push((name, value)),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
