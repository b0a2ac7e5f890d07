//! One kind, built-in or custom.

use std::fmt;

use dhow_types::{Revision, Time};

use super::{Column, Custom, Form, Kinds, PartRules, Rules, Subresource};
use crate::field::{Fault, Faults};
use crate::index::Labels;
use crate::schema::Schema;
use crate::status::ApiError;
use crate::{Tree, meta, validate};

/// Fields that earlier releases stored without validation. Such objects can still be updated, so that they lose finalizers.
const RATCHETED: [&str; 1] = ["spec.hostnameOverride"];

/// A kind of object, as one version of the API serves it. Cheap to clone.
#[derive(Clone)]
pub enum Kind {
    /// One of the binary.
    BuiltIn(&'static Rules),
    /// One that a CustomResourceDefinition has added.
    Custom(Custom),
}

/// Names.
impl Kind {
    /// The API group; empty for the core group.
    pub fn group(&self) -> &str {
        match self {
            Kind::BuiltIn(rules) => rules.group,
            Kind::Custom(custom) => custom.group(),
        }
    }

    /// The API version within the group.
    pub fn version(&self) -> &str {
        match self {
            Kind::BuiltIn(rules) => rules.version,
            Kind::Custom(custom) => custom.version(),
        }
    }

    /// `Deployment`
    pub fn kind(&self) -> &str {
        match self {
            Kind::BuiltIn(rules) => rules.kind,
            Kind::Custom(custom) => &custom.names().kind,
        }
    }

    /// `deployments`
    pub fn plural(&self) -> &str {
        match self {
            Kind::BuiltIn(rules) => rules.plural,
            Kind::Custom(custom) => &custom.names().plural,
        }
    }

    /// `deployment`
    pub fn singular(&self) -> String {
        match self {
            Kind::BuiltIn(rules) => rules.kind.to_ascii_lowercase(),
            Kind::Custom(custom) => custom.names().singular.clone(),
        }
    }

    /// `deploy`
    pub fn short_names(&self) -> Vec<&str> {
        match self {
            Kind::BuiltIn(rules) => rules.short_names.to_vec(),
            Kind::Custom(custom) => custom.names().short_names.iter().map(String::as_str).collect(),
        }
    }

    /// `all`
    pub fn categories(&self) -> Vec<&str> {
        match self {
            Kind::BuiltIn(rules) => rules.categories.to_vec(),
            Kind::Custom(custom) => custom.names().categories.iter().map(String::as_str).collect(),
        }
    }

    /// The resource with its group: `pods`, `deployments.apps`.
    pub fn resource(&self) -> String {
        with_group(self.plural(), self.group())
    }

    /// The kind with its group, as messages name it: `Pod`, `Deployment.apps`.
    pub fn qualified(&self) -> String {
        with_group(self.kind(), self.group())
    }

    /// `v1`, `apps/v1`
    pub fn api_version(&self) -> String {
        match self.group() {
            "" => self.version().to_owned(),
            group => format!("{group}/{}", self.version()),
        }
    }

    /// `DeploymentList`
    pub fn list_kind(&self) -> String {
        match self {
            Kind::BuiltIn(rules) => format!("{}List", rules.kind),
            Kind::Custom(custom) => custom.names().list_kind.clone(),
        }
    }

    /// What is known of its fields.
    pub fn schema(&self) -> Schema<'_> {
        match self {
            Kind::BuiltIn(rules) => rules.schema.into(),
            Kind::Custom(custom) => Schema::Custom(custom.structural()),
        }
    }

    /// The type's name in the schema table; empty for a custom kind.
    pub fn type_name(&self) -> &'static str {
        self.rules().schema
    }
}

/// What can be done with its objects.
impl Kind {
    /// Whether a definition has added the kind.
    pub fn is_custom(&self) -> bool {
        self.custom().is_some()
    }

    /// What the definition says that has added the kind.
    pub fn custom(&self) -> Option<&Custom> {
        match self {
            Kind::BuiltIn(_) => None,
            Kind::Custom(custom) => Some(custom),
        }
    }

    /// Whether objects live in a namespace.
    pub fn namespaced(&self) -> bool {
        match self {
            Kind::BuiltIn(rules) => rules.namespaced,
            Kind::Custom(custom) => custom.namespaced(),
        }
    }

