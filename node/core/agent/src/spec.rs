//! Builds the container specification for the runtime.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dhow_api::kinds::http_serving;
use dhow_api::kinds::pod_annotations::{CORE_DUMP, KEYVALUE, OF_CLUSTER};
use dhow_api::kinds::pod_requests::effective;
use dhow_api::quantity::Quantity;
use dhow_runtime_contract::{Bounds, ContainerSpec, HttpServing, Mount, PodLimits, Scratch};
use dhow_types::Uid;

use crate::k8s::{self, Container, Pod};
use crate::volumes::api_access;
use crate::{env, eviction};

/// The container with this name in a pod, init containers first.
pub fn container<'a>(pod: &'a Pod, name: &str) -> Option<&'a Container> {
    let spec = pod.spec.as_ref()?;
    spec.init_containers.iter().flatten().chain(&spec.containers).find(|c| c.name == name)
}

/// Returns the TCP ports that a container declares.
pub(crate) fn tcp_ports(container: &Container) -> impl Iterator<Item = u16> {
    let tcp = container.ports.iter().flatten().filter(|port| port.protocol.as_deref().is_none_or(|it| it == "TCP"));
    tcp.filter_map(|port| u16::try_from(port.container_port).ok())
}

/// Whether a container may write to its volumes alone.
pub fn has_read_only_root(container: &Container) -> bool {
    container.security_context.as_ref().is_some_and(|context| context.read_only_root_filesystem == Some(true))
}

/// When a container's image is pulled.
pub fn pull_policy(container: &Container) -> dhow_runtime_contract::PullPolicy {
    crate::container::pull_policy(
        container.image_pull_policy.as_deref(),
        container.image.as_deref().unwrap_or_default(),
    )
}

/// How much of a resource a container asks for, if it says so.
pub fn request(container: &Container, name: &str) -> Option<Quantity> {
    amount(container.resources.as_ref()?.requests.as_ref()?, name)
}

/// How much of a resource a container may have, if there is a limit.
pub fn limit(container: &Container, name: &str) -> Option<Quantity> {
    amount(container.resources.as_ref()?.limits.as_ref()?, name)
}

/// Returns the extended resources that a container requests. A limit does not count, because the scheduler ignores it;
/// the API server copies it to a missing request.
pub fn extended_resources(container: &Container) -> impl Iterator<Item = &String> {
    let names = container.resources.iter().flat_map(|resources| resources.requests.iter().flat_map(BTreeMap::keys));
    names.filter(|name| name.contains('/') && request(container, name).is_some_and(|amount| amount.value() > 0))
}

/// Returns how many units of each extended resource a Pod needs, as the scheduler counts its containers.
pub fn extended_requests(pod: &Pod) -> BTreeMap<String, i128> {
    let Some(spec) = &pod.spec else { return BTreeMap::new() };
    let inits = || spec.init_containers.iter().flatten();
    let names: BTreeSet<&String> = inits().chain(&spec.containers).flat_map(extended_resources).collect();
    let units = |name: &String| {
        let inits = inits().map(|container| (container.restart_policy.as_deref(), request(container, name)));
        let sum = effective(inits, spec.containers.iter().map(|container| request(container, name)));
        (name.clone(), sum.map_or(0, |sum| sum.value()))
    };
    names.into_iter().map(units).collect()
}

/// How much of a resource a pod asks for as a whole, if it says so.
pub fn pod_request(pod: &Pod, name: &str) -> Option<Quantity> {
    amount(pod.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?, name)
}

/// How much of a resource the containers of a pod may have together, if there is a limit.
pub fn pod_limit(pod: &Pod, name: &str) -> Option<Quantity> {
    amount(pod.spec.as_ref()?.resources.as_ref()?.limits.as_ref()?, name)
}

/// Returns the limits that the containers of a Pod share.
pub(crate) fn pod_limits(pod: &Pod) -> PodLimits {
    PodLimits { memory: bytes(pod_limit(pod, "memory")), cpu_m: milli(pod_limit(pod, "cpu")) }
}

