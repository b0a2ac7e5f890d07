//! ConfigMaps and Secrets that a template needs and that do not exist. Running Pods hide that until they are replaced.

use super::{containers, workloads};
use crate::findings::Findings;
use crate::report::{Problem, Ref, View};
use crate::snapshot::Snapshot;
use dhow_api::{Tree, meta};

/// The fields of volumes, projections and variables that refer to an object, with its kind.
const FIELDS: [(&str, &str); 6] = [
    ("configMap", "ConfigMap"),
    ("configMapRef", "ConfigMap"),
    ("valueFrom.configMapKeyRef", "ConfigMap"),
    ("secret", "Secret"),
    ("secretRef", "Secret"),
    ("valueFrom.secretKeyRef", "Secret"),
];

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    for workload in workloads::all(cluster).filter(|one| meta::kind(one) != "Job" && workloads::desired(one) > 0) {
        for (kind, name) in required(workloads::template(workload)) {
            if found.lacks(cluster, kind, meta::namespace(workload), name)
                && !found.of(&Ref::of(workload)).iter().any(|problem| problem.mentions(&format!("\"{name}\"")))
            {
                let problem = Problem::warning("MissingReference", "New Pods will not start")
                    .cause(format!("Its template needs {kind} `{name}`, which does not exist."))
                    .next(format!("Create the {kind}, or correct the reference to it."));
                found.add(workload, problem.view(View::Yaml));
            }
        }
    }
}

fn required(template: &Tree) -> impl Iterator<Item = (&'static str, &str)> {
    let volumes = meta::list(template, "spec.volumes");
    let projections = volumes.iter().flat_map(|volume| meta::list(volume, "projected.sources"));
    let variables =
        containers::specs(template).flat_map(|one| meta::list(one, "env").iter().chain(meta::list(one, "envFrom")));
    volumes.iter().chain(projections).chain(variables).filter_map(|source| {
        let (reference, kind) = FIELDS.into_iter().find_map(|(field, kind)| Some((meta::at(source, field)?, kind)))?;
        let name = reference["name"].as_str().or(reference["secretName"].as_str())?;
        (reference["optional"] != true).then_some((kind, name))
    })
}
