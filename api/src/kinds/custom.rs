//! Kinds that CustomResourceDefinitions add at run time.

use std::cmp::Reverse;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use dhow_types::{ColdSort, Revision, Time};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{Column, Kind, Rules, Subresource, common, plain};
use crate::decode::{self, Whole};
use crate::field::{Fault, Faults, Path};
use crate::jsonpath::Template;
use crate::schema::Schema;
use crate::structural::{self, Reader, Structural};
use crate::{Tree, goform, meta, table};

/// The resource of the objects that define kinds.
pub const DEFINITIONS: &str = "customresourcedefinitions.apiextensions.k8s.io";

/// One version of a kind that a definition adds. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Custom {
    definition: Arc<Definition>,
    /// Which of the definition's versions.
    at: usize,
}

/// What a CustomResourceDefinition says, but for its schemas: those are read from its text when they are needed.
#[derive(Debug)]
pub struct Definition {
    /// `widgets.example.com`, which is the definition's name as well.
    resource: String,
    group: String,
    names: Names,
    namespaced: bool,
    /// Whether its names are its own, so that it may be served.
    is_established: bool,
    /// Whether it has all the names that it asks for.
    has_its_names: bool,
    is_terminating: bool,
    versions: Vec<Version>,
    /// The version that is stored.
    storage: usize,
    /// The webhook that converts between versions; without one they differ in nothing but their names.
    webhook: Option<Tree>,
    /// The selectable fields of all versions.
    field_labels: Arc<[String]>,
    /// What says whether two definitions have the same schemas.
    content: (String, i64),
    /// Objects that were written since then are as the present schemas want them.
    since: Revision,
    text: Bytes,
    schemas: Arc<OnceLock<Vec<Structural>>>,
}

/// The names of a kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Names {
    /// `widgets`
    pub plural: String,
    /// `widget`
    pub singular: String,
    /// `Widget`
    pub kind: String,
    /// `WidgetList`
    pub list_kind: String,
    /// `wd`
    pub short_names: Vec<String>,
    /// `all`
    pub categories: Vec<String>,
}

#[derive(Debug)]
struct Version {
    name: String,
    is_served: bool,
    subresources: Vec<Subresource>,
    scale: Option<Scale>,
    deprecation: Option<String>,
    columns: Vec<CustomColumn>,
    field_labels: Vec<String>,
}

/// Where a kind has what a Scale shows, as paths without their first dot.
#[derive(Clone, Debug)]
pub struct Scale {
    /// The wanted number.
    pub spec_replicas: String,
    /// The present number.
    pub status_replicas: String,
    /// The selector of what is counted, as text.
    pub selector: Option<String>,
}

#[derive(Debug)]
struct CustomColumn {
    name: String,
    ty: String,
    format: String,
    description: String,
    priority: i32,
    /// Nothing if the path cannot be read.
    value: Option<Template>,
}

impl Custom {
    /// What defines it.
    pub fn definition(&self) -> &Definition {
        &self.definition
    }

    fn version_of(&self) -> &Version {
        &self.definition.versions[self.at]
    }

    pub(super) fn group(&self) -> &str {
        &self.definition.group
    }

    pub(super) fn version(&self) -> &str {
        &self.version_of().name
    }

    pub(super) fn names(&self) -> &Names {
        &self.definition.names
    }

    pub(super) fn namespaced(&self) -> bool {
        self.definition.namespaced
    }

    pub(super) fn subresources(&self) -> &[Subresource] {
        &self.version_of().subresources
    }

    pub(super) fn deprecation(&self) -> Option<&str> {
        self.version_of().deprecation.as_deref()
    }

