//! Validates a program against the WebAssembly features that nodes support: those that the newest Wasmtime enables by
//! default, and those of WASI 0.3.1.

use dhow_host::Wasi;
use wasmparser::{BinaryReaderError, Parser, Payload, Validator, WasmFeatures};

use crate::compile::linkers::settings;
use crate::compile::program::{self, LoadError};
use crate::compile::target::{Code, Target};
use crate::compile::{bounds, bundle};

const UPGRADE: &str = "upgrade the agent";
const BUILD_WITHOUT: &str = "build it without that proposal";

/// The names of features that a target may lack, each with a remedy. Others get the name of their flag.
const NAMES: &[(WasmFeatures, &str, &str)] = &[
    (
        WasmFeatures::CM_THREADING,
        "cooperative threads",
        "link it with a C library without threads, or build it for `wasm32-wasip2`",
    ),
    (WasmFeatures::SHARED_EVERYTHING_THREADS, "shared-everything threads", "build it for a target without threads"),
    (
        WasmFeatures::THREADS,
        "atomic instructions",
        "build it without them, or run it as native code on an agent of version 0.3 or later",
    ),
    (
        WasmFeatures::LEGACY_EXCEPTIONS,
        "legacy exceptions",
        "compile it with `-mllvm -wasm-use-legacy-eh=false`, or convert a module with \
         `wasm-opt --all-features --translate-to-exnref`",
    ),
    (WasmFeatures::GC, "garbage collection", UPGRADE),
    (WasmFeatures::GC_TYPES, "garbage-collected references", UPGRADE),
    (WasmFeatures::EXCEPTIONS, "exceptions", UPGRADE),
    (WasmFeatures::WIDE_ARITHMETIC, "wide arithmetic", UPGRADE),
    (WasmFeatures::CM_ASYNC_STACKFUL, "stackful async functions", "generate its bindings with callbacks"),
    (WasmFeatures::CM_MORE_ASYNC_BUILTINS, "async built-ins beyond WASI 0.3", BUILD_WITHOUT),
    (WasmFeatures::CM_ERROR_CONTEXT, "the type `error-context`", "remove that type from its WIT"),
    (WasmFeatures::CM_FIXED_LENGTH_LISTS, "fixed-length lists", "use lists or tuples in its WIT"),
    (WasmFeatures::CM_GC, "garbage collection in component interfaces", BUILD_WITHOUT),
    (WasmFeatures::CM64, "64-bit memories in component interfaces", "build it for `wasm32`"),
];

/// Checks that a file is whole and valid, and uses only features that a node supports. It does not judge imports and
/// exports; [`describe`](crate::describe) reports those.
pub fn check(wasm: &[u8]) -> Result<(), LoadError> {
    if let Some(detail) = program::non_wasm_reason(wasm) {
        return Err(LoadError::NotWasm { detail });
    }
    bounds::check(wasm)?;
    bundle::read(wasm)?;
    require(wasm, supported(&Target::here(Code::Native))?)?;
    refuse_shared_memory(wasm)
}

/// Returns those groups of features without which a program is invalid. Fails if the target cannot run the program.
#[cfg(feature = "compiler")]
pub(crate) fn used_of(groups: &[WasmFeatures], wasm: &[u8], target: &Target) -> Result<WasmFeatures, LoadError> {
    let supported = supported(target)?;
    if validate(wasm, supported - groups.iter().copied().collect()).is_ok() {
        return Ok(WasmFeatures::empty());
    }
    require(wasm, supported)?;
    Ok(groups.iter().copied().filter(|group| validate(wasm, supported - *group).is_err()).collect())
}

/// The features of a target's engines for WASI 0.3, which include those for 0.2.
fn supported(target: &Target) -> Result<WasmFeatures, LoadError> {
    let engine = settings(Wasi::P3, target).and_then(|settings| wasmtime::Engine::new(&settings));
    Ok(engine.map_err(|error| LoadError::Failed { why: format!("{error:#}") })?.get_wasm_features())
}

fn validate(wasm: &[u8], features: WasmFeatures) -> Result<(), BinaryReaderError> {
    Validator::new_with_features(features).validate_all(wasm).map(drop)
}

/// Fails with the names of the features that a program needs beyond the supported ones.
fn require(wasm: &[u8], supported: WasmFeatures) -> Result<(), LoadError> {
    if validate(wasm, supported).is_ok() {
        return Ok(());
    }
    let mut enabled = WasmFeatures::all();
    validate(wasm, enabled).map_err(|error| invalid(wasm, &error))?;
    // Adding features one by one would miss a program that needs two.
    let mut missing = Vec::new();
    for (flag, feature) in (enabled - supported).iter_names() {
        if validate(wasm, enabled - feature).is_ok() {
            enabled -= feature;
        } else {
            missing.push(explain(flag, feature));
        }
    }
    Err(LoadError::Compile { detail: format!("it uses unsupported WebAssembly features: {}", missing.join("; ")) })
}

