//! Leaves a session's shared subscriptions when its Pod goes for good, and handles the messages that it still holds.
//!
//! A broker keeps giving an absent member its share, and drops the messages of a group without members. The container
//! therefore goes on working until its [`Departure`] is known. In doubt it stays a member, which `dhow status` reports.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dhow_runtime_contract::MqttHome;
use dhow_tasks::boxed;
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::delivery::Delivery;
use super::session::Session;
use super::subscriptions::Subscriptions;
use super::topics::Filter;
use super::{Error, Login};
use crate::events::{Departure, RECONNECT};
use crate::services::mqtt::connection::subscriber::Packet;

/// The connections that may fail before the session is left as it is.
const FAILURES_MAX: usize = 3;
/// A session with other subscriptions may never be quiet. So many of their messages in a row, over [`OTHERS_FOR`], show
/// that the backlog has been handled.
const OTHERS_MIN: usize = 20;
const OTHERS_FOR: Duration = Duration::from_secs(2);

static MEMBERS: Mutex<Vec<Weak<Member>>> = Mutex::new(Vec::new());

/// A container that has a session or stands by for it.
pub(super) struct Member {
    session: (PathBuf, String),
    is_default_id: bool,
    /// Its shared subscriptions. None for a clean session, which ends with its connection.
    filters: Vec<Filter>,
    departure: watch::Receiver<Departure>,
    /// Whether the broker may have the session in a group.
    has_joined: AtomicBool,
}

impl Member {
    pub(super) fn new(
        home: &MqttHome,
        login: &Login,
        mut filters: Vec<Filter>,
        departure: watch::Receiver<Departure>,
    ) -> Arc<Self> {
        filters.retain(|filter| filter.is_shared() && login.is_clean != Some(true));
        let session = (home.dir.clone(), login.client_id.clone());
        let is_default_id = login.client_id == home.client_id;
        let member = Arc::new(Self { session, is_default_id, filters, departure, has_joined: false.into() });
        let mut members = MEMBERS.lock();
        members.retain(|known| known.strong_count() > 0);
        members.push(Arc::downgrade(&member));
        member
    }

    pub(super) fn set_joined(&self) {
        self.has_joined.store(true, Ordering::Relaxed);
    }

    /// Waits until the departure is decided or the time for that is over, unless it makes no difference.
    pub(super) async fn wait_for_decision(&self) {
        let mut departure = self.departure.clone();
        while !self.left_after(Departure::Removed).is_empty() {
            let Departure::Undecided { until } = *departure.borrow_and_update() else { return };
            let Ok(Ok(())) = timeout_at(until, departure.changed()).await else { return };
        }
    }

    fn left_after(&self, departure: Departure) -> Vec<Filter> {
        if !self.has_joined.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let members: Vec<Arc<Self>> = MEMBERS.lock().iter().filter_map(Weak::upgrade).collect();
        let others = members.iter().filter(|other| other.session == self.session && !std::ptr::eq(&***other, self));
        let staying = others.filter(|other| *other.departure.borrow() == Departure::Stays);
        let heirs: Vec<&[Filter]> = staying.map(|other| &*other.filters).collect();
        self.plan(departure, &heirs)
    }

    /// Returns the subscriptions to leave. `heirs` has those of the other containers that will use the session here.
    fn plan(&self, departure: Departure, heirs: &[&[Filter]]) -> Vec<Filter> {
        let leaves = match departure {
            Departure::Stays | Departure::Undecided { .. } => false,
            // A successor on another node resumes the session of a `client_id`.
            Departure::Replaced => self.is_default_id || !heirs.is_empty(),
            Departure::Removed => true,
        };
        let is_inherited = |filter: &Filter| heirs.iter().copied().flatten().any(|kept| kept.text == filter.text);
        self.filters.iter().filter(|filter| leaves && !is_inherited(filter)).cloned().collect()
    }
}

impl Session {
    /// Runs after the stop. The end of the grace period cancels it, and the saved subscriptions then stay as they were.
    pub(super) async fn leave(mut self) {
        let departure = *self.member.departure.borrow();
        let left = self.member.left_after(departure);
        if left.is_empty() {
            return;
        }
        self.stop = boxed(std::future::pending()).shared();
        let mut backoff = RECONNECT;
        for _ in 0..FAILURES_MAX {
            match self.unsubscribe_and_drain(&left).await {
                Ok(()) => return self.forget(&left).await,
                Err(error) => (self.log)(&format!("leaving the shared subscriptions failed: {error}")),
            }
            sleep(backoff.next_delay()).await;
        }
    }

    async fn unsubscribe_and_drain(&self, left: &[Filter]) -> Result<(), Error> {
        'connection: loop {
            let mut subscriber = self.link.open(&self.dialer, &self.login, &self.handlers.budget).await?;
            for (number, filter) in left.iter().enumerate() {
                subscriber.unsubscribe(number, &filter.text).await?;
            }
            let mut unanswered = left.len();
            let mut others = 0;
            let mut last_at = Instant::now();
            while unanswered > 0 || others < OTHERS_MIN || last_at.elapsed() < OTHERS_FOR {
                match subscriber.next_unless_quiet().await? {
                    None if unanswered == 0 => break,
                    None => {}
                    Some(Packet::Skipped) => {
                        subscriber.close().await;
                        continue 'connection;
                    }
                    Some(Packet::Message(head, body)) => {
                        let is_left = left.iter().any(|filter| filter.matches(&head.topic));
                        let handlers = self.handlers.matching(|filter| filter.matches(&head.topic));
                        self.deliver(&mut subscriber, Delivery { head, body, handlers, interruptions: 0 }).await?;
                        others = if is_left { 0 } else { others + 1 };
                        last_at = if is_left { Instant::now() } else { last_at };
                    }
                    Some(_answer) => unanswered = unanswered.saturating_sub(1),
                }
            }
            subscriber.close().await;
            return Ok(());
        }
    }

    async fn forget(&self, left: &[Filter]) {
        let mut subscriptions = Subscriptions::load(&self.home.dir, &self.login.client_id, &self.pod).await;
        let mut kept = subscriptions.settled.clone();
        kept.retain(|filter| left.iter().all(|gone| gone.text != filter.text));
        if let Err(error) = subscriptions.save(kept).await {
            (self.log)(&format!("saving the subscriptions failed: {error}"));
        }
        for filter in left {
            (self.log)(&format!("left `{}`, and handled its remaining messages", filter.text));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_leaves_what_no_successor_resumes() {
        let filters = |texts: &str| -> Vec<Filter> {
            texts.split_whitespace().map(|text| Filter::new(format!("$share/g/{text}"), 1).unwrap()).collect()
        };
        for (departure, is_default_id, heir, expected) in [
            (Departure::Stays, true, None, ""),
            (Departure::Undecided { until: Instant::now() }, true, None, ""),
            (Departure::Replaced, true, None, "a b"),
            (Departure::Replaced, true, Some("a b"), ""),
            (Departure::Replaced, true, Some("b c"), "a"),
            (Departure::Replaced, false, None, ""),
            (Departure::Replaced, false, Some("b"), "a"),
            (Departure::Removed, false, None, "a b"),
            (Departure::Removed, true, Some("a"), "b"),
        ] {
            let member = Member {
                session: Default::default(),
                is_default_id,
                filters: filters("a b"),
                departure: watch::channel(departure).1,
                has_joined: true.into(),
            };
            let heir = heir.map(filters);
            let left = member.plan(departure, heir.as_deref().as_slice());
            assert_eq!(left, filters(expected), "{departure:?} {is_default_id} {heir:?}");
        }
    }
}
