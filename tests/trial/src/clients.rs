//! The judge's clients, from which alone it learns what works and what was confirmed.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

use super::api::{Api, CALL_TIMEOUT, CONFIG_MAPS, NODES, call, list};
use super::event::{Action, App};
use super::expectation::{Client, Period};
use super::host::{HUB, Host, ROUTER, SERVERS, Shop, WORKERS};
use super::judge::{STATUS_INTERVAL, Status};
use super::run::Trial;
use super::setup::poll;
use super::writes::Store;

/// Lists each reading with its device. A second copy gets a line that was never sent, so it counts as misplaced.
const READINGS: &str = "SELECT concat_ws(' ', payload::json->>'id', device, \
    'copy ' || nullif(row_number() OVER (PARTITION BY payload), 1)) FROM readings";

/// The codes with which the status says that a server's clients are not served.
const FAILED_WORK: [&str; 4] = ["RequestsFailing", "ConnectionsRefused", "ClientsGiveUp", "Stuck"];

/// The time that a client waits for a forwarded message or a scheduled run, and the interval at which it looks.
const PATIENCE: Duration = Duration::from_secs(45);
/// The cloud's CronJob runs once a minute.
const CLOUD_PATIENCE: Duration = Duration::from_secs(100);
/// A customer leaves a till that hangs sooner, which stands for the many customers of a real one.
const HUNG_TIMEOUT: Duration = Duration::from_secs(3);
/// A node holds requests this long after a restart. The benchmarks measure how long they really wait.
const HELD_TIMEOUT: Duration = Duration::from_secs(60);
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
const MESSAGE_INTERVAL: Duration = Duration::from_secs(1);

