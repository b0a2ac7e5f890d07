//! Final validation of an object: the checks of its kind and its CEL rules. A CustomResourceDefinition declares the
//! rules for its objects; the rules themselves are validated with the definition.

use dhow_api::field::{Fault, FaultKind, Faults, Path};
use dhow_api::kinds::{DEFINITIONS, Kind};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_cel::rules::{self, Rules};

/// Refuses a new object with any fault, or gives the warnings about it.
pub(super) fn check_create(kind: &Kind, new: &Tree) -> Result<Vec<String>, ApiError> {
    judge(kind, new, None, kind.create_faults(new))
}

/// Refuses a new form of an object with any fault, or gives the warnings about it.
pub(super) fn check_update(kind: &Kind, new: &Tree, old: &Tree) -> Result<Vec<String>, ApiError> {
    judge(kind, new, Some(old), kind.update_faults(new, old))
}

/// Refuses a new status with any fault, or gives the warnings about it.
pub(super) fn check_status(kind: &Kind, new: &Tree, old: &Tree) -> Result<Vec<String>, ApiError> {
    judge(kind, new, Some(old), kind.status_faults(new, old))
}

fn judge(kind: &Kind, new: &Tree, old: Option<&Tree>, mut faults: Faults) -> Result<Vec<String>, ApiError> {
    let mut warnings = Vec::new();
    if let Some(rules) = rules_of(kind) {
        if faults.iter().any(blocks_rules) {
            faults.push(Fault::invalid("<nil>", Tree::Null, NOT_CHECKED));
        } else {
            let verdict = rules.validate(new, old);
            faults.extend(verdict.faults);
            warnings = verdict.warnings;
        }
    }
    if faults.is_empty() && kind.resource() == DEFINITIONS {
        faults = definition_faults(new, old);
    }
    kind.verdict(new, &faults)?;
    Ok(warnings)
}

const NOT_CHECKED: &str = "some validation rules were not checked because the object was invalid; correct the existing \
                           errors to complete validation";

/// Rules rely on what the schema says, so they are asked only about objects of that form.
fn blocks_rules(fault: &Fault) -> bool {
    use FaultKind::{NotSupported, Required, TooLong, TooMany, TypeInvalid};
    matches!(fault.kind, NotSupported | Required | TooLong | TooMany | TypeInvalid)
}

/// The rules of a custom kind, which are read once.
fn rules_of(kind: &Kind) -> Option<&Rules> {
    let custom = kind.custom()?;
    let schema = custom.structural();
    if !schema.root().has_rules() {
        return None;
    }
    schema.derived(|| Rules::compile(&custom.source()))?.as_ref()
}

/// The faults of the rules that a definition brings. What was taken once is not judged again.
fn definition_faults(new: &Tree, old: Option<&Tree>) -> Faults {
    let schema_of = |version: &Tree| meta::at(version, "schema.openAPIV3Schema").cloned();
    let before = old.map(|old| meta::list(old, "spec.versions")).unwrap_or_default();
    let is_known = |schema: &Tree| before.iter().any(|version| schema_of(version).as_ref() == Some(schema));
    let mut faults = Faults::new();
    for (index, version) in meta::list(new, "spec.versions").iter().enumerate() {
        let Some(schema) = schema_of(version).filter(|schema| !is_known(schema)) else { continue };
        let versions = Path::root("spec.versions");
        let part = "schema.openAPIV3Schema";
        faults.extend(rules::check(&versions.index(index).field(part), &schema));
    }
    faults
}
