//! Loads a program: reads its kind and entry point from the file, and reports why it cannot run.

mod entries;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, OnceLock};

use dhow_host::{Guest, Interface, Wasi, WorkingDirSource, imports_lifecycle, released_name};
use dhow_interfaces::{
    Handlers, SpinHandlerPre, event_export, is_known_import, is_p1_extension, is_stubbed_import, origin_of,
    required_wasi,
};
use dhow_runtime_contract::EntryPoint;
use tokio::sync::SetOnce;
use wasi_preview1_component_adapter_provider::{
    WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME, WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER,
};
use wasmparser::{Encoding, Parser, Payload};
use wasmtime::component::InstancePre;
use wasmtime_wasi::{p2::bindings as p2, p3::bindings as p3};

use crate::compile::dedicated_pool::DedicatedPool;
use crate::compile::linkers::EngineFamily;
use crate::compile::target::Code;
use crate::compile::type_imports::TypeImports;
use crate::compile::{bounds, bundle, features, interfaces};
use crate::serve::handler::ProxyPre;

/// The module that preview 1 functions are imported from.
pub(crate) const PREVIEW1: &str = WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME;
/// The adapter of all of them.
pub(crate) const ADAPTER: &[u8] = WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER;

/// A program that is ready to be started: compiled, linked, and shared by all its containers.
#[derive(Clone)]
pub struct Program {
    pub(crate) inner: Arc<Linked>,
    /// Set if `inner` comes from a quick compile: where its optimized replacement will appear.
    pub(crate) optimized: Option<Arc<Optimization>>,
}

/// The optimized code of a program, or the reason why there will be none.
pub(crate) type Optimization = SetOnce<Result<Program, String>>;

pub(crate) struct Linked {
    pub(crate) digest: String,
    pub(crate) pre: Pre,
    /// Its event handlers, which an HTTP program may have too.
    pub(crate) handlers: Option<Handlers>,
    /// Set if it may have an instance pool of its own while it is busy.
    pub(crate) dedicated: Option<Arc<DedicatedPool>>,
    /// The `wasi:cli/run` of a program that has a handler too.
    pub(crate) command: Option<Command>,
    /// Whether it exports that function, which a program with only event handlers cannot run.
    pub(crate) exports_run: bool,
    /// Whether its `command` runs in one instance with its HTTP handler.
    pub(crate) is_service: bool,
    /// Whether Go's compiler has made it. The loader sets this.
    pub(crate) is_go: OnceLock<bool>,
    /// Whether it imports the function that tells its working directory.
    pub(crate) imports_working_dir: bool,
    /// The program that this one is another entry point of, which stays loaded with it.
    _origin: Option<Program>,
}

impl Linked {
    pub(crate) fn new(digest: &str, pre: Pre) -> Self {
        let digest = digest.to_owned();
        let is_go = OnceLock::new();
        Self {
            digest,
            pre,
            handlers: None,
            dedicated: None,
            command: None,
            exports_run: false,
            is_service: false,
            is_go,
            imports_working_dir: false,
            _origin: None,
        }
    }
}

/// A program by how it is entered.
pub(crate) enum Pre {
    Command(Command),
    Http(ProxyPre),
    /// Only by its event handlers.
    Events,
}

/// A command, and whether it wants to be told of its end.
#[derive(Clone)]
pub(crate) struct Command {
    pub(crate) pre: CommandPre,
    pub(crate) imports_lifecycle: bool,
}

/// A command of any WASI version.
#[derive(Clone)]
pub(crate) enum CommandPre {
    /// With the function to call, usually `_start`.
    P1(wasmtime::InstancePre<Guest>, Arc<str>),
    P2(p2::CommandPre<Guest>),
    P3(p3::CommandPre<Guest>),
    /// A function that the world of a component exports.
    Function(InstancePre<Guest>, Arc<str>),
}

impl CommandPre {
    pub(crate) fn engine(&self) -> &wasmtime::Engine {
        match self {
            Self::P1(pre, _) => pre.module().engine(),
            Self::P2(pre) => pre.engine(),
            Self::P3(pre) => pre.engine(),
            Self::Function(pre, _) => pre.engine(),
        }
    }
}

