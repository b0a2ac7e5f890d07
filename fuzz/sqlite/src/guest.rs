//! A container with one volume, and instances of `guest.wat` in it.

use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use dhow_host::{Accounts, FileAccount, Guest, MemoryBounds, MemoryMeter, PodInfo, Quotas, Setup, Template, Wasi};
use dhow_runtime_contract::Mount;
use dhow_switch::{PodIdentity, PodNet, Switch};
use dhow_types::{NodeName, Uid};
use dhow_volume::Volumes;
use wasmtime::component::{Component, ComponentNamedList, ComponentType, InstancePre, Lift, Linker, Lower};
use wasmtime::{Engine, Store};

/// The label of the database, and the name of its volume.
pub(crate) const LABEL: &str = "data";
/// Small enough for inputs to fill.
const VOLUME_BYTES: u64 = 1 << 20;

static PROGRAM: LazyLock<InstancePre<Guest>> = LazyLock::new(|| {
    let engine = Engine::default();
    let mut linker = Linker::new(&engine);
    dhow_interfaces::add_to_linker(&mut linker, Wasi::P2).expect("the interfaces link");
    let component = Component::new(&engine, wat::parse_str(include_str!("guest.wat")).expect("valid text"));
    linker.instantiate_pre(&component.expect("the guest compiles")).expect("the guest links")
});

static NET: LazyLock<PodNet> = LazyLock::new(|| {
    let ip = IpAddr::from([127, 0, 0, 1]);
    let [namespace, name, hostname, service_account] = ["default"; 4].map(str::to_owned);
    let pod = PodIdentity { uid: Uid::new("uid"), namespace, name, ips: ip.into(), hostname, service_account };
    Switch::new(dhow_switch::Config::new(NodeName::new("node"), ip)).add_pod(pod)
});

#[derive(ComponentType, Debug, Lift)]
#[component(variant)]
pub(crate) enum Error {
    #[component(name = "no-such-database")]
    NoSuchDatabase,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "invalid-connection")]
    InvalidConnection,
    #[component(name = "database-full")]
    DatabaseFull,
    #[component(name = "io")]
    Io(String),
}

#[derive(ComponentType, Debug, Lift, Lower)]
#[component(variant)]
pub(crate) enum Value {
    #[component(name = "integer")]
    Integer(i64),
    #[component(name = "real")]
    Real(f64),
    #[component(name = "text")]
    Text(String),
    #[component(name = "blob")]
    Blob(Vec<u8>),
    #[component(name = "null")]
    Null,
}

#[derive(ComponentType, Debug, Lift)]
#[component(record)]
pub(crate) struct Row {
    pub(crate) values: Vec<Value>,
}

#[derive(ComponentType, Debug, Lift)]
#[component(record)]
pub(crate) struct Rows {
    pub(crate) columns: Vec<String>,
    pub(crate) rows: Vec<Row>,
}

/// A container that mounts these directories of `root` as volumes of the same names.
pub(crate) fn container(root: &Path, claims: &Volumes, volumes: &[&str], timeout: &str) -> Template {
    let mount = |name: &&str| Mount {
        host: root.join(name),
        below: Default::default(),
        guest: format!("/{name}"),
        read_only: false,
        volume: Some((*name).to_owned()),
        is_persistent: false,
    };
    let files = FileAccount::new(&Quotas::default(), &[(root.join(LABEL), VOLUME_BYTES)]).with_volumes(claims.clone());
    Template::new(Setup {
        args: Vec::new(),
        env: [("DHOW_SQLITE_TIMEOUT".to_owned(), timeout.to_owned())].into(),
        mounts: volumes.iter().map(mount).collect(),
        scratch: Vec::new(),
        image: Vec::new(),
        api_access: None,
        cluster_api: None,
        hardware: Vec::new(),
        scope: None,
        working_dir: None,
        net: NET.clone(),
        about: PodInfo { node: "node".into(), container: "main".into(), labels: Vec::new() },
        stores: Some(root.join("own")),
        buckets: None,
        spin: None,
        notes: Arc::new(|_| {}),
        spans: Default::default(),
        accounts: Accounts::new(&Arc::default(), MemoryBounds::default(), None, files),
    })
    .expect("the volumes exist")
}

/// Its linear memory is not charged, so the container's limit applies to SQLite alone.
pub(crate) struct Instance(Store<Guest>, wasmtime::component::Instance);

impl Instance {
    pub(crate) async fn new(container: &Template) -> Self {
        let guest =
            container.guest(MemoryMeter::new(container.memory().clone()), io::empty(), io::empty(), io::empty());
        let mut store = Store::new(PROGRAM.engine(), guest);
        let instance = PROGRAM.instantiate_async(&mut store).await.expect("the guest starts");
        Self(store, instance)
    }

    pub(crate) async fn open(&mut self) -> Result<u32, Error> {
        self.call::<_, (_,)>("open", (LABEL,)).await.0
    }

    pub(crate) async fn execute(&mut self, connection: u32, sql: &str, values: &[Value]) -> Result<Rows, Error> {
        self.call::<_, (_,)>("execute", (connection, sql, values)).await.0
    }

    pub(crate) async fn close(&mut self, connection: u32) {
        self.call("close", (connection,)).await
    }

    async fn call<P, R>(&mut self, name: &str, parameters: P) -> R
    where
        P: ComponentNamedList + Lower,
        R: ComponentNamedList + Lift + 'static,
    {
        let function = self.1.get_typed_func(&mut self.0, name).expect("the guest exports it");
        function.call_async(&mut self.0, parameters).await.expect("no call traps")
    }
}
