//! Stores the CustomResourceDefinitions that are built into Dhow, and replaces those that an earlier release stored.
//!
//! Users may apply the upstream definitions over them with `kubectl`. These use the same field manager, so that causes
//! no conflict. A user's definition is never replaced.

mod bundle;

use crate::leader::Leader;
use bundle::{Bundle, Definition, GATEWAY, Parts, SITE, SNAPSHOT};
use dhow_api::kinds::Kind;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_gate::write::{self, Apply, Context, Name, Part, Plan};
use dhow_state::{Object, Op};
use futures_util::future::join_all;
use tokio::try_join;

/// The field manager that applies the definitions.
pub(super) const MANAGER: &str = "kubectl";
/// The title of each schema, before the revision. Unlike an annotation, it is lost when a user replaces the schema.
const TITLE: &str = "Built into Dhow, revision ";

/// Stores the definitions that are missing or outdated. `kind` is CustomResourceDefinition.
pub(super) async fn install(leader: &Leader, kind: &Kind) -> Result<(), ApiError> {
    let install = |bundle| install_bundle(leader, kind, bundle);
    try_join!(install(&GATEWAY), install(&SNAPSHOT), install(&SITE)).map(drop)
}

async fn install_bundle(leader: &Leader, kind: &Kind, bundle: &Bundle) -> Result<(), ApiError> {
    let is_needed = |name: &str| {
        let stored = leader.store.replica.state().get(&write::key_of(kind, Name { namespace: "", name })).cloned();
        stored.is_none_or(|stored| is_outdated(bundle, &stored))
    };
    if !bundle.names().any(|name| is_needed(&name)) {
        return Ok(());
    }
    let (definitions, parts) = bundle.parse();
    let install = async |definition: &Definition| {
        if !is_needed(meta::name(&definition.outline)) {
            return Ok(());
        }
        // No Pod runs yet when a cluster starts, so a webhook could not answer.
        leader.admission.write(kind, false, |ctx| plan(&ctx.unasked(), kind, definition, &parts)).await.map(drop)
    };
    // One failure does not cancel the others.
    join_all(definitions.iter().map(install)).await.into_iter().collect()
}

/// Plans to apply a definition with empty schemas, and inserts the real ones into the result.
///
/// Validating them compiles hundreds of patterns and rules, which would double the time that a cluster takes to start.
/// They are constants, so a test validates them instead. `spec.versions` is atomic, so its managed fields are the same.
fn plan(ctx: &Context<'_>, kind: &Kind, definition: &Definition, parts: &Parts) -> Result<Plan, ApiError> {
    let config = &definition.outline;
    let name = Name { namespace: "", name: meta::name(config) };
    let mut plan = write::apply(ctx, kind, name, Apply { config, manager: MANAGER, force: true, of: Part::Main })?;
    if let Some(Op::Put { value, .. }) = plan.txn.as_mut().and_then(|txn| txn.ops.first_mut()) {
        let mut tree: Tree = serde_json::from_slice(value).expect("a plan stores valid JSON");
        for (index, schema) in definition.schemas.iter().enumerate() {
            tree["spec"]["versions"][index]["schema"]["openAPIV3Schema"] = schema.clone();
        }
        // Only the schemas have references: `$ref` is not a valid key of a label or an annotation.
        *value = serde_json::to_vec(&parts.resolve(&tree)).expect("a tree has only string keys").into();
    }
    Ok(plan)
}

/// Tells whether a stored definition is a built-in one of an earlier release, and not the user's or a newer one.
fn is_outdated(bundle: &Bundle, stored: &Object) -> bool {
    // The usual case needs no parsing.
    if str::from_utf8(stored.json()).is_ok_and(|text| text.contains(&format!("\"{TITLE}{}\"", bundle.revision))) {
        return false;
    }
    let stored = stored.tree();
    meta::list(&stored, "spec.versions").iter().all(|version| {
        match meta::text(version, "schema.openAPIV3Schema.title").strip_prefix(TITLE) {
            Some(revision) => revision.parse().is_ok_and(|revision: u32| revision < bundle.revision),
            None => bundle.group == GATEWAY.group && is_first_gateway_revision(&stored, version),
        }
    })
}

/// Recognizes revision 1, which had no title. It kept unknown fields at the root, which upstream's definitions never do.
fn is_first_gateway_revision(definition: &Tree, version: &Tree) -> bool {
    meta::annotation(definition, "gateway.networking.k8s.io/bundle-version") == Some("v1.4.0")
        && meta::truth(version, "schema.openAPIV3Schema.x-kubernetes-preserve-unknown-fields")
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_api::site::{HEARTBEAT_S, STATUS_S};

    #[test]
    fn a_changed_definition_has_a_new_revision() {
        for (bundle, expected) in [(GATEWAY, (2, 0x1402_392b)), (SNAPSHOT, (1, 0xb26f_4f46)), (SITE, (4, 0x5efe_b901))]
        {
            let (definitions, parts) = bundle.parse();
            let all: Tree =
                definitions.into_iter().flat_map(|one| one.schemas.into_iter().chain([one.outline])).collect();
            let found = (bundle.revision, crc32c::crc32c(&serde_json::to_vec(&parts.resolve(&all)).unwrap()));
            assert_eq!(
                found, expected,
                "increase the revision of {}, so that existing clusters get the change",
                bundle.group
            );
        }
    }

    #[test]
    fn a_bundle_has_the_names_and_the_revision_of_its_files() {
        for bundle in [GATEWAY, SNAPSHOT, SITE] {
            let (definitions, parts) = bundle.parse();
            let names: Vec<&str> = definitions.iter().map(|one| meta::name(&one.outline)).collect();
            assert_eq!(names, bundle.names().collect::<Vec<_>>());
            for schema in definitions.iter().flat_map(|one| &one.schemas) {
                assert_eq!(serde_json::json!(parts.resolve(schema))["title"], format!("{TITLE}{}", bundle.revision));
            }
        }
    }

    #[test]
    fn a_site_allows_the_intervals_that_nodes_accept() {
        let (definitions, _) = SITE.parse();
        for (name, valid_s) in [("heartbeatInterval", HEARTBEAT_S), ("statusInterval", STATUS_S)] {
            let field = definitions[0].schemas[0]["properties"]["spec"]["properties"][name].to_string();
            let (min, max) = valid_s.into_inner();
            assert!(
                field.contains(&format!(">= duration('{min}s') && duration(self) <= duration('{max}s')")),
                "{field}"
            );
        }
    }
}
