//! The types of expressions, and their names in messages.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The type of an expression.
#[derive(Clone, Debug, PartialEq)]
pub enum Type {
    /// Known at run time only.
    Dyn,
    /// A fault has been told already.
    Error,
    /// `null`
    Null,
    /// `true`, `false`
    Bool,
    /// 64 bits with a sign
    Int,
    /// 64 bits without one
    Uint,
    /// A floating-point number
    Double,
    /// Text
    String,
    /// Any bytes
    Bytes,
    /// A moment
    Timestamp,
    /// A span of time
    Duration,
    /// `list(A)`
    List(Arc<Type>),
    /// `map(K, V)`
    Map(Arc<(Type, Type)>),
    /// `optional_type(V)`
    Optional(Arc<Type>),
    /// The type of a type
    Type(Option<Arc<Type>>),
    /// A type of a library that only functions look into: `kubernetes.URL`
    Opaque(&'static str),
    /// An object with fields
    Object(Arc<ObjectType>),
    /// A type that is still to be found: a letter in a signature, a number while checking
    Param(u32),
}

/// An object's name and fields.
#[derive(Clone, Debug)]
pub struct ObjectType {
    /// As messages call it.
    pub name: String,
    /// What it has.
    pub fields: Fields,
}

/// The fields of an object's type.
#[derive(Clone, Debug)]
pub enum Fields {
    /// These, by their names in expressions.
    Known(BTreeMap<String, Type>),
    /// Any, of any type: what a mutation builds.
    Any,
}

/// Types with the same name are the same type.
impl PartialEq for ObjectType {
    fn eq(&self, other: &ObjectType) -> bool {
        self.name == other.name
    }
}

/// Field names that are words of the language may be written with underscores around them.
pub(crate) fn is_reserved(name: &str) -> bool {
    name == "in" || dhow_api::kinds::CEL_RESERVED.contains(&name)
}

impl ObjectType {
    /// A type of these fields.
    pub fn of(name: impl Into<String>, fields: impl IntoIterator<Item = (&'static str, Type)>) -> Type {
        let fields = fields.into_iter().map(|(name, ty)| (name.to_owned(), ty)).collect();
        Type::Object(Arc::new(ObjectType { name: name.into(), fields: Fields::Known(fields) }))
    }

    pub(crate) fn field(&self, name: &str) -> Option<Type> {
        match &self.fields {
            Fields::Any if self.name == "JSONPatch" && name != "value" => Some(Type::String),
            Fields::Any => Some(Type::Dyn),
            Fields::Known(fields) => {
                let escaped = || is_reserved(name).then(|| fields.get(&format!("__{name}__"))).flatten();
                fields.get(name).or_else(escaped).cloned()
            }
        }
    }
}

impl Type {
    /// `list(entry)`
    pub fn list(entry: Type) -> Type {
        Type::List(Arc::new(entry))
    }

    /// `map(key, value)`
    pub fn map(key: Type, value: Type) -> Type {
        Type::Map(Arc::new((key, value)))
    }

    /// `optional_type(value)`
    pub fn optional(value: Type) -> Type {
        Type::Optional(Arc::new(value))
    }

    /// What an optional holds, and whether it is one.
    pub(crate) fn unwrapped(&self) -> (&Type, bool) {
        match self {
            Type::Optional(inner) => (inner, true),
            other => (other, false),
        }
    }

    pub(crate) fn is_dyn(&self) -> bool {
        matches!(self, Type::Dyn)
    }

    /// The type that a name in an expression stands for: `int`, `google.protobuf.Timestamp`.
    pub(crate) fn named(name: &str) -> Option<Type> {
        Some(match name {
            "bool" => Type::Bool,
            "bytes" => Type::Bytes,
            "double" => Type::Double,
            "google.protobuf.Duration" => Type::Duration,
            "google.protobuf.Timestamp" => Type::Timestamp,
            "int" => Type::Int,
            "list" => Type::list(Type::Dyn),
            "map" => Type::map(Type::Dyn, Type::Dyn),
            "null_type" => Type::Null,
            "optional_type" => Type::optional(Type::Dyn),
            "string" => Type::String,
            "type" => Type::Type(None),
            "uint" => Type::Uint,
            _ => Type::Opaque(OPAQUE.into_iter().find(|opaque| *opaque == name)?),
        })
    }

