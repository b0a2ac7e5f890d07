//! Session affinity: maps each client of a Service with `sessionAffinity: ClientIP` to its endpoint.

use dhow_types::Time;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Limit for the clients of one service port, some 2 MB. Beyond it the one that has been silent longest is forgotten.
const CLIENTS_MAX: usize = 16_384;
/// Time for which a client stays known after its affinity has expired, so that its next endpoint is chosen at random.
const EXPIRED_KEPT_MS: u64 = 3_600_000;

/// The clients of one service port. Clones share them, so that they outlive a change of the tables.
#[derive(Clone, Debug)]
pub(crate) struct Affinity {
    clients: Arc<Mutex<Clients>>,
    timeout_ms: u64,
}

#[derive(Debug, Default)]
struct Clients {
    by_ip: BTreeMap<IpAddr, (SocketAddr, Time)>,
    by_age: BTreeSet<(Time, IpAddr)>,
}

impl Affinity {
    /// Forgets a client that has made no connection for `timeout_secs`. Goes on with the clients of `old`.
    pub(crate) fn new(timeout_secs: u32, old: Option<&Affinity>) -> Self {
        let clients = old.map(|old| old.clients.clone()).unwrap_or_default();
        Self { clients, timeout_ms: u64::from(timeout_secs) * 1000 }
    }

    pub(crate) fn endpoint_of(&self, client: IpAddr, now: Time) -> Option<SocketAddr> {
        let (endpoint, last) = *self.lock().by_ip.get(&client)?;
        (now.ms_since(last) < self.timeout_ms).then_some(endpoint)
    }

    /// Returns whether the client had an endpoint, and has been silent for longer than the timeout.
    pub(crate) fn has_expired(&self, client: IpAddr, now: Time) -> bool {
        self.lock().by_ip.get(&client).is_some_and(|(_, last)| now.ms_since(*last) >= self.timeout_ms)
    }

    /// Notes that a client connects to an endpoint.
    pub(crate) fn remember(&self, client: IpAddr, endpoint: SocketAddr, now: Time) {
        let mut clients = self.lock();
        let Clients { by_ip, by_age } = &mut *clients;
        if let Some((_, last)) = by_ip.insert(client, (endpoint, now)) {
            by_age.remove(&(last, client));
        }
        by_age.insert((now, client));
        while let Some((last, oldest)) = by_age.first().copied()
            && (by_ip.len() > CLIENTS_MAX || now.ms_since(last) >= self.timeout_ms + EXPIRED_KEPT_MS)
        {
            by_age.remove(&(last, oldest));
            by_ip.remove(&oldest);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Clients> {
        self.clients.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_forgotten_by_age_and_by_number() {
        let client = |number: usize| IpAddr::from(u32::try_from(number).unwrap().to_be_bytes());
        let endpoint = "10.64.0.2:80".parse().unwrap();
        let at = Time::from_secs;
        let affinity = Affinity::new(10, None);
        affinity.remember(client(1), endpoint, at(0));
        assert_eq!(affinity.endpoint_of(client(1), at(9)), Some(endpoint));
        assert_eq!(affinity.endpoint_of(client(1), at(10)), None);
        affinity.remember(client(2), endpoint, at(3_610));
        assert_eq!(affinity.lock().by_ip.len(), 1, "the first one was silent for too long");
        for number in 0..=CLIENTS_MAX {
            affinity.remember(client(number + 10), endpoint, at(3_611));
        }
        let clients = affinity.lock();
        assert_eq!((clients.by_ip.len(), clients.by_age.len()), (CLIENTS_MAX, CLIENTS_MAX));
        assert!(!clients.by_ip.contains_key(&client(2)));
    }
}
