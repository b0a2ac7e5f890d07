//! Tests the code that is compiled for other versions of a node.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use dhow_engine::{
    Code, CodeNeeds, CodeRequest, CompileLimits, CompiledCode, Compiler, Config, Engine, NotCompiled, RemoteCompiler,
    Worker,
};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::{VERB, compiled, file};

/// A preview 1 command that accesses memory, calls the runtime and has a loop to interrupt.
const MODULE: &str = r#"(module
    (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
    (memory (export "memory") 1)
    (func (export "_start") (loop (br_if 0 (i32.load (memory.grow (i32.const 1))))) (call $exit (i32.const 3))))"#;
/// A component for the engines of WASI 0.3.
const COMPONENT: &str = r#"(component
    (core module $m (memory 1)) (core instance (instantiate $m))
    (instance $i) (export "wasi:cli/run@0.3.0" (instance $i)))"#;

/// Settings, and the start of the digest of both programs' kinds and code.
const RELEASED: &str = "\
48.0.8-1-x86_64 5438632dbbec0c5a
48.0.8-1-aarch64 c7ef5701485a61fd
48.0.8-1-pulley64 2ffd576524706b09
48.0.8-1-pulley32 515996c95cfdb7b1
48.0.11-2-x86_64 b851fbeaaea84596
48.0.11-2-aarch64 3cbab206897b6106
48.0.11-2-pulley64 2d4a6a6cc066024d
48.0.11-2-pulley32 dedbf6d8bce38228
48.0.11-2-x86_64.small 7610180ee86eb1d5
48.0.11-2-aarch64.small 39a6a0a0f7d302ca
48.0.11-2-pulley64.small 50c8e7e1e05dbc19
";

fn worker() -> Compiler {
    let program = std::env::current_exe().unwrap();
    Compiler::Worker(Worker { program, args: vec![VERB.into()], limits: CompileLimits::default() })
}

fn open(dir: &Path, compiler: Compiler, keep_other_code: bool) -> Engine {
    Engine::new(Config { compiler, keep_other_code, ..Config::new(dir.join("compiled")) }).unwrap()
}

pub(crate) async fn the_code_for_released_agents_does_not_change() {
    let dir = tempfile::tempdir().unwrap();
    let (to, mut found) = (dir.path().join("code"), String::new());
    for (settings, _) in RELEASED.lines().filter_map(|line| line.split_once(' ')) {
        let mut hash = Sha256::new();
        for text in [MODULE, COMPONENT] {
            let wasm = file(dir.path(), "x.wasm", &wat::parse_str(text).unwrap());
            hash.update(worker().compile_for(&settings.parse().unwrap(), &wasm, &to).unwrap());
            hash.update(tokio::fs::read(&to).await.unwrap());
        }
        writeln!(found, "{settings} {:016x}", u64::from_be_bytes(hash.finalize()[..8].try_into().unwrap())).unwrap();
    }
    assert!(found == RELEASED, "follow \"Changing the format\" in docs/internals/compiled-code.md:\n{found}");
}

pub(crate) async fn wide_arithmetic_is_compiled_for_all_but_the_first_format() {
    let text = r#"(module (memory (export "memory") 1) (func (export "_start"))
        (func (export "f") (param i64 i64) (result i64 i64)
            (i64.mul_wide_s (i64.mul_wide_u (local.get 0) (local.get 1)))
            (i64.add128 (local.get 0) (local.get 1)) (i64.sub128 (local.get 1) (local.get 0))))"#;
    let dir = tempfile::tempdir().unwrap();
    let wasm = file(dir.path(), "x.wasm", &wat::parse_str(text).unwrap());
    let compile = |settings: &str| worker().compile_for(&settings.parse().unwrap(), &wasm, &dir.path().join("code"));
    for processor in ["x86_64", "aarch64", "pulley64", "pulley32"] {
        compile(&format!("48.0.11-2-{processor}")).unwrap();
    }
    let error = compile("48.0.8-1-x86_64").unwrap_err().to_string();
    assert!(error.contains("wide arithmetic (upgrade the agent)"), "{error}");
}

