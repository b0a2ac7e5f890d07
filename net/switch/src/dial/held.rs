//! Holds connections and datagrams for Services that have no Pod yet, and reports which Services are awaited.

use crate::error::NetError;
use crate::switch::Switch;
use dhow_mesh::{Backends, ServiceId};
use dhow_tasks::Shares;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long a connection waits: longer than it takes to fetch and compile a program of some megabytes. Then it is refused.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// How soon pods are tried again that are there and do not answer: nothing tells when one begins to listen.
const TRY_AGAIN: Duration = Duration::from_millis(100);
/// Connections that wait on a node, a few kilobytes each. Beyond the share of the Service's namespace they are refused.
const HELD_MAX: usize = 4096;
/// Datagrams among them, 16 MB at worst. Further ones are lost.
const DATAGRAMS_MAX: usize = 256;

/// The services that connections of this node wait for, and how many do.
pub type Waiting = BTreeMap<ServiceId, usize>;

/// All connections that wait.
#[derive(Clone)]
pub(crate) struct Held {
    waiting: Arc<watch::Sender<Waiting>>,
    datagrams: Shares,
}

impl Held {
    pub(crate) fn new() -> Self {
        Self { waiting: Arc::new(watch::Sender::new(Waiting::new())), datagrams: Shares::new(DATAGRAMS_MAX) }
    }

    /// Counts a connection as long as the place is kept.
    pub(crate) fn place(&self, service: &ServiceId) -> Result<HeldConnection, NetError> {
        let is_counted = self.waiting.send_if_modified(|waiting| {
            let own = waiting.iter().filter(|(id, _)| id.namespace == service.namespace).map(|(_, count)| count).sum();
            let has_room = dhow_types::is_within_share(own, HELD_MAX - waiting.values().sum::<usize>());
            if has_room {
                *waiting.entry(service.clone()).or_default() += 1;
            }
            has_room
        });
        if is_counted {
            Ok(HeldConnection { held: self.clone(), service: service.clone() })
        } else {
            Err(NetError::Refused)
        }
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Waiting> {
        self.waiting.subscribe()
    }
}

impl Switch {
    /// Waits until a service has other endpoints than these, or until that time. Gives what answers a client then.
    pub(crate) async fn awake(
        &self,
        asleep: &Arc<Backends>,
        client: IpAddr,
        until: Instant,
    ) -> Result<Arc<Backends>, NetError> {
        let mut changes = self.changes();
        let has_changed = async {
            loop {
                changes.borrow_and_update();
                let now = self.successor(asleep, client).ok_or(NetError::Refused)?;
                if !Arc::ptr_eq(&now, asleep) && !now.endpoints.is_empty() {
                    return Ok(now);
                }
                if !now.wakes || self.is_handing_over() {
                    return Err(NetError::Refused);
                }
                changes.changed().await.map_err(|_| NetError::Refused)?;
            }
        };
        match timeout_at(until, has_changed).await {
            Ok(changed) => changed,
            Err(_) => self.successor(asleep, client).ok_or(NetError::Refused),
        }
    }

