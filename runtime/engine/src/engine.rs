//! Entry point of the crate: loads programs, starts containers, and owns the threads and limits that they share.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, OnceLock, Weak};
use std::thread;
use std::time::{Duration, SystemTime};

use dhow_host::{
    ApiAccess, ClusterApi, ClusterBuckets, Granted, HostInterface, Interface, NodeMemory, PodScopes, Quotas,
    WrittenFiles,
};
use dhow_runtime_contract::ContainerSpec;
use dhow_spans::Tracer;
use dhow_switch::PodNet;
use dhow_volume::Volumes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::compile::account::CompileAccount;
use crate::compile::cache::{Cache, CodeFile};
use crate::compile::linkers::Linkers;
use crate::compile::loader::prepare::{CodeNeeds, PrepareError};
use crate::compile::loader::{LoadOptions, Loader};
use crate::compile::process::Compiler;
use crate::compile::program::{LoadError, Program};
use crate::compile::remote_compiler::RemoteCompiler;
use crate::compile::target::Code;
use crate::container::{self, Container, EnvBlocks, Io};
use crate::cpu::balance::Balance;
use crate::cpu::lane::Lane;
use crate::cpu::meter::{Cpu, Meter};
use crate::cpu::pods::Pods;
use crate::cpu::priority::request_short_slices;
use crate::cpu::ticker::Ticker;
use crate::host_file_threads::FileThreadsByDirectory;
use crate::io::logs::LogWriter;
use crate::owned_runtime::OwnedRuntime;
use crate::serve::connection_timeouts::begin_turn;
use crate::serve::instance_slots::InstanceSlots;
use crate::serve::stalls::STALL_GRACE;

/// Default of [`Config::linger_max`]: enough for a handler to finish its work, and a Pod's default grace period.
const LINGER_MAX: Duration = Duration::from_secs(30);
/// Default of [`Config::queue_max`].
const QUEUE_MAX: Duration = Duration::from_secs(10);
/// Default of [`Config::dormant_after`]: longer than an idle connection of outgoing HTTP is kept.
const DORMANT_AFTER: Duration = Duration::from_secs(5);
/// Default of [`Config::busy_interval`].
const BUSY_INTERVAL: Duration = Duration::from_secs(5);
/// How long containers have to end at shutdown after they were killed.
const SHUTDOWN_MAX: Duration = Duration::from_secs(10);
/// The time limit of [`Engine::close`]. It takes milliseconds, unless a driver is slow or hangs.
const CLOSE_MAX: Duration = Duration::from_secs(5);

/// How the engine is set up.
#[derive(Clone, Debug)]
pub struct Config {
    /// Where compiled code is kept. Only the node may be able to write there.
    pub cache_dir: PathBuf,
    /// Threads that guests run on; as many as cores when `None`.
    pub workers: Option<usize>,
    /// The process's limit on threads. It bounds the containers that need threads of their own.
    pub threads_max: Option<usize>,
    /// Where programs are compiled.
    pub compiler: Compiler,
    /// Offers the code of large programs to a node that also has a compiler.
    pub cluster_compiler: Option<RemoteCompiler>,
    /// What they are compiled to. Code of Pulley is taken in any case from somebody else who can make no other.
    pub code: Code,
    /// Keeps the code of other versions until [`Engine::remove_other_code`], so that an update can be undone offline.
    pub keep_other_code: bool,
    /// Maximum time that an HTTP instance may keep running after its clients have left without a complete response.
    pub linger_max: Duration,
    /// Maximum time that an HTTP request waits for its turn, for memory and for an instance. Then it gets a 503.
    pub queue_max: Duration,
    /// Period in which unread responses are checked. They last at least four, even if other requests need their memory.
    pub stall_grace: Duration,
    /// Time without connections after which an HTTP container goes dormant. One that keeps instances or database
    /// connections stays awake twelve times as long, and one that was only probed a fiftieth.
    pub dormant_after: Duration,
    /// Interval in which the instances of a large HTTP program are counted. It has a dedicated instance pool while it
    /// starts 100 in each.
    pub busy_interval: Duration,
    /// Who keeps the buckets of containers whose specification says that they are the cluster's.
    pub buckets: Option<Arc<dyn ClusterBuckets>>,
    /// Who makes the files by which containers call the API server.
    pub api_access: Option<Arc<dyn ApiAccess>>,
    /// Who calls the API server for containers that import `dhow:kubernetes`.
    pub cluster_api: Option<Arc<dyn ClusterApi>>,
    /// What programs may import beside what every node offers.
    pub interfaces: Vec<HostInterface>,
    /// Who is told of requests to HTTP containers.
    pub spans: Tracer,
}

