//! Shared test fixtures: an engine, a Pod network, and containers that use both.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dhow_engine::{Compiler, Config, Container, Engine, Io, LoadError, Program};
use dhow_runtime_contract::{Bounds, ContainerSpec, Exit, HttpServing, Mount, PodLimits, Scratch, SpinComponent};
use dhow_switch::{PodIdentity, PodNet, Switch};
use dhow_testing::{Deadline, SharedCode};
use dhow_types::{NodeName, Uid};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use sha2::{Digest, Sha256};
use tempfile::TempDir;
use tokio::task::JoinHandle;

/// An engine, and the place of its files.
pub(crate) struct Rig {
    pub(crate) dir: TempDir,
    pub(crate) engine: Engine,
    /// False for tests that choose a compiler, because they must see it work.
    shares_code: bool,
}

/// The one that most tests share. Those that load an engine's threads, or end it, make their own.
pub(crate) fn rig() -> &'static Rig {
    static RIG: OnceLock<Rig> = OnceLock::new();
    RIG.get_or_init(|| Rig::new(2))
}

/// The programs of the repository that tests run.
pub(crate) fn guests() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/guests")
}

impl Rig {
    pub(crate) fn new(workers: usize) -> Self {
        Self::with(|config| config.workers = Some(workers))
    }

    /// One that is set up in its own way.
    pub(crate) fn with(settle: impl FnOnce(&mut Config)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::new(dir.path().join("cache"));
        settle(&mut config);
        let shares_code = matches!(config.compiler, Compiler::InProcess);
        Self { engine: Engine::new(config).unwrap(), dir, shares_code }
    }

    /// A program of [`guests`] by its name; a hostile one is text (`spin.wat`).
    pub(crate) async fn load(&self, name: &str) -> Program {
        if name.ends_with(".wat") {
            return self.load_bytes(&wat::parse_file(guests().join("hostile").join(name)).unwrap()).await.unwrap();
        }
        let path = guests().join(format!("{name}.wasm"));
        self.load_shared(&path, name, &[&path]).await.unwrap()
    }

    /// A program that is given as text.
    pub(crate) async fn load_wat(&self, text: &str) -> Result<Program, LoadError> {
        self.load_bytes(&wat::parse_str(text).unwrap()).await
    }

    pub(crate) async fn load_bytes(&self, bytes: &[u8]) -> Result<Program, LoadError> {
        // Another test may load the same bytes at the same time: the file is this call's own.
        let file = tempfile::NamedTempFile::new_in(self.dir.path()).unwrap();
        std::fs::write(&file, bytes).unwrap();
        let digest: String = Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
        self.load_shared(file.path(), &digest, &[]).await
    }

    /// Loads a program with the code that another test has compiled for this name and these sources, if there is any.
    async fn load_shared(&self, path: &Path, name: &str, sources: &[&Path]) -> Result<Program, LoadError> {
        let (cache, digest) = (self.dir.path().join("cache"), format!("sha256:{name}"));
        if !self.shares_code {
            return self.engine.load(path, &digest).await;
        }
        let file_name = digest.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join("code").join(&file_name);
        let shared = SharedCode::new(root, &[sources, &[&std::env::current_exe().unwrap()]].concat()).unwrap();
        shared.copy_to(&cache).unwrap();
        let program = self.engine.load(path, &digest).await?;
        shared.add_from(&cache, &format!("{file_name}.")).unwrap();
        Ok(program)
    }

    pub(crate) fn start(&self, program: &Program, spec: ContainerSpec, net: PodNet) -> Container {
        self.engine.start(program, spec, Io::Capture { max_bytes: 64 * 1024 }, net)
    }
}

pub(crate) struct Net {
    pub(crate) switch: Switch,
    is_client: bool,
}

impl Net {
    pub(crate) fn new() -> Self {
        let ip = IpAddr::from([127, 0, 0, 1]);
        Self { switch: Switch::new(dhow_switch::Config::new(NodeName::new("n1"), ip)), is_client: false }
    }

    /// Its requests come from a client. Those of [`Self::new`] come from the node, for which no instance is kept.
    pub(crate) fn of_clients() -> Self {
        Self { is_client: true, ..Self::new() }
    }

    /// Sends one request as the node.
    pub(crate) async fn probe(&self, to: &str, path: &str) -> (u16, String) {
        Self { switch: self.switch.clone(), is_client: false }.request(to, path, "").await
    }

    pub(crate) fn pod(&self, last: u8) -> PodNet {
        self.switch.add_pod(PodIdentity {
            uid: Uid::new(format!("uid-{last}")),
            namespace: "default".to_owned(),
            name: format!("pod-{last}"),
            ips: IpAddr::from([10, 64, 0, last]).into(),
            hostname: format!("pod-{last}"),
            service_account: "default".to_owned(),
        })
    }

