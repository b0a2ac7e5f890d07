//! Decodes a request body into a tree, rejecting what Kubernetes rejects with the same messages.
//!
//! A body is parsed (JSON by [`json`], YAML by [`yaml`], or protobuf), checked against its type ([`check`]:
//! a wrong type is an error, and [`Validation`] decides about unknown and duplicate fields) and normalized
//! ([`normal`]), so that equivalent objects from different clients become the same tree.
//!
//! Invariants: [`decode`] returns normal form. The parsers limit depth (128 levels) and the expansion of YAML aliases;
//! the caller limits the body's size.

mod check;
mod json;
mod normal;
mod yaml;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::field::{Fault, quote};
use crate::protobuf::go_duration;
use crate::schema::{META, Schema, Type, table};
use crate::status::ApiError;
use crate::{Tree, full};

pub(crate) use normal::is_empty;

/// How many bytes of an unreadable body an error shows.
const SHOWN_BYTES_MAX: usize = 30;

/// How much of an object without a kind an error shows.
const SHOWN_OBJECT_MAX: usize = 1000;

/// How many unknown and duplicate fields one answer names; a body of megabytes must not become a header of megabytes.
const NAMED_FIELDS_MAX: usize = 50;

/// The encoding of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Media {
    /// `application/json`
    Json,
    /// `application/yaml`
    Yaml,
    /// `application/vnd.kubernetes.protobuf`
    Protobuf,
}

/// What to do about unknown and duplicate fields (`?fieldValidation=`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validation {
    /// Nothing.
    Ignore,
    /// Name them in warnings.
    Warn,
    /// Refuse the body.
    Strict,
}

/// A body that was understood.
#[derive(Clone, Debug, PartialEq)]
pub struct Decoded {
    /// The object.
    pub tree: Tree,
    /// What to say in `Warning` headers.
    pub warnings: Vec<String>,
}

/// A parsed body.
struct Read {
    tree: Tree,
    /// The paths of repeated keys. The tree has the last value of each.
    duplicates: Vec<String>,
    /// The line and name of the first repeated key in YAML, in Kubernetes' words.
    first_duplicate: Option<String>,
}

/// Reads a body. The object is checked against its schema, gets its `apiVersion` and `kind` if it has none, and is put into
/// normal form; without a schema, any object is taken as it is.
pub fn decode<'a>(
    body: &[u8],
    media: Media,
    schema: impl Into<Schema<'a>>,
    validation: Validation,
) -> Result<Decoded, ApiError> {
    let schema = schema.into();
    let mut decoded = decode_as_written(body, media, schema, validation)?;
    normalize(&mut decoded.tree, schema, Whole::Yes);
    Ok(decoded)
}

/// Does all that [`decode`] does but for the normal form, which objects that are written get with their write.
pub fn decode_as_written<'a>(
    body: &[u8],
    media: Media,
    schema: impl Into<Schema<'a>>,
    validation: Validation,
) -> Result<Decoded, ApiError> {
    let schema = schema.into();
    let expected = schema.table_type();
    let read = match media {
        Media::Json => json::read(body),
        Media::Yaml => yaml::read(body, schema),
        Media::Protobuf if matches!(schema, Schema::Custom(_)) => {
            return Err(ApiError::unsupported_media_type("application/json, application/yaml"));
        }
        Media::Protobuf => match crate::protobuf::to_tree_as(body, expected) {
            Ok(tree) => Ok(Read { tree, duplicates: Vec::new(), first_duplicate: None }),
            Err(error) => Err(error.to_string()),
        },
    };
    accept(read.map_err(|why| unreadable(&why, body, schema))?, body, schema, validation)
}

/// Reads the YAML body of a server-side apply. The schema only decides which boolean words stay strings.
pub fn decode_apply(body: &[u8], schema: Schema<'_>, validation: Validation) -> Result<Decoded, ApiError> {
    let read = yaml::read(body, schema).map_err(|why| unreadable(&why, body, Schema::Unknown))?;
    accept(read, body, Schema::Unknown, validation)
}

/// Checks a parsed body against its schema.
fn accept(read: Read, body: &[u8], schema: Schema<'_>, validation: Validation) -> Result<Decoded, ApiError> {
    let Read { mut tree, duplicates, first_duplicate } = read;
    let duplicates = duplicates.into_iter().map(|path| format!("duplicate field {}", quote(&path)));
    let strict = match schema {
        Schema::Type(expected) => {
            set_kind(&mut tree, expected)?;
            strict_faults(&mut tree, schema).map_err(|why| unfit(&tree, schema, &why))?.chain(duplicates).collect()
        }
        Schema::Custom(_) => {
            needs_kind(&tree).map_err(|why| unreadable(&why, body, schema))?;
            duplicates.chain(strict_faults(&mut tree, schema).map_err(|why| unfit(&tree, schema, &why))?).collect()
        }
        Schema::Unknown if !tree.is_object() => {
            let found = kind_of(&tree);
            let why = format!("json: cannot unmarshal {found} into Go value of type map[string]interface {{}}");
            return Err(ApiError::bad_request(why));
        }
        // For a server-side apply, Kubernetes names the line.
        Schema::Unknown
            if validation != Validation::Ignore
                && let Some(place) = first_duplicate =>
        {
            let why = format!(
                "error strict decoding YAML: error converting YAML to JSON: yaml: unmarshal errors:\n  {place}"
            );
            if validation == Validation::Strict {
                return Err(ApiError::bad_request(why));
            }
            return Ok(Decoded { tree, warnings: vec![why] });
        }
        Schema::Unknown => duplicates.collect(),
    };
    let warnings = judge(strict, validation).map_err(|why| match schema {
        Schema::Unknown => ApiError::bad_request(why),
        _ => unfit(&tree, schema, &why),
    })?;
    Ok(Decoded { tree, warnings })
}

