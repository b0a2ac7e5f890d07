//! Namespace deletion: deletes all objects in the namespace, pods first, then removes its finalizer. The objects of
//! aggregated API servers are deleted as part of that last write.

use crate::cache::{Cache, Seen};
use crate::conditions::{condition, set_condition};
use crate::controllers::workloads::pods::cost_us;
use crate::io::{Propagation, Write};
use crate::plan::{Controller, Ctx, Plan, delete};
use crate::views::resource;
use dhow_api::kinds::Kind;
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use dhow_types::ColdSort;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Deletions that one round asks for.
const BURST_MAX: usize = 500;
/// Between two status writes while content goes away.
const STATUS_INTERVAL_MS: u64 = 1_000;
/// The entry in `spec.finalizers` of each namespace that this controller removes.
const FINALIZER: &str = "kubernetes";
const API_SERVICES: &str = "apiservices.apiregistration.k8s.io";
const CONTENT_FAILURE: &str = "NamespaceDeletionContentFailure";

pub(crate) const CONTROLLER: Controller = Controller { name: "namespace-controller", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(resource::NAMESPACES) {
        wake(seen.key.clone());
    } else if seen.is(API_SERVICES) {
        let terminating = cache.everywhere_of(resource::NAMESPACES).filter(|namespace| namespace.index.deleting);
        terminating.for_each(|namespace| wake(namespace.key.clone()));
    } else if !seen.key.namespace.is_empty() {
        let key = Key::new(resource::NAMESPACES, "", Arc::clone(&seen.key.namespace));
        if cache.object(&key).is_some_and(|namespace| namespace.index.deleting) {
            wake(key);
        }
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(namespace) = ctx.cache.object(key).filter(|object| object.index.deleting) else { return plan };
    let tree = namespace.tree();
    let finalizers = meta::list(&tree, "spec.finalizers");
    let failed = condition(&tree, CONTENT_FAILURE).filter(|failure| meta::text(failure, "status") == "True");
    let is_finalized = !finalizers.iter().any(|finalizer| finalizer == FINALIZER);
    if is_finalized && failed.is_none() {
        return plan;
    }
    let content = content(ctx.cache, &key.name);
    if is_finalized && !content.is_empty() {
        return plan;
    }
    if content.is_empty() {
        let mut told = with_conditions(ctx, &tree, &content);
        // A failure of an aggregated server stands until the finalization succeeds.
        if let Some(failed) = failed.filter(|_| !is_finalized && ctx.history.last_fault.is_none()) {
            set_condition(&mut told, failed.clone());
        }
        // Others may keep the namespace for longer: what it says of its content must be right by then.
        if told != tree {
            plan.write(Write::UpdateStatus { tree: told });
            return plan;
        }
        if is_finalized || !unavailable_servers(ctx.cache, &key.name).is_empty() {
            return plan;
        }
        let kept: Vec<Tree> = finalizers.iter().filter(|finalizer| *finalizer != FINALIZER).cloned().collect();
        let mut tree = tree;
        meta::set_or_remove(&mut tree, "spec.finalizers", (!kept.is_empty()).then_some(kept));
        plan.write(Write::Finalize { tree });
        return plan;
    }
    // Pods may need what stands beside them (secrets, services) until they are gone.
    let pods_only = content.first().is_some_and(|group| group.kind.resource() == resource::PODS);
    let groups = if pods_only { &content[..1] } else { &content[..] };
    for object in groups.iter().flat_map(|group| &group.objects).filter(|object| !object.index.deleting).take(BURST_MAX)
    {
        plan.write(delete(object, Propagation::Background));
    }
    if plan.writes.is_empty() {
        plan.cost_us = cost_us(content.iter().map(|group| group.objects.len()).sum());
    }
    // The conditions are not even made up before they may be written: that reads every object.
    if let Some(ms) = ctx.hold_ms(STATUS_INTERVAL_MS) {
        plan.again_in(ms);
        return plan;
    }
    let told = with_conditions(ctx, &tree, &content);
    if told != tree {
        plan.write(Write::UpdateStatus { tree: told });
    }
    plan
}

/// The objects of one kind that remain.
struct Remaining<'a> {
    kind: &'a Kind,
    objects: Vec<&'a Arc<Object>>,
}

