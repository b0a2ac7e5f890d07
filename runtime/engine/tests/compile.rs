//! Tests compilation in a subprocess. This test re-executes itself as that subprocess, so it has its own `main`.
#![allow(clippy::disallowed_methods, reason = "tests have no tenants")]
#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

#[path = "containers/rig.rs"]
#[allow(dead_code, reason = "the container tests use the rest")]
mod rig;
#[path = "compile/tiers.rs"]
mod tiers;
#[path = "compile/versions.rs"]
mod versions;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use dhow_engine::{
    CompileLimits, CompileStage, Compiler, Config, Engine, LoadError, LoadOptions, Worker, compile_worker,
};
use libtest_mimic::{Arguments, Trial};
use tokio::sync::mpsc;

const VERB: &str = "compile-worker";

/// Makes a test of each call of an async function, named after the call.
macro_rules! trials {
    ($($call:expr,)*) => {
        vec![$(Trial::test(stringify!($call).trim_end_matches("()"), || {
            tokio::runtime::Runtime::new()?.block_on($call);
            Ok(())
        })),*]
    };
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let [verb, control @ .., limits, target] = args.as_slice()
        && verb == VERB
    {
        if control == ["--escape"] {
            return try_to_escape(limits, target);
        }
        control.iter().for_each(|control| tiers::pause_if_asked(control.as_ref(), target));
        return compile_worker(limits.parse().unwrap(), &target.parse().unwrap()).into();
    }
    let trials = trials![
        a_child_makes_the_same_code_and_is_not_asked_again(),
        what_a_child_refuses_is_told_as_by_the_engine(),
        a_program_that_is_too_costly_ends_its_child_only(),
        a_refusal_stands_and_a_fault_of_the_node_does_not(),
        a_child_has_only_its_input_and_output(),
        an_unprivileged_child_keeps_a_lower_priority_and_lower_limits(),
        tiers::a_large_handler_serves_from_quick_code_and_then_from_optimized_code("http.wasm"),
        tiers::a_large_handler_serves_from_quick_code_and_then_from_optimized_code("http3.wasm"),
        tiers::a_node_takes_the_code_of_its_cluster_or_else_compiles_for_itself(),
        tiers::quick_code_is_interrupted_metered_and_limited(),
        tiers::a_program_with_a_feature_that_winch_lacks_is_optimized_at_once(),
        tiers::a_shared_runtime_gets_quick_code_only_if_optimizing_fails(),
        tiers::a_small_program_does_not_wait_for_large_ones(),
        tiers::optimization_gives_way_to_a_first_compile_and_outlives_its_command(),
        tiers::a_namespace_does_not_wait_for_the_backlog_of_another(),
        tiers::a_container_pays_for_its_compiles_within_its_limit(),
        tiers::a_handler_that_was_replaced_is_not_optimized(),
        tiers::a_later_start_retries_an_optimization_that_the_node_failed(),
        versions::the_code_for_released_agents_does_not_change(),
        versions::wide_arithmetic_is_compiled_for_all_but_the_first_format(),
        versions::code_for_another_version_stays_until_the_update_ends("here"),
        versions::code_for_another_version_stays_until_the_update_ends("remote"),
        versions::prepared_code_is_loaded_without_a_compiler(),
        versions::an_upgraded_agent_starts_offline_with_its_earlier_code(),
    ];
    libtest_mimic::run(&Arguments::from_args(), trials).exit_code()
}

/// Compiles, and then lists what the process and an older thread of it can still do.
fn try_to_escape(limits: &str, target: &str) -> ExitCode {
    let (binary, parent) = (std::env::current_exe().unwrap(), rustix::process::getppid().unwrap());
    let attempts = move || {
        let all = [
            ("read", std::fs::File::open(&binary).is_ok()),
            ("stat", binary.exists()),
            ("socket", std::os::unix::net::UnixDatagram::unbound().is_ok()),
            ("spawn", std::process::Command::new(&binary).arg("--list").spawn().is_ok()),
            ("signal", rustix::process::test_kill_process(parent).is_ok()),
        ];
        all.into_iter().filter(|(_, works)| *works).map(|(name, _)| name).collect::<Vec<_>>()
    };
    let ((compiled, wait), in_thread) = (std::sync::mpsc::channel(), attempts.clone());
    let older = std::thread::spawn(move || wait.recv().map(|()| in_thread()).unwrap());
    let code = compile_worker(limits.parse().unwrap(), &target.parse().unwrap());
    compiled.send(()).unwrap();
    writeln!(std::io::stderr(), "possible: {:?} {:?}", attempts(), older.join().unwrap()).ok();
    code.into()
}

