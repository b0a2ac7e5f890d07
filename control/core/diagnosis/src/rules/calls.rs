//! Folds the failing work of a caller into the problem of the Service that it calls.

use crate::findings::Findings;
use crate::report::{Problem, Ref, Severity};
use crate::snapshot::Snapshot;
use dhow_api::{Tree, meta};

/// The Pods of a Service that are read for one caller.
const PODS_MAX: usize = 16;

pub(super) fn check(_: &Snapshot, found: &mut Findings) {
    for (caller, code, service) in std::mem::take(&mut found.failed_calls) {
        let cause = found.culprits.get(&service).cloned().unwrap_or(service);
        let is_cause = |problem: &mut Problem| problem.severity == Severity::Error && problem.object != caller;
        if !found.explaining(&cause).is_some_and(is_cause) {
            continue;
        }
        let Some(effect) = found.take(&caller, code) else { continue };
        let Some(cause) = found.fold(caller.clone(), &cause) else { continue };
        cause.note(&format!("{caller}: {}", effect.cause));
        cause.affects.extend(effect.affects);
        cause.effects.extend(effect.pods.iter().map(|pod| Ref::core("Pod", &caller.namespace, pod)));
        cause.effects.extend(effect.effects);
        cause.sites.extend(effect.sites);
        cause.nodes.extend(effect.nodes);
    }
}

/// Returns the next step if a setting of the caller or of the Service can keep the two apart.
pub(super) fn separation(cluster: &Snapshot, pod: &Tree, service: &Ref) -> Option<String> {
    let found = cluster.find(service)?;
    let policy = meta::text(pod, "spec.dnsPolicy");
    if matches!(policy, "Default" | "None") {
        return Some(format!(
            "With `dnsPolicy: {policy}`, the Pod does not resolve the names of Services. Use `ClusterFirst`."
        ));
    }
    let pods = cluster.observed.pods_behind(found).filter(|_| found["spec"]["internalTrafficPolicy"] == "Local")?;
    let node = &pod["spec"]["nodeName"];
    (pods.len() <= PODS_MAX).then_some(())?;
    pods.iter().all(|it| !it.is_ready() || it.object().only("spec")["spec"]["nodeName"] != *node).then(|| {
        format!(
            "{service} has `internalTrafficPolicy: Local`, and no ready Pod on this node. Remove that, or run one here."
        )
    })
}

/// Returns the Service that a host name or address stands for, if it is in this namespace. Each team keeps its own problems.
pub(super) fn service(cluster: &Snapshot, host: &str, namespace: &str) -> Option<Ref> {
    if let Some(service) = cluster.within("Service", namespace).find(|it| it["spec"]["clusterIP"] == host) {
        return Some(Ref::of(service));
    }
    let mut labels = host.trim_end_matches('.').split('.');
    let name = labels.next()?;
    let is_own = labels.zip([namespace, "svc"]).all(|(label, expected)| label == expected);
    is_own.then(|| Ref::core("Service", namespace, name))
}
