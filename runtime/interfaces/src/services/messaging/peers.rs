//! A hub's connections to the subscriber Pods of its namespace.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dhow_switch::PodNet;
use dhow_tasks::boxed;
use dhow_types::Backoff;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::BufReader;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::hub::{Hub, REPLY, is_same_namespace};
use super::link::{Incoming, Link, TIMEOUT};
use super::subject::Subscription;
use super::{Failure, PORT};

/// Subscriber addresses of a namespace. Each publisher connects to all of them; with more, publishing fails.
const PEERS_MAX: usize = 512;
/// The delays between attempts to reach a ready endpoint.
const RECONNECT: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));

/// The subscriptions of a Pod, by number.
pub(super) struct Announcement {
    pub(super) pod: String,
    pub(super) subscriptions: Vec<(u64, Subscription)>,
}

impl Announcement {
    pub(super) fn encode(&self) -> Value {
        let encode = |(id, it): &(u64, Subscription)| json!({"id": id, "subjects": it.patterns, "group": it.group});
        json!({"pod": self.pod, "subscriptions": self.subscriptions.iter().map(encode).collect::<Value>()})
    }

    fn decode(text: &str) -> Option<Self> {
        let decode = |it: &Value| {
            let patterns = serde_json::from_value(it["subjects"].clone()).ok()?;
            Some((it["id"].as_u64()?, Subscription { patterns, group: it["group"].as_str().map(str::to_owned) }))
        };
        let json: Value = serde_json::from_str(text).ok()?;
        let subscriptions = json["subscriptions"].as_array()?.iter().map(decode).collect::<Option<_>>()?;
        Some(Self { pod: json["pod"].as_str()?.to_owned(), subscriptions })
    }
}

#[derive(Default)]
pub(super) struct Peers(Mutex<BTreeMap<IpAddr, Peer>>);

struct Peer {
    state: watch::Receiver<State>,
    _task: JoinSet<()>,
}

enum State {
    /// The first attempt, which is the only one that publishers wait for.
    Connecting,
    Connected(Link, Arc<Announcement>),
    Unreachable(String),
}

impl Peers {
    /// The links to the ready subscriber Pods, and a remark on one that cannot be reached, if any.
    pub(super) async fn connected(&self, hub: &Arc<Hub>) -> Result<(Vec<(Link, Arc<Announcement>)>, String), Failure> {
        let mut ready = hub.net().namespace_endpoints(PORT);
        if ready.len() > PEERS_MAX {
            let reason = format!("the namespace has more than {PEERS_MAX} subscriber addresses; set `NATS_URL`");
            return Err(Failure::Unavailable(reason));
        }
        ready.retain(|ip| !hub.net().identity().ips.has(*ip));
        let states: Vec<_> = {
            let mut peers = self.0.lock();
            // A Pod that is no longer ready keeps its link until it closes it, because replies may still come.
            peers.retain(|_, peer| peer.state.has_changed().is_ok());
            if peers.len() > 2 * PEERS_MAX {
                peers.retain(|ip, _| ready.contains(ip));
            }
            let mut state = |ip| peers.entry(ip).or_insert_with(|| Peer::start(hub, ip)).state.clone();
            ready.iter().map(|ip| (*ip, state(*ip))).collect()
        };
        let mut connected = Vec::new();
        let mut remark = String::new();
        for (ip, mut state) in states {
            match state.wait_for(|state| !matches!(state, State::Connecting)).await.as_deref() {
                Ok(State::Connected(link, announcement)) => connected.push((link.clone(), announcement.clone())),
                Ok(State::Unreachable(reason)) => {
                    remark = format!(" (the subscriber at {ip} is unreachable: {reason})")
                }
                Ok(State::Connecting) | Err(_) => {}
            }
        }
        Ok((connected, remark))
    }
}

impl Peer {
    fn start(hub: &Arc<Hub>, ip: IpAddr) -> Self {
        let (sender, state) = watch::channel(State::Connecting);
        let mut task = JoinSet::new();
        let local = LocalEnd { hub: Arc::downgrade(hub), net: hub.net().clone(), reading: hub.reading.clone() };
        task.spawn(dhow_host::metered(boxed(async move {
            let mut backoff = RECONNECT;
            while local.net.namespace_endpoints(PORT).contains(&ip) {
                let started = tokio::time::Instant::now();
                let reason = run(&local, ip, &sender).await;
                sender.send_replace(State::Unreachable(reason));
                // A peer that connects and then hangs must not delay publishers again at once.
                if started.elapsed() > 3 * TIMEOUT {
                    backoff.reset();
                }
                sleep(backoff.next_delay()).await;
            }
        })));
        Self { state, _task: task }
    }
}

/// The parts of a hub that a peer's task uses without keeping the hub alive.
struct LocalEnd {
    hub: Weak<Hub>,
    net: PodNet,
    reading: Arc<Semaphore>,
}

/// Runs one connection, and returns why it ended.
async fn run(LocalEnd { hub, net, reading }: &LocalEnd, ip: IpAddr, state: &watch::Sender<State>) -> String {
    let (link, driver) = Link::new();
    let handle = |incoming| match (incoming, hub.upgrade()) {
        (Incoming::Info(text), _) => drop(state.send_replace(match Announcement::decode(&text) {
            Some(announcement) => State::Connected(link.clone(), Arc::new(announcement)),
            None => State::Unreachable("it is not a subscriber".to_owned()),
        })),
        (Incoming::Message { subscription: REPLY, message }, Some(hub)) => hub.receive(&link, REPLY, message),
        // Ingress policies have not judged this connection, so it must not lead to this Pod's subscribers.
        (Incoming::Message { .. }, _) => link.post("-ERR only replies are accepted"),
        _ => {}
    };
    let connect = async {
        let stream = match net.connect(SocketAddr::new(ip, PORT)).await {
            Ok(stream) => stream,
            Err(error) => return error.to_string(),
        };
        // An endpoint can be out of date, and its address may belong to another Pod by now.
        if !is_same_namespace(net, &stream).await {
            return "it is not a Pod of this namespace".to_owned();
        }
        driver.run(BufReader::new(Box::new(stream)), reading, handle).await
    };
    let silent = async {
        let mut states = state.subscribe();
        let announced = timeout(TIMEOUT, states.wait_for(|state| matches!(state, State::Connected(..)))).await.is_ok();
        if announced {
            std::future::pending().await
        }
    };
    tokio::select! {
        reason = connect => reason,
        () = silent => format!("it did not announce its subscriptions within {TIMEOUT:?}"),
    }
}
