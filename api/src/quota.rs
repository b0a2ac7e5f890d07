//! Computes an object's quota usage and the ResourceQuotas that match it. Admission and the quota controller share
//! these functions.

use std::collections::{BTreeMap, BTreeSet};

use dhow_types::Time;

use crate::kinds::pod_requests::{self, Amounts};
use crate::quantity::Quantity;
use crate::{Tree, meta};

/// Amounts by the names that quotas have for them: `pods`, `requests.cpu`, `count/jobs.batch`.
pub type Usage = BTreeMap<String, Quantity>;

impl Amounts for Usage {
    fn add(&mut self, other: &Usage) {
        for (name, amount) in other {
            let sum = self.get(name).map_or(*amount, |own| *own + *amount);
            self.insert(name.clone(), sum);
        }
    }

    fn at_least(&mut self, other: &Usage) {
        for (name, amount) in other {
            let most = self.get(name).map_or(*amount, |own| *own.max(amount));
            self.insert(name.clone(), most);
        }
    }
}

/// Resources that quotas also count by their plain name.
const ALIASED: [&str; 4] = ["configmaps", "replicationcontrollers", "resourcequotas", "secrets"];

const DEVICE_CLAIMS: &str = "resourceclaims.resource.k8s.io";
/// Follows the name of a DeviceClass in a quota.
const DEVICES_SUFFIX: &str = ".deviceclass.resource.k8s.io/devices";
/// The most devices that a claim can get, which a request for all devices counts as.
const DEVICES_MAX: usize = 32;

fn one() -> Quantity {
    Quantity::from_milli(1000)
}

fn count(number: usize) -> Quantity {
    Quantity::from_milli(i64::try_from(number).unwrap_or(i64::MAX / 1000).saturating_mul(1000))
}

/// What an object of a resource (`pods`, `jobs.batch`) counts for.
pub fn usage(resource: &str, tree: &Tree, now: Time) -> Usage {
    let mut usage = Usage::from([(format!("count/{resource}"), one())]);
    match resource {
        "pods" if !is_over(tree, now) => usage.extend(of_pod(tree)),
        "persistentvolumeclaims" => usage.extend(of_claim(tree)),
        "services" => usage.extend(of_service(tree)),
        DEVICE_CLAIMS => usage.extend(of_device_claim(tree)),
        _ if ALIASED.contains(&resource) => drop(usage.insert(resource.to_owned(), one())),
        _ => {}
    }
    usage
}

/// The resource whose objects count for a name of a quota.
pub fn resource_of(name: &str) -> &str {
    match name {
        "requests.storage" => "persistentvolumeclaims",
        _ if name.contains(".storageclass.storage.k8s.io/") => "persistentvolumeclaims",
        _ if name.ends_with(DEVICES_SUFFIX) => DEVICE_CLAIMS,
        _ if name.starts_with("services.") => "services",
        "services" | "persistentvolumeclaims" => name,
        _ if ALIASED.contains(&name) => name,
        _ => name.strip_prefix("count/").unwrap_or("pods"),
    }
}

/// Whether a pod needs nothing any more: it has ended, or its time to end is over.
fn is_over(pod: &Tree, now: Time) -> bool {
    matches!(meta::text(pod, "status.phase"), "Succeeded" | "Failed")
        || meta::deletion_timestamp(pod).is_some_and(|end| end < now)
}

fn amounts(tree: &Tree, path: &str) -> Usage {
    let amounts = meta::map(tree, path).into_iter().flatten();
    amounts.filter_map(|(name, value)| Some((name.clone(), Quantity::from_tree(value)?))).collect()
}

/// The requests or limits of all containers, or those that the pod has for them together, and its overhead.
pub fn of_containers(pod: &Tree, which: &str) -> Usage {
    let own = |container: &Tree| amounts(container, &format!("resources.{which}"));
    let inits = meta::list(pod, "spec.initContainers").iter();
    let inits = inits.map(|init| (meta::at(init, "restartPolicy").and_then(Tree::as_str), own(init)));
    let mut sum = pod_requests::effective(inits, meta::list(pod, "spec.containers").iter().map(own));
    sum.extend(amounts(pod, &format!("spec.resources.{which}")));
    let overhead = amounts(pod, "spec.overhead");
    // Without a limit there is nothing to add to.
    sum.add(&overhead.into_iter().filter(|(name, _)| which == "requests" || sum.contains_key(name)).collect());
    sum
}

