//! Tests approvals in advance, and the devices that a cluster refuses after a replacement or a restore.

use crate::harness::{eventually, get_once, own_address, text};
use crate::members::Member;
use dhow_testing::{Launch, Node};
use std::net::{SocketAddr, TcpListener};

const MANIFEST: &str = "
{apiVersion: dhow.dev/v1alpha1, kind: Site, metadata: {name: shop}, spec: {heartbeatInterval: 1s}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: till}
spec:
  selector: {matchLabels: {app: till}}
  template:
    metadata: {labels: {app: till}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{name: c, image: 'http:1.0', ports: [{containerPort: 8080, hostPort: PORT}]}]
";

struct Shop {
    server: Member,
    token: String,
    /// Reserves the port that the Pods use on their devices' addresses.
    port: TcpListener,
    dir: tempfile::TempDir,
}

impl Shop {
    fn open() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let server = Member::first(dir.path());
        let port = TcpListener::bind("127.0.0.1:0").unwrap();
        let manifest = dir.path().join("manifest.yaml");
        std::fs::write(&manifest, MANIFEST.replace("PORT", &port.local_addr().unwrap().port().to_string())).unwrap();
        server.dhow(&["push", "tests/guests/http.wasm", "http:1.0"]);
        server.dhow(&["apply", "-f", manifest.to_str().unwrap()]);
        let token = server.dhow(&["token", "create", "--pending"]).trim().to_owned();
        Self { server, token, port, dir }
    }

    fn machine(&self, disk: &str, serial: &str) -> Launch {
        let data = self.dir.path().join(disk);
        self.server.agent_with(&self.token, &data, serial).flag("--node-ip", own_address(&data).to_string())
    }

    /// Switches a device on, and waits until its Pod serves.
    fn boot(&self, serial: &str) -> Node {
        let node = self.machine(serial, serial).spawn().unwrap();
        eventually(|| self.call(serial));
        node
    }

    fn call(&self, serial: &str) -> Result<String, String> {
        let ip = own_address(&self.dir.path().join(serial));
        let answer = get_once(SocketAddr::new(ip, self.port.local_addr().unwrap().port()), "/")?;
        if answer.starts_with("HTTP/1.1 200") { Ok(answer) } else { Err(answer) }
    }

    fn dhow(&self, command: &str) -> String {
        self.server.dhow(&command.split(' ').collect::<Vec<_>>())
    }

    #[track_caller]
    fn until(&self, command: &str, holds: impl Fn(&str) -> bool) {
        eventually(|| {
            let shown = text(&self.server.run(&command.split(' ').collect::<Vec<_>>()).stdout);
            if holds(&shown.split_whitespace().collect::<Vec<_>>().join(" ")) { Ok(()) } else { Err(shown) }
        });
    }

    #[track_caller]
    fn shows(&self, command: &str, wanted: &str) {
        self.until(command, |shown| shown.contains(wanted));
    }

    /// Returns the spare `sn2`, which has taken the place of the switched-off `till-1`.
    fn replace(&self) -> Node {
        self.dhow("node remove till-1 --yes");
        self.dhow("node approve SN2 --replace till-1 --in-advance");
        self.boot("sn2")
    }
}

fn exit_code(node: &mut Node) -> Option<i32> {
    eventually(|| node.try_wait().unwrap().ok_or_else(|| "it still runs".to_owned())).code()
}

#[test]
fn an_approval_in_advance_admits_one_machine_which_stops_when_it_is_replaced() {
    let shop = Shop::open();
    shop.dhow("node approve SN-1 --name till-1 --site shop --in-advance");
    assert!(shop.server.try_dhow(&["node", "approve", "sn9"]).unwrap_err().contains("--in-advance"));
    shop.dhow("node approve sn9 --in-advance");
    shop.shows("node list", "sn-1 <none> <none> Approved as till-1 until");
    shop.dhow("node approve --withdraw SN9");
    let mut first = shop.boot("sn1");
    let twin = shop.machine("twin", "sn1").spawn().unwrap();
    shop.until("node list", |shown| shown.contains("Waiting") && !shown.contains("Approved"));
    drop(twin);

    first.terminate().unwrap();
    // The spare gets its compiled code.
    drop(first);
    let _spare = shop.replace();
    shop.shows("get nodes -l dhow.dev/device=sn2,dhow.dev/site=shop", "till-1");
    assert_eq!(exit_code(&mut shop.machine("sn1", "sn1").spawn().unwrap()), Some(78));
    shop.shows("status", "A replaced machine has connected as node till-1");
}

#[test]
fn devices_that_a_restore_forgot_keep_serving_and_are_approved_again() {
    let mut shop = Shop::open();
    shop.dhow("node approve sn1 --name till-1 --site shop --in-advance");
    shop.boot("sn1").terminate().unwrap();
    let backup = shop.dir.path().join("backup").display().to_string();
    shop.server.dhow(&["backup", &backup]);
    let _spare = shop.replace();
    shop.dhow("node approve sn3 --name till-3 --site shop --in-advance");
    let mut added = shop.boot("sn3");

    shop.server.kill();
    std::fs::remove_dir_all(&shop.server.data).unwrap();
    shop.server.dhow(&["restore", &backup, "--data-dir", shop.server.data.to_str().unwrap()]);
    shop.server.restart();
    shop.shows("status", "An unknown machine runs as node till-1");
    shop.shows("node list", "Waiting again as till-3");
    for serial in ["sn2", "sn3"] {
        shop.call(serial).unwrap();
    }
    added.terminate().unwrap();
    let _added = shop.boot("sn3");
    let mut old = shop.boot("sn1");

    shop.dhow("node approve SN2 --replace till-1");
    shop.dhow("node approve SN3");
    assert_eq!(exit_code(&mut old), Some(78));
    shop.shows("get nodes -l dhow.dev/device=sn2,dhow.dev/site=shop", "till-1 Ready");
    shop.shows("get nodes -l dhow.dev/device=sn3,dhow.dev/site=shop", "till-3 Ready");
    shop.until("status", |shown| shown.contains("replaced machine") && !shown.contains("unknown machine"));
}