    /// A connection to an HTTP container, and the task that drives it.
    pub(crate) async fn connect(&self, to: &str) -> (SendRequest<Full<bytes::Bytes>>, JoinHandle<hyper::Result<()>>) {
        let to = to.parse::<SocketAddr>().unwrap();
        let dialing = if self.is_client { self.switch.dial_for_client(to) } else { self.switch.dial(to) };
        let stream = dialing.await.unwrap();
        let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        (sender, tokio::spawn(connection))
    }

    /// One request on a connection of its own: the answer's status and body.
    pub(crate) async fn request(&self, to: &str, path: &str, body: &str) -> (u16, String) {
        let (mut sender, driver) = self.connect(to).await;
        let response = sender.send_request(request(path, body)).await.unwrap();
        let status = response.status().as_u16();
        let text = response.into_body().collect().await.unwrap().to_bytes();
        driver.abort();
        (status, String::from_utf8_lossy(&text).into_owned())
    }
}

pub(crate) fn request(path: &str, body: &str) -> http::Request<Full<bytes::Bytes>> {
    http::Request::post(path).header("host", "test").body(Full::from(body.to_owned())).unwrap()
}

pub(crate) fn spec(args: &[&str]) -> ContainerSpec {
    ContainerSpec {
        pod_uid: Uid::new("uid"),
        namespace: "default".to_owned(),
        pod: "pod".to_owned(),
        name: "main".to_owned(),
        attempt: 0,
        args: args.iter().map(|arg| (*arg).to_owned()).collect(),
        env: [("NAME".to_owned(), "value".to_owned())].into(),
        mounts: Vec::new(),
        foreign_files: false,
        size_limits: Vec::new(),
        scratch: Vec::new(),
        image: Vec::new(),
        api_access: None,
        working_dir: None,
        bounds: Bounds::default(),
        extended_resources: Vec::new(),
        pod_limits: PodLimits::default(),
        http_ports: Vec::new(),
        http: HttpServing::default(),
        spin: None,
        node: "n1".to_owned(),
        labels: [("app".to_owned(), "test".to_owned())].into(),
        stores: None,
        cluster_buckets: false,
        core_dump: None,
        hostname: "pod".to_owned(),
        stdin: false,
        tty: false,
    }
}

pub(crate) fn memory_limit(bytes: u64) -> Bounds {
    Bounds { memory_limit: Some(bytes), ..Bounds::default() }
}

pub(crate) fn cpu_limit(milli: u32) -> Bounds {
    Bounds { cpu_limit_m: Some(milli), ..Bounds::default() }
}

/// A container that sees `host` as `/data`.
pub(crate) fn with_data(host: &Path, read_only: bool, args: &[&str]) -> ContainerSpec {
    let volume = Some("data".to_owned());
    let mounts = vec![Mount {
        host: host.to_owned(),
        below: Default::default(),
        guest: "/data".to_owned(),
        read_only,
        volume,
        is_persistent: false,
    }];
    ContainerSpec { mounts, ..spec(args) }
}

/// Adds a directory of the container's own, with the file `termination-log`.
pub(crate) fn with_scratch(host: &Path, guest: &str, mut spec: ContainerSpec) -> ContainerSpec {
    let files = vec![("termination-log".to_owned(), String::new())];
    spec.scratch.push(Scratch { host: host.to_owned(), guest: guest.to_owned(), files, read_only: false });
    spec
}

pub(crate) async fn load(name: &str) -> Program {
    rig().load(name).await
}

pub(crate) fn start(program: &Program, spec: ContainerSpec, net: PodNet) -> Container {
    rig().start(program, spec, net)
}

pub(crate) fn output(container: &Container) -> String {
    String::from_utf8_lossy(&container.captured()).into_owned()
}

/// Runs a command to its end.
pub(crate) async fn run(program: &Program, spec: ContainerSpec, net: PodNet) -> (Exit, String) {
    let container = start(program, spec, net);
    let exit = container.wait().await;
    (exit, output(&container))
}

/// Starts a server and waits for its first line, which says that it listens: an instance runs before that.
pub(crate) async fn serve(program: &Program, args: &[&str], net: PodNet) -> Container {
    let container = start(program, spec(args), net);
    container.running().await.unwrap();
    // A program that ended will never say so.
    tokio::select! {
        exit = container.wait() => panic!("{args:?} has ended: {exit:?}: {}", output(&container)),
        () = until(|| output(&container).contains('\n')) => {}
    }
    container
}

/// Waits until no instance holds memory: an answer may arrive just before its instance is gone.
pub(crate) async fn idle(container: &Container) {
    until(|| container.usage().memory_bytes == 0).await;
}

/// Waits for what no event tells, without keeping a processor busy that the guests need.
pub(crate) async fn until(mut holds: impl FnMut() -> bool) {
    let deadline = Deadline::new("the condition to hold");
    while !holds() {
        deadline.check();
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// A Spin component with these routes and no grants.
pub(crate) fn routes(routes: &[&str]) -> Option<Arc<SpinComponent>> {
    let routes = routes.iter().map(|route| (*route).to_owned()).collect();
    Some(Arc::new(SpinComponent { routes, ..SpinComponent::default() }))
}