impl Command {
    /// Fails if the component has no `wasi:cli/run` of the right type.
    pub(crate) fn new(pre: InstancePre<Guest>, wasi: Wasi) -> wasmtime::Result<Self> {
        let ty = pre.component().component_type();
        let imports_lifecycle = imports_lifecycle(ty.imports(pre.engine()).map(|(name, _)| name));
        // What imports something of 0.3 may still be entered as of 0.2.
        let pre = match (wasi == Wasi::P3).then(|| p3::CommandPre::new(pre.clone())) {
            Some(Ok(pre)) => CommandPre::P3(pre),
            _ => CommandPre::P2(p2::CommandPre::new(pre)?),
        };
        Ok(Self { pre, imports_lifecycle })
    }
}

impl Pre {
    /// Fails if the entry point is of another type than its name says.
    pub(crate) fn new(pre: InstancePre<Guest>, family: EngineFamily) -> wasmtime::Result<Self> {
        let ty = pre.component().component_type();
        if has_only_event_handlers(ty.exports(pre.engine()).map(|(name, _)| name)) {
            return Ok(Self::Events);
        }
        Ok(match family.entry {
            EntryPoint::Command => Self::Command(Command::new(pre, family.wasi)?),
            EntryPoint::Http | EntryPoint::Events => Self::Http(ProxyPre::new(pre, family.wasi)?),
        })
    }
}

impl Program {
    pub(crate) fn of(linked: Linked) -> Self {
        Self { inner: Arc::new(linked), optimized: None }
    }

    /// Returns the same program with another entry point.
    pub(crate) fn with_entry(&self, pre: Pre) -> Self {
        let is_go = self.inner.is_go.clone();
        let origin = Some(self.clone());
        let imports_working_dir = self.inner.imports_working_dir;
        Self::of(Linked { is_go, imports_working_dir, _origin: origin, ..Linked::new(self.digest(), pre) })
    }

    /// Returns the program as a command, if it is one or exports `wasi:cli/run` beside its HTTP handler. It has the
    /// best code that exists now, and keeps that.
    pub fn as_command(&self) -> Option<Self> {
        let best = self.current();
        best.inner.is_go.get_or_init(|| self.is_go());
        if best.entry() == EntryPoint::Command {
            return Some(best.clone());
        }
        Some(Self { optimized: best.optimized.clone(), ..best.with_entry(Pre::Command(best.inner.command.clone()?)) })
    }

    pub(crate) fn working_dir_source(&self) -> WorkingDirSource {
        if self.is_go() {
            WorkingDirSource::Variable
        } else if self.inner.imports_working_dir {
            WorkingDirSource::Interface
        } else {
            WorkingDirSource::None
        }
    }

    fn is_go(&self) -> bool {
        self.inner.is_go.get() == Some(&true)
    }

    /// The best code that exists now. New instances should use it.
    pub(crate) fn current(&self) -> &Self {
        self.optimized.as_ref().and_then(|optimized| optimized.get()?.as_ref().ok()).unwrap_or(self)
    }

    /// Whether new instances run optimized code. A large program starts from a quick compile.
    pub fn is_optimized(&self) -> bool {
        self.current().optimized.is_none()
    }

    /// Whether it came from a quick compile, even if optimized code exists by now.
    pub fn is_quick(&self) -> bool {
        self.optimized.is_some()
    }

    /// Waits until optimized code exists. Fails with the reason if there will be none.
    pub async fn optimization(&self) -> Result<(), String> {
        let Some(optimized) = &self.optimized else { return Ok(()) };
        optimized.wait().await.as_ref().map(drop).map_err(String::clone)
    }

    /// How it is entered.
    pub fn entry(&self) -> EntryPoint {
        match self.inner.pre {
            Pre::Command(_) => EntryPoint::Command,
            Pre::Http(_) => EntryPoint::Http,
            Pre::Events => EntryPoint::Events,
        }
    }

    /// Whether it is meant to run until its container is replaced, unlike a job.
    pub(crate) fn is_server(&self) -> bool {
        match &self.inner.pre {
            Pre::Command(Command { pre: CommandPre::P1(pre, _), .. }) => {
                pre.module().imports().any(|import| import.name() == "sock_listen")
            }
            pre => !matches!(pre, Pre::Command(_)),
        }
    }

    /// The digest that it was loaded under.
    pub fn digest(&self) -> &str {
        &self.inner.digest
    }
}

