//! The data of one Wasmtime store (`Guest`), and the per-container template that creates it.

pub(crate) mod preopens;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use dhow_runtime_contract::{ImageDir, Mount, Scratch, SpinComponent};
use dhow_spin::{AllowedHosts, VARIABLE_PREFIX, Variables};
use dhow_switch::PodNet;
use dhow_volume::Volume;
use parking_lot::Mutex;
use wasmtime::component::ResourceTable;
use wasmtime_wasi::cli::{StdinStream, StdoutStream};
use wasmtime_wasi::filesystem::{WasiFilesystemCtx, WasiFilesystemCtxView};
use wasmtime_wasi::p2::OutputStream;
use wasmtime_wasi::{WasiCtx, WasiCtxBuilder, WasiCtxView, WasiView};
use wasmtime_wasi_http::{WasiHttpCtx, WasiHttpCtxView, WasiHttpView};

use crate::accounts::file_account::FileAccount;
use crate::accounts::memory::{Charge, MemoryAccount, MemoryBounds, MemoryMeter, MemoryTally, NodeMemory};
use crate::cluster::ClusterBuckets;
use crate::cluster_api::ClusterApi;
use crate::cluster_api::caller::Caller;
use crate::descriptors::Descriptors;
use crate::device::Granted;
use crate::device::scope::ContainerScope;
use crate::dial::Dialer;
use crate::error::SetupError;
use crate::files::api_access::{AccessDir, ApiAccess};
use crate::files::claims::Claims;
use crate::files::handles::Handles;
use crate::files::view::FilesystemView;
use crate::files::working_dir::{Start, WorkingDirSource};
use crate::files::{self, Files};
use crate::grants::{Grants, Notes};
use crate::http::local::LocalCalls;
use crate::http::{HttpClient, Outgoing};
use crate::pod::{Environment, PodInfo, StopNotice};
use crate::socket::SocketsView;
use crate::socket::inputs::Inputs;
use crate::state::{Slot, State};
use crate::tls::{ClientCertificate, Trust};

/// Handles that one instance may have open: sockets, streams, files, pollables. A program that needs more than 64 Ki
/// leaks; it traps with "table full".
const HANDLES_MAX: usize = 65_536;

/// The part of a Spin component's variables and allowed hosts that does not count toward the container's memory.
const SETTINGS_FREE_BYTES: usize = 16 << 10;

/// What a container grants its guests.
#[derive(Clone)]
pub struct Setup {
    /// The argument list, program name first.
    pub args: Vec<String>,
    /// The environment; of two equal names the later one holds.
    pub env: Arc<[(String, String)]>,
    /// Directories of the host that the guest sees.
    pub mounts: Vec<Mount>,
    /// Directories of the container's own.
    pub scratch: Vec<Scratch>,
    /// The files of its image.
    pub image: Vec<ImageDir>,
    /// Where they find what they need to call the API server, and who makes these files.
    pub api_access: Option<(String, Arc<dyn ApiAccess>)>,
    /// Who calls the API server for them, if they may.
    pub cluster_api: Option<Arc<dyn ClusterApi>>,
    /// The counted interfaces and serial ports that the container requests.
    pub hardware: Vec<Granted>,
    /// The state that an embedder's interfaces keep for the container, if the node has any.
    pub scope: Option<Arc<ContainerScope>>,
    /// The initial working directory.
    pub working_dir: Option<String>,
    /// The Pod's network.
    pub net: PodNet,
    /// What the guests may learn of their Pod.
    pub about: PodInfo,
    /// Where the container may keep what its guests store in no volume.
    pub stores: Option<PathBuf>,
    /// Who keeps the buckets that it mounts no volume for, if not the container.
    pub buckets: Option<Arc<dyn ClusterBuckets>>,
    /// The manifest's settings for the program, if it is a component of a Spin application.
    pub spin: Option<Arc<SpinComponent>>,
    /// Receives the host's explanations of failures, for the container's user.
    pub notes: Notes,
    /// Receives the spans that its guests report.
    pub spans: dhow_spans::Tracer,
    /// What its guests draw on.
    pub accounts: Accounts,
}

