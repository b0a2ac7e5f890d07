//! Clocks, and `poll_oneoff`: waiting for timers, streams and sockets.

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
use crate::socket::posix::Interest;

/// Subscriptions of one call: enough to read and write every file that a container may have open, twice. A module with
/// more descriptors may have two for each, and a timer. More fail with `EINVAL`.
const SUBSCRIPTIONS_MAX: usize = 4096;

/// When a subscription has its event.
enum Condition {
    /// After this time. A file is always ready, so its time is zero.
    Elapsed(Duration),
    /// When the stream or socket with this number is ready.
    Stream(usize, Interest),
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
        let max = SUBSCRIPTIONS_MAX.max(2 * self.descriptors.entries.len() + 1);
        if !(1..=max).contains(&(subscriptions.len() as usize)) {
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
                Condition::Stream(number, interest) => ready_streams.binary_search(&(*number, *interest)).is_ok(),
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
            (Eventtype::FdRead, Entry::Input { .. } | Entry::Socket(_)) => {
                Ok((kind, Condition::Stream(index(fd), Interest::Read)))
            }
            (Eventtype::FdWrite, Entry::Output { .. } | Entry::Socket(_)) => {
                Ok((kind, Condition::Stream(index(fd), Interest::Write)))
            }
            (_, Entry::File(_)) => Ok((kind, Condition::Elapsed(Duration::ZERO))),
            _ => Err(Errno::Badf.into()),
        }
    }

    /// Waits for the first condition. Returns the time that has passed and the streams that are ready, sorted.
    async fn wait(&mut self, conditions: &[Condition]) -> (Duration, Vec<(usize, Interest)>) {
        let began = Instant::now();
        let (mut timeout, mut watched) = (Duration::MAX, vec![[None; 2]; self.descriptors.entries.len()]);
        for condition in conditions {
            match *condition {
                Condition::Elapsed(time) => timeout = timeout.min(time),
                Condition::Stream(number, interest) => watched[number][interest as usize] = Some((number, interest)),
            }
        }
        let (mut streams, mut sockets) = (Vec::new(), Vec::new());
        for (entry, watched) in self.descriptors.entries.iter_mut().zip(watched) {
            match (entry, watched) {
                (Some(Entry::Input { stream, .. }), [Some(key), _]) => streams.push((key, stream.ready())),
                (Some(Entry::Output { stream, .. }), [_, Some(key)]) => streams.push((key, stream.ready())),
                (Some(Entry::Socket(socket)), [Some(_), _] | [_, Some(_)]) => sockets.push((watched, socket)),
                _ => {}
            }
        }
        let mut timer = pin!(sleep(timeout));
        poll_fn(|cx| {
            let polled =
                streams.iter_mut().filter_map(|(key, ready)| ready.as_mut().poll(cx).is_ready().then_some(*key));
            let mut ready: Vec<(usize, Interest)> = polled.collect();
            for (keys, socket) in &mut sockets {
                ready.extend(keys.iter().flatten().filter(|(_, interest)| socket.poll(*interest, cx).is_ready()));
            }
            ready.sort_unstable();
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
