//! Tests the compile queue, quick code and its replacement. Files in a directory tell the compiler processes when to
//! pause, so the order of events is fixed.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use dhow_engine::{
    CodeRequest, CompileLimits, CompileStage, CompiledCode, Compiler, LoadError, LoadOptions, Need, NotCompiled,
    Program, RemoteCompiler, Worker,
};
use dhow_runtime_contract::{ContainerSpec, FaultReason};
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::VERB;
use crate::rig::{Net, Rig, guests, memory_limit, spec, until};

/// Padding that makes a program large.
const PADDING_BYTES: usize = 2 << 20;
const EMPTY: &str = r#"(module (memory (export "memory") 1) (func (export "_start")))"#;

/// Runs in the compiler process: records the compile of a large program, and fails or waits if the test asks.
pub(crate) fn pause_if_asked(control: &Path, target: &str) {
    if fs::metadata("/dev/stdin").unwrap().len() < PADDING_BYTES as u64 {
        return;
    }
    let mut log = fs::File::options().create(true).append(true).open(control.join("log")).unwrap();
    log.write_all(format!("{target} ").as_bytes()).unwrap();
    if control.join(format!("{target} fails")).exists() {
        std::process::exit(1);
    }
    while control.join(target).exists() {
        std::thread::sleep(Duration::from_millis(5));
    }
}

struct Node {
    rig: Rig,
    control: TempDir,
}

impl Node {
    fn new() -> Self {
        Self::in_cluster(None)
    }

    fn in_cluster(cluster_compiler: Option<RemoteCompiler>) -> Self {
        let control = tempfile::tempdir().unwrap();
        let (program, args) = (std::env::current_exe().unwrap(), vec![VERB.into(), control.path().into()]);
        let worker = Worker { program, args, limits: CompileLimits::default() };
        let rig = Rig::with(|config| {
            config.compiler = Compiler::Worker(worker);
            config.cluster_compiler = cluster_compiler;
        });
        Self { rig, control }
    }

    fn pause(&self, target: &str) {
        fs::write(self.control.path().join(target), "").unwrap();
    }

    fn resume(&self, target: &str) {
        fs::remove_file(self.control.path().join(target)).unwrap();
    }

    /// The targets of the large compiles that have begun.
    fn compiles(&self) -> String {
        fs::read_to_string(self.control.path().join("log")).unwrap_or_default()
    }

    fn cache(&self) -> Vec<PathBuf> {
        fs::read_dir(self.rig.dir.path().join("cache")).unwrap().map(|entry| entry.unwrap().path()).collect()
    }

    fn load(&self, name: &str, wasm: &[u8]) -> (JoinHandle<Result<Program, LoadError>>, mpsc::Receiver<CompileStage>) {
        self.load_with(name, wasm, LoadOptions::default())
    }

    fn load_with(
        &self,
        name: &str,
        wasm: &[u8],
        options: LoadOptions,
    ) -> (JoinHandle<Result<Program, LoadError>>, mpsc::Receiver<CompileStage>) {
        let (path, digest) = (self.rig.dir.path().join(name), format!("sha256:{name}"));
        if !path.exists() {
            fs::write(&path, wasm).unwrap();
        }
        let (engine, (observer, stages)) = (self.rig.engine.clone(), mpsc::channel(2));
        let options = LoadOptions { observer: Some(observer), ..options };
        (tokio::spawn(async move { engine.load_with(&path, &digest, options).await }), stages)
    }

    async fn loaded(&self, name: &str, wasm: &[u8]) -> Program {
        self.load(name, wasm).0.await.unwrap().unwrap()
    }
}

/// Appends a custom section of 2 MiB.
fn large(mut wasm: Vec<u8>) -> Vec<u8> {
    wasm.extend([0, 0x80, 0x80, 0x80, 1]);
    wasm.resize(wasm.len() + PADDING_BYTES, 0);
    wasm
}

