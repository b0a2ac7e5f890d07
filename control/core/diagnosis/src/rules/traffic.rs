//! Recent errors of the proxy, and connections that network policies denied.

use super::workloads;
use crate::findings::Findings;
use crate::kinds::{ROUTES, WORKLOADS};
use crate::report::{Problem, Ref, Severity};
use crate::snapshot::{Gap, Snapshot};
use crate::text::{count, some};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_health::proxy::ProxyFault;
use dhow_health::work::Outcomes;
use std::collections::BTreeMap;

/// How long a failure is reported after it last occurred.
const RECENT_S: f64 = 60.0;

/// The families with the count of failures, the age of the last one, and for the proxy the recent failures and successes.
const DENIALS: [&str; 2] = ["dhow_traffic_denied_total", "dhow_traffic_last_denial_age_seconds"];
const PROXY_ERRORS: [&str; 4] = [
    "dhow_ingress_errors_total",
    "dhow_ingress_last_error_age_seconds",
    "dhow_ingress_recent_errors",
    "dhow_ingress_recent_passed",
];

/// A series, summed over all nodes.
struct Failures<'a> {
    labels: &'a Tree,
    total: f64,
    age_s: f64,
    /// The recent work of the node on which it is worst. Agents before 0.6 do not measure it.
    work: Option<Outcomes>,
}

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    let traffic = match &cluster.traffic {
        Ok(traffic) => traffic,
        Err(gap) => return found.skip("request counts", gap),
    };
    // A node that is down has no counts to miss.
    let is_up = |name: &&str| cluster.get("Node", "", name).is_none_or(super::nodes::is_ready);
    let missing = some(meta::list(traffic, "missing").iter().filter_map(Tree::as_str).filter(is_up));
    if !missing.is_empty() {
        found.skip("request counts", &Gap::Failed(format!("these nodes did not respond: {missing}")));
    }
    for denied in recent(traffic, &DENIALS) {
        denial(cluster, found, &denied);
    }
    for errors in recent(traffic, &PROXY_ERRORS) {
        proxy_error(cluster, found, &errors);
    }
}

fn recent<'a>(traffic: &'a Tree, families: &[&str]) -> Vec<Failures<'a>> {
    let mut sums = BTreeMap::new();
    for node in meta::map(traffic, "nodes").into_iter().flat_map(|nodes| nodes.values()).filter_map(Tree::as_array) {
        let mut rows = BTreeMap::new();
        for series in node {
            let Some(at) = families.iter().position(|name| series["name"] == *name) else { continue };
            let key: BTreeMap<&str, &str> = meta::texts(series, "labels").collect();
            rows.entry(key).or_insert((&series["labels"], [None; 4])).1[at] = series["value"].as_f64();
        }
        for (key, (labels, [total, age_s, failed, passed])) in rows {
            let sum = sums.entry(key).or_insert(Failures { labels, total: 0.0, age_s: f64::MAX, work: None });
            sum.total += total.unwrap_or(0.0);
            let Some(age_s) = age_s.filter(|age_s| *age_s < RECENT_S) else { continue };
            sum.age_s = sum.age_s.min(age_s);
            let number = |value: f64| u64::from(value as u32);
            let work = failed
                .zip(passed)
                .map(|(failed, passed)| Outcomes { succeeded: number(passed), failed: number(failed) });
            sum.work = sum.work.into_iter().chain(work).min_by_key(|work| Severity::of(*work));
        }
    }
    sums.into_values().filter(|sum| sum.age_s < RECENT_S).collect()
}

impl Failures<'_> {
    fn label(&self, name: &str) -> &str {
        meta::text(self.labels, name)
    }

    fn severity(&self) -> Severity {
        match self.work {
            _ if ProxyFault::of_label(self.label("reason")).is_some_and(ProxyFault::is_rejection) => Severity::Note,
            Some(work) => Severity::of(work),
            None => {
                Severity::of(Outcomes { succeeded: 0, failed: u64::from(self.total as u32) }).max(Severity::Warning)
            }
        }
    }

    fn describe(&self, noun: &str) -> String {
        format!("{} so far, the last {:.0} s ago", count(self.total, noun), self.age_s)
    }
}

