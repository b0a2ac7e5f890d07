//! The compiler process itself: reads one program, sets its own limits, and writes native code.

use std::fs::{self, File};
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};

use dhow_host::Wasi;
use dhow_runtime_contract::code::CodeFormat;
use rustix::process::{Resource, Rlimit, getpriority_process, getrlimit, setpriority_process, setrlimit};
use wasmparser::WasmFeatures;

use crate::compat::first_format;
use crate::compile::features::{refuse_shared_memory, used_of};
use crate::compile::limits::CompileLimits;
use crate::compile::linkers::{EngineFamily, OF_WASI_0_3_1, WIDE_ARITHMETIC, settings};
use crate::compile::process::{CODE_LOW_MEMORY, CODE_TIME, CompileReport, REPORT_PREFIX, UNCONFINED_PREFIX, read};
use crate::compile::program::{self, LoadError};
use crate::compile::target::{Processor, Target};
use crate::compile::{adapt, bundle, candidates, compose, confine};

/// How often the child looks whether its parent is there, and at the clock.
const WATCH_EVERY: Duration = Duration::from_millis(250);
/// Behind the node and its guests, before what runs only on an idle machine.
const NICE: i32 = 10;

/// The family of a program and its code.
pub(crate) fn translate(from: &mut File, target: &Target) -> Result<(EngineFamily, Vec<u8>), LoadError> {
    let bytes = read(from)?;
    let shape = program::inspect_for_others(&bytes)?;
    refuse_shared_memory(&bytes)?;
    let is_first_format = target.format == CodeFormat::First;
    let mut bytes = match bundle::read(&bytes)? {
        Some(members) => compose::compose(&members)?,
        None if shape.adapt || (is_first_format && wasmparser::Parser::is_core_wasm(&bytes)) => adapt::adapt(&bytes)?,
        None => compose::resolve_labels(bytes)?,
    };
    candidates::release(&mut bytes).map_err(|error| refused(error.into()))?;
    let used = match target.processor {
        // Only this process's own release loads quick code, and validation would delay it.
        Processor::HostQuick => OF_WASI_0_3_1 | WIDE_ARITHMETIC,
        _ => used_of(&[OF_WASI_0_3_1, WIDE_ARITHMETIC, WasmFeatures::CM_ASYNC], &bytes, target)?,
    };
    // Only the engines for 0.3 have async functions, which a component may use without any interface of 0.3.
    let wasi = if used.contains(WasmFeatures::CM_ASYNC) { Wasi::P3 } else { shape.family.wasi };
    // From which allocator instances come makes no difference to the code: a pool need not be made for it.
    let mut settings = settings(wasi, target).map_err(refused)?;
    let is_module = wasmparser::Parser::is_core_wasm(&bytes);
    // Released agents refuse code that was compiled with a feature that they lack, even if it is unused.
    settings.wasm_features((OF_WASI_0_3_1 | WIDE_ARITHMETIC) - used, false);
    let engine = wasmtime::Engine::new(&settings).map_err(refused)?;
    let code = if is_module { engine.precompile_module(&bytes) } else { engine.precompile_component(&bytes) };
    let mut code = code.map_err(refused)?;
    if is_first_format {
        first_format::convert(&mut code).map_err(refused)?;
    }
    Ok((EngineFamily { wasi, code: target.code(), ..shape.family }, code))
}

fn refused(error: wasmtime::Error) -> LoadError {
    LoadError::Compile { detail: format!("{error:#}") }
}

/// The child's side: compiles what its standard input holds. Gives its exit code.
pub fn compile_worker(limits: CompileLimits, target: &Target) -> u8 {
    let answer = match bound(limits) {
        Err(error) => CompileReport::Failed(format!("setting the compiler's limits: {error}")),
        Ok(()) => match standard_files().map_err(|error| error.to_string()) {
            Err(why) => CompileReport::Failed(format!("opening the compiler's files: {why}")),
            Ok((from, to)) => work(from, to, target),
        },
    };
    report(&answer)
}

/// Ends a compiler process from any thread, because the node is short of memory.
pub fn abandon_compile(why: String) -> ! {
    report(&CompileReport::Failed(why));
    std::process::exit(CODE_LOW_MEMORY)
}

/// Sends the result to the parent, and returns the exit code.
fn report(answer: &CompileReport) -> u8 {
    let done = matches!(answer, CompileReport::Done(_));
    let text = serde_json::to_string(answer).expect("plain data serializes to JSON");
    let mut stderr = io::stderr().lock();
    // Whoever does not hear it sees the exit code.
    let said = writeln!(stderr, "\n{REPORT_PREFIX}{text}").and_then(|()| stderr.flush());
    u8::from(!done || said.is_err())
}

fn work(mut from: File, mut to: File, target: &Target) -> CompileReport {
    if let Err(why) = confine::confine() {
        writeln!(io::stderr(), "{UNCONFINED_PREFIX}{why}").ok();
    }
    match translate(&mut from, target) {
        Ok((family, code)) => match to.write_all(&code) {
            Ok(()) => CompileReport::Done(family.suffix().to_owned()),
            Err(error) => CompileReport::Failed(format!("writing the code: {error}")),
        },
        Err(LoadError::NotWasm { detail }) => CompileReport::NotWasm(detail),
        Err(LoadError::UnknownImport { names }) => CompileReport::UnknownImport(names),
        Err(LoadError::NoEntryPoint) => CompileReport::NoEntryPoint,
        Err(LoadError::Compile { detail }) => CompileReport::Compile(detail),
        Err(LoadError::Failed { why }) => CompileReport::Failed(why),
        Err(other) => CompileReport::Failed(other.to_string()),
    }
}

/// Standard input and output as files, without the buffers and locks of `std::io`.
fn standard_files() -> io::Result<(File, File)> {
    use std::os::fd::AsFd;
    let from = io::stdin().as_fd().try_clone_to_owned()?;
    let to = io::stdout().as_fd().try_clone_to_owned()?;
    Ok((from.into(), to.into()))
}

/// Bounds this process: writable memory, processor time, time, and its parent's life.
fn bound(limits: CompileLimits) -> io::Result<()> {
    let CompileLimits { memory_bytes, cpu_s, wall_s, .. } = limits;
    // Address space that is only reserved does not count; writable pages do, also untouched ones.
    limit(Resource::Data, memory_bytes, memory_bytes)?;
    limit(Resource::Cpu, cpu_s, cpu_s.saturating_add(1))?;
    limit(Resource::Core, 0, 0)?;
    // When the machine runs out of memory the kernel ends a compiler before the agent with all its guests. Only Linux has
    // this file.
    fs::write("/proc/self/oom_score_adj", "1000").ok();
    // Raising an inherited priority needs privileges.
    setpriority_process(None, getpriority_process(None)?.max(NICE))?;
    let parent = std::os::unix::process::parent_id();
    let began = Instant::now();
    thread::Builder::new().name("watch".to_owned()).spawn(move || {
        loop {
            thread::sleep(WATCH_EVERY);
            if began.elapsed() >= Duration::from_secs(wall_s) || std::os::unix::process::parent_id() != parent {
                std::process::exit(CODE_TIME);
            }
        }
    })?;
    Ok(())
}

/// Sets a limit, but keeps a lower inherited one, which only a privileged process could raise.
fn limit(resource: Resource, soft: u64, hard: u64) -> io::Result<()> {
    let hard = getrlimit(resource).maximum.map_or(hard, |inherited| inherited.min(hard));
    Ok(setrlimit(resource, Rlimit { current: Some(soft.min(hard)), maximum: Some(hard) })?)
}