    /// The verbs of the resource, in discovery's order.
    pub fn verbs(&self) -> &'static [&'static str] {
        self.rules().verbs
    }

    /// What hangs below an object.
    pub fn subresources(&self) -> &[Subresource] {
        match self {
            Kind::BuiltIn(rules) => rules.subresources,
            Kind::Custom(custom) => custom.subresources(),
        }
    }

    /// Whether the kind has this sub-resource.
    pub fn has(&self, subresource: Subresource) -> bool {
        self.subresources().contains(&subresource)
    }

    /// The sub-resource of that name.
    pub fn subresource(&self, name: &str) -> Option<Subresource> {
        self.subresources().iter().copied().find(|subresource| subresource.name() == name)
    }

    /// Whether the server keeps `metadata.generation`.
    pub fn has_generation(&self) -> bool {
        self.rules().has_generation
    }

    /// Whether an update without a `resourceVersion` is taken as it is.
    pub fn allow_unconditional_update(&self) -> bool {
        self.rules().allow_unconditional_update
    }

    /// Whether a PUT to a name that is not there creates the object.
    pub fn allow_create_on_update(&self) -> bool {
        self.rules().allow_create_on_update
    }

    /// The sentence that warns everyone who still uses the kind, if there is a better one.
    pub fn deprecation(&self) -> Option<&str> {
        match self {
            Kind::BuiltIn(rules) => rules.deprecation,
            Kind::Custom(custom) => custom.deprecation(),
        }
    }

    /// Whether a deletion answers with the object instead of a `Status`.
    pub fn returns_deleted(&self) -> bool {
        self.rules().returns_deleted
    }

    /// How long an object is kept after it was written last; nothing if it stays.
    pub fn kept_ms(&self) -> Option<u64> {
        self.rules().kept_ms
    }

    /// Whether an update says only that its holder is still there, so that it may wait to share another write's way to the
    /// disk.
    pub fn is_heartbeat(&self, new: &Tree, old: &Tree) -> bool {
        (self.rules().is_heartbeat)(new, old)
    }

    /// Whether a deletion that says nothing about dependents leaves them alone.
    pub fn orphans(&self) -> bool {
        self.rules().orphans
    }

    /// How many seconds an object has to end if its deletion names no time; nothing if it goes at once in any case.
    pub fn grace_s(&self, tree: &Tree) -> Option<i64> {
        (self.rules().grace_s)(tree)
    }

    /// Shows in an object that its deletion has begun, beside `metadata.deletionTimestamp`.
    pub fn mark_deleting(&self, tree: &mut Tree) {
        (self.rules().mark_deleting)(tree);
    }

    /// Whether something keeps a deleted object.
    pub fn is_held(&self, tree: &Tree) -> bool {
        !meta::finalizers(tree).is_empty() || (self.rules().is_held)(tree)
    }

    /// Why the object of this name may never be deleted, if so.
    pub fn keeps(&self, name: &str) -> Option<&'static str> {
        (self.rules().keeps)(name)
    }

    fn rules(&self) -> &'static Rules {
        match self {
            Kind::BuiltIn(rules) => rules,
            Kind::Custom(custom) => custom.rules(),
        }
    }
}

/// The stored form. Objects of most kinds are stored as they are; those of a second version are stored as the first's.
impl Kind {
    fn form(&self) -> Option<&'static Form> {
        self.rules().form.as_ref()
    }

    /// The kind whose rules apply, and which the write path works with. It is another one only if a built-in kind has a second
    /// form; each version of a custom kind has its own rules.
    pub fn stored(&self) -> &Kind {
        match self {
            Kind::BuiltIn(rules) => rules.form.as_ref().map_or(self, |form| form.of),
            Kind::Custom(_) => self,
        }
    }

    /// Returns the kind that has the same objects under another `apiVersion`, if that version exists.
    pub fn in_version(&self, api_version: &str) -> Option<Kind> {
        match self {
            Kind::Custom(custom) => custom.in_version(api_version).map(Kind::Custom),
            Kind::BuiltIn(_) if self.api_version() == api_version => Some(self.clone()),
            Kind::BuiltIn(_) => {
                Kinds::built_in().versions(self).find(|kind| kind.api_version() == api_version).cloned()
            }
        }
    }

    /// Whether its own rules apply.
    pub fn is_stored(&self) -> bool {
        std::ptr::eq(self.stored(), self)
    }

    /// Whether the stored text of an object can be shown as it is, if it was written at that revision.
    pub fn is_as_stored(&self, written: Revision) -> bool {
        match self {
            Kind::BuiltIn(_) => self.is_stored(),
            Kind::Custom(custom) => custom.is_as_stored(written),
        }
    }

    /// Makes the stored form of an object of this kind.
    pub fn to_stored(&self, tree: &mut Tree) {
        match self {
            Kind::BuiltIn(_) if self.is_stored() => {}
            Kind::BuiltIn(_) => {
                self.form().inspect(|form| (form.to_stored)(tree));
                set_type(tree, self.stored());
            }
            Kind::Custom(custom) => custom.to_stored(tree),
        }
    }

    /// Makes an object of this kind from its stored form. Anything else (a `Status`, a `Scale`) stays as it is.
    pub fn from_stored(&self, tree: &mut Tree) {
        if let Kind::Custom(custom) = self {
            return custom.settle_stored(tree);
        }
        let stored = self.stored();
        if self.is_stored() || meta::kind(tree) != stored.kind() || meta::api_version(tree) != stored.api_version() {
            return;
        }
        self.form().inspect(|form| (form.from_stored)(tree));
        set_type(tree, self);
    }

    /// Refuses an object for what is wrong in this form alone. Both trees are in the stored form.
    pub fn check_form(&self, new: &Tree, old: Option<&Tree>) -> Result<(), ApiError> {
        let mut faults = Faults::new();
        self.form().inspect(|form| (form.validate)(new, old, &mut faults));
        self.stored().verdict(new, &faults)
    }
}

