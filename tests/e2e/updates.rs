//! Tests agent updates with real binaries in network namespaces. After each fault, the device must run a working
//! version with all its data, and the cluster must show the cause.
//!
//! The new version is a copy of the old one with another version string. `DHOW_TEST_OLD_AGENT` and
//! `DHOW_TEST_NEW_AGENT` supply separately built binaries instead.

mod device;
mod fleet;

use std::io::Read as _;

use dhow_fleet::waves::Phase;
use dhow_fleet::{Failure, REQUEST_ANNOTATION, Reason};
use dhow_trial::signed_release::{Build, CANNOT_CONNECT, EXITS, HANGS, Signer};

use crate::harness::{eventually, reserve_processors};
use device::{Device, Disk};
use fleet::Fleet;

/// A trial that a good version passes on a busy machine. The commit takes a tenth of it, and a retry waits a third.
const TRIAL_S: u64 = 40;
/// A trial whose end the test waits for.
const SHORT_TRIAL_S: u64 = 5;

const SLOW_TO_STOP: &str = "
apiVersion: v1
kind: Pod
metadata: {name: slow}
spec:
  nodeSelector: {dhow.dev/site: s1}
  volumes: [{name: data, emptyDir: {}}]
  containers:
    - name: main
      image: busybox
      command: [sleep, '3600']
      volumeMounts: [{name: data, mountPath: /data}]
      lifecycle: {preStop: {exec: {command: [sh, -c, 'sleep 3; echo ended >/data/hook']}}}
";

#[test]
fn a_bad_release_is_taken_back_and_stays_in_the_first_wave() {
    let _processors = reserve_processors();
    let Some((fleet, device)) = Fleet::start(&Disk::Lasting) else { return };
    let second = Device::join(&fleet, 2, &Disk::Lasting);
    let untouched = eventually(|| fleet.report("n2"));
    let launcher = |commands: &str| fleet.new.launcher(fleet.dir(), commands).unwrap();
    let try_release = |signer: &Signer, build: &Build, trial_seconds: u64| -> Failure {
        fleet.push(signer, build);
        fleet.update_to(build, trial_seconds);
        let failure = fleet.wait_for_failure();
        println!("{failure:?}");
        if !failure.retrying {
            let (status, view) = (fleet.wait_for_rollout(build, Phase::Halted), fleet.dhow("fleet status --node n1"));
            assert!(status.message.contains(&failure.message), "{status:?}");
            assert!(failure.log.iter().chain([&failure.message]).all(|line| view.contains(line.trim())), "{view}");
        }
        assert!(fleet.get("node/n2").unwrap()["metadata"]["annotations"][REQUEST_ANNOTATION].is_null());
        fleet.dhow("delete agentupdate default");
        eventually(|| device.files_of(build).pop().map_or(Ok(()), |file| Err(format!("`{file}` is still stored"))));
        device.assert_works_on(&fleet.old);
        failure
    };

    let (stranger, trace) = (Signer::create(fleet.dir().join("stranger")).unwrap(), fleet.dir().join("has-run"));
    let failure = try_release(&stranger, &launcher(&format!(": >'{}'", trace.display())), TRIAL_S);
    assert_eq!((failure.reason, failure.retrying, trace.exists()), (Reason::Signature, false, false));

    let failure = try_release(&fleet.signer, &for_another_machine(&fleet), TRIAL_S);
    assert_eq!((failure.reason, failure.retrying), (Reason::Incompatible, false));
    assert!(failure.message.contains("another architecture"));

    for (defect, trial_seconds, reason) in [(EXITS, TRIAL_S, Reason::Exited), (HANGS, SHORT_TRIAL_S, Reason::Hung)] {
        let failure = device.assert_serves_during(|| try_release(&fleet.signer, &launcher(defect), trial_seconds));
        assert_eq!((failure.reason, failure.retrying), (reason, false));
        assert_eq!(failure.log, ["a planted defect"]);
    }

    // On a busy machine, the short trial can end before the agent has started, which counts as a hang.
    let reason = |trial_seconds: u64| try_release(&fleet.signer, &launcher(CANNOT_CONNECT), trial_seconds).reason;
    let found = [2 * SHORT_TRIAL_S, TRIAL_S].into_iter().map(reason).find(|reason| *reason != Reason::Hung);
    assert_eq!(found, Some(Reason::NoContact));

    assert_eq!(fleet.report("n2"), Ok(untouched));
    second.wait_for_version(&fleet.old);
}

