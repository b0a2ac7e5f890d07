//! Reads bundles (see [`dhow_runtime_contract::bundle`]), and resolves the links between their parts by name.

use std::collections::{BTreeMap, BTreeSet};

use dhow_host::is_compatible;
use dhow_host::released_name;
use dhow_runtime_contract::bundle::{Link, Part, SECTION};
use wasmparser::{Chunk, Encoding, Parser, Payload};

use crate::compile::program::{ImportsExports, LoadError};

/// The most parts of a bundle: each has a linear memory, and an instance may have 32. More are refused.
pub const PARTS_MAX: usize = 32;
/// The list of parts and their links. This and the next limits bound the time that the node spends on a bundle.
const DESCRIPTION_BYTES_MAX: usize = 64 << 10;
/// Imports of one part that its links may match, counted once for each link.
const MATCHES_MAX: usize = 1024;
/// Versions of one interface in a provider that are compared with an import, and the bytes of each.
const VERSIONS_MAX: usize = 8;
const VERSION_BYTES_MAX: usize = 64;

/// A part with its links resolved.
pub(crate) struct Member<'a> {
    pub(crate) part: Part,
    #[cfg_attr(not(feature = "compiler"), expect(dead_code, reason = "only the compiler composes"))]
    pub(crate) wasm: &'a [u8],
    pub(crate) outside: ImportsExports,
    /// For each import that another member provides, the index of that member and the name of its export.
    pub(crate) providers: BTreeMap<String, (usize, String)>,
}

/// The members of a bundle, of which the last is the program. `None` if the file is not a bundle.
pub(crate) fn read(wasm: &[u8]) -> Result<Option<Vec<Member<'_>>>, LoadError> {
    let mut sections = sections(wasm);
    let Some(Section::Description(description)) = sections.next() else { return Ok(None) };
    let damaged = |why: String| LoadError::NotWasm { detail: format!("the bundle of components is damaged: {why}") };
    if description.len() > DESCRIPTION_BYTES_MAX {
        return Err(unlinkable(format!("the list of their links has more than {DESCRIPTION_BYTES_MAX} bytes")));
    }
    let parts: Vec<Part> = serde_json::from_slice(description).map_err(|error| damaged(error.to_string()))?;
    if !(1..=PARTS_MAX).contains(&parts.len()) {
        return Err(unlinkable(format!("there are {} of them; the limit is {PARTS_MAX}", parts.len())));
    }
    let mut members = Vec::new();
    for part in parts {
        let label = &part.label;
        let Some(Section::Nested(wasm)) = sections.next() else { return Err(damaged(format!("{label} is missing"))) };
        let outside = ImportsExports::read_one(wasm).map_err(|error| unlinkable(format!("{label}: {error}")))?;
        let providers = resolve(&part, &outside, &members).map_err(unlinkable)?;
        members.push(Member { part, wasm, outside, providers });
    }
    Ok(Some(members))
}

/// The imports and exports that the members have after composition.
pub(crate) fn outside(members: &[Member<'_>]) -> ImportsExports {
    let mut imports = BTreeSet::new();
    let mut with_definitions = BTreeSet::new();
    for Member { outside, providers, .. } in members {
        for import in outside.imports.iter().filter(|import| !providers.contains_key(*import)) {
            let interface = outside.interface_of(import).to_owned();
            with_definitions.extend((!outside.only_types.contains(import)).then(|| interface.clone()));
            imports.insert(interface);
        }
    }
    let exports = members.last().map(|program| program.outside.exports.clone()).unwrap_or_default();
    let only_types = &imports - &with_definitions;
    ImportsExports { encoding: Encoding::Component, only_types, imports, exports, labels: BTreeMap::new() }
}

pub(crate) fn unlinkable(why: impl std::fmt::Display) -> LoadError {
    LoadError::Compile { detail: format!("its components cannot be linked: {why}") }
}

/// The export that satisfies an import. For a label that the provider does not export, it is the label's interface.
pub(crate) fn export_for<'a>(
    import: &str,
    importer: &ImportsExports,
    provider: &'a ImportsExports,
) -> Option<&'a String> {
    export_named(import, provider).or_else(|| export_named(importer.labels.get(import)?, provider))
}