fn proxy_error(cluster: &Snapshot, found: &mut Findings, errors: &Failures<'_>) {
    let [namespace, name, code, reason] = ["namespace", "route", "code", "reason"].map(|name| errors.label(name));
    // Other codes blame the client.
    if !code.starts_with('5') && code != "reset" {
        return;
    }
    let service =
        errors.label("service").split_once('/').map(|(namespace, name)| Ref::core("Service", namespace, name));
    let route = ["Ingress"].into_iter().chain(ROUTES).find_map(|kind| cluster.get(kind, namespace, name)).map(Ref::of);
    let Some(subject) = route.or_else(|| service.clone().filter(|_| cluster.gap("HTTPRoute").is_some())) else {
        return;
    };
    let evidence = format!("The proxy answered `{code}` ({reason}): {}.", errors.describe("request"));
    let severity = errors.severity();
    let backends = service.as_ref().and_then(|service| found.backends.get(service)).cloned().unwrap_or_default();
    let culprit = service.as_ref().and_then(|service| found.culprits.get(service)).cloned();
    let crashed = backends.iter().find(|workload| found.explaining(workload).is_some_and(|own| own.is_crash()));
    for object in culprit.iter().chain(&service).chain(crashed) {
        if let Some(cause) = found.explaining(object).filter(|cause| !cause.is_note() || cause.code == "ScaledToZero") {
            cause.severity = cause.severity.min(severity);
            if severity != Severity::Note {
                cause.affects.extend(Some(subject).filter(|subject| *subject != cause.object));
                cause.effects.extend(backends.iter().cloned());
            }
            return cause.note(&evidence);
        }
    }
    if let Some(cause) = found.of(&subject).iter_mut().find(|problem| problem.code == "MissingService") {
        return cause.note(&evidence);
    }
    let ports =
        service.iter().filter_map(|service| cluster.find(service)).flat_map(|one| meta::list(one, "spec.ports"));
    let ports =
        ports.map(|port| format!("Port {} of the Service has `targetPort: {}`.", port["port"], port["targetPort"]));
    let to = service.as_ref().map(|service| format!(" to {service}")).unwrap_or_default();
    let cause = match errors.work {
        Some(work) if work.failed > 0 => {
            format!("{} of {}{to} failed: {reason}", work.failed, count(work.total(), "recent request"))
        }
        Some(_) => format!("Requests{to} failed within the last minute, and succeed again: {reason}"),
        None => format!("An unknown share of the requests{to} failed within the last minute: {reason}"),
    };
    let title = if severity == Severity::Note { "Some requests have failed" } else { "Requests fail at the proxy" };
    let mut problem = Problem { severity, ..Problem::error("ProxyErrors", title) }
        .cause(cause)
        .evidence([evidence])
        .evidence(ports)
        .next(next_step(ProxyFault::of_label(reason)));
    if !problem.is_note() {
        problem.affects.extend(backends.into_iter().chain(service).filter(|other| *other != subject));
    }
    found.add_to(subject, problem);
}

/// One end of a connection.
struct End<'a> {
    name: String,
    namespace: &'a str,
    object: Option<Ref>,
    /// A Pod or a template with its labels.
    pod: Tree,
}

