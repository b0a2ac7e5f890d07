//! References to objects that do not exist, where running Pods show no sign of it.

use super::{containers, workloads};
use crate::findings::Findings;
use crate::report::{Problem, Ref, View};
use crate::snapshot::Snapshot;
use dhow_api::kinds::per_device::{self, Entry};
use dhow_api::{Tree, meta};
use dhow_fleet::waves::Status;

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
    check_bindings(cluster, found);
    for workload in workloads::all(cluster).filter(|one| meta::kind(one) != "Job" && workloads::desired(one) > 0) {
        check_ignored(cluster, found, workload);
        let waves = (meta::kind(workload) == "DaemonSet").then(|| Status::of(workload)).flatten();
        let warnings = waves.map(|status| status.warnings).unwrap_or_default();
        // These need no default. Another rule checks them for each node.
        let listed = per_device::entries(workloads::template(workload));
        let is_shared = |(kind, name): &(&str, &str)| !listed.iter().any(|it| kind_of(it) == *kind && it.name == *name);
        for (kind, name) in required(workloads::template(workload)).filter(is_shared) {
            // A DaemonSet with waves reports it itself if its revision still has a copy.
            if found.lacks(cluster, kind, meta::namespace(workload), name)
                && !warnings.iter().any(|warning| warning.starts_with(&format!("{kind} {name} ")))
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

/// Checks the references without whose targets a workload's Pods still start.
fn check_ignored(cluster: &Snapshot, found: &mut Findings, workload: &Tree) {
    let pod = &workloads::template(workload)["spec"];
    let own = meta::namespace(workload);
    for (spec, field, kind, namespace, effect) in [
        (pod, "priorityClassName", "PriorityClass", "", "new Pods get priority 0"),
        (pod, "runtimeClassName", "RuntimeClass", "", "it does not restrict where Pods run"),
        (&workload["spec"], "serviceName", "Service", own, "the Pods have no DNS names"),
    ] {
        let name = meta::text(spec, field);
        if !name.is_empty() && found.lacks(cluster, kind, namespace, name) {
            let problem = Problem::warning("IgnoredReference", format!("`{field}` has no effect"))
                .cause(format!("{kind} `{name}` does not exist, so {effect}."))
                .next(format!("Create the {kind}, or correct `{field}`."));
            found.add(workload, problem.view(View::Yaml));
        }
    }
}

fn check_bindings(cluster: &Snapshot, found: &mut Findings) {
    for binding in cluster.all("RoleBinding").chain(cluster.all("ClusterRoleBinding")) {
        let kind = meta::text(binding, "roleRef.kind");
        let name = meta::text(binding, "roleRef.name");
        if found.lacks(cluster, kind, if kind == "Role" { meta::namespace(binding) } else { "" }, name) {
            let problem = Problem::warning("MissingRole", "The binding grants nothing")
                .cause(format!("{kind} `{name}` does not exist."))
                .next(format!("Create the {kind}, or create the binding again with another `roleRef`."));
            found.add(binding, problem.view(View::Yaml));
        }
    }
}

/// Returns the kind of an entry's objects.
pub(super) fn kind_of(entry: &Entry) -> &'static str {
    match entry.resource {
        "secrets" => "Secret",
        "configmaps" => "ConfigMap",
        _ => "PersistentVolumeClaim",
    }
}

/// Returns the kinds and names of the objects without which a Pod does not start.
pub(super) fn required(template: &Tree) -> impl Iterator<Item = (&'static str, &str)> {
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