impl Config {
    /// The defaults, with compiled code in `cache_dir`. Programs are compiled in this process, if it can.
    pub fn new(cache_dir: impl Into<PathBuf>) -> Self {
        Self {
            cache_dir: cache_dir.into(),
            workers: None,
            threads_max: None,
            compiler: Compiler::default(),
            cluster_compiler: None,
            code: Code::default(),
            keep_other_code: false,
            linger_max: LINGER_MAX,
            queue_max: QUEUE_MAX,
            stall_grace: STALL_GRACE,
            dormant_after: DORMANT_AFTER,
            busy_interval: BUSY_INTERVAL,
            buckets: None,
            api_access: None,
            cluster_api: None,
            interfaces: Vec::new(),
            spans: Tracer::default(),
        }
    }
}

/// Why there is no engine.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// A directory or a thread could not be made.
    #[error("setting up `{}` failed", path.display())]
    Io {
        /// The directory of compiled code.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// Wasmtime refuses this machine or these settings.
    #[error("setting up the WebAssembly engine failed: {detail}")]
    Setup {
        /// What it said.
        detail: String,
    },
}

/// Runs the containers of a node. Handles are cheap to clone.
#[derive(Clone)]
pub struct Engine {
    inner: Arc<Inner>,
}

type FilesByPod = BTreeMap<String, Arc<Mutex<WrittenFiles>>>;

struct Inner {
    loader: Arc<Loader>,
    written: OnceLock<Mutex<FilesByPod>>,
    containers: Mutex<Containers>,
    next_id: AtomicU64,
    instance_slots: InstanceSlots,
    file_threads: FileThreadsByDirectory,
    memory: Arc<NodeMemory>,
    pods: Pods,
    quotas: Quotas,
    volumes: Volumes,
    env_blocks: EnvBlocks,
    linger_max: Duration,
    stall_grace: Duration,
    dormant_after: Duration,
    buckets: Option<Arc<dyn ClusterBuckets>>,
    api_access: Option<Arc<dyn ApiAccess>>,
    cluster_api: Option<Arc<dyn ClusterApi>>,
    interfaces: Vec<Interface>,
    scopes: PodScopes,
    spans: Tracer,
    ticker: Arc<Ticker>,
    lane: Arc<Lane>,
    logs: LogWriter,
    runtime: Arc<OwnedRuntime>,
}

/// The containers that have not ended, by their ids.
#[derive(Default)]
struct Containers {
    all: BTreeMap<u64, Container>,
    /// The CPU accounts of those that are not dormant. Periodic work visits only these.
    awake: BTreeMap<u64, Arc<Cpu>>,
    /// Set by [`Engine::close`].
    is_closed: bool,
}