fn wat(text: &str) -> Vec<u8> {
    wat::parse_str(text).unwrap()
}

/// Changes a response in a program's file, so that code compiled from now on can be told apart.
fn change_greeting(path: &Path) {
    let mut wasm = fs::read(path).unwrap();
    while let Some(at) = wasm.windows(6).position(|bytes| bytes == b"hello\n") {
        wasm[at] = b'H';
    }
    fs::File::options().write(true).open(path).unwrap().write_all(&wasm).unwrap();
}

pub(crate) async fn a_large_handler_serves_from_quick_code_and_then_from_optimized_code(guest: &str) {
    let (node, net) = (Node::new(), Net::new());
    node.pause("host");
    let wasm = large(fs::read(guests().join(guest)).unwrap());
    let program = node.loaded("a", &wasm).await;
    assert!(!program.is_optimized() && node.cache().is_empty());
    let container = node.rig.start(&program, spec(&[]), net.pod(2));
    container.running().await.unwrap();
    let ask = async |path| net.request("10.64.0.2:8080", path, "text").await.1;
    assert_eq!([ask("/upper").await, ask("/").await], ["TEXT", "hello\n"]);
    assert_eq!(net.request("10.64.0.2:8080", "/panic", "").await.0, 500);
    assert_eq!(container.last_fault().unwrap().reason, FaultReason::Trapped);
    change_greeting(&node.rig.dir.path().join("a"));
    node.resume("host");
    until(|| program.is_optimized()).await;
    assert_eq!(node.cache().len(), 1);
    assert_eq!(ask("/").await, "Hello\n", "the running container uses the optimized code");
    container.kill();
    container.wait().await;
    drop(program);
    assert!(node.loaded("a", &wasm).await.is_optimized());
    assert_eq!(node.compiles(), "quick host ");
}

pub(crate) async fn a_shared_runtime_gets_quick_code_only_if_optimizing_fails() {
    let (node, wasm) = (Node::new(), large(wat(EMPTY)));
    let load = |name| node.load_with(name, &wasm, LoadOptions { is_shared: true, ..LoadOptions::default() }).0;
    assert!(!load("a").await.unwrap().unwrap().is_quick());
    assert_eq!(node.compiles(), "host ");
    fs::write(node.control.path().join("host fails"), "").unwrap();
    assert!(load("b").await.unwrap().unwrap().is_quick());
}

/// A control node that behaves as the name of the program says.
async fn control_node(wanted: CodeRequest) -> Result<CompiledCode, NotCompiled> {
    let kind = match (wanted.digest.trim_start_matches("sha256:"), wanted.need) {
        ("slow", Need::IfReady) => std::future::pending().await,
        ("ready" | "local", _) | ("slow" | "later" | "runtime" | "without-winch", Need::Optional) => {
            Compiler::InProcess.compile_for(&wanted.settings[0], &wanted.wasm, &wanted.to).unwrap()
        }
        ("unfit", _) => {
            fs::write(&wanted.to, "no code").unwrap();
            "command.cwasm".to_owned()
        }
        ("unsigned", _) => return Err(NotCompiled::Failed("the signature is wrong".to_owned())),
        ("refused", _) => return Err(NotCompiled::Refused("it is too large".to_owned())),
        _ => return Err(NotCompiled::Declined),
    };
    Ok(CompiledCode { kind })
}

