//! Keeps the link to one control node.
//!
//! A link that is silent, or that uses TCP, stays until a better one is up and its own streams have ended. So a short
//! outage ends no `exec` session, and neither does the return to UDP.
//!
//! Behind a load balancer, a link to a control node that is out of service gets a second one beside it.

use std::convert::Infallible;
use std::future::pending;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use dhow_api::site::Profile;
use dhow_client::{Client, jitter};
use dhow_quic::{Connection, Endpoint, Fabric, Heartbeat, StreamHeader, Timing};
use dhow_switch::Switch;
use dhow_tasks::{boxed, now};
use dhow_types::{Backoff, Chain};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::ControlNodes;
use super::dial::{Dialer, Link};
use crate::address::address_of_route;
use crate::cluster::disconnection::LastDisconnection;
use crate::cluster::site::{self, Site};
use crate::status::faults::{DUPLICATE_IDENTITY, Faults, LINK_DEGRADED};

const RETRY: Backoff = Backoff::new(Duration::from_millis(100), RETRY_MAX);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// Delays for a node of a Site that has a link to another control node. A failed attempt costs several kilobytes.
const SPARE_RETRY: Backoff = Backoff::from_ms(1_000, 3_600_000);
/// The time that a heartbeat waits for an API connection that is being opened.
const API_WAIT: Duration = Duration::from_secs(1);
/// The pause after a link has had the API connection checked, unless heartbeats are more frequent.
const CHECK_GAP_MAX: Duration = Duration::from_secs(25);
/// Delays between attempts to return to UDP, without and with a Site.
const UDP_RETRY: Backoff = Backoff::from_ms(2_000, 300_000);
const SITE_UDP_RETRY: Backoff = Backoff::from_ms(2_000, 3_600_000);
/// The length of such an attempt, which repeats a full packet until it is answered.
const UDP_ATTEMPT: Duration = Duration::from_secs(4);
/// A replaced link is closed when it has had no stream for this long.
const RETIRE_AFTER: Duration = Duration::from_secs(2);
/// Delays before the attempts to get a second link.
const SECOND_RETRY: Backoff = Backoff::from_ms(1_000, 30_000);
/// The time that a second link outlasts the outage, in which the control nodes find each other's links again.
const SECOND_LINGER: Duration = Duration::from_secs(30);
const ROUTE_CHECK: Duration = Duration::from_secs(1);
/// The time after the last report at which a duplicate agent counts as gone.
const DUPLICATE_EXPIRY: Duration = Duration::from_secs(60);

/// The parts of the node that a link uses.
#[derive(Clone)]
pub(crate) struct LinkParts {
    pub(crate) endpoint: Endpoint,
    pub(crate) fabric: Fabric,
    pub(crate) switch: Switch,
    pub(crate) client: Client,
    pub(crate) site: Site,
    pub(crate) disconnection: LastDisconnection,
    pub(crate) faults: Faults,
    /// A random number that tells this agent from another with the same key.
    pub(crate) agent_id: u64,
    /// The last change of a route's local address. Every link notices it, but one reconnection of the API is enough.
    pub(crate) route_change: Arc<Mutex<Option<(IpAddr, IpAddr)>>>,
}

/// True while the control node of a link is out of service.
type Outage = watch::Sender<bool>;

/// The timing of a link whose node is in a Site.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Quiet {
    heartbeat: Duration,
    idle: Duration,
}

impl Quiet {
    fn of(profile: Option<&Profile>) -> Option<Self> {
        profile.map(|profile| Self {
            heartbeat: site::heartbeat(profile),
            idle: Duration::from_millis(profile.grace_ms()),
        })
    }

    fn timing(quiet: Option<Self>) -> Timing {
        quiet.map_or(Timing::Usual, |quiet| Timing::Quiet(quiet.idle))
    }
}

impl LinkParts {
    /// Keeps a connection to one control node, for ever.
    pub(super) async fn stay_connected(self, control: String, nodes: ControlNodes) {
        let dialer = Dialer::new(control, self.endpoint.clone(), self.client.clone(), nodes.links());
        let outage = Outage::default();
        tokio::join!(self.keep_first(dialer.clone(), &outage, &nodes), self.keep_second(dialer, &outage, &nodes));
    }