impl Engine {
    /// Makes the engines and starts the threads.
    pub fn new(config: Config) -> Result<Engine, EngineError> {
        let Config {
            cache_dir,
            workers,
            threads_max,
            compiler,
            cluster_compiler,
            code,
            keep_other_code,
            linger_max,
            queue_max,
            stall_grace,
            dormant_after,
            busy_interval,
            buckets,
            api_access,
            cluster_api,
            interfaces,
            spans,
        } = config;
        let setup = |error: wasmtime::Error| EngineError::Setup { detail: format!("{error:#}") };
        let failed = |source: io::Error| EngineError::Io { path: cache_dir.clone(), source };
        let ticker = Ticker::start().map_err(failed)?;
        let interfaces: Vec<Interface> = interfaces.into_iter().map(Interface::from).collect();
        let linkers = Linkers::new(ticker.clone(), code, interfaces.clone(), busy_interval).map_err(setup)?;
        let instance_slots = InstanceSlots::new(linkers.http_instances_max(), queue_max);
        let cache = Cache::open(cache_dir.clone(), linkers, compiler, code).map_err(failed)?;
        if !keep_other_code {
            cache.remove_outdated().map_err(failed)?;
        }
        let workers = workers.or_else(|| thread::available_parallelism().ok().map(|n| n.get())).unwrap_or(1).max(1);
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(workers)
            .thread_name("dhow-guests")
            .on_thread_start(request_short_slices)
            .on_thread_unpark(begin_turn)
            .on_thread_park(dhow_switch::idle::before_park)
            .max_blocking_threads(dhow_host::FILE_THREADS_MAX)
            .enable_all()
            .build()
            .map_err(failed)?;
        let runtime = Arc::new(OwnedRuntime::new(runtime));
        let engine = Engine {
            inner: Arc::new(Inner {
                loader: Loader::new(cache, cluster_compiler, runtime.handle().clone()),
                written: OnceLock::new(),
                containers: Mutex::default(),
                next_id: AtomicU64::new(0),
                instance_slots,
                file_threads: FileThreadsByDirectory::new(threads_max),
                memory: Arc::default(),
                pods: Pods::default(),
                quotas: Quotas::default(),
                volumes: Volumes::default(),
                env_blocks: EnvBlocks::default(),
                linger_max,
                stall_grace,
                dormant_after,
                buckets,
                api_access,
                cluster_api,
                scopes: PodScopes::new(&interfaces),
                interfaces,
                spans,
                ticker,
                lane: Lane::start(workers, &runtime).map_err(failed)?,
                logs: LogWriter::start().map_err(failed)?,
                runtime,
            }),
        };
        engine.runtime().spawn(keep_balance(Arc::downgrade(&engine.inner), engine.inner.ticker.clone()));
        for check in dhow_host::health_checks(&engine.inner.interfaces, engine.duties()) {
            engine.runtime().spawn(check);
        }
        Ok(engine)
    }

    /// Returns the claims of the node. A container's changes pass the volume that is open there when it starts.
    pub fn volumes(&self) -> &Volumes {
        &self.inner.volumes
    }

