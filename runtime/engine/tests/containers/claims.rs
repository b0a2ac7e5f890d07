//! Tests real guests on replicated volumes: every writer reaches the copy, and waits for it where it should.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use bytes::Bytes;
use dhow_runtime_contract::ContainerSpec;
use dhow_switch::PodNet;
use dhow_testing::Deadline;
use dhow_volume::{Frame, Limits, Offset, Position, Replica, Replicated, Subscription, Volume, WAIT_MAX, catch_up};
use futures_util::FutureExt as _;
use http_body_util::{BodyExt, StreamBody};
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use tempfile::TempDir;
use tokio::task::JoinHandle;

use crate::rig::{Net, load, output, request, rig, run, start, until, with_data};

/// A replicated volume whose copy is in this process.
struct Claim {
    root: TempDir,
    volume: Arc<Volume>,
    changes: Subscription,
    replica: Replica,
}

impl Claim {
    fn new(options: Replicated) -> Self {
        let (root, limits) = (tempfile::tempdir().unwrap(), Limits::new(1 << 30));
        let dir = root.path().join("primary");
        std::fs::create_dir(&dir).unwrap();
        let volume = rig().engine.volumes().open_replicated(&dir, options).unwrap();
        let (changes, mut replica) =
            (volume.subscribe().unwrap(), Replica::open(&root.path().join("copy"), limits).unwrap());
        let manifest = replica.manifest().unwrap();
        let send = |frame| replica.append(&frame).map_err(std::io::Error::other);
        catch_up(&dir, &manifest, Position::default(), limits, || Ok(Vec::new()), send).unwrap();
        Self { root, volume, changes, replica }
    }

    fn spec(&self, args: &[&str]) -> ContainerSpec {
        ContainerSpec { stores: Some(self.root.path().join("own")), ..with_data(self.volume.dir(), false, args) }
    }

    /// Sends the changes so far to the copy, and confirms them.
    fn confirm(&mut self) {
        for record in self.changes.take_all().unwrap() {
            self.replica.append(&Frame::Change(record.into())).unwrap();
        }
        self.volume.confirm(self.replica.sync().unwrap().unwrap().seq);
    }

    /// Runs a guest to its end. The copy gets changes only when a sync asks for them.
    async fn run(&mut self, guest: &str, spec: ContainerSpec) -> String {
        // Subscribe first: the guest can ask before `start` returns.
        let mut wanted = self.volume.wanted();
        let container = start(&load(guest).await, spec, Net::new().pod(2));
        loop {
            tokio::select! {
                exit = container.wait() => {
                    assert_eq!(exit.code, 0, "{guest}: {}", output(&container));
                    return output(&container);
                }
                _ = wanted.changed() => self.confirm(),
            }
        }
    }

    /// Waits until a sync asks for a change after `seq`.
    async fn wanted_after(&self, seq: u64) {
        self.volume.wanted().wait_for(|wanted| *wanted > Some(seq)).await.unwrap();
    }

    /// Makes the copy a plain directory, with what it has confirmed.
    fn promote(self) -> (TempDir, PathBuf) {
        let promoted = self.root.path().join("promoted");
        self.replica.promote(&promoted).unwrap();
        (self.root, promoted)
    }
}

/// Changes the volume as another container would.
fn write(volume: &Volume) {
    let flags = rustix::fs::OFlags::CREATE | rustix::fs::OFlags::WRONLY;
    let file = volume.open(std::fs::File::open(volume.dir()).unwrap(), "file", flags).unwrap();
    volume.write(file, Offset::End, b"x").unwrap();
}

/// Connects as a client. The node's own connections count as probes.
async fn connect<B>(from: &PodNet) -> (SendRequest<B>, JoinHandle<hyper::Result<()>>)
where
    B: hyper::body::Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    let stream = from.connect("10.64.0.2:8080".parse().unwrap()).await.unwrap();
    let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    (sender, tokio::spawn(connection))
}

async fn on_plain(dir: &Path, guest: &str, args: &[&str]) -> String {
    run(&load(guest).await, with_data(dir, false, args), Net::new().pod(2)).await.1
}