/// Why a file cannot be run.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The file is something else, or is cut off.
    #[error("the image is not a WebAssembly program: {detail}")]
    NotWasm {
        /// What was found.
        detail: String,
    },
    /// The program needs what no node offers.
    #[error("the program has imports that no node provides: {}", explain_imports(.names).join("; "))]
    UnknownImport {
        /// All missing imports, sorted.
        names: Vec<String>,
    },
    /// The program has no way in.
    #[error(
        "the program exports no entry point: a container must export `wasi:cli/run`, `wasi:http/incoming-handler` \
         (0.2) or `wasi:http/handler` (0.3), or be a preview 1 module with `_start`; was it built as a library, or \
         for another version of WASI?"
    )]
    NoEntryPoint,
    /// The program is invalid or uses a WebAssembly feature that is off.
    #[error("compiling the program failed: {detail}")]
    Compile {
        /// What the compiler said.
        detail: String,
    },
    /// The program is small to ship, or not, and takes more to compile than a node gives.
    #[error("the module needs more than {needs} to compile")]
    TooCostly {
        /// The limit that it hit.
        needs: String,
    },
    /// The compiler ran out of time by the clock, well within its limit of processor time.
    #[error(
        "the node is too busy to compile the program: the compiler got only {cpu_s} s of CPU time in {wall_s} s; \
         reduce the node's load, or set CPU limits on its Pods"
    )]
    TimedOut {
        /// The time that it had.
        wall_s: u64,
        /// The processor time that it got.
        cpu_s: u64,
    },
    /// Something went wrong at the compiler that does not lie in the program.
    #[error("the program was not compiled: {why}")]
    Failed {
        /// What went wrong.
        why: String,
    },
    /// The program has not been compiled, and this node cannot do it.
    #[error(
        "the program must be compiled, but this node has no compiler and no remote compiler: build the node with \
         the `compiler` feature, or let its control node compile"
    )]
    NoCompiler,
    /// Who compiles for this node has not done so.
    #[error("the program must be compiled, but this node has no compiler: {why}")]
    NotCompiled {
        /// What went wrong, and what to do.
        why: String,
    },
    /// Code was compiled for another engine, for other settings, or for another processor.
    #[error("the code that was compiled for this node is incompatible with it: {detail}")]
    Unfit {
        /// What the engine said.
        detail: String,
    },
    /// Another compiler is needed for such code.
    #[error("this compiler cannot produce code for `{settings}`: {why}")]
    OtherSettings {
        /// What was asked for.
        settings: String,
        /// What it does, and what to do.
        why: String,
    },
    /// A file could not be read or written.
    #[error("reading or writing `{}` failed", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
}

impl LoadError {
    /// Returns a copy if the error is caused by the program itself, so that a retry would fail in the same way.
    pub(crate) fn clone_if_permanent(&self) -> Option<Self> {
        Some(match self {
            Self::NotWasm { detail } => Self::NotWasm { detail: detail.clone() },
            Self::UnknownImport { names } => Self::UnknownImport { names: names.clone() },
            Self::NoEntryPoint => Self::NoEntryPoint,
            Self::Compile { detail } => Self::Compile { detail: detail.clone() },
            Self::TooCostly { needs } => Self::TooCostly { needs: needs.clone() },
            Self::Failed { .. }
            | Self::TimedOut { .. }
            | Self::NoCompiler
            | Self::NotCompiled { .. }
            | Self::Unfit { .. }
            | Self::OtherSettings { .. }
            | Self::Io { .. } => return None,
        })
    }
}

/// Lists missing imports, one line for each origin, with an alternative.
pub fn explain_imports(names: &[String]) -> Vec<String> {
    /// The imports that a line names; a module for a browser has hundreds.
    const NAMED_MAX: usize = 5;
    let mut origins: Vec<(String, Vec<String>)> = Vec::new();
    for name in names {
        let is_mangled = name.rsplit_once('@').is_some_and(|(_, version)| version.matches('.').count() > 2)
            && !name.contains("-rc.");
        let origin = match origin_of(name) {
            _ if is_mangled => "the module lacks its `component-type` section; build it without stripping custom sections",
            Some(ref origin) => origin,
            None if name.contains(':') => {
                "not an interface of Dhow; add a container that exports it to the Pod, or a dependency to `spin.toml`, or run it on a device that provides it"
            }
            None => "from the program's own host, or an undefined symbol; link a definition into the program. If a module imports an interface under this label, make it a component",
        }
        .to_owned();
        match origins.iter_mut().find(|(known, _)| *known == origin) {
            Some((_, names)) => names.push(format!("`{name}`")),
            None => origins.push((origin, vec![format!("`{name}`")])),
        }
    }
    let line = |(origin, names): (String, Vec<String>)| match names.split_at_checked(NAMED_MAX) {
        Some((named, more @ [_, ..])) => format!("{} and {} more ({origin})", named.join(", "), more.len()),
        _ => format!("{} ({origin})", names.join(", ")),
    };
    origins.into_iter().map(line).collect()
}

