//! Tests that an operator's recovery steps destroy no confirmed data.

use super::{CLAIM, Fleet, VISITS, holds};
use crate::harness::{eventually, reserve_processors};
use serde_json::{Value, json};
use std::fs;

impl Fleet {
    /// Creates the guest's claim ahead of its Pod.
    fn create_claim(&self, source: &Value) {
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": CLAIM}, "spec": {
            "storageClassName": "replicated", "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "10Mi"}}, "dataSource": source,
        }});
        self.apply(&claim.to_string());
    }

    /// Restarts an agent with a changed disk. The control node is down meanwhile, so that no failover comes first.
    fn change_disk(&mut self, node: &str, change: impl FnOnce()) {
        self.server.kill();
        self.agents.remove(node);
        change();
        self.server.restart();
        self.start_agent(node);
    }

    /// Promotes a node's copy, unless it becomes the primary by itself.
    #[track_caller]
    fn promote(&self, node: &str) {
        eventually(|| {
            if self.record()["primary"] == node {
                return Ok(());
            }
            self.server.try_dhow(&["volume", "promote", CLAIM, node, "--accept-data-loss"]).map(drop)
        });
    }

    /// Returns the name under which `dhow volume list` shows a copy that this node has set aside.
    fn set_aside(&self, node: &str) -> Result<String, String> {
        let list = self.server.dhow(&["volume", "list", "-A"]);
        let mut rows = list.lines().filter(|row| row.split(' ').any(|word| word == node));
        let name = rows.find_map(|row| row.split_once("set aside as ")?.1.split(' ').next());
        name.map(str::to_owned).ok_or(list)
    }
}

#[test]
fn a_claim_that_was_pending_in_the_backup_gets_its_data_back() {
    let _processors = reserve_processors();
    let (mut fleet, manifest) = (Fleet::without_guest(3), VISITS.replace("CLASS", "replicated"));
    fleet.create_claim(&Value::Null);
    let backup = fleet.back_up();
    fleet.deploy(&manifest);
    let members = fleet.in_sync(2);
    (0..3).for_each(|_| drop(fleet.visit()));
    let spare = fleet.agents.keys().find(|node| !members.contains(node)).unwrap().clone();

    fleet.restore(&backup);
    members.iter().chain([&spare]).for_each(|node| fleet.start_agent(node));
    let pinned = format!("nodeSelector: {{kubernetes.io/hostname: {spare}}}\n      containers:");
    fleet.deploy(&manifest.replace("containers:", &pinned));
    assert_eq!(fleet.visit(), spare);
}

#[test]
fn a_deleted_node_returns_with_the_last_copy() {
    let _processors = reserve_processors();
    let mut fleet = Fleet::start(2, "replicated");
    let [primary, copy] = fleet.in_sync(2).try_into().unwrap();
    (0..3).for_each(|_| drop(fleet.visit()));
    fleet.in_sync(2);
    fleet.stop_agent(&copy);
    fleet.server.dhow(&["delete", "node", &copy]);
    fleet.in_sync(1);

    let disk = fleet.dir.path().join(&primary).join("volumes");
    fleet.change_disk(&primary, || fs::remove_dir_all(disk).unwrap());
    fleet.start_agent(&copy);
    fleet.promote(&copy);
    fleet.visit();
}

#[test]
fn a_disk_that_is_mounted_late_does_not_replace_newer_data() {
    let _processors = reserve_processors();
    let mut fleet = Fleet::start(2, "replicated");
    let [primary, _] = fleet.in_sync(2).try_into().unwrap();
    let (disk, unmounted) = (fleet.dir.path().join(&primary).join("volumes"), fleet.dir.path().join("unmounted"));
    fleet.change_disk(&primary, || fs::rename(&disk, &unmounted).unwrap());
    if fleet.visit() != primary {
        fleet.server.dhow(&["volume", "move", CLAIM, &primary]);
    }
    (0..3).for_each(|_| drop(fleet.visit()));
    fleet.in_sync(2);

    fleet.change_disk(&primary, || {
        fs::remove_dir_all(&disk).unwrap();
        fs::rename(&unmounted, &disk).unwrap();
    });
    fleet.visit();
    fleet.in_sync(2);
}

#[test]
fn a_copy_with_newer_data_is_set_aside_recovered_and_deleted() {
    let _processors = reserve_processors();
    let mut fleet = Fleet::start(2, "replicated");
    let [newer, stale] = fleet.in_sync(2).try_into().unwrap();
    let shared_visits = fleet.visits;
    fleet.stop_agent(&stale);
    (0..10).for_each(|_| assert_eq!(fleet.visit(), newer));
    fleet.stop_agent(&newer);
    fleet.start_agent(&stale);
    fleet.promote(&stale);
    let all_visits = std::mem::replace(&mut fleet.visits, shared_visits);
    fleet.start_agent(&newer);
    fleet.in_sync(2);
    fleet.visit();
    assert!(fleet.visits < all_visits, "the volume continues from the stale copy");

    let name = eventually(|| fleet.set_aside(&newer));
    let reported = || fleet.get(&["pvc", CLAIM], "{.status.conditions[*].type}").contains("CopiesSetAside");
    eventually(|| holds("the claim reports the copy", reported()));
    let files = fleet.dir.path().join(&newer).join("volumes/.replication/set-aside").join(&name);
    fleet.server.dhow(&["volume", "recover", &newer, &name, "--snapshot", "found"]);
    let refusal = fleet.server.try_dhow(&["volume", "delete", &newer, &name]).unwrap_err();
    assert!(refusal.contains("--accept-data-loss") && files.exists(), "{refusal}");
    fleet.server.dhow(&["volume", "delete", &newer, &name, "--accept-data-loss"]);
    eventually(|| holds("the copy is gone", !files.exists() && !reported() && fleet.set_aside(&newer).is_err()));

    fleet.server.dhow(&["delete", "statefulset", "visits"]);
    fleet.server.dhow(&["delete", "pvc", CLAIM]);
    eventually(|| holds("the volume is deleted", fleet.server.dhow(&["get", "pv", "-o", "name"]).is_empty()));
    fleet.create_claim(&json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "found"}));
    fleet.visits = all_visits;
    fleet.deploy(&VISITS.replace("CLASS", "replicated"));
}
