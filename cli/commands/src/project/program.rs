//! Reads programs from files, and checks them before they are pushed.

use crate::output;
use anyhow::{Context as _, bail};
use dhow_engine::LoadError;
use dhow_image::{IMAGE_BYTES_MAX, SpinApp};
use dhow_runtime_contract::EntryPoint;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

/// Reads a program's file up to the size limit, because a pipe or a device may never end.
pub(crate) fn read(file: &Path) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = File::open(file).and_then(|file| file.take(IMAGE_BYTES_MAX + 1).read_to_end(&mut bytes));
    read.with_context(|| format!("reading `{}`", file.display()))?;
    if bytes.len() as u64 > IMAGE_BYTES_MAX {
        bail!("`{}` exceeds the maximum program size of {} MiB", file.display(), IMAGE_BYTES_MAX >> 20);
    }
    Ok(bytes)
}

/// Packs a Spin application and validates its programs.
pub(crate) async fn pack_spin_app(manifest: &Path, withheld: &BTreeSet<PathBuf>) -> anyhow::Result<SpinApp> {
    let app = SpinApp::pack(manifest, withheld).await?;
    for warning in &app.warnings {
        output::note(format!("warning: `{}`: {warning}", manifest.display()));
    }
    for (id, program) in &app.programs {
        check(&format!("the source of the component `{id}`"), program)?;
    }
    Ok(app)
}

pub(crate) fn check(what: &str, program: &[u8]) -> anyhow::Result<()> {
    match dhow_engine::check(program) {
        Err(LoadError::NotWasm { detail }) => bail!("{what} is not a Wasm program: {detail}"),
        checked => checked.with_context(|| what.to_owned()),
    }
}

/// Returns a program's entry point, or the reason that no Pod can run it.
pub(crate) fn runnable(name: &str, bytes: &[u8]) -> anyhow::Result<Option<EntryPoint>> {
    let description = dhow_engine::describe(bytes).with_context(|| format!("`{name}`"))?;
    if description.entry.is_none() {
        bail!(
            "`{name}` cannot run: {}\nhint: `dhow inspect` shows the exports of a file or an image",
            description.why_no_entry()
        );
    }
    if !description.missing.is_empty() {
        let missing = dhow_engine::explain_imports(&description.missing);
        bail!("`{name}` cannot run: no node provides {}", missing.join("; "));
    }
    Ok(description.entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_cannot_run_is_refused() {
        let module = |text: &str| wat::parse_str(text).unwrap();
        for (text, says) in [
            ("(module (func (export \"add\")))", "built as a library"),
            ("(component (instance) (export \"wasi:cli/run@0.9.0\" (instance 0)))", "no node can call its export"),
            (
                "(module (import \"env\" \"magic\" (func)) (func (export \"_start\")))",
                "no node provides `env.magic` (from",
            ),
        ] {
            let err = runnable("x.wasm", &module(text)).unwrap_err().to_string();
            assert!(err.contains(says), "{err}");
        }
        let entry = runnable("x.wasm", &module("(module (memory 1) (func (export \"_start\")))")).unwrap();
        assert_eq!(entry, Some(EntryPoint::Command));
    }
}
