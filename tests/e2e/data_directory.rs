//! Tests that no first start and no single file of an agent's data directory needs a visit.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use dhow_testing::ON_FULL_DISKS;

use crate::harness::{eventually, launcher};
use crate::members::Member;

/// A schedule that needs an image, a ConfigMap and a Secret, and that leaves a file outside the data directory.
const WORK: &str = r#"
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Secret, metadata: {name: pin}, stringData: {PIN: "4711"}}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: words}, data: {word: a word}}
- apiVersion: batch/v1
  kind: CronJob
  metadata: {name: tick, annotations: {dhow.dev/run-offline: "true"}}
  spec:
    schedule: "@every 1s"
    jobTemplate:
      spec:
        template:
          spec:
            nodeName: device
            restartPolicy: OnFailure
            volumes: [{name: out, hostPath: {path: OUT}}, {name: words, configMap: {name: words}}]
            containers:
            - name: c
              image: tool:1.0
              command: [tool, append, /out/$(PIN), x]
              envFrom: [{secretRef: {name: pin}}]
              volumeMounts: [{name: out, mountPath: /out}, {name: words, mountPath: /words}]
"#;

/// Files that one start may find damaged together, because none stands in for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Group {
    Originals,
    Copies,
    /// The only copy of a program, without which its Pod waits for the uplink.
    Programs,
}

fn group_of(file: &Path) -> Group {
    match file.extension().and_then(|extension| extension.to_str()) {
        Some("copy") => Group::Copies,
        Some("wasm" | "cwasm") => Group::Programs,
        _ => Group::Originals,
    }
}

fn files_below(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        if entry.file_type().unwrap().is_dir() {
            files.extend(files_below(&entry.path()));
        } else if entry.file_type().unwrap().is_file() {
            files.insert(entry.path(), fs::read(entry.path()).unwrap());
        }
    }
    files
}

#[test]
fn a_device_joins_late_and_starts_offline_with_any_file_damaged() {
    let dir = tempfile::tempdir().unwrap();
    let [data, out, log, manifest] = ["device", "out", "log", "work.yaml"].map(|name| dir.path().join(name));
    fs::create_dir(&out).unwrap();
    let mut server = Member::first(dir.path());
    server.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    let (url, token) = (server.url.clone(), server.dhow(&["token", "create", "--agent"]));
    let boot = |flags: &[&str]| {
        files_below(&out).keys().for_each(|mark| fs::remove_file(mark).unwrap());
        let agent = launcher().agent(&data, &url).args(["--keep-secrets", "--compile", "control-node"]);
        let agent = agent.args(ON_FULL_DISKS).flag("--serial-port", "scale=/dev/null").flag("--allow-host-path", &out);
        agent.env("DHOW_LOG", "warn,dhow_files=info").args(flags).stderr(File::create(&log).unwrap()).spawn().unwrap()
    };
    let wait = |what: &str, holds: &dyn Fn(&str) -> bool| {
        eventually(|| {
            let log = fs::read_to_string(&log).unwrap();
            if holds(&log) { Ok(()) } else { Err(format!("waiting for {what}:\n{log}")) }
        });
    };
    let runs = |case: &str| wait(&format!("a run ({case})"), &|_| out.join("4711").exists());

    server.kill();
    let mut device = boot(&["--name", "device", "--token", token.trim()]);
    wait("a failed join", &|log| log.contains("cannot join yet"));
    server.restart();
    eventually(|| server.try_dhow(&["get", "node", "device"]));
    fs::write(&manifest, WORK.replace("OUT", out.to_str().unwrap())).unwrap();
    server.dhow(&["apply", "-f", manifest.to_str().unwrap()]);
    runs("online");
    eventually(|| {
        server
            .try_dhow(&["get", "cronjob", "tick", "-o", "json"])?
            .find("lastSuccessfulTime")
            .ok_or("no run is reported".to_owned())
    });
    device.terminate().unwrap();
    server.kill();

    // Without `--name` from here on: the hostname is not `device`.
    for group in [Group::Originals, Group::Copies, Group::Programs] {
        // A file that keeps both halves gets a flipped bit.
        for halves in [Some(2), Some(0), Some(1), None] {
            let mut files = files_below(&data);
            files.retain(|file, _| group_of(file) == group);
            assert!(files.len() >= 2, "{group:?}");
            for (file, bytes) in &files {
                fs::remove_file(file).unwrap();
                let Some(halves) = halves else { continue };
                let mut left = bytes[..bytes.len() * halves / 2].to_vec();
                left.iter_mut().skip(bytes.len() / 2).take(1).for_each(|byte| *byte ^= 1);
                fs::write(file, left).unwrap();
            }
            let (device, case) = (boot(&[]), format!("{group:?} with {halves:?} halves left"));
            for file in files.keys() {
                // Each start rewrites the first four, and the scrub starts over. Code is not read without its program.
                let unread = ["lock", "checksums-generation", "logs", "pods", "scrub", "compiled"];
                let is_unread = unread.iter().any(|name| file.starts_with(data.join(name)));
                let is_unfinished = file.file_name().unwrap().to_str().unwrap().starts_with('.');
                let name = file.to_str().unwrap();
                wait(&format!("the name {name} ({case})"), &|log| is_unread || is_unfinished || log.contains(name));
            }
            if group != Group::Programs {
                // A directory without copies is what an earlier release leaves.
                let (log, is_upgrade) = (fs::read_to_string(&log).unwrap(), group == Group::Copies && halves.is_none());
                let warns = log.lines().any(|line| line.contains("WARN") && line.contains("identity/"));
                assert_eq!(warns, !is_upgrade, "{case}:\n{log}");
                runs(&case);
            } else if halves.is_some() {
                drop(device);
                files.iter().for_each(|(file, bytes)| fs::write(file, bytes).unwrap());
            }
        }
    }
    server.restart();
    let _device = boot(&[]);
    runs("the program is fetched again");
}
