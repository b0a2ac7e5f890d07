//! Describes traps with a backtrace, and writes core dumps.

use std::fmt::Write as _;
use std::fs;
use std::io;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use dhow_files::Access;
use dhow_health::phrase::Phrase;
use dhow_host::{Guest, HeldByHost, NodeOutOfMemory, OutOfMemory};
use dhow_runtime_contract::Computation;
use dhow_tasks::{Share, Shares};
use tokio::time::timeout;
use wasmtime::{
    AsContext, FrameInfo, GcHeapOutOfMemory, HeapType, Store, ThrownException, Trap, WasmBacktrace, WasmCoreDump,
};

use crate::io::output::Sink;

/// Memory above which no dump is written: it would be made in memory once more before it is on the disk.
const CORE_BYTES_MAX: u64 = 512 << 20;
/// Dumps that are written at a time: each is in memory twice until it is on the disk.
static CORES: LazyLock<Shares> = LazyLock::new(|| Shares::new(1));
/// How long a dump waits for the one before it. A container is not started again until its dump is there.
const CORE_TURN_MAX: Duration = Duration::from_secs(10);
/// Frames of a backtrace that are shown; the innermost ones tell the story.
const FRAMES_MAX: usize = 20;
/// Frames that are looked for: one more tells that there are more.
pub(crate) const FRAMES_FOUND_MAX: NonZeroUsize = NonZeroUsize::new(FRAMES_MAX + 1).expect("the sum is at least one");
/// What stands for those that are not shown.
const REST: &str = "\n  … and more";
/// A container's status has room for 4 KiB of termination message, and others want some of it.
const TEXT_BYTES_MAX: usize = 2048;
/// A symbol of a generic function can have a thousand characters.
const NAME_BYTES_MAX: usize = 160;

/// Describes the failure if a guest ran out of memory.
pub(crate) fn out_of_memory(error: &wasmtime::Error) -> Option<String> {
    // Wasmtime discards our refusal to grow this heap, collects garbage, and fails with its own error if that is not enough.
    if error.is::<GcHeapOutOfMemory<()>>() {
        return Some("memory limit reached: the garbage-collected heap is full and cannot grow".to_owned());
    }
    if let Some(kill) = error.downcast_ref::<NodeOutOfMemory>() {
        return Some(kill.to_string());
    }
    error.is::<OutOfMemory>().then(|| cause(error))
}

fn cause(error: &wasmtime::Error) -> String {
    match error.downcast_ref::<HeldByHost>() {
        Some(held) => format!("{}; {held}", error.root_cause()),
        None => error.root_cause().to_string(),
    }
}

/// A trap with its cause and the functions it happened in.
pub(crate) fn describe(error: &wasmtime::Error) -> String {
    let mut text = match error.downcast_ref::<Trap>() {
        // Async bindings before that version cancel operations in a way that the component model forbids since.
        Some(trap @ Trap::WaitableSyncAndAsync) => {
            format!("{trap}; rebuild the program and its SDK with `wit-bindgen` 0.59 or later")
        }
        Some(trap) => trap.to_string(),
        None if error.is::<ThrownException>() => "uncaught exception".to_owned(),
        None => cause(error),
    };
    let trace = error.downcast_ref::<WasmBacktrace>().map(WasmBacktrace::frames);
    let frames = trace.or_else(|| error.downcast_ref::<WasmCoreDump>().map(WasmCoreDump::frames)).unwrap_or_default();
    push_backtrace(&mut text, frames);
    text
}

/// Finds out where a running instance is. The CPU time of the result is zero.
pub(crate) fn locate(store: impl AsContext) -> Computation {
    let locate = || {
        let trace = WasmBacktrace::capture(store);
        let mut backtrace = String::new();
        push_backtrace(&mut backtrace, trace.frames());
        let function = trace.frames().first().and_then(|frame| lines_of(frame).into_iter().next());
        Computation { cpu_ms: 0, function, backtrace }
    };
    // SAFETY: it suspends nothing. The instance must not run out of memory for the debug information that this reads.
    unsafe { dhow_heap::with_owner(None, locate) }
}

fn push_backtrace(text: &mut String, frames: &[FrameInfo]) {
    if frames.is_empty() {
        return;
    }
    text.push_str(&Phrase::Backtrace.to_string());
    let lines: Vec<String> = frames.iter().flat_map(lines_of).collect();
    for (number, line) in lines.iter().enumerate() {
        let next = format!("\n  {number}: {line}");
        if number >= FRAMES_MAX || text.len() + next.len() + REST.len() > TEXT_BYTES_MAX {
            text.push_str(REST);
            break;
        }
        text.push_str(&next);
    }
}

/// Whether an instance that failed with this error and memory size should get a core dump.
pub(crate) fn should_dump_core(error: &wasmtime::Error, held_bytes: u64) -> bool {
    held_bytes <= CORE_BYTES_MAX && error.is::<WasmCoreDump>()
}

/// Writes a core dump of a guest that trapped, and notes it in the container's log.
pub(crate) async fn write_core_dump(store: Store<Guest>, error: wasmtime::Error, path: PathBuf, sink: &Sink) {
    let namespace = store.data().net().identity().namespace.clone();
    let Some(_turn) = core_turn(&namespace).await else {
        return sink.note("skipped a core dump because other containers' core dumps were being written");
    };
    // Hundreds of MiB may have to be written.
    let written = tokio::task::spawn_blocking(move || write_core(store, &error, &path));
    match written.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic())) {
        Ok(()) => sink.note("wrote a core dump"),
        Err(why) => sink.note(&format!("writing a core dump failed: {why}")),
    }
}

