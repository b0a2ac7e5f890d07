//! `x-kubernetes-validations`: the validation rules of a schema.
//!
//! [`check`] verifies that the rules of a definition compile and stay within the cost limits. [`Rules::compile`]
//! prepares them for evaluation, and [`Rules::validate`] applies them to an object.

mod definition;
mod object;

use crate::schema::{Decl, Resource};
use crate::{Env, Program, Type};
use dhow_api::{Tree, meta};
use std::collections::BTreeMap;
use std::sync::Arc;

pub use definition::check;

/// The rules of a schema, ready to be applied.
#[derive(Debug)]
pub struct Rules(Node);

/// The rules for a value and for what is in it.
#[derive(Debug)]
struct Node {
    /// What the schema says of the value; nothing if rules cannot look at it.
    decl: Option<Arc<Decl>>,
    /// `object`
    type_name: String,
    env: Env,
    rules: Vec<Rule>,
    /// Rules that `allOf` has for the same value.
    all_of: Vec<Node>,
    /// The entries of a list or a map.
    entries: Option<Box<Node>>,
    properties: BTreeMap<String, Node>,
    /// The fields that tell the entries of a list apart, so that the old form of an entry is found.
    keys: Vec<String>,
}

/// One rule.
#[derive(Debug)]
struct Rule {
    text: String,
    /// Nothing if the rule is empty; the words about it if it cannot be read.
    program: Option<Result<Program, String>>,
    /// Whether it compares with the old value.
    is_transition: bool,
    optional_old: bool,
    message: String,
    message_expression: Option<Program>,
    reason: String,
    /// The field that faults are told of, from here.
    field: String,
}

impl Rules {
    /// Reads the rules of an object's schema; nothing if it has none. A rule that cannot be read refuses all objects.
    pub fn compile(schema: &Tree) -> Option<Rules> {
        has_rules(schema).then(|| Rules(Node::compile(schema, schema, Resource::Root)))
    }
}

fn rules_of(schema: &Tree) -> &[Tree] {
    meta::list(schema, "x-kubernetes-validations")
}

/// The schema of all values of a map, if there is one.
fn additional(schema: &Tree) -> Option<&Tree> {
    schema.get("additionalProperties").filter(|entry| entry.is_object())
}

fn has_rules(schema: &Tree) -> bool {
    let below = schema.get("items").into_iter().chain(additional(schema)).chain(meta::list(schema, "allOf"));
    !rules_of(schema).is_empty()
        || below.chain(meta::map(schema, "properties").into_iter().flat_map(|map| map.values())).any(has_rules)
}

/// The variables of rules; `oldSelf` is an optional one for rules that want it so.
fn env_of(ty: &Type, optional_old: bool) -> Env {
    let mut env = Env::default();
    env.declare("self", ty.clone());
    env.declare("oldSelf", if optional_old { Type::optional(ty.clone()) } else { ty.clone() });
    env
}

impl Node {
    /// The rules of `schema` for values that `values` describes: of an `allOf`, the schema around it says the types.
    fn compile(schema: &Tree, values: &Tree, resource: Resource) -> Node {
        let rules = rules_of(schema);
        let decl = if rules.is_empty() { None } else { Decl::of(values, resource, "selfType") };
        let env = env_of(decl.as_ref().map_or(&Type::Dyn, |decl| &decl.ty), false);
        let child = |of: Option<&Tree>, values: Option<&Tree>| {
            let of = of?;
            let values = values?;
            has_rules(of).then(|| Node::compile(of, values, Resource::Part))
        };
        let entries =
            child(schema.get("items"), values.get("items")).or_else(|| child(additional(schema), additional(values)));
        let properties = meta::map(schema, "properties").into_iter().flatten().filter_map(|(name, of)| {
            let values = meta::map(values, "properties").and_then(|properties| properties.get(name));
            Some((name.clone(), child(Some(of), values)?))
        });
        let keys = meta::list(values, "x-kubernetes-list-map-keys").iter().filter_map(Tree::as_str).map(str::to_owned);
        Node {
            rules: rules.iter().map(|rule| Rule::compile(rule, values, decl.as_deref())).collect(),
            type_name: meta::text(values, "type").to_owned(),
            properties: properties.collect(),
            entries: entries.map(Box::new),
            all_of: meta::list(schema, "allOf")
                .iter()
                .filter(|of| has_rules(of))
                .map(|of| Node::compile(of, values, resource))
                .collect(),
            keys: keys.collect(),
            decl,
            env,
        }
    }
}

impl Rule {
    fn compile(rule: &Tree, schema: &Tree, decl: Option<&Decl>) -> Rule {
        let text = |name: &str| meta::text(rule, name).to_owned();
        let optional_old = meta::truth(rule, "optionalOldSelf");
        let env = env_of(decl.map_or(&Type::Dyn, |decl| &decl.ty), optional_old);
        let condition = text("rule");
        let program = (!condition.trim().is_empty()).then(|| compile(&env, &condition, &Type::Bool));
        let is_transition = matches!(&program, Some(Ok(program)) if env.is_used(program, "oldSelf"));
        let message = text("messageExpression");
        Rule {
            program,
            is_transition,
            optional_old,
            message: text("message"),
            message_expression: if message.is_empty() { None } else { compile(&env, &message, &Type::String).ok() },
            reason: text("reason"),
            field: field_path(&text("fieldPath"), schema).unwrap_or_default(),
            text: condition,
        }
    }

    /// What is told of the rule in errors.
    fn words(&self) -> &str {
        if self.message.is_empty() { self.text.trim() } else { self.message.trim() }
    }
}

/// Reads a rule, which must give a bool, or a `messageExpression`, which must give a string.
fn compile(env: &Env, text: &str, ty: &Type) -> Result<Program, String> {
    let (failed, wrong_type) = match ty {
        Type::Bool => ("compilation failed", "cel expression must evaluate to a bool"),
        _ => ("messageExpression compilation failed", "messageExpression must evaluate to a string"),
    };
    let program = env.compile(text).map_err(|issues| format!("{failed}: {issues}"))?;
    if program.ty() == ty { Ok(program) } else { Err(wrong_type.to_owned()) }
}

/// The path `.spec['a.b']` as faults have it: `spec.a.b`, with brackets around the keys of maps.
fn field_path(path: &str, schema: &Tree) -> Option<String> {
    let mut plain = String::new();
    let mut rest = path.trim();
    let mut schema = schema;
    while !rest.is_empty() {
        let (name, behind) = if let Some(quoted) = rest.strip_prefix("['") {
            let end = quoted.find("']")?;
            (quoted[..end].replace("\\'", "'").replace("\\\\", "\\"), &quoted[end + 2..])
        } else {
            let behind = rest.strip_prefix('.')?;
            let end = behind.find(['.', '[']).unwrap_or(behind.len());
            (behind[..end].to_owned(), &behind[end..])
        };
        match meta::map(schema, "properties") {
            Some(properties) => {
                let dot = if plain.is_empty() { "" } else { "." };
                plain.push_str(&format!("{dot}{name}"));
                schema = properties.get(&name)?;
            }
            None => {
                plain.push_str(&format!("[{name}]"));
                schema = additional(schema)?;
            }
        }
        rest = behind;
    }
    Some(plain)
}
