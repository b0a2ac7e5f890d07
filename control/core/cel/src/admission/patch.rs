//! Converts the results of mutation expressions to JSON.

use crate::value::{ObjectLiteral, Value};
use base64::prelude::{BASE64_STANDARD, Engine};
use dhow_api::Tree;
use serde_json::{Map, json};

/// What a mutation asks for.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// A configuration to merge into the object.
    Apply(Tree),
    /// The operations of a JSON patch.
    Patch(Tree),
}

/// Reads `Object{…}`. The names of types inside have to follow the fields.
pub(super) fn configuration(value: &Value<'_>) -> Result<Change, String> {
    match value {
        Value::Object(built) => built_tree(built, "Object").map(Change::Apply),
        other => Err(format!("unsupported return type from ApplyConfiguration expression: {}", other.ty().name())),
    }
}

/// Reads `[JSONPatch{…}, …]`.
pub(super) fn operations(value: &Value<'_>) -> Result<Change, String> {
    const WHY: &str = "type mismatch: JSONPatchType.expression should evaluate to array";
    let Value::List(list) = value else { return Err(WHY.to_owned()) };
    let mut operations = Vec::new();
    for item in list.items() {
        let item = item.map_err(|error| error.to_string())?;
        let Value::Object(built) = &item else { return Err(format!("{WHY} of JSONPatch")) };
        let mut operation = Map::new();
        for (name, value) in &built.fields {
            operation.insert((*name).to_owned(), tree(value, "Object")?);
        }
        // A removal has no value, and only moves and copies come from somewhere.
        if operation.get("from").is_some_and(|from| from == "") {
            operation.remove("from");
        }
        operations.push(Tree::Object(operation));
    }
    Ok(Change::Patch(Tree::Array(operations)))
}

fn built_tree(built: &ObjectLiteral<'_>, path: &str) -> Result<Tree, String> {
    if built.name != path {
        let name = built.name;
        return Err(format!(
            "type mismatch: unexpected type name {name:?}, expected {path:?}, which matches field name path from root Object \
             type"
        ));
    }
    let fields =
        built.fields.iter().map(|(name, value)| Ok(((*name).to_owned(), tree(value, &format!("{path}.{name}"))?)));
    fields.collect::<Result<Map<_, _>, String>>().map(Tree::Object)
}

/// A value as JSON; `path` is the name that an object at this place has to have.
fn tree(value: &Value<'_>, path: &str) -> Result<Tree, String> {
    Ok(match value {
        Value::Null | Value::Optional(None) => Tree::Null,
        Value::Bool(truth) => json!(truth),
        Value::Int(int) => json!(int),
        Value::Uint(uint) => json!(uint),
        Value::Double(double) => json!(double),
        Value::String(text) => json!(&**text),
        Value::Bytes(bytes) => json!(BASE64_STANDARD.encode(bytes)),
        Value::Timestamp(_) | Value::Duration(_) => json!(value.to_string()),
        Value::Optional(Some(value)) => tree(value, path)?,
        Value::List(list) => {
            let items = list.items().map(|item| tree(&item.map_err(|error| error.to_string())?, path));
            Tree::Array(items.collect::<Result<_, String>>()?)
        }
        Value::Map(map) => {
            let mut found = Map::new();
            for key in map.keys() {
                let value = map.get(&key).map_err(|error| error.to_string())?;
                found.insert(key.to_string(), tree(&value.unwrap_or(Value::Null), path)?);
            }
            Tree::Object(found)
        }
        // In a patch any part of an object may be built, under the name that it has there.
        Value::Object(built) if path == "Object" => built_tree(built, built.name)?,
        Value::Object(built) => built_tree(built, path)?,
        Value::Type(_) | Value::Opaque(_) => {
            return Err(format!("a value of type {} cannot be converted to JSON", value.ty().name()));
        }
    })
}
