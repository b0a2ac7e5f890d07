//! Keeps a container's session at its broker: waits for its turn, connects, subscribes, and reconnects.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dhow_health::phrase::Phrase;
use dhow_host::{Dialer, Notes};
use dhow_runtime_contract::MqttHome;
use dhow_tasks::BoxFuture;
use futures_util::future::Shared;
use tokio::sync::{OwnedMutexGuard, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::delivery::Delivery;
use super::handlers::Handlers;
use super::leaving::Member;
use super::set_aside::SetAside;
use super::subscriptions::{Subscriptions, forget_other};
use super::topics::Filter;
use super::turns::Turn;
use super::{Error, Login, Subscriber};
use crate::events::{Outage, RECONNECT};
use crate::services::mqtt::connection::subscriber::{Head, Packet};
use crate::services::mqtt::link::Link;

/// A shorter connection does not reset the back-off. Two clients with one ID disconnect each other at once.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// Two clients with one ID lose their connections within this time, because the back-off is at most 30 s.
const TAKEN_OVER_WITHIN: Duration = Duration::from_secs(45);
/// So many such losses in a row, without a failed login between them, are reported as a possible duplicate ID.
const TAKEOVERS_REPORTED: u32 = 5;
/// The delay before reconnecting when a publish has ended the connection.
const AFTER_PUBLISH: Duration = Duration::from_millis(100);
/// The time after which a refused subscription is requested again.
const RESUBSCRIBE_AFTER: Duration = Duration::from_secs(30);
/// On a connection that is never quiet, a new message after this time shows that the retained ones have all arrived.
const SETTLED_AFTER: Duration = Duration::from_secs(10);
/// The longest wait of new messages for those of old sessions. They are then handled side by side.
const DRAIN_WAIT_MAX: Duration = Duration::from_secs(30);

pub(super) struct Session {
    pub(super) dialer: Dialer,
    pub(super) login: Login,
    pub(super) link: Arc<Link>,
    /// The UID of the container's Pod.
    pub(super) pod: String,
    pub(super) home: MqttHome,
    pub(super) member: Arc<Member>,
    pub(super) handlers: Handlers,
    pub(super) set_aside: SetAside,
    /// When a message was last set aside because its handlers kept failing.
    pub(super) gave_way_at: parking_lot::Mutex<Option<Instant>>,
    pub(super) stop: Shared<BoxFuture<'static, ()>>,
    pub(super) log: Notes,
    pub(super) outage: Outage,
}

/// The state that outlives a connection.
struct State {
    subscriptions: Subscriptions,
    /// Set to start draining the old sessions, and cleared when that has ended.
    is_draining: watch::Sender<bool>,
    /// Whether the broker should have a session.
    has_subscribed: bool,
    has_logged_stray: bool,
    /// Those of a connection that was closed to get skipped messages. Subscribing again would add the retained ones.
    requests: Option<Requests>,
    /// The first message of QoS 1 on the last connection that had one, and its [`Delivery::interruptions`].
    first: Option<(Head, u32)>,
}

/// The progress of a connection's subscriptions.
struct Requests {
    filters: Vec<Filter>,
    unanswered: usize,
    /// Indexes into `filters`.
    refused: BTreeSet<usize>,
    sent_at: Instant,
    is_settled: bool,
}

impl Session {
    /// `turn` is the session's lock, or the one to wait for. `opened` is the result of a first login.
    pub(super) async fn run(
        self,
        turn: Result<OwnedMutexGuard<()>, Arc<Turn>>,
        opened: Option<Result<Subscriber, Error>>,
        mut old_sessions: Vec<String>,
    ) {
        let _turn = match turn {
            Ok(held) => held,
            Err(turn) => {
                self.member.set_joined();
                (self.log)(&format!(
                    "standing by while another Pod on this node has the session `{}`",
                    self.login.client_id
                ));
                // Other old sessions are named after the client ID, and the other Pod drains them.
                if self.login.client_id == self.home.client_id {
                    self.drain_old_sessions(&mut old_sessions).await;
                }
                let Some(held) = self.unless_stopped(turn.lock_owned()).await else { return };
                held
            }
        };
        // A persistent session replaces the file when it has subscribed.
        if self.login.is_clean == Some(true)
            && let Err(error) = forget_other(&self.home.dir, &self.login.client_id).await
        {
            (self.log)(&format!("removing the subscriptions of an earlier session failed: {error}"));
        }
        let subscriptions = Subscriptions::load(&self.home.dir, &self.login.client_id, &self.pod).await;
        let has_subscribed = !subscriptions.settled.is_empty();
        if has_subscribed {
            self.member.set_joined();
        }
        let (is_draining, mut requested) = watch::channel(false);
        let state = State {
            subscriptions,
            is_draining: is_draining.clone(),
            has_subscribed,
            has_logged_stray: false,
            requests: None,
            first: None,
        };
        let drain = async {
            while self.unless_stopped(async { requested.wait_for(|is| *is).await.is_ok() }).await.is_some() {
                self.drain_old_sessions(&mut old_sessions).await;
                is_draining.send_replace(false);
            }
        };
        tokio::join!(self.stay_connected(opened, state), self.replay(), drain);
        self.leave().await;
    }

    async fn stay_connected(&self, mut first: Option<Result<Subscriber, Error>>, mut state: State) {
        let mut backoff = RECONNECT;
        let mut takeovers = 0_u32;
        loop {
            let opened = match first.take() {
                None => self.unless_stopped(self.link.open(&self.dialer, &self.login, &self.handlers.budget)).await,
                opened => opened,
            };
            let error = match opened {
                None => return,
                Some(Err(error)) => {
                    takeovers = 0;
                    error
                }
                Some(Ok(mut subscriber)) => {
                    let began = Instant::now();
                    let Err(error) = self.serve(&mut subscriber, &mut state).await else {
                        subscriber.close().await;
                        continue;
                    };
                    if began.elapsed() >= STABLE_AFTER {
                        backoff.reset();
                    }
                    // The next login shows whether this is an outage.
                    if subscriber.has_failed_publish {
                        drop(subscriber);
                        (self.log)(&format!("{error} during a publish; subscribing again in {AFTER_PUBLISH:?}"));
                        self.unless_stopped(sleep(AFTER_PUBLISH)).await;
                        continue;
                    }
                    let is_suspect = subscriber.is_lost() && began.elapsed() < TAKEN_OVER_WITHIN;
                    takeovers = if is_suspect { takeovers.saturating_add(1) } else { 0 };
                    error
                }
            };
            let mut error = error.to_string();
            if takeovers >= TAKEOVERS_REPORTED {
                // MQTT 3.1.1 does not tell a client why it is disconnected.
                error += &format!(" repeatedly, so {} `{}`", Phrase::ClientIdTaken, self.login.client_id);
                // The next connection may begin before the node looks.
                self.outage.note(&error);
            }
            self.outage.begin(&error);
            let delay = backoff.next_delay();
            (self.log)(&format!("{error}; subscribing again in {delay:?}"));
            self.unless_stopped(sleep(delay)).await;
        }
    }

    /// Handles messages until the container stops, or the connection fails or must be replaced.
    async fn serve(&self, subscriber: &mut Subscriber, state: &mut State) -> Result<(), Error> {
        let mut requests = match state.requests.take().filter(|_| subscriber.is_resumed) {
            Some(requests) => requests,
            None => self.subscribe(subscriber, state).await?,
        };
        let mut is_first = true;
        while let Some(packet) = self.unless_stopped(requests.next(subscriber)).await {
            let packet = packet?;
            let was_waiting = requests.unanswered > 0;
            if requests.refused.is_empty() {
                // A resumed session can deliver its backlog before the subscriptions are confirmed.
                self.outage.end();
            }
            let has_caught_up = match packet {
                None => true,
                Some(Packet::Skipped) => {
                    (self.log)("reconnecting for waiting messages that exceeded the memory limit during a publish");
                    state.requests = Some(requests).filter(|requests| requests.unanswered == 0);
                    return Ok(());
                }
                Some(Packet::Message(head, body)) => {
                    let is_new = !head.is_retained;
                    let interruptions = match head.id.is_some() && std::mem::take(&mut is_first) {
                        true => self.count_interruptions(&head, state),
                        false => 0,
                    };
                    let delivery = Delivery { head, body, handlers: Vec::new(), interruptions };
                    self.receive(subscriber, delivery, state).await?;
                    is_new && requests.sent_at.elapsed() >= SETTLED_AFTER
                }
                Some(answer) => {
                    state.has_subscribed = true;
                    self.note_answer(&answer, &mut requests);
                    false
                }
            };
            if requests.refused.is_empty() {
                self.outage.end();
            }
            if was_waiting && requests.unanswered == 0 && requests.refused.is_empty() {
                state.is_draining.send_replace(true);
                let mut is_draining = state.is_draining.subscribe();
                let drained = async { timeout(DRAIN_WAIT_MAX, is_draining.wait_for(|is| !*is)).await.is_ok() };
                subscriber.unless_lost(self.unless_stopped(drained)).await?;
                requests.sent_at = Instant::now();
            }
            if let count @ 1.. = subscriber.take_dropped() {
                self.report_loss(&format!(
                    "dropped {count} messages of QoS 0 that exceeded the memory limit during a publish"
                ));
            }
            if has_caught_up && requests.unanswered == 0 && !std::mem::replace(&mut requests.is_settled, true) {
                let granted = requests.filters.iter().enumerate().filter(|(at, _)| !requests.refused.contains(at));
                self.save(state, granted.map(|(_, filter)| filter.clone()).collect()).await;
            }
        }
        Ok(())
    }

    /// Notes the first message of a connection, and returns its [`Delivery::interruptions`].
    fn count_interruptions(&self, head: &Head, state: &mut State) -> u32 {
        let has_published = self.link.has_published.swap(false, Ordering::Relaxed);
        let repeated = state.first.take().filter(|(first, _)| first == head);
        let count = repeated.map_or(0, |(_, count)| count.saturating_add(has_published.into()));
        state.first = Some((Head { is_duplicate: true, ..head.clone() }, count));
        count
    }

    /// Requests all subscriptions, and then ends those of earlier versions, so that a changed topic has no gap.
    async fn subscribe(&self, subscriber: &mut Subscriber, state: &mut State) -> Result<Requests, Error> {
        if !subscriber.is_resumed {
            if std::mem::take(&mut state.has_subscribed) && self.login.is_clean != Some(true) {
                self.report_loss(&format!(
                    "the broker {} `{}` and its messages; check its persistence, and that no other \
                     client uses this client ID or user",
                    Phrase::SessionLost,
                    self.login.client_id
                ));
            }
            self.save(state, Vec::new()).await;
        }
        let filters = self.handlers.filters();
        for (number, filter) in filters.iter().enumerate() {
            subscriber.subscribe(number, &filter.text, filter.qos).await?;
        }
        let mut unanswered = filters.len();
        for old in state.subscriptions.settled.iter().filter(|old| filters.iter().all(|it| it.text != old.text)) {
            subscriber.unsubscribe(unanswered, &old.text).await?;
            unanswered += 1;
        }
        Ok(Requests { filters, unanswered, refused: BTreeSet::new(), sent_at: Instant::now(), is_settled: false })
    }

    fn note_answer(&self, answer: &Packet, requests: &mut Requests) {
        requests.unanswered = requests.unanswered.saturating_sub(1);
        let &Packet::Subscribed { number, qos } = answer else { return };
        let Some(Filter { text, .. }) = requests.filters.get(number) else { return };
        if let Some(qos) = qos {
            requests.refused.remove(&number);
            self.member.set_joined();
            (self.log)(&format!("subscribed with QoS {qos} as `{}` to `{text}`", self.login.client_id));
        } else {
            requests.refused.insert(number);
            self.report(&format!("the broker refused the subscription to `{text}`; check the user's permissions"));
        }
    }

    /// Delivers a message to the handlers that match it and have not had it before.
    async fn receive<'a>(
        &'a self,
        subscriber: &mut Subscriber,
        mut delivery: Delivery<'a>,
        state: &mut State,
    ) -> Result<(), Error> {
        let State { subscriptions, has_logged_stray, .. } = state;
        let Delivery { head, handlers, .. } = &mut delivery;
        *handlers = self.handlers.matching(|filter| filter.matches(&head.topic));
        if handlers.is_empty() && !std::mem::replace(has_logged_stray, true) {
            (self.log)(&format!("dropping messages that match no trigger, such as one of `{}`", head.topic));
        }
        if delivery.head.id.is_none() {
            self.read_body(subscriber, &mut delivery).await?;
        }
        let Delivery { head, body, handlers, .. } = &mut delivery;
        let is_old =
            head.id.is_some() || body.as_ref().is_some_and(|body| subscriptions.is_repeated(&head.topic, body));
        if head.is_retained && is_old {
            *handlers = self.handlers.matching(|it| it.matches(&head.topic) && !subscriptions.is_settled(it));
        }
        self.deliver(subscriber, delivery).await
    }

    async fn save(&self, state: &mut State, settled: Vec<Filter>) {
        if (settled.is_empty() || self.login.is_clean != Some(true))
            && let Err(error) = state.subscriptions.save(settled).await
        {
            (self.log)(&format!("saving the subscriptions failed, so retained messages may arrive again: {error}"));
        }
    }

    /// Reports why messages are not received, in the log and in the Pod's status.
    pub(super) fn report(&self, reason: &str) {
        (self.log)(reason);
        self.outage.begin(&reason);
    }

    fn report_loss(&self, loss: &str) {
        (self.log)(loss);
        self.outage.note(loss);
    }

    pub(super) async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.stop.clone() => None,
            done = work => Some(done),
        }
    }
}

impl Requests {
    /// Returns the next packet, or once `None` when the broker has sent all that the subscriptions caused. Repeats the
    /// requests that were refused.
    async fn next(&mut self, subscriber: &mut Subscriber) -> Result<Option<Packet>, Error> {
        if self.unanswered == 0 && !self.is_settled {
            return subscriber.next_unless_quiet().await;
        }
        if self.unanswered == 0 && !self.refused.is_empty() {
            if let Ok(packet) = timeout_at(self.sent_at + RESUBSCRIBE_AFTER, subscriber.next()).await {
                return packet.map(Some);
            }
            for &number in &self.refused {
                subscriber.subscribe(number, &self.filters[number].text, self.filters[number].qos).await?;
            }
            (self.unanswered, self.sent_at, self.is_settled) = (self.refused.len(), Instant::now(), false);
        }
        subscriber.next().await.map(Some)
    }
}
