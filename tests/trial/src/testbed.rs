//! The machines, the network and the peers of a run, and the faults that can be injected into them.

use anyhow::{Context as _, bail, ensure};
use dhow_testing::{FileSystem, ServerKind};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use super::api::{Api, CALL_TIMEOUT, CONFIG_MAPS, call_within};
use super::event::{Action, ClockStep, Direction, Peers, Protocol, UplinkFault};
use super::expectation::{Client, RECOVERY};
use super::gateway::Certificates;
use super::host::{Host, ROUTER, Shop, Target};
use super::machine::{Hardware, Machine};
use super::network::Network;
use super::peers::Peer;
use super::releases::Releases;
use super::setup::poll;
use super::writes::Store;

/// The writes that use up the space which a control node's log has preallocated, and their time limit.
const BALLAST_WRITES: usize = 12;
const BALLAST_BYTES: usize = 900_000;
const BALLAST_TIMEOUT: Duration = Duration::from_secs(20);

/// The configuration of a testbed.
pub struct Config<'a> {
    /// An empty directory for the logs and the disks.
    pub dir: &'a Path,
    pub binary: &'a Path,
    /// An earlier binary, with which the cluster starts.
    pub from: Option<&'a Path>,
    pub shops: &'static [Shop],
    /// The Debian root in which systemd runs the services.
    pub systemd_root: Option<PathBuf>,
    pub has_volume_disks: bool,
    /// The machines whose sectors can be unreadable, which costs processor time.
    pub flash: Vec<Target>,
}

pub struct Testbed {
    machines: BTreeMap<Host, Machine>,
    pub(super) database: Peer,
    brokers: BTreeMap<Shop, Peer>,
    pub(super) certificates: BTreeMap<Shop, Certificates>,
    _proxies: Vec<Peer>,
    pub(super) network: Network,
    pub api: Api,
    pub(super) releases: Arc<Releases>,
    pub(super) shops: &'static [Shop],
    pub(super) dir: PathBuf,
    pub(super) has_systemd: bool,
}

/// A fault that lasts until it is healed.
#[must_use]
pub struct Fault<'a> {
    heal: Box<dyn FnOnce() -> anyhow::Result<()> + 'a>,
    /// The choices that depended on the seed or on the state of the machine.
    pub(super) details: Vec<String>,
}

impl Testbed {
    /// Creates the machines and starts the peers, but no `dhow` process. The calling thread must outlive the result.
    pub fn create(config: Config) -> anyhow::Result<Self> {
        let Config { dir, binary, from, shops, systemd_root, has_volume_disks, flash } = config;
        let releases = Arc::new(Releases::create(dir.join("shared"), binary, from)?);
        let mut machines = BTreeMap::new();
        for (index, host) in Host::all(shops).enumerate() {
            let hardware = Hardware {
                // Each role has both, and so has each shop.
                file_system: [FileSystem::Ext4, FileSystem::Xfs][(index + index / 8) % 2],
                has_volume_disk: has_volume_disks && matches!(host, Host::Worker(_)),
                has_flash: flash.iter().any(|target| target.includes(host)),
                systemd_root: systemd_root.clone(),
            };
            let machine = Machine::create(host, dir, releases.clone(), hardware);
            machines.insert(host, machine.with_context(|| format!("creating {host}"))?);
        }
        let network = Network::create(&machines, shops).context("creating the network")?;
        let start = |kind, namespace, name: &str| Peer::start(kind, "", namespace, &dir.join(format!("{name}.log")));
        let mut certificates = BTreeMap::new();
        let (mut brokers, mut proxies) = (BTreeMap::new(), vec![start(ServerKind::HaProxy, &network.hub, "haproxy")?]);
        for &shop in shops {
            let listener = certificates.entry(shop).or_insert(Certificates::create(shop)?).listener();
            let log = dir.join(format!("mosquitto-{shop}.log"));
            brokers.insert(shop, Peer::start(ServerKind::Mosquitto, &listener, network.router(shop), &log)?);
            proxies
                .extend(shop.has_proxy().then(|| start(ServerKind::Squid, network.router(shop), "squid")).transpose()?);
        }
        let database = start(ServerKind::Postgres, &network.hub, "postgres")?;
        database.query("CREATE TABLE records (line text PRIMARY KEY, at timestamptz DEFAULT now())")?;
        database.query("CREATE TABLE readings (id text PRIMARY KEY, device text, payload text)")?;
        let (api, has_systemd) =
            (Api::new(network.hub.clone(), dir, releases.tested.path.clone()), systemd_root.is_some());
        Ok(Self {
            machines,
            database,
            brokers,
            certificates,
            _proxies: proxies,
            network,
            api,
            releases,
            shops,
            dir: dir.to_owned(),
            has_systemd,
        })
    }