pub(crate) fn amount(amounts: &BTreeMap<String, k8s::Quantity>, name: &str) -> Option<Quantity> {
    Quantity::parse(&amounts.get(name)?.0).ok()
}

/// What a container may use.
pub fn bounds(pod: &Pod, container: &Container) -> Bounds {
    let request = |name, in_units: fn(&Quantity) -> i128| {
        request(container, name).map(|amount| in_units(&amount)).or_else(|| part_of_pod(pod, name, in_units))
    };
    Bounds {
        memory_request: request("memory", Quantity::value).and_then(|bytes| u64::try_from(bytes).ok()),
        memory_limit: bytes(limit(container, "memory")),
        cpu_request_m: request("cpu", Quantity::milli).and_then(|milli| u32::try_from(milli).ok()),
        cpu_limit_m: milli(limit(container, "cpu")),
    }
}

/// What a container that asks for nothing has of what its pod asks for as a whole: as much as the others of its kind.
fn part_of_pod(pod: &Pod, name: &str, in_units: fn(&Quantity) -> i128) -> Option<i128> {
    let whole = in_units(&pod_request(pod, name)?);
    let asked: Vec<_> = eviction::containers(pod).map(|other| request(other, name)).collect();
    let silent = asked.iter().filter(|amount| amount.is_none()).count().max(1);
    let rest = whole - asked.iter().flatten().map(in_units).sum::<i128>();
    Some(rest.max(0) / silent as i128)
}

fn bytes(limit: Option<Quantity>) -> Option<u64> {
    limit.and_then(|amount| u64::try_from(amount.value()).ok()).filter(|bytes| *bytes > 0)
}

fn milli(limit: Option<Quantity>) -> Option<u32> {
    limit.and_then(|amount| u32::try_from(amount.milli()).ok()).filter(|milli| *milli > 0)
}

/// What the runtime is told about one start of a container.
pub fn container_spec(
    pod: &Pod,
    container: &Container,
    attempt: u32,
    env: Arc<[(String, String)]>,
    (mounts, scratch): (Vec<Mount>, Vec<Scratch>),
) -> ContainerSpec {
    let meta = &pod.metadata;
    ContainerSpec {
        pod_uid: Uid::new(meta.uid.as_deref().unwrap_or_default()),
        namespace: meta.namespace.clone().unwrap_or_default(),
        pod: meta.name.clone().unwrap_or_default(),
        name: container.name.clone(),
        attempt,
        args: arguments(container, &env),
        mounts,
        foreign_files: false,
        size_limits: Vec::new(),
        scratch,
        image: Vec::new(),
        api_access: api_access::path(pod, container).map(str::to_owned),
        working_dir: container.working_dir.clone().filter(|dir| !dir.is_empty()),
        bounds: bounds(pod, container),
        extended_resources: extended_resources(container).cloned().collect(),
        pod_limits: pod_limits(pod),
        http_ports: tcp_ports(container).collect(),
        http: serving(meta.annotations.as_deref()),
        spin: None,
        node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()).unwrap_or_default(),
        labels: meta.labels.as_deref().cloned().unwrap_or_default().into_iter().collect(),
        stores: None,
        cluster_buckets: says(pod, KEYVALUE, OF_CLUSTER),
        core_dump: None,
        hostname: env::hostname(pod),
        stdin: container.stdin == Some(true),
        tty: container.tty == Some(true),
        env,
    }
}

