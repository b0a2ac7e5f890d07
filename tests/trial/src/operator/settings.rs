//! Edits of single tills' settings, and a restore of the control nodes, while the checkout is being released.

use anyhow::ensure;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::rollouts::ROLLOUT;
use super::{Operator, PATIENCE};
use crate::api::list;
use crate::event::{Action, App, Event, Release};
use crate::expectation::Client;
use crate::host::Host;
use crate::judge::Rule;
use crate::run::Trial;

const CHECKOUT: &str = "daemonset/checkout -n shops";
/// The pause between two edits, and their number. A till then waits for its turn in each wave of a good release.
const EDIT_EVERY: Duration = Duration::from_secs(15);
const EDITS_MAX: usize = 12;
/// The time after a restore in which no till may change.
const UNDECIDED: Duration = Duration::from_secs(45);

impl Trial<'_> {
    /// Releases the checkout while a colleague edits the tills' ConfigMaps in turn. Each till must get its last edit.
    pub(super) fn release_with_edits(&self, operator: &mut Operator, event: &Event) -> anyhow::Result<()> {
        let serial = operator.next_serial();
        let is_over = AtomicBool::new(false);
        let edit = || {
            let mut labels = BTreeMap::new();
            for (number, device) in self.devices().cycle().take(EDITS_MAX).enumerate() {
                self.sleep(EDIT_EVERY)?;
                if is_over.load(Ordering::Relaxed) {
                    break;
                }
                labels.insert(device, self.edit_label(device, &format!("l{serial}-{number}"))?);
            }
            anyhow::Ok(labels)
        };
        let labels = std::thread::scope(|scope| {
            let editor = scope.spawn(edit);
            let released = self.change_app(operator, App::Checkout, event);
            is_over.store(true, Ordering::Relaxed);
            released.and(editor.join().expect("an edit does not panic"))
        })?;
        self.await_labels(&labels)
    }

    /// Follows "Decide what the devices run", after a restore from before an edit and a release that is under way.
    pub(super) fn release_with_restore(&self, operator: &mut Operator, event: &Event) -> anyhow::Result<()> {
        // A restore pauses the rollout if the backup has an unfinished change, such as the last edit of another event.
        self.insist_for(ROLLOUT, || self.rollout_status(CHECKOUT))?;
        let backup = self.insist_on_backup(operator)?;
        let before = self.insist(|| self.states())?;
        let first = self.devices().next().expect("a trial with a checkout has a shop");
        let version = operator.next_serial();
        let label = BTreeMap::from([(first, self.edit_label(first, &format!("l{version}"))?)]);
        self.await_labels(&label)?;
        self.testbed.build_checkout(version)?;
        self.insist(|| self.testbed.push_checkout(version))?;
        let values = format!("version={version},image=checkout:{version}");
        self.upgrade_release("checkout", &values)?;
        // The next step begins only after a pause, so no till is changing now.
        let kept = self.insist_for(ROLLOUT, || {
            let states = self.states()?;
            ensure!(states.values().any(|(running, _)| *running == version.to_string()), "no till has the release");
            Ok(states)
        })?;

        self.during(&Action::Restore, || self.restore(&backup))?;
        self.sleep(UNDECIDED)?;
        let found = self.insist(|| self.states())?;
        if found != kept {
            let detail = format!("the tills ran {kept:?} before the restore, and run {found:?} without a decision");
            self.judge.lock().report(Rule::Contained, "restore", detail);
        }
        // A decision applies only to the devices that have reported before it.
        let changed = kept.iter().filter(|(device, state)| before.get(device) != Some(state));
        let changed: BTreeSet<String> = changed.map(|(device, _)| device.to_string()).collect();
        if let Err(error) = self.insist(|| self.check_differences(&changed)) {
            self.judge.lock().report(Rule::Honest, "restore", format!("{error:#}"));
        }

        if event.action == (Action::Release { release: Release::CheckoutAdopted }) {
            self.insist(|| self.testbed.push_checkout(version))?;
            self.command(&format!("dhow fleet adopt {CHECKOUT}"))?;
            // Helm's history is that of the backup too.
            self.upgrade_release("checkout", &values)?;
            operator.versions[App::Checkout as usize] = version;
            self.await_rollout(operator, &event.action, "stalled")?;
            self.await_labels(&label)?;
        } else {
            self.command(&format!("dhow rollout restart {CHECKOUT}"))?;
            self.await_rollout(operator, &event.action, "stalled")?;
            self.await_labels(&before.into_iter().map(|(device, (_, label))| (device, label)).collect())?;
        }
        self.insist_for(PATIENCE, || self.check_differences(&BTreeSet::new()))
    }

    fn edit_label(&self, device: Host, label: &str) -> anyhow::Result<String> {
        let path = format!("/api/v1/namespaces/shops/configmaps/till.node.{device}");
        self.journal.record(&format!("  {device} gets the label {label}"));
        self.insist(|| self.testbed.api.send("PATCH", &path, Some(&serde_json::json!({"data": {"LABEL": label}}))))?;
        Ok(label.to_owned())
    }

    fn await_labels(&self, labels: &BTreeMap<Host, String>) -> anyhow::Result<()> {
        let arrived = self.insist_for(ROLLOUT, || {
            for (device, wanted) in labels.iter().filter(|(device, _)| !self.stays_broken(Client::Sales(**device))) {
                let label = self.ask_checkout(*device, "label")?;
                ensure!(label == *wanted, "{device} has the label `{label}` instead of `{wanted}`");
            }
            Ok(())
        });
        if let Err(error) = arrived {
            self.sleep(Duration::ZERO)?;
            self.judge.lock().report(Rule::Unattended, "stalled settings", format!("{error:#}"));
        }
        Ok(())
    }

    /// Returns the version and the label of each till.
    fn states(&self) -> anyhow::Result<BTreeMap<Host, (String, String)>> {
        let state = |device| Ok((device, (self.ask_checkout(device, "version")?, self.ask_checkout(device, "label")?)));
        self.devices().map(state).collect()
    }

    fn ask_checkout(&self, device: Host, path: &str) -> anyhow::Result<String> {
        self.testbed.call_device(device, &format!("{}/{path}", App::Checkout.host_port()), "")
    }

    /// Checks that `dhow status` lists exactly these devices as keeping their Pods.
    fn check_differences(&self, expected: &BTreeSet<String>) -> anyhow::Result<()> {
        let status: Value = serde_json::from_str(&self.testbed.api.run("dhow status -o json")?.output)?;
        let problems = list(&status["problems"]).filter(|problem| problem["code"] == "KeptSinceRestore");
        let nodes = problems.flat_map(|problem| list(&problem["affects"])).filter(|it| it["kind"] == "Node");
        let listed: BTreeSet<String> = nodes.filter_map(|node| node["name"].as_str()).map(str::to_owned).collect();
        ensure!(listed == *expected, "`dhow status` lists kept Pods on {listed:?} instead of {expected:?}");
        Ok(())
    }
}