/// Names the unknown fields of an object, or the first value of a wrong type. Those of a custom kind are taken away.
fn strict_faults(tree: &mut Tree, schema: Schema<'_>) -> Result<impl Iterator<Item = String> + use<>, String> {
    let unknown = match schema {
        Schema::Type(expected) => check::check(tree, expected)?,
        Schema::Custom(structural) => {
            let mut unknown = check::check_metadata(tree)?;
            structural.settle(tree, &mut unknown);
            unknown
        }
        Schema::Unknown => Vec::new(),
    };
    Ok(unknown.into_iter().map(|path| format!("unknown field {}", quote(&path))))
}

/// Checks a tree against its type, as after a patch: wrong types are errors, unknown fields are what `validation`
/// says. Gives the warnings. Of a custom kind only the metadata is looked at.
pub fn check<'a>(tree: &Tree, schema: impl Into<Schema<'a>>, validation: Validation) -> Result<Vec<String>, ApiError> {
    let schema = schema.into();
    let unknown = match schema {
        Schema::Type(expected) => check::check(tree, expected),
        Schema::Custom(_) => check::check_metadata(tree),
        Schema::Unknown => return Ok(Vec::new()),
    };
    let unknown = unknown.map_err(|why| unfit(tree, schema, &why))?;
    let strict = unknown.into_iter().map(|path| format!("unknown field {}", quote(&path))).collect();
    judge(strict, validation).map_err(|why| unfit(tree, schema, &why))
}

/// Checks what a patch has made of an object, as [`check`] does, and puts it into normal form. The object that was
/// patched was in normal form, so unknown fields are the patch's. An error is a 422 that shows the patch, as upstream
/// answers here. `whole` says whether `new` is all of the object or has only the fields that were looked at.
pub fn settle_patched<'a>(
    new: &mut Tree,
    patch: &Tree,
    schema: impl Into<Schema<'a>>,
    whole: Whole,
    validation: Validation,
) -> Result<Vec<String>, ApiError> {
    let schema = schema.into();
    let unfit = |why: String| ApiError::invalid("", "", &[Fault::invalid("patch", patch.to_string(), why)]);
    let strict = strict_faults(new, schema).map_err(unfit)?;
    let warnings = judge(strict.collect(), validation).map_err(unfit)?;
    normalize(new, schema, whole);
    Ok(warnings)
}

/// Gives times, amounts and the like in a tree their one text, and changes nothing else.
pub(crate) fn normalize_values(tree: &mut Tree, schema: Schema<'_>) {
    match schema {
        Schema::Type(expected) => normal::values(tree, expected),
        Schema::Custom(_) => {
            if let (Some(metadata), Some(of)) = (tree.get_mut("metadata"), table().get(&format!("{META}.ObjectMeta"))) {
                normal::values(metadata, of);
            }
        }
        Schema::Unknown => {}
    }
}

/// Puts a part of an object into normal form.
pub(crate) fn normalize_part(tree: &mut Tree, of: &Type) {
    normal::object(tree, of);
}

/// Whether a tree is an object or some of its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whole {
    /// All of it: what is always written is added where it is missing.
    Yes,
    /// Some top-level fields: no others are added.
    No,
}

/// Puts a tree into normal form: only known fields, none that Go would leave out, times and amounts in their one text.
/// A value of a wrong type stays.
pub fn normalize<'a>(tree: &mut Tree, schema: impl Into<Schema<'a>>, whole: Whole) {
    match (schema.into(), whole) {
        (Schema::Type(expected), Whole::Yes) => normal::object(tree, expected),
        (Schema::Type(expected), Whole::No) => normal::present(tree, expected),
        (Schema::Custom(structural), _) => structural.settle(tree, &mut Vec::new()),
        (Schema::Unknown, _) => {}
    }
}

fn judge(mut strict: Vec<String>, validation: Validation) -> Result<Vec<String>, String> {
    if strict.len() > NAMED_FIELDS_MAX {
        let more = strict.len() - NAMED_FIELDS_MAX;
        strict.truncate(NAMED_FIELDS_MAX);
        strict.push(format!("and {more} more"));
    }
    match validation {
        Validation::Ignore => Ok(Vec::new()),
        Validation::Warn => Ok(strict),
        Validation::Strict if strict.is_empty() => Ok(strict),
        Validation::Strict => Err(format!("strict decoding error: {}", strict.join(", "))),
    }
}

