//! Tests WASI preview 1. The tests of `files.rs` cover its limits and accounting.

mod extensions;

use dhow_engine::{Io, LoadError};
use dhow_runtime_contract::{ContainerSpec, Exit, Scratch};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::rig::{Net, load, rig, run, spec, with_data};

const BADF: i32 = 8;
const INVAL: i32 = 28;
const NAMETOOLONG: i32 = 37;
const NOTSOCK: i32 = 57;
const SPIPE: i32 = 70;
/// The exit code of a trap.
const TRAPPED: i32 = 139;

/// A module with one page of memory that exits with the value of `body`. Address 0 holds a list of one buffer, the text
/// `hi` at 8.
fn module(body: &str) -> String {
    let imports = [
        ("environ_sizes_get", "i32 i32"),
        ("fd_close", "i32"),
        ("fd_prestat_get", "i32 i32"),
        ("fd_renumber", "i32 i32"),
        ("fd_seek", "i32 i64 i32 i32"),
        ("fd_write", "i32 i32 i32 i32"),
        ("path_create_directory", "i32 i32 i32"),
        ("poll_oneoff", "i32 i32 i32 i32"),
        ("random_get", "i32 i32"),
        ("sock_shutdown", "i32 i32"),
    ];
    let import = |(name, params)| {
        format!(r#"(import "wasi_snapshot_preview1" "{name}" (func ${name} (param {params}) (result i32)))"#)
    };
    format!(
        r#"(module {} (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
            (memory (export "memory") 1)
            (data (i32.const 0) "\08\00\00\00\02\00\00\00hi")
            (func (export "_start") {body} call $exit))"#,
        imports.map(import).concat()
    )
}

/// A call with `i32` arguments.
fn call(name: &str, arguments: &[i32]) -> String {
    let arguments: Vec<String> = arguments.iter().map(|argument| format!("(i32.const {argument})")).collect();
    format!("(call ${name} {})", arguments.concat())
}

async fn run_body(body: &str, spec: ContainerSpec) -> (Exit, String) {
    run(&rig().load_wat(&module(body)).await.unwrap(), spec, Net::new().pod(2)).await
}

/// The runtimes of Go and AssemblyScript treat all memory beyond their data as their heap.
#[tokio::test]
async fn the_host_keeps_no_state_in_the_memory_of_a_module() {
    let write = call("fd_write", &[1, 0, 1, 16]);
    let overwrite = "(memory.fill (i32.const 32) (i32.const 255) \
                     (i32.sub (i32.shl (memory.size) (i32.const 16)) (i32.const 32)))";
    let body =
        format!("{write} drop {} drop {overwrite} {write} drop memory.size", call("environ_sizes_get", &[16, 20]));
    let (exit, output) = run_body(&body, spec(&[])).await;
    assert_eq!((exit.code, output.as_str()), (1, "hihi"), "{exit:?}");
}

#[tokio::test]
async fn a_bad_call_gets_an_errno_or_a_trap() {
    let dir = tempfile::tempdir().unwrap();
    let write = |fd| call("fd_write", &[fd, 0, 1, 16]);
    let cases = [
        (write(99), BADF),
        (write(-1), BADF),
        (write(0), BADF),
        (write(3), BADF),
        (format!("{} drop {}", call("fd_close", &[1]), write(1)), BADF),
        (format!("{} drop {}", call("fd_renumber", &[1, 3]), write(3)), 0),
        (format!("{} drop {}", call("fd_renumber", &[1, 3]), write(1)), BADF),
        (call("fd_renumber", &[1, 99]), BADF),
        (call("fd_prestat_get", &[3, 16]), 0),
        (call("fd_prestat_get", &[4, 16]), BADF),
        ("(call $fd_seek (i32.const 1) (i64.const 0) (i32.const 0) (i32.const 16))".to_owned(), SPIPE),
        (call("sock_shutdown", &[99, 1]), BADF),
        (call("sock_shutdown", &[1, 1]), NOTSOCK),
        (call("path_create_directory", &[3, 0, i32::MAX]), NAMETOOLONG),
        (call("poll_oneoff", &[64, 64, 0, 16]), INVAL),
        (call("poll_oneoff", &[64, 64, 4097, 16]), INVAL),
        // Only the first 1,024 buffers are used, and they lie within the memory.
        (call("fd_write", &[1, 64, i32::MAX, 16]), 0),
        (call("fd_write", &[1, 65_536, 1, 16]), TRAPPED),
        (format!("(i32.store (i32.const 4) (i32.const -1)) {}", write(1)), TRAPPED),
        (call("random_get", &[0, -1]), TRAPPED),
        ("i32.const 200".to_owned(), 200),
        ("i32.const -1".to_owned(), 255),
    ];
    for (body, code) in cases {
        let (exit, _) = run_body(&body, with_data(dir.path(), false, &[])).await;
        assert_eq!(exit.code, code, "{body}: {exit:?}");
    }
}

