//! Follows each Service to its Pods and their ports.

use super::{containers, is_new, workloads};
use crate::findings::Findings;
use crate::report::{Problem, Ref, Severity, View};
use crate::snapshot::{Gap, Snapshot, condition, message};
use crate::text::some;
use dhow_api::{Tree, meta};
use dhow_controllers::ObservedPod;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

/// Workloads by the namespace, the key and the value of each label of their Pods.
type Templates<'a> = BTreeMap<(&'a str, &'a str, &'a str), Vec<&'a Tree>>;

/// By namespace, the labels of one Pod of each workload, and of each Pod without a workload.
type LabelSets<'a> = BTreeMap<&'a str, BTreeMap<Ref, &'a [(String, String)]>>;

/// Label sets that are compared with a selector that matches none. The hint is the closest of these.
const COMPARED_MAX: usize = 200;
/// Pairs of a Service and a Pod that are examined in one namespace, so that no team can stall the diagnosis.
const PAIRS_MAX: usize = 200_000;
/// Pods of different workloads whose ports are compared with those of one Service.
const SAMPLES_MAX: usize = 16;
/// The problems with which a ready Pod fails its clients.
const FAILING_CLIENTS: [&str; 6] =
    ["RequestsFailing", "ConnectionsRefused", "Stuck", "ClientsGiveUp", "ClaimFull", "DatabaseCorrupt"];

/// The declared ports of a Pod, and whether it can have others, by its UID.
type Ports<'a> = BTreeMap<&'a str, (BTreeSet<String>, bool)>;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    let mut templates = Templates::new();
    let labelled = OnceCell::new();
    for workload in workloads::all(cluster) {
        for (key, value) in meta::labels(workloads::template(workload)) {
            templates.entry((meta::namespace(workload), key, value)).or_default().push(workload);
        }
    }
    let mut ports = Ports::new();
    let mut pairs = BTreeMap::<&str, usize>::new();
    for service in cluster.all("Service").filter(|service| service["spec"]["type"] != "ExternalName") {
        let pairs = pairs.entry(meta::namespace(service)).or_default();
        if *pairs > PAIRS_MAX {
            let why = Gap::Failed(format!("they select more than {PAIRS_MAX} Pods in total"));
            found.skip(&format!("some Services of namespace {}", meta::namespace(service)), &why);
            continue;
        }
        let callers = found.callers.get(&Ref::of(service)).cloned().unwrap_or_default();
        let mut problems = Vec::from_iter(exposure(cluster, service));
        match cluster.observed.pods_behind(service) {
            None => problems.extend(without_selector(cluster, service).map(|one| one.error_if(!callers.is_empty()))),
            Some(_) if cluster.gap("Pod").is_some() => {}
            Some(pods) if pods.is_empty() => {
                let selected = selected(&templates, service);
                blame(found, service, &callers, selected.iter().map(|workload| Ref::of(workload)).collect());
                found.backends.insert(Ref::of(service), selected.iter().map(|workload| Ref::of(workload)).collect());
                let hint = selected.is_empty().then(|| closest(labelled.get_or_init(|| label_sets(cluster)), service));
                let problem = without_pods(cluster, service, &selected, &callers);
                problems.extend(problem.map(|problem| problem.evidence(hint.flatten())));
            }
            Some(pods) => {
                *pairs += pods.len();
                // Pods of one controller are alike, so one of each is read.
                let samples: BTreeMap<_, _> =
                    pods.iter().map(|pod| (pod.controller().unwrap_or(&pod.object().index.uid), *pod)).collect();
                let workloads = samples.values().map(|pod| cluster.subject_of(*pod));
                found.backends.insert(Ref::of(service), workloads.clone().collect());
                if !pods.iter().any(|pod| pod.is_ready()) && !meta::truth(service, "spec.publishNotReadyAddresses") {
                    blame(found, service, &callers, workloads.collect());
                } else {
                    workloads.for_each(|workload| pass_on(found, service, &callers, workload));
                }
                problems.extend(wrong_ports(cluster, service, &Vec::from_iter(samples.into_values()), &mut ports));
            }
        }
        for problem in problems {
            found.add(service, Problem { affects: callers.clone(), ..problem.view(View::Yaml) });
        }
    }
}

