//! Messaging inside a namespace, with no broker. The containers of a Pod share one hub.
//!
//! A hub with subscribers listens on [`PORT`] of its Pod and announces its subscriptions on each connection. A hub that
//! publishes connects to the ready endpoints that the Services of its namespace have on that port ([`super::peers`]),
//! and sends each message directly to the subscribers that it chooses. A reply returns on the connection of its
//! request, so network policies need to allow only one direction.
//!
//! The protocol is that of [`super::link`]: `INFO` carries an [`Announcement`], and `MSG` names one of its
//! subscriptions, or [`REPLY`]. Nodes of different releases speak it to each other.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::future::poll_fn;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::Poll;

use dhow_host::MemoryAccount;
use dhow_switch::{Listener, NetError, PodNet, Stream};
use dhow_tasks::boxed;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::io::BufReader;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use super::link::{Incoming, LINE_BYTES_MAX, Link, SendError};
use super::peers::{Announcement, Peers};
use super::queues::{INBOX_PREFIX, Inboxes, Queue};
use super::subject::{Subscription, is_subject, plan_deliveries};
use super::{Failure, MESSAGE_BYTES_MAX, PORT};
use crate::events::Event;
use crate::services::broker::Budget;

/// The code in `-ERR` for a subscriber whose queue has no room.
const QUEUE_FULL: &str = "full";
/// The subscription number of a reply.
pub(super) const REPLY: u64 = 0;
/// Pods that publish to one Pod. Further connections wait in the backlog, and are then refused.
const PUBLISHERS_MAX: usize = 1024;
const BACKLOG: usize = 128;
/// Requests whose way back is remembered: more than a queue holds. A reply to an older one is discarded.
const RETURN_ROUTES_MAX: usize = 16_384;
/// Reply subjects that hubs create are shorter.
const INBOX_BYTES_MAX: usize = 80;

pub(super) struct Hub {
    net: PodNet,
    pub(super) inboxes: Inboxes,
    subscribers: Mutex<BTreeMap<u64, (Subscription, Arc<Queue>)>>,
    next_subscriber: AtomicU64,
    /// The `INFO` line for `subscribers`.
    announcement: watch::Sender<String>,
    /// With the task that accepts from it.
    listener: Mutex<Option<(Listener, JoinSet<()>)>>,
    peers: Peers,
    return_routes: Mutex<ReturnRoutes>,
    /// Bounds the messages that are arriving on all links.
    pub(super) reading: Arc<Semaphore>,
    /// Bounds the replies that pass through this Pod because it passed their requests on. Further ones are discarded.
    forwarding: Budget,
    /// Rotates the members of groups. A counter for each subject would have no bound, so subjects share a few.
    turns: [AtomicUsize; 64],
}

/// The link on which each unanswered request arrived.
#[derive(Default)]
struct ReturnRoutes {
    links: HashMap<String, Link>,
    oldest_first: VecDeque<String>,
}

/// A subscriber that a message can be sent to.
enum Target {
    Local(Arc<Queue>),
    Remote(Link, u64),
}

/// A container's subscription. Dropping it unsubscribes.
pub(super) struct Subscribed(Arc<Hub>, u64);

impl Hub {
    /// The hub of this Pod. The container that creates it pays for the replies that it forwards.
    #[expect(clippy::disallowed_methods, reason = "one for each Pod, which only its own namespace can reach")]
    pub(super) fn of(net: &PodNet, memory: &Arc<MemoryAccount>) -> Arc<Self> {
        net.shared(|| Self {
            net: net.clone(),
            inboxes: Inboxes::new(),
            subscribers: Mutex::default(),
            next_subscriber: AtomicU64::new(REPLY + 1),
            announcement: watch::Sender::default(),
            listener: Mutex::default(),
            peers: Peers::default(),
            return_routes: Mutex::default(),
            reading: Arc::new(Semaphore::new(2 * MESSAGE_BYTES_MAX)),
            forwarding: Budget::for_messages(2 * MESSAGE_BYTES_MAX, memory),
            turns: std::array::from_fn(|_| AtomicUsize::new(0)),
        })
    }

    pub(super) fn net(&self) -> &PodNet {
        &self.net
    }