#[tokio::test]
async fn a_function_of_the_wrong_type_is_refused() {
    let import = r#"(module (import "wasi_snapshot_preview1" "fd_close" (func)) (func (export "_start")))"#;
    let error = rig().load_wat(import).await.err().unwrap().to_string();
    assert!(error.contains("wasi_snapshot_preview1::fd_close"), "{error}");
    let start = rig().load_wat(r#"(module (func (export "_start") (param i32)))"#).await;
    assert!(matches!(start, Err(LoadError::NoEntryPoint)));
}

#[tokio::test]
async fn files_and_terminals_behave_as_in_posix() {
    for tty in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (guest_stdout, mut stdout) = tokio::io::duplex(1024);
        let (stdin, stderr) = (Box::new(tokio::io::empty()), Box::new(tokio::io::sink()));
        let io = Io::Streams { stdin: Some(stdin), stdout: Box::new(guest_stdout), stderr, tty };
        let container =
            rig().engine.start(&load("posix").await, with_data(dir.path(), false, &[]), io, Net::new().pod(2));
        let mut output = String::new();
        stdout.read_to_string(&mut output).await.unwrap();
        let exit = container.wait().await;
        assert_eq!((exit.code, output), (0, format!("terminal: {tty} {tty}\n")), "{exit:?}");
    }
}

#[tokio::test]
async fn a_read_only_mount_cannot_be_changed() {
    let (dir, tool) = (tempfile::tempdir().unwrap(), load("tool1").await);
    std::fs::write(dir.path().join("f"), "text").unwrap();
    for (args, expected) in [
        (&["tool", "write", "/data/f", "other"][..], "error: ReadOnlyFilesystem\n"),
        (&["tool", "link", "f", "/data/g"], "error: ReadOnlyFilesystem\n"),
        (&["tool", "read", "/data/f"], "text\n"),
    ] {
        assert_eq!(run(&tool, with_data(dir.path(), true, args), Net::new().pod(2)).await.1, expected);
    }
}

#[tokio::test]
async fn a_scratch_directory_is_created_when_a_module_writes_to_it() {
    let dir = tempfile::tempdir().unwrap();
    let host = dir.path().join("tmp");
    let scratch = Scratch { host: host.clone(), guest: "/tmp".to_owned(), files: Vec::new(), read_only: false };
    let tool = load("tool1").await;
    for (args, exists) in [(&["tool", "read", "/tmp/f"][..], false), (&["tool", "write", "/tmp/f", "text"], true)] {
        run(&tool, ContainerSpec { scratch: vec![scratch.clone()], ..spec(args) }, Net::new().pod(2)).await;
        assert_eq!(host.exists(), exists, "{args:?}");
    }
}

#[tokio::test]
async fn polling_reports_the_timer_or_the_input_whichever_is_first() {
    const TIMER: i32 = 1;
    const INPUT: i32 = 2;
    for (nanos, input, expected) in [(0, "", TIMER), (1_000_000, "", TIMER), (u64::MAX, "x", INPUT)] {
        // Two subscriptions at 64 and 112. The exit code is 10 times the number of events, plus the first one's tag.
        let body = format!(
            "(i64.store (i32.const 64) (i64.const {TIMER})) (i64.store (i32.const 88) (i64.const {nanos}))
             (i64.store (i32.const 112) (i64.const {INPUT})) (i32.store8 (i32.const 120) (i32.const 1))
             {} drop (i32.add (i32.mul (i32.load (i32.const 16)) (i32.const 10)) (i32.load (i32.const 256)))",
            call("poll_oneoff", &[64, 256, 2, 16])
        );
        let (mut stdin, guest_stdin) = tokio::io::duplex(16);
        let (stdout, stderr) = (Box::new(tokio::io::sink()), Box::new(tokio::io::sink()));
        let io = Io::Streams { stdin: Some(Box::new(guest_stdin)), stdout, stderr, tty: false };
        let program = rig().load_wat(&module(&body)).await.unwrap();
        let container = rig().engine.start(&program, spec(&[]), io, Net::new().pod(2));
        container.running().await.unwrap();
        stdin.write_all(input.as_bytes()).await.ok();
        assert_eq!(container.wait().await.code, 10 + expected, "{nanos} ns");
    }
}