    /// Makes the program in the file `wasm`, whose content has this digest, ready to be started. Compiles it unless
    /// that has been done before.
    pub fn load<'a>(&'a self, wasm: &'a Path, digest: &'a str) -> BoxFuture<'a, Result<Program, LoadError>> {
        self.load_with(wasm, digest, LoadOptions::default())
    }

    /// As [`load`](Self::load), on behalf of a namespace.
    pub fn load_with<'a>(
        &'a self,
        wasm: &'a Path,
        digest: &'a str,
        options: LoadOptions,
    ) -> BoxFuture<'a, Result<Program, LoadError>> {
        Box::pin(self.inner.loader.load(wasm, digest, options))
    }

    /// Opens an account that charges compile time to a container.
    pub fn compile_account(&self, container: &Container) -> CompileAccount {
        CompileAccount::new(container.clone(), self.runtime().clone())
    }

    /// Makes `to` a hard link to a program's cached code. No guest may be able to reach that path. Blocks.
    pub fn hard_link_code(&self, digest: &str, to: &Path) -> io::Result<()> {
        self.inner.loader.cache().hard_link(digest, to)
    }

    /// The code that was made of programs, by their digests: bytes, and when it was made. Blocks.
    pub fn compiled(&self) -> io::Result<BTreeMap<String, (u64, SystemTime)>> {
        self.inner.loader.cache().list()
    }

    /// Lists the files of compiled code. Blocks.
    pub fn code_files(&self) -> io::Result<Vec<CodeFile>> {
        self.inner.loader.cache().files()
    }

    /// Removes damaged code, so that new containers get other code. Returns whether running ones still have it. Blocks.
    pub fn discard_code(&self, file: &CodeFile) -> io::Result<bool> {
        self.inner.loader.discard(file)
    }

    /// Removes the code of a program. Returns `false` if it is in use, and stays.
    pub fn forget<'a>(&'a self, digest: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(self.inner.loader.forget(digest))
    }

    /// Caches the code that `binary`, another version of this node, needs for the programs that are in use, and for those
    /// among `digests` that were loaded earlier. The path must be absolute.
    pub fn prepare_for<'a>(
        &'a self,
        binary: &'a Path,
        needs: &'a CodeNeeds,
        digests: &'a BTreeSet<String>,
    ) -> BoxFuture<'a, Result<(), PrepareError>> {
        Box::pin(self.inner.loader.prepare(binary, needs, digests))
    }

    /// Removes the code that this version cannot use. Blocks.
    pub fn remove_other_code(&self) -> io::Result<()> {
        self.inner.loader.cache().remove_outdated()
    }

    /// Starts a container. What goes wrong from here on is its exit.
    pub fn start(&self, program: &Program, spec: ContainerSpec, io: Io, net: PodNet) -> Container {
        self.start_application((program, spec), Vec::new(), io, net)
    }

    /// Starts a container of several HTTP programs, each of which is asked what the routes of its specification say. The
    /// first specification is the container's; of the others, what the program itself sees counts: arguments, environment and
    /// files.
    pub fn start_application(
        &self,
        first: (&Program, ContainerSpec),
        others: Vec<(Program, ContainerSpec)>,
        io: Io,
        net: PodNet,
    ) -> Container {
        container::start(self, first, others, io, net, None)
    }

    /// Starts a command in a container: it is a container of its own, but what it uses counts as the other's, and the
    /// other's limits hold for both together, as for processes of one cgroup. Those of `spec` are not looked at. It is
    /// killed when the other ends, as the processes of a PID namespace are with its first one.
    pub fn exec(&self, within: &Container, program: &Program, spec: ContainerSpec, io: Io, net: PodNet) -> Container {
        let awake = within.keep_awake();
        let command = container::start(self, (program, spec), Vec::new(), io, net, Some(within));
        let within = within.clone();
        let ends = command.clone();
        // It ends with the command.
        self.runtime().spawn(async move {
            tokio::select! {
                _exit = within.wait() => ends.kill(),
                _exit = ends.wait() => {}
            }
            drop(awake);
        });
        command
    }

    /// The memory of all containers.
    pub fn memory(&self) -> &Arc<NodeMemory> {
        &self.inner.memory
    }

    /// Returns the number of containers that are [dormant](Container::is_dormant).
    pub fn dormant_containers(&self) -> usize {
        let containers = self.inner.containers.lock();
        containers.all.len() - containers.awake.len()
    }

    /// Kills all containers, and waits for their ends and for the clean-up of their Pods' [`scopes`](Self::scopes).
    pub async fn shutdown(&self) {
        let containers: Vec<Container> = self.inner.containers.lock().all.values().cloned().collect();
        containers.iter().for_each(Container::kill);
        let ended = async {
            for container in &containers {
                container.wait().await;
            }
        };
        if tokio::time::timeout(SHUTDOWN_MAX, ended).await.is_err() {
            tracing::warn!(left = self.inner.containers.lock().all.len(), "containers did not exit in time");
        }
        self.inner.scopes.end_all().await;
    }

    /// Kills all containers, also those that start later, and drops `held` when they have ended. It needs no runtime.
    ///
    /// Blocks until then, for at most 5 s, because the process may exit next, and interfaces must first leave their hardware
    /// in a safe state.
    pub fn close(&self, held: Box<dyn Send>) {
        let mut containers = self.inner.containers.lock();
        containers.is_closed = true;
        let running: Vec<Container> = containers.all.values().cloned().collect();
        drop(containers);
        running.iter().for_each(Container::kill);
        let engine = self.clone();
        #[expect(clippy::disallowed_methods, reason = "it carries no message")]
        let (unfinished, finished) = std::sync::mpsc::channel::<()>();
        self.runtime().spawn(dhow_tasks::boxed(async move {
            engine.shutdown().await;
            drop(held);
            drop(unfinished);
        }));
        if finished.recv_timeout(CLOSE_MAX) == Err(RecvTimeoutError::Timeout) {
            tracing::warn!("the containers of a dropped node did not end in time");
        }
    }

    pub(crate) fn register(&self, container: Container) -> u64 {
        let id = self.inner.next_id.fetch_add(1, Ordering::Relaxed);
        let mut containers = self.inner.containers.lock();
        containers.awake.insert(id, container.cpu().clone());
        containers.all.insert(id, container.clone());
        let is_closed = containers.is_closed;
        drop(containers);
        if is_closed {
            container.kill();
        }
        id
    }

    pub(crate) fn unregister(&self, id: u64) {
        let mut containers = self.inner.containers.lock();
        containers.awake.remove(&id);
        containers.all.remove(&id);
    }

    pub(crate) fn note_dormant(&self, id: u64) {
        self.inner.containers.lock().awake.remove(&id);
    }

    pub(crate) fn note_awake(&self, id: u64, cpu: &Arc<Cpu>) {
        self.inner.containers.lock().awake.insert(id, cpu.clone());
    }

    pub(crate) fn dormant_after(&self) -> Duration {
        self.inner.dormant_after
    }

    pub(crate) fn env_blocks(&self) -> &EnvBlocks {
        &self.inner.env_blocks
    }

    pub(crate) fn runtime(&self) -> &Handle {
        self.inner.runtime.handle()
    }

    pub(crate) fn api_access(&self) -> Option<&Arc<dyn ApiAccess>> {
        self.inner.api_access.as_ref()
    }

    pub(crate) fn cluster_api(&self) -> Option<&Arc<dyn ClusterApi>> {
        self.inner.cluster_api.as_ref()
    }

    /// Returns those of these extended resources that belong to an interface.
    pub(crate) fn hardware(&self, resources: &[String]) -> Vec<Granted> {
        Granted::among(&self.inner.interfaces, resources)
    }

    /// Returns the state that interfaces keep for each Pod.
    pub fn scopes(&self) -> &PodScopes {
        &self.inner.scopes
    }

    pub(crate) fn buckets(&self) -> Option<&Arc<dyn ClusterBuckets>> {
        self.inner.buckets.as_ref()
    }

    pub(crate) fn meter(&self, cpu: &Arc<Cpu>) -> Arc<Meter> {
        Arc::new(Meter { cpu: cpu.clone(), ticker: self.inner.ticker.clone(), lane: self.inner.lane.clone() })
    }

    /// For the short-lived node of `dhow doctor`: keeps quick code, and lists the files that Pods write.
    pub fn observe(&self) {
        self.inner.loader.keep_quick_code();
        self.inner.written.get_or_init(Mutex::default);
    }

    /// Returns the list of the Pod with this name, after [`Engine::observe`].
    pub fn written_files(&self, pod: &str) -> Option<Arc<Mutex<WrittenFiles>>> {
        Some(self.inner.written.get()?.lock().entry(pod.to_owned()).or_default().clone())
    }

    pub(crate) fn spans(&self) -> &Tracer {
        &self.inner.spans
    }

    pub(crate) fn instance_slots(&self) -> &InstanceSlots {
        &self.inner.instance_slots
    }

    pub(crate) fn file_threads(&self) -> &FileThreadsByDirectory {
        &self.inner.file_threads
    }

    pub(crate) fn pods(&self) -> &Pods {
        &self.inner.pods
    }

    /// Returns the size limits of the volumes that containers are using.
    pub fn quotas(&self) -> &Quotas {
        &self.inner.quotas
    }

    pub(crate) fn linger_max(&self) -> Duration {
        self.inner.linger_max
    }

    pub(crate) fn stall_grace(&self) -> Duration {
        self.inner.stall_grace
    }

    /// Returns the engine's failing duties.
    pub fn duties(&self) -> &dhow_tasks::Duties {
        &self.inner.logs.duties
    }

    pub(crate) fn logs(&self) -> &LogWriter {
        &self.inner.logs
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.loader.cancel_optimization();
        self.ticker.stop();
        self.lane.stop();
    }
}

/// Looks after the containers' parts of the processors as long as the engine is there.
async fn keep_balance(engine: Weak<Inner>, ticker: Arc<Ticker>) {
    let mut balance = Balance::default();
    loop {
        ticker.balance_due().await;
        let Some(engine) = engine.upgrade() else { return };
        let containers = || {
            // Commands of `exec` have the account of their container.
            let mut seen = HashSet::new();
            let containers = engine.containers.lock();
            let accounts = containers.awake.values().filter(|cpu| seen.insert(Arc::as_ptr(cpu)));
            accounts.cloned().collect()
        };
        balance.look(&engine.runtime.handle().metrics(), &engine.lane, containers);
    }
}
