//! Limits on the request rate and on the concurrent requests of each client of an Ingress.

use crate::ObjectName;
use crate::annotations::{number, ranges};
use dhow_net_types::Cidr;
use dhow_types::Time;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

/// Clients whose rates a node remembers, about 100 bytes each. The namespaces that have any share them equally. Beyond
/// its share, a namespace forgets the clients that it has not seen for the longest time.
const CLIENTS_MAX: usize = 262_144;
/// The smallest share of a namespace.
const SHARE_MIN: usize = 512;
/// The default of ingress-nginx.
const BURST_MULTIPLIER: u32 = 5;
const SECOND_NS: u64 = 1_000_000_000;

/// The `limit-*` annotations. Zero means no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    per_second: u32,
    per_minute: u32,
    concurrent: u32,
    burst_multiplier: u32,
    exempt: Vec<Cidr>,
}

impl Limits {
    /// Reads an annotation. Returns whether its value is valid, or `None` for other annotations.
    pub(crate) fn take(&mut self, name: &str, value: &str) -> Option<bool> {
        match name {
            "limit-rps" => number(value, &mut self.per_second),
            "limit-rpm" => number(value, &mut self.per_minute),
            "limit-connections" => number(value, &mut self.concurrent),
            "limit-burst-multiplier" => number(value, &mut self.burst_multiplier),
            "limit-allowlist" | "limit-whitelist" => ranges(value, &mut self.exempt),
            _ => None,
        }
    }

    /// Whether the limits apply to a client.
    pub fn apply_to(&self, client: IpAddr) -> bool {
        !self.exempt.iter().any(|range| range.contains(client.to_canonical()))
    }

    /// Returns the limits, if any is set.
    pub(crate) fn finish(mut self) -> Option<Arc<Self>> {
        if self.burst_multiplier == 0 {
            self.burst_multiplier = BURST_MULTIPLIER;
        }
        (self.per_second > 0 || self.per_minute > 0 || self.concurrent > 0).then(|| Arc::new(self))
    }
}

/// A client of one Ingress.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LimitedClient(IpAddr, ObjectName);

/// The decision about one request.
#[derive(Debug, PartialEq, Eq)]
pub enum Admission {
    /// It is within the limits.
    Admitted,
    /// It is within the limits, and counts until [`Limiter::release`] is called.
    Counted(LimitedClient),
    /// It exceeds a limit.
    Refused,
}

/// The state of all limits on one node.
#[derive(Debug, Default)]
pub struct Limiter {
    rates: BTreeMap<Arc<str>, Rates>,
    /// Has an entry only while a request is in progress.
    open: BTreeMap<LimitedClient, u32>,
}

/// The clients of one namespace, in two generations. A full generation replaces the older one.
#[derive(Debug, Default)]
struct Rates {
    recent: BTreeMap<LimitedClient, Drained>,
    older: BTreeMap<LimitedClient, Drained>,
    /// The time at which all its buckets are empty.
    drained_ns: u64,
}

/// The times at which the leaky buckets for seconds and for minutes are empty, in nanoseconds.
type Drained = [u64; 2];

impl Limiter {
    /// Decides about a request, and counts it unless it is refused. `now` is monotonic.
    pub fn admit(&mut self, now: Time, (ingress, limits): (&ObjectName, &Limits), client: IpAddr) -> Admission {
        let client = client.to_canonical();
        let client = LimitedClient(network(client), ingress.clone());
        let is_busy = limits.concurrent > 0 && self.open.get(&client).is_some_and(|open| *open >= limits.concurrent);
        let has_rate = limits.per_second > 0 || limits.per_minute > 0;
        if is_busy || (has_rate && !self.pour(nanoseconds(now), limits, &client)) {
            return Admission::Refused;
        }
        if limits.concurrent == 0 {
            return Admission::Admitted;
        }
        *self.open.entry(client.clone()).or_default() += 1;
        Admission::Counted(client)
    }

    /// Adds a request to the client's buckets, unless one of them is full.
    fn pour(&mut self, now_ns: u64, limits: &Limits, client: &LimitedClient) -> bool {
        let share = self.share();
        let rates = self.rates.entry(client.1.namespace.clone()).or_default();
        let known = rates.recent.remove(client).or_else(|| rates.older.remove(client)).unwrap_or_default();
        let mut next = known;
        let mut fits = true;
        for (drained, (rate, seconds)) in next.iter_mut().zip([(limits.per_second, 1), (limits.per_minute, 60)]) {
            let Some(interval_ns) = (seconds * SECOND_NS).checked_div(rate.into()) else { continue };
            let burst = u64::from(rate) * u64::from(limits.burst_multiplier);
            fits &= drained.saturating_sub(now_ns) <= burst.saturating_mul(interval_ns);
            *drained = now_ns.max(*drained).saturating_add(interval_ns);
        }
        if rates.recent.len() >= share / 2 {
            rates.older = std::mem::take(&mut rates.recent);
        }
        rates.recent.insert(client.clone(), if fits { next } else { known });
        rates.drained_ns = next.into_iter().fold(rates.drained_ns, u64::max);
        fits
    }

