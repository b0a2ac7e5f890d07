//! The file format of a program that consists of several components, which the compiler composes into one.
//!
//! A bundle is a valid component. It has one custom section, [`SECTION`], with the list of [`Part`]s as JSON, and then
//! one nested module or component for each part. A part is linked only to earlier parts, and the last one is the program.

use serde::{Deserialize, Serialize};

/// The name of the custom section that describes the parts.
pub const SECTION: &str = "dhow-bundle";

const COMPONENT_HEADER: &[u8] = b"\0asm\x0d\0\x01\0";
const MODULE_HEADER: &[u8] = b"\0asm\x01\0\0\0";

/// One component of a bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Part {
    /// Its name in error messages, such as "container `api`".
    pub label: String,
    /// Its imports that other parts provide.
    pub links: Vec<Link>,
    /// Its access to the host.
    pub inherits: Inherits,
}

/// Imports that one part provides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Link {
    /// A plain name, an interface or a whole package. Without a version it matches every version.
    pub imports: String,
    /// The index of the providing part.
    pub part: usize,
    /// The name of the provider's export, if it differs from the import's.
    pub export: Option<String>,
}

/// The access to the host that a dependency inherits from its component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Inherits {
    /// Everything.
    All,
    /// The access that these keys of a Spin manifest grant, such as `variables` or `allowed_outbound_hosts`.
    Only(Vec<String>),
}

/// An entry in the `dependencies` table of a Spin component.
#[derive(Clone, Debug)]
pub struct Dependency<'a> {
    /// The key of the entry; see [`Link::imports`].
    pub name: &'a str,
    /// The entry's `export`.
    pub export: Option<&'a str>,
    /// Its access to the host.
    pub inherits: Inherits,
    /// Its module or component.
    pub wasm: &'a [u8],
}

/// An entry in `dependencies.middleware` of a Spin trigger.
#[derive(Clone, Debug)]
pub struct Middleware<'a> {
    /// Its access to the host.
    pub inherits: Inherits,
    /// Its module or component.
    pub wasm: &'a [u8],
}

/// Bundles a Spin component with its dependencies, and with middleware of which the first receives the requests.
pub fn with_dependencies(component: &[u8], dependencies: &[Dependency<'_>], middleware: &[Middleware<'_>]) -> Vec<u8> {
    let mut parts = Vec::new();
    let mut links = Vec::new();
    for Dependency { name, export, inherits, wasm } in dependencies {
        links.push(Link { imports: (*name).to_owned(), part: parts.len(), export: export.map(str::to_owned) });
        let label = format!("dependency `{name}`");
        parts.push((Part { label, links: Vec::new(), inherits: inherits.clone() }, *wasm));
    }
    parts.push((Part { label: "the component".to_owned(), links, inherits: Inherits::All }, component));
    for (index, Middleware { inherits, wasm }) in middleware.iter().enumerate().rev() {
        let next = Link { imports: "wasi:http/handler".to_owned(), part: parts.len() - 1, export: None };
        let label = format!("middleware {}", index + 1);
        parts.push((Part { label, links: vec![next], inherits: inherits.clone() }, *wasm));
    }
    encode(&parts)
}

/// Writes a bundle of these parts.
pub fn encode(parts: &[(Part, &[u8])]) -> Vec<u8> {
    let mut description = Vec::new();
    write_with_length(&mut description, SECTION.as_bytes());
    let list: Vec<&Part> = parts.iter().map(|(part, _)| part).collect();
    description.extend(serde_json::to_vec(&list).expect("plain data serializes to JSON"));
    let mut bundle = COMPONENT_HEADER.to_vec();
    let nested = parts.iter().map(|(_, wasm)| (if wasm.starts_with(MODULE_HEADER) { 1 } else { 4 }, *wasm));
    for (section_id, content) in [(0, &description[..])].into_iter().chain(nested) {
        bundle.push(section_id);
        write_with_length(&mut bundle, content);
    }
    bundle
}

/// Writes the length in LEB128, and then the bytes.
fn write_with_length(to: &mut Vec<u8>, bytes: &[u8]) {
    dhow_types::put_varint(to, bytes.len() as u64);
    to.extend(bytes);
}