    pub fn machine(&self, host: Host) -> &Machine {
        &self.machines[&host]
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = Host> {
        self.machines.keys().copied()
    }

    /// Returns the clients of the programs that this run has.
    pub(super) fn clients(&self) -> Vec<Client> {
        let mut clients = Client::all(self.shops);
        clients.retain(|client| self.has_gateways() || !matches!(client, Client::Gateway(_) | Client::Readings(_)));
        clients.retain(|client| self.has_checkout() || !matches!(client, Client::Sales(_)));
        clients
    }

    pub(super) fn stores(&self) -> impl Iterator<Item = Store> {
        Store::all(self.shops).into_iter().filter(|store| self.has_checkout() || !matches!(store, Store::Sales(_)))
    }

    /// Returns the folder of a store's volume below a data directory. `flags` can select another cluster.
    pub(super) fn volume_of(&self, store: Store, flags: &str) -> anyhow::Result<PathBuf> {
        let (namespace, claim) = store.claim().context("the store has no claim")?;
        let name = self
            .api
            .run(&format!("dhow get pvc {claim} -n {namespace} -o jsonpath={{.spec.volumeName}} {flags}"))?
            .output;
        ensure!(!name.is_empty(), "the claim `{claim}` has no volume");
        Ok(Path::new("volumes").join(name))
    }

    /// Calls a program of a shop, as a customer does.
    pub(super) fn call_device(&self, device: Host, path: &str, body: &str) -> anyhow::Result<String> {
        self.call_device_within(CALL_TIMEOUT, device, path, body)
    }

    pub(super) fn call_device_within(
        &self,
        timeout: Duration,
        device: Host,
        path: &str,
        body: &str,
    ) -> anyhow::Result<String> {
        let router = self.network.router(device.shop().context("a device is in a shop")?);
        call_within(timeout, router, &format!("{}:{path}", device.ip()), "till", body)
    }

    /// Calls a shop's replicated ledger through the first till that reaches it.
    pub(super) fn call_book(&self, shop: Shop, path: &str, body: &str) -> anyhow::Result<String> {
        let [first, second] =
            shop.devices().map(|device| move || self.call_device(device, &format!("8081/via/book/{path}"), body));
        first().or_else(|_| second())
    }

    pub fn inject(&self, action: &Action) -> anyhow::Result<Fault<'_>> {
        let mut details = Vec::new();
        let heal: Box<dyn FnOnce() -> anyhow::Result<()>> = match *action {
            Action::PowerCut { target } | Action::Flip { target, .. } | Action::Empty { target, .. } => {
                self.each(target).for_each(Machine::freeze);
                let heal = self.on(target, Machine::cut_power, Machine::power_on)?;
                for machine in self.each(target) {
                    match action {
                        Action::Flip { path, number, .. } => details.push(machine.flip(path, *number)?),
                        Action::Empty { path, .. } => machine.empty(path)?,
                        _ => {}
                    }
                }
                heal
            }
            Action::Night { target } => self.on(target, Machine::shut_down, Machine::power_on)?,
            Action::Kill { target } => self.on(target, |machine| machine.stop(libc::SIGKILL), Machine::start)?,
            Action::Stop { target } => {
                self.each(target).for_each(|machine| machine.signal(libc::SIGSTOP));
                Box::new(move || {
                    self.each(target).for_each(|machine| machine.signal(libc::SIGCONT));
                    Ok(())
                })
            }
            Action::FullDisk { target } => self.on(target, |it| it.fill_disk(0), |it| it.free_disk(0))?,
            Action::LowDisk { target } => {
                self.on(target, |it| it.fill_disk(it.low_space()?), |it| it.free_disk(it.low_space()?))?
            }
            Action::Disk { host, fault } => {
                self.on(Target::Host(host), |it| it.set_disk_fault(Some(fault)), |it| it.set_disk_fault(None))?
            }
            Action::Clock { target, step } => {
                let seconds = match step {
                    ClockStep::Seconds(seconds) => seconds,
                    ClockStep::To1970 => -SystemTime::UNIX_EPOCH.elapsed()?.as_secs().cast_signed(),
                };
                self.on(target, |machine| machine.step_clock(seconds), move |machine| machine.step_clock(-seconds))?
            }
            Action::Partition { host, peers, direction } => {
                let rules = self.network.partition(host, peers, direction, "")?;
                Box::new(|| rules.delete())
            }
            Action::Block { host, protocol } => {
                let filter = if protocol == Protocol::Tcp { "ip protocol tcp" } else { "ip protocol udp" };
                let rules = self.network.partition(host, Peers::Everybody, Direction::Both, filter)?;
                Box::new(|| rules.delete())
            }
            Action::Uplink { shop, fault } => {
                // A failover daemon changes the routes. Another event may have done so already.
                let route = move |verb: &str| {
                    let devices = self.each(Target::Shop(shop)).filter(|_| fault == UplinkFault::Modem);
                    devices.for_each(|it| drop(it.namespace.run(&format!("ip route {verb} default via {ROUTER}"))));
                };
                let rules = self.network.impair(shop, fault)?;
                route("delete");
                Box::new(move || rules.delete().map(|()| route("add")))
            }
            _ if let Some((host, part)) = action.checkout_fault() => {
                let file = poll(RECOVERY, || self.volume_of(Store::Sales(host), ""))?.join(format!("{part}.jammed"));
                self.machine(host).create_file(&file)?;
                Box::new(move || self.machine(host).remove_file(&file))
            }
            Action::Broker { shop } => stop(&self.brokers[&shop]),
            Action::Database => stop(&self.database),
            Action::PlantLoss => {
                let first = "SELECT line FROM records WHERE line LIKE 'order %' ORDER BY at LIMIT 1";
                details.push(
                    self.database.query(&format!("DELETE FROM records WHERE line = ({first})"))?.trim().to_owned(),
                );
                Box::new(|| Ok(()))
            }
            Action::Lull { .. } => Box::new(|| Ok(())),
            _ => bail!("{action:?} is not a fault of the testbed"),
        };
        Ok(Fault { heal, details })
    }