    /// Ends a counted request.
    pub fn release(&mut self, client: &LimitedClient) {
        if let Entry::Occupied(mut open) = self.open.entry(client.clone()) {
            *open.get_mut() -= 1;
            if *open.get() == 0 {
                open.remove();
            }
        }
    }

    /// Frees the namespaces whose buckets are all empty, and shrinks those whose share has become smaller.
    pub fn sweep(&mut self, now: Time) {
        self.rates.retain(|_, rates| rates.drained_ns > nanoseconds(now));
        let share = self.share();
        for rates in self.rates.values_mut().filter(|rates| rates.recent.len() + rates.older.len() > share) {
            rates.older = std::mem::take(&mut rates.recent);
        }
    }

    fn share(&self) -> usize {
        (CLIENTS_MAX / self.rates.len().max(1)).max(SHARE_MIN)
    }
}

/// An IPv6 client can choose any address of its /64.
fn network(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V4(_) => client,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
    }
}

fn nanoseconds(now: Time) -> u64 {
    now.ms_since(Time::default()).saturating_mul(1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(annotations: &[(&str, &str)]) -> Arc<Limits> {
        let mut limits = Limits::default();
        annotations.iter().for_each(|(name, value)| assert_eq!(limits.take(name, value), Some(true)));
        limits.finish().unwrap()
    }

    #[test]
    fn a_client_gets_its_burst_and_then_its_rate() {
        let ingress = ObjectName::new("a", "web");
        // The admitted requests of 100 at the start, after one second and after one minute.
        for (annotations, expected) in [
            (&[("limit-rps", "2")][..], [11, 2, 11]),
            (&[("limit-rps", "3"), ("limit-burst-multiplier", "1")], [4, 3, 4]),
            (&[("limit-rpm", "6")], [31, 0, 6]),
            (&[("limit-rps", "1"), ("limit-rpm", "1")], [6, 0, 1]),
            (&[("limit-rps", "1"), ("limit-allowlist", "192.0.2.0/24")], [100; 3]),
            (&[("limit-rpm", "4294967295"), ("limit-burst-multiplier", "4294967295")], [100; 3]),
        ] {
            let limits = limits(annotations);
            let mut limiter = Limiter::default();
            let admitted = [0, 1, 60].map(Time::from_secs).map(|now| {
                limiter.sweep(now);
                let decisions = (0..100).map(|_| limiter.admit(now, (&ingress, &limits), [192, 0, 2, 1].into()));
                decisions
                    .filter(|decision| *decision == Admission::Admitted || !limits.apply_to([192, 0, 2, 1].into()))
                    .count()
            });
            assert_eq!(admitted, expected, "{annotations:?}");
        }
    }

    #[test]
    fn concurrent_requests_count_by_ingress_and_network() {
        let limits = limits(&[("limit-connections", "1")]);
        let mut limiter = Limiter::default();
        let admit = |limiter: &mut Limiter, name, client: &str| {
            limiter.admit(Time::default(), (&ObjectName::new("a", name), &limits), client.parse().unwrap())
        };
        let Admission::Counted(first) = admit(&mut limiter, "web", "2001:db8::1") else { panic!("not counted") };
        assert_eq!(admit(&mut limiter, "web", "2001:db8::2"), Admission::Refused);
        assert_ne!(admit(&mut limiter, "web", "2001:db8:0:1::1"), Admission::Refused);
        assert_ne!(admit(&mut limiter, "api", "2001:db8::1"), Admission::Refused);
        limiter.release(&first);
        assert_eq!(limiter.open.len(), 2);
        assert_ne!(admit(&mut limiter, "web", "2001:db8::2"), Admission::Refused);
    }

    #[test]
    fn many_clients_take_bounded_memory_and_displace_only_idle_ones_of_their_namespace() {
        let limits = limits(&[("limit-rpm", "1")]);
        let mut limiter = Limiter::default();
        let mut admit = |namespace: &str, client: u32| {
            limiter.admit(Time::default(), (&ObjectName::new(namespace, "web"), &limits), client.to_be_bytes().into())
        };
        (0..CLIENTS_MAX / SHARE_MIN).for_each(|namespace| drop(admit(&namespace.to_string(), 0)));
        (0..6).for_each(|_| drop((admit("0", 0), admit("1", 0))));
        for client in 1..5000 {
            assert_eq!([admit("0", client), admit("0", 0)], [Admission::Admitted, Admission::Refused]);
        }
        assert_eq!(admit("1", 0), Admission::Refused);
        assert!(limiter.rates["0"].recent.len() + limiter.rates["0"].older.len() <= SHARE_MIN);
        limiter.sweep(Time::from_secs(3600));
        assert!(limiter.rates.is_empty());
    }
}
