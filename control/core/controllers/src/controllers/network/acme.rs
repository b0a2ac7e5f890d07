//! ACME certificates for the Ingresses and Gateways that request them. Decides which certificates to order and when;
//! the shell executes the orders.
//!
//! | Secret | last attempt | action |
//! |---|---|---|
//! | valid for the hosts, before its renewal time | none | wait until then |
//! | same | any | delete the attempt's Ingress |
//! | created manually | | only record an event |
//! | any other, or none | recent, for the same hosts | record an event and wait |
//! | same | any other, or none | order a certificate |

mod order;
mod wanted;

pub use order::{
    CertificateOrder, ChallengeAnswer, IssuedCertificate, Progress, RenewalWindow, advance_renewal,
    chain_before_renewal, challenge_address,
};
pub(crate) use wanted::{incomplete, is_built_in};

use super::hosts;
use crate::cache::{Cache, Seen};
use crate::events::Note;
use crate::io::{Propagation, Write};
use crate::plan::{Controller, Ctx, Plan, Planned, delete};
use crate::views::{Ingress, Issuer, controller_ref, resource, secret_of_attempts};
use dhow_api::kinds::DEFINITIONS;
use dhow_api::meta;
use dhow_health::phrase::Phrase;
use dhow_routes::CONTROLLER as INGRESS_CONTROLLER;
use dhow_state::{Key, Object};
use dhow_types::Time;
use order::{Attempt, Certified, attempts_key};
use std::collections::BTreeSet;
use std::sync::Arc;
use wanted::{CERT_MANAGER, WantedCertificate, listeners};

/// Orders at a time. Each takes some seconds, or minutes if a host is not reached; authorities ask for few at a time.
const ORDERS_MAX: usize = 8;
/// How soon a certificate is looked at again that waits for others.
const BUSY_MS: u64 = 2_000;
/// How often the owner is told that there is no certificate. Events live for an hour.
const REMIND_MS: u64 = 30 * 60 * 1000;
/// The type of Secrets with certificates.
const TLS: &str = "kubernetes.io/tls";

/// Keys are those of Secrets, whether they exist or not.
pub(crate) const CONTROLLER: Controller = Controller { name: "acme-controller", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    hosts::wake_affected(cache, seen, &mut |ingress| wake_for(ingress, wake));
    let sides = || [&seen.old, &seen.new].into_iter().flatten();
    match &*seen.key.resource {
        resource::INGRESSES => sides().filter_map(|side| side.get::<Ingress>()).for_each(|one| wake_for(one, wake)),
        resource::GATEWAYS => sides().for_each(|side| wake_for_gateway(&side.object, wake)),
        // One that was made by hand may be of any type.
        resource::SECRETS if seen.new.is_none() || sides().any(|side| side.object.index.field("type") == Some(TLS)) => {
            wake(seen.key.clone());
        }
        resource::INGRESS_CLASSES | resource::GATEWAY_CLASSES => wake_all(cache, wake),
        _ if seen.is(DEFINITIONS) && *seen.key.name == *CERT_MANAGER => wake_all(cache, wake),
        _ => {}
    }
}

fn wake_all(cache: &Cache, wake: &mut dyn FnMut(Key)) {
    cache.everywhere::<Ingress>().for_each(|ingress| wake_for(ingress, wake));
    cache.everywhere_of(resource::GATEWAYS).for_each(|gateway| wake_for_gateway(gateway, wake));
}

fn wake_for(ingress: &Arc<Ingress>, wake: &mut dyn FnMut(Key)) {
    let mut wake = |secret: &str| wake(Key::new(resource::SECRETS, Arc::clone(&ingress.object.key.namespace), secret));
    if ingress.issuer != Issuer::None {
        ingress.routes.certificates.iter().for_each(|certificate| wake(&certificate.secret.name));
    }
    ingress.attempts_for.iter().for_each(|secret| wake(secret));
}