    /// The rules that are the same for all of them.
    pub(super) fn rules(&self) -> &'static Rules {
        match (self.definition.is_terminating, self.subresources().contains(&Subresource::Status)) {
            (false, true) => &WITH_STATUS,
            (false, false) => &WITHOUT_STATUS,
            (true, true) => &ENDING_WITH_STATUS,
            (true, false) => &ENDING_WITHOUT_STATUS,
        }
    }

    /// The schema of this version.
    pub fn structural(&self) -> &Structural {
        &self.definition.schemas()[self.at]
    }

    /// The schema of this version as the definition has it, read anew from its text.
    pub fn source(&self) -> Tree {
        let text: TextSchemas = serde_json::from_slice(&self.definition.text).unwrap_or_default();
        text.spec.versions.into_iter().nth(self.at).map(|version| version.schema.open_api).unwrap_or_default()
    }

    /// Where the numbers of a Scale are, if the kind has that sub-resource.
    pub fn scale(&self) -> Option<&Scale> {
        self.version_of().scale.as_ref()
    }

    /// The webhook that makes one version of another.
    pub fn conversion_webhook(&self) -> Option<&Tree> {
        self.definition.webhook.as_ref()
    }

    /// Whether objects are stored in this version.
    pub fn is_storage_version(&self) -> bool {
        self.at == self.definition.storage
    }

    /// The version that objects are stored in.
    pub fn storage_version(&self) -> Custom {
        Custom { at: self.definition.storage, ..self.clone() }
    }

    /// Returns the version with this `apiVersion`, served or not.
    pub(super) fn in_version(&self, api_version: &str) -> Option<Custom> {
        let (_, name) = api_version.split_once('/').filter(|(group, _)| *group == self.group())?;
        let at = self.definition.versions.iter().position(|version| version.name == name)?;
        Some(Custom { at, ..self.clone() })
    }

    /// Whether the text of an object that was written then can be shown as it is.
    pub(super) fn is_as_stored(&self, written: Revision) -> bool {
        self.is_storage_version() && written >= self.definition.since
    }

    /// `example.com/v1`
    fn api_version(&self) -> String {
        format!("{}/{}", self.group(), self.version())
    }

    /// Whether a tree is an object of this kind, in any version.
    fn is_object(&self, tree: &Tree) -> bool {
        let group = meta::api_version(tree).rsplit_once('/').map(|(group, _)| group);
        meta::kind(tree) == self.names().kind && group == Some(self.group())
    }

    /// Makes this version of an object of another one, with what the schema says today.
    pub(super) fn settle_stored(&self, tree: &mut Tree) {
        if !self.is_object(tree) || !self.take_version(tree) {
            return;
        }
        decode::normalize(tree, Schema::Custom(self.structural()), Whole::Yes);
        self.structural().fill(tree);
    }

    /// Makes the stored version of an object of this one.
    pub(super) fn to_stored(&self, tree: &mut Tree) {
        if self.is_storage_version() || !self.is_object(tree) {
            return;
        }
        let storage = self.storage_version();
        if storage.take_version(tree) {
            decode::normalize(tree, Schema::Custom(storage.structural()), Whole::Yes);
        }
    }

    /// Gives an object this version, unless that takes a webhook.
    fn take_version(&self, tree: &mut Tree) -> bool {
        let api_version = self.api_version();
        let is_same = meta::api_version(tree) == api_version;
        if !is_same && self.conversion_webhook().is_none() {
            meta::set(tree, "apiVersion", api_version);
            return true;
        }
        is_same
    }

    pub(super) fn has_field(&self, label: &str) -> bool {
        self.version_of().field_labels.iter().any(|own| own == label)
    }

    /// The selectable fields of all versions.
    pub(super) fn field_labels(&self) -> &Arc<[String]> {
        &self.definition.field_labels
    }

    // ------------------------------------------------------------------------------------------------------- checks

    /// Finds the faults of a new object or of an update, except for those of the metadata.
    pub(super) fn faults(&self, new: &Tree, old: Option<&Tree>, faults: &mut Faults) {
        structural::faults(new, self.structural().root(), old, None, faults);
        if let Some(scale) = self.scale() {
            check_replicas(new, &scale.spec_replicas, faults);
            check_scale_status(new, scale, faults);
        }
    }

    /// Finds the faults of a status.
    pub(super) fn status_faults(&self, new: &Tree, old: &Tree, faults: &mut Faults) {
        let root = self.structural().root();
        if let (Some(status), Some(node)) = (new.get("status"), root.field("status")) {
            structural::faults(status, node, old.get("status"), Some(&Path::root("status")), faults);
        }
        if let Some(scale) = self.scale() {
            check_scale_status(new, scale, faults);
        }
    }

    /// What to say of finalizers that are new.
    pub(super) fn warnings(&self, new: &Tree, old: Option<&Tree>) -> Vec<String> {
        let known = old.map(meta::finalizers).unwrap_or_default();
        let new = meta::finalizers(new).into_iter().filter(|name| !known.contains(name) && !name.contains('/'));
        let unqualified = new.filter(|name| !matches!(*name, "orphan" | "foregroundDeletion" | "kubernetes"));
        unqualified
            .map(|name| {
                let path = if name.contains('.') { " including a path (/)" } else { "" };
                format!(
                    "metadata.finalizers: \"{name}\": prefer a domain-qualified finalizer name{path} to avoid accidental \
                     conflicts with other finalizer writers"
                )
            })
            .collect()
    }

    // -------------------------------------------------------------------------------------------------------- tables

    pub(super) fn columns(&self) -> Vec<Column<'_>> {
        let own = self.version_of().columns.iter().map(|column| Column {
            name: &column.name,
            ty: &column.ty,
            format: &column.format,
            description: &column.description,
            priority: column.priority,
        });
        std::iter::once(Column::name()).chain(own).collect()
    }

    pub(super) fn cells(&self, tree: &Tree, now: Time) -> Vec<Tree> {
        let cell = |column: &CustomColumn| {
            let found = column.value.as_ref()?.first(tree).ok()??;
            column.cell(found, now)
        };
        let own = self.version_of().columns.iter().map(|column| cell(column).unwrap_or(Tree::Null));
        std::iter::once(meta::name(tree).into()).chain(own).collect()
    }
}

