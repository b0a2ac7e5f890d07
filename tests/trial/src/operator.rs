//! The operator, who uses only the commands of the guides: installs the deployment, and changes and repairs it.

mod backups;
mod damage;
mod previews;
mod rollouts;
mod settings;

use anyhow::{Context as _, bail};
use dhow_testing::Seaweed;
use serde_json::{Value, json};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

pub(super) use backups::Backup;
use damage::Damage;

use super::api::{Printed, list};
use super::event::{Action, AgentVersion, Change, Event, Key, Length, Release};
use super::expectation::{Client, RECOVERY};
use super::gateway::{self, Triggers};
use super::host::{Host, SERVERS, Target, WORKERS};
use super::judge::Rule;
use super::prometheus;
use super::run::Trial;
use super::testbed::Testbed;
use super::volumes;
use crate::cargo;
use crate::signed_release::Build;

/// The time for which a failing command is repeated after the last fault has ended.
const PATIENCE: Duration = Duration::from_secs(180);
const RETRY: Duration = Duration::from_secs(1);

/// The state that the operator keeps between actions.
pub(super) struct Operator {
    /// Makes the names of versions, backups and namespaces unique.
    serial: u32,
    /// The version of each `App` that the tills should run.
    versions: [u32; 2],
    /// The rollouts that have yet to reach devices that were broken or closed.
    unfinished: Vec<Action>,
    triggers: Triggers,
    /// The version that the devices' agents should run, and the latest one that was built.
    agents: String,
    latest: Build,
    s3: Option<Seaweed>,
}

impl Operator {
    pub(super) fn new(testbed: &Testbed) -> Self {
        let (agents, latest) = (testbed.releases.first.version.clone(), testbed.releases.tested.clone());
        Self {
            serial: 0,
            versions: [0; 2],
            unfinished: Vec::new(),
            triggers: Triggers::Readings,
            agents,
            latest,
            s3: None,
        }
    }

    fn next_serial(&mut self) -> u32 {
        self.serial += 1;
        self.serial
    }
}

