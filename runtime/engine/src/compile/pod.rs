//! Links the component of a container to those of the other containers in its Pod.
//!
//! An import that the host lacks is satisfied by the one other container that exports it. The container runs a bundle of
//! its own component and its direct and indirect providers, so each of its instances has its own instance of them.

use dhow_runtime_contract::bundle::{self, Inherits, Link, Part};

use crate::compile::bundle::{export_for, unlinkable};
use crate::compile::program::{self, ImportsExports, LoadError};

/// A command that sleeps until it is stopped:
/// ```wat
/// (module
///   (import "wasi_snapshot_preview1" "poll_oneoff" (func (param i32 i32 i32 i32) (result i32)))
///   (memory (export "memory") 1)
///   (func (export "_start") (loop (drop (call 0 (i32.const 0) (i32.const 48) (i32.const 1) (i32.const 48))) (br 0)))
///   (data (i32.const 16) "\01\00\00\00\00\00\00\00\00\00\00\00\00\00\01"))
/// ```
/// The data is a subscription to the monotonic clock, with a timeout of 2^48 ns, or three days.
const IDLE: &[u8] = b"\0asm\x01\0\0\0\
    \x01\x0c\x02\x60\x04\x7f\x7f\x7f\x7f\x01\x7f\x60\0\0\
    \x02\x26\x01\x16wasi_snapshot_preview1\x0bpoll_oneoff\0\0\
    \x03\x02\x01\x01\
    \x05\x03\x01\0\x01\
    \x07\x13\x02\x06memory\x02\0\x06_start\0\x01\
    \x0a\x14\x01\x12\0\x03\x40\x41\0\x41\x30\x41\x01\x41\x30\x10\0\x1a\x0c\0\x0b\x0b\
    \x0b\x15\x01\0\x41\x10\x0b\x0f\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\x01";

/// The program of one container of a Pod.
#[derive(Clone, Copy, Debug)]
pub struct PodComponent<'a> {
    /// The container's name.
    pub container: &'a str,
    /// Its module or component.
    pub wasm: &'a [u8],
}

/// The program that a container runs instead of its image's program.
#[derive(Debug, PartialEq, Eq)]
pub enum PodProgram {
    /// Its component together with those that provide its imports.
    Bundle(Vec<u8>),
    /// A command that only waits. The container's component has no entry point, and runs inside its importers.
    Library(&'static [u8]),
}

/// Links the component of one container. `None` if it has no links to the others.
pub fn link_in_pod(own: PodComponent<'_>, others: &[PodComponent<'_>]) -> Result<Option<PodProgram>, LoadError> {
    let mut components = vec![(own, ImportsExports::read_one(own.wasm)?)];
    // A container with a damaged program reports that itself.
    components.extend(others.iter().filter_map(|other| Some((*other, ImportsExports::read_one(other.wasm).ok()?))));
    let own = &components[0].1;
    if program::entry_of(own).is_none() {
        let imports_own =
            |other| program::missing_imports(other).any(|import| export_for(import, other, own).is_some());
        let is_imported = components[1..].iter().any(|(_, other)| imports_own(other));
        return Ok(is_imported.then_some(PodProgram::Library(IDLE)));
    }
    let mut linking = Linking { components: &components, parts: Vec::new(), added: Vec::new(), path: Vec::new() };
    linking.add(0).map_err(unlinkable)?;
    Ok((linking.parts.len() > 1).then(|| PodProgram::Bundle(bundle::encode(&linking.parts))))
}

struct Linking<'a> {
    components: &'a [(PodComponent<'a>, ImportsExports)],
    parts: Vec<(Part, &'a [u8])>,
    /// The component of each part.
    added: Vec<usize>,
    /// The components whose providers are being added, each importing from the next.
    path: Vec<usize>,
}