/// What the guests of a container draw on together; commands that are run in it do as well.
#[derive(Clone, Debug)]
pub struct Accounts {
    /// Linear memory and tables.
    pub memory: Arc<MemoryAccount>,
    pub files: Arc<FileAccount>,
}

impl Accounts {
    /// Of a new container, whose Pod may have a limit of its own. Clippy rejects all calls but the engine's.
    pub fn new(
        node: &Arc<NodeMemory>,
        memory: MemoryBounds,
        pod: Option<Arc<MemoryTally>>,
        files: FileAccount,
    ) -> Self {
        Self { memory: MemoryAccount::new(node, memory, pod), files: Arc::new(files) }
    }
}

/// What every instance of one container has in common.
#[derive(Clone)]
pub struct Template {
    environment: Arc<Environment>,
    files: Files,
    start: Start,
    http: Arc<HttpClient>,
    net: PodNet,
    about: Arc<PodInfo>,
    caller: Option<Arc<Caller>>,
    stop: Arc<StopNotice>,
    accounts: Accounts,
    services: Arc<Services>,
    /// Whether the settings of its Spin component count toward the container's memory.
    has_large_settings: bool,
}

/// The steps that a container takes only once, carried from one [`Template`] to the next while it is dormant.
#[derive(Debug, Default)]
pub struct History {
    migrated: BTreeSet<String>,
    logged_denials: BTreeSet<String>,
    api_files: Option<Box<(std::path::PathBuf, tokio::time::Instant)>>,
}

/// State that the host services of one container share.
pub struct Services {
    pub dialer: Dialer,
    /// The counted interfaces and serial ports that the container may use.
    pub(crate) hardware: Vec<Granted>,
    /// See [`Setup::scope`].
    pub(crate) scope: Option<Arc<ContainerScope>>,
    /// The variables of a Spin component.
    pub variables: Option<Box<Variables>>,
    /// Covers these and its allowed hosts, because templates can expand a small manifest a thousandfold. Even when
    /// empty, it keeps the measurements of host memory from one instance to the next.
    _settings: Charge,
    pub spans: dhow_spans::Tracer,
    pub memory: Arc<MemoryAccount>,
    pub notes: Notes,
    /// See [`Setup::stores`].
    pub stores_dir: Option<PathBuf>,
    /// See [`Setup::buckets`].
    pub buckets: Option<Arc<dyn ClusterBuckets>>,
    /// The container's local stores. Unlike `state`, this does not delay dormancy.
    pub stores: Slot,
    /// The container's client for `buckets`. It does not delay dormancy either.
    pub bucket_client: Slot,
    /// Connection pools and the like.
    pub state: State,
    /// The labels of the databases whose migrations have been applied since the container started.
    pub migrated: Arc<Mutex<BTreeSet<String>>>,
}

impl Template {
    /// Opens the mounts and settles the environment.
    pub fn new(setup: Setup) -> Result<Self, SetupError> {
        let Setup {
            args,
            env,
            mounts,
            scratch,
            image,
            api_access,
            cluster_api,
            hardware,
            scope,
            working_dir,
            net,
            about,
            stores,
            buckets,
            spin,
            notes,
            spans,
            accounts,
        } = setup;
        let mut variables = last_of_each_name(env);
        let mut settings = MemoryMeter::new(accounts.memory.clone()).charge();
        let (spin_variables, grants) = match spin {
            Some(component) => {
                let (own, grants) = resolve_component(component, &variables, notes.clone(), &mut settings)?;
                // These belong to the whole application, and a component sees only what its manifest passes on.
                variables = variables.iter().filter(|(name, _)| !name.starts_with(VARIABLE_PREFIX)).cloned().collect();
                (Some(Box::new(own)), Arc::new(grants))
            }
            None => (None, Arc::default()),
        };
        let caller = cluster_api.map(|cluster| Arc::new(Caller::new(cluster, net.identity().uid.clone())));
        let access = api_access.map(|(path, node)| Arc::new(AccessDir::new(path, net.identity().uid.clone(), node)));
        let account = accounts.files.clone();
        let files =
            Files::open(files::Setup { mounts, scratch, image, working_dir: working_dir.clone(), access, account })?;
        let trust = Trust::new(&variables, &files);
        let age_max = crate::dial::route::age_max(&variables);
        let certificate = ClientCertificate::new(&variables, &files);
        let dialer = Dialer { net: net.clone(), trust, certificate, grants, age_max };
        Ok(Self {
            has_large_settings: settings.bytes() > 0,
            http: Arc::new(HttpClient::new(dialer.clone())),
            services: Arc::new(Services {
                dialer,
                hardware,
                scope,
                variables: spin_variables,
                _settings: settings,
                spans,
                memory: accounts.memory.clone(),
                state: State::default(),
                notes,
                stores_dir: stores,
                buckets,
                stores: Slot::default(),
                bucket_client: Slot::default(),
                migrated: Arc::default(),
            }),
            environment: Arc::new(Environment {
                args: args.into(),
                variables,
                working_dir: working_dir.map(Into::into),
            }),
            files,
            start: Start::default(),
            net,
            about: Arc::new(about),
            caller,
            stop: Arc::default(),
            accounts,
        })
    }