async fn core_turn(namespace: &str) -> Option<Share> {
    timeout(CORE_TURN_MAX, CORES.wait(namespace)).await.ok()
}

/// Writes the memory, the globals and the stack of the guest to a file, in the form that Wasm debuggers read
/// (<https://github.com/WebAssembly/tool-conventions/blob/main/Coredump.md>).
fn write_core(mut store: Store<Guest>, error: &wasmtime::Error, path: &Path) -> io::Result<()> {
    let Some(dump) = error.downcast_ref::<WasmCoreDump>() else { return Ok(()) };
    // Wasmtime panics when it serializes such a global.
    let holds_exceptions = |global: &wasmtime::Global| {
        global
            .ty(&store)
            .content()
            .as_ref()
            .is_some_and(|reference| matches!(reference.heap_type().top(), HeapType::Exn))
    };
    if dump.globals().iter().any(holds_exceptions) {
        return Err(io::Error::other("the program has a global of the type `exnref`"));
    }
    let bytes = dump.serialize(&mut store, "program");
    drop(store);
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    dhow_files::write(path, &bytes, Access::Private)
}

/// A frame, and those of the functions that the compiler put into it, innermost first.
fn lines_of(frame: &FrameInfo) -> Vec<String> {
    let own = || frame.func_name().map_or_else(|| format!("function {}", frame.func_index()), name);
    if frame.symbols().is_empty() {
        return vec![own()];
    }
    let symbols = frame.symbols().iter().map(|symbol| {
        let mut line = symbol.name().map_or_else(own, name);
        if let Some(file) = symbol.file() {
            line.push_str(&place(file, symbol.line()));
        }
        line
    });
    symbols.collect()
}

/// ` at src/main.rs:7`. Of a long path its end tells more.
fn place(file: &str, line: Option<u32>) -> String {
    let mut parts = file.rsplit('/');
    let mut short: Vec<&str> = parts.by_ref().take(3).collect();
    if parts.next().is_some_and(|more| !more.is_empty()) {
        short.push("…");
    }
    short.reverse();
    let mut text = format!(" at {}", short.join("/"));
    if let Some(line) = line {
        // Writing to a text does not fail.
        let _written = write!(text, ":{line}");
    }
    text
}

/// A symbol as its author wrote it, without the hash that Rust's have.
fn name(symbol: &str) -> String {
    let mut text = format!("{:#}", rustc_demangle::demangle(symbol));
    if text.len() > NAME_BYTES_MAX {
        text.truncate(text.floor_char_boundary(NAME_BYTES_MAX));
        text.push('…');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use wasmtime::{Engine, Instance, Module, Store};

    /// What is said of a module whose `run` traps.
    fn said(module: &str) -> String {
        let engine = Engine::new(
            &crate::compile::linkers::settings(dhow_host::Wasi::P2, &crate::Target::here(crate::Code::Native)).unwrap(),
        )
        .unwrap();
        let module = Module::new(&engine, wat::parse_str(module).unwrap()).unwrap();
        let mut store = Store::new(&engine, ());
        store.set_epoch_deadline(1);
        let instance = Instance::new(&mut store, &module, &[]).unwrap();
        let run = instance.get_typed_func::<(), ()>(&mut store, "run").unwrap();
        describe(&run.call(&mut store, ()).unwrap_err())
    }

    #[test]
    fn a_trap_names_its_kind_and_the_functions_it_happened_in() {
        let text = said(
            r#"(module
                (func $_ZN3app4load17h0123456789abcdefE (drop (i32.div_s (i32.const 1) (i32.const 0))))
                (func $main (call 0))
                (func (export "run") (call $main)))"#,
        );
        assert_eq!(
            text,
            "wasm trap: integer divide by zero\nwasm backtrace:\n  0: app::load\n  1: main\n  2: function 2"
        );
    }

    #[test]
    fn a_program_of_outdated_bindings_is_told_the_remedy() {
        let text = describe(&Trap::WaitableSyncAndAsync.into());
        assert!(text.starts_with("wasm trap: ") && text.contains("`wit-bindgen` 0.59 or later"), "{text}");
    }

    #[test]
    fn a_long_story_is_cut_to_what_a_status_holds() {
        let text = said(r#"(module (func $f (export "run") (call $f)))"#);
        assert!(text.starts_with("wasm trap: call stack exhausted\nwasm backtrace:\n  0: f\n"), "{text}");
        assert!(text.ends_with("\n  19: f\n  … and more"), "{text}");
        let long = "x".repeat(3000);
        let calls: String = (0..30).map(|n| format!("(func ${long}{n} (call {}))", n + 1)).collect();
        let text = said(&format!("(module {calls} (func ${long} unreachable) (export \"run\" (func 0)))"));
        assert!(text.len() <= TEXT_BYTES_MAX, "{}", text.len());
        assert!(text.contains("xxx…\n") && text.ends_with(REST), "{text}");
    }

    #[tokio::test(start_paused = true)]
    async fn one_dump_is_written_at_a_time() {
        let first = core_turn("a").await.unwrap();
        assert!(core_turn("a").await.is_none());
        let (next, ()) = tokio::join!(core_turn("a"), async { drop(first) });
        assert!(next.is_some());
    }

    #[test]
    fn places_are_the_ends_of_paths() {
        for (file, line, expected) in [
            ("src/main.rs", Some(7), " at src/main.rs:7"),
            ("/a/src/main.rs", Some(7), " at a/src/main.rs:7"),
            ("/rustc/59807/library/std/src/panicking.rs", None, " at …/std/src/panicking.rs"),
        ] {
            assert_eq!(place(file, line), expected);
        }
    }
}
