//! The workload of the Site, its customers and its broker, and the checks on them.

use anyhow::{Context as _, ensure};
use dhow_testing::Process;
use std::collections::BTreeSet;
use std::fs;
use std::process::Stdio;
use std::time::{Duration, Instant};

use super::network::{BALANCER, Network, ROUTER, lan_address};
use crate::cargo;
use crate::chaos::api::{Api, NODES};
use crate::chaos::checks::Cluster;
use crate::chaos::fault::{AGENTS, Host, SERVERS};
use crate::chaos::machine::{Machine, Paths};
use crate::chaos::{ledger, setup, verdict};

pub(super) const BROKER_PORT: u16 = 1883;
/// Time limit for the devices' own recovery. It covers the back-off of the subscription.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for everything that needs the uplink. It covers the back-off of a failed pull.
const UPLINK_TIMEOUT: Duration = Duration::from_secs(240);
const SALE_EVERY: Duration = Duration::from_millis(500);

pub(super) struct Shop<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) network: Network,
    paths: &'a Paths,
    customers: Api,
    broker: Option<Process>,
    serial: usize,
    /// The sales that the ledger has confirmed.
    pub(super) rows: Vec<usize>,
    /// The number of messages that the broker has acknowledged.
    pub(super) messages: usize,
    /// Those of them that the subscriber has not printed yet.
    unseen: BTreeSet<String>,
}

impl<'a> Shop<'a> {
    pub(super) fn open(cluster: &'a mut Cluster, paths: &'a Paths) -> anyhow::Result<Self> {
        let network = Network::create(&mut cluster.testbed).context("creating the Site's network")?;
        setup::start_servers_with(cluster, &["--tls-san", BALANCER], Instant::now() + UPLINK_TIMEOUT)?;
        let (customers, rows, unseen) = (Api::new(network.router.clone(), paths), Vec::new(), BTreeSet::new());
        let mut shop = Self { cluster, network, paths, customers, broker: None, serial: 0, rows, messages: 0, unseen };
        shop.restart_broker()?;
        let guests = cargo::root()?.join("tests/guests");
        fs::create_dir(paths.dir.join("sales"))?;
        fs::copy(guests.join("sales.toml"), paths.dir.join("sales/spin.toml"))?;
        fs::copy(guests.join("mqtt.wasm"), paths.dir.join("sales/mqtt.wasm"))?;
        shop.command("dhow push sales sales:1.0")?;
        for name in ["ledger", "tool"] {
            fs::copy(guests.join(format!("{name}.wasm")), paths.dir.join("guest.wasm"))?;
            shop.command(&format!("dhow push guest.wasm {name}:1.0"))?;
        }
        shop.push_front()?;
        fs::write(paths.dir.join("shop.yaml"), include_str!("shop.yaml"))?;
        shop.command("dhow apply -f shop.yaml")?;
        let token = shop.command("dhow token create --site shop")?;
        let token = token.lines().next().unwrap_or_default();
        let line =
            format!("agent --server https://{BALANCER}:6443 --token {token} --keep-secrets --compile control-node");
        // The first start has no uplink.
        shop.network.impair("reject")?;
        AGENTS.into_iter().try_for_each(|agent| shop.machine(agent).start(&line.split(' ').collect::<Vec<_>>()))?;
        shop.cluster.idle_until(Instant::now() + Duration::from_secs(2))?;
        shop.network.heal()?;
        shop.check_online()?;
        shop.poll(UPLINK_TIMEOUT, |shop| shop.subscriber_log().find(": subscribed").context("no subscription"))?;
        Ok(shop)
    }

    pub(super) fn machine(&mut self, host: Host) -> &mut Machine {
        self.cluster.testbed.machine(host)
    }