fn set_type(tree: &mut Tree, kind: &Kind) {
    meta::set(tree, "apiVersion", kind.api_version());
    meta::set(tree, "kind", kind.kind());
}

/// Defaults, strategies and checks.
impl Kind {
    /// What is wrong with a name, in words; nothing if it is right.
    pub fn name_faults(&self, name: &str) -> Vec<String> {
        (self.rules().name_faults)(name)
    }

    /// Fills what upstream fills when it is left out.
    pub fn default(&self, tree: &mut Tree) {
        match self {
            Kind::BuiltIn(rules) => (rules.default)(tree),
            Kind::Custom(custom) => custom.structural().fill(tree),
        }
    }

    /// Puts a new object in order: drops its status, sets its first generation.
    pub fn prepare_create(&self, tree: &mut Tree) {
        (self.rules().prepare_create)(tree);
        // Kubernetes fills in defaults on every read, so a dropped status reappears with its default.
        if let Kind::Custom(custom) = self
            && custom.structural().root().field("status").is_some_and(|status| status.default_value().is_some())
        {
            custom.structural().fill(tree);
        }
    }

    /// Puts an update in order: keeps the old status, counts the generation.
    pub fn prepare_update(&self, new: &mut Tree, old: &Tree) {
        (self.rules().prepare_update)(new, old);
    }

    /// Puts a status update in order: keeps everything but the status.
    pub fn prepare_status(&self, new: &mut Tree, old: &Tree) {
        (self.rules().prepare_status)(new, old);
    }

    /// The rules of `/resize`, of `/approval` or, for all others, of `/ephemeralcontainers`.
    pub fn part(&self, subresource: Subresource) -> &'static PartRules {
        let rules = self.rules();
        match subresource {
            Subresource::Resize => &rules.resize,
            Subresource::Approval => &rules.approval,
            _ => &rules.ephemeral,
        }
    }

    /// What to tell whoever writes the object, though it is taken as it is. A new one has no old form.
    pub fn warnings(&self, new: &Tree, old: Option<&Tree>) -> Vec<String> {
        match self {
            Kind::BuiltIn(rules) => (rules.warnings)(new),
            Kind::Custom(custom) => custom.warnings(new, old),
        }
    }

    /// Refuses a new object that has any fault; it has its name, its defaults and went through `prepare_create`.
    pub fn check_create(&self, tree: &Tree) -> Result<(), ApiError> {
        self.verdict(tree, &self.create_faults(tree))
    }

    /// The faults of a new object.
    pub fn create_faults(&self, tree: &Tree) -> Faults {
        let rules = self.rules();
        let mut faults = Faults::new();
        validate::object_meta(self, tree, &mut faults);
        (rules.validate)(tree, &mut faults);
        (rules.validate_annotations)(tree, &mut faults);
        (rules.validate_create)(tree, &mut faults);
        self.custom().inspect(|custom| custom.faults(tree, None, &mut faults));
        faults
    }

    /// Refuses an update of one part that has any fault.
    pub fn check_part(&self, part: &PartRules, new: &Tree, old: &Tree) -> Result<(), ApiError> {
        let rules = self.rules();
        let mut faults = Faults::new();
        validate::object_meta_update(new, old, &mut faults);
        self.validate_changed(new, old, &mut faults);
        (rules.validate_annotations)(new, &mut faults);
        (part.validate)(new, old, &mut faults);
        self.verdict(new, &faults)
    }

    /// Refuses a new form of an object that has any fault or changes what may not change.
    pub fn check_update(&self, new: &Tree, old: &Tree) -> Result<(), ApiError> {
        self.verdict(new, &self.update_faults(new, old))
    }

    /// The faults of a new form of an object.
    pub fn update_faults(&self, new: &Tree, old: &Tree) -> Faults {
        let rules = self.rules();
        let mut faults = Faults::new();
        validate::object_meta_update(new, old, &mut faults);
        self.validate_changed(new, old, &mut faults);
        (rules.validate_annotations)(new, &mut faults);
        (rules.validate_update)(new, old, &mut faults);
        self.custom().inspect(|custom| custom.faults(new, Some(old), &mut faults));
        faults
    }

    /// Validates the new form of an object. Faults in [`RATCHETED`] fields are tolerated if the old form has them too.
    fn validate_changed(&self, new: &Tree, old: &Tree, faults: &mut Faults) {
        let is_ratcheted = |fault: &Fault| RATCHETED.iter().any(|field| fault.path.ends_with(field));
        (self.rules().validate)(new, faults);
        if faults.iter().any(is_ratcheted) {
            let mut known = Faults::new();
            (self.rules().validate)(old, &mut known);
            faults.retain(|fault| !is_ratcheted(fault) || !known.contains(fault));
        }
    }

    /// The faults of a new status.
    pub fn status_faults(&self, new: &Tree, old: &Tree) -> Faults {
        let mut faults = Faults::new();
        validate::object_meta_update(new, old, &mut faults);
        (self.rules().validate_annotations)(new, &mut faults);
        (self.rules().validate_status)(new, old, &mut faults);
        self.custom().inspect(|custom| custom.status_faults(new, old, &mut faults));
        faults
    }

    /// The refusal of an object with faults.
    pub fn verdict(&self, tree: &Tree, faults: &[Fault]) -> Result<(), ApiError> {
        if faults.is_empty() { Ok(()) } else { Err(ApiError::invalid(&self.qualified(), meta::name(tree), faults)) }
    }
}

