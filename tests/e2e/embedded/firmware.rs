//! Updates a program that embeds a node, with the sample's steps. Each version is a script that runs this binary.

use std::env::{self, consts::ARCH};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use dhow_fleet::waves::{Phase, Status};
use dhow_fleet::{REQUEST_ANNOTATION, Reason, Report};
use dhow_node::{Builder, Firmware, Stopped};
use dhow_testing::{CommandExt as _, Process};
use dhow_trial::signed_release::Signer;
use serde_json::{Value as Tree, json};

use super::greenhouse::slots::Slots;
use crate::harness::{eventually, has_programs};
use crate::members::Member;

/// The version of the firmware, where this binary is the device.
const VERSION: &str = "DHOW_TEST_FIRMWARE";
/// This version has a setting with which no node starts.
const BAD: &str = "1.2.0";

/// The program of a device, in its directory.
#[test]
fn device() {
    let Ok(version) = env::var(VERSION) else { return };
    let read = |file: &str| fs::read_to_string(file).unwrap();
    let firmware = Firmware::new("pump", &version, read("key.pem"), Slots("slots".into()));
    let mut node = Builder::new(read("server"), env::current_dir().unwrap().join("node"));
    node = node.name(read("name")).token_file("token").close_ports().firmware(firmware);
    node = node.eviction(super::lenient_eviction());
    if version == BAD {
        node = node.label("a planted", "defect");
    }
    let stopped = tokio::runtime::Runtime::new().unwrap().block_on(node.run(std::future::pending::<()>()));
    assert_eq!(stopped.unwrap(), Stopped::Restart);
}

fn program(version: &str) -> String {
    let binary = env::current_exe().unwrap();
    format!("{VERSION}={version} exec '{}' embedded::firmware::device --exact --nocapture\n", binary.display())
}

/// A device in a Site of the same name, with its service manager.
struct Device {
    dir: PathBuf,
    process: Process,
    /// The versions that it has started.
    starts: Vec<String>,
}

impl Device {
    fn new(server: &Member, signer: &Signer, root: &Path, name: &str) -> Self {
        let site = json!({"apiVersion": "dhow.dev/v1alpha1", "kind": "Site", "metadata": {"name": name}, "spec": {}});
        apply(server, root, &site);
        let dir = root.join("devices").join(name);
        fs::create_dir_all(dir.join("slots")).unwrap();
        for (file, text) in [
            ("server", server.url.as_str()),
            ("name", name),
            ("token", server.dhow(&["token", "create", "--agent", "--site", name]).trim()),
            ("key.pem", &fs::read_to_string(signer.public_key()).unwrap()),
            ("slots/1.0.0", &program("1.0.0")),
        ] {
            fs::write(dir.join(file), text).unwrap();
        }
        symlink("./1.0.0", dir.join("slots/current")).unwrap();
        Self { process: Self::start(&dir), dir, starts: vec!["1.0.0".to_owned()] }
    }

    fn start(dir: &Path) -> Process {
        Process::spawn(Command::new("sh").arg("slots/current").current_dir(dir)).unwrap()
    }

    fn keep_running(&mut self) {
        if let Some(status) = self.process.try_wait().unwrap() {
            assert!(status.success());
            self.starts.push(fs::read_link(self.dir.join("slots/current")).unwrap().display().to_string());
            self.process = Self::start(&self.dir);
        }
    }
}

fn apply(server: &Member, dir: &Path, object: &Tree) {
    let file = dir.join("object.json");
    fs::write(&file, object.to_string()).unwrap();
    server.dhow(&["apply", "-f", file.to_str().unwrap()]);
}

/// Signs and pushes a version as the guide does.
fn publish(server: &Member, signer: &Signer, version: &str) {
    const SCRIPT: &str = "sha256sum *.firmware >SHA256SUMS
        openssl dgst -sha256 -sign ../private.pem -out SHA256SUMS.sig SHA256SUMS";
    let folder = signer.public_key().with_file_name(version);
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join(format!("pump_{version}_{ARCH}.firmware")), program(version)).unwrap();
    assert!(Command::new("sh").current_dir(&folder).args(["-ec", SCRIPT]).output_in_time().unwrap().status.success());
    server.dhow(&["fleet", "push", folder.to_str().unwrap()]);
}

#[test]
fn firmware_is_updated_in_waves_and_a_bad_version_is_taken_back() {
    if !has_programs(&["openssl", "sha256sum"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let server = Member::first(dir.path());
    let signer = Signer::create(dir.path().join("releases")).unwrap();
    let mut devices = ["a", "b"].map(|name| Device::new(&server, &signer, dir.path(), name));
    let get = |object: &str| {
        server.try_dhow(&["get", object, "-o", "json"]).map(|json| serde_json::from_str::<Tree>(&json).unwrap())
    };
    let report = |node: &str| Report::of(&get(node)?).ok_or_else(|| format!("{node} has no report"));
    let mut wait_for = |version: &str, phase: Phase| {
        let status = eventually(|| {
            devices.iter_mut().for_each(Device::keep_running);
            match Status::of(&get("agentupdate/pump")?) {
                Some(status) if status.record.revision == version && status.phase == phase => Ok(status),
                other => Err(format!("{other:?}")),
            }
        });
        (status, devices.each_ref().map(|device| device.starts.join(" ")))
    };
    eventually(|| report("node/a").and(report("node/b")));

    // An older update of Dhow itself, for all nodes, must not claim these.
    let update = |name: &str, spec: Tree| {
        let object =
            json!({"apiVersion": "dhow.dev/v1alpha1", "kind": "AgentUpdate", "metadata": {"name": name}, "spec": spec});
        apply(&server, dir.path(), &object);
    };
    update("default", json!({"version": "9.0.0"}));

    publish(&server, &signer, "1.1.0");
    let selector = json!({"matchLabels": {"dhow.dev/firmware": "pump"}});
    let waves = json!({"firstSites": ["a"], "pause": "0s", "approval": true});
    update("pump", json!({"version": "1.1.0", "nodeSelector": selector, "trialSeconds": 40, "waves": waves}));
    assert_eq!(wait_for("1.1.0", Phase::AwaitingApproval).1, ["1.0.0 1.1.0", "1.0.0"]);
    server.dhow(&["fleet", "approve", "agents/pump"]);
    assert_eq!(wait_for("1.1.0", Phase::Complete).1, ["1.0.0 1.1.0", "1.0.0 1.1.0"]);

    publish(&server, &signer, BAD);
    server.dhow(&["fleet", "update", BAD, "--name", "pump"]);
    let (status, starts) = wait_for(BAD, Phase::Halted);
    assert_eq!(starts, ["1.0.0 1.1.0 1.2.0 1.1.0", "1.0.0 1.1.0"]);
    assert!(status.message.contains("a planted=defect"), "{status:?}");
    let Report { version, failure, .. } = report("node/a").unwrap();
    assert_eq!((version.as_str(), failure.map(|it| it.reason)), ("1.1.0", Some(Reason::Exited)));
    let request = get("node/b").unwrap()["metadata"]["annotations"][REQUEST_ANNOTATION].to_string();
    assert!(!request.contains(BAD), "{request}");
}
