//! A compact form of a CustomResourceDefinition's structural schema.
//!
//! Descriptions make up most of a CRD, and only the OpenAPI documents need them. They are omitted here and equal
//! subtrees are shared, because a cluster may have hundreds of CRDs with thousands of fields each. [`read`] parses a
//! schema, [`settle`] prunes and defaults objects, and [`validate`] validates them with upstream's messages.
//!
//! Invariants: nothing here rejects a schema; a CRD is validated before it is stored
//! (`kinds/customresourcedefinition`).

use std::any::Any;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use serde_json::Number;

use crate::Tree;

mod embedded;
mod formats;
mod lists;
mod numbers;
mod pattern;
mod read;
mod settle;
mod validate;

pub(crate) use formats::is_known as is_known_format;
pub use pattern::Pattern;
pub(crate) use read::Reader;
pub(crate) use settle::prune_value;
pub(crate) use validate::faults;

/// The schema of one version of a custom kind.
#[derive(Debug)]
pub struct Structural {
    /// `example.com/v1`
    pub(crate) api_version: String,
    /// `Widget`
    pub(crate) kind: String,
    root: Shared,
    derived: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl Structural {
    pub(crate) fn new(api_version: String, kind: String, root: Shared) -> Structural {
        Structural { api_version, kind, root, derived: OnceLock::new() }
    }

    /// What is said of the whole object.
    pub fn root(&self) -> &Node {
        &self.root
    }

    /// What somebody else reads out of the definition, kept for as long as the schema stays the same. There is room for one
    /// type of value.
    pub fn derived<T: Any + Send + Sync>(&self, make: impl FnOnce() -> T) -> Option<&T> {
        self.derived.get_or_init(|| Box::new(make())).downcast_ref()
    }
}

/// What is said of a value.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub struct Node {
    /// `type`; nothing if any value is taken.
    pub ty: Option<ValueType>,
    /// `nullable`
    pub nullable: bool,
    /// `x-kubernetes-preserve-unknown-fields`
    pub preserves_unknown: bool,
    /// `x-kubernetes-embedded-resource`
    pub is_embedded: bool,
    /// `x-kubernetes-int-or-string`
    pub is_int_or_string: bool,
    /// `x-kubernetes-map-type: atomic`
    pub is_atomic: bool,
    /// `x-kubernetes-list-type`
    pub list_type: ListType,
    /// `required`
    pub required: Box<[Arc<str>]>,
    /// `items`
    pub items: Option<Shared>,
    /// `additionalProperties`
    pub additional: Additional,
    /// What few values have.
    pub more: Option<Box<Keywords>>,
    /// `properties`, in the order of their names.
    fields: Box<[(Arc<str>, Shared)]>,
    /// What is somewhere in the value.
    holds: Holds,
}

/// What somewhere below a node (or at it) needs work, so that all else is passed over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Holds {
    defaults: bool,
    embedded: bool,
    keyed_lists: bool,
    rules: bool,
}

/// A part of a schema; equal parts of one definition are the same.
#[derive(Clone, Debug)]
pub struct Shared(Arc<Node>);

impl Deref for Shared {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.0
    }
}

impl PartialEq for Shared {
    fn eq(&self, other: &Shared) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Shared {}

impl Hash for Shared {
    fn hash<H: Hasher>(&self, state: &mut H) {
        Arc::as_ptr(&self.0).hash(state);
    }
}

/// A JSON type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ValueType {
    /// `object`
    Object,
    /// `array`
    Array,
    /// `string`
    String,
    /// `integer`
    Integer,
    /// `number`
    Number,
    /// `boolean`
    Boolean,
}

impl ValueType {
    /// As schemas name it.
    pub fn as_str(self) -> &'static str {
        match self {
            ValueType::Object => "object",
            ValueType::Array => "array",
            ValueType::String => "string",
            ValueType::Integer => "integer",
            ValueType::Number => "number",
            ValueType::Boolean => "boolean",
        }
    }
}

/// How the entries of a list are told apart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum ListType {
    /// The list is one value.
    #[default]
    Atomic,
    /// Each entry is itself the key.
    Set,
    /// These fields of an entry are its key.
    Map(Box<[Arc<str>]>),
}

/// What is said of the fields that `properties` does not name.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub enum Additional {
    /// Nothing: they are unknown.
    #[default]
    Unspecified,
    /// `true` or `false`
    Allowed(bool),
    /// Their schema.
    Of(Shared),
}

/// What few values have.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub struct Keywords {
    /// `default`
    pub default: Option<Tree>,
    /// Whether there are `x-kubernetes-validations`.
    pub has_rules: bool,
    /// `format`, if it is known for the type.
    pub format: Option<Box<str>>,
    /// `pattern`
    pub pattern: Option<Pattern>,
    /// `minimum`
    pub minimum: Option<Bound>,
    /// `maximum`
    pub maximum: Option<Bound>,
    /// `multipleOf`
    pub multiple_of: Option<Number>,
    /// `minLength`
    pub min_length: Option<u64>,
    /// `maxLength`
    pub max_length: Option<u64>,
    /// `minItems`
    pub min_items: Option<u64>,
    /// `maxItems`
    pub max_items: Option<u64>,
    /// `minProperties`
    pub min_properties: Option<u64>,
    /// `maxProperties`
    pub max_properties: Option<u64>,
    /// `enum`
    pub values: Vec<Tree>,
    /// `allOf`
    pub all_of: Vec<Shared>,
    /// `anyOf`
    pub any_of: Vec<Shared>,
    /// `oneOf`
    pub one_of: Vec<Shared>,
    /// `not`
    pub not: Option<Shared>,
}

/// `minimum` or `maximum`
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Bound {
    /// The number.
    pub limit: Number,
    /// Whether the number itself is beyond it.
    pub is_exclusive: bool,
}

/// What a schema says of a field of an object.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FieldSchema<'a> {
    /// It is named, or has the schema of all others.
    As(&'a Node),
    /// It may be there, and nothing more is said.
    Any,
    /// It is not mentioned.
    No,
}

impl Node {
    /// The schema of a named field.
    pub fn field(&self, name: &str) -> Option<&Node> {
        let at = self.fields.binary_search_by(|(other, _)| (**other).cmp(name)).ok()?;
        Some(&self.fields[at].1)
    }

    /// The named fields, in the order of their names.
    pub fn fields(&self) -> impl ExactSizeIterator<Item = (&str, &Node)> {
        self.fields.iter().map(|(name, node)| (&**name, &**node))
    }

    /// The value that stands for an absent one.
    pub fn default_value(&self) -> Option<&Tree> {
        self.more.as_ref()?.default.as_ref()
    }

    /// Whether there are rules for this value or for anything in it.
    pub fn has_rules(&self) -> bool {
        self.holds.rules
    }

    /// What is said of any field, named or not.
    pub(crate) fn known(&self, name: &str) -> FieldSchema<'_> {
        match (self.field(name), &self.additional) {
            (Some(field), _) => FieldSchema::As(field),
            (None, Additional::Of(node)) => FieldSchema::As(node),
            (None, Additional::Allowed(_)) => FieldSchema::Any,
            (None, Additional::Unspecified) => FieldSchema::No,
        }
    }

    /// The schema of a field, if one is said.
    pub(crate) fn inner(&self, name: &str) -> Option<&Node> {
        match self.known(name) {
            FieldSchema::As(node) => Some(node),
            FieldSchema::Any | FieldSchema::No => None,
        }
    }
}

#[cfg(test)]
mod tests;