/// Tables and field selectors.
impl Kind {
    /// The columns of `kubectl get`.
    pub fn columns(&self) -> Vec<Column<'_>> {
        match self {
            Kind::BuiltIn(_) => self.stored().rules().columns.to_vec(),
            Kind::Custom(custom) => custom.columns(),
        }
    }

    /// The cells of one object in its stored form, one a column.
    pub fn cells(&self, tree: &Tree, now: Time) -> Vec<Tree> {
        match self {
            Kind::BuiltIn(_) => (self.stored().rules().cells)(tree, now),
            Kind::Custom(custom) => custom.cells(tree, now),
        }
    }

    /// The labels of the fields that a selector may ask for, beside `metadata.name` and `metadata.namespace`.
    pub fn field_labels(&self) -> Labels {
        match self {
            Kind::BuiltIn(rules) => Labels::BuiltIn(rules.field_labels),
            Kind::Custom(custom) => Labels::Custom(custom.field_labels().clone()),
        }
    }

    /// The label by which a stored object is asked for what a selector of this kind calls `label`, if the kind has it.
    pub fn stored_field(&self, label: &str) -> Option<String> {
        if label == "metadata.name" || (self.namespaced() && label == "metadata.namespace") {
            return Some(label.to_owned());
        }
        match self.form() {
            Some(form) => {
                form.field_labels.iter().find(|(own, _)| *own == label).map(|(_, stored)| (*stored).to_owned())
            }
            None => {
                let is_own =
                    self.custom().map_or_else(|| self.field_labels().has(label), |custom| custom.has_field(label));
                is_own.then(|| label.to_owned())
            }
        }
    }

    /// The values of all selectable fields.
    pub fn field_values(&self, tree: &Tree) -> Vec<(&str, String)> {
        let mut values = vec![("metadata.name", meta::name(tree).to_owned())];
        if self.namespaced() {
            values.push(("metadata.namespace", meta::namespace(tree).to_owned()));
        }
        match self {
            Kind::BuiltIn(rules) => values.extend((rules.fields)(tree)),
            Kind::Custom(custom) => values.extend(custom.field_labels().iter().map(|label| {
                let value = match meta::at(tree, label) {
                    Some(Tree::String(text)) => text.clone(),
                    Some(other) => other.to_string(),
                    None => String::new(),
                };
                (label.as_str(), value)
            })),
        }
        values
    }
}

/// Equal kinds are the same version of the same kind.
impl PartialEq for Kind {
    fn eq(&self, other: &Kind) -> bool {
        (self.kind(), self.group(), self.version()) == (other.kind(), other.group(), other.version())
    }
}

impl fmt::Debug for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.api_version(), self.kind())
    }
}

fn with_group(name: &str, group: &str) -> String {
    if group.is_empty() { name.to_owned() } else { format!("{name}.{group}") }
}
