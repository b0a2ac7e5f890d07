//! Cache of compiled code on disk, one file per program digest, mapped into memory.
//!
//! The file name encodes all metadata: the program's digest, the engine settings, the code's digest, the entry point
//! and the target. Only this module writes the files, in a directory that only the node can write to. A file gets its
//! final name once it is complete, because a mapped file must never change. Corrupt files are not
//! mapped, since their contents would be executed.
//!
//! During an update, two versions of the node share the directory and must agree on these names.
//!
//! ```text
//! <digest of the program>.<settings>.<digest of the code>.command.cwasm
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};

use dhow_host::{Guest, Interface};
use dhow_interfaces::Handlers;
use dhow_runtime_contract::EntryPoint;
use parking_lot::Mutex;
use wasmtime::component::{Component, Linker};

use crate::compile::limits::CompileLimits;
use crate::compile::linkers::{EngineFamily, Linkers, resolve_imports};
use crate::compile::module;
use crate::compile::process::{Compiler, Worker, read_program};
use crate::compile::program::{self, Command, Linked, LoadError, Pre};
use crate::compile::queue::CompileJob;
use crate::compile::refusals::Refusals;
use crate::compile::target::{Code, CodeSettings, Target};

/// What code is called whose engine is not known yet.
const UNNAMED: &str = "unnamed";

/// Multiplies the wall-clock limit for background optimization, to an hour or more. Nobody waits for it, and
/// on a busy node it gets little processor time.
const OPTIMIZE_WALL_FACTOR: u64 = 12;

/// A file of compiled code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CodeFile {
    /// The file's path.
    pub path: PathBuf,
    /// The digest of the program that it was compiled from.
    pub program: String,
    /// The SHA-256 that its content must have, in hex.
    pub sha256: String,
}

/// The directory of compiled code and the engines it is for.
pub(crate) struct Cache {
    dir: PathBuf,
    linkers: Linkers,
    compiler: Compiler,
    /// What the node runs, the best first.
    codes: Vec<Code>,
    refusals: Refusals,
    /// Names of files that were seen to be whole: a program may be loaded for each of its probes.
    whole: Mutex<BTreeSet<String>>,
}