/// The export with this name, or else one of a compatible version.
fn export_named<'a>(import: &str, provider: &'a ImportsExports) -> Option<&'a String> {
    provider.exports.get(import).or_else(|| {
        let (interface, _) = import.split_once('@')?;
        // `A` follows `@` in ASCII.
        let versions = provider.exports.range(format!("{interface}@")..format!("{interface}A"));
        versions.rev().take(VERSIONS_MAX).find(|export| {
            export.len() <= interface.len() + VERSION_BYTES_MAX
                && is_compatible(released_name(export), released_name(import))
        })
    })
}

fn resolve(
    part: &Part,
    outside: &ImportsExports,
    earlier: &[Member<'_>],
) -> Result<BTreeMap<String, (usize, String)>, String> {
    let mut providers = BTreeMap::new();
    let mut count = 0;
    for Link { imports, part: index, export } in &part.links {
        let provider = earlier.get(*index).ok_or_else(|| format!("`{imports}` is linked to a part that is missing"))?;
        let label = &provider.part.label;
        let mut matched = outside.imports.iter().filter(|import| matches(imports, import)).peekable();
        if matched.peek().is_none() {
            return Err(format!("{} does not import `{imports}`, for which {label} is listed", part.label));
        }
        for import in matched {
            count += 1;
            if count > MATCHES_MAX {
                return Err(format!("the links of {} match more than {MATCHES_MAX} imports", part.label));
            }
            let wanted = export.as_ref().unwrap_or(import);
            let export = match export_for(wanted, outside, &provider.outside) {
                Some(export) => export,
                None if outside.only_types.contains(import) => continue,
                None => return Err(format!("{label} does not export `{wanted}`")),
            };
            if let Some((other, _)) = providers.insert(import.clone(), (*index, export.clone())) {
                return Err(format!("both {} and {label} provide `{import}`", earlier[other].part.label));
            }
        }
    }
    Ok(providers)
}

/// Whether a plain name, an interface or a package, with or without a version, covers an import.
fn matches(pattern: &str, import: &str) -> bool {
    fn split(name: &str) -> (&str, Option<&str>) {
        name.split_once('@').map_or((name, None), |(name, version)| (name, Some(version)))
    }
    let (pattern, wanted) = split(pattern);
    let (name, version) = split(import);
    let is_in_package = name.split_once('/').is_some_and(|(package, _)| package == pattern);
    (name == pattern || is_in_package) && (wanted.is_none() || wanted == version)
}

enum Section<'a> {
    Description(&'a [u8]),
    Nested(&'a [u8]),
}

/// The outermost sections of a component, up to the first one that a bundle does not have.
fn sections(mut rest: &[u8]) -> impl Iterator<Item = Section<'_>> {
    let mut parser = Parser::new(0);
    std::iter::from_fn(move || {
        loop {
            let Ok(Chunk::Parsed { consumed, payload }) = parser.parse(rest, true) else { return None };
            rest = rest.get(consumed..)?;
            return match payload {
                Payload::Version { encoding: Encoding::Component, .. } => continue,
                Payload::CustomSection(section) if section.name() == SECTION => {
                    Some(Section::Description(section.data()))
                }
                Payload::ModuleSection { unchecked_range, .. } | Payload::ComponentSection { unchecked_range, .. } => {
                    let nested;
                    (nested, rest) = rest.split_at_checked(unchecked_range.len())?;
                    Some(Section::Nested(nested))
                }
                _ => None,
            };
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_covers_a_name_an_interface_or_a_package() {
        for (pattern, import, expected) in [
            ("a:b/c@1.0.0", "a:b/c@1.0.0", true),
            ("a:b/c", "a:b/c@1.0.0", true),
            ("a:b", "a:b/c", true),
            ("a:b@1.0.0", "a:b/c@1.0.0", true),
            ("plain", "plain", true),
            ("a:b/c@1.0.0", "a:b/c@1.0.1", false),
            ("a:b@1.0.0", "a:b/c", false),
            ("a:b/c", "a:b/c-d", false),
            ("a:b", "a:bc/d", false),
        ] {
            assert_eq!(matches(pattern, import), expected, "{pattern} {import}");
        }
    }
}
