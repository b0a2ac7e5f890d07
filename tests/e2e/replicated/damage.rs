//! Tests power cuts without a control node, and damage to a primary or its copy.

use super::{Fleet, VISITS, change_boot, count_in, holds};
use crate::harness::{eventually, get_once, launcher, own_address, reserve_processors};
use dhow_testing::{Disk, FileSystem, Namespace, ON_FULL_DISKS, SectorFault};
use std::fs;
use std::sync::Arc;

impl Fleet {
    /// Kills the nodes. The primary's state then looks as it does after a power cut.
    fn cut_power(&mut self, primary: &str) {
        self.server.kill();
        self.agents.clear();
        change_boot(&self.path(primary, ".replication/states"));
    }

    pub(super) fn copies_aside(&self, node: &str) -> usize {
        fs::read_dir(self.dir.path().join(node).join("volumes/.replication/set-aside")).map_or(0, Iterator::count)
    }
}

#[test]
fn a_site_fails_over_at_once_and_returns_from_a_power_cut_offline() {
    let _processors = reserve_processors();
    let mut fleet = Fleet::without_guest(2);
    fleet.apply("{apiVersion: dhow.dev/v1alpha1, kind: Site, metadata: {name: shop}, spec: {replacePodsAfter: Never}}");
    for node in ["n1", "n2"] {
        fleet.apply(&format!(
            "{{apiVersion: v1, kind: Node, metadata: {{name: {node}, labels: {{dhow.dev/site: shop}}}}}}"
        ));
    }
    fleet.deploy(&VISITS.replace("CLASS", "replicated"));
    let [first, second] = fleet.in_sync(2).try_into().unwrap();
    fleet.agents.remove(&first);
    assert_eq!(fleet.visit(), second);
    fleet.start_agent(&first);
    fleet.in_sync(2);
    // An orderly stop saves the Pod for a start without a control node.
    fleet.server.kill();
    [&second, &first].into_iter().for_each(|name| fleet.stop_agent(name));

    let boot = |fleet: &mut Fleet, name: &str| {
        let data = fleet.dir.path().join(name);
        let agent = launcher()
            .agent(&data, &fleet.server.url)
            .args(ON_FULL_DISKS)
            .flag("--node-ip", own_address(&data).to_string())
            .spawn();
        fleet.agents.insert(name.to_owned(), agent.unwrap());
    };
    let visit = |fleet: &mut Fleet| {
        let answer = || get_once(fleet.service_at(&second), "/").and_then(|answer| count_in(&answer).ok_or(answer));
        fleet.confirm(eventually(answer));
    };
    [&second, &first].into_iter().for_each(|name| boot(&mut fleet, name));
    visit(&mut fleet);
    fleet.cut_power(&second);
    fs::write(fleet.path(&second, "").join("visits"), "").unwrap();
    [&second, &first].into_iter().for_each(|name| boot(&mut fleet, name));
    visit(&mut fleet);
    assert_eq!(fleet.copies_aside(&second), 0);
}

#[test]
fn a_damaged_copy_does_not_replace_a_primary_that_has_lost_power() {
    let _processors = reserve_processors();
    let mut fleet = Fleet::start(2, "replicated");
    let [primary, copy] = fleet.in_sync(2).try_into().unwrap();
    // The next catch-up moves the visits from the copy's log to its files.
    fleet.stop_agent(&copy);
    fs::write(fleet.path(&primary, "").join("other"), "intact").unwrap();
    fleet.visit();
    fleet.start_agent(&copy);
    fleet.in_sync(2);
    fleet.cut_power(&primary);
    for file in fs::read_dir(fleet.copy(&copy).join("files")).unwrap().map(|entry| entry.unwrap().path()) {
        if fs::read(&file).unwrap() == b"intact" {
            fs::write(file, "broken").unwrap();
        }
    }
    fleet.server.restart();
    [&copy, &primary].into_iter().for_each(|name| fleet.start_agent(name));
    assert_eq!(fleet.visit(), primary);
    assert_eq!(fs::read(fleet.path(&primary, "").join("other")).unwrap(), b"intact");
    fleet.in_sync(2);
}

