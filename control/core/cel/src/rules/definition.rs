//! Validates the rules of a CustomResourceDefinition.

use super::{additional, compile, env_of, rules_of};
use crate::schema::{Decl, REQUEST_BYTES_MAX, Resource};
use crate::{Program, Type};
use dhow_api::field::{Fault, Faults, Path};
use dhow_api::{Tree, meta};
use dhow_types::ColdSort;
use serde_json::json;

/// The most that one rule may cost for one object, by estimate.
const RULE_COST_MAX: u64 = 10_000_000;
/// The most that all rules of a schema may cost.
const SCHEMA_COST_MAX: u64 = 100_000_000;
/// So many of the most expensive rules are named.
const NAMED_MAX: usize = 4;

/// Finds the faults of all rules of an object's schema, which is right in itself. `path` is where the schema stands.
pub fn check(path: &Path<'_>, schema: &Tree) -> Faults {
    let mut checker = Checker { faults: Faults::new(), total: 0, expensive: Vec::new() };
    checker.visit(path, schema, Place { resource: Resource::Root, count: Some(1), lost: None });
    let Checker { mut faults, total, mut expensive } = checker;
    if total > SCHEMA_COST_MAX {
        expensive.cold_sort_by_key(|(cost, _)| std::cmp::Reverse(*cost));
        let words = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
        faults.extend(expensive.into_iter().take(NAMED_MAX).map(|(_, path)| Fault::forbidden(path, words)));
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        faults.push(Fault::forbidden(path, too_expensive(what, total, SCHEMA_COST_MAX)));
    }
    faults
}

struct Checker {
    faults: Faults,
    total: u64,
    expensive: Vec<(u64, String)>,
}

/// Where in an object the values of a schema stand.
#[derive(Clone)]
struct Place {
    resource: Resource,
    /// How many there can be, if that is limited.
    count: Option<u64>,
    /// The list around whose old entries cannot be found.
    lost: Option<String>,
}

impl Checker {
    fn visit(&mut self, path: &Path<'_>, schema: &Tree, place: Place) {
        let limit = |name: &str| meta::int(schema, name).map(|limit| limit.max(0) as u64);
        let entries = match meta::text(schema, "type") {
            "object" if schema.get("additionalProperties").is_some() => limit("maxProperties"),
            "array" => limit("maxItems"),
            _ => Some(1),
        };
        let count = place.count.zip(entries).map(|(count, entries)| count.saturating_mul(entries));
        let below = Place { resource: Resource::Part, count, lost: place.lost.clone() };
        for (name, property) in meta::map(schema, "properties").into_iter().flatten() {
            self.visit(&path.field("properties").key(name), property, below.clone());
        }
        if let Some(entry) = additional(schema) {
            self.visit(&path.field("additionalProperties"), entry, below.clone());
        }
        if let Some(items) = schema.get("items") {
            let is_keyed = meta::text(schema, "x-kubernetes-list-type") == "map";
            let lost = if is_keyed { below.lost } else { Some(path.to_string()) };
            self.visit(&path.field("items"), items, Place { lost, ..below });
        }
        if !rules_of(schema).is_empty() {
            self.rules(&path.field("x-kubernetes-validations"), schema, &place);
        }
    }

    fn rules(&mut self, path: &Path<'_>, schema: &Tree, place: &Place) {
        let Some(decl) = Decl::of(schema, place.resource, "selfType") else {
            let words = "internal error: failed to retrieve type information for x-kubernetes-validations";
            self.faults.push(Fault::forbidden(path, words));
            return;
        };
        // An object of so many bytes has no more of the smallest values.
        let count = place.count.unwrap_or((REQUEST_BYTES_MAX / (decl.bytes_min + 1)) as u64);
        for (index, rule) in rules_of(schema).iter().enumerate() {
            let path = path.index(index);
            let text = |name: &str| meta::text(rule, name);
            if text("rule").trim().is_empty() {
                continue;
            }
            let optional_old = meta::truth(rule, "optionalOldSelf");
            let env = env_of(&decl.ty, optional_old);
            match compile(&env, text("rule"), &Type::Bool) {
                Err(words) => self.faults.push(Fault::invalid(path.field("rule"), shown(rule), words)),
                Ok(program) => {
                    self.cost(&path.field("rule"), "estimated rule cost", &program, &decl, count);
                    let uses_old = env.is_used(&program, "oldSelf");
                    if let Some(lost) = place.lost.as_ref().filter(|_| uses_old) {
                        let words =
                            format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {lost}");
                        self.faults.push(Fault::invalid(path.field("rule"), text("rule"), words));
                    }
                    if !uses_old && rule.get("optionalOldSelf").is_some() {
                        let words = "may not be set if oldSelf is not used in rule";
                        self.faults.push(Fault::invalid(path.field("optionalOldSelf"), optional_old, words));
                    }
                }
            }
            let message = text("messageExpression");
            if message.is_empty() {
                continue;
            }
            let path = path.field("messageExpression");
            match compile(&env, message, &Type::String) {
                Err(words) => self.faults.push(Fault::invalid(path, shown(rule), words)),
                Ok(program) => self.cost(&path, "estimated messageExpression cost", &program, &decl, 1),
            }
        }
    }

    /// Adds what an expression can cost for all values of an object.
    fn cost(&mut self, path: &Path<'_>, what: &str, program: &Program, decl: &Decl, count: u64) {
        let cost = program.estimate(decl).max.saturating_mul(count);
        if cost > RULE_COST_MAX {
            self.faults.push(Fault::forbidden(path, too_expensive(what, cost, RULE_COST_MAX)));
        }
        self.total = self.total.saturating_add(cost);
        if cost >= SCHEMA_COST_MAX / 100 {
            self.expensive.push((cost, path.to_string()));
        }
    }
}

/// A rule as upstream's messages show it.
fn shown(rule: &Tree) -> Tree {
    let get = |name: &str| rule.get(name).cloned();
    let text = |name: &str| get(name).unwrap_or_else(|| "".into());
    json!({
        "Rule": text("rule"),
        "Message": text("message"),
        "MessageExpression": text("messageExpression"),
        "Reason": get("reason"),
        "FieldPath": text("fieldPath"),
        "OptionalOldSelf": get("optionalOldSelf"),
    })
}

fn too_expensive(what: &str, cost: u64, limit: u64) -> String {
    let factor = cost as f64 / limit as f64;
    let factor = match factor {
        factor if factor > 100.0 => "more than 100x".to_owned(),
        factor if factor < 1.5 => format!("{factor:.6}x"),
        factor => format!("{factor:.1}x"),
    };
    format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and \
         maxLength where arrays, maps, and strings are declared)"
    )
}