/// How the pod says that its HTTP containers serve. The API admits no other values than these; what came by another way
/// and makes no sense counts as not said.
fn serving(annotations: Option<&BTreeMap<String, String>>) -> HttpServing {
    let number = |name: &str| {
        let value = annotations?.get(name)?.parse().ok()?;
        (1..=http_serving::HTTP_NUMBER_MAX).contains(&value).then_some(value)
    };
    let default = HttpServing::default();
    let timeout = annotations.and_then(|all| all.get(http_serving::HANDLER_TIMEOUT));
    let timeout_ms = timeout.and_then(|value| http_serving::handler_timeout_ms(value));
    HttpServing {
        reuse: number(http_serving::HTTP_REUSE).unwrap_or(default.reuse),
        concurrency: number(http_serving::HTTP_CONCURRENCY).unwrap_or(default.concurrency),
        requests: number(http_serving::HTTP_REQUESTS).unwrap_or(default.requests),
        response_max_ms: timeout_ms.unwrap_or(default.response_max_ms),
        later_work_max_ms: timeout_ms.unwrap_or(default.later_work_max_ms),
        client_identity: annotations
            .and_then(|all| all.get(http_serving::HTTP_CLIENT_IDENTITY))
            .is_some_and(|value| value == "true"),
    }
}

/// Whether the pod wants to be looked at after a trap.
pub fn wants_core_dump(pod: &Pod) -> bool {
    says(pod, CORE_DUMP, "true")
}

/// Whether the pod has this annotation with this value.
pub(crate) fn says(pod: &Pod, annotation: &str, value: &str) -> bool {
    let annotations = pod.metadata.annotations.as_ref();
    annotations.and_then(|all| all.get(annotation)).is_some_and(|found| found == value)
}

/// The full argument list: an image has no entry point of its own to replace, so that `command` replaces the program's
/// name and `args` follow.
fn arguments(container: &Container, env: &[(String, String)]) -> Vec<String> {
    let words = container.command.iter().chain(&container.args).flatten();
    let values = env::referenced(env, words.clone());
    let mut arguments: Vec<_> = words.map(|text| env::expand(text, |name| values.get(name).copied())).collect();
    if container.command.as_ref().is_none_or(Vec::is_empty) {
        arguments.insert(0, program_name(container.image.as_deref().unwrap_or_default()));
    }
    arguments
}

