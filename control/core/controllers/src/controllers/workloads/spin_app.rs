//! SpinKube's `SpinApp`: keeps a Deployment and a Service for each, and reports their state in its status.
//!
//! It never changes an object that the SpinApp does not control, and leaves the work to SpinKube's operator where that is
//! installed.

mod definition;
mod objects;

pub use definition::spin_app_definition;

use crate::cache::{Cache, Seen};
use crate::conditions::{condition, set_condition};
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan, Planned};
use crate::views::{controller_ref, resource};
use dhow_api::decode::{self, Validation, Whole};
use dhow_api::kinds::Kinds;
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::sync::Arc;

const APPS: &str = "spinapps.core.spinkube.dev";
const EXECUTORS: &str = "spinappexecutors.core.spinkube.dev";
const WEBHOOKS: &str = "validatingwebhookconfigurations.admissionregistration.k8s.io";
/// The webhook that the operator's installation registers, and the field manager of its writes.
const OPERATOR_WEBHOOK: &str = "vspinapp.kb.io";
const OPERATOR_MANAGER: &str = "spin-operator";
/// On a Deployment or a Service: a hash of what it was made from, then the annotations that were copied to it, with commas
/// between them.
const APPLIED: &str = "dhow.dev/spinapp-applied";
/// The condition that says whether the spec is in effect.
const ACCEPTED: &str = "Accepted";
/// Maximum length of a refusal's message. A spec can have enough faults to make the status too large to store.
const MESSAGE_BYTES_MAX: usize = 1024;

pub(crate) const CONTROLLER: Controller = Controller { name: "spinapp-controller", wakes, reconcile };

/// The reason that a spec is not in effect.
struct Refusal {
    reason: &'static str,
    message: String,
}

/// Keys are SpinApps.
fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(APPS) {
        wake(seen.key.clone());
    } else if seen.is(resource::DEPLOYMENTS) || seen.is(resource::SERVICES) {
        if cache.everywhere_of(APPS).next().is_some() {
            cache.object(&beside(&seen.key, APPS)).into_iter().for_each(|app| wake(app.key.clone()));
        }
    } else if seen.is(EXECUTORS) {
        cache.all_of(APPS, &seen.key.namespace).into_iter().for_each(|app| wake(app.key.clone()));
    } else if seen.is(WEBHOOKS) {
        cache.everywhere_of(APPS).for_each(|app| wake(app.key.clone()));
    }
}

/// The object of another resource with the same name.
fn beside(key: &Key, resource: &str) -> Key {
    Key::new(resource, Arc::clone(&key.namespace), Arc::clone(&key.name))
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(app) = ctx.cache.object(key).filter(|app| !app.index.deleting) else { return plan };
    let tree = app.tree();
    let current = [resource::DEPLOYMENTS, resource::SERVICES]
        .map(|resource| ctx.cache.object(&beside(key, resource)).map(|object| object.tree()));
    let executor = Key::new(EXECUTORS, Arc::clone(&key.namespace), meta::text(&tree, "spec.executor"));
    let executor = ctx.cache.object(&executor).map(|executor| executor.tree());
    if is_managed_elsewhere(ctx.cache, &current, executor.as_ref()) {
        return plan;
    }
    let refusal = match wanted(app, &tree, executor.as_ref(), &current) {
        Ok(wanted) => {
            plan.writes.extend(wanted.into_iter().zip(&current).filter_map(|(new, old)| write(app, new, old.as_ref())));
            None
        }
        Err(mut refusal) => {
            if refusal.message.len() > MESSAGE_BYTES_MAX {
                refusal.message.truncate(refusal.message.floor_char_boundary(MESSAGE_BYTES_MAX));
                refusal.message.push_str("...");
            }
            Some(refusal)
        }
    };
    let own = current.each_ref().map(|object| object.as_ref().filter(|object| is_controlled(object, app)));
    let updated = with_status(ctx, &tree, own, refusal.as_ref());
    if updated != tree {
        let is_news = condition(&updated, ACCEPTED) != condition(&tree, ACCEPTED);
        let done = refusal.filter(|_| is_news).map(|refusal| Note::warning(app, refusal.reason, refusal.message));
        plan.writes.push(Planned { write: Write::UpdateStatus { tree: updated }, done, refused: None });
    }
    plan
}

/// Only a cluster's administrator can register a webhook, so a tenant can switch this controller off only for its own apps.
fn is_managed_elsewhere(cache: &Cache, current: &[Option<Tree>; 2], executor: Option<&Tree>) -> bool {
    let has =
        |tree: &Tree, list, field, value| meta::list(tree, list).iter().any(|entry| meta::text(entry, field) == value);
    cache.everywhere_of(WEBHOOKS).any(|webhooks| has(&webhooks.tree(), "webhooks", "name", OPERATOR_WEBHOOK))
        || current.iter().flatten().any(|tree| has(tree, "metadata.managedFields", "manager", OPERATOR_MANAGER))
        || executor.is_some_and(|executor| !meta::truth(executor, "spec.createDeployment"))
}

fn is_controlled(tree: &Tree, app: &Object) -> bool {
    let controls = |owner: &Tree| meta::truth(owner, "controller") && meta::text(owner, "uid") == app.index.uid;
    meta::list(tree, "metadata.ownerReferences").iter().any(controls)
}

