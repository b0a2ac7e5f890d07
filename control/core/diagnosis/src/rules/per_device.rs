//! Nodes that lack their own Secret, ConfigMap or claim of a DaemonSet.

use super::references;
use crate::findings::Findings;
use crate::report::{Problem, Ref, View};
use crate::snapshot::{Snapshot, message};
use crate::text::{count, some};
use dhow_api::kinds::per_device::{self, CHOSEN, Device, Entry};
use dhow_api::{Tree, meta, site};
use dhow_health::phrase::Phrase;
use std::collections::BTreeSet;

const MISSING: &str = "MissingForNode";
/// The problems of a Pod that a missing object explains.
const EFFECTS: [&str; 4] = ["InvalidConfiguration", "MountFailed", "SlowStart", "Unschedulable"];
const TERMS: &str = "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms";

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    for set in cluster.all("DaemonSet") {
        let mut lacking = Vec::new();
        let mut nodes = BTreeSet::new();
        for view in cluster.observed.pods_of(set).into_iter().filter(|pod| pod.is_active()) {
            if !std::str::from_utf8(view.object().json()).is_ok_and(|json| json.contains(CHOSEN)) {
                continue;
            }
            let pod = view.object().tree();
            let affinity = meta::list(&pod, TERMS).first().map(|term| &term["matchFields"][0]["values"][0]);
            let Some(name) = pod["spec"]["nodeName"].as_str().or(affinity.and_then(Tree::as_str)) else { continue };
            let node = cluster.get("Node", "", name);
            let device = Device { node: name, site: node.and_then(site::of_node) };
            let chosen = meta::annotation(&pod, CHOSEN).unwrap_or_default().split(',');
            for (entry, used) in per_device::entries(&pod).iter().zip(chosen) {
                let Some(problem) = missing(cluster, found, (set, &pod), device, (entry, used)) else { continue };
                nodes.insert(name.to_owned());
                lacking.push(Problem {
                    pods: vec![meta::name(&pod).to_owned()],
                    sites: device.site.map(str::to_owned).into_iter().collect(),
                    effects: node.map(Ref::of).into_iter().collect(),
                    ..problem.error_if(pod["status"]["phase"] != "Running")
                });
            }
        }
        let title = format!("An object is missing for {} ({})", count(nodes.len(), "node"), some(&nodes));
        for problem in lacking {
            let cause = problem.cause.clone();
            found.add(set, Problem { title: title.clone(), ..problem });
            found.of(&Ref::of(set)).iter_mut().filter(|it| it.code == MISSING).for_each(|it| it.note(&cause));
        }
    }
}

/// Checks whether this rule has reported the cause of a Pod's problem.
pub(super) fn explains(found: &mut Findings, workload: &Ref, pod: &str, code: &str) -> bool {
    EFFECTS.contains(&code)
        && found.of(workload).iter().any(|it| it.code == MISSING && it.pods.iter().any(|it| it == pod))
}

/// Describes an entry for which a node has no object. `used` is the name that the controller chose for the Pod.
fn missing(
    cluster: &Snapshot,
    found: &mut Findings,
    (set, pod): (&Tree, &Tree),
    device: Device<'_>,
    (entry, used): (&Entry, &str),
) -> Option<Problem> {
    let namespace = meta::namespace(set);
    let node = device.node;
    let problem = Problem::error(MISSING, "");
    if entry.resource == per_device::CLAIMS {
        // The controller creates a claim at once, unless that is refused. It then retries only the first one.
        let is_refusal = |event: &&Tree| Phrase::ClaimRefused.begins(message(event));
        let refusal = cluster.warnings_of(set).into_iter().find(is_refusal)?;
        return found.lacks(cluster, "PersistentVolumeClaim", namespace, used).then(|| {
            problem
                .cause(format!("Claim `{used}` of node `{node}` does not exist. {}", message(refusal)))
                .next("Raise the quota, or change the volume's `volumeClaimTemplate` so that admission accepts it.")
                .view(View::Events)
        });
    }
    let kind = references::kind_of(entry);
    let default = &entry.name;
    let own = entry.names(meta::name(set), device);
    // With waves, a Pod waits for a copy that has its template's hash.
    let hash = meta::label(pod, "controller-revision-hash").unwrap_or_default();
    let copy = format!("{default}-{hash}{}", used.strip_prefix(default).unwrap_or_default());
    let is_required = references::required(pod).any(|(of, name)| of == kind && (name == used || name == copy));
    let mut names = own.iter().chain([default, &copy]).map(String::as_str).chain([used]);
    if !is_required || !names.all(|name| found.lacks(cluster, kind, namespace, name)) {
        return None;
    }
    // A user who may not read Nodes does not learn the Site, except from the Pod.
    let wanted = if cluster.gap("Node").is_some() && used != default { used.to_owned() } else { own.join("` or `") };
    let effect =
        if pod["status"]["phase"] == "Running" { "its next Pod will not start" } else { "its Pod cannot start" };
    let problem = problem.cause(format!("Node `{node}` has no {kind} `{wanted}`, so {effect}.")).next(format!(
        "Create that {kind}. One named `{default}` would be the default for all nodes without their own."
    ));
    Some(problem.view(View::Yaml))
}
