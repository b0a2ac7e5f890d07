//! Releases of the applications with Helm, and of the agents. See "Update a fleet".

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::time::Duration;

use super::Operator;
use crate::api::list;
use crate::event::{Action, AgentVersion, App, Event, Length, Release};
use crate::expectation::{Client, RECOVERY};
use crate::gateway::Triggers;
use crate::host::Host;
use crate::judge::{LATE_PAUSE, Rule};
use crate::run::Trial;

/// Time limit of a rollout. A device refuses Pods for five minutes after its disk was full.
pub(super) const ROLLOUT: Duration = Duration::from_secs(420);

/// The pause before each look at a rollout, in which its status can also follow the last command.
const LOOK_INTERVAL: Duration = Duration::from_secs(4);

/// The pause after each wave of agents, and the time that a new agent has to prove itself.
const AGENTS_PAUSE: Duration = Duration::from_secs(10);
const TRIAL_SECONDS: u32 = 30;

impl Trial<'_> {
    pub(super) fn release_gateway(&self, operator: &mut Operator, release: Release) -> anyhow::Result<()> {
        let version = operator.next_serial();
        if release == Release::GatewayNewTrigger {
            operator.triggers = Triggers::AlarmsAndReadings;
        }
        self.insist(|| self.testbed.push_gateway(version, operator.triggers))?;
        self.upgrade_release("gateway", &format!("image=gateway:{version}"))?;
        self.insist_for(ROLLOUT, || self.rollout_status("daemonset/gateway -n shops"))
    }

    pub(super) fn configure_web(&self, operator: &mut Operator, event: &Event) -> anyhow::Result<()> {
        self.change("web", &format!("version={}", operator.next_serial()), event)?;
        self.insist_for(ROLLOUT, || self.rollout_status("deployment/web"))
    }

    /// Gives the Pods of release 0.4 their own configuration, as "Upgrade Dhow" says.
    pub(super) fn restart_kiosk(&self) -> anyhow::Result<()> {
        self.command("dhow rollout restart daemonset/kiosk -n shops")?;
        self.insist_for(ROLLOUT, || self.rollout_status("daemonset/kiosk -n shops"))
    }

    /// Rolls out a new image or new settings for the tills.
    pub(super) fn change_app(&self, operator: &mut Operator, app: App, event: &Event) -> anyhow::Result<()> {
        let version = operator.next_serial();
        let mut values = match (&event.action, app) {
            (Action::Release { .. }, App::Checkout) => {
                self.testbed.build_checkout(version)?;
                self.insist(|| self.testbed.push_checkout(version))?;
                format!("version={version},image=checkout:{version}")
            }
            (Action::Release { .. }, App::Kiosk) => {
                self.insist(|| self.testbed.push_program(version))?;
                format!("version={version},image=chain:{version}")
            }
            _ => format!("version={version},setting=s{version}"),
        };
        if event.action == (Action::Release { release: Release::CheckoutRebuild }) {
            values += &format!(",schema={}", version + 1);
        }
        self.change(app.name(), &values, event)?;
        if event.action.defect().is_none() {
            operator.versions[app as usize] = version;
        }
        self.await_rollout(operator, &event.action, "stalled")
    }

    /// Waits until the rollouts of this round have also reached the devices that were broken or closed.
    pub(crate) fn finish_rollouts(&self) -> anyhow::Result<()> {
        let mut operator = self.operator.lock();
        let unfinished = std::mem::take(&mut operator.unfinished);
        unfinished
            .iter()
            .try_for_each(|action| self.during(action, || self.await_rollout(&mut operator, action, "left-behind")))
    }

    /// Applies the rule "unattended": each working device must get the wanted version of a program or of the agent.
    pub(super) fn await_rollout(&self, operator: &mut Operator, action: &Action, failure: &str) -> anyhow::Result<()> {
        let reached = match action.app() {
            Some(app) => self.insist_for(ROLLOUT, || self.check_app(app, operator.versions[app as usize])),
            None => self.wait_for_agents(&operator.agents, ROLLOUT),
        };
        if let Err(error) = reached {
            self.sleep(Duration::ZERO)?;
            let name = action.app().map_or("agents", App::name);
            self.judge.lock().report(Rule::Unattended, format!("{failure} {name}"), format!("{error:#}"));
        }
        if self.devices().any(|device| self.stays_broken(Client::Sales(device))) {
            operator.unfinished.push(action.clone());
        }
        Ok(())
    }

    fn check_app(&self, app: App, wanted: u32) -> anyhow::Result<()> {
        self.sleep(LOOK_INTERVAL)?;
        let (fleet, workload) = (self.fleet()?, format!("daemonset/{} -n shops", app.name()));
        let rollout = list(&fleet["rollouts"]).find(|it| it["name"] == app.name()).unwrap_or(&Value::Null);
        self.resume(rollout, app.name(), &workload);
        let client = if app == App::Checkout { Client::Sales } else { Client::Tickets };
        let (broken, working): (Vec<Host>, Vec<Host>) = self.devices().partition(|it| self.stays_broken(client(*it)));
        if !broken.is_empty() && awaits_evidence(rollout) {
            return Ok(());
        }
        for device in working {
            let version = self.testbed.call_device(device, &format!("{}/version", app.host_port()), "")?;
            let (phase, message) = (&rollout["phase"], &rollout["message"]);
            ensure!(
                version == wanted.to_string(),
                "{device} runs version {version}; the rollout is {phase}: {message}"
            );
        }
        if broken.is_empty() { self.rollout_status(&workload) } else { Ok(()) }
    }

    pub(super) fn devices(&self) -> impl Iterator<Item = Host> + Clone {
        self.testbed.shops.iter().flat_map(|shop| shop.devices())
    }

    /// Returns true if a fault `until check` stops this client. The operator first waits for the end of all others.
    pub(super) fn stays_broken(&self, client: Client) -> bool {
        let can_work = self.judge.lock().can_work(self.journal.now(), client);
        !can_work && !self.has_faults()
    }

    /// Upgrades a Helm release, and takes a defective change back at the end of its event.
    fn change(&self, name: &str, values: &str, event: &Event) -> anyhow::Result<()> {
        let Some(defect) = event.action.defect() else { return self.upgrade_release(name, values).map(drop) };
        let rollback = self.upgrade_release(name, &format!("{values},{defect}"))?;
        self.hold(event.length, self.journal.now())?;
        self.command(&rollback).map(drop)
    }

    /// Changes the values of a Helm release, and returns the command that takes the change back.
    pub(super) fn upgrade_release(&self, name: &str, values: &str) -> anyhow::Result<String> {
        let release = format!("{name} -n {}", if name == "web" { "default" } else { "shops" });
        let status: Value = serde_json::from_str(&self.command(&format!("helm status {release} -o json"))?.output)?;
        let earlier = status["version"].as_u64().context("`helm status` prints no revision")?;
        let rollback = format!("helm rollback {release} {earlier}");
        let line = format!("helm upgrade {release} chart --reuse-values --set {values}");
        self.journal.record(&format!("  $ {line}"));
        self.insist(|| {
            self.testbed.api.run(&line).inspect_err(|error| {
                // An interrupted upgrade blocks all later ones.
                if error.to_string().contains("in progress") {
                    let _unblocked = self.testbed.api.run(&rollback);
                }
            })
        })?;
        Ok(rollback)
    }

    pub(super) fn rollout_status(&self, workload: &str) -> anyhow::Result<()> {
        self.testbed.api.run(&format!("dhow rollout status {workload} --timeout 20s")).map(drop)
    }

    /// Resumes a good rollout that has halted, which breaks a rule but lets the run go on.
    fn resume(&self, rollout: &Value, name: &str, argument: &str) {
        if !self.has_faults() && rollout["phase"] == "Halted" {
            self.attend(&format!("resume {name}"), format!("a good version has halted: {}", rollout["failures"]));
            let resumed = self.testbed.api.run(&format!("dhow fleet resume {argument}"));
            self.journal.record(&format!("  $ dhow fleet resume {argument}: {:?}", resumed.err()));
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
        if kind.is_good() {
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
        self.await_rollout(operator, &Action::UpdateAgents { version: AgentVersion::Good }, "stalled")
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
            self.sleep(LOOK_INTERVAL)?;
            let fleet = self.fleet()?;
            let update = list(&fleet["rollouts"]).find(|rollout| rollout["kind"] == "AgentUpdate");
            update.inspect(|update| self.resume(update, "agents", "agents"));
            let off: Vec<Host> = self.devices().filter(|it| self.stays_broken(Client::Management(*it))).collect();
            if !off.is_empty() && update.is_some_and(awaits_evidence) {
                return Ok(());
            }
            let mut devices =
                list(&fleet["sites"]).filter(|site| site["name"] != "").flat_map(|site| list(&site["nodes"]));
            let is_done =
                |node: &Value| node["online"] == true && node["version"] == version && node["state"] == "Current";
            if let Some(node) =
                devices.find(|node| !is_done(node) && off.iter().all(|it| node["name"] != it.to_string()))
            {
                anyhow::bail!("{} is {} with version {}", node["name"], node["state"], node["version"]);
            }
            let phase = update.map_or("Complete", |update| update["phase"].as_str().unwrap_or_default());
            ensure!(phase == "Complete" || !off.is_empty(), "the update of the agents is {phase}");
            Ok(())
        })
    }

    fn fleet(&self) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.testbed.api.run("dhow fleet status -o json")?.output)?)
    }
}

/// Returns whether a rollout waits for a shop that closed before the release could show there that it works. Going on
/// would spread a bad release, so the rollout has to finish only after the shop's return.
fn awaits_evidence(rollout: &Value) -> bool {
    let message = rollout["message"].as_str().unwrap_or_default();
    ["works; waiting for the return of", "went offline after starting"].iter().any(|it| message.contains(it))
}