    pub(super) fn subscribe(self: &Arc<Self>, subscription: Subscription, queue: Queue) -> Result<Subscribed, String> {
        let subscribed = Subscribed(self.clone(), self.next_subscriber.fetch_add(1, Ordering::Relaxed));
        self.change_subscribers(|all| drop(all.insert(subscribed.1, (subscription, Arc::new(queue)))));
        if self.announcement.borrow().len() > LINE_BYTES_MAX {
            return Err(format!("the Pod's subscriptions are longer than {} KiB together", LINE_BYTES_MAX >> 10));
        }
        let mut listener = self.listener.lock();
        if listener.is_none() {
            let bound = self.net.listen(SocketAddr::from((Ipv6Addr::UNSPECIFIED, PORT)), BACKLOG);
            let bound = bound.map_err(|error| format!("listening on port {PORT}: {error}"))?;
            listener.insert((bound, JoinSet::new())).1.spawn(dhow_host::metered(boxed(accept(Arc::downgrade(self)))));
        }
        Ok(subscribed)
    }

    fn change_subscribers(&self, change: impl FnOnce(&mut BTreeMap<u64, (Subscription, Arc<Queue>)>)) {
        let mut subscribers = self.subscribers.lock();
        change(&mut subscribers);
        let subscriptions = subscribers.iter().map(|(id, (subscription, _))| (*id, subscription.clone())).collect();
        let announcement = Announcement { pod: self.net.identity().uid.to_string(), subscriptions };
        self.announcement.send_replace(format!("INFO {}", announcement.encode()));
    }

    /// Returns when every chosen subscriber has queued or refused the message. Fails unless one has queued it.
    pub(super) async fn publish(self: &Arc<Self>, message: &Event) -> Result<(), Failure> {
        if message.subject.starts_with(INBOX_PREFIX) {
            // The requester may have given up, which is not an error for the responder.
            if let Some(link) = self.route_reply(message) {
                let _gone = link.send_message(format!("MSG {} {REPLY}", message.subject), message).await;
            }
            return Ok(());
        }
        let (peers, unreachable) = self.peers.connected(self).await?;
        let mut matching: Vec<_> = (self.subscribers.lock().values())
            .filter(|(subscription, _)| subscription.matches(&message.subject))
            .map(|(subscription, queue)| (subscription.group.clone(), Target::Local(queue.clone())))
            .collect();
        // A Pod with two addresses is two peers.
        let mut seen = BTreeSet::new();
        for (link, announced) in peers.iter().filter(|(_, announced)| seen.insert(announced.pod.clone())) {
            let found = announced.subscriptions.iter().filter(|(_, it)| it.matches(&message.subject));
            matching.extend(found.map(|(id, it)| (it.group.clone(), Target::Remote(link.clone(), *id))));
        }
        let slot = message.subject.bytes().fold(0, |hash, byte| (hash * 31 + usize::from(byte)) % self.turns.len());
        let deliveries = plan_deliveries(matching, self.turns[slot].fetch_add(1, Ordering::Relaxed));
        let results = join_all(deliveries.into_iter().map(|targets| deliver(message, targets))).await;
        results.into_iter().reduce(Result::or).unwrap_or(Err(Failure::NoResponders(unreachable)))
    }

    /// Gives a reply to its request in this Pod, or else returns the link on which it must be sent.
    fn route_reply(&self, reply: &Event) -> Option<Link> {
        self.inboxes.resolve(&reply.subject, Ok(reply.clone()));
        // A route is used once, so that no reply can circle.
        self.return_routes.lock().links.remove(&reply.subject)
    }

    /// Handles and acknowledges a message from another Pod.
    pub(super) fn receive(&self, link: &Link, subscription: u64, message: Event) {
        if !is_subject(&message.subject) || !message.reply_to.as_deref().is_none_or(is_subject) {
            return link.post("-ERR invalid subject");
        }
        if subscription == REPLY {
            if let Some(onward) = self.route_reply(&message)
                && let Ok(charge) = self.forwarding.charge(message.body.len())
            {
                let message = Event { body: charge.attach(message.body), ..message };
                onward.forward_message(format!("MSG {} {REPLY}", message.subject), &message);
            }
            return link.post("+OK");
        }
        let found = self.subscribers.lock().get(&subscription).filter(|(it, _)| it.matches(&message.subject)).cloned();
        let Some((_, queue)) = found else { return link.post("-ERR the subscriber has stopped") };
        if let Some(reply_to) = message.reply_to.as_ref().filter(|subject| !self.inboxes.owns(subject)) {
            self.return_routes.lock().add(reply_to, link);
        }
        if queue.offer(message) {
            link.post("+OK");
        } else {
            link.post(format!("-ERR {QUEUE_FULL}"));
        }
    }
}

