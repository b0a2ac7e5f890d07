//! Point queries through Spin's SQLite interface, compared with `rusqlite` on the same file in the same process.
//! It also indexes and vacuums a database that exceeds the memory limit.
//!
//! The guest is `tests/guests/spin_stores`. Both sides use a rollback journal and a cached statement, and copy the row.

use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use dhow_engine::{Config, Engine, Io, Program};
use dhow_runtime_contract::ContainerSpec;
use dhow_switch::{PodIdentity, PodNet, Switch};
use dhow_types::{NodeName, Uid};

use super::median;
use crate::figure;

const ROUNDS: u32 = 3;
const MEMORY_MIB: u64 = 128;
const TABLE: [&str; 2] = [
    "CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT)",
    "WITH RECURSIVE r(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM r LIMIT 10000) \
     INSERT INTO items SELECT n, 'item number ' || n FROM r",
];

pub(crate) async fn measure(seconds: u32) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let guest = Guest::new(dir.path()).await?;
    // The guest goes first, because the host must configure SQLite before anything else uses it.
    guest.run(&[&["sql", "default"], &TABLE[..]].concat()).await?;
    let (file, length) = (dir.path().join(".dhow/sqlite/main.db"), f64::from(seconds) / f64::from(ROUNDS));
    for (name, before) in [("SQLite point queries", &[][..]), ("the same within one transaction", &["BEGIN"])] {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            let rate = guest.run(&[&["point-queries", "default", &length.to_string()], before].concat()).await?;
            ours.push(rate.trim().parse().with_context(|| format!("the guest printed `{rate}`"))?);
            theirs.push(native(&file, Duration::from_secs_f64(length), before)?);
        }
        let (ours, theirs) = (median(&mut ours), median(&mut theirs));
        figure(name, format!("{ours:.0}/s, rusqlite {theirs:.0}/s, ratio {:.2}", ours / theirs));
    }
    rebuild_large(&guest, &file).await?;
    guest.engine.shutdown().await;
    Ok(())
}

async fn rebuild_large(guest: &Guest<'_>, file: &Path) -> anyhow::Result<()> {
    rusqlite::Connection::open(file)?.execute_batch(
        "CREATE TABLE large AS WITH RECURSIVE r(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM r LIMIT 5000000) \
         SELECT n, hex(randomblob(18)) AS text, random() AS amount, n % 1000 AS shop FROM r",
    )?;
    let copy = file.with_extension("native");
    let megabytes = std::fs::copy(file, &copy)? / 1_000_000;
    for statement in ["VACUUM", "CREATE INDEX texts ON large (text)"] {
        let began = Instant::now();
        guest.run(&["sql", "default", statement]).await?;
        let ours = began.elapsed();
        rusqlite::Connection::open(&copy)?.execute_batch(statement)?;
        let times = format!("{ours:.1?}, rusqlite {:.1?}", began.elapsed() - ours);
        figure(&format!("`{statement}` on {megabytes} MB within {MEMORY_MIB} MiB"), times);
    }
    Ok(())
}

fn native(file: &Path, length: Duration, before: &[&str]) -> anyhow::Result<f64> {
    let connection = rusqlite::Connection::open(file)?;
    before.iter().try_for_each(|statement| connection.execute_batch(statement))?;
    let (began, mut count) = (Instant::now(), 0i64);
    while began.elapsed() < length {
        for _ in 0..1000 {
            count += 1;
            let mut statement = connection.prepare_cached("SELECT name FROM items WHERE id = ?")?;
            std::hint::black_box(statement.query_one([count * 7919 % 10_000], |row| row.get::<_, String>(0))?);
        }
    }
    Ok(count as f64 / began.elapsed().as_secs_f64())
}

struct Guest<'a> {
    engine: Engine,
    program: Program,
    net: PodNet,
    dir: &'a Path,
}

impl<'a> Guest<'a> {
    async fn new(dir: &'a Path) -> anyhow::Result<Self> {
        let engine = Engine::new(Config::new(dir.join("cache")))?;
        let wasm = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/guests/spin_stores.wasm");
        let program = engine.load(&wasm, "sha256:sqlite").await?;
        let switch = Switch::new(dhow_switch::Config::new(NodeName::new(super::NODE), IpAddr::from([127, 0, 0, 1])));
        let net = switch.add_pod(PodIdentity {
            uid: Uid::new("sqlite"),
            namespace: "default".to_owned(),
            name: "sqlite".to_owned(),
            ips: IpAddr::from([10, 64, 0, 2]).into(),
            hostname: "sqlite".to_owned(),
            service_account: "default".to_owned(),
        });
        Ok(Self { engine, program, net, dir })
    }

    /// Returns the guest's output.
    async fn run(&self, args: &[&str]) -> anyhow::Result<String> {
        let PodIdentity { uid, namespace, name, hostname, .. } = self.net.identity().clone();
        let mut spec = ContainerSpec {
            pod_uid: uid,
            namespace,
            pod: name,
            name: "main".to_owned(),
            attempt: 0,
            args: ["sqlite"].iter().chain(args).map(|arg| (*arg).to_owned()).collect(),
            env: [("DHOW_SQLITE_TIMEOUT".to_owned(), "10m".to_owned())].into(),
            mounts: Vec::new(),
            foreign_files: false,
            size_limits: Vec::new(),
            scratch: Vec::new(),
            api_access: None,
            working_dir: None,
            bounds: Default::default(),
            extended_resources: Vec::new(),
            pod_limits: Default::default(),
            http_ports: Vec::new(),
            http: Default::default(),
            spin: None,
            node: super::NODE.to_owned(),
            labels: Default::default(),
            stores: Some(self.dir.to_owned()),
            cluster_buckets: false,
            core_dump: None,
            hostname,
            stdin: false,
            tty: false,
        };
        spec.bounds.memory_limit = Some(MEMORY_MIB << 20);
        let container = self.engine.start(&self.program, spec, Io::Capture { max_bytes: 4096 }, self.net.clone());
        let exit = container.wait().await;
        let output = String::from_utf8_lossy(&container.captured()).into_owned();
        ensure!(exit.code == 0 && !output.contains("Error"), "the guest failed: {output}");
        Ok(output)
    }
}