async fn a_child_has_only_its_input_and_output() {
    let dir = tempfile::tempdir().unwrap();
    let wasm = wat::parse_str(r#"(module (memory (export "memory") 1) (func (export "_start")))"#).unwrap();
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .args([VERB, "--escape", &CompileLimits::default().to_string(), "host"])
        .stdin(std::fs::File::open(file(dir.path(), "x.wasm", &wasm)).unwrap())
        .output();
    let output = output.unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && output.stdout.starts_with(b"\x7fELF"), "{said}");
    assert!(said.ends_with("possible: [] []\n"), "{said}");
}

/// An engine whose compiler is this very test.
fn engine(dir: &Path, limits: CompileLimits) -> Engine {
    let program = std::env::current_exe().unwrap();
    let worker = Worker { program, args: vec![VERB.into()], limits };
    Engine::new(Config { compiler: Compiler::Worker(worker), ..Config::new(dir.join("compiled")) }).unwrap()
}

fn file(dir: &Path, name: &str, bytes: &[u8]) -> PathBuf {
    let path = dir.join(name);
    std::fs::write(&path, bytes).unwrap();
    path
}

/// The compiled files, without those that are being written.
fn compiled(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir.join("compiled")).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

async fn a_child_makes_the_same_code_and_is_not_asked_again() {
    let dir = tempfile::tempdir().unwrap();
    let wasm = file(
        dir.path(),
        "x.wasm",
        &wat::parse_str("(module (memory (export \"memory\") 1) (func (export \"_start\")))").unwrap(),
    );
    let engine = engine(dir.path(), CompileLimits::default());
    for first in [true, false] {
        let (observer, mut stages) = mpsc::channel(2);
        engine
            .load_with(&wasm, "sha256:a", LoadOptions { observer: Some(observer), ..LoadOptions::default() })
            .await
            .unwrap();
        assert_eq!(stages.try_recv().ok(), first.then_some(CompileStage::Compiling), "it is told when it is compiled");
    }
    let names = compiled(dir.path());
    assert!(matches!(names.as_slice(), [one] if one.starts_with("sha256-a.") && one.ends_with(".command.cwasm")));
    // An engine without a child finds it by the same name, and one whose child cannot be started does not need it.
    let here = Engine::new(Config::new(dir.path().join("here"))).unwrap();
    here.load(&wasm, "sha256:a").await.unwrap();
    assert_eq!(std::fs::read_dir(dir.path().join("here")).unwrap().count(), 1);
    let same = std::fs::read(dir.path().join("here").join(&names[0])).unwrap();
    assert_eq!(same, std::fs::read(dir.path().join("compiled").join(&names[0])).unwrap());
    let worker = Worker { program: "/none/such".into(), args: Vec::new(), limits: CompileLimits::default() };
    let config = Config { compiler: Compiler::Worker(worker), ..Config::new(dir.path().join("compiled")) };
    let again = Engine::new(config).unwrap();
    again.load(&wasm, "sha256:a").await.unwrap();
    assert!(matches!(again.load(&wasm, "sha256:b").await, Err(LoadError::Io { .. })));
    // What is removed is compiled again.
    let sizes = engine.compiled().unwrap();
    assert_eq!(sizes.keys().collect::<Vec<_>>(), ["sha256:a"]);
    engine.forget("sha256:a").await;
    assert_eq!(compiled(dir.path()), [""; 0]);
}

