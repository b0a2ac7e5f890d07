//! The permitted downtime of each client during and after an event.
//!
//! A client needs some parts of the deployment, and an event breaks some. Nothing here depends on what Dhow reports.

use std::fmt;
use std::time::Duration;

use super::event::{Action, App, Change, Release, UplinkFault};
use super::host::{Host, SERVERS, Shop, WORKERS};

/// The time in which the others take over from a lost control node, worker or uplink.
const SERVER_FAILOVER: Duration = Duration::from_secs(45);
const WORKER_FAILOVER: Duration = Duration::from_secs(90);
const UPLINK_FAILOVER: Duration = Duration::from_secs(60);

/// The time in which service returns after an event: within a shop, and where the cloud takes part.
const LOCAL_RECOVERY: Duration = Duration::from_secs(60);
pub(super) const RECOVERY: Duration = Duration::from_secs(120);
/// As in Kubernetes, a worker refuses Pods for five minutes after its disk was full.
const PRESSURE_RECOVERY: Duration = Duration::from_secs(390);

/// A user of the deployment, who tries one thing again and again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Client {
    /// Records a sale with a device's checkout.
    Sales(Host),
    /// Records a ticket in a device's ledger, through its kiosk.
    Tickets(Host),
    /// Records a sale on the shop's replicated claim.
    ReplicatedSales(Shop),
    /// Waits for the shop's gateway to store a message, which needs no uplink.
    Gateway(Shop),
    /// Waits for a message of the shop's broker to arrive in PostgreSQL.
    Readings(Shop),
    /// Waits for the next run of a shop's offline CronJob, or of the cloud's.
    CronJob(Option<Shop>),
    /// Calls a device's agent through the API.
    Management(Host),
    /// Records an order through HAProxy and the Ingress.
    Orders,
    /// Records a row on the workers' replicated claim, through one worker.
    Ledger(Host),
    /// Creates a ConfigMap through HAProxy.
    Api,
    /// Creates a Pod on a worker, and waits for its answer.
    NewPods(Host),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Machine(Host),
    Uplink(Host),
    /// An uplink that answers within a few seconds.
    QuickUplink(Host),
    Clock(Host),
    Broker(Shop),
    Claim(Shop),
    Database,
    Program(App),
    Hardware(Host),
    Gateway,
    Web,
    /// These two survive the loss of one machine.
    ControlPlane,
    Workers,
}

/// Whether a failure is expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Excuse {
    None,
    /// Something else is taking over.
    Failover,
    Broken,
}

/// The times of an event, from the start of the trial.
#[derive(Clone, Debug)]
pub(super) struct Span {
    pub(super) action: Action,
    pub(super) begin: Duration,
    pub(super) end: Option<Duration>,
    /// The time of the check that has found service restored, after which it excuses nothing.
    pub(super) cleared: Option<Duration>,
}

/// The times of an attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct Period {
    pub(super) begin: Duration,
    pub(super) end: Duration,
}

impl Client {
    pub(super) fn all(shops: &[Shop]) -> Vec<Client> {
        let mut all = vec![Client::Orders, Client::Api, Client::CronJob(None)];
        all.extend(WORKERS.into_iter().flat_map(|worker| [Client::Ledger(worker), Client::NewPods(worker)]));
        for &shop in shops {
            all.extend([Client::ReplicatedSales(shop), Client::Gateway(shop), Client::Readings(shop)]);
            all.push(Client::CronJob(Some(shop)));
            all.extend(
                shop.devices()
                    .into_iter()
                    .flat_map(|device| [Client::Sales(device), Client::Tickets(device), Client::Management(device)]),
            );
        }
        all
    }

    pub(super) fn shop(self) -> Option<Shop> {
        match self {
            Client::Sales(device) | Client::Tickets(device) | Client::Management(device) => device.shop(),
            Client::ReplicatedSales(shop) | Client::Gateway(shop) | Client::Readings(shop) => Some(shop),
            Client::CronJob(shop) => shop,
            _ => None,
        }
    }

    /// Returns the device at whose port its requests wait during a planned restart, if they need no other machine.
    pub(super) fn waits_at(self) -> Option<Host> {
        if let Client::Sales(device) | Client::Tickets(device) = self { Some(device) } else { None }
    }

    /// Returns how many attempts in half a minute may fail without an excuse. The other clients are patient already.
    pub(super) fn failures_tolerated(self) -> usize {
        if matches!(self, Client::Orders | Client::Ledger(_) | Client::Api | Client::Management(_)) { 2 } else { 0 }
    }

