//! Clocks, and `poll_oneoff`: waiting for timers, streams and sockets.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{Instant, sleep};
use wasmtime_wasi::clocks::WasiClocksView;
use wasmtime_wasi::p1::types::{
    Clockid, Errno, Error, Event, EventFdReadwrite, Eventrwflags, Eventtype, Subclockflags, Subscription, SubscriptionU,
};
use wasmtime_wasi::p2::bindings::clocks::{monotonic_clock, wall_clock};
use wiggle::{GuestMemory, GuestPtr};

use super::Result;
use super::descriptors::index;
use crate::descriptors::{Descriptors, Entry};
use crate::guest::Guest;
use crate::socket::posix::Interest;

/// Subscriptions of one call: enough to read and write every file that a container may have open, twice. A module with
/// more descriptors may have two for each, and a timer. More fail with `EINVAL`.
const SUBSCRIPTIONS_MAX: usize = 4096;
const SUBSCRIPTION_BYTES: usize = 48;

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
        let began = Instant::now();
        let mut elapsed = Duration::ZERO;
        loop {
            poll_fn(|cx| {
                self.descriptors.poller.register(cx);
                Poll::Ready(())
            })
            .await;
            let watched = self.decode(memory, subscriptions, elapsed)?;
            if let Some(ready) = self.wait(&watched, elapsed).await {
                let is_met = |(condition, _): &(Condition, Event)| match *condition {
                    Condition::Elapsed(time) => time <= elapsed,
                    Condition::Stream(number, interest) => ready.binary_search(&(number, interest)).is_ok(),
                };
                let mut count = 0;
                for (_, event) in watched.into_iter().filter(is_met) {
                    memory.write(events.add(count)?, event)?;
                    count += 1;
                }
                return Ok(count);
            }
            elapsed = began.elapsed();
        }
    }

    /// Returns the subscriptions with their events, except those for the input of idle connections.
    fn decode(
        &mut self,
        memory: &GuestMemory<'_>,
        subscriptions: GuestPtr<[Subscription]>,
        elapsed: Duration,
    ) -> Result<Vec<(Condition, Event)>> {
        let first = subscriptions.as_ptr();
        let mut watched = Vec::new();
        let bytes = memory.as_cow(first.cast().as_array(subscriptions.len() * SUBSCRIPTION_BYTES as u32))?;
        for (at, bytes) in (0..).zip(bytes.as_chunks().0) {
            if input_of(bytes).and_then(|fd| self.descriptors.signals.get(fd)).is_some_and(|it| it.is_idle()) {
                continue;
            }
            let Subscription { userdata, u: subject } = memory.read(first.add(at)?)?;
            let (type_, condition) = self.condition(&subject, elapsed)?;
            // How much can be transferred is not known; one byte is certain.
            let nbytes = (type_ != Eventtype::Clock).into();
            let fd_readwrite = EventFdReadwrite { nbytes, flags: Eventrwflags::empty() };
            watched.push((condition, Event { userdata, error: Errno::Success, type_, fd_readwrite }));
        }
        Ok(watched)
    }

    fn condition(&mut self, subject: &SubscriptionU, elapsed: Duration) -> Result<(Eventtype, Condition)> {
        let (kind, fd) = match subject {
            SubscriptionU::Clock(timer) => {
                let time = match (timer.id, timer.flags.contains(Subclockflags::SUBSCRIPTION_CLOCK_ABSTIME)) {
                    (Clockid::ProcessCputimeId | Clockid::ThreadCputimeId, _) => return Err(Errno::Inval.into()),
                    (clock, true) => elapsed + Duration::from_nanos(timer.timeout.saturating_sub(self.now(clock)?)),
                    (_, false) => Duration::from_nanos(timer.timeout),
                };
                return Ok((Eventtype::Clock, Condition::Elapsed(time)));
            }
            SubscriptionU::FdRead(read) => (Eventtype::FdRead, read.file_descriptor),
            SubscriptionU::FdWrite(write) => (Eventtype::FdWrite, write.file_descriptor),
        };
        match (kind, self.entry(fd)?) {
            (Eventtype::FdRead, Entry::Input { .. } | Entry::Socket(_) | Entry::Serial(_)) => {
                Ok((kind, Condition::Stream(index(fd), Interest::Read)))
            }
            (Eventtype::FdWrite, Entry::Output { .. } | Entry::Socket(_) | Entry::Serial(_)) => {
                Ok((kind, Condition::Stream(index(fd), Interest::Write)))
            }
            (_, Entry::File(_)) => Ok((kind, Condition::Elapsed(Duration::ZERO))),
            _ => Err(Errno::Badf.into()),
        }
    }

    /// Returns the streams that are ready, sorted, if a condition is met. Otherwise it returns after the next wake-up.
    async fn wait(&mut self, watched: &[(Condition, Event)], elapsed: Duration) -> Option<Vec<(usize, Interest)>> {
        let mut timeout = Duration::MAX;
        let mut keys = Vec::new();
        for (condition, _) in watched {
            match *condition {
                Condition::Elapsed(time) => timeout = timeout.min(time.saturating_sub(elapsed)),
                Condition::Stream(number, interest) => keys.push((number, interest)),
            }
        }
        keys.sort_unstable();
        keys.dedup();
        let Descriptors { entries, poller, signals, .. } = &mut self.descriptors;
        let mut streams = Vec::new();
        let mut ready = Vec::new();
        let mut unvisited = Some(entries.iter_mut());
        let mut timer = pin!(None);
        poll_fn(|cx| {
            let is_first = unvisited.is_some();
            if let Some(mut entries) = unvisited.take() {
                let mut next = 0;
                for keys in keys.chunk_by(|one, other| one.0 == other.0) {
                    let number = keys[0].0;
                    match entries.nth(number - std::mem::replace(&mut next, number + 1)).and_then(Option::as_mut) {
                        Some(Entry::Input { stream, .. }) => streams.push((keys[0], stream.ready())),
                        Some(Entry::Output { stream, .. }) => streams.push((keys[0], stream.ready())),
                        Some(Entry::Serial(port)) => streams.extend(keys.iter().map(|key| {
                            let interest = match key.1 {
                                Interest::Read => tokio::io::Interest::READABLE,
                                Interest::Write => tokio::io::Interest::WRITABLE,
                            };
                            (*key, port.connection.clone().ready(interest).boxed())
                        })),
                        Some(Entry::Socket(socket)) => ready.extend(keys.iter().filter(|(_, interest)| {
                            if *interest == Interest::Read && socket.is_connected() {
                                let signal = signals.slot(number as u32).get_or_insert_with(|| poller.signal());
                                signal.is_ready(|cx| socket.poll(Interest::Read, cx))
                            } else {
                                socket.poll(*interest, cx).is_ready()
                            }
                        })),
                        _ => {}
                    }
                }
            }
            ready.extend(streams.iter_mut().filter_map(|(key, it)| it.as_mut().poll(cx).is_ready().then_some(*key)));
            if !ready.is_empty() || timeout.is_zero() {
                ready.sort_unstable();
                return Poll::Ready(Some(std::mem::take(&mut ready)));
            } else if !is_first {
                return Poll::Ready(None);
            }
            timer.set((timeout != Duration::MAX).then(|| sleep(timeout)));
            timer.as_mut().as_pin_mut().map_or(Poll::Pending, |timer| timer.poll(cx).map(|()| None))
        })
        .await
    }
}

/// Returns the descriptor of a subscription for input, without the cost of decoding all of it.
fn input_of(bytes: &[u8; SUBSCRIPTION_BYTES]) -> Option<u32> {
    (bytes[8] == Eventtype::FdRead as u8).then(|| u32::from_le_bytes([bytes[16], bytes[17], bytes[18], bytes[19]]))
}