fn of_pod(pod: &Tree) -> Usage {
    let mut usage = Usage::from([("pods".to_owned(), one())]);
    for (name, amount) in of_containers(pod, "requests") {
        // What the cluster does not know by itself is only counted as a request.
        if !name.contains('/') {
            usage.insert(name.clone(), amount);
        }
        usage.insert(format!("requests.{name}"), amount);
    }
    for (name, amount) in of_containers(pod, "limits") {
        if matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage") {
            usage.insert(format!("limits.{name}"), amount);
        }
    }
    usage
}

/// The devices of a ResourceClaim by class. Of alternatives, the largest of each class counts. A request
/// counts for at least one, so that a negative count frees nothing.
fn of_device_claim(claim: &Tree) -> Usage {
    let mut usage = Usage::new();
    for request in meta::list(claim, "spec.devices.requests") {
        let mut largest = Usage::new();
        for choice in meta::list(request, "firstAvailable").iter().chain(request.get("exactly")) {
            let is_all = meta::text(choice, "allocationMode") == "All";
            let devices = if is_all {
                count(DEVICES_MAX)
            } else {
                choice.get("count").and_then(Quantity::from_tree).unwrap_or_else(one).max(one())
            };
            largest.at_least(&[(format!("{}{DEVICES_SUFFIX}", meta::text(choice, "deviceClassName")), devices)].into());
        }
        usage.add(&largest);
    }
    usage
}

fn of_claim(claim: &Tree) -> Usage {
    let mut usage = Usage::from([("persistentvolumeclaims".to_owned(), one())]);
    let storage = amounts(claim, "spec.resources.requests").remove("storage");
    usage.extend(storage.map(|storage| ("requests.storage".to_owned(), storage)));
    let class = meta::text(claim, "spec.storageClassName");
    if !class.is_empty() {
        let of_class =
            |(name, amount): (&String, &Quantity)| (format!("{class}.storageclass.storage.k8s.io/{name}"), *amount);
        let of_class: Usage = usage.iter().map(of_class).collect();
        usage.extend(of_class);
    }
    usage
}

fn of_service(service: &Tree) -> Usage {
    let ports = meta::list(service, "spec.ports");
    let (balancers, node_ports) = match meta::text(service, "spec.type") {
        "NodePort" => (0, ports.len()),
        // It may have said that it needs no node ports.
        "LoadBalancer" if meta::at(service, "spec.allocateLoadBalancerNodePorts") == Some(&Tree::Bool(false)) => {
            (1, ports.iter().filter(|port| meta::int(port, "nodePort").unwrap_or(0) != 0).count())
        }
        "LoadBalancer" => (1, ports.len()),
        _ => (0, 0),
    };
    let counts = [("services", 1), ("services.loadbalancers", balancers), ("services.nodeports", node_ports)];
    counts.into_iter().map(|(name, number)| (name.to_owned(), count(number))).collect()
}

/// The cpu and memory that a quota of these names wants each container of a pod to name, but that some do not:
/// `requests.memory for: c`.
pub fn unnamed(names: &BTreeSet<&str>, pod: &Tree) -> Vec<String> {
    const WANTED: [(&str, &str); 6] = [
        ("cpu", "requests.cpu"),
        ("limits.cpu", "limits.cpu"),
        ("limits.memory", "limits.memory"),
        ("memory", "requests.memory"),
        ("requests.cpu", "requests.cpu"),
        ("requests.memory", "requests.memory"),
    ];
    if meta::map(pod, "spec.resources").is_some_and(|resources| !resources.is_empty()) {
        return Vec::new();
    }
    let lists = ["spec.containers", "spec.initContainers"].into_iter().flat_map(|list| meta::list(pod, list));
    let containers: Vec<&Tree> = lists.collect();
    let unnamed = WANTED.iter().filter(|(name, _)| names.contains(name)).filter_map(|(name, field)| {
        let lacks = |container: &&&Tree| meta::at(container, &format!("resources.{field}")).is_none();
        let lacking: BTreeSet<&str> = containers.iter().filter(lacks).map(|one| meta::text(one, "name")).collect();
        (!lacking.is_empty()).then(|| format!("{name} for: {}", Vec::from_iter(lacking).join(",")))
    });
    unnamed.collect()
}