impl Drop for Subscribed {
    fn drop(&mut self) {
        self.0.change_subscribers(|all| drop(all.remove(&self.1)));
    }
}

impl ReturnRoutes {
    fn add(&mut self, subject: &str, link: &Link) {
        if !subject.starts_with(INBOX_PREFIX) || subject.len() > INBOX_BYTES_MAX || self.links.contains_key(subject) {
            return;
        }
        while let Some(oldest) = self.oldest_first.front()
            && (self.oldest_first.len() >= RETURN_ROUTES_MAX || !self.links.contains_key(oldest))
        {
            self.links.remove(oldest);
            self.oldest_first.pop_front();
        }
        self.oldest_first.push_back(subject.to_owned());
        self.links.insert(subject.to_owned(), link.clone());
    }
}

/// Tries the targets until one has queued the message, or may have.
async fn deliver(message: &Event, targets: Vec<Target>) -> Result<(), Failure> {
    let mut failure = Failure::QueueFull;
    for target in targets {
        let sent = match target {
            Target::Local(queue) if queue.offer(message.clone()) => return Ok(()),
            Target::Local(_) => continue,
            Target::Remote(link, id) => link.send_message(format!("MSG {} {id}", message.subject), message).await,
        };
        failure = match sent {
            Ok(()) => return Ok(()),
            Err(SendError::Unconfirmed(reason)) => return Err(Failure::Unavailable(reason)),
            Err(SendError::Refused(reason)) if reason == QUEUE_FULL => Failure::QueueFull,
            Err(error) => Failure::Unavailable(error.to_string()),
        };
    }
    Err(failure)
}

async fn accept(hub: Weak<Hub>) {
    let mut publishers = JoinSet::new();
    loop {
        // The hub owns the listener, so that the port is free as soon as the hub is gone.
        let accepted = poll_fn(|cx| {
            let polled = hub.upgrade().and_then(|hub| Some(hub.listener.lock().as_ref()?.0.poll_accept(cx)));
            polled.unwrap_or(Poll::Ready(Err(NetError::Reset)))
        });
        tokio::select! {
            Some(_) = publishers.join_next() => {}
            accepted = accepted, if publishers.len() < PUBLISHERS_MAX => match accepted {
                Ok(stream) => drop(publishers.spawn(dhow_host::metered(boxed(serve(hub.clone(), stream))))),
                Err(_) => return,
            },
        }
    }
}

/// Whether the other end of a connection is a Pod of this namespace.
pub(super) async fn is_same_namespace(net: &PodNet, stream: &Stream) -> bool {
    net.caller(stream).await.is_some_and(|other| other.namespace == net.identity().namespace)
}

/// Serves a connection if it comes from a Pod of the same namespace.
async fn serve(hub: Weak<Hub>, stream: Stream) {
    let parts = hub.upgrade().map(|hub| (hub.net.clone(), hub.reading.clone(), hub.announcement.subscribe()));
    let Some((net, reading, mut announcement)) = parts else { return };
    if !is_same_namespace(&net, &stream).await {
        return;
    }
    let (link, driver) = Link::new();
    let announce = async {
        announcement.mark_changed();
        while announcement.changed().await.is_ok() {
            link.post(announcement.borrow_and_update().clone());
        }
    };
    let handle = |incoming| {
        if let (Incoming::Message { subscription, message }, Some(hub)) = (incoming, hub.upgrade()) {
            hub.receive(&link, subscription, message);
        }
    };
    tokio::select! {
        () = announce => {}
        _reason = driver.run(BufReader::new(Box::new(stream)), &reading, handle) => {}
    }
}