/// The remaining objects of a namespace, pods first.
fn content<'a>(cache: &'a Cache, namespace: &str) -> Vec<Remaining<'a>> {
    let mut content = Vec::new();
    for kind in cache.kinds().stored().iter().filter(|kind| kind.namespaced()) {
        let resource = kind.resource();
        let objects: Vec<_> = cache.all_of(&resource, namespace);
        if !objects.is_empty() {
            content.push(Remaining { kind, objects });
        }
    }
    content.cold_sort_by_key(|group| group.kind.resource() != resource::PODS);
    content
}

/// Returns the names of the APIServices whose servers may hold objects of the namespace and cannot be asked. A server
/// that ran in the namespace itself never comes back, and is not waited for.
fn unavailable_servers<'a>(cache: &'a Cache, namespace: &str) -> Vec<&'a str> {
    let is_unavailable = |service: &&Arc<Object>| {
        let tree = service.tree();
        meta::at(&tree, "spec.service").is_some_and(|service| meta::text(service, "namespace") != namespace)
            && condition(&tree, "Available").is_none_or(|available| meta::text(available, "status") != "True")
    };
    cache.everywhere_of(API_SERVICES).filter(is_unavailable).map(|service| &*service.key.name).collect()
}

/// The namespace with what there is to say about its content. The words are those that tools look for.
fn with_conditions(ctx: &Ctx<'_>, namespace: &Tree, content: &[Remaining<'_>]) -> Tree {
    let mut tree = namespace.clone();
    let mut say = |kind: &str, says: Says| {
        let (status, reason, message) = match says {
            Says::Yes(reason, message) => ("True", reason, message),
            Says::No(reason, message) => ("False", reason, message.to_owned()),
        };
        let old = condition(&tree, kind);
        let since = old
            .filter(|old| meta::text(old, "status") == status)
            .map_or_else(|| ctx.now.to_rfc3339(), |old| meta::text(old, "lastTransitionTime").to_owned());
        let condition =
            json!({"type": kind, "status": status, "lastTransitionTime": since, "reason": reason, "message": message});
        set_condition(&mut tree, condition);
    };
    say("NamespaceDeletionDiscoveryFailure", discovery(&unavailable_servers(ctx.cache, meta::name(namespace))));
    let parsed = "All legacy kube types successfully parsed";
    say("NamespaceDeletionGroupVersionParsingFailure", Says::No("ParsedGroupVersions", parsed));
    say(CONTENT_FAILURE, failure(ctx));
    say("NamespaceContentRemaining", remaining(content));
    say("NamespaceFinalizersRemaining", finalizers_remaining(content));
    tree
}

/// The status, reason and message of a condition.
enum Says {
    Yes(&'static str, String),
    No(&'static str, &'static str),
}

fn discovery(unavailable: &[&str]) -> Says {
    if unavailable.is_empty() {
        return Says::No("ResourcesDiscovered", "All resources successfully discovered");
    }
    let count = unavailable.len();
    let names = unavailable.join(", ");
    let message = format!("Discovery failed for some groups, {count} failing: repair or delete the APIService {names}");
    Says::Yes("DiscoveryFailed", message)
}

fn failure(ctx: &Ctx<'_>) -> Says {
    match &ctx.history.last_fault {
        Some(why) => {
            Says::Yes("ContentDeletionFailed", format!("Failed to delete all resource types, 1 remaining: {why}"))
        }
        None => Says::No("ContentDeleted", "All content successfully deleted, may be waiting on finalization"),
    }
}

fn remaining(content: &[Remaining<'_>]) -> Says {
    if content.is_empty() {
        return Says::No("ContentRemoved", "All content successfully removed");
    }
    // Also a resource of the core group, which has no name, ends in a dot.
    let one = |group: &Remaining<'_>| {
        format!("{}.{} has {} resource instances", group.kind.plural(), group.kind.group(), group.objects.len())
    };
    let mut all: Vec<String> = content.iter().map(one).collect();
    all.cold_sort();
    Says::Yes("SomeResourcesRemain", format!("Some resources are remaining: {}", all.join(", ")))
}

fn finalizers_remaining(content: &[Remaining<'_>]) -> Says {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for object in content.iter().flat_map(|group| &group.objects) {
        for finalizer in meta::finalizers(&object.metadata()) {
            *counts.entry(finalizer.to_owned()).or_default() += 1;
        }
    }
    if counts.is_empty() {
        return Says::No("ContentHasNoFinalizers", "All content-preserving finalizers finished");
    }
    let all: Vec<String> = counts.iter().map(|(name, count)| format!("{name} in {count} resource instances")).collect();
    let message = format!("Some content in the namespace has finalizers remaining: {}", all.join(", "));
    Says::Yes("SomeFinalizersRemain", message)
}