/// A program's outside, with everything it imports known to be there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shape {
    /// Of this machine's own code.
    pub(crate) family: EngineFamily,
    /// A core module that must be made a component first.
    pub(crate) adapt: bool,
}

/// Reads the outside of a program and refuses what cannot run on a node whose machine offers these interfaces.
pub(crate) fn inspect(wasm: &[u8], interfaces: &[Interface]) -> Result<Shape, LoadError> {
    shape_of(wasm, |name| interfaces.iter().any(|interface| interface.serves(name)))
}

/// The same for a node whose machine may offer more than this one: Dhow's interfaces for hardware, and every
/// interface but those of WASI and Dhow.
#[cfg(feature = "compiler")]
pub(crate) fn inspect_for_others(wasm: &[u8]) -> Result<Shape, LoadError> {
    let is_foreign = |name: &str| name.contains(':') && !["wasi:", "dhow:"].iter().any(|own| name.starts_with(own));
    shape_of(wasm, |name| is_foreign(name) || dhow_interfaces::is_hardware_import(name))
}

fn shape_of(wasm: &[u8], offers: impl Fn(&str) -> bool) -> Result<Shape, LoadError> {
    let outside = ImportsExports::read_program(wasm)?;
    let mut names = missing(&outside);
    names.retain(|name| !offers(name));
    if !names.is_empty() {
        return Err(LoadError::UnknownImport { names });
    }
    let family = family_of(&outside).ok_or(LoadError::NoEntryPoint)?;
    Ok(Shape { family, adapt: outside.encoding == Encoding::Module && !is_preview1_command(&outside) })
}

/// Whether a core module with an entry point has no interfaces, so that it runs as it is.
fn is_preview1_command(outside: &ImportsExports) -> bool {
    outside.family().is_none() && !outside.imports.iter().any(|name| name.contains(':') || !name.contains('.'))
}

/// The interfaces and functions that no node offers, sorted.
pub(crate) fn missing(outside: &ImportsExports) -> Vec<String> {
    let interfaces: BTreeSet<&str> = missing_imports(outside).map(|import| outside.interface_of(import)).collect();
    interfaces.into_iter().map(str::to_owned).collect()
}

/// The names or labels of the imports that no node offers, sorted.
pub(crate) fn missing_imports(outside: &ImportsExports) -> impl Iterator<Item = &String> {
    let is_command = is_preview1_command(outside);
    let known = move |import: &str| {
        let name = outside.interface_of(import);
        is_known_import(name)
            || is_stubbed_import(name)
            || outside.only_types.contains(import)
            || preview1_functions().contains(name)
            || (is_command && is_p1_extension(name))
    };
    outside.imports.iter().filter(move |import| !known(import))
}

fn family_of(outside: &ImportsExports) -> Option<EngineFamily> {
    let command = EngineFamily { entry: EntryPoint::Command, wasi: outside.imported_wasi(), code: Code::Native };
    outside.family().or_else(|| outside.exports.contains("_start").then_some(command))
}

/// How the program is entered, if it can be.
pub(crate) fn entry_of(outside: &ImportsExports) -> Option<EntryPoint> {
    let entry = family_of(outside)?.entry;
    Some(if has_only_event_handlers(outside.exports.iter().map(String::as_str)) { EntryPoint::Events } else { entry })
}

/// Whether these exports include an event handler and no HTTP handler. Some toolchains add `wasi:cli/run` to every
/// program, so that does not count.
fn has_only_event_handlers<'a>(exports: impl Iterator<Item = &'a str>) -> bool {
    let exports: Vec<&str> = exports.collect();
    let is_http = |name: &&str| name.starts_with("wasi:http/") || *name == SpinHandlerPre::INTERFACE;
    exports.iter().any(|name| event_export(name).is_some()) && !exports.iter().any(is_http)
}

