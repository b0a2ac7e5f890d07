//! Field paths in validation rules and selectable fields: `.spec.color`, `.data['a.b']`.

use crate::Tree;

/// The schema that a path leads to and the name of the first field, or what is wrong with the path. A bracket holds a name
/// that need not be a word.
pub(super) fn follow<'a>(schema: &'a Tree, path: &str, allows_brackets: bool) -> Result<(String, &'a Tree), String> {
    let mut schema = schema;
    let mut rest = path;
    let mut first = None;
    while !rest.is_empty() {
        let name = if let Some(after) = rest.strip_prefix('.') {
            if after.is_empty() {
                return Err("unexpected end of JSON path".to_owned());
            }
            let end = after.find(['.', '[', ']']).unwrap_or(after.len());
            rest = &after[end..];
            after[..end].to_owned()
        } else if let Some(after) = rest.strip_prefix('[') {
            if !allows_brackets {
                return Err("array notation is not allowed".to_owned());
            }
            let Some(quoted) = after.strip_prefix('\'') else {
                let found = after.split(']').next().unwrap_or("");
                return Err(format!("expected single quoted string but got {found}"));
            };
            let Some((name, after)) = quoted.split_once("']") else {
                return Err("unexpected end of JSON path".to_owned());
            };
            rest = after;
            name.replace("\\'", "'")
        } else {
            let found = rest.split(['.', '[', ']']).next().unwrap_or("");
            return Err(format!("expected [ or . but got: {found}"));
        };
        let inner = match (schema.get("properties"), schema.get("additionalProperties")) {
            (Some(fields), _) => fields.get(&name),
            (None, additional) => additional.filter(|schema| schema.is_object()),
        };
        schema = inner.ok_or("does not refer to a valid field")?;
        first.get_or_insert(name);
    }
    Ok((first.unwrap_or_default(), schema))
}