fn end<'a>(cluster: &Snapshot, denied: &'a Failures<'_>, side: &str) -> End<'a> {
    let [namespace, name, proxy] =
        ["namespace", "workload", "proxy"].map(|part| denied.label(&format!("{side}_{part}")));
    let workload = WORKLOADS.into_iter().find_map(|kind| cluster.get(kind, namespace, name));
    let (object, pod) = match (workload, cluster.observed.pod(namespace, name)) {
        (Some(workload), _) => (Some(Ref::of(workload)), workloads::template(workload).clone()),
        (None, Some(pod)) => (Some(cluster.subject_of(pod)), pod.object().only("metadata")),
        (None, None) => (None, Tree::Null),
    };
    let name = match (namespace, name) {
        _ if !proxy.is_empty() => "the Ingress proxy",
        ("", "outside") => "outside the cluster",
        ("", "other-namespace") => "another namespace",
        ("", "node") => "a node",
        _ => name,
    };
    End { name: name.to_owned(), namespace, object, pod }
}

fn denial(cluster: &Snapshot, found: &mut Findings, denied: &Failures<'_>) {
    let from = end(cluster, denied, "source");
    let to = end(cluster, denied, "destination");
    let direction = denied.label("direction");
    let (guarded, peer, side) = if direction == "ingress" { (&to, &from, "from") } else { (&from, &to, "to") };
    let applies = |policy: &&Tree| {
        let mut types = meta::list(policy, "spec.policyTypes").iter().filter_map(Tree::as_str);
        types.any(|kind| kind.eq_ignore_ascii_case(direction))
            && LabelSelector::from_tree(&policy["spec"]["podSelector"]).is_ok_and(|it| it.matches_tree(&guarded.pod))
    };
    let policies: Vec<&Tree> = cluster.within("NetworkPolicy", guarded.namespace).filter(applies).collect();
    let cause = match some(policies.iter().map(|policy| format!("`{}`", meta::name(policy)))).as_str() {
        "" => format!("The {direction} of {} was restricted, by a policy or by its namespace's default.", guarded.name),
        names => format!("NetworkPolicy {names} restricts the {direction} of `{}`, and no rule matched.", guarded.name),
    };
    let port = match (denied.label("port"), denied.label("protocol")) {
        ("other", _) => "many ports".to_owned(),
        (port, "UDP") => format!("port {port}/UDP"),
        (port, _) => format!("port {port}"),
    };
    // Policies exist to refuse unrelated clients.
    let mut problem = Problem::error("ConnectionDenied", format!("Connection to {} on {port} was denied", to.name))
        .error_if(from.object.is_some() || !denied.label("source_proxy").is_empty())
        .cause(cause)
        .next(format!("If the connection is intended, add an {direction} rule {side} {} on {port}.", peer.name));
    let subject = from.object.clone().or(to.object.clone()).unwrap_or_else(Ref::cluster);
    problem.affects.extend(to.object.filter(|callee| *callee != subject));
    if from.object.is_some()
        && let Some(effect) = found.take(&subject, "RequestsFailing").or_else(|| found.take(&subject, "CallsFailing"))
    {
        problem = Problem { pods: effect.pods, sites: effect.sites, nodes: effect.nodes, ..problem }
            .since(effect.since)
            .evidence([effect.cause]);
        problem.affects.extend(effect.affects);
    }
    found.add_to(subject.clone(), problem);
    for problem in found.of(&subject).iter_mut().filter(|problem| problem.code == "ConnectionDenied") {
        problem.note(&format!("From {} to {} on {port}: {}.", from.name, to.name, denied.describe("attempt")));
    }
}

fn next_step(fault: Option<ProxyFault>) -> &'static str {
    match fault {
        Some(ProxyFault::RateLimited | ProxyFault::AddressDenied) => {
            "If these clients are welcome, raise the route's limits."
        }
        Some(ProxyFault::Unreachable) => {
            "Check that the program listens on the Service's `targetPort`, and that no NetworkPolicy blocks it."
        }
        Some(ProxyFault::Late) => "Find out why the program is slow, or raise the route's timeout, as long polls need.",
        Some(ProxyFault::Broken) => {
            "Read the program's log, and check that it speaks the protocol that the route expects."
        }
        None => "Check the route's backends and their Pods.",
    }
}