fn explain(flag: &str, feature: WasmFeatures) -> String {
    match NAMES.iter().find(|(known, ..)| *known == feature) {
        Some((_, name, remedy)) => format!("{name} ({remedy})"),
        None => format!("{} ({BUILD_WITHOUT})", flag.to_lowercase().replace("cm_", "component ").replace('_', " ")),
    }
}

/// Explains an error that no known feature removes. If the file's sections are whole, a later proposal may allow it.
pub(crate) fn invalid(wasm: &[u8], error: &BinaryReaderError) -> LoadError {
    let located = format!("{} at byte {} of {}", error.message(), error.offset(), wasm.len());
    if Parser::new(0).parse_all(wasm).all(|payload| payload.is_ok()) {
        let detail = format!("it is invalid, or uses a recent WebAssembly feature and needs a newer Dhow: {located}");
        return LoadError::Compile { detail };
    }
    LoadError::NotWasm {
        detail: format!(
            "the file is truncated after {} bytes, or damaged ({located}); build or push it again",
            wasm.len()
        ),
    }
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
    fn a_file_that_is_cut_off_is_told_from_a_program() {
        let whole = wat::parse_str("(component (core module (func (result i32) i32.const 1)))").unwrap();
        check(&whole).unwrap();
        let detail = |wasm: &[u8]| match check(wasm) {
            Err(LoadError::NotWasm { detail }) => detail,
            other => panic!("{other:?}"),
        };
        let cut = detail(&whole[..whole.len() - 3]);
        assert!(cut.contains(&format!(" of {}", whole.len() - 3)) && cut.contains("at byte"), "{cut}");
        assert!(!detail(b"text").is_empty());
        for cut in 0..whole.len() {
            // Where a section ends, the file is a smaller program; nowhere does it panic.
            let _checked = check(&whole[..cut]);
        }
    }

    #[test]
    fn a_refusal_names_each_missing_feature() {
        let paged = "(core module (memory 1 (pagesize 1)))";
        let threaded = "(core func (canon context.set i32 1))";
        for (definitions, named) in [
            (threaded, &["cooperative threads ("][..]),
            ("(core func (canon thread.index))", &["cooperative threads ("]),
            (&format!("{threaded} {paged}"), &["custom page sizes (", "cooperative threads ("]),
            ("(type (list u8 4))", &["fixed-length lists ("]),
        ] {
            let error = check(&wat::parse_str(format!("(component {definitions})")).unwrap()).unwrap_err().to_string();
            assert!(named.iter().all(|name| error.contains(name)), "{error}");
            assert_eq!(error.matches(" (").count(), named.len(), "{error}");
        }
    }

    #[test]
    fn an_unknown_opcode_may_need_a_newer_version() {
        // A canonical function, and a type, which the node's own process reads.
        for section in [[8, 2, 1, 0x7e], [7, 2, 1, 0x30]] {
            let wasm = [&b"\0asm\x0d\0\x01\0"[..], &section].concat();
            for error in [Some(check(&wasm).unwrap_err()), crate::describe(&wasm).err()].into_iter().flatten() {
                assert!(error.to_string().contains("needs a newer Dhow: invalid leading byte"), "{error}");
            }
        }
    }

    #[cfg(feature = "compiler")]
    #[test]
    fn a_program_uses_only_the_features_that_it_needs() {
        use crate::compile::linkers::{OF_WASI_0_3_1, WIDE_ARITHMETIC};
        let wide = "(core module (func (result i64 i64) (i64.mul_wide_u (i64.const 1) (i64.const 1))))";
        for (definitions, used) in [
            ("(type (list u8))", WasmFeatures::empty()),
            ("(type (map string u32))", OF_WASI_0_3_1),
            (r#"(component (import "first" (implements "a:b/c") (instance)))"#, OF_WASI_0_3_1),
            (wide, WIDE_ARITHMETIC),
            (&format!("{wide} (type (map string u32))"), WIDE_ARITHMETIC | OF_WASI_0_3_1),
        ] {
            let wasm = wat::parse_str(format!("(component {definitions})")).unwrap();
            let found = used_of(&[OF_WASI_0_3_1, WIDE_ARITHMETIC], &wasm, &Target::here(Code::Native));
            assert_eq!(found.unwrap(), used, "{definitions}");
        }
    }
}
