//! The endpoints of one Service port, and load balancing across them.

use crate::affinity::Affinity;
use crate::calls::Calls;
use crate::health::Health;
use dhow_net_types::{Cidr, ServiceId, TrafficPolicy};
use dhow_types::{Rng, Time};
use parking_lot::Mutex;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicI64, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

/// An endpoint that has refused a connection is left out for so long, if there are others: a pod that has just ended
/// stays in the tables until its slice is written anew.
const REFUSED_REST_MS: u64 = 1_000;
/// How many endpoints one connect tries when all have refused lately.
const REFUSING_TRIED_MAX: usize = 4;

/// What a node knows of an endpoint from its own connections: how many are open through one service port, and when it
/// last refused one. Shared by all tables' versions that know the endpoint. The counters are made when they are needed: a node
/// connects to few of a large cluster's endpoints.
#[derive(Debug, Default)]
pub struct Load(OnceLock<Arc<Counters>>);

#[derive(Debug)]
struct Counters {
    open: AtomicU32,
    refused_ms: AtomicI64,
    /// Of connections and of requests.
    health: Mutex<[Health; 2]>,
    /// Until when the endpoint is left out by these.
    out_until_ms: AtomicI64,
}

/// What an endpoint is judged by. A program may take connections and fail at every request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exchange {
    Connection,
    Request,
}

impl Default for Counters {
    fn default() -> Self {
        Self {
            open: AtomicU32::new(0),
            refused_ms: AtomicI64::new(i64::MIN),
            health: Mutex::default(),
            out_until_ms: AtomicI64::new(i64::MIN),
        }
    }
}

impl Clone for Load {
    /// Shares the counters.
    fn clone(&self) -> Self {
        Self(self.counters().clone().into())
    }
}

impl Load {
    /// Counts one more connection until the guard is dropped.
    pub fn begin(&self) -> LoadGuard {
        let counters = self.counters().clone();
        counters.open.fetch_add(1, Ordering::Relaxed);
        LoadGuard(counters)
    }

    /// How many connections are open.
    pub fn open(&self) -> u32 {
        self.0.get().map_or(0, |counters| counters.open.load(Ordering::Relaxed))
    }

    /// The same load, if anything is known of it.
    pub(crate) fn known(&self) -> Option<Load> {
        self.0.get().map(|counters| Self(counters.clone().into()))
    }

    fn counters(&self) -> &Arc<Counters> {
        self.0.get_or_init(Arc::default)
    }

    fn has_refused(&self, now: Time) -> bool {
        let refused_ms = self.0.get().map_or(i64::MIN, |counters| counters.refused_ms.load(Ordering::Relaxed));
        refused_ms != i64::MIN && now.ms_since(Time::from_ms(refused_ms)) < REFUSED_REST_MS
    }

    fn has_been_out(&self) -> bool {
        self.0.get().is_some_and(|counters| counters.out_until_ms.load(Ordering::Relaxed) != i64::MIN)
    }

    fn is_out(&self, now: Time) -> bool {
        self.0.get().is_some_and(|counters| now.as_ms() < counters.out_until_ms.load(Ordering::Relaxed))
    }

    /// Changes what is known of the endpoint's calls. Returns whether it is left out by that.
    fn judge(&self, now: Time, change: impl FnOnce(&mut [Health; 2])) -> bool {
        let counters = self.counters();
        let mut health = counters.health.lock();
        change(&mut health);
        let until = health.iter().filter_map(Health::out_until).max();
        let before = counters.out_until_ms.swap(until.map_or(i64::MIN, Time::as_ms), Ordering::Relaxed);
        before <= now.as_ms() && self.is_out(now)
    }
}

/// One open connection in its endpoint's [`Load`].
#[derive(Debug)]
pub struct LoadGuard(Arc<Counters>);

impl Drop for LoadGuard {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// One pod that answers for a service port.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// Its address and target port.
    pub addr: SocketAddr,
    /// Its open connections.
    pub load: Load,
    /// Whose connections it gets.
    pub reach: Reach,
}

/// Whose connections an endpoint gets, by the service's traffic policies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reach {
    /// Those that may go to any node: it is ready, and near if the service prefers that.
    pub cluster: bool,
    /// Those that stay on their node: it is on this one.
    pub local: bool,
}

/// The state of this node's link to the node of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reachability {
    /// The link works, or there is no reason to doubt that it will.
    Reachable,
    /// The link is untested or unsteady. Only sticky clients go there while there is a choice, and flows stay.
    Doubtful,
    /// The link has failed.
    Unreachable,
}

/// Where a connection to a service comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// From a pod or the node, to a cluster address.
    Inside,
    /// From outside the cluster, through a NodePort.
    Outside,
}

/// A connection that looks for an endpoint.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The client's address.
    pub client: IpAddr,
    /// Where it comes from.
    pub origin: Origin,
    /// When the connect began.
    pub now: Time,
    /// Endpoints that have failed for this call, and get it no more.
    pub tried: &'a [SocketAddr],
}

