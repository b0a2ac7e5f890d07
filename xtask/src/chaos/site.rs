//! Runs the agents as a Site behind NAT and a load balancer ([`network`]), and gives that [`shop`] bad days.

mod network;
mod shop;

use anyhow::Context as _;
use clap::ValueEnum;
use std::time::{Duration, Instant, SystemTime};

use super::checks::Cluster;
use super::fault::{AGENTS, SERVERS};
use super::journal::Journal;
use super::machine::Paths;
use super::schedule::Random;
use network::ROUTER;
use shop::{BROKER_PORT, Shop};

/// Shorter and longer than the times after which links end (30 s) and the control plane gives up on a node (50 s).
const HOLDS_S: [u64; 4] = [3, 10, 35, 55];
/// Longer than a device takes to save a change.
const SAVE: Duration = Duration::from_secs(6);
const FILES: [&str; 8] = [
    "identity/node.crt",
    "identity/node.key",
    "identity/ca.crt",
    "last-known",
    "images/names.json",
    "servers",
    "address",
    "quic-port",
];

/// A kind of bad day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SiteFault {
    Outage,
    Flapping,
    Loss,
    NoUdp,
    Portal,
    Modem,
    Night,
    Boot1970,
    Expired,
    EmptyFile,
    Broker,
    Server,
}

pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) length: Duration,
    /// The faults of a round; all of them if empty.
    pub(super) only: Vec<SiteFault>,
}

/// Plays rounds with each fault once, until the time is up or a check fails.
pub(super) fn play(plan: &Plan, cluster: &mut Cluster, paths: &Paths, journal: &Journal) -> anyhow::Result<()> {
    let mut shop = Shop::open(cluster, paths).context("opening the shop")?;
    shop.check_locally().context("before the first fault")?;
    let faults = if plan.only.is_empty() { SiteFault::value_variants() } else { &plan.only };
    let (mut random, mut round, end) = (Random(plan.seed), Vec::new(), Instant::now() + plan.length);
    while Instant::now() < end {
        if round.is_empty() {
            round = faults.to_vec();
        }
        let (fault, hold) = (round.swap_remove(random.below(round.len())), Duration::from_secs(random.pick(&HOLDS_S)));
        journal.note(&format!("{fault:?}, hold {hold:?}"));
        let mut own = Random(random.below(usize::MAX) as u64);
        inject(&mut shop, fault, hold, &mut own).with_context(|| format!("during {fault:?}"))?;
        recover(&mut shop).with_context(|| format!("after {fault:?}"))?;
    }
    journal.note(&format!(
        "all {} confirmed sales and {} acknowledged messages arrived",
        shop.rows.len(),
        shop.messages
    ));
    Ok(())
}

fn inject(shop: &mut Shop, fault: SiteFault, hold: Duration, random: &mut Random) -> anyhow::Result<()> {
    match fault {
        SiteFault::Outage => shop.network.impair("drop")?,
        SiteFault::Portal => shop.network.intercept(BROKER_PORT)?,
        SiteFault::Loss => shop.network.impair("numgen random mod 5 == 0 drop").and_then(|()| shop.roll_out())?,
        SiteFault::NoUdp => {
            shop.network.impair("ip protocol udp drop")?;
            shop.trade(hold)?;
            return shop.check_reported("UDPBlocked").and_then(|()| shop.check_online());
        }
        SiteFault::Flapping => return flap(shop, hold, random),
        SiteFault::Modem => {
            shop.network.cut_router()?;
            change_routes(shop, "delete")?;
            shop.trade(hold)?;
            return shop.check_online().and_then(|()| change_routes(shop, "add"));
        }
        SiteFault::Night | SiteFault::Boot1970 | SiteFault::Expired | SiteFault::EmptyFile => {
            boot_offline(shop, fault, random)?
        }
        SiteFault::Broker => return (0..3).try_for_each(|_| shop.trade(hold / 3).and_then(|()| shop.restart_broker())),
        SiteFault::Server => {
            let server = random.pick(&SERVERS);
            shop.machine(server).kill()?;
            return shop.trade(hold).and_then(|()| shop.machine(server).restart());
        }
    }
    shop.trade(hold).and_then(|()| shop.check_locally())
}

/// Rolls out a program on a slow link that comes and goes.
fn flap(shop: &mut Shop, hold: Duration, random: &mut Random) -> anyhow::Result<()> {
    let (slow, end) = ("limit rate over 250 kbytes/second drop", Instant::now() + hold);
    shop.network.impair(slow)?;
    shop.roll_out()?;
    for rule in [slow, "drop"].into_iter().cycle().take_while(|_| Instant::now() < end) {
        shop.network.heal().and_then(|()| shop.network.impair(rule))?;
        shop.trade(Duration::from_secs(random.pick(&[1, 3, 8])))?;
    }
    Ok(())
}

/// Changes the routes through the router, as a failover daemon does.
fn change_routes(shop: &mut Shop, verb: &str) -> anyhow::Result<()> {
    Ok(AGENTS
        .into_iter()
        .try_for_each(|agent| shop.machine(agent).namespace.run(&format!("ip route {verb} default via {ROUTER}")))?)
}

/// Switches the devices off, and starts them without an uplink.
fn boot_offline(shop: &mut Shop, fault: SiteFault, random: &mut Random) -> anyhow::Result<()> {
    shop.trade(SAVE)?;
    // The ledger's device is first, so that the others hear that its Pod is not ready.
    for agent in AGENTS {
        if fault == SiteFault::Night { shop.machine(agent).shut_down() } else { shop.machine(agent).kill() }?;
        shop.publish()?;
    }
    shop.network.impair("drop")?;
    // One device keeps its clock, or none.
    let spared = random.below(AGENTS.len() + 1);
    for (at, agent) in AGENTS.into_iter().enumerate() {
        let machine = shop.machine(agent);
        match fault {
            SiteFault::Boot1970 if at != spared => {
                machine.set_clock(-i32::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_secs() / 3600)?)?
            }
            SiteFault::Expired if at != spared => machine.set_clock(400 * 24)?,
            SiteFault::EmptyFile => machine.empty_file(random.pick(&FILES))?,
            _ => {}
        }
        machine.restart()?;
    }
    shop.check_locally()
}

fn recover(shop: &mut Shop) -> anyhow::Result<()> {
    // With the uplink comes the time.
    AGENTS.into_iter().try_for_each(|agent| shop.machine(agent).set_clock(0))?;
    shop.network.heal()?;
    shop.trade(SAVE)?;
    shop.check_online().and_then(|()| shop.check_locally())
}
