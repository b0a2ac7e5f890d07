//! Clocks, and `poll_oneoff`: waiting for timers and the standard streams.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use wasmtime_wasi::clocks::WasiClocksView;
use wasmtime_wasi::p1::types::{
    Clockid, Errno, Error, Event, EventFdReadwrite, Eventrwflags, Eventtype, Subclockflags, Subscription, SubscriptionU,
};
use wasmtime_wasi::p2::bindings::clocks::{monotonic_clock, wall_clock};
use wiggle::{GuestMemory, GuestPtr};

use super::Result;
use super::descriptors::index;
use crate::descriptors::Entry;
use crate::guest::Guest;

/// Subscriptions of one call: enough to read and write every file that a container may have open, twice. More fail with
/// `EINVAL`.
const SUBSCRIPTIONS_MAX: u32 = 4096;

/// When a subscription has its event.
enum Condition {
    /// After this time. A file is always ready, so its time is zero.
    Elapsed(Duration),
    /// When the standard stream with this number is ready.
    Stream(usize),
}

impl Guest {
    /// The time in nanoseconds. As in Wasmtime, there are no clocks of processor time.
    pub(super) fn now(&mut self, clock: Clockid) -> Result<u64> {
        match clock {
            Clockid::Realtime => Ok(wall_clock::Host::now(&mut self.clocks()).map_err(Error::trap)?.try_into()?),
            Clockid::Monotonic => monotonic_clock::Host::now(&mut self.clocks()).map_err(Error::trap),
            Clockid::ProcessCputimeId | Clockid::ThreadCputimeId => Err(Errno::Badf.into()),
        }
    }

    pub(super) fn resolution(&mut self, clock: Clockid) -> Result<u64> {
        match clock {
            Clockid::Realtime => {
                Ok(wall_clock::Host::resolution(&mut self.clocks()).map_err(Error::trap)?.try_into()?)
            }
            Clockid::Monotonic => monotonic_clock::Host::resolution(&mut self.clocks()).map_err(Error::trap),
            Clockid::ProcessCputimeId | Clockid::ThreadCputimeId => Err(Errno::Badf.into()),
        }
    }

    /// Waits until at least one subscription has an event, writes all events, and returns their number.
    pub(super) async fn poll(
        &mut self,
        memory: &mut GuestMemory<'_>,
        subscriptions: GuestPtr<[Subscription]>,
        events: GuestPtr<Event>,
    ) -> Result<u32> {
        if !(1..=SUBSCRIPTIONS_MAX).contains(&subscriptions.len()) {
            return Err(Errno::Inval.into());
        }
        let (mut conditions, mut possible_events) = (Vec::new(), Vec::new());
        for subscription in subscriptions.iter() {
            let Subscription { userdata, u: subject } = memory.read(subscription?)?;
            let (type_, condition) = self.condition(&subject)?;
            // How much can be transferred is not known; one byte is certain.
            let nbytes = (type_ != Eventtype::Clock).into();
            let fd_readwrite = EventFdReadwrite { nbytes, flags: Eventrwflags::empty() };
            possible_events.push(Event { userdata, error: Errno::Success, type_, fd_readwrite });
            conditions.push(condition);
        }
        let (elapsed, ready_streams) = self.wait(&conditions).await;
        let mut count = 0;
        for (condition, event) in conditions.iter().zip(possible_events) {
            let is_met = match condition {
                Condition::Elapsed(time) => *time <= elapsed,
                Condition::Stream(number) => ready_streams.contains(number),
            };
            if is_met {
                memory.write(events.add(count)?, event)?;
                count += 1;
            }
        }
        Ok(count)
    }

    fn condition(&mut self, subject: &SubscriptionU) -> Result<(Eventtype, Condition)> {
        let (kind, fd) = match subject {
            SubscriptionU::Clock(timer) => {
                let now = self.now(timer.id).map_err(|_| Errno::Inval)?;
                let is_absolute = timer.flags.contains(Subclockflags::SUBSCRIPTION_CLOCK_ABSTIME);
                let nanos = if is_absolute { timer.timeout.saturating_sub(now) } else { timer.timeout };
                return Ok((Eventtype::Clock, Condition::Elapsed(Duration::from_nanos(nanos))));
            }
            SubscriptionU::FdRead(read) => (Eventtype::FdRead, read.file_descriptor),
            SubscriptionU::FdWrite(write) => (Eventtype::FdWrite, write.file_descriptor),
        };
        match (kind, self.entry(fd)?) {
            (Eventtype::FdRead, Entry::Input { .. }) | (Eventtype::FdWrite, Entry::Output { .. }) => {
                Ok((kind, Condition::Stream(index(fd))))
            }
            (_, Entry::File(_)) => Ok((kind, Condition::Elapsed(Duration::ZERO))),
            _ => Err(Errno::Badf.into()),
        }
    }

    /// Waits for the first condition. Returns the time that has passed and the numbers of the streams that are ready.
    async fn wait(&mut self, conditions: &[Condition]) -> (Duration, Vec<usize>) {
        let began = Instant::now();
        let times = conditions.iter().filter_map(|condition| match condition {
            Condition::Elapsed(time) => Some(*time),
            Condition::Stream(_) => None,
        });
        let timeout = times.min().unwrap_or(Duration::MAX);
        let is_watched = |number| conditions.iter().any(|one| matches!(one, Condition::Stream(n) if *n == number));
        let mut streams = Vec::new();
        for (number, entry) in self.descriptors.entries.iter_mut().enumerate() {
            match entry {
                Some(Entry::Input { stream, .. }) if is_watched(number) => streams.push((number, stream.ready())),
                Some(Entry::Output { stream, .. }) if is_watched(number) => streams.push((number, stream.ready())),
                _ => {}
            }
        }
        let mut timer = pin!(sleep(timeout));
        poll_fn(|cx| {
            let polled =
                streams.iter_mut().filter_map(|(number, ready)| ready.as_mut().poll(cx).is_ready().then_some(*number));
            let ready: Vec<usize> = polled.collect();
            // A timer of zero would wait for the next millisecond.
            if timeout.is_zero() || timer.as_mut().poll(cx).is_ready() {
                Poll::Ready((began.elapsed().max(timeout), ready))
            } else if ready.is_empty() {
                Poll::Pending
            } else {
                Poll::Ready((began.elapsed(), ready))
            }
        })
        .await
    }
}
