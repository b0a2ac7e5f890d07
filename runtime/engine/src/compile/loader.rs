//! Loads each program once: from memory, from the cache on disk, or by compiling it.
//!
//! A large program is first compiled with Winch, which takes a seventh of Cranelift's time. A background task then
//! optimizes it and hands the result to its containers. Only optimized code is kept on disk. Before each of these two
//! steps, the node tries to get the cluster's code instead (`remote`).

pub(crate) mod prepare;
mod remote;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dhow_tasks::Shares;
use dhow_types::Chain;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedMutexGuard, mpsc, oneshot};

use crate::compile::account::CompileAccount;
use crate::compile::cache::{Cache, CodeFile};
use crate::compile::go;
use crate::compile::process::Compiler;
use crate::compile::program::{Linked, LoadError, Optimization, Program};
use crate::compile::progress::{CompileStage, Progress};
use crate::compile::queue::{CompileJob, CompileQueue, Size};
use crate::compile::remote_compiler::{Need, RemoteCompiler};

/// The pause before each attempt to optimize, in which the program starts and serves its first requests undisturbed.
const OPTIMIZE_AFTER: Duration = Duration::from_secs(2);
/// Maximum failures of an optimization for reasons outside the program, such as a full disk. After that the program
/// keeps its quick code until it is loaded again.
const OPTIMIZE_FAILURES_MAX: u32 = 3;
/// Programs that are read from the cache on disk at a time, each on one of the guests' file threads. Others wait.
const READS_MAX: usize = 8;

/// On whose behalf a program is loaded.
#[derive(Default)]
pub struct LoadOptions {
    /// The namespace whose share of the compilers is used.
    pub namespace: String,
    /// Gets each stage if the program has to be compiled. A stage that the channel has no room for is dropped.
    pub observer: Option<mpsc::Sender<CompileStage>>,
    /// Pays for the compiler's time. The program is then optimized at once, so no work or use of its file follows.
    pub account: Option<CompileAccount>,
    /// Whether it is the runtime of many images. That is compiled so rarely that quick code is only the fallback.
    pub is_shared: bool,
    /// Whether no other node is likely to run it, so that the cluster's compiler would save nothing.
    pub is_local: bool,
}

/// The programs of a node.
pub(crate) struct Loader {
    cache: Cache,
    cluster_compiler: Option<RemoteCompiler>,
    queue: Arc<CompileQueue>,
    reads: Shares,
    /// Programs by digest, as long as something uses them.
    slots: Mutex<BTreeMap<String, Arc<Slot>>>,
    /// Where each program was last loaded from, until its code is removed.
    sources: Mutex<BTreeMap<String, Arc<Source>>>,
    /// Held while code for another version is fetched or compiled.
    preparing: tokio::sync::Mutex<()>,
    runtime: Handle,
}

/// The place of one program.
struct Slot {
    /// Admits one load for each namespace, so that replicas take one place in the queue.
    loads: Shares,
    /// Its lock makes concurrent loads wait for one compilation.
    program: Arc<tokio::sync::Mutex<WeakProgram>>,
    progress: Progress,
}

impl Default for Slot {
    fn default() -> Self {
        Self { loads: Shares::capped(usize::MAX / 2, 1), program: Arc::default(), progress: Progress::default() }
    }
}

#[derive(Default)]
struct WeakProgram {
    inner: Weak<Linked>,
    optimized: Weak<Optimization>,
}

impl WeakProgram {
    fn of(program: &Program) -> Self {
        let optimized = program.optimized.as_ref().map(Arc::downgrade).unwrap_or_default();
        Self { inner: Arc::downgrade(&program.inner), optimized }
    }

    fn upgrade(&self) -> Option<Program> {
        let optimized = self.optimized.upgrade();
        Some(Program { inner: self.inner.upgrade()?, optimized })
    }

    fn is_in_use(&self) -> bool {
        self.inner.strong_count() > 0
    }
}

/// A program's file, its digest, and who needs it.
struct Source {
    wasm: PathBuf,
    digest: String,
    namespace: String,
    account: Option<CompileAccount>,
    is_shared: bool,
    is_local: bool,
}