async fn an_unprivileged_child_keeps_a_lower_priority_and_lower_limits() {
    let drop_privileges = r#"[ "$(id -u)" != 0 ] || set -- setpriv --bounding-set=-sys_nice,-sys_resource "$@""#;
    for start in ["exec nice -n 15", "ulimit -t 30 && exec", "ulimit -d 900000 && exec"] {
        let dir = tempfile::tempdir().unwrap();
        let module = wat::parse_str(r#"(module (memory (export "memory") 1) (func (export "_start")))"#).unwrap();
        let script = format!(r#"{drop_privileges}; {start} "$@""#);
        let args = vec!["-c".into(), script.into(), "sh".into(), std::env::current_exe().unwrap().into(), VERB.into()];
        let worker = Worker { program: "/bin/sh".into(), args, limits: CompileLimits::default() };
        let config = Config { compiler: Compiler::Worker(worker), ..Config::new(dir.path().join("compiled")) };
        let loaded = Engine::new(config).unwrap().load(&file(dir.path(), "x.wasm", &module), "sha256:a").await;
        assert_eq!(loaded.err().map(|error| error.to_string()), None, "{start}");
    }
}

async fn what_a_child_refuses_is_told_as_by_the_engine() {
    let dir = tempfile::tempdir().unwrap();
    let engine = engine(dir.path(), CompileLimits::default());
    for (text, digest, part) in [
        (
            r#"(module (import "env" "f" (func)) (func (export "_start")))"#,
            "sha256:a",
            "has imports that no node provides: `env.f`",
        ),
        ("(module)", "sha256:b", "exports no entry point"),
    ] {
        let wasm = file(dir.path(), "x.wasm", &wat::parse_str(text).unwrap());
        let error = engine.load(&wasm, digest).await.err().unwrap().to_string();
        assert!(error.contains(part), "{error}");
    }
    let text = file(dir.path(), "x.wasm", b"text");
    assert!(matches!(engine.load(&text, "sha256:c").await, Err(LoadError::NotWasm { .. })));
    assert_eq!(compiled(dir.path()), [""; 0], "nothing is left of them");
}

async fn a_program_that_is_too_costly_ends_its_child_only() {
    let dir = tempfile::tempdir().unwrap();
    // One function of many branches: small to ship, seconds and hundreds of MiB to compile.
    let branches =
        "(if (i32.eqz (local.get 0)) (then (local.set 0 (i32.mul (local.get 0) (i32.const 3)))))\n".repeat(150_000);
    let text = format!("(module (memory (export \"memory\") 1) (func (export \"_start\") (local i32) {branches}))");
    let wasm = file(dir.path(), "bomb.wasm", &wat::parse_str(text).unwrap());
    let generous = CompileLimits::default();
    for (limits, expected) in [
        (
            CompileLimits { memory_bytes: 64 << 20, ..generous },
            "the module needs more than 64 MiB of memory to compile",
        ),
        (
            CompileLimits { memory_bytes_max: 24 << 20, ..generous },
            "the module needs more than the compiler's 24 MiB of memory (about 63 MiB) to compile",
        ),
        (CompileLimits { cpu_s: 1, ..generous }, "the module needs more than 1 s of CPU time to compile"),
        (CompileLimits { wall_s: 0, ..generous }, "the node is too busy to compile the program"),
    ] {
        let engine = engine(dir.path(), limits);
        let error = engine.load(&wasm, "sha256:bomb").await.err().unwrap().to_string();
        assert_eq!(error.split(':').next(), Some(expected));
        assert_eq!(compiled(dir.path()), [""; 0]);
        // The engine goes on.
        let small = file(
            dir.path(),
            "x.wasm",
            &wat::parse_str("(module (memory (export \"memory\") 1) (func (export \"_start\")))").unwrap(),
        );
        let loaded = engine.load(&small, "sha256:small").await;
        assert!(loaded.is_ok() || limits.wall_s == 0 || limits.memory_bytes_max < u64::MAX, "{:?}", loaded.err());
        drop(loaded);
        engine.forget("sha256:small").await;
    }
}

async fn a_refusal_stands_and_a_fault_of_the_node_does_not() {
    let dir = tempfile::tempdir().unwrap();
    let (compiler, this) = (dir.path().join("compiler"), std::env::current_exe().unwrap());
    let worker = Worker { program: compiler.clone(), args: vec![VERB.into()], limits: CompileLimits::default() };
    let config = Config { compiler: Compiler::Worker(worker), ..Config::new(dir.path().join("compiled")) };
    let engine = Engine::new(config).unwrap();
    let invalid = r#"(module (memory (export "memory") 1) (func (export "_start") i32.add))"#;
    let invalid = file(dir.path(), "invalid.wasm", &wat::parse_str(invalid).unwrap());
    let good = r#"(module (memory (export "memory") 1) (func (export "_start")))"#;
    let good = file(dir.path(), "good.wasm", &wat::parse_str(good).unwrap());
    std::os::unix::fs::symlink(&this, &compiler).unwrap();
    let first = engine.load(&invalid, "sha256:invalid").await.err().unwrap();
    assert!(matches!(first, LoadError::Compile { .. }), "{first}");
    // Whoever asked the compiler now would not get that answer.
    std::fs::remove_file(&compiler).unwrap();
    let (observer, mut stages) = mpsc::channel(2);
    let again = engine
        .load_with(&invalid, "sha256:invalid", LoadOptions { observer: Some(observer), ..LoadOptions::default() })
        .await
        .err()
        .unwrap();
    assert_eq!((again.to_string(), stages.try_recv().ok()), (first.to_string(), None));
    assert!(matches!(engine.load(&good, "sha256:good").await, Err(LoadError::Io { .. })));
    std::os::unix::fs::symlink(&this, &compiler).unwrap();
    engine.load(&good, "sha256:good").await.unwrap();
}