impl Linking<'_> {
    /// Adds a component after its providers, and returns the index of its part.
    fn add(&mut self, component: usize) -> Result<usize, String> {
        if let Some(part) = self.added.iter().position(|added| *added == component) {
            return Ok(part);
        }
        let components = self.components;
        let name = |index: &usize| format!("`{}`", components[*index].0.container);
        if let Some(start) = self.path.iter().position(|importer| *importer == component) {
            let cycle: Vec<String> = self.path[start..].iter().chain([&component]).map(name).collect();
            return Err(format!("the containers import from each other in a cycle: {}", cycle.join(" -> ")));
        }
        self.path.push(component);
        let (PodComponent { wasm, .. }, outside) = &components[component];
        let mut links = Vec::new();
        for import in program::missing_imports(outside) {
            let exports =
                |index: &usize| *index != component && export_for(import, outside, &components[*index].1).is_some();
            let mut providers: Vec<usize> = (0..components.len()).filter(exports).collect();
            let has_label = |index: &usize| {
                let (provider, its_outside) = &components[*index];
                provider.container == import || its_outside.exports.contains(import)
            };
            if outside.labels.contains_key(import) && providers.iter().any(has_label) {
                providers.retain(has_label);
            }
            match providers[..] {
                [] => {}
                [provider] => links.push(Link { part: self.add(provider)?, imports: import.clone(), export: None }),
                [first, second, ..] => {
                    let [importer, first, second] = [component, first, second].map(|index| name(&index));
                    return Err(format!(
                        "container {importer} imports `{import}`, which both {first} and {second} export; remove one"
                    ));
                }
            }
        }
        self.path.pop();
        self.added.push(component);
        self.parts
            .push((Part { label: format!("container {}", name(&component)), links, inherits: Inherits::All }, wasm));
        Ok(self.parts.len() - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compile::bundle::read;

    /// Links the first of these containers, each given as its name, imports and exports.
    fn link(containers: &[(&str, &[&str], &[&str])]) -> String {
        let wasm = |(_, imports, exports): &(&str, &[&str], &[&str])| {
            let import = |name: &&str| match name.split_once(": ") {
                Some((label, interface)) => format!(r#"(import "{label}" (implements "{interface}") (instance))"#),
                None => format!(r#"(import "{name}" (instance))"#),
            };
            let imports: String = imports.iter().map(import).collect();
            let exports: String = exports.iter().map(|name| format!("(export \"{name}\" (instance $i))")).collect();
            wat::parse_str(format!("(component {imports} (instance $i) {exports})")).unwrap()
        };
        let files: Vec<Vec<u8>> = containers.iter().map(wasm).collect();
        let all = containers.iter().zip(&files).map(|((container, ..), wasm)| PodComponent { container, wasm });
        let all: Vec<_> = all.collect();
        match link_in_pod(all[0], &all[1..]) {
            Ok(None) => "alone".to_owned(),
            Ok(Some(PodProgram::Library(_))) => "library".to_owned(),
            Ok(Some(PodProgram::Bundle(bundle))) => {
                let labels = read(&bundle).unwrap().unwrap().into_iter().map(|member| member.part.label);
                labels.collect::<Vec<_>>().join(", ").replace("container ", "")
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn an_import_is_linked_to_its_only_exporter() {
        const RUN: &str = "wasi:cli/run@0.2.0";
        let a = "x:y/a@1.0.0";
        let b = "x:y/b@1.0.0";
        let main = ("main", &[a, b][..], &[RUN][..]);
        for (containers, expected) in [
            (&[main, ("a", &[b], &[a]), ("b", &[], &["x:y/b@1.2.0"]), ("c", &[], &[RUN])][..], "`b`, `a`, `main`"),
            (&[main, ("a", &[], &["x:y/a@2.0.0"])], "alone"),
            (&[("main", &["wasi:cli/exit@0.2.0"], &[RUN]), ("a", &[], &["wasi:cli/exit@0.2.0"])], "alone"),
            (&[("a", &[b], &[a]), main], "library"),
            (&[("main", &["one: x:y/a@1.0.0"], &[RUN]), ("a", &[], &[a])], "`a`, `main`"),
            (&[("main", &["one: x:y/a@1.0.0"], &[RUN]), ("a", &[], &[a]), ("one", &[], &[a])], "`one`, `main`"),
            (&[("unused", &[], &["x:y/c@1.0.0"]), main], "alone"),
            (&[main, ("a", &[], &[a]), ("b", &[], &[a])], "which both `a` and `b` export; remove one"),
            (&[main, ("a", &[b], &[a]), ("b", &[a], &[b])], "in a cycle: `a` -> `b` -> `a`"),
        ] {
            let found = link(containers);
            assert!(found.ends_with(expected), "{containers:?}: {found}");
        }
    }

    #[test]
    fn the_idle_command_matches_its_text() {
        let text = r#"(module
            (import "wasi_snapshot_preview1" "poll_oneoff" (func (param i32 i32 i32 i32) (result i32)))
            (memory (export "memory") 1)
            (func (export "_start")
                (loop (drop (call 0 (i32.const 0) (i32.const 48) (i32.const 1) (i32.const 48))) (br 0)))
            (data (i32.const 16) "\01\00\00\00\00\00\00\00\00\00\00\00\00\00\01"))"#;
        assert_eq!(wat::parse_str(text).unwrap(), IDLE);
    }
}