#[test]
fn a_file_that_a_running_primary_loses_comes_back_from_its_copy() {
    let _processors = reserve_processors();
    let mut fleet = Fleet::start(2, "replicated");
    let [primary, _] = fleet.in_sync(2).try_into().unwrap();
    (0..5).for_each(|_| drop(fleet.visit()));
    fs::remove_file(fleet.path(&primary, "").join("visits")).unwrap();
    // The guest creates the file again, which its copy refuses. So it confirms no first visit.
    fleet.visit();
    eventually(|| holds("the damaged directory is set aside", fleet.copies_aside(&primary) == 1));
    eventually(|| holds("it is listed with its age", fleet.server.dhow(&["volume", "list"]).contains("last written")));
}

#[test]
fn a_killed_primary_that_differs_does_not_overwrite_its_stale_copy() {
    let _processors = reserve_processors();
    let mut fleet = Fleet::start(2, "replicated");
    let [primary, copy] = fleet.in_sync(2).try_into().unwrap();
    fleet.agents.remove(&copy);
    fleet.in_sync(1);
    fleet.agents.remove(&primary);
    fs::write(fleet.path(&primary, "").join("visits"), "broken").unwrap();
    [&primary, &copy].into_iter().for_each(|name| fleet.start_agent(name));
    eventually(|| holds("the good copy is set aside", fleet.copies_aside(&copy) == 1));
}

#[test]
fn unreadable_sectors_of_a_primary_and_its_copy_are_repaired_from_each_other() {
    if let Err(missing) = Namespace::check_support().and_then(|()| Disk::check_flash_support()) {
        return missing.skip();
    }
    let _processors = reserve_processors();
    let dir = tempfile::tempdir().unwrap();
    let disk = Disk::create_flash(
        Arc::new(Namespace::with_mounts().unwrap()),
        &dir.path().join("disk"),
        FileSystem::Ext4,
        512,
    );
    let disk = disk.unwrap();
    let mut fleet = Fleet::without_guest(0);
    for name in ["n1", "n2"] {
        let agent = launcher()
            .wrapped(disk.wrapper())
            .agent(disk.mount_point().join(name), &fleet.server.url)
            .args(["--token", fleet.server.dhow(&["token", "create", "--agent"]).trim(), "--name", name])
            .args(ON_FULL_DISKS)
            .flag("--node-ip", own_address(&fleet.dir.path().join(name)).to_string())
            .flag("--scrub-period", "2s")
            .start();
        fleet.agents.insert(name.to_owned(), agent.unwrap());
    }
    fleet.deploy(&VISITS.replace("CLASS", "replicated"));
    let [primary, copy] = fleet.in_sync(2).try_into().unwrap();
    let volumes = |node: &str| disk.path().join(node).join("volumes");
    let original = volumes(&primary).join(&fleet.volume).join("visits");
    let copies = volumes(&copy).join(".replication/copies").join(&fleet.volume).join("files");
    let stored = || {
        let expected = fs::read(&original).map_err(|error| error.to_string())?;
        let mut files = fs::read_dir(&copies).unwrap().map(|entry| entry.unwrap().path());
        files.find(|file| fs::read(file).is_ok_and(|bytes| bytes == expected)).ok_or("the copy differs".to_owned())
    };
    for is_primary in [true, false] {
        fleet.visit();
        let stored_file = eventually(stored);
        let expected = fs::read(&original).unwrap();
        disk.damage(if is_primary { &original } else { &stored_file }, 0, SectorFault::Unreadable).unwrap();
        eventually(stored);
        assert_eq!(fs::read(&original).unwrap(), expected);
        assert_eq!(fleet.in_sync(2), [primary.clone(), copy.clone()]);
    }
    assert_eq!(fleet.visit(), primary);
    assert!(fleet.server.dhow(&["get", "events", "-A"]).contains("VolumeRepaired"));
}
