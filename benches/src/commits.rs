//! Measures the commits of the built-in SQLite: their rate, their cost on the device, and their fate in power cuts.
//!
//! Each cluster is one `dhow up` in namespaces of its own. Needs root, `mkfs.ext4` and `mkfs.xfs`.

use crate::cluster::{binary, root, start_node};
use crate::figure;
use crate::runtime::median;
use anyhow::{Context as _, ensure};
use dhow_testing::{Dhow, Disk, FileSystem, Namespace, Node, ON_FULL_DISKS, output};
use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const ROUNDS: u32 = 5;
/// Enough for two checkpoints.
const READINGS: u32 = 2500;
const TIMEOUT: Duration = Duration::from_secs(120);
const LOCAL_PORT: u16 = 30001;
const REPLICATED_PORT: u16 = 30002;

const LEDGER: &str = "
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: CLASS}
spec:
  selector: {matchLabels: {app: CLASS}}
  template:
    metadata: {labels: {app: CLASS}}
    spec: {containers: [{name: ledger, image: 'ledger:1.0', volumeMounts: [{name: default, mountPath: /data}]}]}
  volumeClaimTemplates:
  - metadata: {name: default}
    spec: {storageClassName: CLASS, accessModes: [ReadWriteOnce], resources: {requests: {storage: 200Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: CLASS}
spec: {type: NodePort, selector: {app: CLASS}, ports: [{port: 80, targetPort: 8080, nodePort: PORT}]}
";

/// A cluster that runs the guest `ledger`.
struct Till {
    node: Option<Node>,
    /// Without one, the cluster is on this machine's disk, and has a second node with a replicated claim.
    disk: Option<Disk>,
    namespace: Arc<Namespace>,
    binary: PathBuf,
    dir: tempfile::TempDir,
}

pub(crate) fn measure(seconds: u32, peer: Option<PathBuf>) -> anyhow::Result<()> {
    let binaries: Vec<_> = [("", binary()?)].into_iter().chain(peer.map(|peer| (", the other binary", peer))).collect();
    let tills = binaries.iter().map(|(_, binary)| Till::start(binary, None)).collect::<anyhow::Result<Vec<_>>>()?;
    for (claim, port) in [("on `local`", LOCAL_PORT), ("with two copies", REPLICATED_PORT)] {
        let mut rates = vec![Vec::new(); tills.len()];
        for _ in 0..ROUNDS {
            for (till, rates) in tills.iter().zip(&mut rates) {
                rates.push(till.call(port, &format!("/commits/{}", seconds * 1000 / ROUNDS))?.parse()?);
            }
        }
        for ((name, _), rates) in binaries.iter().zip(&mut rates) {
            figure(&format!("commits {claim}{name}"), format!("{:.0}/s", median(rates)));
        }
    }
    drop(tills);
    for (name, binary) in &binaries {
        let till = Till::start(binary, Some(FileSystem::Ext4))?;
        for (level, path) in [("FULL", "readings"), ("NORMAL", "relaxed")] {
            let before = till.device_bytes()?;
            till.call(LOCAL_PORT, &format!("/{path}/{READINGS}"))?;
            let each = (till.device_bytes()? - before) as f64 / f64::from(READINGS) / 1000.0;
            figure(&format!("written to the device for an insert with {level}{name}"), format!("{each:.1} KB"));
        }
    }
    Ok(())
}

/// Half of the cuts are on each file system. Every second one comes after a single commit, and the others under load.
pub(crate) fn cut_power(cuts: usize) -> anyhow::Result<()> {
    let run = |file_system| {
        let (mut till, mut confirmed) = (Till::start(&binary()?, Some(file_system))?, BTreeSet::new());
        let (mut next, mut lost) = (0u32, 0);
        for cut in 0..cuts / 2 {
            let is_cut = AtomicBool::new(false);
            let mut append = || {
                next += 1;
                let answer = till.get(LOCAL_PORT, &format!("/append/{next}"));
                // A machine without power does not answer, but ext4 can report success for a sync that its shutdown drops.
                confirmed.extend((answer.is_ok() && !is_cut.load(Ordering::SeqCst)).then_some(next));
            };
            append();
            std::thread::scope(|threads| {
                threads.spawn(|| {
                    while cut % 2 == 1 && !is_cut.load(Ordering::Relaxed) {
                        append();
                    }
                });
                std::thread::sleep(Duration::from_millis(cut as u64 * 37 % 200));
                is_cut.store(true, Ordering::SeqCst);
                till.disk.as_ref().map_or(Ok(()), Disk::cut_power)
            })?;
            till.node = None;
            till.disk.as_ref().map_or(Ok(()), |disk| disk.unmount().and_then(|()| disk.mount()))?;
            till.boot()?;
            let rows = till.call(LOCAL_PORT, "/rows")?;
            let rows: BTreeSet<u32> = rows.split_whitespace().filter_map(|row| row.parse().ok()).collect();
            lost += confirmed.extract_if(.., |row| !rows.contains(row)).count();
            ensure!(till.call(LOCAL_PORT, "/check")? == "ok", "the database is damaged after cut {cut}");
        }
        let result = format!("{lost} of {} in {} cuts", confirmed.len() + lost, cuts / 2);
        figure(&format!("confirmed commits lost on {file_system:?}"), result);
        anyhow::Ok(())
    };
    std::thread::scope(|threads| {
        let xfs = threads.spawn(|| run(FileSystem::Xfs));
        run(FileSystem::Ext4).and(xfs.join().ok().context("a thread has panicked")?)
    })
}

impl Till {
    fn start(binary: &Path, file_system: Option<FileSystem>) -> anyhow::Result<Self> {
        let (dir, namespace) = (tempfile::tempdir()?, Arc::new(Namespace::with_mounts()?));
        let disk = file_system.map(|it| Disk::create(namespace.clone(), &dir.path().join("data"), it, 1024));
        let mut till = Self { node: None, disk: disk.transpose()?, namespace, binary: binary.to_owned(), dir };
        till.boot()?;
        let classes = [("local", LOCAL_PORT), ("replicated", REPLICATED_PORT)];
        till.dhow(&["push", "tests/guests/ledger.wasm", "ledger:1.0"], "")?;
        for (class, port) in &classes[..till.nodes()] {
            till.dhow(&["apply", "-f", "-"], &LEDGER.replace("CLASS", class).replace("PORT", &port.to_string()))?;
            till.call(*port, "/append/0")?;
        }
        ensure!(till.nodes() == 1 || till.dhow(&["volume", "list"], "")?.contains("in sync"), "no copy is in sync");
        Ok(till)
    }

    fn nodes(&self) -> usize {
        if self.disk.is_some() { 1 } else { 2 }
    }

    fn boot(&mut self) -> anyhow::Result<()> {
        let up = Dhow::new(&self.binary).inside(&self.namespace).up(self.dir.path().join("data"), "127.0.0.1:6443");
        let up = up.flag("--nodes", self.nodes().to_string()).args(ON_FULL_DISKS);
        self.node = Some(start_node(&mut up.env("HOME", self.dir.path()))?);
        Ok(())
    }

    fn dhow(&self, args: &[&str], input: &str) -> anyhow::Result<String> {
        let dhow = Dhow::new(&self.binary).inside(&self.namespace);
        let args = args.iter().map(|arg| if arg.ends_with(".wasm") { root().join(arg) } else { arg.into() });
        Ok(output(dhow.client(self.dir.path().join("data/dhow.kubeconfig")).args(args), input)?)
    }

    fn get(&self, port: u16, path: &str) -> anyhow::Result<String> {
        let mut stream = self.namespace.enter(|| TcpStream::connect(("127.0.0.1", port)))??;
        let mut response = String::new();
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\nhost: till\r\n\r\n").as_bytes())?;
        stream.read_to_string(&mut response)?;
        ensure!(response.get(9..12) == Some("200"), "the ledger responded: {response}");
        Ok(response.split("\r\n\r\n").nth(1).unwrap_or_default().to_owned())
    }

    /// Repeats a request until it succeeds.
    fn call(&self, port: u16, path: &str) -> anyhow::Result<String> {
        let began = Instant::now();
        loop {
            match self.get(port, path) {
                Err(_) if began.elapsed() < TIMEOUT => std::thread::sleep(Duration::from_millis(20)),
                result => return result,
            }
        }
    }

    /// Returns the bytes that the block device has been given, including the file system's journal.
    fn device_bytes(&self) -> anyhow::Result<u64> {
        let path = self.disk.as_ref().context("the cluster has no disk of its own")?.path();
        output(std::process::Command::new("sync").arg("--file-system").arg(&path), "")?;
        let device = path.metadata()?.dev();
        let stat =
            std::fs::read_to_string(format!("/sys/dev/block/{}:{}/stat", libc::major(device), libc::minor(device)))?;
        Ok(stat.split_whitespace().nth(6).context("the device has no statistics")?.parse::<u64>()? * 512)
    }
}