    /// Makes the working directory take effect for the program that is to run.
    pub fn set_working_dir_source(&mut self, source: WorkingDirSource) {
        let Environment { variables, working_dir, .. } = &*self.environment;
        let pwd = variables.iter().find(|(name, _)| source == WorkingDirSource::Variable && name == "PWD");
        self.start = Start::new(&self.files, working_dir.as_deref().or(pwd.map(|(_, dir)| dir.as_str())), source);
    }

    /// Whether a template from the same [`Setup`] can take its place later. One with large settings might find its memory
    /// taken.
    pub fn can_be_rebuilt(&self) -> bool {
        self.files.can_be_reopened() && !self.has_large_settings
    }

    /// Whether it holds something that later requests benefit from or are limited by, such as database connections.
    pub fn keeps_state(&self) -> bool {
        !self.services.state.is_empty() || self.http.failures.is_used()
    }

    /// Returns what a template that takes its place must not repeat.
    pub fn history(&self) -> History {
        History {
            migrated: self.services.migrated.lock().clone(),
            logged_denials: self.services.dialer.grants.logged(),
            api_files: self.files.access().and_then(|access| access.freshness()),
        }
    }

    /// Takes the place of an earlier template, before the first instance is created.
    pub fn restore(&self, History { migrated, logged_denials, api_files }: &History) {
        if let (Some(access), Some(freshness)) = (self.files.access(), api_files) {
            access.restore(freshness);
        }
        self.services.migrated.lock().clone_from(migrated);
        self.services.dialer.grants.set_logged(logged_denials);
    }

    /// Fills a template from the settings of a Spin component's triggers.
    pub fn resolve(&self, template: &str) -> Result<String, dhow_spin::VariableError> {
        self.services.variables.as_ref().map_or_else(|| Ok(template.to_owned()), |variables| variables.fill(template))
    }

    /// Lets a Spin component send requests to its own application.
    pub fn enable_local_calls(&self, calls: &Arc<LocalCalls>) {
        self.http.local.get_or_init(|| calls.clone());
    }

    /// Returns the mounted volumes whose changes an HTTP response must wait for, if there are any.
    pub fn held_volumes(&self) -> Option<Arc<[Arc<Volume>]>> {
        let held = self.files.claims().filter(|volume| volume.holds_responses());
        held.clone().next().map(|_| held.cloned().collect())
    }

    /// The account that all instances draw on.
    pub fn memory(&self) -> &Arc<MemoryAccount> {
        &self.accounts.memory
    }

    /// Reports the reason of each failed outgoing HTTP request to `log`, at a limited rate. `observe` hears of every
    /// request, with a description if it failed.
    pub fn watch_requests(
        &self,
        log: impl Fn(&str) + Send + Sync + 'static,
        observe: impl Fn(Option<String>) + Send + Sync + 'static,
    ) {
        self.http.failures.set_writer(Box::new(log), Box::new(observe));
    }