    /// The name without what it is of: `list`, `google.protobuf.Timestamp`.
    pub(crate) fn name(&self) -> &str {
        match self {
            Type::Dyn => "dyn",
            Type::Error => "*error*",
            Type::Null => "null_type",
            Type::Bool => "bool",
            Type::Int => "int",
            Type::Uint => "uint",
            Type::Double => "double",
            Type::String => "string",
            Type::Bytes => "bytes",
            Type::Timestamp => "google.protobuf.Timestamp",
            Type::Duration => "google.protobuf.Duration",
            Type::List(_) => "list",
            Type::Map(_) => "map",
            Type::Optional(_) => "optional_type",
            Type::Type(_) => "type",
            Type::Opaque(name) => name,
            Type::Object(object) => &object.name,
            Type::Param(_) => "dyn",
        }
    }

    fn params(&self) -> Vec<&Type> {
        match self {
            Type::List(one) | Type::Optional(one) | Type::Type(Some(one)) => vec![one],
            Type::Map(two) => vec![&two.0, &two.1],
            _ => Vec::new(),
        }
    }

    /// Returns the name used in the type checker's messages, which is shorter for some types.
    pub(crate) fn checker_name(&self) -> String {
        match self {
            Type::Error => "!error!".to_owned(),
            Type::Null => "null".to_owned(),
            Type::Timestamp => "timestamp".to_owned(),
            Type::Duration => "duration".to_owned(),
            Type::Param(number) => format!("_var{}", number.saturating_sub(crate::check::PARAM_MIN)),
            _ => self.with_params(Type::checker_name),
        }
    }

    fn with_params(&self, show: fn(&Type) -> String) -> String {
        let params: Vec<String> = self.params().into_iter().map(show).collect();
        if params.is_empty() { self.name().to_owned() } else { format!("{}({})", self.name(), params.join(", ")) }
    }
}

/// The types that libraries bring.
const OPAQUE: [&str; 11] = [
    "kubernetes.NamedFormat",
    "kubernetes.Quantity",
    "kubernetes.Semver",
    "kubernetes.URL",
    "kubernetes.authorization.Authorizer",
    "kubernetes.authorization.Decision",
    "kubernetes.authorization.GroupCheck",
    "kubernetes.authorization.PathCheck",
    "kubernetes.authorization.ResourceCheck",
    "net.CIDR",
    "net.IP",
];

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.with_params(Type::to_string))
    }
}

/// Reads a type of a signature: `map(K, list(string))`. A single capital letter is a parameter.
pub(crate) fn read(text: &str) -> Type {
    let text = text.trim();
    if let Some((name, rest)) = text.split_once('(')
        && let Some(inner) = rest.strip_suffix(')')
    {
        let params = split(inner);
        return match (name, &params[..]) {
            ("list", [entry]) => Type::list(read(entry)),
            ("map", [key, value]) => Type::map(read(key), read(value)),
            ("optional_type", [value]) => Type::optional(read(value)),
            ("type", [of]) => Type::Type(Some(Arc::new(read(of)))),
            _ => panic!("unknown type `{text}` in a built-in signature"),
        };
    }
    match text.as_bytes() {
        [letter @ b'A'..=b'Z'] => Type::Param(u32::from(*letter)),
        _ => match text {
            "dyn" => Type::Dyn,
            "timestamp" => Type::Timestamp,
            "duration" => Type::Duration,
            _ => Type::named(text).unwrap_or_else(|| panic!("unknown type `{text}` in a built-in signature")),
        },
    }
}

/// Splits at the commas that stand in no brackets.
pub(crate) fn split(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut depth = 0;
    let mut begin = 0;
    for (at, c) in text.char_indices() {
        match c {
            '(' => depth += 1,
            ')' => depth -= 1,
            ',' if depth == 0 => {
                parts.push(text[begin..at].trim());
                begin = at + 1;
            }
            _ => {}
        }
    }
    let last = text[begin..].trim();
    if !last.is_empty() {
        parts.push(last);
    }
    parts
}