impl Trial<'_> {
    pub(super) fn install(&self) -> anyhow::Result<()> {
        let testbed = &self.testbed;
        if testbed.has_systemd {
            testbed.releases.pack(&testbed.releases.first)?;
        }
        if testbed.has_gateways() {
            testbed.build_gateway()?;
        }
        if testbed.has_checkout() {
            testbed.build_checkout(0)?;
        }
        testbed.start_control_plane(None)?;
        std::os::unix::fs::symlink(cargo::root()?.join("tests/trial/chart"), testbed.dir.join("chart"))?;
        std::fs::copy(cargo::root()?.join("tests/guests/tool.wasm"), testbed.dir.join("tool.wasm"))?;
        self.insist(|| testbed.push_program(0))?;
        self.command("dhow push tool.wasm tool:0")?;
        let letters: Vec<String> = testbed.shops.iter().map(|shop| shop.0.to_string()).collect();
        let in_shops = format!("--namespace shops --create-namespace --set shops={{{}}}", letters.join(","));
        if !letters.is_empty() {
            // Tokens need the Sites.
            self.command(&format!("helm upgrade --install shops chart {in_shops}"))?;
        }
        std::thread::scope(|scope| {
            let agents = testbed.hosts().filter(|host| !host.is_server());
            let joins: Vec<_> = agents.map(|host| scope.spawn(move || self.join(host))).collect();
            joins.into_iter().try_for_each(|join| join.join().expect("a join does not panic"))
        })?;
        // It comes first, because it takes longest to compile.
        if testbed.has_checkout() {
            self.insist(|| testbed.push_checkout(0))?;
            self.command(&format!("helm upgrade --install checkout chart {in_shops} --set image=checkout:0"))?;
        }
        self.command("helm upgrade --install web chart")?;
        self.command("helm upgrade --install cloud chart")?;
        if !letters.is_empty() {
            self.command(&format!("helm upgrade --install kiosk chart {in_shops}"))?;
        }
        if testbed.has_gateways() {
            self.insist(|| testbed.push_gateway(0, Triggers::Readings))?;
            let values = format!("--values {} --set image=gateway:0", gateway::VALUES);
            self.command(&format!("helm upgrade --install gateway chart {in_shops} {values}"))?;
        }
        Ok(())
    }

    /// Devices know only the load balancer. Each worker starts with another control node.
    pub(super) fn join(&self, host: Host) -> anyhow::Result<()> {
        let through = if let Host::Worker(number) = host { Some(Host::Server(number)) } else { None };
        self.insist(|| self.testbed.join(host, through))
    }

    pub(super) fn operate(&self, operator: &mut Operator, event: &Event) -> anyhow::Result<()> {
        if let Some(app) = event.action.app() {
            return match event.action {
                Action::Release { release: Release::CheckoutEdited | Release::CheckoutCrashEdited } => {
                    self.release_with_edits(operator, event)
                }
                _ if event.action.restores_midway() => self.release_with_restore(operator, event),
                _ => self.change_app(operator, app, event),
            };
        }
        match event.action {
            Action::Release { release } => self.release_gateway(operator, release),
            Action::Configure { .. } => self.configure_web(operator, event),
            Action::UpdateAgents { version } => self.update_agents(operator, version, event.length),
            Action::Restart { host } => {
                self.insist(|| self.testbed.machine(host).restart())?;
                self.wait_for_service(self.journal.now(), Some(RECOVERY)).map(drop)
            }
            Action::Upgrade => self.upgrade(operator),
            Action::Backup => self.insist(|| self.back_up(operator)).map(drop),
            Action::Restore => self.insist_on_backup(operator).and_then(|backup| self.restore(&backup)),
            Action::Replace { host } if host.is_server() => self.replace_server(host, event.length),
            Action::Replace { host } => {
                let backup = self.insist_on_backup(operator)?;
                self.replace_device(operator, host, &backup, event.length)
            }
            Action::Damage { target, part, number, fault } => {
                self.damage(operator, target, Damage { part, number, fault })
            }
            Action::Rotate { key } => self.rotate(key),
            Action::Previews { count } => self.previews(operator, count),
            Action::Scenario { scenario, role, number } => volumes::play(
                self,
                volumes::Step { scenario, role, number, hold: event.length.fixed().unwrap_or_default() },
            ),
            _ => bail!("it is not an operation"),
        }
    }

    /// Follows "Remove a control node", and then "Grow to three control nodes" with a new machine.
    fn replace_server(&self, server: Host, length: Length) -> anyhow::Result<()> {
        let machine = self.testbed.machine(server);
        let build = machine.service()?.build;
        self.insist(|| self.testbed.check_members())?;
        self.command(&format!("dhow member remove {server}"))?;
        // The guide says that it stops. Only a real supervisor starts it again.
        self.sleep(Duration::from_secs(5))?;
        if !self.testbed.has_systemd {
            machine.stop(libc::SIGTERM)?;
        }
        self.insist(|| machine.remove(""))?;
        self.hold(length, self.journal.now())?;
        machine.cut_power().and_then(|()| machine.replace()).and_then(|()| machine.power_on())?;
        self.insist(|| self.testbed.join_server(server, &build))?;
        self.insist(|| self.testbed.check_members())
    }

    /// Follows "Rotate keys". Every node must have seen a new CA before the old one goes.
    fn rotate(&self, key: Key) -> anyhow::Result<()> {
        let command = match key {
            Key::Encryption => return self.command("dhow encryption rotate").map(drop),
            Key::Token => "dhow certificate rotate-token-key",
            Key::Ca => "dhow certificate rotate-ca",
        };
        self.command(command)?;
        self.wait_for_calm()?;
        let renew =
            || self.insist(|| self.testbed.copy_credentials(SERVERS[0]).and_then(|()| self.testbed.check_members()));
        self.insist(|| renew().and_then(|()| self.testbed.api.run(&format!("{command} --finish"))))?;
        renew()?;
        self.insist(|| self.testbed.api.send("PATCH", prometheus::SECRET, Some(&json!({"data": {"token": null}}))))?;
        self.insist(|| self.testbed.fetch_prometheus_credentials())
    }

    /// Does what a person on site would: restarts the machines of these clients, and removes the updates of a device
    /// that cannot be reached.
    pub(super) fn visit(&self, clients: &[Client]) -> anyhow::Result<()> {
        let mut targets: Vec<Target> =
            clients.iter().map(|client| client.shop().map_or(Target::All, Target::Shop)).collect();
        targets.dedup();
        self.dump(&format!("visit-{}", self.rounds.lock().len()));
        let names: Vec<String> = clients.iter().map(Client::to_string).collect();
        self.attend("visit", format!("a person restarts the machines of {}", names.join(", ")));
        let hosts: Vec<Host> =
            self.testbed.hosts().filter(|host| targets.iter().any(|it| it.includes(*host))).collect();
        let night = Action::Night { target: Target::All };
        self.during(&night, || {
            for host in hosts {
                let machine = self.testbed.machine(host);
                machine.shut_down()?;
                if clients.contains(&Client::Management(host)) {
                    machine.remove("updates")?;
                }
                machine.power_on()?;
            }
            // A device without its updates fetches the wanted version again.
            if clients.iter().any(|client| matches!(client, Client::Management(_))) {
                let _returned = self.wait_for_agents(&self.operator.lock().agents, RECOVERY / 2);
            }
            Ok(())
        })
    }

    /// Follows "Remove or replace a node" for the devices that a visit has not brought back. They keep their volumes.
    pub(super) fn rejoin(&self, clients: &[Client]) -> anyhow::Result<()> {
        for client in clients {
            let Client::Management(device) = *client else { continue };
            self.attend(&format!("rejoin {device}"), "a person lets it join again".to_owned());
            self.during(&Action::Night { target: Target::Shops }, || {
                let machine = self.testbed.machine(device);
                machine.stop(libc::SIGKILL).and_then(|()| machine.remove("identity"))?;
                self.command(&format!("dhow node remove {device}")).and_then(|_| self.join(device))
            })?;
        }
        Ok(())
    }

    /// Applies the rule "unattended" to an action that no event has called for.
    fn attend(&self, subject: &str, detail: String) {
        self.journal.record(&format!("  {subject}: {detail}"));
        self.judge.lock().report(Rule::Unattended, subject, detail);
    }

    /// Waits until no fault lasts and all clients are served, or should be.
    fn wait_for_calm(&self) -> anyhow::Result<()> {
        while self.has_faults() {
            self.sleep(RETRY)?;
        }
        self.wait_for_service(self.journal.now(), Some(RECOVERY)).map(drop)
    }

    /// Runs a command line until it succeeds.
    pub(super) fn command(&self, line: &str) -> anyhow::Result<Printed> {
        self.journal.record(&format!("  $ {line}"));
        self.insist(|| self.testbed.api.run(line))
    }

    fn insist<T>(&self, attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
        self.insist_for(PATIENCE, attempt)
    }

    /// Repeats an attempt until it succeeds, or has failed for this long without a fault.
    fn insist_for<T>(&self, patience: Duration, mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let (mut since, mut noted) = (Instant::now(), String::new());
        loop {
            let error = match attempt() {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            if self.has_faults() {
                since = Instant::now();
            } else if since.elapsed() >= patience {
                return Err(error).with_context(|| format!("for {} s without a fault", patience.as_secs()));
            }
            if std::mem::replace(&mut noted, format!("{error:#}")) != noted {
                self.journal.record(&format!("  again after: {noted}"));
            }
            self.sleep(RETRY)?;
        }
    }

    fn has_faults(&self) -> bool {
        self.faults.load(Ordering::Relaxed) > 0
    }

    /// Follows "Upgrade several machines": one machine of the cloud at a time, and then the devices in waves.
    fn upgrade(&self, operator: &mut Operator) -> anyhow::Result<()> {
        let (releases, testbed) = (&self.testbed.releases, &self.testbed);
        releases.pack(&releases.tested)?;
        SERVERS.into_iter().chain(WORKERS).try_for_each(|host| self.install_tested(host))?;
        if testbed.shops.is_empty() {
            return Ok(());
        }
        let update = Action::UpdateAgents { version: AgentVersion::Good };
        self.during(&update, || self.roll_out_agents(operator, &releases.tested.version))?;
        self.during(&Action::Configure { change: Change::Kiosk }, || self.restart_kiosk())
    }

    /// Installs the tested release on the devices for which `dhow status` asks for that.
    fn replace_old_starters(&self) -> anyhow::Result<()> {
        let status: Value = serde_json::from_str(&self.command("dhow status -o json")?.output)?;
        let notes = list(&status["notes"]).filter(|note| note["code"] == "OldStarter");
        let nodes: Vec<&Value> = notes.flat_map(|note| list(&note["affects"]).chain([&note["object"]])).collect();
        let mut hosts = self.testbed.hosts().filter(|host| nodes.iter().any(|node| node["name"] == host.to_string()));
        hosts.try_for_each(|host| self.install_tested(host))
    }

    fn install_tested(&self, host: Host) -> anyhow::Result<()> {
        let machine = self.testbed.machine(host);
        let mut service = machine.service()?;
        service.build = self.testbed.releases.tested.clone();
        service.shorten_scrubs();
        self.journal.record(&format!("  installing {} on {host}", service.build.version));
        self.during(&Action::Night { target: Target::Host(host) }, || {
            self.insist(|| machine.install(service.clone()))?;
            self.insist(|| self.testbed.check_members())
        })?;
        self.wait_for_calm()
    }
}
