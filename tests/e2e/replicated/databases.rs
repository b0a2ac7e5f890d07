//! Tests the report and the repair of a corrupt SQLite database.

use super::{CLAIM, Fleet, VISITS, holds};
use crate::harness::{eventually, get_once, reserve_processors};
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

impl Fleet {
    /// Starts the ledger on two nodes, with so much data that its first pages have left the log and the cache.
    fn with_ledger() -> Self {
        let mut fleet = Self::without_guest(2);
        fleet.server.dhow(&["push", "tests/guests/ledger.wasm", "visits:1.0"]);
        let manifest = VISITS.replace("CLASS", "replicated").replace("10Mi", "64Mi");
        fleet.apply(&manifest.replace("name: data,", "name: default,").replace(
            "      containers:",
            &format!(
                "      volumes: [{{name: default, persistentVolumeClaim: {{claimName: {CLAIM}}}}}]\n      containers:"
            ),
        ));
        fleet.port = fleet.get(&["service", "visits"], "{.spec.ports[0].nodePort}").parse().unwrap();
        eventually(|| fleet.ask("/fill/6"));
        fleet.volume = fleet.get(&["pvc", CLAIM], "{.spec.volumeName}");
        fleet
    }

    /// Returns the first line of the ledger's answer.
    fn ask(&self, path: &str) -> Result<String, String> {
        let node = self.get(&["pod", "visits-0"], "{.spec.nodeName}");
        holds("the Pod has a node", self.agents.contains_key(&node))?;
        let answer = get_once(self.service_at(&node), path)?;
        let (head, body) =
            answer.split_once("\r\n\r\n").filter(|_| answer.starts_with("HTTP/1.1 200")).ok_or(&answer)?;
        Ok(body.lines().nth(head.contains("chunked").into()).unwrap_or_default().to_owned())
    }

    fn database(&self, node: &str) -> PathBuf {
        self.path(node, "").join(".dhow/sqlite/main.db")
    }

    fn zero_page(&self, node: &str) {
        let file = fs::File::options().write(true).open(self.database(node)).unwrap();
        let modified = file.metadata().unwrap().modified().unwrap();
        file.write_all_at(&[0; 4096], 100 * 4096).unwrap();
        file.set_modified(modified).unwrap();
    }

    /// Damages the database as it could be damaged under a release without checksums.
    fn zero_page_unnoticed(&mut self, node: &str) {
        self.stop_agent(node);
        self.zero_page(node);
        fs::remove_file(self.path(node, ".replication/checksums")).unwrap();
        self.start_agent(node);
        eventually(|| self.ask("/rows"));
    }

    #[track_caller]
    fn await_damage(&self, expected: bool) {
        eventually(|| holds(&self.condition(), self.condition().contains("`.dhow/sqlite/main.db`") == expected));
    }
}

#[test]
fn a_copy_repairs_a_corrupt_database_even_if_it_is_behind_and_an_equal_one_does_not_take_over() {
    let _processors = reserve_processors();
    let mut fleet = Fleet::with_ledger();
    let [primary, copy] = fleet.in_sync(2).try_into().unwrap();
    let intact = |fleet: &Fleet| holds("it is repaired", fleet.ask("/check")? == "ok");
    eventually(|| fleet.ask("/append/1"));
    assert!(fleet.database(&primary).with_extension("db-wal").exists(), "a new cluster writes the new formats");
    fleet.zero_page(&primary);
    eventually(|| intact(&fleet));
    assert_eq!(fleet.ask("/rows").unwrap(), "1");
    fleet.await_damage(false);

    // No program reads this damage, so the catch-up must find it.
    fleet.stop_agent(&copy);
    fleet.zero_page(&primary);
    eventually(|| fleet.ask("/append/2"));
    fleet.start_agent(&copy);
    assert_eq!(fleet.in_sync(2), [primary.clone(), copy.clone()]);
    assert!(fs::read(fleet.database(&primary)).unwrap()[100 * 4096..][..4096] != [0; 4096]);
    eventually(|| intact(&fleet));

    fleet.stop_agent(&copy);
    eventually(|| fleet.ask("/append/3"));
    fleet.zero_page_unnoticed(&primary);
    fleet.start_agent(&copy);
    fleet.in_sync(2);
    let epoch = fleet.record()["epoch"].take();
    assert_ne!(fleet.ask("/check").unwrap_or_default(), "ok");
    fleet.ask("/append/4").unwrap();
    fleet.await_damage(true);
    let aside = fleet.copies_aside(&primary) + fleet.copies_aside(&copy);
    assert_eq!((fleet.record()["epoch"].take(), aside), (epoch, 0));
}

#[test]
fn known_corruption_outlasts_a_restart_and_a_failover_fails_a_backup_and_reaches_no_stale_copy() {
    let _processors = reserve_processors();
    let mut fleet = Fleet::with_ledger();
    let [primary, copy] = fleet.in_sync(2).try_into().unwrap();
    fleet.stop_agent(&copy);
    eventually(|| fleet.ask("/append/1"));
    fleet.zero_page_unnoticed(&primary);
    assert_ne!(fleet.ask("/check").unwrap_or_default(), "ok");
    fleet.stop_agent(&primary);
    [&primary, &copy].into_iter().for_each(|name| fleet.start_agent(name));
    eventually(|| holds("the stale copy is set aside", fleet.copies_aside(&copy) == 1));
    fleet.in_sync(2);
    fleet.agents.remove(&primary);
    eventually(|| holds(&fleet.condition(), fleet.condition().contains(&format!("{copy} found corruption"))));
    let backup = fleet.dir.path().join("backup");
    let refusal = fleet.server.try_dhow(&["backup", backup.to_str().unwrap(), "--volumes"]).unwrap_err();
    assert!(refusal.contains(CLAIM), "{refusal}");
    fs::remove_file(fleet.database(&copy)).unwrap();
    fleet.await_damage(false);
}
