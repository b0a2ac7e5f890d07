//! Ingresses, judged by the Ingress controller's own checks.

use super::is_new;
use crate::findings::Findings;
use crate::report::{Problem, Ref, View};
use crate::snapshot::Snapshot;
use crate::text::some;
use dhow_api::{Tree, meta};
use dhow_net_types::INGRESS_NODE_LABEL;
use dhow_routes::IngressClasses;

const PASSWORDS: &str = "nginx.ingress.kubernetes.io/auth-secret";
/// Marks the Ingresses in which the ACME client records its attempts.
const ACME_RECORD: &str = "dhow.dev/acme-secret";

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    let classes = IngressClasses::read(cluster.all("IngressClass"));
    for ingress in cluster.all("Ingress").filter(|ingress| meta::annotation(ingress, ACME_RECORD).is_none()) {
        let Some(routes) = cluster.observed.routes(ingress) else { continue };
        let mut problems = Vec::new();
        if found.needs_class(cluster, "IngressClass", routes.class.as_deref()) && !classes.have(routes) {
            problems.extend(unknown_class(cluster, routes.class.as_deref()));
        } else {
            let warnings = cluster.observed.ingress_warnings(&classes, ingress).into_iter();
            problems.extend(warnings.filter_map(|(reason, cause)| Some(explain(cluster, reason)?.cause(cause))));
            problems.extend(missing_passwords(cluster, found, ingress));
            if meta::list(ingress, "status.loadBalancer.ingress").is_empty() && !is_new(cluster, ingress) {
                let problem = Problem::error("NoAddress", "The Ingress has no address")
                    .cause("No ready node serves it.")
                    .next(address_advice(cluster));
                problems.push(problem);
            }
        }
        problems.into_iter().for_each(|problem| found.add(ingress, problem.view(View::Yaml)));
        for upstream in routes.upstreams() {
            let service = Ref::core("Service", &upstream.service.namespace, &upstream.service.name);
            found.callers.entry(service).or_default().insert(Ref::of(ingress));
        }
    }
}

/// Once nodes have been selected for Ingresses, no others serve them.
fn address_advice(cluster: &Snapshot) -> String {
    let selected = cluster.all("Node").filter(|node| meta::label(node, INGRESS_NODE_LABEL) == Some("true"));
    let selected: Vec<&Tree> = selected.collect();
    if selected.is_empty() || selected.iter().any(|node| meta::is_ready(node)) {
        return "Check its class, and that a node can listen on its `--ingress-http-port`.".to_owned();
    }
    format!(
        "Start an ingress node ({}), or let another serve too: `kubectl label node NAME {INGRESS_NODE_LABEL}=true`.",
        crate::text::some(selected.iter().map(|node| meta::name(node)))
    )
}

/// A class that exists belongs to another controller.
fn unknown_class(cluster: &Snapshot, class: Option<&str>) -> Option<Problem> {
    let cause = match class {
        Some(class) if cluster.get("IngressClass", "", class).is_some() => return None,
        Some(class) => format!("IngressClass `{class}` does not exist."),
        None => "It names no class, and Dhow's class is not the default.".to_owned(),
    };
    let problem = Problem::error("UnknownClass", "No controller serves the Ingress")
        .cause(cause)
        .evidence([format!("Classes: {}", some(cluster.all("IngressClass").map(meta::name)))]);
    Some(problem.next("Correct `ingressClassName`, or create the class with `controller: dhow.dev/ingress`."))
}

fn explain(cluster: &Snapshot, reason: &'static str) -> Option<Problem> {
    Some(match reason {
        // The rule for certificates reads the Secrets.
        "MissingCertificate" => return None,
        "MissingService" if cluster.gap("Service").is_some() => return None,
        "MissingService" => Problem::error(reason, "A backend does not exist")
            .next("Correct the backend's name and port, or create the Service in the Ingress's namespace."),
        "GlobalGuard" => Problem::error(reason, "All requests are denied").next(
            "Give each Ingress of the class its own access restrictions. Then remove the key from the ConfigMap.",
        ),
        "HostTaken" | "PathTaken" => Problem::error("RouteConflict", "Another object has its host or path")
            .next("Use another host or path, or remove it from the older object."),
        _ => Problem::error("InvalidRoute", "A part of the Ingress is not in effect")
            .error_if(!matches!(reason, "UnsupportedAnnotation" | "IncompleteTls"))
            .next("Correct or remove that part."),
    })
}

fn missing_passwords(cluster: &Snapshot, found: &mut Findings, ingress: &Tree) -> Option<Problem> {
    let name = meta::annotation(ingress, PASSWORDS)?.rsplit('/').next()?;
    found.lacks(cluster, "Secret", meta::namespace(ingress), name).then(|| {
        Problem::error("MissingPasswords", "All requests are denied")
            .cause(format!("Secret `{name}` with the passwords does not exist."))
            .next("Create the Secret, or correct the annotation `auth-secret`.")
    })
}