    async fn keep_first(&self, mut dialer: Dialer, outage: &Outage, nodes: &ControlNodes) {
        let control = dialer.control.clone();
        let up = &nodes.links;
        let mut profile = self.site.profile();
        let mut links = up.subscribe();
        let mut members_changed = nodes.members_changed.subscribe();
        let mut backoff = RETRY;
        let mut spare_backoff = SPARE_RETRY;
        loop {
            let quiet = Quiet::of(profile.borrow().as_ref());
            dialer.timing = Quiet::timing(quiet);
            // The idle timeout is fixed by the handshake, so another timing needs another link.
            let outdated = async { profile.wait_for(|now| Quiet::of(now.as_ref()) != quiet).await.is_ok() };
            let attempt = async {
                match dialer.dial().await {
                    Ok(link) => {
                        let began = tokio::time::Instant::now();
                        self.hold(&mut dialer, link, quiet, outage, nodes).await;
                        if began.elapsed() > RETRY_MAX {
                            (backoff, spare_backoff) = (RETRY, SPARE_RETRY);
                        } else {
                            // A control node with a wrong clock or old keys refuses a link just after its handshake.
                            outage.send_replace(true);
                        }
                    }
                    Err(why) => {
                        tracing::debug!(control, why, "connecting to the control node failed");
                        if *up.borrow() == 0 {
                            self.disconnection.dial_failed(now(), why);
                        }
                    }
                }
                if quiet.is_some() && *up.borrow() > 0 {
                    let alone = async { links.wait_for(|up| *up == 0).await.is_ok() };
                    tokio::select! {
                        () = sleep(jitter(spare_backoff.next_delay())) => {}
                        true = alone => {}
                        Ok(()) = members_changed.changed() => spare_backoff.reset(),
                    }
                } else {
                    spare_backoff.reset();
                }
                sleep(jitter(backoff.next_delay())).await;
            };
            tokio::select! {
                () = attempt => {}
                true = outdated => {}
            }
        }
    }

    /// Keeps a second link through a load balancer during an outage of the first link's control node. It uses TCP,
    /// because a balancer sends this node's one UDP port to the same control node again.
    async fn keep_second(&self, mut dialer: Dialer, first: &Outage, nodes: &ControlNodes) {
        let mut backoff = SECOND_RETRY;
        let mut served = JoinSet::new();
        loop {
            if !*first.borrow() {
                backoff.reset();
                until(first, true).await;
            }
            sleep(jitter(backoff.next_delay())).await;
            if !*first.borrow() || !nodes.known.borrow().is_shared(&dialer.control) {
                continue;
            }
            let quiet = Quiet::of(self.site.profile().borrow().as_ref());
            dialer.timing = Quiet::timing(quiet);
            let Ok(link) = dialer.over_tcp().await else { continue };
            tracing::info!(control = dialer.control, "opened a second link, because a control node is out of service");
            let connection = link.connection.clone();
            let second = Outage::default();
            let (_current, replaced) = oneshot::channel();
            let up = Up::new(link, nodes.links.clone(), self.switch.clone());
            served.spawn(boxed(self.clone().serve(up, quiet, second.clone(), nodes.clone(), replaced)));
            while served.try_join_next().is_some() {}
            let recovered = async {
                until(first, false).await;
                while timeout(SECOND_LINGER, until(first, true)).await.is_ok() {
                    until(first, false).await;
                }
            };
            tokio::select! {
                () = recovered => {}
                () = until(&second, true) => {}
                () = connection.until_silent() => {}
                _why = connection.closed() => {}
            }
        }
    }

    /// Serves a link and those that replace it, until the latest ends. Dropping the future closes them.
    async fn hold(
        &self,
        dialer: &mut Dialer,
        mut link: Link,
        quiet: Option<Quiet>,
        outage: &Outage,
        nodes: &ControlNodes,
    ) {
        let control = dialer.control.clone();
        let mut served = JoinSet::new();
        let mut _current = None;
        let why = loop {
            let connection = link.connection.clone();
            tracing::info!(control, over_tcp = connection.is_tunneled(), "connected to the control node");
            let (current, replaced) = oneshot::channel();
            let up = Up::new(link, nodes.links.clone(), self.switch.clone());
            served.spawn(boxed(self.clone().serve(up, quiet, outage.clone(), nodes.clone(), replaced)));
            _current = Some(current);
            while served.try_join_next().is_some() {}
            let udp = dialer.clone();
            link = tokio::select! {
                why = connection.closed() => break why,
                link = replace_when_silent(dialer, &connection) => link,
                link = self.return_to_udp(&udp), if connection.is_tunneled() => link,
                never = self.follow_route(&connection) => match never {},
                // A tunnel drops packets to signal congestion, and TCP hides the network's losses.
                never = self.report_loss(&control, &connection), if !connection.is_tunneled() => match never {},
            };
        };
        tracing::info!(control, why = %Chain(&why), "the connection to the control node ended");
        served.shutdown().await;
        if *nodes.links.borrow() == 0 {
            self.disconnection.link_ended(now(), &Chain(&why).to_string());
        }
    }

    /// Serves a link until it ends, or until it is unused after the sender of `replaced` was dropped.
    async fn serve(
        self,
        up: Up,
        quiet: Option<Quiet>,
        outage: Outage,
        nodes: ControlNodes,
        replaced: oneshot::Receiver<()>,
    ) {
        let connection = up.link.connection.clone();
        let retired = async {
            tokio::select! {
                biased;
                _dropped = replaced => {}
                never = self.greet(&connection, &outage) => match never {},
            }
            connection.until_unused(RETIRE_AFTER).await;
        };
        let heartbeats = async {
            let Some(quiet) = quiet else { return pending().await };
            loop {
                // A node that hears nothing of its Pods must not look alive.
                let is_healthy = timeout(API_WAIT, self.client.is_connected()).await == Ok(true);
                Heartbeat { interval: quiet.heartbeat, is_healthy }.send(&connection).await;
            }
        };
        // A dead API connection is silent like an idle one, while heartbeats keep the node Ready.
        let checks = async {
            let Some(quiet) = quiet else { return pending().await };
            loop {
                let interruption = connection.interruption();
                nodes.suspicion.notify_one();
                tokio::join!(interruption, sleep(quiet.heartbeat.min(CHECK_GAP_MAX)));
            }
        };
        tokio::select! {
            _why = self.fabric.serve(connection.clone()) => {}
            () = retired => {}
            () = heartbeats => {}
            () = checks => {}
        }
    }