fn check_replicas(tree: &Tree, path: &str, faults: &mut Faults) {
    let Some(value) = meta::at(tree, path) else { return };
    let place = format!(".{path}");
    match value.as_i64() {
        None => {
            let words = format!(
                "{place} accessor error: {} is of the type {}, expected int64",
                goform::print(value),
                type_of(value)
            );
            faults.push(Fault::invalid(place, 0, words));
        }
        Some(count) if count < 0 => {
            faults.push(Fault::invalid(place, count, "should be a non-negative integer"));
        }
        Some(count) if count > i64::from(i32::MAX) => {
            faults.push(Fault::invalid(place, count, format!("should be less than or equal to {}", i32::MAX)));
        }
        Some(_) => {}
    }
}

fn check_scale_status(tree: &Tree, scale: &Scale, faults: &mut Faults) {
    check_replicas(tree, &scale.status_replicas, faults);
    if let Some(path) = &scale.selector
        && let Some(value) = meta::at(tree, path).filter(|value| !value.is_string())
    {
        let place = format!(".{path}");
        let words = format!(
            "{place} accessor error: {} is of the type {}, expected string",
            goform::print(value),
            type_of(value)
        );
        faults.push(Fault::invalid(place, "", words));
    }
}

fn type_of(value: &Tree) -> &'static str {
    match value {
        Tree::Null => "<nil>",
        Tree::Bool(_) => "bool",
        Tree::Number(number) if number.as_i64().is_some() => "int64",
        Tree::Number(_) => "float64",
        Tree::String(_) => "string",
        Tree::Array(_) => "[]interface {}",
        Tree::Object(_) => "map[string]interface {}",
    }
}