impl Cache {
    pub(crate) fn open(dir: PathBuf, linkers: Linkers, compiler: Compiler, code: Code) -> io::Result<Self> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        dhow_files::remove_unfinished(&dir)?;
        let codes = match (&compiler, code) {
            // Who compiles elsewhere may do so on another processor.
            (Compiler::Remote(_), Code::Native) => vec![Code::Native, Code::Pulley],
            _ => vec![code],
        };
        for entry in fs::read_dir(&dir)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == UNNAMED) {
                fs::remove_file(path)?;
            }
        }
        Ok(Self { dir, linkers, compiler, codes, refusals: Refusals::default(), whole: Mutex::default() })
    }

    /// Removes code of another version, or of other settings, unless [`Self::find_earlier`] may need it.
    pub(crate) fn remove_outdated(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.dir)? {
            let name = entry?.file_name().into_string().unwrap_or_default();
            let family = EngineFamily::ALL.into_iter().find(|family| name.ends_with(&format!(".{}", family.suffix())));
            let (Some(family), Some((digest, _))) = (family, name.split_once('.')) else { continue };
            let own = family.code.settings();
            let is_for = |settings: &CodeSettings| code_of(&name, &beginning(digest, settings), family).is_some();
            let is_fallback = || {
                matches!(self.compiler, Compiler::Remote(_))
                    && own.of_every_patch().iter().any(is_for)
                    && !self.has(digest, std::slice::from_ref(&own))
            };
            if is_for(&own) || is_fallback() {
                continue;
            }
            match fs::remove_file(self.dir.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed?,
            }
        }
        Ok(())
    }

    /// Whether a program has code for one of these settings.
    pub(crate) fn has(&self, digest: &str, settings: &[CodeSettings]) -> bool {
        let names = self.names(digest).unwrap_or_default();
        settings.iter().any(|settings| names.iter().any(|name| name.starts_with(&beginning(digest, settings))))
    }

    /// What there is, by digest: bytes, and when it was made.
    pub(crate) fn list(&self) -> io::Result<BTreeMap<String, (u64, SystemTime)>> {
        let mut found: BTreeMap<String, (u64, SystemTime)> = BTreeMap::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let name = entry.file_name().into_string().unwrap_or_default();
            let Some((digest, _)) = name.strip_suffix(".cwasm").and_then(|name| name.split_once('.')) else { continue };
            let meta = match entry.metadata() {
                // It went meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                meta => meta?,
            };
            let made = meta.modified().unwrap_or(SystemTime::UNIX_EPOCH);
            let one = found.entry(digest.replacen('-', ":", 1)).or_insert((0, made));
            *one = (one.0 + meta.len(), one.1.max(made));
        }
        Ok(found)
    }

    /// Lists the complete files.
    pub(crate) fn files(&self) -> io::Result<Vec<CodeFile>> {
        let describe = |name: String| {
            let mut parts = name.strip_suffix(".cwasm")?.split('.');
            let program = parts.next()?.replacen('-', ":", 1);
            let sha256 = parts.nth(1).filter(|code| code.len() == 64)?.to_owned();
            Some(CodeFile { path: self.dir.join(&name), program, sha256 })
        };
        Ok(fs::read_dir(&self.dir)?.filter_map(|entry| describe(entry.ok()?.file_name().into_string().ok()?)).collect())
    }

    /// Removes what was made of a program. Who runs it keeps it until its end.
    pub(crate) fn remove(&self, digest: &str) -> io::Result<()> {
        for name in self.names(digest)? {
            self.whole.lock().remove(&name);
            fs::remove_file(self.dir.join(name))?;
        }
        Ok(())
    }

    /// Makes `to` a hard link to the code of a program, if there is any.
    pub(crate) fn hard_link(&self, digest: &str, to: &Path) -> io::Result<()> {
        self.names(digest)?.first().map_or(Ok(()), |name| fs::hard_link(self.dir.join(name), to))
    }

    /// The files of a program.
    fn names(&self, digest: &str) -> io::Result<Vec<String>> {
        let prefix = format!("{}.", file_name(digest));
        let names = fs::read_dir(&self.dir)?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        Ok(names.filter(|name| name.starts_with(&prefix)).collect())
    }

    /// Who compiles.
    pub(crate) fn compiler(&self) -> &Compiler {
        &self.compiler
    }

    /// What the node runs, the best first.
    pub(crate) fn codes(&self) -> &[Code] {
        &self.codes
    }

    /// The program under this digest, if it has been compiled before. Fails if it was refused lately.
    pub(crate) fn find(&self, digest: &str) -> Result<Option<Linked>, LoadError> {
        match self.find_with(digest, |own| vec![own]) {
            None => self.refusals.find(digest, Instant::now()).map_or(Ok(None), Err),
            found => Ok(found),
        }
    }

    /// Finds code that an earlier patch of Wasmtime has compiled, with which an upgraded agent can start offline.
    pub(crate) fn find_earlier(&self, digest: &str) -> Option<Linked> {
        self.find_with(digest, |own| own.of_every_patch())
    }

    fn find_with(&self, digest: &str, accepted: fn(CodeSettings) -> Vec<CodeSettings>) -> Option<Linked> {
        let names = self.names(digest).unwrap_or_default();
        let families =
            self.codes.iter().flat_map(|code| EngineFamily::ALL.into_iter().filter(|family| family.code == *code));
        families.flat_map(|family| names.iter().map(move |name| (name, family))).find_map(|(name, family)| {
            let accepted = accepted(family.code.settings());
            let code = accepted.iter().find_map(|settings| code_of(name, &beginning(digest, settings), family))?;
            // Without an engine, good code would count as unusable and be removed.
            self.linker(family).ok()?;
            self.open_whole(name, code, digest, family)
        })
    }

    /// Remembers why a program was not compiled, if that would be so again.
    pub(crate) fn note_refusal(&self, digest: &str, error: &LoadError) {
        self.refusals.note(digest, error, Instant::now());
    }

    /// Opens code that is as it was written. Other code is removed, so that it is made again.
    fn open_whole(&self, name: &str, code: &str, digest: &str, family: EngineFamily) -> Option<Linked> {
        let path = self.dir.join(name);
        let checked = if self.whole.lock().contains(name) { Ok(code.to_owned()) } else { dhow_files::sha256(&path) };
        let opened = match checked {
            Ok(found) if found == code => {
                self.whole.lock().insert(name.to_owned());
                let linked = self.open_compiled(&path, digest, family);
                linked.map(|linked| self.linkers.allow_dedicated_pool(linked, family, path.clone()))
            }
            Ok(_) => Err(LoadError::Unfit { detail: "the file is corrupt".to_owned() }),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "reading compiled code failed");
                return None;
            }
        };
        opened
            .inspect_err(|error| {
                tracing::warn!(path = %path.display(), %error, "compiled code is unusable and will be recompiled");
                // What cannot be removed is found again, and so is this.
                let _removed = fs::remove_file(&path);
            })
            .ok()
    }

    /// Refuses a program that cannot run here, from its outside.
    pub(crate) fn check(&self, wasm: &Path) -> Result<(), LoadError> {
        program::inspect(&read_program(wasm)?, self.linkers.interfaces()).map(drop)
    }

    /// Compiles a program and keeps the code. Takes seconds and hundreds of MiB for a big program: the caller bounds
    /// how many run at once.
    pub(crate) fn compile(&self, wasm: &Path, digest: &str, job: &CompileJob) -> Result<Linked, LoadError> {
        let compiled = self.check(wasm).and_then(|()| self.compile_with(&self.compiler, wasm, digest, job));
        compiled.inspect_err(|error| self.note_refusal(digest, error))
    }

    /// Compiles a program without optimization, and does not keep the code on disk. `None` if that is not possible, as
    /// for a program with a feature that Winch lacks.
    pub(crate) fn compile_quickly(&self, wasm: &Path, digest: &str) -> Result<Option<Linked>, LoadError> {
        // Optimizing in this process could not give way to a first compile.
        if !cfg!(feature = "compiler") || !matches!(self.compiler, Compiler::Worker(_)) || self.codes[0] != Code::Native
        {
            return Ok(None);
        }
        self.check(wasm).inspect_err(|error| self.note_refusal(digest, error))?;
        let file = self.unnamed(digest);
        let family = self.compiler.compile(wasm, &file, &Target::quick(), &CompileJob::default());
        let linked = family.and_then(|family| {
            link(&file, digest, family, self.linkers.interfaces(), &|family| self.linkers.get_quick(family))
        });
        // The mapping outlives the name. A file that cannot be removed is replaced by the optimized code.
        let _removed = fs::remove_file(&file);
        match linked {
            Ok(linked) => Ok(Some(linked)),
            // Optimizing would take about as much memory, and more time.
            Err(error @ (LoadError::TooCostly { .. } | LoadError::TimedOut { .. } | LoadError::Failed { .. })) => {
                self.note_refusal(digest, &error);
                Err(error)
            }
            Err(error) => {
                tracing::debug!(digest, %error, "the quick compile failed");
                Ok(None)
            }
        }
    }

    /// Optimizes a program within half of the usual time. A failure refuses nothing, because a quick compile follows.
    pub(crate) fn try_optimizing(&self, wasm: &Path, digest: &str) -> Option<Linked> {
        let Compiler::Worker(worker) = &self.compiler else { return None };
        if self.codes[0] != Code::Native {
            return None;
        }
        let wall_s = worker.limits.wall_s.div_ceil(2);
        let brief = Compiler::Worker(Worker { limits: CompileLimits { wall_s, ..worker.limits }, ..worker.clone() });
        let linked = self.check(wasm).and_then(|()| self.compile_with(&brief, wasm, digest, &CompileJob::default()));
        linked.inspect_err(|error| tracing::warn!(digest, %error, "optimizing a program before its start failed")).ok()
    }

    /// Compiles a program that already runs from quick code, and keeps the result.
    pub(crate) fn optimize(&self, wasm: &Path, digest: &str, job: &CompileJob) -> Result<Linked, LoadError> {
        let Compiler::Worker(worker) = &self.compiler else { return Err(LoadError::NoCompiler) };
        // A refusal under the digest itself would keep the program from starting at all.
        let key = format!("{digest} optimized");
        if let Some(refusal) = self.refusals.find(&key, Instant::now()) {
            return Err(refusal);
        }
        let wall_s = worker.limits.wall_s.saturating_mul(OPTIMIZE_WALL_FACTOR);
        let patient = Compiler::Worker(Worker { limits: CompileLimits { wall_s, ..worker.limits }, ..worker.clone() });
        self.compile_with(&patient, wasm, digest, job).inspect_err(|error| self.note_refusal(&key, error))
    }

    fn compile_with(
        &self,
        compiler: &Compiler,
        wasm: &Path,
        digest: &str,
        job: &CompileJob,
    ) -> Result<Linked, LoadError> {
        let unnamed = self.unnamed(digest);
        let family = compiler.compile(wasm, &unnamed, &Target::here(self.codes[0]), job);
        family.and_then(|family| self.install(&unnamed, digest, family)).map_err(|error| match error {
            // It was made for this engine a moment ago: another attempt would come to the same.
            LoadError::Unfit { detail } => LoadError::Compile { detail: format!("its code cannot be used: {detail}") },
            error => error,
        })
    }

    /// Where code is put before it has its name: what it is to be called is known when it is there, for the engine
    /// depends on what the program is.
    pub(crate) fn unnamed(&self, digest: &str) -> PathBuf {
        self.dir.join(format!("{}.{UNNAMED}", file_name(digest)))
    }

    /// Keeps code that lies there, if it fits; else it is removed.
    pub(crate) fn install(&self, unnamed: &Path, digest: &str, family: EngineFamily) -> Result<Linked, LoadError> {
        let installed = self.open_compiled(unnamed, digest, family).and_then(|linked| {
            let path = self.keep(unnamed, digest, &family.code.settings(), family)?;
            Ok(self.linkers.allow_dedicated_pool(linked, family, path))
        });
        if installed.is_err() {
            // What cannot be removed is replaced by the next attempt.
            let _removed = fs::remove_file(unnamed);
        }
        installed
    }

    /// Gives code the name by which a node with these settings finds it.
    pub(crate) fn keep(
        &self,
        unnamed: &Path,
        digest: &str,
        settings: &CodeSettings,
        family: EngineFamily,
    ) -> Result<PathBuf, LoadError> {
        let failed = |source| LoadError::Io { path: unnamed.to_owned(), source };
        let code = dhow_files::sha256(unnamed).map_err(failed)?;
        let path = self.dir.join(format!("{}{code}.{}", beginning(digest, settings), family.suffix()));
        fs::rename(unnamed, &path).map_err(failed)?;
        Ok(path)
    }

    fn linker(&self, family: EngineFamily) -> Result<&Linker<Guest>, LoadError> {
        self.linkers.get(family).map_err(|why| LoadError::Failed { why })
    }

    fn open_compiled(&self, path: &Path, digest: &str, family: EngineFamily) -> Result<Linked, LoadError> {
        link(path, digest, family, self.linkers.interfaces(), &|family| self.linkers.get(family))
    }
}

