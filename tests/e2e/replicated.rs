//! Tests replicated volumes with real nodes that are killed, stopped, wiped and drained.
//!
//! The guest counts visits by appending to a file and syncing it, so a lost write shows as a repeated number.

mod damage;
mod databases;
mod recovery;

use crate::harness::{eventually, find_kubectl, get_once, own_address, reserve_processors, text};
use crate::members::Member;
use dhow_testing::{CommandExt as _, Node};
use dhow_types::ColdSort as _;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

const VISITS: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: visits}
spec:
  selector: {matchLabels: {app: visits}}
  template:
    metadata: {labels: {app: visits}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: visits, image: 'visits:1.0', volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {storageClassName: CLASS, accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: visits}
spec: {type: NodePort, selector: {app: visits}, ports: [{port: 80, targetPort: 8080}]}
";
const CLAIM: &str = "data-visits-0";
const LARGE_BYTES: usize = 2 << 20;

/// A control node, agents, and the guest with its claim.
struct Fleet {
    agents: BTreeMap<String, Node>,
    server: Member,
    volume: String,
    port: u16,
    /// The number of the last confirmed visit.
    visits: u64,
    dir: tempfile::TempDir,
}

impl Fleet {
    fn start(nodes: usize, class: &str) -> Self {
        let mut fleet = Self::without_guest(nodes);
        fleet.deploy(&VISITS.replace("CLASS", class));
        fleet
    }

    fn without_guest(nodes: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let server = Member::first(dir.path());
        let mut fleet = Self { agents: BTreeMap::new(), server, volume: String::new(), port: 0, visits: 0, dir };
        (1..=nodes).for_each(|number| fleet.start_agent(&format!("n{number}")));
        fleet.server.dhow(&["push", "samples/visits/visits.wasm", "visits:1.0"]);
        fleet
    }

    /// Starts the guest, and visits it once.
    #[track_caller]
    fn deploy(&mut self, manifest: &str) {
        self.apply(manifest);
        self.port = self.get(&["service", "visits"], "{.spec.ports[0].nodePort}").parse().unwrap();
        self.visit();
        self.volume = self.get(&["pvc", CLAIM], "{.spec.volumeName}");
    }

    fn apply(&self, manifest: &str) {
        let file = self.dir.path().join("manifest.yaml");
        fs::write(&file, manifest).unwrap();
        self.server.dhow(&["apply", "-f", file.to_str().unwrap()]);
    }

    fn start_agent(&mut self, name: &str) {
        let data = self.dir.path().join(name);
        let agent = self.server.agent(&data, name).flag("--node-ip", own_address(&data).to_string()).start();
        self.agents.insert(name.to_owned(), agent.unwrap());
    }

    fn stop_agent(&mut self, name: &str) {
        self.agents.remove(name).unwrap().terminate().unwrap();
    }

    fn back_up(&self) -> String {
        let backup = self.dir.path().join("backup").display().to_string();
        self.server.dhow(&["backup", &backup]);
        backup
    }

    /// Kills all nodes, and starts only the control node again, from a backup.
    fn restore(&mut self, backup: &str) {
        self.server.kill();
        self.agents.clear();
        fs::remove_dir_all(&self.server.data).unwrap();
        self.server.dhow(&["restore", backup, "--data-dir", self.server.data.to_str().unwrap()]);
        self.server.restart();
    }

    fn get(&self, object: &[&str], path: &str) -> String {
        let output = format!("jsonpath={path}");
        self.server.try_dhow(&[&["get"], object, &["-o", &output]].concat()).unwrap_or_default().trim().to_owned()
    }

    fn service_at(&self, node: &str) -> SocketAddr {
        (own_address(&self.dir.path().join(node)), self.port).into()
    }

    /// Waits for the next answer through the Pod's own node, and checks that no visit was lost.
    #[track_caller]
    fn visit(&mut self) -> String {
        let (node, count) = eventually(|| {
            let state = self.get(&["pod", "visits-0"], "{.spec.nodeName} {.status.containerStatuses[0].ready}");
            let node = state.strip_suffix(" true").filter(|node| self.agents.contains_key(*node));
            let node = node.ok_or_else(|| format!("the Pod is `{state}`; {}", self.condition()))?;
            let answer = get_once(self.service_at(node), "/")?;
            Ok((node.to_owned(), count_in(&answer).ok_or(answer)?))
        });
        self.confirm(count);
        node
    }

    /// A request that failed may still have been counted, so numbers can be skipped.
    #[track_caller]
    fn confirm(&mut self, count: u64) {
        assert!(count > self.visits, "visit {count} follows visit {}", self.visits);
        self.visits = count;
    }

    fn condition(&self) -> String {
        self.get(&["pvc", CLAIM], "{.status.conditions[*].message}")
    }

    fn record(&self) -> Value {
        let json = self.get(&["pv", &self.volume], r"{.metadata.annotations.dhow\.dev/replication}");
        serde_json::from_str(&json).unwrap_or_default()
    }

    /// Waits until exactly `count` running nodes are in sync, and returns them, the primary first.
    #[track_caller]
    fn in_sync(&self, count: usize) -> Vec<String> {
        eventually(|| {
            let record = self.record();
            let mut nodes: Vec<String> = serde_json::from_value(record["inSync"].clone()).unwrap_or_default();
            nodes.cold_sort_by_key(|node| record["primary"] != *node);
            let is_settled = nodes.len() == count && nodes.iter().all(|node| self.agents.contains_key(node));
            if is_settled { Ok(nodes) } else { Err(format!("{record}; {}", self.condition())) }
        })
    }

    /// Returns the place of the volume in a folder of a node's `volumes`.
    fn path(&self, node: &str, folder: &str) -> PathBuf {
        self.dir.path().join(node).join("volumes").join(folder).join(&self.volume)
    }

    fn copy(&self, node: &str) -> PathBuf {
        self.path(node, ".replication/copies")
    }

    fn kubectl(&self, program: &str, args: &[&str]) -> String {
        let mut command = Command::new(program);
        command.env("KUBECONFIG", self.server.data.join("dhow.kubeconfig")).env("HOME", self.dir.path());
        let output = command.args(args).output_in_time().unwrap();
        assert!(output.status.success(), "{args:?}: {}", text(&output.stderr));
        text(&output.stdout)
    }

    fn metric(&self, kubectl: &str, node: &str, name: &str) -> f64 {
        let page = self.kubectl(kubectl, &["get", "--raw", &format!("/api/v1/nodes/{node}/proxy/metrics")]);
        let line = page.lines().find(|line| line.starts_with(&format!("{name}{{"))).unwrap_or_else(|| panic!("{page}"));
        line.rsplit(' ').next().unwrap().parse().unwrap()
    }
}

fn count_in(answer: &str) -> Option<u64> {
    answer.lines().find_map(|line| line.strip_prefix("visit ")?.parse().ok())
}

fn holds(what: &str, is_true: bool) -> Result<(), String> {
    if is_true { Ok(()) } else { Err(format!("waiting until {what}")) }
}

/// Makes a killed node's state look as it does after a reboot.
fn change_boot(state: &Path) {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    let (boot, mut bytes) = (boot.trim(), fs::read(state).unwrap());
    // Two slots, and then the position.
    let slot_bytes = (bytes.len() - 32) / 2;
    for slot in bytes.chunks_exact_mut(slot_bytes) {
        let (json, digest) = slot.split_at_mut(slot_bytes - 32);
        json.copy_from_slice(str::from_utf8(json).unwrap().replace(boot, &"0".repeat(boot.len())).as_bytes());
        digest.copy_from_slice(&Sha256::digest(json));
    }
    fs::write(state, bytes).unwrap();
}

#[test]
fn a_volume_survives_a_killed_and_a_stopped_primary() {
    let _processors = reserve_processors();
    let mut fleet = Fleet::start(2, "replicated");
    let [first, second] = fleet.in_sync(2).try_into().unwrap();
    (0..20).for_each(|_| assert_eq!(fleet.visit(), first));

    fleet.agents.remove(&first);
    assert_eq!(fleet.visit(), second);
    fleet.start_agent(&first);
    assert_eq!(fleet.in_sync(2), [second.clone(), first.clone()]);
    assert_eq!(fleet.visit(), second);

    // The stopped node finds a request waiting when it continues, and still believes that it is the primary.
    let mut stopped = fleet.agents.remove(&second).unwrap();
    stopped.signal(libc::SIGSTOP).unwrap();
    let service = fleet.service_at(&second);
    let late = std::thread::spawn(move || get_once(service, "/").unwrap_or_default());
    (0..3).for_each(|_| assert_eq!(fleet.visit(), first));
    stopped.signal(libc::SIGCONT).unwrap();
    fleet.agents.insert(second.clone(), stopped);
    if let Some(count) = count_in(&late.join().unwrap()) {
        fleet.confirm(count);
    }
    assert_eq!(fleet.in_sync(2), [first.clone(), second.clone()]);
    fleet.visit();

    fleet.server.dhow(&["delete", "statefulset", "visits"]);
    fleet.server.dhow(&["delete", "pvc", CLAIM]);
    eventually(|| holds("the volume is deleted", fleet.server.dhow(&["get", "pv", "-o", "name"]).is_empty()));
    for folder in ["", ".replication/copies", ".replication/states"] {
        assert!([&first, &second].iter().all(|node| !fleet.path(node, folder).exists()), "{folder}");
    }
}

#[test]
fn a_copy_catches_up_is_repaired_and_takes_over_at_a_drain() {
    let Some((kubectl, _)) = find_kubectl() else { return };
    let _processors = reserve_processors();
    let mut fleet = Fleet::start(2, "replicated");
    let [primary, copy] = fleet.in_sync(2).try_into().unwrap();
    let large: Vec<u8> = (0..LARGE_BYTES).map(|at| (at % 251) as u8 + 1).collect();
    let caught_up = |fleet: &Fleet| fleet.metric(&kubectl, &primary, "dhow_volume_catch_up_bytes_total") as usize;

    fleet.stop_agent(&copy);
    fs::write(fleet.path(&primary, "").join("large"), &large).unwrap();
    fleet.visit();
    assert_eq!(fleet.in_sync(1), [primary.as_str()], "a sync returns only after the copy was dropped");
    fleet.start_agent(&copy);
    fleet.in_sync(2);
    let before = caught_up(&fleet);
    assert!(before > LARGE_BYTES, "{before}");

    fleet.stop_agent(&copy);
    let mut files = fs::read_dir(fleet.copy(&copy).join("files")).unwrap().map(|entry| entry.unwrap().path());
    let file = files.find(|file| fs::read(file).unwrap() == large).unwrap();
    fs::write(&file, [&[0], &large[1..]].concat()).unwrap();
    fleet.start_agent(&copy);
    eventually(|| holds("the scrub has found the damage", fs::read(&file).unwrap() == large));
    fleet.in_sync(2);
    let sent = caught_up(&fleet) - before;
    assert!(sent < LARGE_BYTES / 8, "only the damaged block is sent again, not {sent} bytes");

    fleet.visit();
    fleet.kubectl(&kubectl, &["drain", &primary]);
    assert_eq!(fleet.visit(), copy);
    assert_eq!(fleet.in_sync(2), [copy.clone(), primary.clone()]);
    assert!(fs::read(fleet.path(&copy, "").join("large")).unwrap() == large);
}

#[test]
fn a_primary_that_has_lost_data_gets_it_back_from_its_copy() {
    let _processors = reserve_processors();
    let mut fleet = Fleet::start(2, "replicated");
    let power_cut = |fleet: &Fleet, node: &str| {
        change_boot(&fleet.path(node, ".replication/states"));
        fs::write(fleet.path(node, "").join("visits"), "").unwrap();
    };
    let new_disk = |fleet: &Fleet, node: &str| fs::remove_dir_all(fleet.dir.path().join(node).join("volumes")).unwrap();
    for lose in [&power_cut as &dyn Fn(&Fleet, &str), &new_disk] {
        fleet.in_sync(2);
        let primary = fleet.visit();
        // All at once, so that no failover precedes the primary's return.
        fleet.server.kill();
        let nodes: Vec<String> = std::mem::take(&mut fleet.agents).into_keys().collect();
        lose(&fleet, &primary);
        fleet.server.restart();
        fleet.start_agent(&primary);
        nodes.iter().filter(|node| **node != primary).for_each(|node| fleet.start_agent(node));
        fleet.visit();
    }
}

#[test]
fn a_restored_record_does_not_bring_back_an_old_primary() {
    let _processors = reserve_processors();
    let mut fleet = Fleet::start(2, "replicated");
    let [old, new] = fleet.in_sync(2).try_into().unwrap();
    let backup = fleet.back_up();
    fleet.agents.remove(&old);
    (0..3).for_each(|_| assert_eq!(fleet.visit(), new));

    fleet.restore(&backup);
    fleet.start_agent(&old);
    let awaited = serde_json::json!([new]);
    eventually(|| holds("only the newer node is awaited", fleet.record()["restore"]["awaited"] == awaited));
    fleet.start_agent(&new);
    fleet.visit();
}

#[test]
fn a_local_volume_moves_to_another_node_and_is_found_there_after_a_restore() {
    let Some((kubectl, _)) = find_kubectl() else { return };
    let _processors = reserve_processors();
    let mut fleet = Fleet::start(2, "local");
    let from = fleet.visit();
    let to = fleet.agents.keys().find(|node| **node != from).unwrap().clone();
    let backup = fleet.back_up();
    fleet.kubectl(&kubectl, &["annotate", "pv", &fleet.volume, &format!("dhow.dev/move-to={to}")]);
    eventually(|| holds("the volume has moved", fleet.record()["primary"] == to));
    assert_eq!(fleet.visit(), to);
    eventually(|| holds("the old node has no data", !fleet.path(&from, "").exists() && !fleet.copy(&from).exists()));
    fleet.agents.remove(&to);
    fleet.start_agent(&to);
    assert_eq!(fleet.visit(), to);

    fleet.restore(&backup);
    [&from, &to].into_iter().for_each(|node| fleet.start_agent(node));
    fleet.visit();
}