/// Everything that may answer for one port of a service. Immutable: a change of the world makes a new one.
#[derive(Debug)]
pub struct Backends {
    /// Whose endpoints these are.
    pub service: ServiceId,
    /// The port's place in the service.
    pub(crate) port: usize,
    /// Whether a connection that finds no endpoint may wait for one.
    pub wakes: bool,
    /// The usable endpoints in address order: see [`Reach`].
    pub endpoints: Box<[Endpoint]>,
    /// For `sessionAffinity: ClientIP`.
    pub(crate) affinity: Option<Affinity>,
    pub(crate) internal_local: bool,
    pub(crate) external_local: bool,
    /// The clients outside that may come; all if empty.
    pub(crate) sources: Vec<Cidr>,
    /// What the service asks of its callers.
    pub policy: Arc<TrafficPolicy>,
    /// This node's requests to the port.
    pub calls: Calls,
}

/// The endpoint that was chosen for a connection.
#[derive(Clone, Debug)]
pub struct Pick {
    /// Where to connect to.
    pub addr: SocketAddr,
    /// Where to count the connection.
    pub load: Load,
}

impl Backends {
    /// No endpoints, of no service.
    pub fn nobody() -> Self {
        Self {
            service: ServiceId::new("", ""),
            port: 0,
            wakes: false,
            endpoints: Box::default(),
            affinity: None,
            internal_local: false,
            external_local: false,
            sources: Vec::new(),
            policy: Arc::default(),
            calls: Calls::default(),
        }
    }

    /// Whether a client outside may come (`loadBalancerSourceRanges`).
    pub fn allows_client(&self, client: IpAddr) -> bool {
        let client = client.to_canonical();
        self.sources.is_empty() || self.sources.iter().any(|range| range.contains(client))
    }

    /// A single pod, which is no service's.
    pub fn of_pod(addr: SocketAddr) -> Self {
        let reach = Reach { cluster: true, local: true };
        Self { endpoints: Box::new([Endpoint { addr, load: Load::default(), reach }]), ..Self::nobody() }
    }

    /// Chooses an endpoint: the one that a client of a sticky service had before, else the less loaded of two random
    /// ones. Those that have refused lately or are left out are the last resort. `None`: there is nobody left to ask.
    pub fn pick(&self, call: &Call<'_>, rng: &mut Rng) -> Option<Pick> {
        self.pick_reachable(call, rng, &|_| Reachability::Reachable)
    }

    /// Like [`Backends::pick`], but prefers reachable endpoints, and then doubtful ones. A call gets at most two that are
    /// not reachable, because each may cost it seconds.
    pub fn pick_reachable(
        &self,
        call: &Call<'_>,
        rng: &mut Rng,
        reachability: &dyn Fn(SocketAddr) -> Reachability,
    ) -> Option<Pick> {
        let reachability = |addr| match reachability(addr) {
            Reachability::Doubtful if self.affinity.is_some() => Reachability::Reachable,
            state => state,
        };
        let good = |endpoint: &&Endpoint| {
            self.is_near_enough(endpoint, call)
                && !endpoint.load.has_refused(call.now)
                && !self.is_out(endpoint, call.now)
                && !call.tried.contains(&endpoint.addr)
                && reachability(endpoint.addr) == Reachability::Reachable
        };
        let endpoint = match &self.affinity {
            None => {
                // Mostly any two will do; a list is made only if they do not.
                let quick = least_loaded(self.endpoints.len(), |at| &self.endpoints[at], rng);
                let quick = quick.map(|at| &self.endpoints[at]).filter(good);
                quick.or_else(|| self.find(call, &reachability, |from| least_loaded(from.len(), |at| from[at], rng)))?
            }
            Some(affinity) => {
                let kept = affinity.endpoint_of(call.client, call.now).and_then(|addr| self.endpoint(addr));
                // The hash would return an expired client to the same endpoint every time.
                let choose = |from: &[&Endpoint]| match affinity.has_expired(call.client, call.now) {
                    true => least_loaded(from.len(), |at| from[at], rng),
                    false => highest_draw(from, call.client),
                };
                let chosen = kept.filter(good).or_else(|| self.find(call, &reachability, choose))?;
                affinity.remember(call.client, chosen.addr, call.now);
                chosen
            }
        };
        if self.policy.ejection.is_some() && endpoint.load.has_been_out() {
            endpoint.load.judge(call.now, |health| health.iter_mut().for_each(|health| health.call(call.now)));
        }
        Some(Pick { addr: endpoint.addr, load: endpoint.load.clone() })
    }

    /// Notes that an endpoint has refused a connection, or could not be reached.
    pub fn refused(&self, addr: SocketAddr, now: Time) {
        if let Some(endpoint) = self.endpoint(addr) {
            endpoint.load.counters().refused_ms.store(now.as_ms(), Ordering::Relaxed);
            self.failed(addr, Exchange::Connection, now);
        }
    }

    /// Notes that an endpoint has failed. After too many failures in a row it is left out, if the service asks for that and at
    /// least half of all endpoints stay.
    pub fn failed(&self, addr: SocketAddr, what: Exchange, now: Time) {
        let (Some(rule), Some(endpoint)) = (&self.policy.ejection, self.endpoint(addr)) else { return };
        let may_eject = || {
            let others = self.endpoints.iter().filter(|other| other.addr != addr && other.load.is_out(now));
            is_minority(others.count() + 1, self.endpoints.len())
        };
        if endpoint.load.judge(now, |health| health[what as usize].fail(rule, now, may_eject)) {
            self.calls.count_ejection();
        }
    }

