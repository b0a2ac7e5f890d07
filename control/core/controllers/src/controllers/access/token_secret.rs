//! Secrets of type `kubernetes.io/service-account-token`: gives each the token of its service account, and deletes
//! those whose account is gone.

use crate::cache::{Cache, Seen};
use crate::io::{Propagation, Write};
use crate::plan::{Controller, Ctx, Plan, delete};
use crate::views::resource;
use dhow_api::meta;
use dhow_state::{Key, Object};
use serde_json::json;
use std::sync::Arc;

/// The type of such Secrets.
const TYPE: &str = "kubernetes.io/service-account-token";
/// The annotations with the name and the UID of the account.
const NAME: &str = "kubernetes.io/service-account.name";
const UID: &str = "kubernetes.io/service-account.uid";

pub(crate) const CONTROLLER: Controller = Controller { name: "tokens-controller", wakes, reconcile };

fn is_token(secret: &Object) -> bool {
    secret.index.field("type") == Some(TYPE)
}

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(resource::SECRETS) {
        if seen.new.as_ref().is_some_and(|side| is_token(&side.object)) {
            wake(seen.key.clone());
        }
    } else if seen.is(resource::SERVICE_ACCOUNTS) && (seen.old.is_none() || seen.ended().is_some()) {
        let secrets = cache.all_of(resource::SECRETS, &seen.key.namespace);
        secrets.into_iter().filter(|secret| is_token(secret)).for_each(|secret| wake(secret.key.clone()));
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(secret) = ctx.cache.object(key).filter(|secret| is_token(secret) && !secret.index.deleting) else {
        return plan;
    };
    let mut tree = secret.tree();
    let name = meta::annotation(&tree, NAME).unwrap_or_default();
    let account = ctx.cache.object(&Key::new(resource::SERVICE_ACCOUNTS, Arc::clone(&key.namespace), name));
    let account = account.filter(|account| !account.index.deleting);
    let uid = meta::annotation(&tree, UID).unwrap_or_default();
    let Some(account) = account.filter(|account| uid.is_empty() || uid == account.index.uid) else {
        // A new Secret may come before its account.
        if !uid.is_empty() {
            plan.write(delete(secret, Propagation::Background));
        }
        return plan;
    };
    let has = |field: &str| tree["data"][field].as_str().is_some_and(|text| !text.is_empty());
    if has("token") {
        return plan;
    }
    meta::set_annotation(&mut tree, UID, &account.index.uid);
    tree["stringData"] = json!({"namespace": &*key.namespace});
    if let Some(pem) = &ctx.config.ca_pem {
        tree["stringData"]["ca.crt"] = pem.as_str().into();
    }
    plan.write(Write::SignToken { tree });
    plan
}