/// Describes the file's actual format if it is not WebAssembly.
pub(crate) fn non_wasm_reason(wasm: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(&wasm[..wasm.len().min(64)]);
    let text = text.trim_start();
    Some(match wasm {
        [] => "the file is empty".to_owned(),
        [0, b'a', b's', b'm', ..] => return None,
        // Wasmtime's compiled code is an ELF file of an operating system that it has given a number of its own.
        [0x7f, b'E', b'L', b'F', _, _, _, 200, ..] => {
            "it is precompiled code (`.cwasm`), which is specific to one engine and processor; push the original \
             `.wasm`"
                .to_owned()
        }
        [0x7f, b'E', b'L', b'F', ..] => "it is a Linux executable; build it for the target `wasm32-wasip2`".to_owned(),
        [0x1f, 0x8b, ..] => "it is a gzip archive; an image layer must be the bare `.wasm` file".to_owned(),
        _ if text.starts_with("(module") || text.starts_with("(component") => {
            "it is WebAssembly text; convert it to binary first (`wasm-tools parse`)".to_owned()
        }
        _ => format!("it starts with the bytes {:02x?} instead of `\\0asm`", &wasm[..wasm.len().min(8)]),
    })
}

/// The top-level import and export names of a module or component. Imports of a module are `module.name`, or
/// the interfaces that it has as a component.
pub(crate) struct ImportsExports {
    pub(crate) encoding: Encoding,
    pub(crate) imports: BTreeSet<String>,
    pub(crate) exports: BTreeSet<String>,
    /// The imports that consist only of types, and so need no provider.
    pub(crate) only_types: BTreeSet<String>,
    /// The interface of each import that is a label.
    pub(crate) labels: BTreeMap<String, String>,
}

impl ImportsExports {
    /// The interface of a label, or else the import itself.
    pub(crate) fn interface_of<'a>(&'a self, import: &'a str) -> &'a str {
        self.labels.get(import).map_or(import, String::as_str)
    }

    /// How a component is entered, and what it must be linked with: WASI 0.3 as soon as anything of it is mentioned. One
    /// that can be entered in several ways is an HTTP program before a command, and of 0.3 before 0.2.
    pub(crate) fn family(&self) -> Option<EngineFamily> {
        // Other release candidates, such as `0.3.0-rc-1`, are incompatible with the release.
        let released = |patch: &str| !patch.contains('-');
        let exports = |interface: &str| {
            self.exports.iter().any(|name| released_name(name).strip_prefix(interface).is_some_and(released))
        };
        let found = [
            ("wasi:http/handler@0.3.", EntryPoint::Http, Wasi::P3),
            ("wasi:http/incoming-handler@0.2.", EntryPoint::Http, Wasi::P2),
            (SpinHandlerPre::INTERFACE, EntryPoint::Http, Wasi::P2),
            ("wasi:cli/run@0.3.", EntryPoint::Command, Wasi::P3),
            ("wasi:cli/run@0.2.", EntryPoint::Command, Wasi::P2),
        ]
        .into_iter()
        .find_map(|(interface, entry, wasi)| exports(interface).then_some((entry, wasi)));
        // Event handlers get an instance for each call, so they use the engines of HTTP programs.
        let (entry, of) = match self.exports.iter().filter_map(|name| event_export(name)).max() {
            Some(wasi) => (EntryPoint::Http, found.map_or(wasi, |(_, of)| of.max(wasi))),
            None => found?,
        };
        Some(EngineFamily { entry, wasi: self.imported_wasi().max(of), code: Code::Native })
    }

    fn imported_wasi(&self) -> Wasi {
        self.imports.iter().filter_map(|name| required_wasi(self.interface_of(name))).max().unwrap_or(Wasi::P2)
    }

    /// Reads a file that may be anything.
    pub(crate) fn read_program(wasm: &[u8]) -> Result<Self, LoadError> {
        bundle::read(wasm)?.map_or_else(|| Self::read_one(wasm), |members| Ok(bundle::outside(&members)))
    }

