//! A builder for the JSON schemas of CustomResourceDefinitions.

use dhow_api::Tree;
use serde_json::json;

/// The schema of one value.
#[derive(Clone)]
pub(crate) struct Schema(pub(crate) Tree);

fn of_type(name: &str) -> Schema {
    Schema(json!({})).with("type", name)
}

pub(crate) fn string() -> Schema {
    of_type("string")
}

/// A string that is not empty.
pub(crate) fn text(length_max: u32) -> Schema {
    string().with("minLength", 1).with("maxLength", length_max)
}

pub(crate) fn one_of(values: &[&str]) -> Schema {
    string().with("enum", values)
}

pub(crate) fn boolean() -> Schema {
    of_type("boolean")
}

pub(crate) fn integer() -> Schema {
    of_type("integer")
}

pub(crate) fn int32() -> Schema {
    integer().with("format", "int32")
}

pub(crate) fn object() -> Schema {
    of_type("object")
}

/// An object with arbitrary keys.
pub(crate) fn map(values: Schema) -> Schema {
    object().with("additionalProperties", values.0)
}

/// A list that server-side apply replaces as a whole.
pub(crate) fn list(items: Schema) -> Schema {
    of_type("array").with("items", items.0)
}

/// A list of distinct values.
pub(crate) fn set(items: Schema) -> Schema {
    list(items).with("x-kubernetes-list-type", "set")
}

/// A list of objects that differ in the field `key`.
pub(crate) fn keyed_list(key: &str, items: Schema) -> Schema {
    list(items).with("x-kubernetes-list-type", "map").with("x-kubernetes-list-map-keys", [key].as_slice())
}

impl Schema {
    /// Sets a keyword.
    pub(crate) fn with(mut self, keyword: &str, value: impl Into<Tree>) -> Schema {
        self.0[keyword] = value.into();
        self
    }

    pub(crate) fn default(self, value: impl Into<Tree>) -> Schema {
        self.with("default", value)
    }

    pub(crate) fn pattern(self, pattern: impl Into<String>) -> Schema {
        self.with("pattern", pattern.into())
    }

    pub(crate) fn range(self, minimum: i32, maximum: i32) -> Schema {
        self.with("minimum", minimum).with("maximum", maximum)
    }

    /// Limits the length of a list.
    pub(crate) fn at_most(self, items: u32) -> Schema {
        self.with("maxItems", items)
    }

    /// Requires a list to have an item.
    pub(crate) fn non_empty(self) -> Schema {
        self.with("minItems", 1)
    }

    /// Adds an optional field to an object.
    pub(crate) fn field(mut self, name: &str, schema: Schema, description: &str) -> Schema {
        self.0["properties"][name] = schema.with("description", description).0;
        self
    }

    /// Adds a required field to an object.
    pub(crate) fn required(self, name: &str, schema: Schema, description: &str) -> Schema {
        self.field(name, schema, description).push("required", name.into())
    }

    /// Adds a CEL rule.
    pub(crate) fn rule(self, rule: &str, message: &str) -> Schema {
        self.push("x-kubernetes-validations", json!({"rule": rule, "message": message}))
    }

    /// Adds a CEL rule of an object whose failure is reported at one of its fields.
    pub(crate) fn rule_at(self, field: &str, rule: &str, message: &str) -> Schema {
        let rule = json!({"rule": rule, "message": message, "fieldPath": format!(".{field}")});
        self.push("x-kubernetes-validations", rule)
    }

    /// Adds a field that must be set exactly when the field `tag` has the value `value`.
    pub(crate) fn variant(self, (tag, value): (&str, &str), name: &str, schema: Schema, description: &str) -> Schema {
        self.field(name, schema, description).rule_at(
            name,
            &format!("has(self.{name}) == (self.{tag} == '{value}')"),
            &format!("must be set if {tag} is {value}, and only then"),
        )
    }

    fn push(mut self, keyword: &str, item: Tree) -> Schema {
        match &mut self.0[keyword] {
            Tree::Array(items) => items.push(item),
            absent => *absent = Tree::Array(vec![item]),
        }
        self
    }
}
