//! Generates any number of different HTTP handlers, without a toolchain.
//!
//! Each is `benches/guests/app.rs` with one function replaced by arithmetic that is generated from the program's
//! number. Every request runs that function. The programs differ in code, size and digest, so a runtime compiles and
//! maps each of them separately.

use crate::cluster::run_client;
use anyhow::Context as _;
use dhow_types::Rng;
use std::ops::Range;
use std::path::Path;

const TEMPLATE: &[u8] = include_bytes!("../guests/app.wasm");
/// The constant in the template's placeholder function.
const MARKER: u64 = 0x5eed_c0de_5eed_c0de;
/// The number of steps in a generated function. One takes about 15 bytes.
const STEPS: Range<u64> = 100..300;

/// The magic number and version of a module or component.
const PREAMBLE_BYTES: usize = 8;
const CORE_MODULE_SECTION: u8 = 1;
const CODE_SECTION: u8 = 10;
const END: u8 = 0x0b;
const LOCAL_GET: u8 = 0x20;
const I64_CONST: u8 = 0x42;
const I64_ROTL: u8 = 0x89;
/// `i64.add`, `i64.mul` and `i64.xor`. With an odd operand, none of them loses information.
const OPERATIONS: [u8; 3] = [0x7c, 0x7e, 0x85];

/// Returns a `wasi:http` handler. The same number always gives the same bytes.
fn generate(number: usize) -> anyhow::Result<Vec<u8>> {
    let mut rng = Rng::new(number as u64);
    // The body has no locals besides its parameter.
    let mut body = vec![0, LOCAL_GET, 0];
    // Each step is an operation with a constant, followed by a rotation.
    for _ in 0..STEPS.start + rng.below(STEPS.end - STEPS.start) {
        let operation = OPERATIONS[rng.below(OPERATIONS.len() as u64) as usize];
        body.extend(constant(rng.next_u64() | 1).into_iter().chain([operation]));
        body.extend(constant(1 + rng.below(63)).into_iter().chain([I64_ROTL]));
    }
    body.push(END);
    let wasm = rewrite_section(TEMPLATE, CORE_MODULE_SECTION, |module| {
        rewrite_section(module, CODE_SECTION, |code| replace_body(code, &body))
    });
    wasm.context("`benches/guests/app.wasm` has no placeholder function")
}

pub(crate) fn image(number: usize) -> String {
    format!("app-{number}:1.0")
}

/// Pushes the programs `0..count` to a cluster's registry, each as its [`image`].
pub(crate) fn push(kubeconfig: &Path, count: usize) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("app.wasm");
    for number in 0..count {
        std::fs::write(&file, generate(number)?)?;
        run_client(kubeconfig, &["push", &file.to_string_lossy(), &image(number)])?;
    }
    Ok(())
}

/// Rewrites the first section with this ID that contains the marker.
fn rewrite_section(wasm: &[u8], id: u8, rewrite: impl FnOnce(&[u8]) -> Option<Vec<u8>>) -> Option<Vec<u8>> {
    let mut at = PREAMBLE_BYTES;
    loop {
        let content = sized(wasm, at + 1)?;
        if wasm[at] == id && has_marker(&wasm[content.clone()]) {
            return Some(replace(wasm, at + 1..content.end, &rewrite(&wasm[content])?));
        }
        at = content.end;
    }
}

/// Replaces the function that contains the marker, in the content of a code section.
fn replace_body(code: &[u8], body: &[u8]) -> Option<Vec<u8>> {
    let (_functions, mut at) = unsigned(code, 0)?;
    loop {
        let old = sized(code, at)?;
        if has_marker(&code[old.clone()]) {
            return Some(replace(code, at..old.end, body));
        }
        at = old.end;
    }
}

fn has_marker(bytes: &[u8]) -> bool {
    let marker = constant(MARKER);
    bytes.windows(marker.len()).any(|window| window == marker)
}

/// Replaces a range with `content` and its length prefix.
fn replace(bytes: &[u8], range: Range<usize>, content: &[u8]) -> Vec<u8> {
    // Padding a length to five bytes is valid LEB128.
    let size = [0, 7, 14, 21, 28].map(|shift| ((content.len() >> shift) as u8 & 0x7f) | (u8::from(shift < 28) << 7));
    [&bytes[..range.start], &size, content, &bytes[range.end..]].concat()
}

/// Returns the range of the content whose length prefix starts at `at`.
fn sized(bytes: &[u8], at: usize) -> Option<Range<usize>> {
    let (size, start) = unsigned(bytes, at)?;
    (start + size <= bytes.len()).then_some(start..start + size)
}

/// Decodes an unsigned LEB128 number, and returns it with the position after it.
fn unsigned(bytes: &[u8], at: usize) -> Option<(usize, usize)> {
    let end = at + bytes.get(at..)?.iter().position(|byte| byte & 0x80 == 0)? + 1;
    Some((bytes[at..end].iter().rev().fold(0, |value, byte| (value << 7) | usize::from(byte & 0x7f)), end))
}

/// Encodes `i64.const`.
fn constant(bits: u64) -> Vec<u8> {
    let (mut bytes, mut value) = (vec![I64_CONST], bits.cast_signed());
    while !(-64..64).contains(&value) {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8 & 0x7f);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn each_number_gives_its_own_code() {
        let programs: Vec<Vec<u8>> = (0..20).chain([0]).map(|number| generate(number).unwrap()).collect();
        assert_eq!(programs.iter().collect::<BTreeSet<_>>().len(), 20);
        assert!(!has_marker(&programs[0]), "the placeholder is gone");
    }
}
