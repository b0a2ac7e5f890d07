//! The types of the variables in admission expressions.

use crate::schema::{Decl, Resource};
use crate::types::{Fields, ObjectType, Type};
use dhow_api::schema::{FieldType, table};
use dhow_api::{Tree, meta};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The type of `request`.
pub(super) fn request() -> Type {
    let names = |of: &str, third: &'static str| {
        ObjectType::of(of, [("group", Type::String), ("version", Type::String), (third, Type::String)])
    };
    let kind = || names("kubernetes.GroupVersionKind", "kind");
    let resource = || names("kubernetes.GroupVersionResource", "resource");
    let texts = || Type::list(Type::String);
    let user = [
        ("username", Type::String),
        ("uid", Type::String),
        ("groups", texts()),
        ("extra", Type::map(Type::String, texts())),
    ];
    ObjectType::of(
        "kubernetes.AdmissionRequest",
        [
            ("kind", kind()),
            ("resource", resource()),
            ("subResource", Type::String),
            ("requestKind", kind()),
            ("requestResource", resource()),
            ("requestSubResource", Type::String),
            ("name", Type::String),
            ("namespace", Type::String),
            ("operation", Type::String),
            ("userInfo", ObjectType::of("kubernetes.UserInfo", user)),
            ("dryRun", Type::Bool),
            ("options", Type::Dyn),
        ],
    )
}

/// The type of `namespaceObject`.
pub(super) fn namespace() -> Type {
    let texts = || Type::list(Type::String);
    let labels = || Type::map(Type::String, Type::String);
    let condition = [
        ("status", Type::String),
        ("type", Type::String),
        ("lastTransitionTime", Type::Timestamp),
        ("message", Type::String),
        ("reason", Type::String),
    ];
    let conditions = Type::list(ObjectType::of("kubernetes.NamespaceCondition", condition));
    let metadata = [
        ("name", Type::String),
        ("generateName", Type::String),
        ("namespace", Type::String),
        ("labels", labels()),
        ("annotations", labels()),
        ("UID", Type::String),
        ("creationTimestamp", Type::Timestamp),
        ("deletionGracePeriodSeconds", Type::Int),
        ("deletionTimestamp", Type::Timestamp),
        ("generation", Type::Int),
        ("resourceVersion", Type::String),
        ("finalizers", texts()),
    ];
    ObjectType::of(
        "kubernetes.Namespace",
        [
            ("metadata", ObjectType::of("kubernetes.NamespaceMetadata", metadata)),
            ("spec", ObjectType::of("kubernetes.NamespaceSpec", [("finalizers", texts())])),
            (
                "status",
                ObjectType::of("kubernetes.NamespaceStatus", [("conditions", conditions), ("phase", Type::String)]),
            ),
        ],
    )
}

/// The type of the objects of a built-in kind, by the name of its schema.
pub fn of_schema(name: &str) -> Type {
    object(name, &mut Vec::new())
}

/// The type of the objects of a definition's version.
pub fn of_definition(definition: &Tree, version: &str) -> Type {
    let versions = meta::list(definition, "spec.versions").iter();
    let schema = versions.filter(|found| meta::text(found, "name") == version).find_map(|version| {
        Decl::of(
            meta::at(version, "schema.openAPIV3Schema")?,
            Resource::Root,
            meta::text(definition, "spec.names.kind"),
        )
    });
    schema.map_or(Type::Dyn, |decl| decl.ty().clone())
}

/// A type that holds itself somewhere is not known any better there.
fn object(name: &str, around: &mut Vec<String>) -> Type {
    let Some(found) = table().get(name).filter(|_| !around.iter().any(|outer| outer == name)) else { return Type::Dyn };
    around.push(name.to_owned());
    let mut fields = BTreeMap::new();
    for field in &found.fields {
        if let Some(escaped) = crate::schema::escape(field.json) {
            fields.insert(escaped, value(&field.ty, around));
        }
    }
    around.pop();
    Type::Object(Arc::new(ObjectType { name: found.short_name().to_owned(), fields: Fields::Known(fields) }))
}

fn value(ty: &FieldType, around: &mut Vec<String>) -> Type {
    match ty {
        FieldType::String | FieldType::Quantity | FieldType::Duration => Type::String,
        FieldType::Bool => Type::Bool,
        FieldType::Int32 | FieldType::Int64 => Type::Int,
        FieldType::Double => Type::Double,
        FieldType::Bytes => Type::Bytes,
        FieldType::Time | FieldType::MicroTime => Type::Timestamp,
        FieldType::IntOrString | FieldType::Raw | FieldType::FieldsV1 | FieldType::Json | FieldType::ObjectOr(..) => {
            Type::Dyn
        }
        FieldType::Object(name) => object(name, around),
        FieldType::List(entry) => Type::list(value(entry, around)),
        FieldType::Map(entry) => Type::map(Type::String, value(entry, around)),
    }
}