    /// Notes that an endpoint has done what it was asked for.
    pub fn succeeded(&self, addr: SocketAddr, what: Exchange, now: Time) {
        if self.policy.ejection.is_some()
            && let Some(endpoint) = self.endpoint(addr)
        {
            endpoint.load.judge(now, |health| health[what as usize].succeed());
        }
    }

    /// Whether an endpoint is left out because it kept failing.
    pub fn is_out(&self, endpoint: &Endpoint, now: Time) -> bool {
        self.policy.ejection.is_some() && endpoint.load.is_out(now)
    }

    /// The usable endpoint with that address.
    pub fn endpoint(&self, addr: SocketAddr) -> Option<&Endpoint> {
        self.endpoints.binary_search_by_key(&addr, |endpoint| endpoint.addr).ok().map(|at| &self.endpoints[at])
    }

    /// Whether the service's traffic policy lets the connection go to that endpoint.
    fn is_near_enough(&self, endpoint: &Endpoint, call: &Call<'_>) -> bool {
        let only_local = match call.origin {
            Origin::Inside => self.internal_local,
            Origin::Outside => self.external_local,
        };
        if only_local { endpoint.reach.local } else { endpoint.reach.cluster }
    }

    /// Chooses among the endpoints that have not failed lately, or, on the first attempts, among the others.
    fn find<'a>(
        &'a self,
        call: &Call<'_>,
        reachability: &dyn Fn(SocketAddr) -> Reachability,
        mut choose: impl FnMut(&[&Endpoint]) -> Option<usize>,
    ) -> Option<&'a Endpoint> {
        let near: Vec<&Endpoint> =
            self.endpoints.iter().filter(|endpoint| self.is_near_enough(endpoint, call)).collect();
        // There may be fewer endpoints than when these were left out.
        let out = near.iter().filter(|endpoint| self.is_out(endpoint, call.now)).count();
        let counts = is_minority(out, near.len());
        let mut among = |endpoints: Vec<&'a Endpoint>| {
            let (resting, fresh): (Vec<_>, Vec<_>) = endpoints.into_iter().partition(|endpoint| {
                endpoint.load.has_refused(call.now) || (counts && self.is_out(endpoint, call.now))
            });
            if let Some(at) = choose(&fresh) {
                return Some(fresh[at]);
            }
            if call.tried.len() >= REFUSING_TRIED_MAX {
                return None;
            }
            choose(&resting).map(|at| resting[at])
        };
        let mut reachable = Vec::new();
        let mut doubtful = Vec::new();
        let mut unreachable = Vec::new();
        for endpoint in near.into_iter().filter(|endpoint| !call.tried.contains(&endpoint.addr)) {
            match reachability(endpoint.addr) {
                Reachability::Reachable => reachable.push(endpoint),
                Reachability::Doubtful => doubtful.push(endpoint),
                Reachability::Unreachable => unreachable.push(endpoint),
            }
        }
        among(reachable).or_else(|| {
            match call.tried.iter().filter(|addr| reachability(**addr) != Reachability::Reachable).count() {
                0 => among(doubtful).or_else(|| among(unreachable)),
                1 => among(doubtful),
                _ => None,
            }
        })
    }
}

/// Whether so many endpoints may be left out: half of all.
fn is_minority(out: usize, all: usize) -> bool {
    out * 2 <= all
}

/// The place of the less loaded of two random endpoints out of `count`.
fn least_loaded<'a>(count: usize, endpoint: impl Fn(usize) -> &'a Endpoint, rng: &mut Rng) -> Option<usize> {
    let count = count as u64;
    match count {
        0 => None,
        1 => Some(0),
        _ => {
            let first = rng.below(count);
            let other = (first + 1 + rng.below(count - 1)) % count;
            let open = |at: u64| endpoint(at as usize).load.open();
            Some(if open(other) < open(first) { other } else { first } as usize)
        }
    }
}

/// The place of the highest draw (rendezvous hashing): all nodes choose the same one for a client, and one endpoint's
/// coming or going moves only its own clients.
fn highest_draw(from: &[&Endpoint], client: IpAddr) -> Option<usize> {
    (0..from.len()).max_by_key(|at| draw(client, from[*at].addr))
}

/// A number that follows from the pair alone.
fn draw(client: IpAddr, endpoint: SocketAddr) -> u64 {
    let fold = |ip: IpAddr| match ip {
        IpAddr::V4(v4) => u64::from(v4.to_bits()),
        IpAddr::V6(v6) => (v6.to_bits() >> 64) as u64 ^ v6.to_bits() as u64,
    };
    let client = Rng::new(fold(client)).next_u64();
    let endpoint = Rng::new(fold(endpoint.ip()) ^ (u64::from(endpoint.port()) << 48)).next_u64();
    Rng::new(client ^ endpoint.rotate_left(17)).next_u64()
}