    /// The Pod's network.
    pub fn net(&self) -> &PodNet {
        &self.net
    }

    /// Returns the state that the optional interfaces share.
    pub fn services(&self) -> &Arc<Services> {
        &self.services
    }

    /// Returns the environment variables.
    pub fn variables(&self) -> &[(String, String)] {
        &self.environment.variables
    }

    /// Returns the container's name.
    pub fn container_name(&self) -> &str {
        &self.about.container
    }

    /// What tells the guests that they are to stop.
    pub fn stop_notice(&self) -> &Arc<StopNotice> {
        &self.stop
    }

    /// The data for one more instance, which draws its memory from `memory`.
    pub fn guest(
        &self,
        memory: MemoryMeter,
        stdin: impl StdinStream + 'static,
        stdout: impl StdoutStream + 'static,
        stderr: impl StdoutStream + 'static,
    ) -> Guest {
        let log = stderr.p2_stream();
        let random_max = memory.limit().min(wasmtime_wasi::random::DEFAULT_MAX_SIZE);
        let wasi = WasiCtxBuilder::new().max_random_size(random_max).stdin(stdin).stdout(stdout).stderr(stderr).build();
        let mut table = ResourceTable::new();
        table.set_max_capacity(HANDLES_MAX);
        Guest {
            table,
            descriptors: Descriptors::default(),
            inputs: Inputs::default(),
            wasi,
            no_preopens: WasiFilesystemCtx::default(),
            http: WasiHttpCtx::new(),
            outgoing: Outgoing::new(self.http.clone()),
            net: self.net.clone(),
            files: self.files.clone(),
            claims: Claims::default(),
            handles: Handles::default(),
            start: self.start.clone(),
            file_account: self.accounts.files.clone(),
            environment: self.environment.clone(),
            log,
            about: self.about.clone(),
            caller: self.caller.clone(),
            stop: self.stop.clone(),
            services: self.services.clone(),
            state: State::default(),
            has_used_outside: Cell::new(false),
            #[cfg(feature = "tls")]
            tls: None,
            memory,
        }
    }
}

fn resolve_component(
    component: Arc<SpinComponent>,
    env: &[(String, String)],
    notes: Notes,
    charge: &mut Charge,
) -> Result<(Variables, Grants), SetupError> {
    let failed = |problem| SetupError::Component { id: component.id.clone(), problem };
    let variables = Variables::new(&component, env).map_err(|error| failed(error.into()))?;
    let grants = Grants::new(component.clone(), &variables, notes).map_err(failed)?;
    let bytes = variables.bytes() + AllowedHosts::bytes_max(component.allowed_outbound_hosts.len());
    if !charge.resize(bytes.saturating_sub(SETTINGS_FREE_BYTES)) {
        return Err(SetupError::SettingsTooLarge { id: component.id.clone() });
    }
    Ok((variables, grants))
}

/// Kubernetes lets a later variable replace an earlier one of the same name; a guest must not see both.
fn last_of_each_name(env: Arc<[(String, String)]>) -> Arc<[(String, String)]> {
    let last: BTreeMap<&str, usize> = env.iter().enumerate().map(|(at, (name, _))| (name.as_str(), at)).collect();
    if last.len() == env.len() {
        return env.clone();
    }
    let holds = |(at, (name, _)): &(usize, &(String, String))| last.get(name.as_str()) == Some(at);
    env.iter().enumerate().filter(holds).map(|(_, pair)| pair.clone()).collect()
}

