//! A device behind a router, whose power, link and disk can fail. Its Pod keeps a ledger in SQLite.

use std::cell::Cell;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use dhow_testing::{CommandExt as _, Dhow, Launch, Namespace, Node, ON_FULL_DISKS};
use dhow_trial::signed_release::Build;

use super::fleet::Fleet;
use crate::harness::{eventually, shared_code, text};
use crate::nat::Site;

const METRICS: &str = "127.0.0.1:9100";
const LEDGER: &str = "192.168.1.2:8080";

pub(super) enum Disk {
    Lasting,
    /// A tmpfs, which can be filled but does not survive a power cut. `updates` has a second one, so that no file which
    /// the agent deletes makes room for the commit.
    Fillable,
}

pub(super) struct Device {
    starter: Node,
    launch: Launch,
    site: Site,
    data: PathBuf,
    /// The rows that the ledger has confirmed.
    rows: Cell<u32>,
}

impl Device {
    /// Starts the node `n<number>` in the Site `s<number>`, with the old version installed.
    pub(super) fn join(fleet: &Fleet, number: u8, disk: &Disk) -> Self {
        let (site, name) = (Site::new(&fleet.internet, number, ""), format!("n{number}"));
        let data = fleet.dir().join(&name);
        std::fs::create_dir(&data).unwrap();
        fleet.control().apply(&format!(
            "apiVersion: dhow.dev/v1alpha1\nkind: Site\nmetadata: {{name: s{number}}}\nspec: {{replacePodsAfter: Never}}"
        ));
        let token = fleet.dhow(&format!("token create --agent --site s{number}"));
        let script = match disk {
            Disk::Lasting => r#"exec "$@""#,
            Disk::Fillable => {
                r#"for dir in "$0" "$0/updates"; do mkdir -p "$dir"; mount -t tmpfs none "$dir"; done; exec "$@""#
            }
        };
        let wrapper = ["unshare", "--mount", "sh", "-ec", script, data.to_str().unwrap()];
        let dhow = Dhow::new(&fleet.old.path).wrapped(wrapper).inside(&site.node).sharing(shared_code("nodes"));
        let launch = dhow.agent(&data, &fleet.url).args(["--name", &name, "--token", token.trim()]).args(ON_FULL_DISKS);
        let launch = launch.flag("--metrics-bind-address", METRICS).flag("--update-key", fleet.signer.public_key());
        let mut launch = launch.env("HOME", &data).stdout(Stdio::piped());
        Self { starter: launch.spawn().unwrap(), launch, site, data, rows: Cell::new(0) }
    }

    /// Kills all processes of the device, calls `meanwhile`, and boots. Unlike in a real power cut, unsynced data stays.
    pub(super) fn cut_power(&mut self, meanwhile: impl FnOnce()) {
        self.starter.kill().unwrap();
        // The output ends with the last process.
        std::io::copy(&mut self.starter.stdout.take().unwrap(), &mut std::io::sink()).unwrap();
        meanwhile();
        self.starter = self.launch.spawn().unwrap();
    }

    /// Makes the router break all connections once it has forwarded this many more bytes.
    pub(super) fn lose_link_after(&self, bytes: u64) {
        let rules = format!("quota until {bytes} bytes accept; counter; meta l4proto tcp reject with tcp reset; drop;");
        self.site
            .router
            .replace_table("outage", &format!("type filter hook forward priority filter; {rules}"))
            .unwrap();
    }

    pub(super) fn lose_link(&self) {
        self.lose_link_after(1);
    }

    /// Waits until the router has refused a packet.
    #[track_caller]
    pub(super) fn wait_for_outage(&self) {
        eventually(|| {
            let listed = self.site.router.command("nft").args(["list", "table", "ip", "outage"]).output_in_time();
            let table = text(&listed.unwrap().stdout);
            if table.contains("counter packets 0 ") { Err(table) } else { Ok(()) }
        });
    }

    pub(super) fn restore_link(&self) {
        self.site.router.filter("delete table ip outage\n").unwrap();
    }