    /// Makes the log grow, without which a control node would not notice its full disk.
    pub(super) fn write_ballast(&self) {
        let ballast = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "ballast"}});
        // It may exist, and writes may fail during a fault.
        let _created = self.api.send("POST", CONFIG_MAPS, Some(&ballast));
        let deadline = Instant::now() + BALLAST_TIMEOUT;
        for round in (0..BALLAST_WRITES).take_while(|_| Instant::now() < deadline) {
            let patch = json!({"data": {"ballast": format!("{round}{}", "x".repeat(BALLAST_BYTES))}});
            let _written = self.api.text("PATCH", &format!("{CONFIG_MAPS}/ballast"), Some(&patch));
        }
    }

    fn each(&self, target: Target) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(move |(host, _)| target.includes(**host)).map(|(_, machine)| machine)
    }

    /// Changes some machines, and returns the function that changes them back.
    fn on<'a>(
        &'a self,
        target: Target,
        begin: impl Fn(&Machine) -> anyhow::Result<()>,
        end: impl Fn(&Machine) -> anyhow::Result<()> + 'a,
    ) -> anyhow::Result<Box<dyn FnOnce() -> anyhow::Result<()> + 'a>> {
        self.each(target).try_for_each(begin)?;
        Ok(Box::new(move || self.each(target).try_for_each(end)))
    }
}

impl Fault<'_> {
    pub fn heal(self) -> anyhow::Result<()> {
        (self.heal)()
    }
}

fn stop(peer: &Peer) -> Box<dyn FnOnce() -> anyhow::Result<()> + '_> {
    peer.stop();
    Box::new(|| peer.restart())
}
