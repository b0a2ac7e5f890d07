//! Stores the built-in definitions, and replaces those that an earlier release stored.

use super::{DEFINITIONS, Definition, MANAGER, REVISION, TITLE};
use crate::leader::Leader;
use dhow_api::kinds::Kind;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_gate::write::{self, Apply, Context, Name, Part, Plan};
use dhow_routes::gateway::GROUP;
use dhow_state::{Object, Op};
use futures_util::future::join_all;

/// Stores the definitions that are missing or outdated. `kind` is CustomResourceDefinition.
pub(crate) async fn install(leader: &Leader, kind: &Kind) -> Result<(), ApiError> {
    let install = async |definition: &Definition| {
        let key = write::key_of(kind, Name { namespace: "", name: &definition.name() });
        let stored = leader.store.replica.state().get(&key).cloned();
        if stored.is_some_and(|stored| !is_outdated(&stored)) {
            return Ok(());
        }
        // No Pod runs yet when a cluster starts, so a webhook could not answer.
        leader.admission.write(kind, false, |ctx| plan(&ctx.unasked(), kind, definition)).await.map(drop)
    };
    // One failure does not cancel the others.
    join_all(DEFINITIONS.iter().map(install)).await.into_iter().collect()
}

/// Plans to apply a definition with empty schemas, and inserts the real ones into the result.
///
/// Validating them compiles hundreds of patterns and rules, which would double the time that a cluster takes to start.
/// They are constants, so a test validates them instead. `spec.versions` is atomic, so its managed fields are the same.
fn plan(ctx: &Context<'_>, kind: &Kind, definition: &Definition) -> Result<Plan, ApiError> {
    let config = definition.outline();
    let name = Name { namespace: "", name: meta::name(&config) };
    let mut plan =
        write::apply(ctx, kind, name, Apply { config: &config, manager: MANAGER, force: true, of: Part::Main })?;
    if let Some(Op::Put { value, .. }) = plan.txn.as_mut().and_then(|txn| txn.ops.first_mut()) {
        let mut tree: Tree = serde_json::from_slice(value).expect("a plan stores valid JSON");
        for (index, schema) in definition.schemas().enumerate() {
            tree["spec"]["versions"][index]["schema"]["openAPIV3Schema"] = schema;
        }
        *value = serde_json::to_vec(&tree).expect("a tree has only string keys").into();
    }
    Ok(plan)
}

/// Whether a stored definition is a built-in one of an earlier release, and not one of the user's or of a later release.
fn is_outdated(stored: &Object) -> bool {
    // The usual case needs no parsing.
    if str::from_utf8(stored.json()).is_ok_and(|text| text.contains(&format!("\"{TITLE}{REVISION}\""))) {
        return false;
    }
    let stored = stored.tree();
    meta::list(&stored, "spec.versions").iter().all(|version| {
        match meta::text(version, "schema.openAPIV3Schema.title").strip_prefix(TITLE) {
            Some(revision) => revision.parse().is_ok_and(|revision: u32| revision < REVISION),
            // Revision 1 had no title. It kept unknown fields at the root, which upstream's definitions never do.
            None => {
                meta::annotation(&stored, &format!("{GROUP}/bundle-version")) == Some("v1.4.0")
                    && meta::truth(version, "schema.openAPIV3Schema.x-kubernetes-preserve-unknown-fields")
            }
        }
    })
}