// ------------------------------------------------------------------------------------------------------------- errors

/// The kind that a schema is of, as errors name it: `apps/v1`, `Deployment`.
fn names(schema: Schema<'_>) -> Option<(&str, &str)> {
    match schema {
        Schema::Type(expected) => Some(expected.kind.unwrap_or(("", expected.short_name()))),
        Schema::Custom(structural) => Some((&structural.api_version, &structural.kind)),
        Schema::Unknown => None,
    }
}

/// The body is not even JSON, YAML or protobuf.
fn unreadable(why: &str, body: &[u8], schema: Schema<'_>) -> ApiError {
    let must = names(schema).map_or(String::new(), |(_, kind)| format!(" (must be of type {kind})"));
    let shown = &body[..body.len().min(SHOWN_BYTES_MAX)];
    let mut shown: String = match body.first() {
        None => "<empty>".to_owned(),
        Some(b'{') => String::from_utf8_lossy(shown).into_owned(),
        Some(_) => hex::encode(shown),
    };
    if body.len() > SHOWN_BYTES_MAX {
        shown.push_str(" ...");
    }
    ApiError::bad_request(format!("the object provided is unrecognized{must}: {why} ({shown})"))
}

/// The body is an object, but not one of the expected type.
fn unfit(tree: &Tree, schema: Schema<'_>, why: &str) -> ApiError {
    let text = |key: &str| tree.get(key).and_then(Tree::as_str).unwrap_or("");
    let (default_version, expected) = names(schema).unwrap_or_default();
    let kind = if text("kind").is_empty() { expected } else { text("kind") };
    let api_version = if text("apiVersion").is_empty() { default_version } else { text("apiVersion") };
    let version = api_version.rsplit('/').next().unwrap_or("");
    ApiError::bad_request(format!("{kind} in version {} cannot be handled as a {expected}: {why}", quote(version)))
}

/// Objects of custom kinds say what they are.
fn needs_kind(tree: &Tree) -> Result<(), String> {
    let missing = [("kind", "Kind"), ("apiVersion", "apiVersion")]
        .into_iter()
        .find(|(key, _)| tree.get(*key).and_then(Tree::as_str).unwrap_or("").is_empty());
    missing.map_or(Ok(()), |(_, name)| {
        let shown: String = tree.to_string().chars().take(SHOWN_OBJECT_MAX).collect();
        Err(format!("Object '{name}' is missing in '{shown}'"))
    })
}

/// Fills `apiVersion` and `kind`, or refuses others than the expected ones.
fn set_kind(tree: &mut Tree, expected: &'static Type) -> Result<(), ApiError> {
    let Some((api_version, kind)) = expected.kind else { return Ok(()) };
    let Tree::Object(map) = &mut *tree else { return Ok(()) };
    for (key, value) in [("kind", kind), ("apiVersion", api_version)] {
        let absent = match map.get(key) {
            None | Some(Tree::Null) => true,
            Some(Tree::String(text)) => text.is_empty(),
            Some(_) => false,
        };
        if absent {
            // In front, where readers look for it.
            full::insert_first(map, key, value.into());
        }
    }
    let found = |key: &str| map.get(key).and_then(Tree::as_str);
    let (Some(found_version), Some(found_kind)) = (found("apiVersion"), found("kind")) else { return Ok(()) };
    if found_kind != kind {
        let why = format!("no kind {} is registered for version {}", quote(found_kind), quote(found_version));
        return Err(unfit(tree, Schema::Type(expected), &why));
    }
    if is_former_version(expected, found_version) {
        map.insert("apiVersion".to_owned(), api_version.into());
    } else if found_version != api_version {
        let why = format!(
            "the API version in the data ({found_version}) does not match the expected API version ({api_version})"
        );
        return Err(ApiError::bad_request(why));
    }
    Ok(())
}

/// Whether a body of this type may also have an older `apiVersion`, in which it has the same fields.
pub(crate) fn is_former_version(expected: &Type, api_version: &str) -> bool {
    expected.kind == Some(("policy/v1", "Eviction")) && api_version == "policy/v1beta1"
}

/// What Go's JSON package calls a value in its errors.
pub(crate) fn kind_of(tree: &Tree) -> &'static str {
    match tree {
        Tree::Null => "null",
        Tree::Bool(_) => "bool",
        Tree::Number(_) => "number",
        Tree::String(_) => "string",
        Tree::Array(_) => "array",
        Tree::Object(_) => "object",
    }
}

/// Whether a text is base64 as Go's standard decoder takes it, or else where it is not.
pub(crate) fn base64_bytes(text: &str) -> Result<Vec<u8>, usize> {
    // Go skips line ends inside base64 text.
    let joined: String = text.chars().filter(|c| !matches!(c, '\r' | '\n')).collect();
    BASE64.decode(joined.as_bytes()).map_err(|error| match error {
        base64::DecodeError::InvalidByte(at, _) | base64::DecodeError::InvalidLastSymbol { offset: at, .. } => at,
        base64::DecodeError::InvalidLength(_) | base64::DecodeError::InvalidPadding => joined.len(),
    })
}

#[cfg(test)]
mod tests;
