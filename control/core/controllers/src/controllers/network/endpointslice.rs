//! EndpointSlices: the Pods behind a Service.
//!
//! Also contains the logic shared with `endpoints`: Pod selection and port resolution.

use super::slices::{self, Author, Group, ports_text};
use crate::cache::{Cache, Seen};
use crate::controllers::scaling::autoscaler;
use crate::io::Propagation;
use crate::plan::{Controller, Ctx, Plan, delete};
use crate::views::{FAMILIES, Node, Pod, Service, Target, Traffic, resource};
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Endpoints in one slice, as Kubernetes has it: a slice stays well below the size limit of an object.
const SLICE_MAX: usize = 100;
/// Between two rounds of writes for a service whose pods are on the move, per endpoint it has: a large service is
/// rewritten less often.
const INTERVAL_PER_ENDPOINT_MS: u64 = 1;
/// The shortest and the longest interval that results.
const INTERVAL_MS: (u64, u64) = (20, 1000);

const NAME: &str = "endpointslice-controller.k8s.io";
/// On the slices and the endpoints of a service without a cluster IP.
pub(super) const HEADLESS: &str = "service.kubernetes.io/headless";

pub(crate) const CONTROLLER: Controller = Controller { name: "endpointslice-controller", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    wakes_of_service(cache, seen, wake);
    slices::wakes_of_slice(cache, seen, resource::SERVICES, wake);
    if autoscaler::is_woken_by(cache, seen) {
        let services = cache.all::<Service>(&seen.key.namespace);
        services.filter(|service| service.has_endpoints()).for_each(|service| wake(service.object.key.clone()));
    }
    if let (Some(old), Some(new)) = seen.views::<Node>()
        && old.zone() != new.zone()
    {
        for pod in cache.pods_on(&seen.key.name) {
            let services = cache.all::<Service>(&pod.object.key.namespace);
            services.filter(|it| it.has_endpoints() && it.selects(pod)).for_each(|it| wake(it.object.key.clone()));
        }
    }
}

/// Services whose endpoints a change may move.
pub(super) fn wakes_of_service(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(resource::SERVICES) {
        wake(seen.key.clone());
        return;
    }
    let (old, new) = seen.views::<Pod>();
    if !(old.is_some() || new.is_some()) || old.zip(new).is_some_and(|(old, new)| serves_alike(old, new)) {
        return;
    }
    for service in cache.all::<Service>(&seen.key.namespace).filter(|service| service.has_endpoints()) {
        if [old, new].into_iter().flatten().any(|pod| pod.ip.is_some() && service.selects(pod)) {
            wake(service.object.key.clone());
        }
    }
}

fn serves_alike(old: &Pod, new: &Pod) -> bool {
    old.ip == new.ip
        && old.second_ip == new.second_ip
        && old.serves() == new.serves()
        && old.deleting() == new.deleting()
        && old.phase.is_terminal() == new.phase.is_terminal()
        && old.node == new.node
        && old.object.index.labels == new.object.index.labels
        && old.object.index.uid == new.object.index.uid
}

/// About what it takes to work out so many endpoints and to compare them.
pub(super) fn cost_us(endpoints: usize) -> u64 {
    (endpoints as u64).saturating_mul(10)
}

/// Returns the shortest interval between two writes for a service with so many endpoints.
pub(super) fn interval_ms(endpoints: usize) -> u64 {
    (endpoints as u64).saturating_mul(INTERVAL_PER_ENDPOINT_MS).clamp(INTERVAL_MS.0, INTERVAL_MS.1)
}

/// A pod that a service leads to.
pub(super) struct Backend<'a> {
    pub(super) pod: &'a Arc<Pod>,
    /// Its address of the family that was asked for.
    pub(super) ip: &'a str,
    /// The ports that it serves on.
    pub(super) ports: Vec<Tree>,
}

/// The pods that a service leads to and that have an address of the family, by name.
pub(super) fn backends<'a>(cache: &'a Cache, service: &Service, family: &str) -> Vec<Backend<'a>> {
    let labels = service.selector.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let pods = cache.pods_with_rarest(&service.object.key.namespace, labels);
    pods.filter(|pod| !pod.phase.is_terminal() && service.selects(pod))
        .filter_map(|pod| Some(Backend { pod, ip: pod.ip_of(family)?, ports: ports(service, pod) }))
        .collect()
}

/// The ports of a service as this pod serves them; a named target that the pod does not have is left out.
pub(crate) fn ports(service: &Service, pod: &Pod) -> Vec<Tree> {
    let mut ports = Vec::new();
    for port in &service.ports {
        let number = match &port.target {
            Target::Number(number) => Some(*number),
            Target::Name(name) => {
                pod.ports.iter().find(|own| own.name == *name && own.protocol == port.protocol).map(|own| own.port)
            }
        };
        let Some(number) = number else { continue };
        let mut tree = json!({"name": port.name, "port": number, "protocol": port.protocol});
        if let Some(protocol) = &port.app_protocol {
            tree["appProtocol"] = protocol.as_str().into();
        }
        ports.push(tree);
    }
    ports
}

