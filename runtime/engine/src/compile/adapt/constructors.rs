//! Keeps the allocator of an old module from running the C library's constructors and destructors.
//!
//! For Rust before 1.67, the linker wrapped every export in calls to both. The constructors read the environment, but a
//! component must not call imports while the host allocates memory in it. The handler's wrapper still runs them.

use std::ops::Range;

use wasmparser::{BinaryReaderError, ExternalKind, FunctionBody, Operator, Parser, Payload, TypeRef};

use crate::compile::interfaces::spin_export;

const ALLOCATOR: &str = "canonical_abi_realloc";
const NOP: u8 = 0x01;

/// A `call` instruction.
struct Call {
    function: u32,
    bytes: Range<usize>,
    starts_body: bool,
}

/// The instructions in the allocator that call the constructors and destructors. The constructors are a function without
/// parameters and results that both the allocator and a handler call first.
fn wrapper_calls(module: &[u8]) -> Result<Vec<Range<usize>>, BinaryReaderError> {
    let mut void_types = Vec::new();
    let mut function_types = Vec::new();
    let mut exports = Vec::new();
    let mut next_body = 0;
    let mut allocator = Vec::new();
    let mut handlers = Vec::new();
    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::TypeSection(section) => {
                for ty in section.into_iter_err_on_gc_types() {
                    void_types.push(ty.is_ok_and(|ty| ty.params().is_empty() && ty.results().is_empty()));
                }
            }
            Payload::ImportSection(section) => {
                for import in section.into_imports() {
                    if let TypeRef::Func(ty) = import?.ty {
                        function_types.push(ty);
                        next_body += 1;
                    }
                }
            }
            Payload::FunctionSection(section) => function_types.extend(section.into_iter().flatten()),
            Payload::ExportSection(section) => {
                let functions = section.into_iter().flatten().filter(|export| export.kind == ExternalKind::Func);
                exports
                    .extend(functions.filter(|export| export.name == ALLOCATOR || spin_export(export.name).is_some()));
            }
            Payload::CodeSectionEntry(body) => {
                match exports.iter().find(|export| export.index == next_body) {
                    Some(export) if export.name == ALLOCATOR => allocator = calls(&body)?,
                    Some(_) => handlers.extend(calls(&body)?.into_iter().filter(|call| call.starts_body)),
                    None => {}
                }
                next_body += 1;
            }
            _ => {}
        }
    }
    let is_void = |call: &&Call| {
        function_types.get(call.function as usize).is_some_and(|ty| void_types.get(*ty as usize) == Some(&true))
    };
    let is_shared = |call: &&Call| call.starts_body && handlers.iter().any(|first| first.function == call.function);
    let Some(constructors) = allocator.first().filter(is_void).filter(is_shared) else { return Ok(Vec::new()) };
    let destructors = allocator.last().filter(is_void);
    Ok([constructors].into_iter().chain(destructors).map(|call| call.bytes.clone()).collect())
}

/// The module with those calls replaced by `nop`.
pub(super) fn unwrap_allocator(module: &[u8]) -> Result<Vec<u8>, BinaryReaderError> {
    let mut unwrapped = module.to_owned();
    for bytes in wrapper_calls(module)? {
        unwrapped[bytes].fill(NOP);
    }
    Ok(unwrapped)
}

fn calls(body: &FunctionBody<'_>) -> Result<Vec<Call>, BinaryReaderError> {
    let mut reader = body.get_operators_reader()?;
    let mut calls = Vec::new();
    let start = reader.original_position();
    while !reader.eof() {
        if let (Operator::Call { function_index }, offset) = reader.read_with_offset()? {
            let bytes = offset..reader.original_position();
            calls.push(Call { function: function_index, bytes, starts_body: offset == start });
        }
    }
    Ok(calls)
}
