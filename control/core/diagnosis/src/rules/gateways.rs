//! Objects of the Gateway API, judged by the conditions that their controller writes, or by their absence.

use super::is_new;
use crate::findings::Findings;
use crate::kinds::{GATEWAY, KINDS, ROUTES};
use crate::report::{Problem, Ref, View};
use crate::snapshot::{Snapshot, message};
use dhow_api::{Tree, meta};

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    for object in KINDS.iter().filter(|kind| kind.group == GATEWAY).flat_map(|kind| cluster.all(kind.name)) {
        if let Some(class) = object["spec"]["gatewayClassName"].as_str()
            && found.needs_class(cluster, "GatewayClass", Some(class))
            && found.lacks(cluster, "GatewayClass", "", class)
        {
            let problem = Problem::error("UnknownClass", "No controller serves the Gateway")
                .cause(format!("GatewayClass `{class}` does not exist."));
            found.add(object, problem.next("Set `gatewayClassName: dhow`.").view(View::Yaml));
            continue;
        }
        let parts =
            ["listeners", "parents", "ancestors"].into_iter().flat_map(|list| meta::list(&object["status"], list));
        for part in parts.chain([&object["status"]]) {
            let conditions = meta::list(part, "conditions").iter();
            for problem in conditions.filter_map(|condition| explain(cluster, object, part, condition)) {
                found.add(object, problem.view(View::Yaml));
            }
        }
    }
    for route in ROUTES.into_iter().flat_map(|kind| cluster.all(kind)) {
        check_parents(cluster, found, route);
        let backends = meta::list(route, "spec.rules").iter().flat_map(|rule| meta::list(rule, "backendRefs"));
        for backend in backends.filter(|backend| meta::int(backend, "weight") != Some(0)) {
            found.callers.entry(target(route, backend, "Service")).or_default().insert(Ref::of(route));
        }
    }
}

/// Resolves a reference of the Gateway API, whose kind and namespace are optional.
pub(super) fn target(from: &Tree, reference: &Tree, default_kind: &str) -> Ref {
    let namespace = reference["namespace"].as_str().unwrap_or(meta::namespace(from));
    Ref::core(reference["kind"].as_str().unwrap_or(default_kind), namespace, meta::text(reference, "name"))
}

fn explain(cluster: &Snapshot, object: &Tree, part: &Tree, condition: &Tree) -> Option<Problem> {
    let kind = meta::kind(object);
    let reason = meta::text(condition, "reason");
    match (meta::text(condition, "type"), meta::text(condition, "status")) {
        ("Accepted" | "ResolvedRefs", "False") | ("Conflicted" | "PartiallyInvalid", "True") => {}
        ("Accepted" | "Programmed", "False" | "Unknown") if !is_new(cluster, object) => {}
        _ => return None,
    }
    let next = match reason {
        "BackendNotFound" => "Correct the backend's name and port, or create the Service.",
        "RefNotPermitted" => "Create a ReferenceGrant in the namespace of the object that it refers to.",
        "NotAllowedByListeners" => "Allow the route's namespace and kind in the listener's `allowedRoutes`.",
        "NoMatchingListenerHostname" => "Give the route a host name that the listener covers.",
        "NoMatchingParent" => "Correct `sectionName` or `port` in `parentRefs`.",
        "InvalidCertificateRef" => "Create the TLS Secret, or correct `certificateRefs`.",
        _ => "Correct the part that the condition names.",
    };
    let listener = part["name"].as_str().map(|name| format!("Listener `{name}`: ")).unwrap_or_default();
    let problem = Problem::error("InvalidRoute", format!("The {kind} is not fully in effect ({reason})"));
    Some(problem.cause(format!("{listener}{}", message(condition))).next(next))
}

/// No controller writes a status for a parent that does not exist.
fn check_parents(cluster: &Snapshot, found: &mut Findings, route: &Tree) {
    for reference in meta::list(route, "spec.parentRefs") {
        let parent = target(route, reference, "Gateway");
        let is_known = ["Gateway", "ListenerSet", "Service"].contains(&parent.kind.as_str());
        let answers = |status: &Tree| target(route, &status["parentRef"], "Gateway") == parent;
        let fault = if is_known && found.lacks(cluster, &parent.kind, &parent.namespace, &parent.name) {
            "does not exist"
        } else if !meta::list(route, "status.parents").iter().any(answers) && !is_new(cluster, route) {
            "has not accepted the route: it does not exist, or no controller serves it"
        } else {
            continue;
        };
        let problem = Problem::error("MissingParent", "The route is not attached").cause(format!("{parent} {fault}"));
        found.add(route, problem.next("Correct the name and the namespace in `parentRefs`.").view(View::Yaml));
    }
}