    /// Reads a file without looking into a bundle.
    pub(crate) fn read_one(wasm: &[u8]) -> Result<Self, LoadError> {
        if let Some(detail) = non_wasm_reason(wasm) {
            return Err(LoadError::NotWasm { detail });
        }
        bounds::check(wasm)?;
        Self::read(wasm).map_err(|error| features::invalid(wasm, &error))
    }

    fn read(wasm: &[u8]) -> Result<Self, wasmparser::BinaryReaderError> {
        let [imports, exports, only_types] = Default::default();
        let mut outside = Self { encoding: Encoding::Module, imports, exports, only_types, labels: BTreeMap::new() };
        let mut core_imports = Vec::new();
        let mut core_exports = Vec::new();
        let mut has_metadata = false;
        let mut depth = 0_u32;
        let mut types = TypeImports::default();
        for payload in Parser::new(0).parse_all(wasm) {
            let payload = payload?;
            if depth == 0 {
                types.note(wasm, &payload)?;
            }
            match payload {
                Payload::CustomSection(section) => has_metadata |= section.name().starts_with(interfaces::METADATA),
                Payload::Version { encoding, .. } if depth == 0 => outside.encoding = encoding,
                Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
                Payload::End(_) => depth = depth.saturating_sub(1),
                Payload::ImportSection(section) if depth == 0 => {
                    for import in section.into_imports() {
                        let import = import?;
                        core_imports.push((import.module, import.name));
                    }
                }
                Payload::ExportSection(section) if depth == 0 => {
                    for export in section {
                        core_exports.push(export?.name);
                    }
                }
                Payload::ComponentImportSection(section) if depth == 0 => {
                    for import in section {
                        let name = import?.name;
                        outside.imports.insert(name.name.to_owned());
                        outside
                            .labels
                            .extend(name.implements.map(|interface| (name.name.to_owned(), interface.to_owned())));
                    }
                }
                Payload::ComponentExportSection(section) if depth == 0 => {
                    for export in section {
                        outside.exports.insert(export?.name.name.to_owned());
                    }
                }
                _ => {}
            }
        }
        if outside.encoding == Encoding::Module {
            (outside.imports, outside.exports) = interfaces::of_module(&core_imports, &core_exports, has_metadata);
        }
        Ok(Self { only_types: types.names, ..outside })
    }
}