/// A reference to a pod.
pub(super) fn target_ref(pod: &Pod) -> Tree {
    let key = &pod.object.key;
    json!({"kind": "Pod", "namespace": &*key.namespace, "name": &*key.name, "uid": pod.uid()})
}

/// The name by which a pod of a headless service is known.
pub(super) fn hostname(service: &Service, pod: &Pod) -> Option<String> {
    let subdomain = pod.subdomain.as_deref() == Some(&*service.object.key.name);
    pod.hostname.clone().filter(|_| subdomain)
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(service) = ctx.cache.get::<Service>(key).filter(|service| service.has_endpoints()) else { return plan };
    if service.object.index.deleting {
        return plan;
    }
    let present = slices::present(ctx.cache, &service.object, NAME);
    let annotations = annotations(ctx.cache, service, &present);
    let mut writes = Vec::new();
    let mut size = 0;
    for family in FAMILIES {
        let is_of_it = |slice: &&&Arc<Object>| slice.part("addressType").as_str() == Some(family);
        let present: Vec<&Arc<Object>> = present.iter().filter(is_of_it).copied().collect();
        if !service.families.contains(&family) {
            writes.extend(present.into_iter().map(|slice| delete(slice, Propagation::Background)));
            continue;
        }
        let wanted = wanted(ctx.cache, service, family);
        size += wanted.values().map(|group| group.endpoints.len()).sum::<usize>();
        let author = Author {
            owner: &service.object,
            labels: labels(service),
            annotations: annotations.clone(),
            address_type: family,
            endpoints_max: SLICE_MAX,
            identity: |endpoint| meta::text(endpoint, "targetRef.uid"),
        };
        writes.extend(slices::plan(&author, wanted, &present));
    }
    plan.cost_us = cost_us(size);
    if writes.is_empty() {
        return plan;
    }
    if let Some(ms) = ctx.hold_ms(interval_ms(size)) {
        plan.again_in(ms);
        return plan;
    }
    for write in writes {
        plan.write(write);
    }
    plan
}

/// The wanted endpoints of a service and a family, grouped by the text of their ports. Never empty: a service without pods
/// has one slice without endpoints.
fn wanted(cache: &Cache, service: &Service, family: &str) -> BTreeMap<String, Group> {
    let mut groups: BTreeMap<String, Group> = BTreeMap::new();
    for Backend { pod, ip, ports } in backends(cache, service, family) {
        let text = ports_text(&ports);
        let group = groups.entry(text).or_insert_with(|| Group { ports, endpoints: BTreeMap::new() });
        group.endpoints.insert(pod.uid().to_owned(), endpoint(cache, service, pod, ip));
    }
    if groups.is_empty() {
        groups.insert(String::new(), Group { ports: Vec::new(), endpoints: BTreeMap::new() });
    }
    groups
}

fn endpoint(cache: &Cache, service: &Service, pod: &Pod, ip: &str) -> Tree {
    let serving = pod.serves();
    let terminating = pod.deleting();
    let ready = service.publish_not_ready || (serving && !terminating);
    let mut tree = json!({
        "addresses": [ip],
        "conditions": {"ready": ready, "serving": serving, "terminating": terminating},
    });
    if let Some(name) = hostname(service, pod) {
        tree["hostname"] = name.into();
    }
    if let Some(node) = &pod.node {
        tree["nodeName"] = node.as_str().into();
    }
    let node = pod.node.as_ref().and_then(|node| cache.named::<Node>(node.as_str()));
    let zone = node.and_then(|node| node.zone());
    if let Some(zone) = zone {
        tree["zone"] = zone.into();
    }
    if ready && let Some(hints) = hints(service.traffic, pod, zone) {
        tree["hints"] = hints;
    }
    tree["targetRef"] = target_ref(pod);
    tree
}

/// Returns the zones and nodes whose clients are to prefer an endpoint.
fn hints(traffic: Traffic, pod: &Pod, zone: Option<&str>) -> Option<Tree> {
    let mut hints = json!({});
    if let Some(zone) = zone.filter(|_| traffic != Traffic::Any) {
        hints["forZones"] = json!([{"name": zone}]);
    }
    if let Some(node) = pod.node.as_ref().filter(|_| traffic == Traffic::SameNode) {
        hints["forNodes"] = json!([{"name": node.as_str()}]);
    }
    hints.as_object().is_some_and(|map| !map.is_empty()).then_some(hints)
}

/// Tells nodes whether connections may wait for the first pod of a service. `None` if nothing is to change.
fn annotations(cache: &Cache, service: &Service, present: &[&Arc<Object>]) -> Option<BTreeMap<String, String>> {
    let wakes = |slice: &&Arc<Object>| {
        meta::at(&slice.part("metadata"), "annotations").is_some_and(|all| all.get(autoscaler::WAKES).is_some())
    };
    match autoscaler::may_sleep(cache, service) {
        true => Some(BTreeMap::from([(autoscaler::WAKES.to_owned(), "true".to_owned())])),
        false => present.iter().any(wakes).then(BTreeMap::new),
    }
}

fn labels(service: &Service) -> BTreeMap<String, String> {
    let mut labels = slices::labels(&service.object, NAME);
    if service.headless {
        labels.insert(HEADLESS.into(), String::new());
    }
    labels
}