impl Loader {
    pub(crate) fn new(cache: Cache, cluster_compiler: Option<RemoteCompiler>, runtime: Handle) -> Arc<Self> {
        Arc::new(Self {
            cache,
            cluster_compiler,
            queue: CompileQueue::new(),
            reads: Shares::new(READS_MAX),
            slots: Mutex::default(),
            sources: Mutex::default(),
            preparing: tokio::sync::Mutex::default(),
            runtime,
        })
    }

    pub(crate) fn cache(&self) -> &Cache {
        &self.cache
    }

    pub(crate) async fn load(
        self: &Arc<Self>,
        wasm: &Path,
        digest: &str,
        LoadOptions { namespace, observer, account, is_shared, is_local }: LoadOptions,
    ) -> Result<Program, LoadError> {
        let source = Arc::new(Source {
            wasm: wasm.to_owned(),
            digest: digest.to_owned(),
            namespace,
            account,
            is_shared,
            is_local,
        });
        let program = self.load_source(source.clone(), observer).await?;
        if program.inner.is_go.get().is_none() {
            let is_go = |_: &Cache, source: &Source| match go::is_go(&source.wasm) {
                // Code in the cache can be used without its program's file.
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
                found => found.map_err(|error| LoadError::Io { path: source.wasm.clone(), source: error }),
            };
            let is_go = self.blocking(&source, is_go).await?;
            program.inner.is_go.get_or_init(|| is_go);
        }
        if source.account.is_none() {
            self.sources.lock().insert(digest.to_owned(), source);
        }
        Ok(program)
    }

    async fn load_source(
        self: &Arc<Self>,
        source: Arc<Source>,
        observer: Option<mpsc::Sender<CompileStage>>,
    ) -> Result<Program, LoadError> {
        let slot = self.slot(&source.digest);
        if let Some(program) = slot.program.try_lock().ok().and_then(|program| program.upgrade()) {
            return Ok(program);
        }
        if let Some(observer) = observer {
            slot.progress.subscribe(observer);
        }
        let admitted = slot.loads.wait(&source.namespace).await;
        let loaded = slot.program.clone().lock_owned().await;
        if let Some(program) = loaded.upgrade() {
            return Ok(program);
        }
        let wasm = source.wasm.clone();
        // The task holds the lock, so that the next caller gets its result even if this one gives up.
        let loader = self.clone();
        let (mut sender, receiver) = oneshot::channel();
        self.runtime.spawn(async move {
            let mut quick = None;
            let found = loader.find_or_compile(&source, &slot, loaded, sender.closed()).await;
            slot.progress.finish(found.is_ok());
            let result = found.map(|(program, mut loaded)| {
                if !loaded.is_in_use() {
                    *loaded = WeakProgram::of(&program);
                    quick = program.is_quick().then(|| program.clone());
                }
                program
            });
            drop(admitted);
            sender.send(result).ok();
            while let Some(program) = quick {
                quick = loader.optimize(&source, &slot, program).await;
            }
        });
        receiver.await.unwrap_or_else(|_| Err(aborted(&wasm)))
    }

    /// Gives up its place in the queue when `abandoned` completes; a compiler that has started runs to its end.
    async fn find_or_compile(
        self: &Arc<Self>,
        source: &Arc<Source>,
        slot: &Slot,
        loaded: OwnedMutexGuard<WeakProgram>,
        abandoned: impl Future<Output = ()>,
    ) -> Result<(Program, OwnedMutexGuard<WeakProgram>), LoadError> {
        if let Some(program) = self.find(source, &loaded).await? {
            return Ok((program, loaded));
        }
        // Another namespace that needs this program must not wait for this one's turn.
        drop(loaded);
        if let Compiler::Nowhere = self.cache.compiler() {
            return Err(LoadError::NoCompiler);
        }
        let size = self.blocking(source, |_, source| Size::of(&source.wasm)).await?;
        if size == Size::Small || self.cluster_compiler_for(source).is_none() {
            self.blocking(source, |cache, source| cache.compiler().admit(&source.wasm)).await?;
        }
        let _turn = tokio::select! {
            biased;
            turn = self.queue.turn(&source.namespace, size, || slot.progress.report(CompileStage::Queued)) => turn,
            () = abandoned => return Err(LoadError::Failed { why: "it is no longer needed".to_owned() }),
        };
        let loaded = slot.program.clone().lock_owned().await;
        match self.find(source, &loaded).await? {
            Some(program) => Ok((program, loaded)),
            None => Ok((self.compile(source, size, &slot.progress).await?, loaded)),
        }
    }