/// Maps compiled code and resolves its imports, with the linkers for that kind of code.
fn link<'a>(
    path: &Path,
    digest: &str,
    family: EngineFamily,
    interfaces: &[Interface],
    linkers: &dyn Fn(EngineFamily) -> Result<&'a Linker<Guest>, String>,
) -> Result<Linked, LoadError> {
    let linker_of = |entry| linkers(EngineFamily { entry, ..family }).map_err(|why| LoadError::Failed { why });
    let mut linker = linker_of(family.entry)?;
    if module::is_module(path) {
        return Ok(Linked::new(digest, module::link(&map_module(linker, path)?)?));
    }
    let mut component = map(linker, path);
    if component.is_err() && family.entry == EntryPoint::Http {
        // It may be too large for a slot of the pool. The engine of commands takes any size; instances are slower there.
        let without_pool = linker_of(EntryPoint::Command)?;
        if let Ok(mapped) = map(without_pool, path) {
            (linker, component) = (without_pool, Ok(mapped));
        }
    }
    let component = component.map_err(|error| LoadError::Unfit { detail: format!("{error:#}") })?;
    let pre = resolve_imports(linker, &component, interfaces).map_err(|detail| LoadError::Compile { detail })?;
    let has_command = Command::new(pre.clone(), family.wasi).is_ok();
    let entered = Handlers::find(&pre).and_then(|handlers| Ok((Pre::new(pre, family)?, handlers)));
    let (pre, handlers) = entered.map_err(|error| {
        tracing::debug!(%error, "the entry point has the wrong type");
        LoadError::NoEntryPoint
    })?;
    let mut linked = Linked::new(digest, pre);
    linked.handlers = handlers;
    linked.exports_run = has_command;
    linked.imports_working_dir = dhow_host::imports_working_dir(&component);
    if has_command && matches!(linked.pre, Pre::Http(_)) {
        // In the engine of commands, so that it takes no slot of the pool and gets a command's stack.
        let linker = linker_of(EntryPoint::Command)?;
        let pre = map(linker, path)
            .and_then(|component| resolve_imports(linker, &component, interfaces).map_err(wasmtime::Error::msg));
        let command = pre.and_then(|pre| Command::new(pre, family.wasi));
        linked.command = Some(command.map_err(|error| LoadError::Failed { why: format!("{error:#}") })?);
    }
    Ok(linked)
}