/// Whether a quota counts an object: each of its scopes has to mean the object.
pub fn counts(quota: &Tree, resource: &str, tree: &Tree) -> bool {
    let scopes = meta::strings(quota, "spec.scopes");
    let terms = meta::list(quota, "spec.scopeSelector.matchExpressions").iter();
    let terms =
        terms.map(|term| (meta::text(term, "scopeName"), meta::text(term, "operator"), meta::list(term, "values")));
    let none: &[Tree] = &[];
    scopes.map(|scope| (scope, "Exists", none)).chain(terms).all(|(scope, operator, values)| match resource {
        "pods" => means_pod(scope, operator, values, tree),
        "persistentvolumeclaims" if scope == "VolumeAttributesClass" => {
            let asked = meta::text(tree, "spec.volumeAttributesClassName");
            let current = meta::text(tree, "status.currentVolumeAttributesClassName");
            [asked, current].iter().any(|class| is_one_of(class, operator, values))
        }
        _ => false,
    })
}

/// Whether a name, which may be missing, is meant by an operator and its values.
fn is_one_of(name: &str, operator: &str, values: &[Tree]) -> bool {
    let listed = values.iter().any(|value| value == name);
    match operator {
        "Exists" => !name.is_empty(),
        "DoesNotExist" => name.is_empty(),
        "In" => !name.is_empty() && listed,
        _ => name.is_empty() || !listed,
    }
}

fn means_pod(scope: &str, operator: &str, values: &[Tree], pod: &Tree) -> bool {
    let is_terminating = meta::int(pod, "spec.activeDeadlineSeconds").is_some();
    let is_best_effort = || {
        let mut amounts = of_containers(pod, "requests");
        amounts.add(&of_containers(pod, "limits"));
        !amounts.iter().any(|(name, amount)| matches!(name.as_str(), "cpu" | "memory") && !amount.is_zero())
    };
    match scope {
        "Terminating" => is_terminating,
        "NotTerminating" => !is_terminating,
        "BestEffort" => is_best_effort(),
        "NotBestEffort" => !is_best_effort(),
        "PriorityClass" => is_one_of(meta::text(pod, "spec.priorityClassName"), operator, values),
        "CrossNamespacePodAffinity" => looks_elsewhere(pod),
        _ => false,
    }
}