/// `hello` of `registry.example/team/hello:1.0`, `x` of `file:///a/x.wasm`.
pub fn program_name(image: &str) -> String {
    let path = image.split('@').next().unwrap_or_default();
    let last = path.rsplit('/').next().unwrap_or_default();
    let name = last.split(':').next().unwrap_or_default();
    name.strip_suffix(".wasm").unwrap_or(name).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_container_gets_its_arguments_limits_and_ports() {
        let cases = [
            (json!({"name": "c", "image": "r:5000/team/hello:1.0@sha256:ab"}), vec!["hello"]),
            (json!({"name": "c", "image": "file:///a/x.wasm", "args": ["-v", "$(WHO)"]}), vec!["x", "-v", "me"]),
            (
                json!({"name": "c", "image": "i", "command": ["run", "$$(WHO)"], "args": ["$(NO)"]}),
                vec!["run", "$(WHO)", "$(NO)"],
            ),
        ];
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "web"}})).unwrap();
        for (container, expected) in cases {
            let container: Container = serde_json::from_value(container).unwrap();
            let spec = container_spec(&pod, &container, 0, [("WHO".into(), "me".into())].into(), Default::default());
            assert_eq!(spec.args, expected);
        }
        let container: Container = serde_json::from_value(json!({
            "name": "c", "image": "i",
            "resources": {"limits": {"memory": "64Mi", "cpu": "250m"}, "requests": {"memory": "16Mi", "cpu": "0.1"}},
            "ports": [{"containerPort": 80}, {"containerPort": 53, "protocol": "UDP"}],
        }))
        .unwrap();
        let spec = container_spec(&pod, &container, 3, Arc::default(), Default::default());
        let memory_request = Some(16 << 20);
        let memory_limit = Some(64 << 20);
        let bounds = Bounds { memory_request, memory_limit, cpu_request_m: Some(100), cpu_limit_m: Some(250) };
        assert_eq!(spec.bounds, bounds);
        assert_eq!(spec.pod_limits, PodLimits::default());
        assert_eq!((spec.http_ports, spec.hostname, spec.attempt), (vec![80], "web".to_owned(), 3));
        assert_eq!(spec.http, HttpServing { reuse: 1, concurrency: 1, ..HttpServing::default() });
        let annotated = |reuse: &str, concurrency: &str| {
            let of = |name: &str, value: &str| (name.to_owned(), value.to_owned());
            let map =
                BTreeMap::from([of(http_serving::HTTP_REUSE, reuse), of(http_serving::HTTP_CONCURRENCY, concurrency)]);
            serving(Some(&map))
        };
        assert_eq!(annotated("128", "16"), HttpServing { reuse: 128, concurrency: 16, ..HttpServing::default() });
        assert_eq!(annotated("0", "many"), HttpServing::default());
        let timed = serving(Some(&BTreeMap::from([(http_serving::HANDLER_TIMEOUT.to_owned(), "1h".to_owned())])));
        assert_eq!((timed.response_max_ms, timed.later_work_max_ms), (3_600_000, 3_600_000));
        for (annotation, value, want) in
            [(KEYVALUE, "cluster", true), (KEYVALUE, "", false), (CORE_DUMP, "cluster", false)]
        {
            let pod: Pod = serde_json::from_value(json!({"metadata": {"annotations": {annotation: value}}})).unwrap();
            let spec = container_spec(&pod, &container, 0, Arc::default(), Default::default());
            assert_eq!(spec.cluster_buckets, want, "{annotation}: {value}");
        }
    }

    #[test]
    fn only_a_request_grants_an_extended_resource() {
        let container = |name: &str, pumps: &str| {
            let requests = json!({"cpu": "1", "a.b/pump": pumps});
            json!({"name": name, "resources": {"requests": requests, "limits": {"a.b/pump": "9"}}})
        };
        let mut pod: Pod = serde_json::from_value(json!({"metadata": {}, "spec": {
            "initContainers": [container("init", "2")],
            "containers": [container("a", "1"), container("b", "2"), container("zero", "0")],
            "ephemeralContainers": [container("debug", "1")],
        }}))
        .unwrap();
        crate::ephemeral::join(&mut pod);
        assert_eq!(extended_requests(&pod), [("a.b/pump".to_owned(), 3)].into());
        for (name, granted) in [("init", &["a.b/pump"][..]), ("a", &["a.b/pump"]), ("zero", &[]), ("debug", &[])] {
            let container = super::container(&pod, name).unwrap();
            let spec = container_spec(&pod, container, 0, Arc::default(), Default::default());
            assert_eq!(spec.extended_resources, granted, "{name}");
        }
    }

    #[test]
    fn containers_share_what_their_pod_has_as_a_whole() {
        let amounts = |cpu: &str, memory: &str| json!({"cpu": cpu, "memory": memory});
        let container = |name: &str, resources: Value| json!({"name": name, "resources": resources});
        let pod: Pod = serde_json::from_value(json!({"metadata": {}, "spec": {
            "resources": {"requests": amounts("1", "100Mi"), "limits": amounts("2", "200Mi")},
            "containers": [
                container("a", json!({"requests": {"cpu": "400m"}, "limits": {"cpu": "500m"}})),
                container("b", json!({})),
                container("c", json!({})),
            ],
        }}))
        .unwrap();
        let none = Bounds { memory_request: Some((100 << 20) / 3), ..Bounds::default() };
        for (name, bounds) in [
            ("a", Bounds { cpu_request_m: Some(400), cpu_limit_m: Some(500), ..none }),
            ("b", Bounds { cpu_request_m: Some(300), ..none }),
        ] {
            let spec =
                container_spec(&pod, super::container(&pod, name).unwrap(), 0, Arc::default(), Default::default());
            assert_eq!(
                (spec.bounds, spec.pod_limits),
                (bounds, PodLimits { memory: Some(200 << 20), cpu_m: Some(2000) })
            );
        }
    }
}