pub(crate) async fn a_node_takes_the_code_of_its_cluster_or_else_compiles_for_itself() {
    let tail_call = r#"(module (memory (export "memory") 1) (func $f) (func (export "_start") (return_call $f)))"#;
    let cases = [
        ("ready", false, ""),
        ("later", true, "quick "),
        ("slow", true, "quick "),
        ("runtime", false, ""),
        ("without-winch", false, "quick "),
        ("declined", true, "quick host "),
        ("unfit", true, "quick host "),
        ("unsigned", true, "quick host "),
        ("refused", true, "quick host "),
        ("local", true, "quick host "),
    ];
    let check = async |(name, starts_quick, own_compiles)| {
        // SAFETY: the code comes from `compile_for`, or is refused before it runs.
        let (node, net) = (Node::in_cluster(Some(unsafe { RemoteCompiler::new(control_node) })), Net::new());
        let wasm = large(wat(if name == "without-winch" { tail_call } else { EMPTY }));
        let options = LoadOptions { is_shared: name == "runtime", is_local: name == "local", ..LoadOptions::default() };
        let program = node.load_with(name, &wasm, options).0.await.unwrap().unwrap();
        assert_eq!(program.is_quick(), starts_quick, "{name}");
        until(|| program.is_optimized()).await;
        assert_eq!((node.compiles().as_str(), node.cache().len()), (own_compiles, 1), "{name}");
        assert_eq!(node.rig.start(&program, spec(&[]), net.pod(2)).wait().await.code, 0, "{name}");
    };
    futures_util::future::join_all(cases.map(check)).await;
}

