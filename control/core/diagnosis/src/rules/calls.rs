//! Folds the failing work of a caller into the problem of the Service that it calls.

use crate::findings::Findings;
use crate::report::{Problem, Ref, Severity};
use crate::snapshot::Snapshot;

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
    }
}

/// Returns the Service that a host name stands for, if it is in this namespace. Each team keeps its own problems.
pub(super) fn service(host: &str, namespace: &str) -> Option<Ref> {
    let mut labels = host.trim_end_matches('.').split('.');
    let name = labels.next()?;
    let is_own = labels.zip([namespace, "svc"]).all(|(label, expected)| label == expected);
    is_own.then(|| Ref::core("Service", namespace, name))
}