    /// Sells through each device in turn, and publishes messages. No sale may fail.
    pub(super) fn trade(&mut self, time: Duration) -> anyhow::Result<()> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.sell(AGENTS[self.serial % AGENTS.len()]).context("a sale failed")?;
            self.publish()?;
            self.cluster.idle_until(Instant::now() + SALE_EVERY)?;
        }
        Ok(())
    }

    fn sell(&mut self, agent: Host) -> anyhow::Result<()> {
        self.serial += 1;
        self.call(agent, &format!("append/{}", self.serial))?;
        self.rows.push(self.serial);
        Ok(())
    }

    fn call(&self, agent: Host, path: &str) -> anyhow::Result<String> {
        self.customers.fetch(&format!("http://{}:30081/{path}", lan_address(agent)))
    }

    pub(super) fn publish(&mut self) -> anyhow::Result<()> {
        let line = format!("mosquitto_pub -h {ROUTER} -q 1 -t sales/1 -m {}", self.messages);
        self.poll(LOCAL_TIMEOUT, |shop| Ok(shop.network.router.run(&line)?))?;
        self.unseen.insert(self.messages.to_string());
        self.messages += 1;
        Ok(())
    }

    pub(super) fn restart_broker(&mut self) -> anyhow::Result<()> {
        if let Some(mut broker) = self.broker.take() {
            broker.terminate()?;
        }
        let (dir, file) = (self.paths.dir.display(), self.paths.dir.join("mosquitto.conf"));
        let access = format!("user root\nlistener {BROKER_PORT} {ROUTER}\nallow_anonymous true");
        fs::write(&file, format!("{access}\nmax_queued_messages 0\npersistence true\npersistence_location {dir}/\n"))?;
        let mut command = self.network.router.command("mosquitto");
        self.broker = Some(Process::spawn(command.arg("-c").arg(file).stderr(Stdio::null()))?);
        Ok(())
    }

    /// Starts a rollout of a program that no device has.
    pub(super) fn roll_out(&mut self) -> anyhow::Result<()> {
        self.push_front()?;
        self.command(&format!("dhow set image daemonset/front c=front:{}", self.serial)).map(drop)
    }

    fn push_front(&mut self) -> anyhow::Result<()> {
        let mut program = fs::read(cargo::root()?.join("samples/hello-http/hello-http.wasm"))?;
        // A custom section `x` of 2 MiB.
        program.extend(b"\0\x80\x80\x80\x01\x01x");
        program.extend(self.serial.to_le_bytes().into_iter().cycle().take((2 << 20) - 2));
        fs::write(self.paths.dir.join("guest.wasm"), program)?;
        self.command(&format!("dhow push guest.wasm front:{}", self.serial)).map(drop)
    }

    /// Checks, without the uplink, that each device sells, no sale or message is lost, and the CronJob runs.
    pub(super) fn check_locally(&mut self) -> anyhow::Result<()> {
        let runs =
            |shop: &mut Self| shop.machine(AGENTS[2]).container_logs("tick-").into_keys().collect::<BTreeSet<_>>();
        let earlier = runs(self);
        self.poll(LOCAL_TIMEOUT, |shop| AGENTS.into_iter().try_for_each(|agent| shop.sell(agent)))?;
        ledger::verify(&(self.call(AGENTS[0], "rows")?, self.call(AGENTS[0], "check")?), &self.rows)?;
        self.publish()?;
        self.poll(LOCAL_TIMEOUT, |shop| {
            for payload in shop.machine(AGENTS[1]).read_in_volumes("received").lines() {
                shop.unseen.remove(payload);
            }
            ensure!(shop.unseen.is_empty(), "acknowledged messages have not arrived: {:?}", shop.unseen);
            ensure!(!runs(shop).is_subset(&earlier), "the CronJob does not run");
            Ok(())
        })
    }

    /// Checks that the Nodes are ready at their LAN addresses, rollouts are complete, and every server reaches each device.
    pub(super) fn check_online(&mut self) -> anyhow::Result<()> {
        self.cluster.poll(Instant::now() + UPLINK_TIMEOUT, |api| {
            let nodes = api.get(SERVERS[0], NODES)?;
            verdict::nodes_are_ready(&nodes)?;
            let set = api.get(SERVERS[0], "/apis/apps/v1/namespaces/default/daemonsets/front")?;
            let status = &set["status"];
            let is_complete =
                ["updatedNumberScheduled", "numberReady"].iter().all(|field| status[field] == AGENTS.len());
            ensure!(is_complete && status["observedGeneration"] == set["metadata"]["generation"], "rollout: {status}");
            for agent in AGENTS {
                let node = verdict::item(&nodes, &agent.to_string()).context("a ready agent has a Node")?;
                let address = &node["status"]["addresses"][0]["address"];
                ensure!(*address == lan_address(agent), "{agent} serves on {address}");
                for server in SERVERS {
                    api.get(server, &format!("{NODES}/{agent}/proxy/stats/summary"))?;
                }
            }
            Ok(())
        })
    }

    /// Waits until a condition of each Node has this reason.
    pub(super) fn check_reported(&mut self, reason: &str) -> anyhow::Result<()> {
        self.cluster.poll(Instant::now() + UPLINK_TIMEOUT, |api| {
            for node in verdict::list(&api.get(SERVERS[0], NODES)?["items"]) {
                let has_it =
                    verdict::list(&node["status"]["conditions"]).any(|condition| condition["reason"] == reason);
                ensure!(has_it, "{} does not report {reason}", node["metadata"]["name"]);
            }
            Ok(())
        })
    }

    fn subscriber_log(&mut self) -> String {
        self.machine(AGENTS[1]).container_logs("sales_").into_values().collect()
    }

    fn command(&mut self, line: &str) -> anyhow::Result<String> {
        let kubeconfig = self.machine(SERVERS[0]).kubeconfig();
        self.cluster.poll(Instant::now() + LOCAL_TIMEOUT, |api| api.command_line(&kubeconfig, line))
    }

    fn poll<T>(&mut self, limit: Duration, attempt: impl Fn(&mut Self) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let deadline = Instant::now() + limit;
        loop {
            match attempt(self) {
                Err(_) if Instant::now() < deadline => self.cluster.idle_until(Instant::now() + SALE_EVERY)?,
                result => return result,
            }
        }
    }
}
