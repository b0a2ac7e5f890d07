//! Admission policies: CEL expressions that mutate and validate the writes that their bindings select.
//!
//! [`Policies`] are loaded and compiled whenever a policy or a binding changes, so a request pays only for evaluation.
//! `mutate` changes the object of a request; `validate` rejects it or warns. A misconfigured policy rejects the
//! requests that it matches, unless its `failurePolicy` is `Ignore`.

mod matches;
mod mutate;
mod params;
mod validate;

pub(crate) use mutate::Round;
pub(crate) use validate::Findings;

use crate::dynamic_admission::rules::is_exempt;
use crate::dynamic_admission::{Operation, Request, Variables};
use crate::view::View;
use dhow_api::kinds::{Conversions, Kind, Kinds};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_cel::admission;
use matches::Matches;
use params::ParamRef;

/// The resources of policies that may change objects and of those that may not, and of the bindings of both.
pub const POLICIES: [&str; 2] = [
    "mutatingadmissionpolicies.admissionregistration.k8s.io",
    "validatingadmissionpolicies.admissionregistration.k8s.io",
];
pub(crate) const BINDINGS: [&str; 2] = [
    "mutatingadmissionpolicybindings.admissionregistration.k8s.io",
    "validatingadmissionpolicybindings.admissionregistration.k8s.io",
];
/// What [`Policies`] are read from.
pub const RESOURCES: &[&str] = &[POLICIES[0], POLICIES[1], BINDINGS[0], BINDINGS[1]];

/// All policies that are bound, in the order of their names.
#[derive(Debug, Default)]
pub struct Policies {
    mutating: Vec<Policy>,
    validating: Vec<Policy>,
}

#[derive(Debug)]
struct Policy {
    name: String,
    /// The `apiVersion` and `kind` of its parameters.
    param_kind: Option<(String, String)>,
    matches: Matches,
    expressions: admission::Policy,
    /// Whether it looks again at what others have changed since.
    is_reinvoked: bool,
    bindings: Vec<Binding>,
}

#[derive(Debug)]
struct Binding {
    name: String,
    /// Where of all places of the policy; everywhere without it.
    matches: Option<Matches>,
    params: Option<ParamRef>,
    /// `Deny`, `Warn`, `Audit`.
    actions: Vec<String>,
}

impl Policies {
    /// Reads and compiles all policies with a binding.
    pub fn read(view: &dyn View) -> Policies {
        let read = |(policies, bindings): (&str, &str)| -> Vec<Policy> {
            let bindings: Vec<Tree> = view.list(bindings).into_iter().map(|object| object.tree()).collect();
            let policies = view.list(policies).into_iter().map(|object| object.tree());
            policies.filter_map(|policy| Policy::read(&policy, &bindings)).collect()
        };
        let [mutating, validating] = [(POLICIES[0], BINDINGS[0]), (POLICIES[1], BINDINGS[1])].map(read);
        Policies { mutating, validating }
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.mutating.is_empty() && self.validating.is_empty()
    }

    /// Returns whether any policy may match such requests. Checked before the admission request is built.
    pub(crate) fn may_match(&self, operation: Operation, kind: &Kind, below: &str, kinds: &Kinds) -> bool {
        let mut all = self.mutating.iter().chain(&self.validating);
        !is_exempt(kind) && all.any(|policy| policy.matches.may_match(operation, kind, below, kinds))
    }
}

impl Policy {
    fn read(tree: &Tree, bindings: &[Tree]) -> Option<Policy> {
        let name = meta::name(tree);
        let own = bindings.iter().filter(|binding| meta::text(binding, "spec.policyName") == name);
        let bindings: Vec<Binding> = own.map(Binding::read).collect();
        let text = |path| meta::text(tree, path).to_owned();
        (!bindings.is_empty()).then(|| Policy {
            name: name.to_owned(),
            param_kind: meta::at(tree, "spec.paramKind")
                .map(|_| (text("spec.paramKind.apiVersion"), text("spec.paramKind.kind"))),
            matches: Matches::read(meta::at(tree, "spec.matchConstraints").unwrap_or(&Tree::Null)),
            expressions: admission::Policy::compile(tree),
            is_reinvoked: meta::text(tree, "spec.reinvocationPolicy") == "IfNeeded",
            bindings,
        })
    }
}

impl Binding {
    fn read(tree: &Tree) -> Binding {
        let actions = meta::strings(tree, "spec.validationActions");
        Binding {
            name: meta::name(tree).to_owned(),
            matches: meta::at(tree, "spec.matchResources").map(Matches::read),
            params: meta::at(tree, "spec.paramRef").map(ParamRef::read),
            actions: actions.map(str::to_owned).collect(),
        }
    }
}

/// The cluster state that policies are evaluated against.
#[derive(Clone, Copy)]
pub(crate) struct PolicyContext<'a> {
    pub(crate) kinds: &'a Kinds,
    pub(crate) view: &'a dyn View,
    pub(crate) conversions: &'a Conversions,
}

/// A policy that applies to a request by one of its bindings, with one object of parameters.
struct Invocation<'p> {
    policy: &'p Policy,
    binding: &'p Binding,
    /// The kind as which the policy sees the object.
    seen: Kind,
    /// Null without parameters.
    params: Tree,
}

impl Invocation<'_> {
    /// Builds the CEL variables, with the objects in the version that the policy names.
    fn variables(&self, request: &Request, world: PolicyContext<'_>) -> Result<Variables, String> {
        Variables::new(request, &self.seen, world.view, world.conversions).map_err(conversion_error)
    }
}

fn conversion_error(error: ApiError) -> String {
    format!("failed to convert object version: {}", error.message)
}

/// An error in a policy or a binding that matches a request.
struct ConfigError<'p> {
    policy: &'p Policy,
    binding: Option<&'p Binding>,
    why: String,
}

/// The policies that are about a request, each as often as it applies.
fn invocations<'p>(
    policies: &'p [Policy],
    request: &Request,
    world: PolicyContext<'_>,
) -> Vec<Result<Invocation<'p>, ConfigError<'p>>> {
    let mut found = Vec::new();
    for policy in policies {
        let misfit = |binding: Option<&'p Binding>, why: String| {
            let what = if binding.is_some() { "binding" } else { "policy" };
            ConfigError { policy, binding, why: format!("failed to configure {what}: {why}") }
        };
        let seen = match policy.matches.seen_as(request, world) {
            Ok(Some(seen)) => seen,
            Ok(None) => continue,
            Err(error) => {
                found.push(Err(misfit(None, error.message)));
                continue;
            }
        };
        let params_kind = match policy.params_kind(world.kinds) {
            Ok(kind) => kind,
            Err(why) => {
                found.push(Err(misfit(None, why)));
                continue;
            }
        };
        for binding in &policy.bindings {
            let is_meant = binding.matches.as_ref().map_or(Ok(true), |matches| {
                matches.seen_as(request, world).map(|seen| seen.is_some()).map_err(|error| error.message)
            });
            let params = is_meant.and_then(|is_meant| match is_meant {
                true => binding.params(params_kind, &request.namespace, world),
                false => Ok(Vec::new()),
            });
            match params {
                Ok(all) => {
                    let invoke = |params| Ok(Invocation { policy, binding, seen: seen.clone(), params });
                    found.extend(all.into_iter().map(invoke));
                }
                Err(why) => found.push(Err(misfit(Some(binding), why))),
            }
        }
    }
    found
}

#[cfg(test)]
mod tests;