    /// Looks in memory, and then on disk.
    async fn find(self: &Arc<Self>, source: &Arc<Source>, loaded: &WeakProgram) -> Result<Option<Program>, LoadError> {
        if let Some(program) = loaded.upgrade() {
            return Ok(Some(program));
        }
        let _read = self.reads.wait(&source.namespace).await;
        Ok(self.blocking(source, |cache, source| cache.find(&source.digest)).await?.map(Program::of))
    }

    async fn compile(
        self: &Arc<Self>,
        source: &Arc<Source>,
        size: Size,
        progress: &Progress,
    ) -> Result<Program, LoadError> {
        if let Compiler::Remote(remote) = self.cache.compiler() {
            return self.required_code(remote, source, progress).await.map(Program::of);
        }
        if size == Size::Large
            && let Some(linked) = self.cluster_code(source, Need::IfReady).await
        {
            return Ok(Program::of(linked));
        }
        progress.report(CompileStage::Compiling);
        if size == Size::Large && source.is_shared && !self.queue.is_background_closed() {
            if let Some(linked) = self.cluster_code(source, Need::Optional).await {
                return Ok(Program::of(linked));
            }
            let optimize = |cache: &Cache, source: &Source| Ok(cache.try_optimizing(&source.wasm, &source.digest));
            if let Some(linked) = self.blocking(source, optimize).await? {
                return Ok(Program::of(linked));
            }
        }
        if size == Size::Large && source.account.is_none() {
            let quick = match self.blocking(source, compile_quickly).await {
                Ok(Some(quick)) => return Ok(Program { inner: Arc::new(quick), optimized: Some(Arc::default()) }),
                failed => failed,
            };
            // A control node may have the memory that this node lacks.
            if !source.is_shared
                && let Some(linked) = self.cluster_code(source, Need::Optional).await
            {
                return Ok(Program::of(linked));
            }
            quick?;
        }
        let compile = |cache: &Cache, source: &Source| {
            let job = CompileJob::default();
            let compiled = cache.compile(&source.wasm, &source.digest, &job);
            if let Some(account) = &source.account {
                account.charge(job.cpu_time());
            }
            compiled
        };
        self.blocking(source, compile).await.map(Program::of)
    }

    /// Replaces the quick code of a program. Holding `quick` keeps it loaded for commands that run again meanwhile.
    /// Returns the program if it is to be tried again.
    async fn optimize(self: &Arc<Self>, source: &Arc<Source>, slot: &Slot, quick: Program) -> Option<Program> {
        let mut failures = 0;
        let mut may_ask = true;
        let optimized = loop {
            tokio::time::sleep(OPTIMIZE_AFTER).await;
            if std::mem::take(&mut may_ask)
                && !is_abandoned(&quick)
                && !self.queue.is_background_closed()
                && let Some(linked) = self.cluster_code(source, Need::Optional).await
            {
                break Ok(Program::of(linked));
            }
            let turn = self.queue.background_turn(&source.namespace).await;
            {
                let mut loaded = slot.program.lock().await;
                if is_abandoned(&quick) {
                    *loaded = WeakProgram::default();
                    self.sources.lock().remove(&source.digest);
                    return None;
                }
            }
            let job = turn.job.clone();
            let optimize = move |cache: &Cache, source: &Source| cache.optimize(&source.wasm, &source.digest, &job);
            match self.blocking(source, optimize).await {
                Ok(linked) => break Ok(Program::of(linked)),
                Err(_) if turn.job.is_canceled() => {}
                Err(error) => {
                    failures += 1;
                    if failures == OPTIMIZE_FAILURES_MAX || error.clone_if_permanent().is_some() {
                        break Err(error);
                    }
                }
            }
        };
        let digest = &source.digest;
        match &optimized {
            Ok(program) => {
                *slot.program.lock().await = WeakProgram::of(program);
                tracing::info!(digest, "optimized a program");
            }
            Err(error) => tracing::warn!(digest, %error, "optimizing a program failed; it keeps its quick code"),
        }
        let is_transient = optimized.as_ref().is_err_and(|error| error.clone_if_permanent().is_none());
        let retry = is_transient.then(|| Program { inner: quick.inner, optimized: Some(Arc::default()) });
        if let Some(retry) = &retry {
            *slot.program.lock().await = WeakProgram::of(retry);
        }
        // Only this task sets it.
        quick.optimized?.set(optimized.map_err(|error| Chain(&error).to_string())).ok();
        loaded_again(slot, retry?).await
    }