/// Returns the start of the new binary, with RISC-V as the machine in its ELF header.
fn for_another_machine(fleet: &Fleet) -> Build {
    let mut start = [0_u8; 4096];
    std::fs::File::open(&fleet.new.path).unwrap().read_exact(&mut start).unwrap();
    start[18..20].copy_from_slice(&243_u16.to_le_bytes());
    fleet.new.with_content(fleet.dir(), &start).unwrap()
}

#[test]
fn a_download_resumes_and_the_committed_version_boots_without_a_link() {
    let _processors = reserve_processors();
    let Some((fleet, mut device)) = Fleet::start(&Disk::Lasting) else { return };
    let (archive_bytes, before) = (fleet.push(&fleet.signer, &fleet.new), device.received_bytes());

    let has_new_formats = || eventually(|| fleet.get("node/n1"))["metadata"].to_string().contains("data-level-2");
    let had_new_formats = has_new_formats();

    println!("the link fails during the download");
    device.lose_link_after(archive_bytes / 5 * 2);
    fleet.update_to(&fleet.new, TRIAL_S);
    device.wait_for_outage();
    device.assert_works_on(&fleet.old);

    println!("the power fails during the download");
    device.lose_link_after(archive_bytes / 5 * 2);
    device.wait_for_outage();
    device.cut_power(|| ());
    device.restore_link();

    println!("the power fails when the first file is unpacked");
    eventually(|| device.files_of(&fleet.new).pop().ok_or_else(|| format!("{:?}", fleet.report("n1"))));
    let received = device.received_bytes() - before;
    assert!(received < archive_bytes / 5 * 7, "{received} bytes for an archive of {archive_bytes}");
    device.cut_power(|| ());
    device.wait_for_version(&fleet.new);
    assert_eq!(fleet.wait_for_rollout(&fleet.new, Phase::Complete).updated, 1);
    device.assert_works_on(&fleet.new);
    assert_eq!(device.files_of(&fleet.new), ["dhow", "sha256"]);

    println!("only the finalization allows formats that the old version cannot read");
    assert_eq!((has_new_formats(), device.has_native_log()), (had_new_formats, had_new_formats));
    fleet.finalize(&fleet.new);
    eventually(|| has_new_formats().then_some(()).ok_or_else(|| "the update is not final".to_owned()));

    println!("the link and the power fail after the commit");
    device.lose_link();
    device.cut_power(|| ());
    device.assert_works_on(&fleet.new);
    assert!(device.has_native_log());
}

#[test]
fn each_step_survives_a_power_cut_a_lost_link_and_a_second_update() {
    let _processors = reserve_processors();
    let Some((fleet, mut device)) = Fleet::start(&Disk::Lasting) else { return };
    let newest = fleet.new.successor(fleet.dir()).unwrap();
    fleet.push_with_gates(&fleet.new);
    fleet.push_with_gates(&newest);
    let [describe, code, start] = ["describe", "code", "start"].map(|step| fleet.gate(step));
    fleet.update_to(&newest, TRIAL_S);
    describe.wait_for_arrival();

    println!("a second update replaces one that is being prepared");
    describe.forget_arrival();
    fleet.update_to(&fleet.new, TRIAL_S);
    for gate in [describe, code] {
        println!("the power and the link fail before the switch");
        gate.wait_for_arrival();
        assert!(device.files_of(&newest).is_empty());
        device.cut_power(|| gate.forget_arrival());
        gate.wait_for_arrival();
        device.lose_link();
        drop(gate);
        device.assert_works_on(&fleet.old);
        device.restore_link();
    }

    println!("the link fails at the switch, and the power during the trial");
    start.wait_for_arrival();
    device.lose_link();
    drop(start);
    device.assert_works_on(&fleet.new);
    device.cut_power(|| ());
    device.assert_works_on(&fleet.old);
    let start = fleet.gate("start");
    device.restore_link();
    let failure = fleet.wait_for_failure();
    assert_eq!((failure.reason, failure.retrying), (Reason::Interrupted, true), "{failure:?}");

    println!("the device tries again by itself, and a second update comes during that trial");
    start.wait_for_arrival();
    fleet.update_to(&newest, TRIAL_S);
    drop(start);
    device.wait_for_version(&newest);
    assert_eq!(fleet.wait_for_rollout(&newest, Phase::Complete).updated, 1);
    device.assert_works_on(&newest);
    assert_eq!(fleet.report("n1").unwrap().failure, None);
}