/// The Deployment and the Service, if both can be written.
fn wanted(
    app: &Object,
    tree: &Tree,
    executor: Option<&Tree>,
    current: &[Option<Tree>; 2],
) -> Result<[Tree; 2], Refusal> {
    let unsupported = objects::unsupported(tree, executor);
    if !unsupported.is_empty() {
        return Err(Refusal { reason: "UnsupportedField", message: unsupported.join("; ") });
    }
    if let Some(foreign) = current.iter().flatten().find(|object| !is_controlled(object, app)) {
        let kind = meta::kind(foreign);
        let name = meta::name(foreign);
        let message =
            format!("the {kind} `{name}` exists and does not belong to this SpinApp: delete it, or rename the app");
        return Err(Refusal { reason: "NameConflict", message });
    }
    let mut wanted = [objects::deployment(tree), objects::service(tree)];
    for object in &mut wanted {
        meta::set(object, "metadata.ownerReferences", vec![controller_ref(app)]);
        check(object).map_err(|message| Refusal { reason: "InvalidSpec", message })?;
    }
    Ok(wanted)
}

/// Decodes and validates an object as a client's would be. The API trusts the types in a controller's writes, and the
/// SpinApp's schema lets anything into a volume.
fn check(tree: &mut Tree) -> Result<(), String> {
    let kind = Kinds::built_in().by_kind(meta::api_version(tree), meta::kind(tree)).expect("both kinds are built in");
    decode::check(tree, kind.schema(), Validation::Strict).map_err(|error| error.message)?;
    decode::normalize(tree, kind.schema(), Whole::Yes);
    let mut complete = tree.clone();
    kind.default(&mut complete);
    kind.prepare_create(&mut complete);
    kind.check_create(&complete).map_err(|error| error.message)
}

/// The write that makes `current` what is wanted, if one is needed. Apart from `replicas`, an edit by another client stays
/// until the SpinApp changes, so that `kubectl rollout restart` and mutating webhooks work.
fn write(app: &Arc<Object>, mut wanted: Tree, current: Option<&Tree>) -> Option<Planned> {
    let replicas = meta::remove(&mut wanted, "spec.replicas");
    let hash = hex::encode(&Sha256::digest(wanted.to_string())[..8]);
    let applied = meta::annotations(&wanted).fold(hash, |applied, (name, _)| applied + "," + name);
    meta::set_annotation(&mut wanted, APPLIED, &applied);
    let mut tree = current.unwrap_or(&wanted).clone();
    let before = meta::annotation(&tree, APPLIED).unwrap_or_default().to_owned();
    if before != applied {
        let mut annotations = meta::map(&tree, "metadata.annotations").cloned().unwrap_or_default();
        annotations.retain(|name, _| !before.split(',').skip(1).any(|copied| copied == name));
        annotations.extend(meta::annotations(&wanted).map(|(name, value)| (name.to_owned(), value.into())));
        meta::set(&mut tree, "metadata.annotations", annotations);
        if let Some(template) = meta::remove(&mut wanted, "spec.template") {
            meta::set(&mut tree, "spec.template", template);
        }
    }
    if let Some(replicas) = replicas {
        meta::set(&mut tree, "spec.replicas", replicas);
    }
    let kind = meta::kind(&tree).to_owned();
    let (write, reason, verb) = match current {
        None => (Write::Create { tree }, "FailedCreate", "creating"),
        Some(current) if *current == tree || meta::is_deleting(current) => return None,
        Some(_) => (Write::Update { tree }, "FailedUpdate", "updating"),
    };
    Some(Planned { write, done: None, refused: Some(Note::warning(app, reason, format!("Error {verb} the {kind}: "))) })
}

/// The SpinApp with its current status, which also fits the schema of SpinKube's own definition.
fn with_status(
    ctx: &Ctx<'_>,
    app: &Tree,
    [deployment, service]: [Option<&Tree>; 2],
    refusal: Option<&Refusal>,
) -> Tree {
    let mut tree = app.clone();
    let ready = deployment.and_then(|deployment| meta::int(deployment, "status.readyReplicas"));
    meta::set(&mut tree, "status.readyReplicas", ready.unwrap_or(0));
    for (path, name) in [
        ("status.activeScheduler", meta::at(app, "spec.executor").and_then(Tree::as_str)),
        ("status.deploymentName", deployment.map(meta::name)),
        ("status.serviceName", service.map(meta::name)),
    ] {
        meta::set_or_remove(&mut tree, path, name);
    }
    let mut put = |kind: &str, [status, reason, message]: [&str; 3]| {
        let same = condition(app, kind).filter(|old| meta::text(old, "status") == status);
        let since = same.map_or_else(|| ctx.now.to_rfc3339(), |old| meta::text(old, "lastTransitionTime").to_owned());
        let entry = json!({
            "type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": since,
            "observedGeneration": meta::generation(app),
        });
        set_condition(&mut tree, entry);
    };
    match refusal {
        Some(Refusal { reason, message }) => put(ACCEPTED, ["False", reason, message]),
        None => put(ACCEPTED, ["True", ACCEPTED, "Dhow manages the Deployment and the Service"]),
    }
    for kind in ["Available", "Progressing"] {
        match deployment.map(|deployment| condition(deployment, kind)) {
            Some(Some(found)) => put(kind, ["status", "reason", "message"].map(|field| meta::text(found, field))),
            Some(None) => put(kind, ["Unknown", "DeploymentPending", "The Deployment has no status yet"]),
            None => put(kind, ["Unknown", "DeploymentNotFound", "The Deployment does not exist"]),
        }
    }
    tree
}