/// Adds the outage of a Service to the problems of the workloads behind it.
fn blame(found: &mut Findings, service: &Tree, callers: &BTreeSet<Ref>, workloads: BTreeSet<Ref>) {
    for workload in workloads {
        // An offline Site keeps serving its own clients.
        let Some(problem) = found
            .explaining(&workload)
            .filter(|one| !matches!(one.code, "NodeOffline" | "SiteOffline") && !one.is_note())
        else {
            continue;
        };
        problem.severity = Severity::Error;
        problem.note(&format!("Service `{}` has no ready Pod.", meta::name(service)));
        problem.affects.extend(callers.iter().cloned().chain([Ref::of(service)]));
        found.culprits.insert(Ref::of(service), workload);
    }
}

/// Adds a Service to the failing work or the crashes of a workload behind it.
fn pass_on(found: &mut Findings, service: &Tree, callers: &BTreeSet<Ref>, workload: Ref) {
    let fails = |problem: &&mut Problem| {
        let crashes = problem.severity == Severity::Error && problem.is_crash();
        crashes || FAILING_CLIENTS.contains(&problem.code)
    };
    if let Some(problem) = found.explaining(&workload).filter(fails) {
        problem.affects.extend(callers.iter().cloned().chain([Ref::of(service)]));
        found.culprits.insert(Ref::of(service), workload);
    }
}

fn exposure(cluster: &Snapshot, service: &Tree) -> Option<Problem> {
    if let Some(state) = condition(service, "dhow.dev/PortUnavailable", "True") {
        let problem = Problem::error("PortUnavailable", "A port of the Service gets no traffic").stated_in(state);
        return Some(problem.next("Use another port, or free this one."));
    }
    if service["spec"]["type"] != "LoadBalancer" || !meta::list(service, "status.loadBalancer.ingress").is_empty() {
        return None;
    }
    let cause = match (cluster.warnings_of(service).first(), service["spec"]["loadBalancerClass"].as_str()) {
        (Some(event), _) => message(event).to_owned(),
        _ if is_new(cluster, service) => return None,
        (None, Some(class)) => format!("No controller of the class `{class}` has assigned one."),
        (None, None) => "No ready node offers its ports.".to_owned(),
    };
    let problem = Problem::error("NoAddress", "The load balancer has no address").cause(cause);
    Some(problem.next("Check its ports, its `loadBalancerClass` and the address that it requests."))
}

fn without_selector(cluster: &Snapshot, service: &Tree) -> Option<Problem> {
    let namespace = meta::namespace(service);
    let name = meta::name(service);
    let serves = |slice: &Tree| {
        meta::label(slice, "kubernetes.io/service-name") == Some(name) && !meta::list(slice, "endpoints").is_empty()
    };
    let is_empty = cluster.gap("EndpointSlice").is_none() && !cluster.within("EndpointSlice", namespace).any(serves);
    (is_empty && (namespace, name) != ("default", "kubernetes")).then(|| {
        Problem::error("NoEndpoints", "The Service has no endpoints")
            .cause("It has no selector, and no EndpointSlice was created for it.")
            .next("Add `spec.selector`, or create an EndpointSlice.")
    })
}

/// Returns the workloads whose Pods a Service would select.
fn selected<'a>(templates: &Templates<'a>, service: &'a Tree) -> Vec<&'a Tree> {
    let selector = || meta::texts(service, "spec.selector");
    let by_label = selector().map(|(key, value)| templates.get(&(meta::namespace(service), key, value)));
    let rarest = by_label.min_by_key(|workloads| workloads.map(Vec::len)).flatten();
    let matches =
        |one: &&Tree| selector().all(|(key, value)| meta::label(workloads::template(one), key) == Some(value));
    rarest.into_iter().flatten().copied().filter(matches).collect()
}