impl CustomColumn {
    /// A value as the column's type shows it; nothing if it is of another.
    fn cell(&self, value: Tree, now: Time) -> Option<Tree> {
        match (self.ty.as_str(), &value) {
            (_, Tree::Null) => None,
            ("string", _) => Some(goform::print(&value).into()),
            ("integer", Tree::Number(number)) => {
                number.as_i64().or_else(|| number.as_f64().map(|number| number as i64)).map(Tree::from)
            }
            ("number", Tree::Number(_)) | ("boolean", Tree::Bool(_)) => Some(value),
            ("date", Tree::String(text)) => match Time::parse(text) {
                Ok(then) => Some(table::since(Some(then), now).into()),
                Err(_) => Some("<invalid>".into()),
            },
            _ => None,
        }
    }
}

// ------------------------------------------------------------------------------------------------------------ reading

/// The parts of a definition's text that are kept.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Text {
    metadata: TextMeta,
    spec: TextSpec,
    status: TextStatus,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TextMeta {
    name: String,
    uid: String,
    generation: i64,
    resource_version: String,
    deletion_timestamp: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TextSpec {
    group: String,
    names: Names,
    scope: String,
    versions: Vec<TextVersion>,
    conversion: TextConversion,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TextConversion {
    strategy: String,
    webhook: Option<Tree>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TextVersion {
    name: String,
    served: bool,
    storage: bool,
    deprecated: bool,
    deprecation_warning: Option<String>,
    subresources: TextSubresources,
    additional_printer_columns: Vec<TextColumn>,
    selectable_fields: Vec<TextField>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TextSubresources {
    status: Option<IgnoredAny>,
    scale: Option<TextScale>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TextScale {
    spec_replicas_path: String,
    status_replicas_path: String,
    label_selector_path: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TextColumn {
    name: String,
    #[serde(rename = "type")]
    ty: String,
    format: String,
    description: String,
    priority: i32,
    json_path: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TextField {
    json_path: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TextStatus {
    accepted_names: Names,
    conditions: Option<Vec<TextCondition>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TextCondition {
    #[serde(rename = "type")]
    ty: String,
    status: String,
}

/// The schemas of a definition's versions.
#[derive(Default, Deserialize)]
#[serde(default)]
struct TextSchemas {
    spec: TextSchemasSpec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TextSchemasSpec {
    versions: Vec<TextVersionSchema>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TextVersionSchema {
    schema: TextSchema,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TextSchema {
    #[serde(rename = "openAPIV3Schema")]
    open_api: Tree,
}

impl Definition {
    /// Reads a definition; nothing if it defines nothing. What `before` has of the same schemas is shared.
    pub(super) fn read(text: &Bytes, before: Option<&Definition>) -> Option<Definition> {
        let Text { metadata, spec, status } = serde_json::from_slice(text).ok()?;
        let storage = spec.versions.iter().position(|version| version.storage)?;
        let conditions = status.conditions.unwrap_or_default();
        let is_true = |ty: &str| conditions.iter().any(|it| it.ty == ty && it.status == "True");
        let replacement = replacements(&spec);
        let versions: Vec<Version> =
            spec.versions.into_iter().zip(replacement).map(|(version, words)| read_version(version, words)).collect();
        let mut field_labels: Vec<String> = versions.iter().flat_map(|version| version.field_labels.clone()).collect();
        field_labels.sort_unstable();
        field_labels.dedup();
        let content = (metadata.uid, metadata.generation);
        let same = before.filter(|before| before.content == content && !content.0.is_empty());
        let revision = Revision(metadata.resource_version.parse().unwrap_or(0));
        Some(Definition {
            resource: metadata.name,
            group: spec.group,
            names: status.accepted_names,
            namespaced: spec.scope == "Namespaced",
            is_established: is_true("Established"),
            has_its_names: is_true("NamesAccepted"),
            is_terminating: metadata.deletion_timestamp.is_some(),
            versions,
            storage,
            webhook: spec.conversion.webhook.filter(|_| spec.conversion.strategy == "Webhook"),
            field_labels: field_labels.into(),
            content,
            since: same.map_or(revision, |same| same.since),
            text: text.clone(),
            schemas: same.map(|same| same.schemas.clone()).unwrap_or_default(),
        })
    }

    /// `widgets.example.com`
    pub fn resource(&self) -> &str {
        &self.resource
    }

    /// The API group.
    pub fn group(&self) -> &str {
        &self.group
    }

    /// Whether it has all the names that it asks for; else another definition of its group has one of them.
    pub fn has_its_names(&self) -> bool {
        self.has_its_names
    }

    /// The names that it has for itself.
    pub fn names(&self) -> &Names {
        &self.names
    }

    /// Whether it is being deleted, for which it waits until its objects are gone.
    pub fn is_terminating(&self) -> bool {
        self.is_terminating
    }

    /// A text that is another one as soon as the schemas are.
    pub(crate) fn content(&self) -> String {
        let (uid, generation) = &self.content;
        format!("{uid}/{generation}/{}/{}", self.names.kind, self.is_terminating)
    }

    /// The kinds of all versions, by their places in the definition; none if it may not be served.
    pub(super) fn kinds(self: &Arc<Definition>) -> Vec<Kind> {
        if !self.is_established {
            return Vec::new();
        }
        (0..self.versions.len()).map(|at| Kind::Custom(Custom { definition: self.clone(), at })).collect()
    }

    /// The served versions, the preferred one first.
    pub(super) fn served(&self) -> Vec<usize> {
        let mut served: Vec<usize> = (0..self.versions.len()).filter(|at| self.versions[*at].is_served).collect();
        served.cold_sort_by_key(|at| Reverse(priority(&self.versions[*at].name)));
        served
    }

    pub(super) fn storage(&self) -> usize {
        self.storage
    }

    fn schemas(&self) -> &[Structural] {
        self.schemas.get_or_init(|| {
            let text: TextSchemas = serde_json::from_slice(&self.text).unwrap_or_default();
            let mut schemas = text.spec.versions.into_iter().map(|version| version.schema.open_api);
            let mut reader = Reader::default();
            let mut read = |version: &Version| {
                let api_version = format!("{}/{}", self.group, version.name);
                let root = reader.node(&schemas.next().unwrap_or_default());
                Structural::new(api_version, self.names.kind.clone(), root)
            };
            self.versions.iter().map(&mut read).collect()
        })
    }
}

fn read_version(version: TextVersion, deprecation: Option<String>) -> Version {
    let path = |path: &str| path.trim_start_matches('.').to_owned();
    let TextSubresources { status, scale } = version.subresources;
    let scale = scale.map(|scale| Scale {
        spec_replicas: path(&scale.spec_replicas_path),
        status_replicas: path(&scale.status_replicas_path),
        selector: scale.label_selector_path.as_deref().map(path).filter(|path| !path.is_empty()),
    });
    let subresources = [(Subresource::Status, status.is_some()), (Subresource::Scale, scale.is_some())];
    let mut columns: Vec<CustomColumn> = version.additional_printer_columns.into_iter().map(read_column).collect();
    if columns.is_empty() {
        let Column { name, description, .. } = Column::age();
        let name = name.to_owned();
        let description = description.to_owned();
        let json_path = ".metadata.creationTimestamp".to_owned();
        columns.push(read_column(TextColumn {
            name,
            description,
            ty: "date".to_owned(),
            json_path,
            ..TextColumn::default()
        }));
    }
    Version {
        name: version.name,
        is_served: version.served,
        subresources: subresources.into_iter().filter(|(_, is_there)| *is_there).map(|(name, _)| name).collect(),
        scale,
        deprecation,
        columns,
        field_labels: version.selectable_fields.iter().map(|field| path(&field.json_path)).collect(),
    }
}

fn read_column(column: TextColumn) -> CustomColumn {
    let TextColumn { name, ty, format, description, priority, json_path } = column;
    let description = match description.as_str() {
        "" => format!("Custom resource definition column (in JSONPath format): {json_path}"),
        _ => description,
    };
    CustomColumn { name, ty, format, description, priority, value: Template::parse_relaxed(&json_path).ok() }
}

/// The sentence that warns of each deprecated version.
fn replacements(spec: &TextSpec) -> Vec<Option<String>> {
    let group = &spec.group;
    let kind = &spec.names.kind;
    let current = spec.versions.iter().filter(|version| version.served && !version.deprecated);
    let best = current.max_by_key(|version| priority(&version.name));
    let words = |version: &TextVersion| {
        if !version.deprecated {
            return None;
        }
        let better = best.filter(|best| priority(&best.name) > priority(&version.name));
        let better = better.map_or(String::new(), |best| format!("; use {group}/{} {kind}", best.name));
        let usual = || format!("{group}/{} {kind} is deprecated{better}", version.name);
        Some(version.deprecation_warning.clone().unwrap_or_else(usual))
    };
    spec.versions.iter().map(words).collect()
}

/// Orders versions as Kubernetes prefers them: stable ones, then beta, then alpha, each by their numbers; others last, by
/// their names.
pub(crate) fn priority(version: &str) -> (u8, u32, u32, Reverse<String>) {
    let number = |text: &str| text.parse::<u32>().ok();
    let other = || (0, 0, 0, Reverse(version.to_owned()));
    let of = |stage, major, minor| (stage, major, minor, Reverse(String::new()));
    let Some(rest) = version.strip_prefix('v') else { return other() };
    let parts = |word: &str| rest.split_once(word).and_then(|(major, minor)| Some((number(major)?, number(minor)?)));
    match (number(rest), parts("beta"), parts("alpha")) {
        (Some(major), _, _) => of(3, major, 0),
        (_, Some((major, minor)), _) => of(2, major, minor),
        (_, _, Some((major, minor))) => of(1, major, minor),
        _ => other(),
    }
}

// -------------------------------------------------------------------------------------------------------------- rules

/// What can be done with objects whose definition is being deleted.
const ENDING_VERBS: &[&str] = &["delete", "deletecollection", "get", "list", "watch"];

static WITH_STATUS: Rules = with_status();
static WITHOUT_STATUS: Rules = without_status();
static ENDING_WITH_STATUS: Rules = Rules { verbs: ENDING_VERBS, ..with_status() };
static ENDING_WITHOUT_STATUS: Rules = Rules { verbs: ENDING_VERBS, ..without_status() };

const fn with_status() -> Rules {
    Rules {
        prepare_create: common::begin,
        prepare_update: |new, old| {
            common::restore(new, old, "status");
            count_generation(new, old);
        },
        ..of_all()
    }
}

const fn without_status() -> Rules {
    Rules { prepare_create: |tree| meta::set_generation(tree, 1), prepare_update: count_generation, ..of_all() }
}

const fn of_all() -> Rules {
    Rules {
        has_generation: true,
        allow_unconditional_update: false,
        prepare_status: |new, old| {
            let status = new.get("status").cloned();
            let entries = meta::at(new, "metadata.managedFields").cloned();
            *new = old.clone();
            for (path, value) in [("status", status), ("metadata.managedFields", entries)] {
                meta::set_or_remove(new, path, value);
            }
        },
        ..plain()
    }
}

/// Every change beside the metadata is a new generation.
fn count_generation(new: &mut Tree, old: &Tree) {
    let content = |tree: &Tree| -> Tree {
        let fields = tree.as_object().into_iter().flatten().filter(|(field, _)| *field != "metadata");
        fields.map(|(field, value)| (field.clone(), value.clone())).collect()
    };
    let bump = i64::from(content(new) != content(old));
    meta::set_generation(new, meta::generation(old) + bump);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_preferred_by_their_stability() {
        let mut versions =
            ["v1", "v10", "v2", "foo10", "v11beta2", "v10beta3", "v3beta1", "v12alpha1", "v11alpha2", "foo1", "v1beta"];
        versions.cold_sort_by_key(|version| Reverse(priority(version)));
        let preferred =
            ["v10", "v2", "v1", "v11beta2", "v10beta3", "v3beta1", "v12alpha1", "v11alpha2", "foo1", "foo10", "v1beta"];
        assert_eq!(versions, preferred);
    }
}
