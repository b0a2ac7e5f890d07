//! A ValidatingAdmissionPolicy or MutatingAdmissionPolicy, compiled once and reused for all requests.

use super::expression::{Expression, Outcome};
use super::{Change, Conditions, Input, Params, env, patch};
use crate::types::{Fields, ObjectType, Type};
use crate::{Env, Issues, Program, Scope, Value};
use dhow_api::field::{Fault, Faults, Path};
use dhow_api::{Tree, meta};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What all expressions of a policy may cost for one request and one object of parameters.
const POLICY_COST_MAX: u64 = 10_000_000;
/// The longest message that an expression may make.
const MESSAGE_BYTES_MAX: usize = 5 << 10;
/// Longer values of audit annotations are cut off.
const ANNOTATION_BYTES_MAX: usize = 10 << 10;

/// A policy.
#[derive(Debug)]
pub struct Policy {
    env: Env,
    /// `variables`, by the names under which expressions know them.
    variables: Vec<(String, Result<Program, Issues>)>,
    conditions: Conditions,
    validations: Vec<Validation>,
    /// The keys and values of audit annotations.
    annotations: Vec<(String, Expression)>,
    mutations: Vec<Mutation>,
    /// Whether a request goes on if something is wrong with the policy.
    pub ignores_failure: bool,
}

#[derive(Debug)]
struct Validation {
    expression: Expression,
    message: String,
    message_expression: Option<Expression>,
    reason: String,
}

#[derive(Debug)]
struct Mutation {
    expression: Expression,
    is_patch: bool,
}

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    /// Which of the validations says so.
    pub index: usize,
    /// What to tell.
    pub message: String,
    /// `Forbidden` and the like; empty for `Invalid`.
    pub reason: String,
}

/// What a policy says of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Review {
    /// Why it is refused, if it is.
    pub denials: Vec<Denial>,
    /// What to note in the audit log.
    pub annotations: Vec<(String, String)>,
}

impl Policy {
    /// Reads a policy of either kind.
    pub fn compile(policy: &Tree) -> Policy {
        Policy::compile_for(policy, Type::Dyn, Type::Dyn)
    }

    /// The same for objects and parameters of known types.
    fn compile_for(policy: &Tree, object: Type, params_type: Type) -> Policy {
        let params = if meta::at(policy, "spec.paramKind").is_some() { Params::Named } else { Params::Absent };
        let mut env = env(params, object, params_type);
        // Each variable is a name of its own; this one says that there are no others.
        let no_fields = ObjectType { name: "kubernetes.variables".to_owned(), fields: Fields::Known(BTreeMap::new()) };
        env.declare("variables", Type::Object(Arc::new(no_fields)));
        let mut variables = Vec::new();
        for variable in meta::list(policy, "spec.variables") {
            let name = format!("variables.{}", meta::text(variable, "name"));
            let program = env.compile(meta::text(variable, "expression"));
            env.declare(&name, program.as_ref().map_or(Type::Dyn, |program| program.ty().clone()));
            variables.push((name, program));
        }
        let mut for_messages = env.clone();
        for_messages.hide("authorizer");
        for_messages.hide("authorizer.requestResource");
        let mut for_patches = env.clone();
        for_patches.allow_patches();
        let text = |tree: &Tree, field: &str| meta::text(tree, field).to_owned();
        let validations = meta::list(policy, "spec.validations").iter().map(|validation| {
            let message = meta::text(validation, "messageExpression");
            let compile = || Expression::compile(&for_messages, message, &[Type::String]);
            Validation {
                expression: Expression::compile(&env, meta::text(validation, "expression"), &[Type::Bool]),
                message_expression: (!message.trim().is_empty()).then(compile),
                message: text(validation, "message"),
                reason: text(validation, "reason"),
            }
        });
        let annotations = meta::list(policy, "spec.auditAnnotations").iter().map(|annotation| {
            let value = meta::text(annotation, "valueExpression");
            (text(annotation, "key"), Expression::compile(&env, value, &[Type::String, Type::Null]))
        });
        let built = |name: &str| Type::Object(Arc::new(ObjectType { name: name.to_owned(), fields: Fields::Any }));
        let mutations = meta::list(policy, "spec.mutations").iter().map(|mutation| {
            let is_patch = meta::text(mutation, "patchType") == "JSONPatch";
            let (field, ty) = match is_patch {
                true => ("jsonPatch.expression", Type::list(built("JSONPatch"))),
                false => ("applyConfiguration.expression", built("Object")),
            };
            Mutation { expression: Expression::compile(&for_patches, meta::text(mutation, field), &[ty]), is_patch }
        });
        Policy {
            conditions: Conditions::within(env.clone(), meta::list(policy, "spec.matchConditions")),
            validations: validations.collect(),
            annotations: annotations.collect(),
            mutations: mutations.collect(),
            ignores_failure: meta::text(policy, "spec.failurePolicy") == "Ignore",
            variables,
            env,
        }
    }

