//! API priority and fairness (`dhow_gate::fairness`): admits requests by priority level and flow, queues them when a
//! level is busy, and rejects them when its queues are full.

use crate::access::Access;
use crate::protocol::response::ApiResponse;
use dhow_api::status::{ApiError, Details, Reason};
use dhow_gate::audit::is_long;
use dhow_gate::authorize::COMPILED_PATH;
use dhow_gate::fairness::{Entry, FLOW_RESOURCES, Flows, Seats};
use dhow_gate::write::View;
use dhow_gate::{RequestInfo, Target, User, Verb};
use dhow_metrics::{Labels, Page};
use dhow_store::{Filter, From, WatchItem};
use dhow_tasks::Shares;
use dhow_types::Revision;
use http::HeaderValue;
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;

/// How many requests are served at a time, beside those without a limit: what upstream's defaults add up to.
const SEATS: u32 = 600;

/// Who has waited this long is sent away: its client may have given up, and others wait too.
const WAIT_MAX: Duration = Duration::from_secs(15);

/// When who is sent away shall come again.
const RETRY_SECONDS: u32 = 1;

/// A request whose body takes longer gives up its seat. Otherwise a client could hold all seats by sending nothing.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// The number of such requests. Beyond a caller's share they get status 429.
const SLOW_MAX: usize = 1024;

type Tickets = Mutex<Seats<oneshot::Sender<Taken>>>;

/// How requests are let in now.
pub(crate) struct Fairness {
    current: RwLock<Arc<Generation>>,
    slow: Shares,
}

/// Levels and schemas as they were read once. Who was let in by former ones leaves by those.
struct Generation {
    flows: Flows,
    seats: Arc<Tickets>,
    /// What answers name the levels by.
    uids: Vec<Option<HeaderValue>>,
}

impl Generation {
    fn read(view: &dyn View) -> Arc<Generation> {
        let flows = Flows::read(view);
        let settings: Vec<_> = flows.levels().iter().map(|level| level.settings.clone()).collect();
        let uids = flows.levels().iter().map(|level| HeaderValue::from_str(&level.uid).ok()).collect();
        Arc::new(Generation { seats: Arc::new(Mutex::new(Seats::new(SEATS, &settings))), flows, uids })
    }
}

/// A request that is served now.
pub(crate) struct Seat {
    /// `None`: nobody waits for it, for it has no limit.
    taken: Option<Taken>,
    names: Option<[HeaderValue; 2]>,
}

/// A seat of a level. Whoever waits gets it as it is, so that one who is gone by then leaves it all the same.
struct Taken {
    seats: Arc<Tickets>,
    level: usize,
    /// Somebody else sees to it that it is left.
    is_void: bool,
}

impl Drop for Taken {
    fn drop(&mut self) {
        if !self.is_void {
            lock(&self.seats).leave(self.level);
            call(&self.seats);
        }
    }
}

/// Gives free seats to those who wait.
fn call(seats: &Arc<Tickets>) {
    loop {
        // The lock is not held when a ticket is answered, for who does not want the seat any more drops it.
        let next = lock(seats).seat_next();
        let Some((level, ticket)) = next else { return };
        if let Err(mut taken) = ticket.send(Taken { seats: seats.clone(), level, is_void: false }) {
            taken.is_void = true;
            lock(seats).leave(level);
        }
    }
}

impl Fairness {
    pub(crate) fn read(view: &dyn View) -> Fairness {
        Fairness { current: RwLock::new(Generation::read(view)), slow: Shares::new(SLOW_MAX) }
    }

    /// Adds the metrics of the limited priority levels to a page.
    pub(crate) fn add_to(&self, page: &mut Page) {
        let now = self.current.read().clone();
        let seats = lock(&now.seats);
        let series = |value: &dyn Fn(usize) -> f64| -> Vec<(Labels, f64)> {
            let limited = now.flows.levels().iter().enumerate().filter(|(_, level)| level.settings.is_some());
            limited.map(|(at, level)| (vec![("priority_level", level.name.clone())], value(at))).collect()
        };
        let nominal = series(&|at| seats.of_level(at).0.into());
        page.gauge("apiserver_flowcontrol_nominal_limit_seats", "Seats of a priority level without borrowing", nominal);
        let used = series(&|at| seats.of_level(at).1.into());
        page.gauge("apiserver_flowcontrol_current_executing_seats", "Seats that a priority level uses", used);
        let queued = series(&|at| seats.queued(at) as f64);
        page.gauge("apiserver_flowcontrol_current_inqueue_requests", "Requests that wait for a seat", queued);
    }

