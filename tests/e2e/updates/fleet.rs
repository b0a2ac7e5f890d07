//! A control node, binaries of two versions, and the administrator's commands.

use std::path::{Path, PathBuf};

use dhow_fleet::waves::{Phase, Status};
use dhow_fleet::{Failure, REPORT_ANNOTATION, Report};
use dhow_testing::{Namespace, Node};
use dhow_trial::signed_release::{Build, PROGRAMS, Signer};
use serde_json::{Value as Tree, json};

use super::device::{Device, Disk};
use crate::harness::{DHOW, eventually, has_programs};
use crate::namespaces::{Control, internet, is_supported};

const LEDGER: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ledger}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: ledger}
spec:
  nodeSelector: {dhow.dev/site: s1}
  volumes: [{name: default, persistentVolumeClaim: {claimName: ledger}}]
  containers:
    - name: ledger
      image: ledger:1.0
      ports: [{containerPort: 8080, hostPort: 8080}]
      volumeMounts: [{name: default, mountPath: /data}]
";

pub(super) struct Fleet {
    _server: Node,
    pub(super) internet: Namespace,
    pub(super) url: String,
    pub(super) signer: Signer,
    pub(super) old: Build,
    pub(super) new: Build,
    dir: tempfile::TempDir,
}

impl Fleet {
    /// Starts the control node and the device `n1` with its ledger. Returns `None` if the test is skipped.
    pub(super) fn start(disk: &Disk) -> Option<(Self, Device)> {
        if !has_programs(&PROGRAMS) || !has_programs(&["curl", "mount"]) || !is_supported() {
            return None;
        }
        let (dir, internet) = (tempfile::tempdir().unwrap(), internet());
        let supplied = |name: &str| std::env::var_os(name).map(|path| Build::of(Path::new(&path)));
        let own = Path::new(DHOW);
        let old = supplied("DHOW_TEST_OLD_AGENT").unwrap_or_else(|| Build::of(own)).unwrap();
        let new = supplied("DHOW_TEST_NEW_AGENT").unwrap_or_else(|| old.successor(dir.path())).unwrap();
        let signer = Signer::create(dir.path().join("releases")).unwrap();
        let (server, url) = Control { internet: &internet, data: dir.path().join("control") }.start();
        let fleet = Self { _server: server, internet, url, signer, old, new, dir };
        let device = Device::join(&fleet, 1, disk);
        fleet.dhow("push tests/guests/ledger.wasm ledger:1.0");
        fleet.control().apply(LEDGER);
        device.assert_works_on(&fleet.old);
        Some((fleet, device))
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn control(&self) -> Control<'_> {
        Control { internet: &self.internet, data: self.dir().join("control") }
    }

    #[track_caller]
    pub(super) fn dhow(&self, line: &str) -> String {
        self.control().dhow(&line.split(' ').collect::<Vec<_>>())
    }

    pub(super) fn get(&self, object: &str) -> Result<Tree, String> {
        Ok(serde_json::from_str(&self.control().try_dhow(&["get", object, "-o", "json"])?).unwrap())
    }

    /// Pushes a release, and returns the size of its archive.
    pub(super) fn push(&self, signer: &Signer, build: &Build) -> u64 {
        let release = signer.release(build, 0).unwrap();
        self.control().dhow(&["fleet", "push", &release.folder]);
        release.archive_bytes
    }

    /// Pushes a release that runs `build`, but waits at each step for which there is a [`Gate`].
    pub(super) fn push_with_gates(&self, build: &Build) {
        let wait = r#"[ ! -e "$gate" ] || : >"$gate.reached"; while [ -e "$gate" ]; do sleep 0.1; done"#;
        let commands = format!("gate='{}'/$step; {wait}", self.dir().display());
        self.push(&self.signer, &build.launcher(self.dir(), &commands).unwrap());
    }

    pub(super) fn gate(&self, step: &str) -> Gate {
        let gate = Gate(self.dir().join(step));
        gate.forget_arrival();
        std::fs::write(&gate.0, "").unwrap();
        gate
    }

    pub(super) fn update_to(&self, build: &Build, trial_seconds: u64) {
        let waves = json!({"firstSites": ["s1"], "pause": "0s"});
        let update = json!({
            "apiVersion": "dhow.dev/v1alpha1", "kind": "AgentUpdate", "metadata": {"name": "default"},
            "spec": {"version": build.version, "trialSeconds": trial_seconds, "waves": waves},
        });
        self.control().apply(&update.to_string());
    }

    pub(super) fn finalize(&self, build: &Build) {
        let metadata = json!({"name": "default", "annotations": {"dhow.dev/rollout-finalized": build.version}});
        let spec = self.get("agentupdate/default").unwrap()["spec"].take();
        let update =
            json!({"apiVersion": "dhow.dev/v1alpha1", "kind": "AgentUpdate", "metadata": metadata, "spec": spec});
        self.control().apply(&update.to_string());
    }

    /// Waits until the rollout of a version is in a phase.
    #[track_caller]
    pub(super) fn wait_for_rollout(&self, build: &Build, phase: Phase) -> Status {
        eventually(|| match Status::of(&self.get("agentupdate/default")?) {
            Some(status) if status.record.revision == build.version && status.phase == phase => Ok(status),
            other => Err(format!("{other:?}")),
        })
    }

    pub(super) fn report(&self, node: &str) -> Result<Report, String> {
        let annotations = &self.get(&format!("node/{node}"))?["metadata"]["annotations"];
        serde_json::from_str(annotations[REPORT_ANNOTATION].as_str().unwrap_or_default()).map_err(|err| err.to_string())
    }

    /// Waits until `n1` reports a failure of the rollout's current attempt.
    #[track_caller]
    pub(super) fn wait_for_failure(&self) -> Failure {
        let status = eventually(|| Status::of(&self.get("agentupdate/default")?).ok_or_else(|| "no status".to_owned()));
        eventually(|| match self.report("n1")? {
            Report { failure: Some(failure), .. } if failure.attempt == status.record.attempt => Ok(failure),
            other => Err(format!("{other:?}")),
        })
    }
}

/// Holds an update at one step until it is dropped.
pub(super) struct Gate(PathBuf);

impl Gate {
    #[track_caller]
    pub(super) fn wait_for_arrival(&self) {
        let marker = self.0.with_extension("reached");
        eventually(|| marker.exists().then_some(()).ok_or_else(|| format!("{} is missing", marker.display())));
    }

    pub(super) fn forget_arrival(&self) {
        let _may_be_missing = std::fs::remove_file(self.0.with_extension("reached"));
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        let _removed = std::fs::remove_file(&self.0);
    }
}
