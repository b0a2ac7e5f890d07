//! Parses a JSON schema into its compact form.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use dhow_types::ColdSort;
use serde_json::Number;

use super::formats;
use super::{Additional, Bound, Holds, Keywords, ListType, Node, Pattern, Shared, ValueType};
use crate::{Tree, meta};

/// Reads the schemas of one definition, which share what is equal.
#[derive(Default)]
pub(crate) struct Reader {
    names: HashSet<Arc<str>>,
    /// By their hashes.
    nodes: HashMap<u64, Vec<Shared>>,
}

impl Reader {
    /// Reads a schema or a part of one. What is no schema says nothing.
    pub(crate) fn node(&mut self, schema: &Tree) -> Shared {
        let truth = |key: &str| schema.get(key) == Some(&Tree::Bool(true));
        let text = |key: &str| schema.get(key).and_then(Tree::as_str);
        let mut fields: Vec<(Arc<str>, Shared)> = Vec::new();
        for (name, schema) in schema.get("properties").and_then(Tree::as_object).into_iter().flatten() {
            let node = self.node(schema);
            fields.push((self.name(name), node));
        }
        fields.cold_sort_by(|(a, _), (b, _)| a.cmp(b));
        let ty = text("type").and_then(value_type);
        let mut node = Node {
            ty,
            nullable: truth("nullable"),
            preserves_unknown: truth("x-kubernetes-preserve-unknown-fields"),
            is_embedded: truth("x-kubernetes-embedded-resource"),
            is_int_or_string: truth("x-kubernetes-int-or-string"),
            is_atomic: text("x-kubernetes-map-type") == Some("atomic"),
            list_type: match text("x-kubernetes-list-type") {
                Some("set") => ListType::Set,
                Some("map") => ListType::Map(self.names(schema, "x-kubernetes-list-map-keys")),
                _ => ListType::Atomic,
            },
            required: self.names(schema, "required"),
            items: schema.get("items").filter(|items| items.is_object()).map(|items| self.node(items)),
            additional: match schema.get("additionalProperties") {
                Some(Tree::Bool(allowed)) => Additional::Allowed(*allowed),
                Some(schema @ Tree::Object(_)) => Additional::Of(self.node(schema)),
                _ => Additional::Unspecified,
            },
            more: self.more(schema, ty),
            fields: fields.into(),
            holds: Holds::default(),
        };
        node.holds = holds(&node);
        self.share(node)
    }

    fn share(&mut self, node: Node) -> Shared {
        let mut hasher = DefaultHasher::new();
        node.hash(&mut hasher);
        let alike = self.nodes.entry(hasher.finish()).or_default();
        if let Some(known) = alike.iter().find(|known| ***known == node) {
            return known.clone();
        }
        let node = Shared(Arc::new(node));
        alike.push(node.clone());
        node
    }

    fn name(&mut self, name: &str) -> Arc<str> {
        if let Some(known) = self.names.get(name) {
            return known.clone();
        }
        let name: Arc<str> = name.into();
        self.names.insert(name.clone());
        name
    }

    fn names(&mut self, schema: &Tree, key: &str) -> Box<[Arc<str>]> {
        meta::strings(schema, key).map(|name| self.name(name)).collect()
    }

    fn nodes(&mut self, schema: &Tree, key: &str) -> Vec<Shared> {
        schema.get(key).and_then(Tree::as_array).into_iter().flatten().map(|schema| self.node(schema)).collect()
    }

    fn more(&mut self, schema: &Tree, ty: Option<ValueType>) -> Option<Box<Keywords>> {
        let number = |key: &str| match schema.get(key) {
            Some(Tree::Number(number)) => Some(number.clone()),
            _ => None,
        };
        let count =
            |key: &str| number(key).and_then(|number| whole(&number)).and_then(|count| u64::try_from(count).ok());
        let bound = |key: &str, exclusive: &str| {
            let is_exclusive = schema.get(exclusive) == Some(&Tree::Bool(true));
            number(key).map(|limit| Bound { limit, is_exclusive })
        };
        let text = |key: &str| schema.get(key).and_then(Tree::as_str).filter(|text| !text.is_empty());
        let more = Keywords {
            default: schema.get("default").filter(|value| !value.is_null()).cloned(),
            has_rules: !meta::list(schema, "x-kubernetes-validations").is_empty(),
            format: text("format").filter(|format| formats::is_known(ty, format)).map(Into::into),
            pattern: text("pattern").map(Pattern::new),
            minimum: bound("minimum", "exclusiveMinimum"),
            maximum: bound("maximum", "exclusiveMaximum"),
            multiple_of: number("multipleOf"),
            min_length: count("minLength"),
            max_length: count("maxLength"),
            min_items: count("minItems"),
            max_items: count("maxItems"),
            min_properties: count("minProperties"),
            max_properties: count("maxProperties"),
            values: schema.get("enum").and_then(Tree::as_array).cloned().unwrap_or_default(),
            all_of: self.nodes(schema, "allOf"),
            any_of: self.nodes(schema, "anyOf"),
            one_of: self.nodes(schema, "oneOf"),
            not: schema.get("not").filter(|not| not.is_object()).map(|not| self.node(not)),
        };
        (more != Keywords::default()).then(|| Box::new(more))
    }
}

fn value_type(text: &str) -> Option<ValueType> {
    [ValueType::Object, ValueType::Array, ValueType::String, ValueType::Integer, ValueType::Number, ValueType::Boolean]
        .into_iter()
        .find(|ty| ty.as_str() == text)
}

/// The whole number that a number is, however it is written.
pub(super) fn whole(number: &Number) -> Option<i64> {
    number.as_i64().or_else(|| {
        let value = number.as_f64().filter(|value| value.fract() == 0.0 && value.abs() < 9.0e18)?;
        Some(value as i64)
    })
}

fn holds(node: &Node) -> Holds {
    let additional = match &node.additional {
        Additional::Of(node) => Some(node),
        Additional::Unspecified | Additional::Allowed(_) => None,
    };
    let below = node.fields.iter().map(|(_, node)| node).chain(&node.items).chain(additional);
    let mut all_of = node.more.iter().flat_map(|more| &more.all_of);
    let own = Holds {
        defaults: node.default_value().is_some(),
        embedded: node.is_embedded,
        keyed_lists: node.list_type != ListType::Atomic,
        rules: node.more.as_ref().is_some_and(|more| more.has_rules) || all_of.any(|node| node.has_rules()),
    };
    below.fold(own, |all, node| Holds {
        defaults: all.defaults || node.holds.defaults,
        embedded: all.embedded || node.holds.embedded,
        keyed_lists: all.keyed_lists || node.holds.keyed_lists,
        rules: all.rules || node.holds.rules,
    })
}