    /// Waits until the request can be served. It is served until the seat is dropped: for a watch, until it has begun.
    pub(crate) async fn enter(&self, user: &User, info: &RequestInfo) -> Result<Seat, ApiError> {
        let now = self.current.read().clone();
        let free = Seat { taken: None, names: None };
        // Whoever has a shell in a pod, or follows a log, would keep a seat for hours.
        let is_stream = is_long(info) && info.verb != Verb::Watch;
        // So would a node that waits for the compiler, which has its own queue.
        let awaits_code = matches!(&info.target, Target::Path(path) if path.starts_with(COMPILED_PATH));
        let Some(class) = now.flows.classify(user, info).filter(|_| !is_stream && !awaits_code) else {
            return Ok(free);
        };
        if now.flows.levels()[class.level].settings.is_none() {
            return Ok(free);
        }
        let schema = HeaderValue::from_str(&class.schema).ok();
        let names = schema.zip(now.uids[class.level].clone()).map(|(schema, level)| [schema, level]);
        let mut turn = None;
        let entry = lock(&now.seats).enter(class.level, class.flow, || {
            let (ticket, called) = oneshot::channel();
            turn = Some(called);
            ticket
        });
        let taken = match (entry, turn) {
            (Entry::Seated, _) => Taken { seats: now.seats.clone(), level: class.level, is_void: false },
            (Entry::Waits, Some(called)) => {
                let Ok(Ok(taken)) = tokio::time::timeout(WAIT_MAX, called).await else {
                    lock(&now.seats).forget(oneshot::Sender::is_closed);
                    return Err(too_many());
                };
                taken
            }
            _ => return Err(too_many()),
        };
        Ok(Seat { taken: Some(taken), names })
    }

    /// Runs a request's handler. If that is still waiting for the `body` after a while, the seat goes to another request.
    pub(crate) async fn serve<T>(
        &self,
        user: &User,
        seat: &mut Seat,
        body: Option<Weak<()>>,
        mut handler: Pin<&mut impl Future<Output = Result<T, ApiError>>>,
    ) -> Result<T, ApiError> {
        let Some(body) = body.filter(|_| seat.taken.is_some()) else { return handler.await };
        if let Ok(done) = tokio::time::timeout(SLOW_AFTER, &mut handler).await {
            return done;
        }
        if body.strong_count() == 0 {
            return handler.await;
        }
        let Some(_place) = self.slow.take(user.tenant()) else {
            return Err(retry_later(self.slow.refusal(user.tenant(), "requests with a slow body")));
        };
        seat.taken = None;
        handler.await
    }
}

fn too_many() -> ApiError {
    retry_later("too many requests, please try again later".to_owned())
}

/// Returns status 429 with a `Retry-After`.
pub(crate) fn retry_later(message: String) -> ApiError {
    let details = Details { retry_after_seconds: Some(RETRY_SECONDS), ..Details::default() };
    ApiError::new(429, Reason::TooManyRequests, message).with_details(details)
}

fn lock(seats: &Tickets) -> MutexGuard<'_, Seats<oneshot::Sender<Taken>>> {
    seats.lock()
}

impl Seat {
    /// Names the level and the schema in an answer.
    pub(crate) fn name(&self, answer: &mut ApiResponse) {
        if let Some([schema, level]) = &self.names {
            answer.headers_mut().insert("x-kubernetes-pf-flowschema-uid", schema.clone());
            answer.headers_mut().insert("x-kubernetes-pf-prioritylevel-uid", level.clone());
        }
    }
}

/// Follows the objects that say how requests are let in, until told to stop.
pub(crate) async fn follow(access: Arc<Access>) {
    let stop = access.store.background_stop.clone();
    stop.or(async {
        loop {
            // The watches begin first, so that no change is missed.
            let [schemas, levels] =
                FLOW_RESOURCES.map(|resource| access.store.replica.watch(Filter::new(resource, None), From::Now));
            let read = Generation::read(&access.store.view());
            *access.fairness.current.write() = read;
            if let (Ok(mut schemas), Ok(mut levels)) = (schemas, levels) {
                let mut item = Some(WatchItem::Progress(Revision(0)));
                while let Some(WatchItem::Progress(_)) = item {
                    item = tokio::select! {
                        item = schemas.next() => item,
                        item = levels.next() => item,
                    };
                }
            }
            tokio::time::sleep(REREAD_REST).await;
        }
    })
    .await;
}

/// Changes gather for a moment: each new reading makes seats that nobody has taken yet.
const REREAD_REST: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_gate::Query;
    use dhow_state::{HistoryMax, State};
    use std::pin::pin;

    #[tokio::test(start_paused = true)]
    async fn a_slow_body_trades_its_seat_for_a_place_of_its_namespace() {
        let fairness = Fairness::read(&State::new(HistoryMax::default()));
        let info = RequestInfo::parse("POST", "/api/v1/namespaces/a/pods", &Query::default());
        let _all = fairness.slow.take_many(User::service_account("noisy", "one").tenant(), SLOW_MAX / 4 * 3);
        let unread = Arc::new(());
        for (namespace, body, keeps_seat) in [
            ("quiet", Arc::downgrade(&unread), Ok(false)),
            ("noisy", Arc::downgrade(&unread), Err(429)),
            ("noisy", Weak::new(), Ok(true)),
        ] {
            let user = User::service_account(namespace, "two");
            let mut seat = fairness.enter(&user, &info).await.unwrap();
            let handler = pin!(async {
                tokio::time::sleep(2 * SLOW_AFTER).await;
                Ok(())
            });
            let served = fairness.serve(&user, &mut seat, Some(body), handler).await;
            assert_eq!(served.map(|()| seat.taken.is_some()).map_err(|error| error.code), keeps_seat, "{namespace}");
        }
    }
}
