//! Deletes bootstrap tokens, Secrets in `kube-system`, once they have expired.

use crate::cache::{Cache, Seen};
use crate::io::Propagation;
use crate::plan::{Controller, Ctx, Plan, delete};
use crate::views::resource;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_api::meta;
use dhow_state::{Key, Object};
use dhow_types::Time;

const TYPE: &str = "bootstrap.kubernetes.io/token";
const NAMESPACE: &str = "kube-system";

pub(crate) const CONTROLLER: Controller = Controller { name: "token-cleaner", wakes, reconcile };

fn is_token(secret: &Object) -> bool {
    secret.index.field("type") == Some(TYPE) && &*secret.key.namespace == NAMESPACE
}

fn wakes(_: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(resource::SECRETS) && seen.new.as_ref().is_some_and(|side| is_token(&side.object)) {
        wake(seen.key.clone());
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(secret) = ctx.cache.object(key).filter(|secret| is_token(secret) && !secret.index.deleting) else {
        return plan;
    };
    let end = STANDARD.decode(meta::text(&secret.tree(), "data.expiration")).unwrap_or_default();
    if end.is_empty() {
        return plan;
    }
    // A time that cannot be read is over: nobody gets in by such a token.
    let end = std::str::from_utf8(&end).ok().and_then(|end| Time::parse(end).ok());
    match end.map_or(0, |end| end.ms_since(ctx.now)) {
        0 => plan.write(delete(secret, Propagation::Background)),
        left_ms => plan.again_in(left_ms),
    }
    plan
}