/// `compiler` is `here` or `remote`.
pub(crate) async fn code_for_another_version_stays_until_the_update_ends(compiler: &str) {
    let fetch = |wanted: CodeRequest| {
        let kind = Compiler::InProcess.compile_for(&wanted.settings[0], &wanted.wasm, &wanted.to).unwrap();
        std::future::ready(Ok(CompiledCode { kind }))
    };
    // SAFETY: the code comes from `compile_for`.
    let compiler = if compiler == "here" { worker() } else { Compiler::Remote(unsafe { RemoteCompiler::new(fetch) }) };
    let dir = tempfile::tempdir().unwrap();
    let (dir, binary) = (dir.path(), std::env::current_exe().unwrap());
    let (engine, wasm) = (open(dir, compiler, false), file(dir, "x.wasm", &wat::parse_str(MODULE).unwrap()));
    let _running = engine.load(&wasm, "sha256:running").await.unwrap();
    for digest in ["sha256:init", "sha256:deleted"] {
        engine.load(&wasm, digest).await.unwrap();
    }
    let (of_pods, names) = (BTreeSet::from(["sha256:init".to_owned()]), || BTreeSet::from_iter(compiled(dir)));
    let own = names();

    let same: CodeNeeds = serde_json::from_str(&CodeNeeds::own_json()).unwrap();
    engine.prepare_for(Path::new("/missing"), &same, &of_pods).await.unwrap();
    assert_eq!(names(), own);

    let need = |target: &str| json!({"settings": format!("48.0.11-2-{target}"), "target": target, "later": 1});
    let other = json!({"native": need("aarch64.small"), "pulley": need("pulley64.small")});
    engine.prepare_for(&binary, &serde_json::from_value(other).unwrap(), &of_pods).await.unwrap();
    let both = names();
    // Every release must derive this name from these settings, whichever Rust built it.
    let added: Vec<&str> = both.difference(&own).filter_map(|name| name.rsplitn(4, '.').last()).collect();
    assert_eq!(added, ["sha256-init.e8179008b0e451cf", "sha256-running.e8179008b0e451cf"]);

    let restarted = open(dir, Compiler::Nowhere, true);
    restarted.load(&wasm, "sha256:running").await.unwrap();
    assert_eq!(names(), both);
    restarted.remove_other_code().unwrap();
    assert_eq!(names(), own);
}

pub(crate) async fn prepared_code_is_loaded_without_a_compiler() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, binary) = (dir.path(), std::env::current_exe().unwrap());
    let (old, wasm) = (open(dir, worker(), false), file(dir, "x.wasm", &wat::parse_str(MODULE).unwrap()));
    let _running = old.load(&wasm, "sha256:a").await.unwrap();
    // Pulley stands in for the settings of a new version, because this build can load it.
    let mut needs: serde_json::Value = serde_json::from_str(&CodeNeeds::own_json()).unwrap();
    needs["native"] = needs["pulley"].clone();
    let (needs, none): (CodeNeeds, _) = (serde_json::from_value(needs).unwrap(), BTreeSet::new());
    let config = Config { compiler: Compiler::Nowhere, code: Code::Pulley, ..Config::new(dir.join("compiled")) };
    let new = Engine::new(config).unwrap();

    let error = old.prepare_for(Path::new("/missing"), &needs, &none).await.unwrap_err();
    assert!(error.to_string().contains("`sha256:a`"), "{error}");
    assert!(new.load(&wasm, "sha256:a").await.is_err());
    old.prepare_for(&binary, &needs, &none).await.unwrap();
    new.load(&wasm, "sha256:a").await.unwrap();
}

pub(crate) async fn an_upgraded_agent_starts_offline_with_its_earlier_code() {
    let agent = |dir: &Path, is_online: bool| {
        let fetch = move |wanted: CodeRequest| {
            let compile = || Compiler::InProcess.compile_for(&wanted.settings[0], &wanted.wasm, &wanted.to).unwrap();
            let code = is_online.then(|| CompiledCode { kind: compile() });
            std::future::ready(code.ok_or_else(|| NotCompiled::Failed("offline".to_owned())))
        };
        // SAFETY: the code comes from `compile_for`.
        open(dir, Compiler::Remote(unsafe { RemoteCompiler::new(fetch) }), false)
    };
    let dir = tempfile::tempdir().unwrap();
    let (dir, wasm) = (dir.path(), file(dir.path(), "x.wasm", &wat::parse_str(MODULE).unwrap()));
    let engine = agent(dir, true);
    let running = engine.load(&wasm, "sha256:a").await.unwrap();
    let current = compiled(dir);
    let need = |target: &str| json!({"settings": format!("48.0.11-2-{target}"), "target": target});
    let released = json!({"native": need(std::env::consts::ARCH), "pulley": need("pulley64")});
    engine
        .prepare_for(Path::new("/missing"), &serde_json::from_value(released).unwrap(), &BTreeSet::new())
        .await
        .unwrap();
    drop((running, engine));
    tokio::fs::remove_file(dir.join("compiled").join(&current[0])).await.unwrap();

    agent(dir, false).load(&wasm, "sha256:a").await.unwrap();
    assert_ne!(compiled(dir), current);
    agent(dir, true).load(&wasm, "sha256:a").await.unwrap();
    agent(dir, false).load(&wasm, "sha256:a").await.unwrap();
    assert_eq!(compiled(dir), current);
}