    /// Does something with a datagram as soon as its service has an endpoint. Without one in time it is lost.
    pub(crate) fn when_awake(
        &self,
        asleep: Arc<Backends>,
        client: IpAddr,
        then: impl FnOnce(&Switch) + Send + 'static,
    ) {
        let Some(turn) = self.held().datagrams.take(&asleep.service.namespace) else { return };
        let switch = self.clone();
        self.spawn(async move {
            let mut vigil = ServiceWatch::default();
            if let Ok(until) = vigil.until(&switch, &asleep)
                && switch.awake(&asleep, client, until).await.is_ok_and(|now| !now.endpoints.is_empty())
            {
                then(&switch);
            }
            drop(turn);
        });
    }
}

/// The wait of one connection for a service's first pod, through all that it tries meanwhile.
#[derive(Default)]
pub struct ServiceWatch {
    place: Option<HeldConnection>,
    end: Option<Instant>,
}

impl ServiceWatch {
    /// Until when to wait for other endpoints than these, which do not answer. An error means that it has been long enough,
    /// that too many wait, or that the process is about to restart.
    pub fn until(&mut self, switch: &Switch, tried: &Backends) -> Result<Instant, NetError> {
        if switch.is_handing_over() {
            return Err(NetError::Refused);
        }
        if self.place.is_none() {
            self.place = Some(switch.held().place(&tried.service)?);
        }
        let now = Instant::now();
        let end = *self.end.get_or_insert(now + WAIT_MAX);
        if now >= end {
            return Err(NetError::TimedOut);
        }
        Ok(if tried.endpoints.is_empty() { end } else { end.min(now + TRY_AGAIN) })
    }
}

/// A connection that waits for a service's first pod, until it is dropped.
pub(crate) struct HeldConnection {
    held: Held,
    service: ServiceId,
}

impl Drop for HeldConnection {
    fn drop(&mut self) {
        self.held.waiting.send_modify(|waiting| {
            if let Some(count) = waiting.get_mut(&self.service) {
                *count -= 1;
                if *count == 0 {
                    waiting.remove(&self.service);
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::PodIdentity;
    use crate::switch::Config;
    use dhow_mesh::Update;
    use dhow_types::{NodeName, Uid};
    use serde_json::json;

    #[tokio::test(start_paused = true)]
    async fn a_pod_that_is_there_before_it_listens_is_tried_again() {
        let switch = Switch::new(Config::new(NodeName::new("n1"), [192, 0, 2, 1].into()));
        let [first, client] = [2, 3].map(|last| {
            let uid = Uid::new(format!("{last}"));
            let name = format!("p{last}");
            let ips = IpAddr::from([10, 64, 0, last]).into();
            let hostname = name.clone();
            let account = "default".to_owned();
            switch.add_pod(PodIdentity { uid, namespace: "d".into(), name, ips, hostname, service_account: account })
        });
        let ports = json!([{"port": 80}]);
        let labels = json!({"kubernetes.io/service-name": "web"});
        let service =
            json!({"metadata": {"name": "web", "namespace": "d"}, "spec": {"clusterIP": "10.43.0.7", "ports": ports}});
        switch.apply(Update::service(&service).unwrap());
        let meta = json!({"name": "s", "namespace": "d", "labels": labels, "annotations": {"dhow.dev/wakes": "true"}});
        let endpoints = json!([{"addresses": ["10.64.0.2"]}]);
        switch.apply(Update::slice(&json!({"metadata": meta, "ports": ports, "endpoints": endpoints})).unwrap());
        let began = Instant::now();
        let mut waiting = switch.waiting();
        let call = client.connect("10.43.0.7:80".parse().unwrap());
        waiting.wait_for(|services| !services.is_empty()).await.unwrap();
        let listener = first.listen("0.0.0.0:80".parse().unwrap(), 16).unwrap();
        assert!(call.await.is_ok() && began.elapsed() < 2 * TRY_AGAIN, "{:?}", began.elapsed());
        assert!(waiting.wait_for(|services| services.is_empty()).await.is_ok());
        // One that never listens is given up.
        drop(listener);
        let late = client.connect("10.43.0.7:80".parse().unwrap()).await;
        assert_eq!(late.err(), Some(NetError::TimedOut));
        assert!(began.elapsed() < 2 * WAIT_MAX, "{:?}", began.elapsed());
        // A restart ends the wait.
        let call = client.connect("10.43.0.7:80".parse().unwrap());
        waiting.wait_for(|services| !services.is_empty()).await.unwrap();
        switch.hand_over();
        assert_eq!(call.await.err(), Some(NetError::Refused));
    }

    #[test]
    fn places_are_counted_and_bounded() {
        let held = Held::new();
        let web = ServiceId::new("d", "web");
        let db = ServiceId::new("e", "db");
        let waiting = held.watch();
        let first = held.place(&db).unwrap_or_else(|_| panic!("there is room"));
        let others: Vec<HeldConnection> = (1..HELD_MAX).filter_map(|_| held.place(&web).ok()).collect();
        assert_eq!(*waiting.borrow(), BTreeMap::from([(db, 1), (web.clone(), HELD_MAX / 4 * 3)]));
        assert_eq!(held.place(&web).err(), Some(NetError::Refused));
        assert!(held.place(&ServiceId::new("e", "web")).is_ok(), "other namespaces still have room");
        drop((first, others));
        assert!(waiting.borrow().is_empty());
    }
}