#[tokio::test]
async fn every_writer_reaches_the_copy() {
    let (mut claim, long) = (Claim::new(Replicated::default()), "x".repeat(100_000));
    let mut runs: Vec<(&str, Vec<&str>)> = vec![("posix", vec![])];
    for (tool, file) in [("tool1", "/data/one"), ("tool", "/data/two"), ("tool3", "three")] {
        runs.extend([(tool, vec!["x", "write", file, &long]), (tool, vec!["x", "append", file, "end"])]);
    }
    runs.extend([
        ("stores", vec!["x", "store-draft", "data"]),
        ("stores", vec!["x", "blobs", "data"]),
        (
            "spin_stores",
            vec!["x", "sql", "data", "CREATE TABLE t AS SELECT randomblob(400000)", "DELETE FROM t", "VACUUM"],
        ),
    ]);
    for (guest, args) in runs {
        let before = claim.volume.last();
        let said = claim.run(guest, claim.spec(&args)).await;
        assert!(claim.volume.last() > before && !said.contains("Error::Io"), "{guest}: {said}");
    }
    // The database closes after its container has exited. A later write is recorded after the removal of its log.
    until(|| !claim.volume.dir().join(".dhow/sqlite/main.db-wal").exists()).await;
    write(&claim.volume);
    claim.confirm();
    let (root, promoted) = claim.promote();
    let diff =
        Command::new("diff").args(["-r", "--no-dereference"]).args([root.path().join("primary"), promoted]).output();
    assert!(diff.as_ref().unwrap().status.success(), "{diff:?}");
}

#[tokio::test]
async fn what_a_store_has_reported_is_on_the_copy() {
    let modes = ["DELETE", "TRUNCATE", "PERSIST"].map(|mode| format!("PRAGMA journal_mode = {mode}"));
    let sql = modes.iter().map(|mode| {
        let write = vec!["x", "sql", "data", mode, "CREATE TABLE t (n)", "BEGIN", "INSERT INTO t VALUES (7)", "COMMIT"];
        ("spin_stores", write, vec!["x", "sql", "data", "SELECT n FROM t", "PRAGMA integrity_check"], "[7]\n[ok]\n")
    });
    let key = ("stores", vec!["x", "set", "data", "k", "v"], vec!["x", "get", "data", "k"], "Some(\"v\")\n");
    for (guest, write, read, expected) in sql.chain([key]) {
        let mut claim = Claim::new(Replicated::default());
        claim.run(guest, claim.spec(&write)).await;
        let (_root, promoted) = claim.promote();
        assert_eq!(on_plain(&promoted, guest, &read).await, expected, "{write:?}");
    }
}

#[tokio::test]
async fn a_store_reports_no_success_without_a_confirmation() {
    for (guest, args) in
        [("spin_stores", &["x", "sql", "data", "CREATE TABLE t (n)"][..]), ("stores", &["x", "set", "data", "k", "v"])]
    {
        let claim = Claim::new(Replicated::default());
        // The directories exist already, so the only sync is that of the change.
        for dir in ["sqlite", "keyvalue"] {
            std::fs::create_dir_all(claim.volume.dir().join(".dhow").join(dir)).unwrap();
        }
        let container = start(&load(guest).await, claim.spec(args), Net::new().pod(2));
        claim.wanted_after(0).await;
        claim.volume.fence();
        container.wait().await;
        assert!(output(&container).contains("Input/output error"), "{}", output(&container));
    }
}