impl Trial<'_> {
    /// Reports the attempts of one client to the judge, until the run ends.
    pub(super) fn serve(&self, client: Client) {
        let pause = Duration::from_secs(match client {
            Client::Sales(_) | Client::Tickets(_) | Client::ReplicatedSales(_) | Client::Ledger(_) | Client::Orders => {
                1
            }
            Client::Api | Client::CronJob(_) => 2,
            Client::Management(_) | Client::Gateway(_) | Client::Readings(_) => 4,
            Client::NewPods(_) => 10,
        });
        let mut was_served = false;
        for serial in 1.. {
            if !self.is_paused(client) {
                let begin = self.journal.now();
                let outcome = self.attempt(client, serial).map_err(|error| format!("{error:#}"));
                if self.has_ended() {
                    return;
                }
                if std::mem::replace(&mut was_served, outcome.is_ok()) != outcome.is_ok() {
                    self.journal
                        .record(&format!("  {client}: {}", outcome.as_ref().err().map_or("served", |error| error)));
                }
                self.judge.lock().attempt(client, Period { begin, end: self.journal.now() }, outcome);
            }
            // Uneven pauses keep the clients from writing in one fixed order.
            if self.sleep(pause.mul_f32(0.7 + (serial * 7 % 10) as f32 * 0.06)).is_err() {
                return;
            }
        }
    }

    /// Publishes messages to a shop's broker, until the run ends.
    pub(super) fn publish(&self, shop: Shop) {
        for serial in (0_u32..).take_while(|_| self.sleep(MESSAGE_INTERVAL).is_ok()) {
            let mut command = self.testbed.network.router(shop).command("timeout");
            let id = format!("{shop} {serial}");
            let message = json!({"id": id}).to_string();
            command.args(["5", "mosquitto_pub", "-h", ROUTER, "-q", "1", "-t", "readings/1", "-m", &message]);
            if !self.is_lull(shop) {
                // The broker is not under test.
                let _published = self.writes[&Store::Readings(shop)]
                    .attempt(&format!("{id} {}", shop.devices()[0]), || Ok(dhow_testing::output(&mut command, "")?));
            }
        }
    }

    /// Reads `dhow status` whenever the rule "honest" applies, until the run ends.
    pub(super) fn read_status(&self) {
        while self.sleep(STATUS_INTERVAL).is_ok() {
            if self.judge.lock().wants_status(self.journal.now()) {
                let printed = self.testbed.api.run("dhow status -o json");
                let status = printed.and_then(|printed| Ok(serde_json::from_str::<Value>(&printed.output)?));
                let status = status.as_ref().ok().map(summarize);
                self.journal.record(&format!("  status: {status:?}"));
                self.judge.lock().status(self.journal.now(), status.as_ref());
            }
        }
    }

    /// Reports Prometheus' critical alerts to the judge, until the run ends.
    pub(super) fn read_alerts(&self) -> anyhow::Result<()> {
        let mut noted = Vec::new();
        while self.sleep(STATUS_INTERVAL).is_ok() {
            let alerts = poll(PATIENCE, || self.testbed.critical_alerts())?;
            self.judge.lock().alerts(self.journal.now(), &alerts);
            if alerts != noted {
                self.journal.note(&format!("  critical alerts: {alerts:?}"));
                noted = alerts;
            }
        }
        Ok(())
    }

    /// Returns the lines of a store. For objects, that is each control node's answer.
    pub(super) fn read(&self, store: Store) -> anyhow::Result<Vec<String>> {
        Ok(vec![match store {
            Store::Sales(device) => self.testbed.call_device(device, "8084/rows", "")?,
            Store::Tickets(device) => self.testbed.call_device(device, "8082/rows", "")?,
            Store::ReplicatedSales(shop) => self.testbed.call_book(shop, "rows", "")?,
            Store::Readings(shop) => {
                self.testbed.database.query(&format!("{READINGS} WHERE payload LIKE '%{shop} %'"))?
            }
            Store::Orders => self.testbed.database.query("SELECT line FROM records")?,
            Store::Ledger => self.call_ledger(WORKERS[0], "rows", "")?,
            Store::Objects => {
                return SERVERS.iter().map(|server| written_objects(&self.testbed.api.at(*server))).collect();
            }
        }])
    }

    /// Checks that all control nodes vote, and that each one reaches every node. HAProxy would hide one that does not.
    pub(super) fn check_control_nodes(&self) -> anyhow::Result<()> {
        for (server, node) in
            SERVERS.into_iter().flat_map(|server| self.testbed.hosts().map(move |node| (server, node)))
        {
            if !node.is_server() {
                self.testbed.api.at(server).text("GET", &format!("{NODES}/{node}/proxy/healthz"), None)?;
            }
        }
        self.testbed.check_members()
    }

    pub(super) fn call_web(&self, host: &str, path: &str, body: &str) -> anyhow::Result<String> {
        call(&self.testbed.network.hub, &format!("{HUB}:80/{path}"), host, body)
    }

    fn attempt(&self, client: Client, serial: u32) -> anyhow::Result<()> {
        let (testbed, line) = (&self.testbed, format!("{client} {serial}"));
        let call_device = |device, path| testbed.call_device_within(self.timeout_of(client), device, path, &line);
        match client {
            Client::Sales(device) => {
                self.writes[&Store::Sales(device)].attempt(&line, || call_device(device, "8084/append"))
            }
            Client::Tickets(device) => {
                self.writes[&Store::Tickets(device)].attempt(&line, || call_device(device, "8081/via/ledger/append"))
            }
            Client::ReplicatedSales(shop) => {
                self.writes[&Store::ReplicatedSales(shop)].attempt(&line, || testbed.call_book(shop, "append", &line))
            }
            Client::Ledger(worker) => {
                self.writes[&Store::Ledger].attempt(&line, || self.call_ledger(worker, "append", &line))
            }
            Client::Orders => {
                let line = format!("order {serial}");
                self.writes[&Store::Orders].attempt(&line, || self.call_web("web.test", "record", &line))
            }
            Client::Api => {
                let name = format!("written-{serial}");
                let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"name": name},
                    "metadata": {"name": name, "labels": {"written": "true"}}});
                self.writes[&Store::Objects].attempt(&name, || testbed.api.text("POST", CONFIG_MAPS, Some(&object)))
            }
            Client::Management(device) => {
                testbed.api.text("GET", &format!("{NODES}/{device}/proxy/healthz"), None).map(drop)
            }
            Client::NewPods(worker) => testbed.run_pod(&testbed.api, worker, serial, |time| self.sleep(time)),
            Client::Gateway(shop) => self.wait_for_change("it has stored no message", PATIENCE, || {
                testbed.call_device(shop.devices()[0], "8083/stored", "")
            }),
            Client::Readings(shop) => self.wait_for_change("no message has arrived", PATIENCE, || {
                testbed.database.query(&format!("SELECT count(*) FROM readings WHERE payload LIKE '%{shop} %'"))
            }),
            Client::CronJob(shop) => {
                self.wait_for_change("it has not run", shop.map_or(CLOUD_PATIENCE, |_| PATIENCE), || match shop {
                    Some(shop) => testbed.call_device(shop.devices()[1], "8082/ticks", ""),
                    None => self
                        .call_ledger(WORKERS[serial as usize % WORKERS.len()], "ticks", "")
                        .or_else(|_| self.call_ledger(WORKERS[(serial as usize + 1) % WORKERS.len()], "ticks", "")),
                })
            }
        }
    }

    fn timeout_of(&self, client: Client) -> Duration {
        let judge = self.judge.lock();
        if judge.is_during(|action| matches!(action, Action::Hang { host, .. } if client == Client::Sales(*host))) {
            HUNG_TIMEOUT
        } else if judge.is_during(Action::keeps_sockets) {
            HELD_TIMEOUT
        } else {
            CALL_TIMEOUT
        }
    }

    fn wait_for_change(
        &self,
        otherwise: &str,
        patience: Duration,
        read: impl Fn() -> anyhow::Result<String>,
    ) -> anyhow::Result<()> {
        let (started, first) = (Instant::now(), read()?);
        loop {
            self.sleep(LOOK_INTERVAL)?;
            let current = read();
            if current.as_ref().is_ok_and(|current| *current != first) {
                return Ok(());
            }
            if started.elapsed() >= patience {
                return current.and_then(|_| None.with_context(|| format!("{otherwise} for {} s", patience.as_secs())));
            }
        }
    }

    fn call_ledger(&self, worker: Host, path: &str, body: &str) -> anyhow::Result<String> {
        call(&self.testbed.network.hub, &format!("{}:30081/{path}", worker.ip()), "ledger", body)
    }

    fn is_paused(&self, client: Client) -> bool {
        match client {
            Client::Sales(device) => self.writes[&Store::Sales(device)].is_paused(),
            Client::ReplicatedSales(shop) => {
                self.is_lull(shop) || self.writes[&Store::ReplicatedSales(shop)].is_paused()
            }
            Client::Gateway(shop) | Client::Readings(shop) => self.is_lull(shop),
            _ => false,
        }
    }

    fn is_lull(&self, shop: Shop) -> bool {
        self.judge.lock().is_during(|action| *action == Action::Lull { shop })
    }
}