    /// Returns the names of which an honest error has one: its workloads, its own machine, and the others that it needs
    /// and that an event has hit.
    pub(super) fn names(self, is_hit: impl Fn(Host) -> bool) -> Vec<String> {
        let workloads = match self {
            Client::Sales(_) => "checkout".to_owned(),
            Client::Tickets(device) => format!("kiosk ledger {}", device.to_string().replace("till", "ledger")),
            Client::ReplicatedSales(Shop(letter)) => format!("kiosk book book-{letter}"),
            Client::Gateway(_) => "gateway".to_owned(),
            Client::Readings(_) => "web gateway".to_owned(),
            Client::CronJob(Some(Shop(letter))) => format!("tick-{letter} ledger-{letter}2"),
            Client::CronJob(None) | Client::Ledger(_) => "tick ledger default-ledger-0".to_owned(),
            Client::Management(_) => "AgentUpdate".to_owned(),
            Client::Orders => "web".to_owned(),
            Client::Api | Client::NewPods(_) => String::new(),
        };
        let machines = self.needs().into_iter().flat_map(|part| match part {
            Part::Machine(host) => vec![host],
            Part::ControlPlane => SERVERS.into_iter().filter(|host| is_hit(*host)).collect(),
            Part::Workers => WORKERS.into_iter().filter(|host| is_hit(*host)).collect(),
            _ => Vec::new(),
        });
        workloads.split_whitespace().map(str::to_owned).chain(machines.map(|host| host.to_string())).collect()
    }

    /// Returns the best excuse that these events give for a failure.
    pub(super) fn excuse<'a>(self, spans: impl Iterator<Item = &'a Span> + Clone, period: Period) -> Excuse {
        let is_local = self.shop().is_some() && !self.needs().contains(&Part::ControlPlane);
        let recent = spans.filter(move |span| {
            let recovery = match span.action {
                _ if span.is_pressure() => PRESSURE_RECOVERY,
                Action::FullDisk { .. } | Action::LowDisk { .. } => RECOVERY,
                _ if is_local => LOCAL_RECOVERY,
                _ => RECOVERY,
            };
            let over = span.end.map(|end| (end + recovery).min(span.cleared.unwrap_or(Duration::MAX)));
            let is_held = self.waits_at().is_some() && span.action.keeps_sockets();
            !is_held && span.begin <= period.end && over.is_none_or(|over| period.begin <= over)
        });
        let excuse = self.needs().into_iter().map(|part| part.excuse(recent.clone(), period)).max();
        match excuse.expect("every client needs something") {
            // Its attempt lasts as long as a failover may.
            Excuse::Failover if matches!(self, Client::NewPods(_)) => Excuse::None,
            excuse => excuse,
        }
    }

    /// Returns true if the cluster cannot see a device of this client, or must take it for switched off.
    pub(super) fn is_out_of_sight(self, span: &Span) -> bool {
        self.needs().into_iter().any(|part| match part {
            Part::Machine(device @ Host::Device(..)) => {
                span.action.switches_off(device)
                    || [Part::Uplink, Part::QuickUplink].iter().any(|it| span.action.breaks(it(device)))
            }
            _ => false,
        })
    }

    fn needs(self) -> Vec<Part> {
        use Part::*;
        match self {
            Client::Sales(device) => vec![Machine(device), Program(App::Checkout), Hardware(device)],
            Client::Tickets(device) => vec![Machine(device), Program(App::Kiosk)],
            Client::ReplicatedSales(shop) => [shop.devices().map(Machine), [Program(App::Kiosk), Claim(shop)]].concat(),
            Client::Gateway(shop) => vec![Machine(shop.devices()[0]), Broker(shop), Gateway],
            Client::Readings(shop) => {
                let gateway = shop.devices()[0];
                vec![Machine(gateway), Uplink(gateway), Broker(shop), Gateway, ControlPlane, Workers, Web, Database]
            }
            Client::CronJob(Some(shop)) => vec![Machine(shop.devices()[1]), Clock(shop.devices()[1])],
            Client::CronJob(None) => vec![ControlPlane, Workers],
            Client::Management(device) => vec![Machine(device), Uplink(device), QuickUplink(device), ControlPlane],
            Client::Orders => vec![Workers, Web, Database],
            Client::Ledger(worker) => vec![Machine(worker), Workers],
            Client::Api => vec![ControlPlane],
            Client::NewPods(worker) => vec![Machine(worker), ControlPlane],
        }
    }
}

impl Span {
    /// Returns true if it is a reason for this machine to misbehave now.
    pub(super) fn disturbs(&self, host: Host, now: Duration) -> bool {
        self.cleared.is_none()
            && self.end.is_none_or(|end| now <= end + RECOVERY)
            && self.action.breaks(Part::Machine(host))
    }

    /// Returns true if a worker's disk was full, which has effects long after service has returned.
    pub(super) fn is_pressure(&self) -> bool {
        matches!(self.action, Action::FullDisk { target } | Action::LowDisk { target } if WORKERS.into_iter().any(|worker| target.includes(worker)))
    }

    /// Returns true just after the event has begun, and after its end.
    fn is_changing(&self, period: Period, failover: Duration) -> bool {
        period.begin <= self.begin + failover || self.end.is_some_and(|end| end <= period.end)
    }
}

