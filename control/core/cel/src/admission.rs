//! Evaluates admission expressions: the match conditions of webhooks and policies, and the policies themselves.

mod expression;
mod patch;
mod policy;
mod types;

use crate::{Authorizer, Env, Question, Scope, Type, Value};
use dhow_api::field::{Faults, Path};
use dhow_api::{Tree, meta};
use expression::{Expression, Outcome};

pub use patch::Change;
pub use policy::{Denial, Policy, Review};
pub use types::{of_definition, of_schema};

/// What match conditions may cost for one request.
const CONDITIONS_COST_MAX: u64 = 2_500_000;

/// A request as expressions see it.
#[derive(Clone, Copy)]
pub struct Input<'a> {
    /// `object`; null if it goes.
    pub object: &'a Tree,
    /// `oldObject`; null for a new one.
    pub old: &'a Tree,
    /// `request`: an AdmissionRequest without its objects.
    pub request: &'a Tree,
    /// `namespaceObject`; null for cluster scope.
    pub namespace: &'a Tree,
    /// `params`
    pub params: &'a Tree,
    /// `authorizer`
    pub authorizer: &'a dyn Authorizer,
}

impl<'a> Input<'a> {
    /// The values of the variables.
    fn scope(&self, env: &Env) -> Scope<'a> {
        let mut scope = Scope::new(env);
        let trees = [
            ("object", self.object),
            ("oldObject", self.old),
            ("request", self.request),
            ("namespaceObject", self.namespace),
            ("params", self.params),
        ];
        for (name, tree) in trees {
            scope.set(env, name, Value::of(tree));
        }
        let text = |path: &str| meta::text(self.request, path).to_owned();
        let question = Question {
            group: text("resource.group"),
            resource: text("resource.resource"),
            subresource: text("subResource"),
            namespace: text("namespace"),
            name: text("name"),
            ..Question::default()
        };
        scope.set(env, "authorizer", Value::authorizer(self.authorizer));
        scope.set(env, "authorizer.requestResource", Value::resource_check(self.authorizer, question));
        scope
    }
}

/// Whether expressions may look at the parameters of a binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Params {
    /// The policy names a kind of them.
    Named,
    /// There are none.
    Absent,
}

/// The variables of all expressions about requests, `object` and `params` being of these types.
fn env(params: Params, object: Type, params_type: Type) -> Env {
    let mut env = Env::default();
    env.declare("object", object.clone());
    env.declare("oldObject", object);
    env.declare("namespaceObject", types::namespace());
    env.declare("request", types::request());
    env.declare("authorizer", Type::Opaque("kubernetes.authorization.Authorizer"));
    env.declare("authorizer.requestResource", Type::Opaque("kubernetes.authorization.ResourceCheck"));
    env.declare("params", params_type);
    if params == Params::Absent {
        env.hide("params");
    }
    env
}

/// The conditions under which a webhook is called or a policy applies.
#[derive(Debug)]
pub struct Conditions {
    env: Env,
    expressions: Vec<Expression>,
}

impl Conditions {
    /// Reads `matchConditions` of a webhook.
    pub fn compile(conditions: &[Tree]) -> Conditions {
        Conditions::within(env(Params::Absent, Type::Dyn, Type::Dyn), conditions)
    }

    fn within(env: Env, conditions: &[Tree]) -> Conditions {
        let compile = |condition| Expression::compile(&env, meta::text(condition, "expression"), &[Type::Bool]);
        Conditions { expressions: conditions.iter().map(compile).collect(), env }
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.expressions.is_empty()
    }

    /// Whether all conditions hold. One that does not settles it, whatever is wrong with the others; otherwise what is wrong is
    /// the error, and the `failurePolicy` says what follows.
    pub fn hold(&self, input: &Input<'_>) -> Result<bool, String> {
        if self.is_empty() {
            return Ok(true);
        }
        self.hold_in(&input.scope(&self.env))
    }

    fn hold_in<'a>(&'a self, scope: &Scope<'a>) -> Result<bool, String> {
        let mut left = CONDITIONS_COST_MAX;
        let mut wrong = Vec::new();
        for expression in &self.expressions {
            match expression.evaluate(scope, &mut left) {
                Outcome::Value(Value::Bool(false)) => return Ok(false),
                Outcome::Value(_) => {}
                Outcome::Failed(why) => wrong.push(why),
                Outcome::OutOfBudget(why) => return Err(why),
            }
        }
        match &wrong[..] {
            [] => Ok(true),
            [only] => Err(only.clone()),
            all => Err(format!("[{}]", all.join(", "))),
        }
    }

    /// Finds the faults of the expressions of `matchConditions` that stand at `path`.
    pub fn check(path: &Path<'_>, conditions: &[Tree], params: Params) -> Faults {
        let compiled = Conditions::within(env(params, Type::Dyn, Type::Dyn), conditions);
        let faults = compiled.expressions.iter().enumerate();
        faults.filter_map(|(index, expression)| expression.fault(&path.index(index).field("expression"))).collect()
    }
}