#[tokio::test]
async fn a_retry_does_not_report_an_unconfirmed_row() {
    let insert = ["x", "sql", "data", "INSERT OR IGNORE INTO t VALUES (7)"];
    let select = ["x", "sql", "data", "SELECT n FROM t"];
    for (retry, has_wal) in [(insert, true), (select, true), (insert, false), (select, false)] {
        let mut claim = Claim::new(Replicated::default());
        claim.volume.set_allows_new_formats(has_wal);
        claim.run("spin_stores", claim.spec(&["x", "sql", "data", "CREATE TABLE t (n PRIMARY KEY)"])).await;
        let before = claim.volume.last();
        let first = start(&load("spin_stores").await, claim.spec(&insert), Net::new().pod(2));
        claim.wanted_after(before).await;
        first.kill();
        first.wait().await;
        // The copy is asked again only after another change.
        write(&claim.volume);
        let said = claim.run("spin_stores", claim.spec(&retry)).await;
        let ((_root, promoted), expected) = (claim.promote(), if retry == insert { "[7]\n" } else { &said });
        assert_eq!(on_plain(&promoted, "spin_stores", &select).await, expected, "{retry:?}");

        // An agent that has restarted does not know whether the last commit was confirmed.
        let mut restarted = Claim::new(Replicated::default());
        std::fs::rename(promoted.join(".dhow"), restarted.volume.dir().join(".dhow")).unwrap();
        restarted.run("spin_stores", restarted.spec(&retry)).await;
        assert_eq!(restarted.volume.wanted().borrow().is_some(), retry == insert, "{retry:?}");
    }
}

#[tokio::test]
async fn a_volume_without_confirmations_stalls_no_other_pod() {
    let (claim, program) = (Claim::new(Replicated::default()), load("stores").await);
    let (containers, other) = (claim.volume.dir().join(".dhow/containers"), tempfile::tempdir().unwrap());
    let mut waiting = Vec::new();
    // One more than the threads that containers share.
    for name in (0..33).map(|number| format!("c{number}")) {
        let mut spec = claim.spec(&["x", "blobs", &name]);
        spec.mounts[0].volume = Some("default".to_owned());
        waiting.push(start(&program, spec, Net::new().pod(2)));
        // A thread that waited for a confirmation would be free again after `WAIT_MAX`.
        let deadline = Deadline::after(WAIT_MAX / 2, "a file thread");
        until(|| {
            deadline.check();
            containers.join(&name).exists()
        })
        .await;
    }
    on_plain(other.path(), "stores", &["x", "set", "data", "k", "v"]).await;
    for container in waiting {
        assert!(container.wait().now_or_never().is_none() && !output(&container).contains("before"));
        container.kill();
    }
}

#[tokio::test]
async fn a_response_waits_for_earlier_writes() {
    for guest in ["http", "http3"] {
        let (mut claim, net) = (Claim::new(Replicated { hold_responses: true }), Net::new());
        let container = start(&load(guest).await, claim.spec(&[]), net.pod(2));
        container.running().await.unwrap();
        let client = net.pod(3);
        let (mut sender, driver) = connect(&client).await;

        write(&claim.volume);
        let (parts, mut receiver) = tokio::sync::mpsc::channel::<&'static str>(1);
        let frame = |text: &'static str| Ok::<_, Infallible>(hyper::body::Frame::data(Bytes::from(text)));
        let body = futures_util::stream::poll_fn(move |cx| receiver.poll_recv(cx).map(|text| text.map(frame)));
        let mut head = Box::pin(sender.send_request(request("/echo", "").map(|_| StreamBody::new(body))));
        claim.wanted_after(0).await;
        assert!((&mut head).now_or_never().is_none(), "{guest}");
        claim.confirm();
        let mut body = head.await.unwrap().into_body();

        // A later write holds the next part of the body, and a fence breaks it off.
        for (part, is_confirmed) in [("confirmed", true), ("lost", false)] {
            let before = claim.volume.last();
            write(&claim.volume);
            parts.send(part).await.unwrap();
            claim.wanted_after(before).await;
            if is_confirmed {
                claim.confirm()
            } else {
                claim.volume.fence()
            }
            let received = body.frame().await.unwrap().ok().map(|frame| frame.into_data().unwrap());
            assert_eq!(received, is_confirmed.then(|| part.into()), "{guest}");
        }
        driver.abort();

        let (mut sender, driver) = connect(&client).await;
        assert_eq!(sender.send_request(request("/", "")).await.unwrap().status(), 500);
        assert_eq!(net.request("10.64.0.2:8080", "/", "").await.0, 200, "a probe is not held");
        driver.abort();
        container.kill();
    }
}