impl Part {
    fn excuse<'a>(self, recent: impl Iterator<Item = &'a Span> + Clone, period: Period) -> Excuse {
        let hits = |host: Host| recent.clone().filter(move |span| span.action.breaks(Part::Machine(host)));
        let lost = |hosts: [Host; 3]| hosts.into_iter().filter(|host| hits(*host).next().is_some()).count();
        let of_three = |hosts: [Host; 3], failover| match lost(hosts) {
            2.. => Excuse::Broken,
            _ if hosts.into_iter().flat_map(hits).any(|span| span.is_changing(period, failover)) => Excuse::Failover,
            _ => Excuse::None,
        };
        let is_rerouted = |device: Host, span: &Span| match span.action {
            Action::Uplink { shop, .. } => device.shop() == Some(shop) && span.is_changing(period, UPLINK_FAILOVER),
            _ => false,
        };
        match self {
            _ if recent.clone().any(|span| span.action.breaks(self)) => Excuse::Broken,
            Part::ControlPlane => of_three(SERVERS, SERVER_FAILOVER),
            // A worker's Pods fail over only with a control plane.
            Part::Workers if lost(WORKERS) > 0 => of_three(WORKERS, WORKER_FAILOVER).max(of_three(SERVERS, RECOVERY)),
            Part::Uplink(device) if recent.clone().any(|span| is_rerouted(device, span)) => Excuse::Failover,
            _ => Excuse::None,
        }
    }
}

impl Action {
    fn switches_off(&self, host: Host) -> bool {
        use Action::*;
        match self {
            PowerCut { target } | Night { target } | Kill { target } | Stop { target } => target.includes(host),
            Flip { target, .. } | Empty { target, .. } => target.includes(host),
            Replace { host: replaced } => *replaced == host,
            _ => false,
        }
    }

    fn breaks(&self, part: Part) -> bool {
        match (self, part) {
            (_, Part::Machine(host)) if self.switches_off(host) => true,
            (Action::FullDisk { target } | Action::LowDisk { target }, Part::Machine(host)) => target.includes(host),
            (Action::Partition { host, .. } | Action::Block { host, .. } | Action::Disk { host, .. }, _) => {
                part == Part::Machine(*host)
            }
            // With a wrong clock, certificates are not valid. The devices of a shop still know each other.
            (Action::Clock { target, .. }, Part::Machine(host)) => target.includes(host) && host.shop().is_none(),
            (Action::Clock { target, .. }, Part::Uplink(host) | Part::Clock(host)) => target.includes(host),
            (Action::Uplink { fault: UplinkFault::NoUdp | UplinkFault::Modem, .. }, _) => false,
            (Action::Uplink { shop, fault: UplinkFault::Slow | UplinkFault::Lossy }, _) => {
                matches!(part, Part::QuickUplink(device) if device.shop() == Some(*shop))
            }
            (Action::Uplink { shop, .. }, Part::Uplink(device)) => device.shop() == Some(*shop),
            (Action::Broker { shop } | Action::Lull { shop }, _) => part == Part::Broker(*shop),
            (Action::FullClaim { shop }, _) => part == Part::Claim(*shop),
            (Action::Jam { host, .. } | Action::Hang { host, .. } | Action::Cut { host }, _) => {
                part == Part::Hardware(*host)
            }
            (Action::Restart { host }, _) => part == Part::Machine(*host),
            (Action::Damage { target, .. }, Part::Machine(host)) => target.includes(host),
            (Action::Database, _) => part == Part::Database,
            (Action::Release { release: Release::Gateway | Release::GatewayNewTrigger }, _) => part == Part::Gateway,
            (Action::Configure { change: Change::Web }, _) => false,
            (Action::Configure { change: Change::WebPassword }, _) => part == Part::Web,
            (Action::Release { .. } | Action::Configure { .. }, _) => self.app().map(Part::Program) == Some(part),
            (Action::UpdateAgents { .. }, Part::Machine(host)) => host.shop().is_some(),
            (Action::Restore, Part::Machine(host)) => host.is_server(),
            // A restored volume waits until its nodes have reported their copies.
            (Action::Restore, _) => matches!(part, Part::Workers | Part::Claim(_)),
            (Action::Scenario { .. }, Part::Machine(host)) => host.shop().is_none(),
            _ => false,
        }
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Client::Sales(device) => write!(f, "sales {device}"),
            Client::Tickets(device) => write!(f, "tickets {device}"),
            Client::ReplicatedSales(shop) => write!(f, "replicated-sales {shop}"),
            Client::Gateway(shop) => write!(f, "gateway {shop}"),
            Client::Readings(shop) => write!(f, "readings {shop}"),
            Client::CronJob(Some(shop)) => write!(f, "cronjob {shop}"),
            Client::CronJob(None) => f.write_str("cronjob cloud"),
            Client::Management(device) => write!(f, "management {device}"),
            Client::Orders => f.write_str("orders"),
            Client::Ledger(worker) => write!(f, "ledger {worker}"),
            Client::Api => f.write_str("api"),
            Client::NewPods(worker) => write!(f, "new-pods {worker}"),
        }
    }
}
