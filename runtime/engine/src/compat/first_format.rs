//! Converts a compiled component to the encoding of Wasmtime 48.0.8, which agents of Dhow 0.1 and 0.2 contain.
//!
//! The interface between machine code and the runtime is the same in both versions. Two sections of metadata differ. Both
//! get shorter, and their readers ignore trailing bytes, so nothing else in the file moves.

use wasmtime::{Error, Result, ensure};
use wasmtime_environ::FlagValue;
use wasmtime_environ::component::ComponentArtifacts;
use wasmtime_environ::obj::{ELF_WASM_ENGINE, ELF_WASMTIME_INFO};
use wasmtime_environ::object::read::elf::ElfFile64;
use wasmtime_environ::object::{Endianness, Object as _, ObjectSection as _};

/// The start of the engine section: its version, Wasmtime's version, the target and Cranelift's shared flags.
type EngineHeader<'a> = (u8, &'a str, &'a str, Vec<(&'a str, FlagValue<'a>)>);

pub(crate) fn convert(code: &mut [u8]) -> Result<()> {
    rewrite(code, ELF_WASM_ENGINE, without_licm_flag)?;
    rewrite(code, ELF_WASMTIME_INFO, without_internal_marks)
}

fn rewrite(code: &mut [u8], name: &str, change: fn(&[u8]) -> Result<Vec<u8>>) -> Result<()> {
    let file = ElfFile64::<Endianness>::parse(&*code).map_err(Error::msg)?;
    let range = file.section_by_name(name).and_then(|section| section.file_range());
    let (start, len) = range.ok_or_else(|| Error::msg(format!("the code lacks the section `{name}`")))?;
    let section = &mut code[usize::try_from(start)?..usize::try_from(start + len)?];
    let mut changed = change(section)?;
    ensure!(changed.len() <= section.len(), "the section `{name}` has grown");
    changed.resize(section.len(), 0);
    section.copy_from_slice(&changed);
    Ok(())
}

/// The older version refuses a flag that it does not know. This one only selects an optimization.
fn without_licm_flag(section: &[u8]) -> Result<Vec<u8>> {
    let (mut header, rest): (EngineHeader<'_>, &[u8]) = postcard::take_from_bytes(section).map_err(Error::msg)?;
    header.3.retain(|(name, _)| *name != "enable_licm");
    Ok([postcard::to_allocvec(&header).map_err(Error::msg)?.as_slice(), rest].concat())
}

/// The older version lacks the field `component_internal` of a module. It keeps an embedder from instantiating a module
/// outside its component, which agents never do. Its bytes are those that change with its value.
fn without_internal_marks(section: &[u8]) -> Result<Vec<u8>> {
    let mut artifacts: ComponentArtifacts = postcard::from_bytes(section).map_err(Error::msg)?;
    for compiled in artifacts.static_modules.values_mut() {
        compiled.module.component_internal = !compiled.module.component_internal;
    }
    let flipped = postcard::to_allocvec(&artifacts).map_err(Error::msg)?;
    let kept: Vec<u8> = section.iter().zip(&flipped).filter(|(old, new)| old == new).map(|(old, _)| *old).collect();
    ensure!(
        flipped.len() == section.len() && kept.len() + artifacts.static_modules.len() == section.len(),
        "the metadata of the code cannot be converted for this agent; upgrade the agent"
    );
    Ok(kept)
}