    pub(super) fn received_bytes(&self) -> u64 {
        let table = std::fs::read_to_string(format!("/proc/{}/net/dev", self.site.node.pid())).unwrap();
        table.split_once("eth0:").unwrap().1.split_whitespace().next().unwrap().parse().unwrap()
    }

    pub(super) fn fill_disk(&self) {
        self.on_disk(r#"mount -o remount,size=64m "$0" && ! head -c 64M /dev/zero >"$0/filler""#);
    }

    pub(super) fn free_disk(&self) {
        self.on_disk(r#"mount -o remount,size=8g "$0" && rm "$0/filler""#);
    }

    fn on_disk(&self, script: &str) {
        for dir in [self.data.clone(), self.data.join("updates")] {
            let mut command = Command::new("nsenter");
            command.args(["--target", &self.starter.id().to_string(), "--mount", "sh", "-c", script]).arg(dir);
            let output = command.output_in_time().unwrap();
            assert!(output.status.success(), "{script}: {}", text(&output.stderr));
        }
    }

    /// Returns the sorted names of the files that the device stores for a version.
    pub(super) fn files_of(&self, build: &Build) -> Vec<String> {
        let dir = format!("/proc/{}/root{}/updates/{}", self.starter.id(), self.data.display(), build.version);
        let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        let mut names: Vec<String> = entries.map(|entry| entry.file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    /// Tells whether the ledger's log is SQLite's own.
    pub(super) fn has_native_log(&self) -> bool {
        let mut volumes = std::fs::read_dir(self.data.join("volumes")).unwrap();
        volumes.any(|volume| volume.unwrap().path().join(".dhow/sqlite/main.db-wal").exists())
    }

    /// Waits until the agent's process says that it is this version. That needs no link.
    #[track_caller]
    pub(super) fn wait_for_version(&self, build: &Build) {
        eventually(|| {
            let page = self.get(METRICS, "metrics")?;
            let running = page.split_once("+dhow.").and_then(|(_, rest)| rest.split('"').next());
            if running == Some(&build.version) { Ok(()) } else { Err(format!("the agent is {running:?}")) }
        });
    }

    /// Checks that this version runs the Pod, and that the ledger is whole and takes another row.
    #[track_caller]
    pub(super) fn assert_works_on(&self, build: &Build) {
        self.wait_for_version(build);
        self.assert_ledger_is_whole();
        eventually(|| self.get(LEDGER, &format!("append/{}", self.rows.get())));
        self.rows.set(self.rows.get() + 1);
    }

    #[track_caller]
    pub(super) fn assert_ledger_is_whole(&self) {
        let expected: Vec<String> = (0..self.rows.get()).map(|row| row.to_string()).collect();
        assert_eq!(eventually(|| self.get(LEDGER, "rows")), expected.join(" "));
        assert_eq!(eventually(|| self.get(LEDGER, "check")), "ok");
    }

    /// Reads the ledger again and again during `work`, and checks that no request fails.
    #[track_caller]
    pub(super) fn assert_serves_during<T>(&self, work: impl FnOnce() -> T) -> T {
        // The starter of an earlier release keeps no sockets.
        if std::env::var_os("DHOW_TEST_OLD_AGENT").is_some() {
            return work();
        }
        let network = &self.site.node;
        std::thread::scope(|scope| {
            let (working, ended) = mpsc::channel::<()>();
            let client = scope.spawn(move || {
                while ended.recv_timeout(Duration::from_millis(100)) == Err(RecvTimeoutError::Timeout) {
                    get(network, &format!("{LEDGER}/rows"), "55")?;
                }
                Ok::<(), String>(())
            });
            let result = work();
            drop(working);
            assert_eq!(client.join().unwrap(), Ok(()));
            result
        })
    }

    fn get(&self, address: &str, path: &str) -> Result<String, String> {
        get(&self.site.node, &format!("{address}/{path}"), "10")
    }
}

fn get(network: &Namespace, target: &str, seconds_max: &str) -> Result<String, String> {
    let mut curl = network.command("curl");
    curl.args(["-q", "-fsS", "--max-time", seconds_max, "--noproxy", "*", &format!("http://{target}")]);
    let output = curl.output_in_time().unwrap();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}