/// Whether the pod's place depends on pods of other namespaces.
fn looks_elsewhere(pod: &Tree) -> bool {
    let names =
        |term: &Tree| !meta::list(term, "namespaces").is_empty() || meta::at(term, "namespaceSelector").is_some();
    ["podAffinity", "podAntiAffinity"].into_iter().any(|affinity| {
        let list = |which: &str| {
            meta::list(pod, &format!("spec.affinity.{affinity}.{which}DuringSchedulingIgnoredDuringExecution"))
        };
        let preferred = list("preferred").iter().filter_map(|term| term.get("podAffinityTerm"));
        list("required").iter().chain(preferred).any(names)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn shown(usage: &Usage) -> Vec<String> {
        usage.iter().map(|(name, amount)| format!("{name}={}", amount.to_canonical())).collect()
    }

    #[test]
    fn objects_count_for_what_they_need() {
        let container = |name: &str, cpu: &str| json!({"name": name, "resources": {"requests": {"cpu": cpu}}});
        let pod = json!({"spec": {
            "containers": [container("a", "100m"), container("b", "200m")],
            "initContainers": [container("c", "500m")],
            "overhead": {"cpu": "10m", "memory": "1Mi"},
        }});
        let mut done = pod.clone();
        done["status"] = json!({"phase": "Succeeded"});
        let claim = json!({"spec": {"storageClassName": "fast", "resources": {"requests": {"storage": "1Gi"}}}});
        let service = json!({"spec": {"type": "LoadBalancer", "ports": [{}, {}]}});
        let two = json!({"deviceClassName": "a", "count": 2});
        let all = json!({"deviceClassName": "a", "allocationMode": "All"});
        let negative = json!({"deviceClassName": "a", "count": -9});
        let devices = json!({"spec": {"devices": {"requests": [{"exactly": two}, {"exactly": negative}, {"firstAvailable": [two, all]}]}}});
        let of_class = "fast.storageclass.storage.k8s.io";
        for (resource, tree, want) in [
            ("secrets", json!({}), "count/secrets=1 secrets=1".to_owned()),
            ("jobs.batch", json!({}), "count/jobs.batch=1".to_owned()),
            ("pods", pod, "count/pods=1 cpu=510m memory=1Mi pods=1 requests.cpu=510m requests.memory=1Mi".to_owned()),
            ("pods", done, "count/pods=1".to_owned()),
            (DEVICE_CLAIMS, devices, format!("a{DEVICES_SUFFIX}=35 count/{DEVICE_CLAIMS}=1")),
            (
                "persistentvolumeclaims",
                claim,
                format!(
                    "count/persistentvolumeclaims=1 {of_class}/persistentvolumeclaims=1 {of_class}/requests.storage=1Gi \
                     persistentvolumeclaims=1 requests.storage=1Gi"
                ),
            ),
            (
                "services",
                service,
                "count/services=1 services=1 services.loadbalancers=1 services.nodeports=2".to_owned(),
            ),
        ] {
            let found = usage(resource, &tree, Time::default());
            assert_eq!(shown(&found).join(" "), want);
            assert!(found.keys().all(|name| resource_of(name) == resource), "{want}");
        }
    }

    #[test]
    fn a_quota_counts_what_all_its_scopes_mean() {
        let by_class = |operator: &str, values: Tree| {
            json!({"spec": {"scopeSelector": {"matchExpressions": [
                {"scopeName": "PriorityClass", "operator": operator, "values": values},
            ]}}})
        };
        let scopes = |scopes: Tree| json!({"spec": {"scopes": scopes}});
        let plain = json!({"spec": {"priorityClassName": "high", "containers": [{}]}});
        let heavy = json!({"spec": {
            "activeDeadlineSeconds": 5, "containers": [{"resources": {"limits": {"cpu": "1"}}}],
        }});
        for (quota, pod, want) in [
            (json!({}), &plain, true),
            (scopes(json!(["BestEffort"])), &plain, true),
            (scopes(json!(["BestEffort", "Terminating"])), &plain, false),
            (scopes(json!(["NotBestEffort", "Terminating"])), &heavy, true),
            (scopes(json!(["CrossNamespacePodAffinity"])), &plain, false),
            (by_class("In", json!(["high"])), &plain, true),
            (by_class("In", json!(["high"])), &heavy, false),
            (by_class("NotIn", json!(["high"])), &heavy, true),
            (by_class("Exists", json!([])), &heavy, false),
        ] {
            assert_eq!(counts(&quota, "pods", pod), want, "{quota} {pod}");
        }
        assert!(!counts(&scopes(json!(["BestEffort"])), "secrets", &json!({})));
    }

    #[test]
    fn containers_have_to_name_what_is_limited() {
        let pod = json!({"spec": {"containers": [
            {"name": "a", "resources": {"requests": {"cpu": "1"}}}, {"name": "b"},
        ]}});
        let names = BTreeSet::from(["requests.cpu", "limits.memory", "pods"]);
        assert_eq!(unnamed(&names, &pod), ["limits.memory for: a,b", "requests.cpu for: b"]);
    }
}
