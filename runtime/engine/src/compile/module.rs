//! Links preview 1 commands, which run as core modules.
//!
//! The component adapter keeps its state in the program's memory, where runtimes that manage all of their memory (Go,
//! AssemblyScript) overwrite it.

use std::path::Path;

use wasmtime::{Engine, ExternType, Linker, Module, Precompiled};

use crate::compile::program::{Command, CommandPre, LoadError, Pre};

/// Whether a file holds the compiled code of a core module.
pub(crate) fn is_module(code: &Path) -> bool {
    matches!(Engine::detect_precompiled_file(code), Ok(Some(Precompiled::Module)))
}

/// Fails if `_start` or an import has the wrong type.
pub(crate) fn link(module: &Module) -> Result<Pre, LoadError> {
    match module.get_export("_start") {
        Some(ExternType::Func(start)) if start.params().len() == 0 && start.results().len() == 0 => {}
        _ => return Err(LoadError::NoEntryPoint),
    }
    let mut linker = Linker::new(module.engine());
    dhow_interfaces::add_p1_to_linker(&mut linker, module)
        .map_err(|error| LoadError::Failed { why: format!("{error:#}") })?;
    let pre = linker.instantiate_pre(module).map_err(|error| LoadError::Compile { detail: format!("{error:#}") })?;
    Ok(Pre::Command(Command {
        pre: CommandPre::P1(pre, "_start".into()),
        imports_lifecycle: dhow_host::imports_stop_notice(module),
    }))
}
