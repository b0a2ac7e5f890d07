//! Validates a program against the WebAssembly features that nodes support: those that Wasmtime enables by default,
//! and those of WASI 0.3.1.

use dhow_host::Wasi;
use wasmparser::{BinaryReaderError, Parser, Payload, Validator, WasmFeatures};

use crate::compile::bounds;
use crate::compile::linkers::settings;
use crate::compile::program::{self, LoadError};
use crate::compile::target::{Code, Target};

/// Checks that a file is whole and valid, and uses only features that a node supports. It does not judge imports and
/// exports; [`describe`](crate::describe) reports those.
pub fn check(wasm: &[u8]) -> Result<(), LoadError> {
    if let Some(detail) = program::non_wasm_reason(wasm) {
        return Err(LoadError::NotWasm { detail });
    }
    bounds::check(wasm)?;
    let Err(unsupported) = Validator::new_with_features(node_features(wasm)?).validate_all(wasm) else {
        return refuse_shared_memory(wasm);
    };
    let located =
        |error: &BinaryReaderError| format!("{} at byte {} of {}", error.message(), error.offset(), wasm.len());
    Err(match Validator::new_with_features(WasmFeatures::all()).validate_all(wasm) {
        Err(invalid) => LoadError::NotWasm { detail: located(&invalid) },
        Ok(_) => {
            let remedy = match unsupported.message().contains("legacy") {
                true => "convert it with `wasm-opt --translate-to-exnref`",
                false => "build it without that feature",
            };
            let detail = format!("it uses an unsupported WebAssembly feature: {}; {remedy}", located(&unsupported));
            LoadError::Compile { detail }
        }
    })
}

/// The features of the engine that a node would run the program on.
fn node_features(wasm: &[u8]) -> Result<WasmFeatures, LoadError> {
    // The engines for 0.3 have all features of those for 0.2.
    let wasi = program::inspect(wasm, &[]).map_or(Wasi::P3, |shape| shape.family.wasi);
    let engine = settings(wasi, &Target::here(Code::Native)).and_then(|settings| wasmtime::Engine::new(&settings));
    Ok(engine.map_err(|error| LoadError::Failed { why: format!("{error:#}") })?.get_wasm_features())
}

/// Wasmtime compiles a shared memory but by default refuses to create it, and so does a node: its growth bypasses the
/// memory limit, and `memory.atomic.wait` on it blocks a thread that other guests need.
pub(crate) fn refuse_shared_memory(wasm: &[u8]) -> Result<(), LoadError> {
    let is_shared = Parser::new(0).parse_all(wasm).map_while(Result::ok).any(|payload| match payload {
        Payload::MemorySection(memories) => memories.into_iter().map_while(Result::ok).any(|memory| memory.shared),
        _ => false,
    });
    if is_shared {
        let detail =
            "it declares a shared memory, and threads are not supported; build it for a target without threads";
        return Err(LoadError::Compile { detail: detail.to_owned() });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_cut_off_or_wrong_further_in_is_told_from_a_program() {
        let whole = wat::parse_str("(component (core module (func (result i32) i32.const 1)))").unwrap();
        check(&whole).unwrap();
        let detail = |wasm: &[u8]| match check(wasm) {
            Err(LoadError::NotWasm { detail }) => detail,
            other => panic!("{other:?}"),
        };
        let cut = detail(&whole[..whole.len() - 3]);
        assert!(cut.contains(&format!(" of {}", whole.len() - 3)) && cut.contains("at byte"), "{cut}");
        let wrong = wat::parse_str("(component (core module (func (result i32) i64.const 1)))").unwrap();
        assert!(detail(&wrong).starts_with("type mismatch: expected i32, found i64 at byte "));
        assert!(!detail(b"text").is_empty());
        for cut in 0..whole.len() {
            // Where a section ends, the file is a smaller program; nowhere does it panic.
            let _checked = check(&whole[..cut]);
        }
    }
}