pub(crate) async fn quick_code_is_interrupted_metered_and_limited() {
    let (node, net) = (Node::new(), Net::new());
    node.pause("host");
    let command = |body: &str| large(wat(&format!(r#"(module (memory (export "memory") 1) {body})"#)));
    let spin = node.loaded("spin", &command(r#"(func (export "_start") (loop (br 0)))"#)).await;
    let container = node.rig.start(&spin, spec(&[]), net.pod(2));
    until(|| container.usage().cpu_ns >= 20_000_000).await;
    container.kill();
    assert_eq!(container.wait().await.code, 137);
    for (name, body, message) in [
        ("hog", r#"(func (export "_start") (drop (memory.grow (i32.const 100))))"#, "memory limit"),
        ("recursion", r#"(func $f (export "_start") (call $f))"#, "stack"),
        ("bounds", r#"(func (export "_start") (drop (i32.load (i32.const 70000))))"#, "out of bounds"),
    ] {
        let program = node.loaded(name, &command(body)).await;
        let spec = ContainerSpec { bounds: memory_limit(1 << 20), ..spec(&[]) };
        let exit = node.rig.start(&program, spec, net.pod(3)).wait().await;
        assert!(!program.is_optimized() && !spin.is_optimized() && exit.message.contains(message), "{name}: {exit:?}");
    }
}

pub(crate) async fn a_program_with_a_feature_that_winch_lacks_is_optimized_at_once() {
    let (node, net) = (Node::new(), Net::new());
    let tail_call = r#"(module (memory (export "memory") 1) (func $f) (func (export "_start") (return_call $f)))"#;
    let program = node.loaded("a", &large(wat(tail_call))).await;
    assert!(program.is_optimized());
    assert_eq!(node.rig.start(&program, spec(&[]), net.pod(2)).wait().await.code, 0);
    assert_eq!(node.compiles(), "quick host ");
}

pub(crate) async fn a_small_program_does_not_wait_for_large_ones() {
    let node = Node::new();
    node.pause("quick");
    let (first, mut first_stages) = node.load("a", &large(wat(EMPTY)));
    assert_eq!(first_stages.recv().await, Some(CompileStage::Compiling));
    let (replica, mut replica_stages) = node.load("a", &[]);
    assert_eq!(replica_stages.recv().await, Some(CompileStage::Compiling));
    let (second, mut second_stages) = node.load("b", &large(wat(EMPTY)));
    assert_eq!(second_stages.recv().await, Some(CompileStage::Queued));
    let (small, mut small_stages) = node.load("c", &wat(EMPTY));
    assert_eq!(small_stages.recv().await, Some(CompileStage::Compiling));
    assert!(small.await.unwrap().unwrap().is_optimized());
    // The compile is not lost with the Pod that started it.
    first.abort();
    node.resume("quick");
    replica.await.unwrap().unwrap();
    assert_eq!(second_stages.recv().await, Some(CompileStage::Compiling));
    second.await.unwrap().unwrap();
    assert_eq!(node.compiles().matches("quick").count(), 2);
}

pub(crate) async fn optimization_gives_way_to_a_first_compile_and_outlives_its_command() {
    let node = Node::new();
    node.pause("host");
    let wasm = large(wat(EMPTY));
    node.loaded("a", &wasm).await;
    until(|| node.compiles() == "quick host ").await;
    node.loaded("small", &wat(EMPTY)).await;
    // The paused process would never end by itself.
    until(|| node.compiles() == "quick host host ").await;
    let again = node.loaded("a", &wasm).await;
    assert!(!again.is_optimized());
    node.resume("host");
    until(|| again.is_optimized()).await;
    assert_eq!((node.compiles().as_str(), node.cache().len()), ("quick host host ", 2));
}

pub(crate) async fn a_later_start_retries_an_optimization_that_the_node_failed() {
    let (node, wasm) = (Node::new(), large(wat(EMPTY)));
    node.pause("quick");
    let (first, _stages) = node.load("a", &wasm);
    until(|| node.compiles() == "quick ").await;
    fs::remove_file(node.rig.dir.path().join("a")).unwrap();
    node.resume("quick");
    let first = first.await.unwrap().unwrap();
    assert!(first.optimization().await.unwrap_err().contains("No such file"));
    let second = node.loaded("a", &wasm).await;
    second.optimization().await.unwrap();
    assert!(second.is_quick() && !second.as_command().unwrap().is_quick());
    assert_eq!(node.compiles(), "quick host ");
}

pub(crate) async fn a_handler_that_was_replaced_is_not_optimized() {
    let node = Node::new();
    node.loaded("old", &large(fs::read(guests().join("http.wasm")).unwrap())).await;
    // Optimizations take their turns in order.
    let later = node.loaded("later", &large(wat(EMPTY))).await;
    until(|| later.is_optimized()).await;
    assert_eq!(node.compiles(), "quick quick host ");
}

pub(crate) async fn a_namespace_does_not_wait_for_the_backlog_of_another() {
    let (node, wasm) = (Node::new(), large(wat(EMPTY)));
    node.pause("quick");
    let (first, mut stages) = node.load("first", &wasm);
    assert_eq!(stages.recv().await, Some(CompileStage::Compiling));
    let (queued, mut stages) = node.load("common", &wasm);
    assert_eq!(stages.recv().await, Some(CompileStage::Queued));
    let (other, _) =
        node.load_with("common", &wasm, LoadOptions { namespace: "other".into(), ..LoadOptions::default() });
    until(|| node.compiles() == "quick quick ").await;
    node.resume("quick");
    for load in [first, queued, other] {
        load.await.unwrap().unwrap();
    }
    assert_eq!(node.compiles().matches("quick").count(), 2, "each program is compiled once");
}

pub(crate) async fn a_container_pays_for_its_compiles_within_its_limit() {
    let (node, net) = (Node::new(), Net::new());
    let wasm = fs::read(guests().join("tool.wasm")).unwrap();
    let mut limited = spec(&["tool", "sleep"]);
    limited.bounds.cpu_limit_m = Some(2_000);
    let container = node.rig.start(&node.loaded("own", &wasm).await, limited, net.pod(2));
    container.running().await.unwrap();
    let (account, before_ns) = (node.rig.engine.compile_account(&container), container.usage().cpu_ns);
    let options = LoadOptions { account: Some(account.clone()), ..LoadOptions::default() };
    assert!(node.load_with("file", &large(wasm), options).0.await.unwrap().unwrap().is_optimized());
    until(|| container.usage().cpu_ns >= before_ns + 30_000_000).await;
    // At two cores, this takes half an hour.
    account.charge(Duration::from_secs(3_600));
    assert!(tokio::time::timeout(Duration::from_millis(50), account.settled()).await.is_err());
    container.kill();
    account.settled().await;
}