/// The data of one Store: what its imports act on.
pub struct Guest {
    pub(crate) table: ResourceTable,
    /// The file descriptors of a preview 1 module.
    pub(crate) descriptors: Descriptors,
    pub(crate) inputs: Inputs,
    wasi: WasiCtx,
    /// `wasmtime-wasi` wants this for operations on open files.
    no_preopens: WasiFilesystemCtx,
    http: WasiHttpCtx,
    pub outgoing: Outgoing,
    net: PodNet,
    pub(crate) files: Files,
    pub(crate) claims: Claims,
    pub(crate) handles: Handles,
    start: Start,
    pub file_account: Arc<FileAccount>,
    pub environment: Arc<Environment>,
    /// The standard error stream, for `wasi:logging`.
    pub log: Box<dyn OutputStream>,
    pub about: Arc<PodInfo>,
    /// What it calls the API server by, if it may.
    pub(crate) caller: Option<Arc<Caller>>,
    pub(crate) stop: Arc<StopNotice>,
    pub services: Arc<Services>,
    /// State that host services keep for this instance.
    pub state: State,
    has_used_outside: Cell<bool>,
    /// Created when the guest first uses `wasi:tls`.
    #[cfg(feature = "tls")]
    pub(crate) tls: Option<wasmtime_wasi_tls::WasiTlsCtx>,
    /// Its share of the container's memory; the engine makes it the Store's limiter.
    pub memory: MemoryMeter,
}

impl Guest {
    /// Returns the instance's resources.
    pub fn table(&mut self) -> &mut ResourceTable {
        &mut self.table
    }

    /// Whether it can have seen only its request, its environment, its container's own files, clocks and random numbers.
    /// An interface that shows it
    /// more must keep a state in the guest or its [`Services`], or call [`Self::note_outside_use`].
    pub fn is_self_contained(&self) -> bool {
        let Services { state, stores, bucket_client, hardware, .. } = &*self.services;
        let has_services =
            !(self.state.is_empty() && state.is_empty() && stores.is_empty() && bucket_client.is_empty());
        let has_used_outside = self.has_used_outside.get() || self.handles.has_used_volume();
        !has_used_outside && !self.outgoing.has_sent && !has_services && hardware.is_empty()
    }

    /// Records that it has used a volume, the network, the API or a device.
    pub fn note_outside_use(&self) {
        self.has_used_outside.set(true);
    }

    /// Returns its files, with the limits of the container.
    pub(crate) fn guarded_files(&mut self) -> FilesystemView<'_> {
        FilesystemView {
            inner: WasiFilesystemCtxView { ctx: &mut self.no_preopens, table: &mut self.table },
            files: &self.files,
            cli: self.wasi.cli(),
            stop: &self.stop,
            handles: &mut self.handles,
            claims: &mut self.claims,
        }
    }

    /// Returns the directories that the container sees.
    pub fn directories(&self) -> Files {
        self.files.clone()
    }

    /// Returns the container's mounted directories, each with the claim that it had when the container started.
    pub fn mounts(&self) -> impl Iterator<Item = (&Mount, Option<Arc<Volume>>)> {
        self.files.mounts()
    }

    /// Returns the Pod's network.
    pub fn net(&self) -> &PodNet {
        &self.net
    }

    /// The guest begins to work on a request with these headers, and on nothing else: what it asks of others belongs to the
    /// same trace.
    pub fn follow_trace(&mut self, headers: &http::HeaderMap) {
        self.outgoing.follow(headers);
    }

    /// Records how many calls between components have led to the request that the guest is about to handle.
    pub fn set_call_depth(&mut self, depth: usize) {
        self.outgoing.depth = depth;
    }

    pub(crate) fn pod_sockets(&mut self) -> SocketsView<'_> {
        self.note_outside_use();
        SocketsView {
            table: &mut self.table,
            inputs: &mut self.inputs,
            net: &self.net,
            grants: &self.services.dialer.grants,
        }
    }
}

impl WasiView for Guest {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        WasiCtxView { ctx: &mut self.wasi, table: &mut self.table }
    }
}

impl WasiHttpView for Guest {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        WasiHttpCtxView { ctx: &mut self.http, table: &mut self.table, hooks: &mut self.outgoing }
    }
}

#[cfg(test)]
mod tests {
    mod claims;

    use super::*;

    #[test]
    fn of_two_equal_names_the_later_holds() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let env = last_of_each_name([pair("A", "1"), pair("B", "2"), pair("A", "3")].into());
        assert_eq!(*env, [pair("B", "2"), pair("A", "3")]);
        assert!(Arc::ptr_eq(&env, &last_of_each_name(env.clone())), "what needs no change is not copied");
    }
}