    /// Finds the faults of all expressions of a policy.
    pub fn check(policy: &Tree) -> Faults {
        let compiled = Policy::compile(policy);
        let spec = Path::root("spec");
        let mut faults = Faults::new();
        for (index, ((_, program), variable)) in
            compiled.variables.iter().zip(meta::list(policy, "spec.variables")).enumerate()
        {
            if let Err(issues) = program {
                let path = spec.field("variables").index(index).field("expression").to_string();
                let why = format!("compilation failed: {issues}");
                faults.push(Fault::invalid(path, meta::text(variable, "expression"), why));
            }
        }
        let params = if meta::at(policy, "spec.paramKind").is_some() { Params::Named } else { Params::Absent };
        let conditions = meta::list(policy, "spec.matchConditions");
        faults.extend(Conditions::check(&spec.field("matchConditions"), conditions, params));
        for (index, validation) in compiled.validations.iter().enumerate() {
            let path = spec.field("validations");
            let path = path.index(index);
            faults.extend(validation.expression.fault(&path.field("expression")));
            let message = validation.message_expression.as_ref();
            faults.extend(message.and_then(|message| message.fault(&path.field("messageExpression"))));
        }
        for (index, (_, value)) in compiled.annotations.iter().enumerate() {
            faults.extend(value.fault(&spec.field("auditAnnotations").index(index).field("valueExpression")));
        }
        for (index, mutation) in compiled.mutations.iter().enumerate() {
            let field = if mutation.is_patch { "jsonPatch.expression" } else { "applyConfiguration.expression" };
            faults.extend(mutation.expression.fault(&spec.field("mutations").index(index).field(field)));
        }
        faults
    }

    /// What the expressions of validations do not fit in objects of a type: the field of each, and why.
    pub fn mismatches(policy: &Tree, object: &Type, params: &Type) -> Vec<(String, String)> {
        let compiled = Policy::compile_for(policy, object.clone(), params.clone());
        let mut found = Vec::new();
        for (index, validation) in meta::list(policy, "spec.validations").iter().enumerate() {
            for field in ["expression", "messageExpression"] {
                let text = meta::text(validation, field);
                if let Err(issues) = compiled.env.compile(text)
                    && !text.is_empty()
                {
                    found.push((format!("spec.validations[{index}].{field}"), issues.to_string()));
                }
            }
        }
        found
    }

    fn scope<'a>(&'a self, input: &Input<'a>) -> Scope<'a> {
        let mut scope = input.scope(&self.env);
        for (name, program) in &self.variables {
            scope.set_expression(&self.env, name, program);
        }
        scope
    }

    /// Whether the policy applies to a request; an error if that cannot be told and may not be ignored.
    fn applies<'a>(&'a self, scope: &Scope<'a>) -> Result<bool, String> {
        match self.conditions.hold_in(scope) {
            Err(_) if self.ignores_failure => Ok(false),
            answer => answer,
        }
    }

    /// Judges a request.
    pub fn review(&self, input: &Input<'_>) -> Review {
        let failed = |index: usize, message: String| Denial { index, message, reason: String::new() };
        let scope = self.scope(input);
        let mut review = Review::default();
        match self.applies(&scope) {
            Ok(true) => {}
            Ok(false) => return review,
            Err(why) => return Review { denials: vec![failed(0, why)], ..review },
        }
        let mut left = POLICY_COST_MAX;
        for (index, validation) in self.validations.iter().enumerate() {
            match validation.expression.evaluate(&scope, &mut left) {
                Outcome::Value(Value::Bool(true)) => {}
                Outcome::Value(_) => review.denials.push(Denial {
                    index,
                    message: validation.message(&scope, &mut left),
                    reason: validation.reason.clone(),
                }),
                Outcome::Failed(_) if self.ignores_failure => {}
                Outcome::Failed(why) => review.denials.push(failed(index, why)),
                Outcome::OutOfBudget(_) if self.ignores_failure => return Review::default(),
                Outcome::OutOfBudget(why) => return Review { denials: vec![failed(index, why)], ..Review::default() },
            }
        }
        let mut left = POLICY_COST_MAX;
        for (index, (key, expression)) in self.annotations.iter().enumerate() {
            match expression.evaluate(&scope, &mut left) {
                Outcome::Value(value) => {
                    let text = value.as_str().unwrap_or_default().trim();
                    if !text.is_empty() {
                        let end =
                            (0..=text.len().min(ANNOTATION_BYTES_MAX)).rev().find(|at| text.is_char_boundary(*at));
                        review.annotations.push((key.clone(), text[..end.unwrap_or(0)].to_owned()));
                    }
                }
                Outcome::Failed(_) | Outcome::OutOfBudget(_) if self.ignores_failure => {}
                Outcome::Failed(why) | Outcome::OutOfBudget(why) => review.denials.push(failed(index, why)),
            }
        }
        review
    }

    /// How many mutations there are.
    pub fn mutation_count(&self) -> usize {
        self.mutations.len()
    }

    /// Whether the mutations apply to a request.
    pub fn mutates(&self, input: &Input<'_>) -> Result<bool, String> {
        self.applies(&self.scope(input))
    }

    /// What one mutation asks for. Each sees what the one before has made.
    pub fn mutation(&self, index: usize, input: &Input<'_>) -> Result<Change, String> {
        let Mutation { expression, is_patch } = &self.mutations[index];
        match expression.evaluate(&self.scope(input), &mut POLICY_COST_MAX.clone()) {
            Outcome::Value(value) if *is_patch => patch::operations(&value),
            Outcome::Value(value) => patch::configuration(&value),
            Outcome::Failed(why) | Outcome::OutOfBudget(why) => Err(why),
        }
    }
}

impl Validation {
    /// What is said of a request that it refuses.
    fn message<'a>(&'a self, scope: &Scope<'a>, left: &mut u64) -> String {
        let made = self.message_expression.as_ref().and_then(|message| match message.evaluate(scope, left) {
            Outcome::Value(value) => Some(value.as_str()?.trim().to_owned()),
            _ => None,
        });
        let is_fit = |text: &String| !text.is_empty() && text.len() <= MESSAGE_BYTES_MAX && !text.contains('\n');
        made.filter(is_fit).unwrap_or_else(|| match self.message.trim() {
            "" => format!("failed expression: {}", self.expression.text.trim()),
            message => message.to_owned(),
        })
    }
}
