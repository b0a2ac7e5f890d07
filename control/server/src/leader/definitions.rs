//! Stores the CustomResourceDefinitions that are built into Dhow, and replaces those that an earlier release stored.
//!
//! Users may apply the upstream definitions over them with `kubectl`. These use the same field manager, so that causes
//! no conflict. A user's definition is never replaced.

pub(super) mod schema;

use crate::leader::Leader;
use dhow_api::kinds::Kind;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_gate::write::{self, Apply, Context, Name, Part, Plan};
use dhow_state::{Object, Op};
use futures_util::future::join_all;
use schema::{Schema, object, string};

/// The field manager that applies the definitions.
pub(super) const MANAGER: &str = "kubectl";
/// The title of each schema, before the revision. Unlike an annotation, it is lost when a user replaces the schema.
const TITLE: &str = "Built into Dhow, revision ";

/// A kind that every cluster starts with.
pub(super) trait BuiltIn {
    /// The revision of the definitions. Increase it with every change: a leader replaces those of lower revisions.
    const REVISION: u32;

    /// Returns the name of the CustomResourceDefinition.
    fn name(&self) -> String;

    /// Builds the CustomResourceDefinition with empty schemas.
    fn outline(&self) -> Tree;

    /// Builds the schema of each version.
    fn schemas(&self) -> impl Iterator<Item = Tree>;

    /// Returns whether a version without a title was stored by an earlier release.
    fn is_untitled_built_in(_definition: &Tree, _version: &Tree) -> bool {
        false
    }

    /// Builds a schema with the fields that all kinds have, and those that `fields` adds.
    fn root(description: &str, fields: impl FnOnce(Schema) -> Schema) -> Tree {
        let root = object()
            .with("title", format!("{TITLE}{}", Self::REVISION))
            .with("description", description)
            .field("apiVersion", string(), "API group and version.")
            .field("kind", string(), "Kind of the object.");
        let mut root = fields(root);
        // Kubernetes allows no description here.
        root.0["properties"]["metadata"] = object().0;
        root.0
    }
}

/// Stores the definitions that are missing or outdated. `kind` is CustomResourceDefinition.
pub(super) async fn install<D: BuiltIn>(leader: &Leader, kind: &Kind, definitions: &[D]) -> Result<(), ApiError> {
    let install = async |definition: &D| {
        let key = write::key_of(kind, Name { namespace: "", name: &definition.name() });
        let stored = leader.store.replica.state().get(&key).cloned();
        if stored.is_some_and(|stored| !is_outdated::<D>(&stored)) {
            return Ok(());
        }
        // No Pod runs yet when a cluster starts, so a webhook could not answer.
        leader.admission.write(kind, false, |ctx| plan(&ctx.unasked(), kind, definition)).await.map(drop)
    };
    // One failure does not cancel the others.
    join_all(definitions.iter().map(install)).await.into_iter().collect()
}

/// Plans to apply a definition with empty schemas, and inserts the real ones into the result.
///
/// Validating them compiles hundreds of patterns and rules, which would double the time that a cluster takes to start.
/// They are constants, so a test validates them instead. `spec.versions` is atomic, so its managed fields are the same.
fn plan(ctx: &Context<'_>, kind: &Kind, definition: &impl BuiltIn) -> Result<Plan, ApiError> {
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

/// Tells whether a stored definition is a built-in one of an earlier release, and not the user's or a newer one.
fn is_outdated<D: BuiltIn>(stored: &Object) -> bool {
    // The usual case needs no parsing.
    if str::from_utf8(stored.json()).is_ok_and(|text| text.contains(&format!("\"{TITLE}{}\"", D::REVISION))) {
        return false;
    }
    let stored = stored.tree();
    meta::list(&stored, "spec.versions").iter().all(|version| {
        match meta::text(version, "schema.openAPIV3Schema.title").strip_prefix(TITLE) {
            Some(revision) => revision.parse().is_ok_and(|revision: u32| revision < D::REVISION),
            None => D::is_untitled_built_in(&stored, version),
        }
    })
}

/// Returns the revision and a checksum of the definitions, for a test that they change together.
#[cfg(test)]
pub(super) fn fingerprint<D: BuiltIn>(definitions: &[D]) -> (u32, u32) {
    let parts = definitions.iter().flat_map(|definition| definition.schemas().chain([definition.outline()]));
    (D::REVISION, crc32c::crc32c(parts.collect::<Tree>().to_string().as_bytes()))
}
