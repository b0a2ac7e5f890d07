//! Servers that run the slower code of a quick compile.

use crate::findings::Findings;
use crate::report::{Problem, Ref};
use crate::snapshot::{Snapshot, condition};
use crate::text::quoted;
use dhow_api::meta;
use dhow_health::code;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    for view in cluster.observed.pods().filter(|pod| pod.is_active() && pod.is_ready()) {
        let object = view.object();
        if !std::str::from_utf8(object.json()).is_ok_and(|json| json.contains(code::CONDITION)) {
            continue;
        }
        let (pod, subject) = (object.only("status"), cluster.subject_of(view));
        let Some(state) = condition(&pod, code::CONDITION, "True") else { continue };
        let next = match meta::text(state, "reason") {
            code::OPTIMIZING => "Check again in a few minutes.".to_owned(),
            code::RESTART_NEEDED => format!("Optimized code is ready: {}.", restart(&subject)),
            code::FAILED => "Remove that cause, and deploy a new build.".to_owned(),
            _ => continue,
        };
        let note = Problem::expected("QuickCode", "Runs unoptimized code").stated_in(state).next(next);
        found.add_to(subject, Problem { pods: vec![object.key.name.to_string()], ..note });
    }
}

fn restart(Ref { kind, namespace, name, .. }: &Ref) -> String {
    if !matches!(kind.as_str(), "Deployment" | "StatefulSet" | "DaemonSet") {
        return "replace the Pod".to_owned();
    }
    format!("run `dhow rollout restart -n {} {}/{}`", quoted(namespace), kind.to_lowercase(), quoted(name))
}
