//! MutatingAdmissionPolicies.

use super::validate::with_causes;
use super::{ConfigError, Invocation, Policies, PolicyContext, conversion_error, invocations};
use crate::dynamic_admission::{Request, mutation};
use dhow_api::status::{ApiError, Reason};
use dhow_api::{Tree, apply, meta, patch};
use dhow_cel::admission::Change;

/// Which policies are asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Round {
    All,
    /// Those that want to look at what others have changed since.
    Again,
}

impl Policies {
    /// Gives the object of a request as policies want it, one after the other.
    pub(crate) fn mutate(
        &self,
        mut request: Request,
        world: PolicyContext<'_>,
        round: Round,
    ) -> Result<Tree, ApiError> {
        let mut refusals = Vec::new();
        let mut refuse = |misfit: &ConfigError<'_>, reason: Option<Reason>| {
            if !misfit.policy.expressions.ignores_failure {
                refusals.push((misfit.message(), reason));
            }
        };
        // An object that goes cannot be changed.
        let found = if request.object.is_object() { invocations(&self.mutating, &request, world) } else { Vec::new() };
        for invocation in found {
            let invocation = match invocation {
                Ok(invocation) if round == Round::All || invocation.policy.is_reinvoked => invocation,
                Ok(_) => continue,
                Err(misfit) => {
                    refuse(&misfit, None);
                    continue;
                }
            };
            let fail = |why| ConfigError { policy: invocation.policy, binding: Some(invocation.binding), why };
            match invocation.applies(&request, world) {
                Ok(true) => {}
                Ok(false) => continue,
                Err(why) => {
                    refuse(&fail(why), Some(Reason::Invalid));
                    continue;
                }
            }
            for index in 0..invocation.policy.expressions.mutation_count() {
                match invocation.change(index, &request, world) {
                    Ok(object) => request.object = object,
                    Err(why) => refuse(&fail(why), Some(Reason::Invalid)),
                }
            }
        }
        let Some((message, reason)) = refusals.first().cloned() else { return Ok(request.object) };
        let error = ApiError::refused(&request.kind.resource(), &request.name, "");
        let error = ApiError { message, reason: reason.unwrap_or(error.reason), ..error };
        Err(with_causes(error, refusals.into_iter().map(|(message, _)| message).collect()))
    }
}

impl ConfigError<'_> {
    fn message(&self) -> String {
        let policy = &self.policy.name;
        let why = &self.why;
        match self.binding {
            Some(binding) => format!("policy '{policy}' with binding '{}' denied request: {why}", binding.name),
            None => format!("policy \"{policy}\" denied request: {why}"),
        }
    }
}

impl Invocation<'_> {
    fn applies(&self, request: &Request, world: PolicyContext<'_>) -> Result<bool, String> {
        let variables = self.variables(request, world)?;
        variables.with(&self.params, world.view, |input| self.policy.expressions.mutates(input))
    }

    /// The object after one mutation.
    fn change(&self, index: usize, request: &Request, world: PolicyContext<'_>) -> Result<Tree, String> {
        let variables = self.variables(request, world)?;
        let change =
            variables.with(&self.params, world.view, |input| self.policy.expressions.mutation(index, input))?;
        let shown = variables.object();
        let new = match change {
            Change::Apply(mut config) => {
                for field in ["apiVersion", "kind"] {
                    meta::set(&mut config, field, meta::text(shown, field));
                }
                let why = |why| format!("error applying patch: invalid ApplyConfiguration: {why}");
                apply::merge(&self.seen, shown, &config).map_err(why)?
            }
            Change::Patch(operations) => match patched(shown, &operations)? {
                Some(new) => new,
                None => return Ok(request.object.clone()),
            },
        };
        let new = mutation::accept(request, &self.seen, shown, new)?;
        mutation::convert_back(request, &self.seen, new, world.conversions).map_err(conversion_error)
    }
}

/// The object after a patch; nothing if one of its tests fails.
fn patched(object: &Tree, operations: &Tree) -> Result<Option<Tree>, String> {
    let mut new = object.clone();
    for operation in operations.as_array().into_iter().flatten() {
        match patch::json(&new, &Tree::Array(vec![operation.clone()])) {
            Ok(next) => new = next,
            Err(_) if meta::text(operation, "op") == "test" => return Ok(None),
            Err(error) => return Err(format!("JSON Patch: {operation}: {}", error.message)),
        }
    }
    Ok(Some(new))
}
