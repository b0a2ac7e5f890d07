//! Releases of the applications with Helm, and of the agents. See "Update a fleet".

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::time::Duration;

use super::Operator;
use crate::trial::api::list;
use crate::trial::event::{AgentVersion, Change, Length, Release};
use crate::trial::expectation::RECOVERY;
use crate::trial::gateway::Triggers;
use crate::trial::judge::LATE_PAUSE;
use crate::trial::run::Trial;

/// Time limit of a rollout. A device refuses Pods for five minutes after its disk was full.
const ROLLOUT: Duration = Duration::from_secs(420);

/// The pause after each wave of agents, and the time that a new agent has to prove itself.
const AGENTS_PAUSE: Duration = Duration::from_secs(10);
const TRIAL_SECONDS: u32 = 30;

impl Trial<'_> {
    pub(super) fn release(&self, operator: &mut Operator, release: Release, length: Length) -> anyhow::Result<()> {
        let version = operator.next_serial();
        let defect = match release {
            Release::Gateway | Release::GatewayNewTrigger => {
                if release == Release::GatewayNewTrigger {
                    operator.triggers = Triggers::AlarmsAndReadings;
                }
                self.insist(|| self.testbed.push_gateway(version, operator.triggers))?;
                self.upgrade_release("gateway", &format!("image=gateway:{version}"))?;
                return self.insist_for(ROLLOUT, || self.rollout_status("daemonset/gateway -n shops"));
            }
            Release::Checkout => None,
            Release::CheckoutCrash => Some("defect=crash"),
            Release::CheckoutErrors => Some("defect=errors"),
        };
        self.insist(|| self.testbed.push_program(version))?;
        self.change_checkout(operator, &format!("image=chain:{version}"), defect, length)
    }

    pub(super) fn configure(&self, operator: &mut Operator, change: Change, length: Length) -> anyhow::Result<()> {
        let version = format!("version={}", operator.next_serial());
        match change {
            Change::Checkout => {
                return self.change_checkout(operator, &format!("setting=s{}", operator.serial), None, length);
            }
            Change::CheckoutCrash => return self.change_checkout(operator, &version, Some("setting=crash"), length),
            Change::Web => drop(self.upgrade_release("web", &version)?),
            Change::WebPassword => {
                let earlier = self.upgrade_release("web", &format!("{version},password=outdated"))?;
                self.hold(length, self.journal.now())?;
                self.command(&format!("helm rollback web {earlier}"))?;
            }
        }
        self.insist_for(ROLLOUT, || self.rollout_status("deployment/web"))
    }

    /// Gives the Pods of release 0.4 their own configuration, as "Upgrade Dhow" says.
    pub(super) fn restart_checkout(&self) -> anyhow::Result<()> {
        self.command("dhow rollout restart daemonset/checkout -n shops")?;
        self.insist_for(ROLLOUT, || self.rollout_status("daemonset/checkout -n shops"))
    }

    /// Rolls out a change, takes a defective one back, and waits until each till answers with the right version.
    fn change_checkout(
        &self,
        operator: &mut Operator,
        values: &str,
        defect: Option<&str>,
        length: Length,
    ) -> anyhow::Result<()> {
        let version = operator.serial;
        let earlier = self
            .upgrade_release("checkout", &format!("{values},version={version},{}", defect.unwrap_or("defect=none")))?;
        if defect.is_some() {
            self.hold(length, self.journal.now())?;
            self.command(&format!("helm rollback checkout {earlier} -n shops"))?;
        } else {
            operator.checkout = version;
        }
        self.insist_for(ROLLOUT, || {
            self.rollout_status("daemonset/checkout -n shops").inspect_err(|_| self.resume("checkout"))?;
            self.testbed.shops.iter().flat_map(|shop| shop.devices()).try_for_each(|device| {
                let version = self.testbed.call_device(device, "8081/version", "")?;
                ensure!(version == operator.checkout.to_string(), "{device} runs version {version} of the checkout");
                Ok(())
            })
        })
    }

    /// Changes the values of a Helm release, and returns its previous revision.
    fn upgrade_release(&self, name: &str, values: &str) -> anyhow::Result<u64> {
        let release = format!("{name} -n {}", if name == "web" { "default" } else { "shops" });
        let status: Value = serde_json::from_str(&self.command(&format!("helm status {release} -o json"))?.output)?;
        let earlier = status["version"].as_u64().context("`helm status` prints no revision")?;
        let line = format!("helm upgrade {release} chart --reuse-values --set {values}");
        self.journal.record(&format!("  $ {line}"));
        self.insist(|| {
            self.testbed.api.run(&line).inspect_err(|error| {
                // An interrupted upgrade blocks all later ones.
                if error.to_string().contains("in progress") {
                    let _unblocked = self.testbed.api.run(&format!("helm rollback {release} {earlier}"));
                }
            })
        })?;
        Ok(earlier)
    }

    fn rollout_status(&self, workload: &str) -> anyhow::Result<()> {
        self.testbed.api.run(&format!("dhow rollout status {workload} --timeout 20s")).map(drop)
    }

    /// Resumes a rollout that a fault of a device has halted.
    fn resume(&self, name: &str) {
        let is_halted = |rollout: &Value| rollout["name"] == name && rollout["phase"] == "Halted";
        if !self.has_faults() && self.fleet().is_ok_and(|fleet| list(&fleet["rollouts"]).any(is_halted)) {
            let rollout = if name == "checkout" { "daemonset/checkout -n shops" } else { "agents" };
            let resumed = self.testbed.api.run(&format!("dhow fleet resume {rollout}"));
            self.journal.record(&format!("  $ dhow fleet resume {rollout}: {:?}", resumed.err()));
        }
    }

    pub(super) fn update_agents(
        &self,
        operator: &mut Operator,
        kind: AgentVersion,
        length: Length,
    ) -> anyhow::Result<()> {
        // An earlier release's starter must handle the other kinds.
        if kind == AgentVersion::Late {
            self.replace_old_starters()?;
        }
        operator.latest = self.testbed.releases.pack_successor(&operator.latest, kind)?;
        let version = operator.latest.version.clone();
        if kind == AgentVersion::Good {
            return self.roll_out_agents(operator, &version);
        }
        self.start_update(&version, if kind == AgentVersion::Late { LATE_PAUSE } else { AGENTS_PAUSE })?;
        self.hold(length, self.journal.now())?;
        self.command("dhow fleet undo agents")?;
        // The judge reports a device that does not come back.
        let _returned = self.wait_for_agents(&operator.agents, RECOVERY / 2);
        Ok(())
    }

    pub(super) fn roll_out_agents(&self, operator: &mut Operator, version: &str) -> anyhow::Result<()> {
        self.start_update(version, AGENTS_PAUSE)?;
        operator.agents = version.to_owned();
        self.wait_for_agents(version, ROLLOUT)
    }

    fn start_update(&self, version: &str, pause: Duration) -> anyhow::Result<()> {
        let update = json!({"apiVersion": "dhow.dev/v1alpha1", "kind": "AgentUpdate", "metadata": {"name": "default"}, "spec": {
            "version": version, "nodeSelector": {"matchLabels": {"role": "till"}}, "trialSeconds": TRIAL_SECONDS,
            "waves": {"batchSize": 1, "pause": format!("{}s", pause.as_secs())},
        }});
        std::fs::write(self.testbed.dir.join("update.json"), update.to_string())?;
        self.command(&format!("dhow fleet push shared/releases/{version}"))?;
        self.command("dhow apply -f update.json").map(drop)
    }

    pub(super) fn wait_for_agents(&self, version: &str, patience: Duration) -> anyhow::Result<()> {
        self.insist_for(patience, || {
            let fleet = self.fleet()?;
            let mut devices =
                list(&fleet["sites"]).filter(|site| site["name"] != "").flat_map(|site| list(&site["nodes"]));
            let is_done =
                |node: &Value| node["online"] == true && node["version"] == version && node["state"] == "Current";
            if let Some(node) = devices.find(|node| !is_done(node)) {
                self.resume("default");
                self.sleep(Duration::from_secs(2))?;
                anyhow::bail!("{} is {} with version {}", node["name"], node["state"], node["version"]);
            }
            let update = list(&fleet["rollouts"]).find(|rollout| rollout["kind"] == "AgentUpdate");
            let phase = update.map_or("Complete", |update| update["phase"].as_str().unwrap_or_default());
            self.resume("default");
            ensure!(phase == "Complete", "the update of the agents is {phase}");
            Ok(())
        })
    }

    fn fleet(&self) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.testbed.api.run("dhow fleet status -o json")?.output)?)
    }
}