/// Maps a file of compiled code into memory.
pub(crate) fn map(linker: &Linker<Guest>, path: &Path) -> wasmtime::Result<Component> {
    // SAFETY: the file was written by this node in its private directory, from the output of this very compiler or of one
    // that `RemoteCompiler::new` vouches for; nothing writes to it afterwards.
    unsafe { Component::deserialize_file(linker.engine(), path) }
}

fn map_module(linker: &Linker<Guest>, path: &Path) -> Result<wasmtime::Module, LoadError> {
    // SAFETY: as in `map`.
    let module = unsafe { wasmtime::Module::deserialize_file(linker.engine(), path) };
    module.map_err(|error| LoadError::Unfit { detail: format!("{error:#}") })
}

/// How the name of a program's code begins. Wasmtime checks the processor's features when it loads the code.
fn beginning(digest: &str, settings: &CodeSettings) -> String {
    let mut hasher = DefaultHasher::new();
    settings.to_string().hash(&mut hasher);
    format!("{}.{:016x}.", file_name(digest), hasher.finish())
}

/// What stands in a name between its beginning and the word for its family.
fn code_of<'a>(name: &'a str, beginning: &str, family: EngineFamily) -> Option<&'a str> {
    name.strip_prefix(beginning)?.strip_suffix(family.suffix())?.strip_suffix('.')
}

fn file_name(digest: &str) -> String {
    digest.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rust may change `DefaultHasher`. If it does, use SipHash-1-3 with zero keys from a library.
    #[test]
    fn names_are_the_same_in_every_release() {
        let settings = "48.0.11-2-x86_64".parse().unwrap();
        assert_eq!(beginning("sha256:ab", &settings), "sha256-ab.05ff0fab01ab800f.");
    }
}
