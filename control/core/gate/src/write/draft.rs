//! The state of a write between its two phases.

use super::{Context, Part, Plan, consult, create, update};
use dhow_api::Tree;
use dhow_api::kinds::Kind;
use dhow_api::status::ApiError;
use dhow_state::Object;
use dhow_types::Rng;
use std::sync::Arc;

/// An object as it is to be, with all defaults, before it is checked. This is what an admission webhook is asked about, and
/// what it may change. A plan that the state refuses is made anew from a new draft: who keeps the answers compares the
/// drafts.
pub struct Draft {
    /// The kind of the request.
    pub kind: Kind,
    /// The object as it is stored, unless it is new.
    pub old: Option<Old>,
    /// The object as it is to be, in the form that is stored.
    pub new: Tree,
    /// What of the object the write may change.
    pub part: Part,
    /// Sentences for `Warning` headers.
    pub warnings: Vec<String>,
    pub(super) rng: Rng,
}

/// The object that a write changes.
pub struct Old {
    /// As it is stored.
    pub object: Arc<Object>,
    /// As a tree. For a write of the status it may lack the spec.
    pub tree: Tree,
}

impl Draft {
    /// Lets webhooks change the object, checks it and plans to store it.
    pub fn plan(self, ctx: &Context<'_>) -> Result<Plan, ApiError> {
        let Draft { kind, old, new, part, warnings, rng } = consult::mutate(ctx, self)?;
        let mut plan = match &old {
            None => create::plan(ctx, &kind, new, rng)?,
            Some(old) => update::plan(ctx, &kind, old, new, part, rng)?,
        };
        plan.warnings.extend(warnings);
        Ok(plan)
    }
}