fn without_pods(cluster: &Snapshot, service: &Tree, selected: &[&Tree], callers: &BTreeSet<Ref>) -> Option<Problem> {
    let namespace = meta::namespace(service);
    let Some(first) = selected.first() else {
        let problem = Problem::error("NoMatchingPods", "The Service selects no Pod")
            .cause(format!(
                "No Pod in its namespace has the labels `{}`.",
                pairs(meta::texts(service, "spec.selector"))
            ))
            .next("Correct `spec.selector`, or deploy the workload.");
        return Some(problem.error_if(!callers.is_empty()));
    };
    let wakes = |scaler: &Tree| {
        meta::int(scaler, "spec.minReplicas") == Some(0)
            && selected.iter().any(|workload| meta::name(workload) == meta::text(scaler, "spec.scaleTargetRef.name"))
    };
    let is_off = !callers.is_empty()
        && selected.iter().all(|workload| meta::int(workload, "spec.replicas") == Some(0))
        && cluster.gap("HorizontalPodAutoscaler").is_none()
        && !cluster.within("HorizontalPodAutoscaler", namespace).any(wakes);
    // It becomes a problem when requests fail.
    is_off.then(|| {
        Problem::expected("ScaledToZero", "The Service has no Pods")
            .cause(format!("{} is scaled to zero, and no autoscaler wakes it.", Ref::of(first)))
            .next("If it should serve, scale it up, or give it an autoscaler with `minReplicas: 0`.")
    })
}

fn label_sets(cluster: &Snapshot) -> LabelSets<'_> {
    let mut sets = LabelSets::new();
    for pod in cluster.observed.pods().filter(|pod| pod.is_active()) {
        let object = pod.object();
        sets.entry(&object.key.namespace).or_default().insert(cluster.subject_of(pod), &object.index.labels);
    }
    sets
}

/// Describes the Pods that a selector was probably meant for.
fn closest(sets: &LabelSets<'_>, service: &Tree) -> Option<String> {
    let likeness = |(key, value): &(String, String)| match service["spec"]["selector"][key].as_str() {
        Some(wanted) => 1 + wanted.bytes().zip(value.bytes()).filter(|(a, b)| a == b).count(),
        None => usize::from(value == meta::name(service)),
    };
    let sets = sets.get(meta::namespace(service))?.iter().take(COMPARED_MAX);
    let scored = sets.map(|(owner, labels)| (labels.iter().map(likeness).sum::<usize>(), owner, labels));
    let (_, owner, labels) = scored.filter(|(score, ..)| *score > 0).max()?;
    let labels = labels.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    Some(format!("The closest match is {owner}, with `{}`.", pairs(labels.filter(|(key, _)| !key.ends_with("-hash")))))
}

fn pairs<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    some(labels.map(|(key, value)| format!("{key}={value}")))
}

fn wrong_ports<'a>(
    cluster: &Snapshot,
    service: &Tree,
    pods: &[ObservedPod<'a>],
    ports: &mut Ports<'a>,
) -> Vec<Problem> {
    let problem = |cause: String| {
        Problem::error("WrongTargetPort", "The Service points to a port that its Pods lack").cause(cause).next(
            "Correct `targetPort`, `protocol` or the selector. If the program does listen there, declare that `containerPort`.",
        )
    };
    let mut problems = Vec::new();
    let mut resolved = BTreeSet::new();
    for &view in pods.iter().take(SAMPLES_MAX) {
        let (declared, is_open) = ports.entry(&view.object().index.uid).or_insert_with(|| {
            let pod = view.object().only("spec");
            let declared = containers::specs(&pod).flat_map(|spec| meta::list(spec, "ports"));
            let is_open = meta::list(&pod, "spec.containers").iter().any(|spec| meta::list(spec, "ports").is_empty());
            (declared.map(|port| number(port, "containerPort")).collect(), is_open)
        });
        // A container without `ports` may listen anywhere, and clients of a headless Service choose the port.
        let is_known = !*is_open && service["spec"]["clusterIP"] != "None";
        for port in cluster.observed.endpoint_ports(service, view) {
            resolved.insert(meta::text(&port, "name").to_owned());
            let target = number(&port, "port");
            if is_known && !declared.contains(&target) {
                let owner = cluster.subject_of(view);
                let declared = some(&*declared);
                problems.push(problem(format!("It forwards to port {target}, but {owner} declares {declared}.")));
            }
        }
    }
    let is_unresolved = |port: &&Tree| pods.len() <= SAMPLES_MAX && !resolved.contains(meta::text(port, "name"));
    for port in meta::list(service, "spec.ports").iter().filter(is_unresolved) {
        let protocol = port["protocol"].as_str().unwrap_or("TCP");
        let name = meta::text(port, "targetPort");
        problems.push(problem(format!("None of its Pods has a {protocol} port named `{name}`.")));
    }
    problems
}

fn number(port: &Tree, field: &str) -> String {
    format!("{}/{}", port[field], port["protocol"].as_str().unwrap_or("TCP"))
}