fn wake_for_gateway(gateway: &Arc<Object>, wake: &mut dyn FnMut(Key)) {
    let tree = gateway.tree();
    if Issuer::read(&tree) != Issuer::None {
        let secrets = listeners(&tree).into_iter().map(|(secret, _)| secret);
        secrets.for_each(|secret| wake(Key::new(resource::SECRETS, Arc::clone(&gateway.key.namespace), secret)));
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let record = ctx.cache.object(&attempts_key(&key.namespace, &key.name)).filter(|record| !record.index.deleting);
    let own_record = record.filter(|record| secret_of_attempts(&record.tree()).is_some());
    let Some(wanted) = WantedCertificate::find(ctx.cache, key) else {
        plan.writes.extend(own_record.map(|record| delete(record, Propagation::Background).into()));
        return plan;
    };
    let asker = wanted.asker;
    let secret = &key.name;
    let failed = |reason, why: &str| {
        Note::warning(
            asker,
            reason,
            format!("{} a certificate for Secret `{secret}`: {why}", Phrase::CertificateNotIssued),
        )
    };
    if let Some(problem) = &wanted.refused {
        plan.notes.push(Note::warning(
            asker,
            problem.reason,
            format!("no certificate is ordered: {}", problem.message),
        ));
        // Nothing wakes a Gateway's request when the host becomes free.
        plan.again_in(REMIND_MS);
    }
    if wanted.hosts.is_empty() {
        plan.writes.extend(own_record.map(|record| delete(record, Propagation::Background).into()));
        return plan;
    }
    match standing(ctx, key, &wanted.hosts, record) {
        CertificateState::Good(until) => {
            plan.again_in(until.ms_since(ctx.now));
            if let Some(record) = own_record {
                let words = format!("Secret `{secret}` has a certificate for {}", listed(&wanted.hosts));
                let note = Note::normal(asker, "CertificateIssued", words);
                plan.write_noted(delete(record, Propagation::Background), note);
            }
        }
        CertificateState::Blocked(reason, why) => plan.notes.push(failed(reason, &why)),
        CertificateState::Resting(Attempt { error, next, .. }) => {
            let why = format!("{error}; the next attempt is at {}", next.to_rfc3339());
            plan.notes.push(failed("CertificateFailed", &why));
            plan.again_in(next.ms_since(ctx.now).min(REMIND_MS));
        }
        CertificateState::Due { .. } if !ctx.may_start(ORDERS_MAX) => plan.again_in(BUSY_MS),
        CertificateState::Due { attempt, directory, class } => {
            let words = format!("a certificate for {} has been ordered for Secret `{secret}`", listed(&wanted.hosts));
            plan.notes.push(Note::normal(asker, "CertificateOrdered", words));
            let refused = Some(failed("CertificateFailed", ""));
            let order = CertificateOrder {
                namespace: Arc::clone(&key.namespace),
                secret: Arc::clone(secret),
                hosts: wanted.hosts,
                directory,
                attempt,
                at: ctx.now,
                class,
                owner: controller_ref(asker),
            };
            let write = Write::OrderCertificate { order: Arc::new(order) };
            plan.writes.push(Planned { write, done: None, refused });
        }
    }
    plan
}

fn listed(hosts: &BTreeSet<String>) -> String {
    hosts.iter().map(|host| format!("`{host}`")).collect::<Vec<_>>().join(", ")
}

/// Whether an object asks for the certificate of a Secret. What becomes of that, it is told here.
pub(super) fn is_requested(cache: &Cache, secret: &Key) -> bool {
    WantedCertificate::find(cache, secret).is_some()
}

/// How things stand with a certificate that is asked for.
enum CertificateState {
    /// It is there, and need not be renewed until then.
    Good(Time),
    /// Nobody is asked for it until something is changed: the reason of the event, and what to do.
    Blocked(&'static str, String),
    /// The last attempt failed a short while ago.
    Resting(Attempt),
    /// It is to be ordered.
    Due { attempt: u32, directory: String, class: String },
}

fn standing(ctx: &Ctx<'_>, key: &Key, hosts: &BTreeSet<String>, record: Option<&Arc<Object>>) -> CertificateState {
    let blocked = |reason, why: &str| CertificateState::Blocked(reason, why.to_owned());
    let Some(directory) = &ctx.config.acme_directory else {
        let why = "no certificate authority is configured: start the control nodes with `--acme-email \
             ADDRESS`, or install cert-manager";
        return blocked("NoCertificateAuthority", why);
    };
    if let Some(host) = hosts.iter().find(|host| host.contains('*')) {
        let why = "wildcards require a DNS challenge, which is not supported: list each host instead";
        return CertificateState::Blocked("UnsupportedHost", format!("`{host}`: {why}"));
    }
    match ctx.cache.object(key).map(|secret| Certified::read(&secret.tree())) {
        Some(None) => {
            let why = "the Secret was created manually and is left unchanged; delete it to get a certificate from the authority";
            return blocked("ForeignSecret", why);
        }
        Some(Some(certified)) if certified.is_for(hosts, directory) && ctx.now < certified.renew => {
            return CertificateState::Good(certified.renew);
        }
        Some(Some(_)) | None => {}
    }
    let attempt = match record.map(|record| (record, Attempt::read(&record.tree()))) {
        Some((record, None)) => {
            let why = "this Ingress name is reserved for the ACME challenge: rename your Ingress";
            return CertificateState::Blocked("NameTaken", format!("`{}`: {why}", record.key.name));
        }
        Some((_, attempt)) => attempt.filter(|attempt| attempt.is_for(hosts)),
        None => None,
    };
    let number = attempt.as_ref().map_or(0, |attempt| attempt.number);
    if let Some(attempt) = attempt.filter(|attempt| ctx.now < attempt.next) {
        return CertificateState::Resting(attempt);
    }
    let Some(class) = served_class(ctx.cache) else {
        let why = format!("there is no IngressClass with the controller `{INGRESS_CONTROLLER}`");
        return CertificateState::Blocked("NoIngressClass", why);
    };
    CertificateState::Due { attempt: number.saturating_add(1), directory: directory.clone(), class }
}

/// The name of a class whose Ingresses the nodes serve.
fn served_class(cache: &Cache) -> Option<String> {
    let classes = cache.all_of(resource::INGRESS_CLASSES, "");
    let own = classes.iter().find(|class| meta::text(&class.tree(), "spec.controller") == INGRESS_CONTROLLER)?;
    Some(own.key.name.to_string())
}