    /// Sends this agent's ID, and follows the control node's reports of its outages.
    async fn greet(&self, connection: &Connection, outage: &Outage) -> Infallible {
        if let Ok(mut hello) = connection.open(&StreamHeader::Hello { agent: self.agent_id }).await
            && hello.shutdown().await.is_ok()
        {
            while let Ok(report) = hello.read_u8().await {
                outage.send_replace(report == 1);
            }
        }
        pending().await
    }

    async fn return_to_udp(&self, dialer: &Dialer) -> Link {
        let mut backoff = if dialer.timing == Timing::Usual { UDP_RETRY } else { SITE_UDP_RETRY };
        let mut fault = None;
        loop {
            sleep(jitter(backoff.next_delay())).await;
            if let Ok(Ok(link)) = timeout(UDP_ATTEMPT, dialer.over_udp()).await {
                return link;
            }
            // TCP can also win by chance when an outage ends, so only this second failure is reported.
            fault.get_or_insert_with(|| {
                let message = format!(
                    "UDP does not reach the control node at {}, so the link uses TCP, which is slower: allow UDP to \
                     that port in firewalls and load balancers",
                    dialer.control
                );
                self.faults.raise(LINK_DEGRADED, "UDPBlocked", message)
            });
        }
    }

    /// Reacts when the route to the control node gets another local address, as after a failover to a modem.
    async fn follow_route(&self, connection: &Connection) -> Infallible {
        let mut last = None;
        loop {
            if let Ok(ip) = address_of_route(connection.remote_addr())
                && let Some(before) = last.replace(ip).filter(|before| *before != ip)
            {
                // The link migrates with this packet, or is found silent.
                connection.ping();
                let is_news = self.route_change.lock().replace((before, ip)) != Some((before, ip));
                if is_news {
                    tracing::info!(%before, %ip, "the route to the control node changed");
                    self.client.disconnect().await;
                }
            }
            sleep(ROUTE_CHECK).await;
        }
    }

    async fn report_loss(&self, control: &str, connection: &Connection) -> Infallible {
        loop {
            let percent = connection.until_lossy(true).await;
            let message =
                format!("the link to the control node at {control} loses {percent}% of its packets: check the uplink");
            let _fault = self.faults.raise(LINK_DEGRADED, "PacketLoss", message);
            connection.until_lossy(false).await;
        }
    }

    /// Raises a fault while control nodes report another agent with this node's key.
    pub(super) async fn report_duplicates(self) {
        let mut reports = self.fabric.duplicates();
        while reports.changed().await.is_ok() {
            let Some(from) = *reports.borrow_and_update() else { continue };
            let message = format!(
                "two machines run as this node with one key; one has the address {}, and the other connects from {}: \
                 stop the copy, and join it with an empty data directory and a name of its own",
                self.endpoint.local_addr().ip(),
                from.ip()
            );
            let _fault = self.faults.raise(DUPLICATE_IDENTITY, "KeyInUseTwice", message);
            while matches!(timeout(DUPLICATE_EXPIRY, reports.changed()).await, Ok(Ok(()))) {}
        }
    }
}

async fn until(outage: &Outage, is_out: bool) {
    outage.subscribe().wait_for(|now| *now == is_out).await.expect("the sender is borrowed");
}

/// Dials while a link is silent, and returns the new link unless the old one recovers first.
async fn replace_when_silent(dialer: &mut Dialer, connection: &Connection) -> Link {
    loop {
        connection.until_silent().await;
        let dials = async {
            loop {
                match dialer.dial().await {
                    Ok(link) => return link,
                    Err(why) => tracing::debug!(control = dialer.control, why, "replacing a silent link failed"),
                }
                sleep(jitter(RETRY_MAX)).await;
            }
        };
        tokio::select! {
            link = dials => return link,
            () = connection.until_answered() => {}
        }
    }
}

/// Counts a link and lets Pods reach the API at its other end. Dropping it closes the link.
struct Up {
    link: Link,
    count: watch::Sender<usize>,
    switch: Switch,
}

impl Up {
    fn new(link: Link, count: watch::Sender<usize>, switch: Switch) -> Self {
        link.api.into_iter().for_each(|api| switch.allow_egress(api));
        count.send_modify(|up| *up += 1);
        Self { link, count, switch }
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        self.link.connection.close();
        self.count.send_modify(|up| *up -= 1);
        self.link.api.into_iter().for_each(|api| self.switch.forbid_egress(api));
    }
}