#[test]
fn a_release_replaces_the_key_and_lets_pods_stop_in_their_own_time() {
    let _processors = reserve_processors();
    let Some((fleet, mut device)) = Fleet::start(&Disk::Lasting) else { return };
    fleet.control().apply(SLOW_TO_STOP);
    eventually(|| fleet.control().try_dhow(&["exec", "slow", "--", "true"]));
    let (first, next) = (fleet.report("n1").unwrap().keys, Signer::create(fleet.dir().join("next")).unwrap());
    let release = fleet.signer.release(&fleet.new, 0).unwrap();
    fleet.signer.introduce(&next, &release).unwrap();
    fleet.control().dhow(&["fleet", "push", &release.folder]);
    device.assert_serves_during(|| {
        fleet.update_to(&fleet.new, TRIAL_S);
        fleet.wait_for_rollout(&fleet.new, Phase::Complete);
    });
    assert_eq!(fleet.dhow("exec slow -- cat /data/hook"), "ended\n");

    device.cut_power(|| ());
    let newest = fleet.new.successor(fleet.dir()).unwrap().with_content(fleet.dir(), b"unused").unwrap();
    fleet.push(&fleet.signer, &newest);
    fleet.update_to(&newest, TRIAL_S);
    fleet.wait_for_rollout(&newest, Phase::Halted);
    assert_eq!(fleet.wait_for_failure().reason, Reason::Signature);
    let keys = fleet.report("n1").unwrap().keys;
    assert!(keys.len() == 1 && keys != first && fleet.dhow("fleet status --nodes").contains(&keys[0]), "{keys:?}");
}

#[test]
fn a_version_that_cannot_connect_after_a_reboot_gives_way() {
    let Some((fleet, mut device)) = Fleet::start(&Disk::Lasting) else { return };
    let mark = fleet.dir().join("rebooted");
    let defect = format!("[ ! -e '{}' ] || {{ {CANNOT_CONNECT}; }}", mark.display());
    fleet.push(&fleet.signer, &fleet.new.launcher(fleet.dir(), &defect).unwrap());
    fleet.update_to(&fleet.new, TRIAL_S);
    fleet.wait_for_rollout(&fleet.new, Phase::Complete);
    device.cut_power(|| std::fs::write(&mark, "").unwrap());
    // The starter's first probe is due after two minutes, and it needs three that are a minute apart.
    let deadline = dhow_testing::Deadline::after(std::time::Duration::from_secs(360), "the previous version");
    while !fleet.report("n1").is_ok_and(|report| report.failure.is_some()) {
        deadline.check();
        std::thread::sleep(std::time::Duration::from_secs(2));
    }
    device.assert_works_on(&fleet.old);
    assert_eq!(fleet.wait_for_failure().reason, Reason::LostContact);
    assert!(fleet.wait_for_rollout(&fleet.new, Phase::Halted).message.contains("reached no control node"));
}

#[test]
fn a_full_disk_leaves_the_old_version_running() {
    let _processors = reserve_processors();
    let Some((fleet, device)) = Fleet::start(&Disk::Fillable) else { return };
    fleet.push_with_gates(&fleet.new);
    for step in [None, Some("start")] {
        println!("the disk fills up before the step {step:?}");
        let gate = step.map(|step| fleet.gate(step));
        if gate.is_none() {
            device.fill_disk();
        }
        fleet.update_to(&fleet.new, TRIAL_S);
        if let Some(gate) = gate {
            gate.wait_for_arrival();
            device.fill_disk();
        }
        let failure = fleet.wait_for_failure();
        assert_eq!(failure.reason, Reason::Disk, "{failure:?}");
        fleet.dhow("delete agentupdate default");
        eventually(|| fleet.report("n1")?.target.map_or(Ok(()), |target| Err(format!("it still wants {target}"))));
        device.wait_for_version(&fleet.old);
        device.assert_ledger_is_whole();
        device.free_disk();
        device.assert_works_on(&fleet.old);
    }
}