/// What a preview 1 module may import, as the adapter itself says.
fn preview1_functions() -> &'static BTreeSet<String> {
    static NAMES: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
        let adapter = ImportsExports::read(ADAPTER).expect("the adapter is a valid module");
        adapter.exports.iter().map(|name| format!("{PREVIEW1}.{name}")).collect()
    });
    &NAMES
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inspect(wasm: &[u8]) -> Result<Shape, LoadError> {
        super::inspect(wasm, &[])
    }

    fn refusal(wasm: &[u8]) -> String {
        match inspect(wasm) {
            Ok(shape) => panic!("{shape:?} was accepted"),
            Err(error) => error.to_string(),
        }
    }

    fn wat(text: &str) -> Vec<u8> {
        wat::parse_str(text).unwrap()
    }

    #[test]
    fn what_is_not_wasm_is_told_apart() {
        let whole = wat("(module (func (export \"_start\")))");
        for (bytes, part) in [
            (&b""[..], "the file is empty"),
            (b"\x7fELF\x02\x01", "wasm32-wasip2"),
            (b"\x1f\x8b\x08", "gzip"),
            (b"  (module)", "wasm-tools parse"),
            (b"<!doctype html>", "starts with the bytes [3c, 21"),
            (&whole[..whole.len() - 3], "truncated after"),
            (b"\0asm\x09\0\0\0", "unknown binary version"),
        ] {
            let message = refusal(bytes);
            assert!(message.contains(part), "{message}");
        }
    }

    #[test]
    fn all_missing_imports_are_named() {
        let module = wat(r#"(module (import "env" "b" (func)) (import "env" "a" (func))
                (import "wasi_snapshot_preview1" "fd_write" (func (param i32 i32 i32 i32) (result i32)))
                (import "wasi_snapshot_preview1" "sock_addr_local" (func)) (func (export "_start")))"#);
        let Err(LoadError::UnknownImport { names }) = inspect(&module) else { panic!("accepted") };
        assert_eq!(names, ["env.a", "env.b", "wasi_snapshot_preview1.sock_addr_local"]);
        let component = wat(r#"(component (import "wasi:nn/graph@0.2.0" (instance)) (import "acme" (func)))"#);
        let Err(LoadError::UnknownImport { names }) = inspect(&component) else { panic!("accepted") };
        assert_eq!(names, ["acme", "wasi:nn/graph@0.2.0"]);
    }

    #[test]
    fn missing_imports_are_grouped_by_origin() {
        let imports: String = (1..=7).map(|n| format!(r#"(import "wbg" "f{n}" (func))"#)).collect();
        let others = r#"(import "env" "magic" (func)) (import "wasi:http/types@0.2.0" "f" (func))"#;
        let message = refusal(&wat(&format!("(module {imports} {others})")));
        for part in [
            "`env.magic` (from the program's own host",
            "`wasi:http/types@0.2.0.f` (the module lacks its `component-type` section",
            "`wbg.f5` and 2 more (from wasm-bindgen",
        ] {
            assert!(message.contains(part), "{message}");
        }
    }

    #[test]
    fn an_import_of_only_types_needs_no_provider() {
        let component = wat(r#"(component
            (import "a:b/resources" (instance $r (export "r" (type (sub resource)))))
            (alias export $r "r" (type $r))
            (import "a:b/types" (instance (type $t (enum "x")) (export "t" (type (eq $t))) (export "r" (type (eq $r)))))
            (import "a:b/functions" (instance (type $t u8) (export "t" (type (eq $t))) (export "f" (func)))))"#);
        let Err(LoadError::UnknownImport { names }) = inspect(&component) else { panic!("accepted") };
        assert_eq!(names, ["a:b/functions", "a:b/resources"]);
    }

    #[test]
    fn a_machine_offers_interfaces_of_its_own_and_a_compiler_does_not_judge_those_of_others() {
        let run = r#"(instance $i) (export "wasi:cli/run@0.2.0" (instance $i))"#;
        let program = wat(&format!(r#"(component (import "acme:printer/paper@1.0.0" (instance)) {run})"#));
        let printer = Interface::new("acme:printer/paper@1.2.0");
        super::inspect(&program, &[printer]).unwrap();
        assert!(matches!(inspect(&program), Err(LoadError::UnknownImport { .. })));
        #[cfg(feature = "compiler")]
        {
            inspect_for_others(&program).unwrap();
            let wasi = wat(&format!(r#"(component (import "wasi:nn/graph@0.2.0" (instance)) {run})"#));
            assert!(matches!(inspect_for_others(&wasi), Err(LoadError::UnknownImport { .. })));
        }
    }

    #[test]
    fn the_entry_point_is_told_from_the_exports() {
        let start = wat("(module (func (export \"_start\")))");
        let shape = |entry, wasi, adapt| Shape { family: EngineFamily { entry, wasi, code: Code::Native }, adapt };
        assert_eq!(inspect(&start).unwrap(), shape(EntryPoint::Command, Wasi::P2, false));
        for library in ["(module (func (export \"_initialize\")))", "(component)"] {
            assert!(matches!(inspect(&wat(library)), Err(LoadError::NoEntryPoint)));
        }
        let command = "wasi:cli/run@";
        let http = "wasi:http/incoming-handler@";
        for (exports, entry, wasi) in [
            (vec![format!("{command}0.2.3")], EntryPoint::Command, Wasi::P2),
            (vec![format!("{command}0.2.3"), format!("{http}0.2.0")], EntryPoint::Http, Wasi::P2),
            (vec![format!("{command}0.3.0")], EntryPoint::Command, Wasi::P3),
            (vec![format!("{command}0.2.0"), format!("{command}0.3.1")], EntryPoint::Command, Wasi::P3),
            (vec!["wasi:http/handler@0.3.0".to_owned()], EntryPoint::Http, Wasi::P3),
        ] {
            let exports: String = exports.iter().map(|name| format!("(export \"{name}\" (instance $i))")).collect();
            let component = wat(&format!("(component (instance $i) {exports})"));
            assert_eq!(inspect(&component).unwrap(), shape(entry, wasi, false), "{exports}");
        }
        assert!(matches!(
            inspect(&wat(r#"(component (instance $i) (export "wasi:cli/run@0.3.0-rc-1" (instance $i)))"#)),
            Err(LoadError::NoEntryPoint)
        ));
    }
}