    /// Removes the code of a program. Returns `false` if it is in use, and stays.
    pub(crate) async fn forget(self: &Arc<Self>, digest: &str) -> bool {
        let slot = self.slot(digest);
        let program = slot.program.lock().await;
        if program.is_in_use() {
            return false;
        }
        self.sources.lock().remove(digest);
        let loader = self.clone();
        let of = digest.to_owned();
        let removed = self.runtime.spawn_blocking(move || loader.cache.remove(&of)).await;
        if let Err(error) = removed.unwrap_or_else(|error| Err(io::Error::other(error))) {
            tracing::warn!(digest, %error, "removing compiled code failed");
        }
        true
    }

    /// Removes a damaged file, so that the next load compiles its program again. Returns whether that is in use. Blocks.
    pub(crate) fn discard(&self, file: &CodeFile) -> io::Result<bool> {
        dhow_files::if_found(std::fs::remove_file(&file.path))?;
        let slot = self.slot(&file.program);
        // A load that holds the lock has found no program in use.
        Ok(slot.program.try_lock().is_ok_and(|mut program| std::mem::take(&mut *program).is_in_use()))
    }

    pub(crate) fn keep_quick_code(&self) {
        self.queue.close_background();
    }

    /// Stops the optimization that is running, if any.
    pub(crate) fn cancel_optimization(&self) {
        self.queue.cancel_optimization();
    }

    fn slot(&self, digest: &str) -> Arc<Slot> {
        let mut slots = self.slots.lock();
        if let Some(slot) = slots.get(digest) {
            return slot.clone();
        }
        // Only for a new program, so that one more replica costs the same however many programs there are.
        slots.retain(|_, slot| {
            Arc::strong_count(slot) > 1 || slot.program.try_lock().is_ok_and(|program| program.is_in_use())
        });
        slots.entry(digest.to_owned()).or_default().clone()
    }

    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        source: &Arc<Source>,
        work: impl FnOnce(&Cache, &Source) -> Result<T, LoadError> + Send + 'static,
    ) -> Result<T, LoadError> {
        let loader = self.clone();
        let own = source.clone();
        let done = self.runtime.spawn_blocking(move || work(&loader.cache, &own)).await;
        done.unwrap_or_else(|_| Err(aborted(&source.wasm)))
    }
}

/// Waits until a new container has taken the program from its slot. Returns `None` once its code is unused.
async fn loaded_again(slot: &Slot, quick: Program) -> Option<Program> {
    loop {
        tokio::time::sleep(OPTIMIZE_AFTER).await;
        let mut loaded = slot.program.lock().await;
        if loaded.optimized.strong_count() > 1 {
            return Some(quick);
        }
        if loaded.inner.strong_count() == 1 {
            *loaded = WeakProgram::default();
            return None;
        }
    }
}

/// Returns whether a server has no containers, as after its replacement by a newer version.
fn is_abandoned(quick: &Program) -> bool {
    quick.is_server() && Arc::strong_count(&quick.inner) == 1
}

fn compile_quickly(cache: &Cache, source: &Source) -> Result<Option<Linked>, LoadError> {
    cache.compiler().admit(&source.wasm)?;
    cache.compile_quickly(&source.wasm, &source.digest)
}

fn aborted(wasm: &Path) -> LoadError {
    LoadError::Io { path: wasm.to_owned(), source: io::Error::other("the compiler aborted") }
}