/// Returns the names of the client's ConfigMaps that have the right content.
pub(super) fn intact_objects(objects: &Value) -> anyhow::Result<String> {
    ensure!(objects["items"].is_array(), "the answer is not a list");
    let intact = list(&objects["items"]).filter(|item| item["data"]["name"] == item["metadata"]["name"]);
    Ok(intact.filter_map(|item| item["metadata"]["name"].as_str()).collect::<Vec<_>>().join("\n"))
}

fn written_objects(api: &Api) -> anyhow::Result<String> {
    intact_objects(&api.get(&format!("{CONFIG_MAPS}?labelSelector=written"))?)
}

/// Returns what each problem says about its object, its cause and its effects.
fn summarize(status: &Value) -> Status {
    let describe = |problem: &Value| {
        let name = |object: &Value| format!("{} {}", object["kind"], object["name"]);
        let affected: Vec<String> = list(&problem["affects"]).map(name).collect();
        format!("{}: {}: {} {}", name(&problem["object"]), problem["title"], problem["cause"], affected.join(" "))
            .replace('"', "")
    };
    let with = |severity| list(&status["problems"]).filter(move |problem| problem["severity"] == severity);
    let blames_checkout = |problem: &&Value| {
        problem["object"]["name"] == App::Checkout.name() && FAILED_WORK.iter().any(|code| problem["code"] == *code)
    };
    let nodes = list(&status["problems"]).filter(blames_checkout).flat_map(|problem| list(&problem["nodes"]));
    Status {
        errors: with("error").map(describe).collect(),
        warnings: with("warning").map(describe).collect(),
        blamed: nodes.filter_map(|node| node.as_str()?.parse().ok()).collect(),
    }
}
