//! Measures the CPU time of a container's guests, throttles them at its limit, and moves CPU-bound guests to the slow
//! lane.

use std::cell::Cell;
use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock, Weak};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use dhow_host::{Sponsor, with_sponsor};
use dhow_switch::coalesce_writes;
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::cpu::balance::{BALANCE_INTERVAL, Part};
use crate::cpu::fair_queue::CpuShare;
use crate::cpu::lane::{Lane, LaneReturn, LaneTask};
use crate::cpu::limit::{CpuLimit, PAUSE_MAX, Throttling};
use crate::cpu::pods::PodUsage;
use crate::cpu::priority::yield_to_workers;
use crate::cpu::ticker::Ticker;
use crate::host_file_threads::FileThreads;

/// What it costs to let a guest go on after a pause: a timer, some threads that wake each other, the first tick. The
/// kernel counts it as this process', so the container pays it, or a small limit would be exceeded by a twentieth.
const RESUME_NS: u64 = 450_000;
/// A poll that took less does not count as computing at length: a neighbour that waits for it notices nothing.
const LONG_NS: u64 = 1_000_000;
/// How long a guest computes before it lets another have the thread, where all are. What is cut off must count as long.
pub(crate) const TURN_NS: u64 = LONG_NS;
/// As long in the slow lane, where few others wait. It ends with the first tick after it.
pub(crate) const LANE_TURN_NS: u64 = 4_500_000;
/// A poll that took no longer, by the clock on the wall, is charged that: the thread can hardly have been interrupted.
const SHORT_NS: u64 = 150_000;
/// How old the [`Reading`] may be with which a poll begins: it may be charged that much of what others did before it, if it
/// was interrupted as well.
const READING_MAX_NS: u64 = 200_000;
/// How many guests of a container wait at a time for it to have paid.
const TURNS_AT_A_TIME: usize = 16;
/// How much of long polls a container may have had lately before its guests go to the slow lane without being polled
/// where they are: less than one tick, so that one uninterrupted computation is enough.
const HEAT_MAX_NS: u64 = 4_000_000;
/// How fast that is forgotten: a container that computes for less than an eighth of the time stays out of the lane.
const COOLING: u64 = 8;
/// How much of it is remembered at most, so that one long computation does not slow an HTTP container's other requests
/// for long after it has ended: a fifth of a second.
const HEAT_CAP_NS: u64 = 25_000_000;

/// The CPU time of one container.
pub(crate) struct Cpu {
    used_ns: AtomicU64,
    share: Arc<CpuShare>,
    /// When the long polls of the past are forgotten, on [`clock_ns`].
    cool_at_ns: AtomicU64,
    /// Set when it first has one.
    limit: OnceLock<CpuLimit>,
    /// What all containers of its pod draw on, if that has limits as a whole.
    pod: Option<Arc<PodUsage>>,
    /// What it may use for the time being, as others want their part; set when it first has to leave them something.
    held: OnceLock<Box<CpuLimit>>,
    /// What it had used at the last [look](Self::part).
    seen_ns: AtomicU64,
    /// While the container has to pause, its guests go on in the order in which they came. Some are let to its account at a
    /// time, so that it gets all the processors that it may have.
    turns: Semaphore,
    /// The container's dedicated runtime, if it has one. It is weak, because the counters outlive the container.
    file_threads: Option<Weak<FileThreads>>,
    namespace: OnceLock<Arc<str>>,
}

impl Sponsor for Cpu {
    fn file_owner(&self) -> Option<&str> {
        self.namespace.get().filter(|_| self.file_threads.is_none()).map(|namespace| &**namespace)
    }

    fn pay_for(&self, work: &mut dyn FnMut()) -> Option<Duration> {
        let began_ns = clock_ns();
        let reading = READING.get().renewed(began_ns, thread_cpu_ns);
        work();
        let now_ns = clock_ns();
        let (spent_ns, reading) = reading.spent_since(began_ns, now_ns, thread_cpu_ns);
        READING.set(reading);
        self.spend(spent_ns, now_ns)
    }
}

impl Cpu {
    pub(crate) fn new(
        (request_m, limit_m): (Option<u32>, Option<u32>),
        pod: Option<Arc<PodUsage>>,
        file_threads: Option<Weak<FileThreads>>,
    ) -> Arc<Self> {
        // As in Kubernetes, who states a limit only requests as much.
        let share = Arc::new(CpuShare::new(request_m.or(limit_m)));
        let limit = OnceLock::new();
        let held = OnceLock::new();
        let [used_ns, seen_ns, cool_at_ns] = [0; 3].map(AtomicU64::new);
        #[expect(clippy::disallowed_methods, reason = "one for each container")]
        let turns = Semaphore::new(TURNS_AT_A_TIME);
        let cpu = Self {
            used_ns,
            share,
            cool_at_ns,
            limit,
            pod,
            held,
            seen_ns,
            turns,
            file_threads,
            namespace: OnceLock::new(),
        };
        cpu.set_limit(limit_m, clock_ns());
        Arc::new(cpu)
    }

    /// Counts its file operations toward this namespace's share of the threads.
    pub(crate) fn set_namespace(&self, namespace: &Arc<str>) {
        self.namespace.get_or_init(|| namespace.clone());
    }

    /// Returns the container's dedicated runtime, unless it has none or has exited.
    pub(crate) fn file_threads(&self) -> Option<Arc<FileThreads>> {
        self.file_threads.as_ref()?.upgrade()
    }

    /// The limits that its pod states, its own first.
    fn stated_limits(&self) -> impl Iterator<Item = &CpuLimit> {
        self.limit.get().into_iter().chain(self.pod.as_ref().and_then(|pod| pod.cpu.get()))
    }

    /// All that hold for it.
    fn limits(&self) -> impl Iterator<Item = &CpuLimit> {
        self.stated_limits().chain(self.held.get().map(|held| &**held))
    }

    /// What it had of the processors in the time since the last look, which was `elapsed_ns`; nothing if it did nothing.
    pub(crate) fn part(&self, elapsed_ns: u64) -> Option<Part> {
        let used_ns = self.used_ns();
        let since_ns = used_ns.saturating_sub(self.seen_ns.swap(used_ns, Ordering::Relaxed));
        let used_m = since_ns.saturating_mul(1000) / elapsed_ns;
        let held_m = self.held.get().and_then(|held| held.milli());
        let guests = self.share.guests();
        if used_m == 0 && guests == 0 && held_m.is_none() {
            return None;
        }
        let wanted_m = match guests {
            // Nobody knows how many of its guests wait for a worker, but who gets more than it did will show it.
            0 => used_m * 2,
            _ if self.share.has_request() => guests * 1000,
            // Who computes at length and requests nothing gets what the others leave.
            _ => used_m,
        };
        let may_m = self.stated_limits().filter_map(CpuLimit::milli).min().unwrap_or(u64::MAX);
        Some(Part { weight: self.share.weight(), used_m, wanted_m, may_m, held_m })
    }

    /// Lets it use no more than this for the time being.
    pub(crate) fn hold(&self, limit_m: Option<u64>, now_ns: u64) {
        let limit_m = limit_m.and_then(|limit| u32::try_from(limit).ok()).unwrap_or(u32::MAX);
        let held = self.held.get_or_init(|| Box::new(CpuLimit::at(u32::MAX, now_ns)));
        let begins = held.milli().is_none();
        held.set(limit_m, now_ns);
        if begins {
            // It has had more than its part by now.
            held.empty();
        }
    }

    /// Forgets what the balance knew of a container that it has not looked at while it was dormant.
    pub(crate) fn reset_balance(&self) {
        self.seen_ns.store(self.used_ns(), Ordering::Relaxed);
        if self.held.get().is_some() {
            self.hold(None, clock_ns());
        }
    }

    /// Changes what the container asks for and may use from now on.
    pub(crate) fn resize(&self, request_m: Option<u32>, limit_m: Option<u32>) {
        self.share.set_request(request_m.or(limit_m));
        self.set_limit(limit_m, clock_ns());
    }

    /// A limit that was there once stays, and without one is higher than any machine.
    fn set_limit(&self, limit_m: Option<u32>, now_ns: u64) {
        let limit_m = limit_m.filter(|&limit| limit > 0);
        if limit_m.is_none() && self.limit.get().is_none() {
            return;
        }
        let limit_m = limit_m.unwrap_or(u32::MAX);
        self.limit.get_or_init(|| CpuLimit::at(limit_m, now_ns)).set(limit_m, now_ns);
    }

    /// Returns the counters that the container shares with its Pod, if that has limits.
    pub(crate) fn pod(&self) -> Option<&PodUsage> {
        self.pod.as_deref()
    }

    pub(crate) fn used_ns(&self) -> u64 {
        self.used_ns.load(Ordering::Relaxed)
    }

    pub(crate) fn share(&self) -> &Arc<CpuShare> {
        &self.share
    }

    pub(crate) fn throttling(&self) -> Throttling {
        self.stated_limits().next().map_or_else(Throttling::default, CpuLimit::throttling)
    }

    /// Counts `spent_ns` and says how long the container must pause.
    fn charge(&self, spent_ns: u64, now_ns: u64) -> Option<Duration> {
        if spent_ns >= LONG_NS {
            self.heat(spent_ns, now_ns);
        }
        self.spend(spent_ns, now_ns)
    }

    /// The same for time that does not move its guests to the slow lane.
    fn spend(&self, spent_ns: u64, now_ns: u64) -> Option<Duration> {
        self.used_ns.fetch_add(spent_ns, Ordering::Relaxed);
        let pause = self.stated_limits().filter_map(|limit| limit.charge(spent_ns, now_ns)).max();
        // At the next look, it may be held no more.
        let held =
            self.held.get().and_then(|held| held.charge(spent_ns, now_ns)).map(|pause| pause.min(BALANCE_INTERVAL));
        pause.max(held)
    }

    /// Whether a guest whose container has to `pause` does so now. If it was cut, it is woken for nothing but to go on, and
    /// that is charged; one that waits is woken anyway.
    pub(crate) fn pauses(&self, pause: Option<Duration>, cut: bool) -> bool {
        let pauses = pause.is_some() && !(cut && self.limits().all(CpuLimit::may_overdraw));
        if pauses && cut {
            self.charge(RESUME_NS, clock_ns());
        }
        pauses
    }

    /// How long the container must still pause for what it has spent.
    fn debt(&self, now: impl FnOnce() -> u64) -> Option<Duration> {
        if self.limits().all(CpuLimit::is_paid) {
            return None;
        }
        self.charge(0, now())
    }

    /// Charges time that was spent elsewhere, in turns with the guests. One large charge would freeze them until it is paid.
    pub(crate) async fn pay_in_installments(&self, time: Duration) {
        // Shorter than a long poll, so that the guests stay out of the slow lane.
        const INSTALLMENT_NS: u64 = LONG_NS - 1;
        for _ in 0..time.as_nanos() / u128::from(INSTALLMENT_NS) {
            self.charge(INSTALLMENT_NS, clock_ns());
            self.pay().await;
        }
    }

    /// Waits for a guest's turn and until the container has paid.
    async fn pay(&self) {
        let _turn = self.turns.acquire().await;
        while let Some(pause) = self.debt(clock_ns) {
            sleep(pause).await;
            // What is owed now is others', who came at the same time. If all looked again, some would never go on.
            if pause < PAUSE_MAX && self.limits().all(CpuLimit::may_overdraw) {
                return;
            }
        }
    }

    fn heat(&self, spent_ns: u64, now_ns: u64) {
        let hottest = now_ns.saturating_add(HEAT_CAP_NS * COOLING);
        let heated = |cool_at: u64| {
            let cool_at = cool_at.max(now_ns).saturating_add(spent_ns.saturating_mul(COOLING));
            Some(cool_at.min(hottest))
        };
        // The closure never refuses.
        self.cool_at_ns.try_update(Ordering::Relaxed, Ordering::Relaxed, heated).ok();
    }

    /// How much there is to forget.
    fn heat_left(&self, now_ns: u64) -> u64 {
        self.cool_at_ns.load(Ordering::Relaxed).saturating_sub(now_ns)
    }

    /// A guest that was cut when there was `left` to forget goes on now. It has not rested meanwhile but waited for its
    /// turn, for as long as the machine was busy with others: else nobody would count as computing on one that is.
    fn keep_heat(&self, left: u64, now_ns: u64) {
        self.cool_at_ns.fetch_max(now_ns.saturating_add(left), Ordering::Relaxed);
    }

    /// Whether the container has computed at length lately.
    fn is_hot(&self, now: impl FnOnce() -> u64) -> bool {
        let cool_at = self.cool_at_ns.load(Ordering::Relaxed);
        cool_at > 0 && cool_at.saturating_sub(now()) > HEAT_MAX_NS * COOLING
    }
}

thread_local! {
    /// When the turn of the guest that this thread polls is over, on [`clock_ns`], and whether it has been cut off since.
    static TURN: Cell<(u64, bool)> = const { Cell::new((0, false)) };
    /// What this thread's CPU clock said last.
    static READING: Cell<Reading> = const { Cell::new(Reading { at_ns: 0, cpu_ns: 0 }) };
}

/// What a thread's CPU clock said at some time. To ask it is a system call, which would be a good part of what a short
/// poll costs, so short polls pay the time that went by, and a reading serves for more than one of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Reading {
    at_ns: u64,
    cpu_ns: u64,
}

impl Reading {
    /// This one if it is fresh enough to tell how long a poll takes that begins `now_ns`.
    fn renewed(self, now_ns: u64, cpu_ns: impl FnOnce() -> u64) -> Self {
        if now_ns.saturating_sub(self.at_ns) <= READING_MAX_NS {
            return self;
        }
        Self { at_ns: now_ns, cpu_ns: cpu_ns() }
    }

    /// The CPU time of a poll, and the latest reading. It is never more than the time that went by, nor than what the
    /// thread has used since the reading.
    fn spent_since(self, began_ns: u64, now_ns: u64, cpu_ns: impl FnOnce() -> u64) -> (u64, Self) {
        let elapsed_ns = now_ns.saturating_sub(began_ns);
        if elapsed_ns <= SHORT_NS {
            return (elapsed_ns, self);
        }
        let cpu_ns = cpu_ns();
        (elapsed_ns.min(cpu_ns.saturating_sub(self.cpu_ns)), Self { at_ns: now_ns, cpu_ns })
    }
}

/// Whether the guest that this thread polls has to let other guests go on. Each tick asks, and [gives way](yield_to_workers) to
/// more important threads in any case.
pub(crate) fn is_turn_over() -> bool {
    let (end_ns, _) = TURN.get();
    let over = clock_ns() >= end_ns;
    TURN.set((end_ns, over));
    yield_to_workers();
    over
}

/// Returns the CPU time of the guest that this thread polls, since the start of the poll or the previous call in it.
pub(crate) fn take_polled_ns() -> u64 {
    let reading = Reading { at_ns: clock_ns(), cpu_ns: thread_cpu_ns() };
    reading.cpu_ns.saturating_sub(READING.replace(reading).cpu_ns)
}

/// What came of one poll of a guest.
pub(crate) struct Slice<T> {
    pub(crate) result: Poll<T>,
    /// How long its container must pause.
    pub(crate) pause: Option<Duration>,
    /// It would have gone on.
    pub(crate) cut: bool,
    /// The CPU time that it took.
    pub(crate) spent_ns: u64,
    /// How long its thread waited for a processor meanwhile.
    pub(crate) waited_ns: u64,
}

/// Polls a guest once, at its container's cost, and cuts it off when it has computed for `turn_ns`.
pub(crate) fn slice<F: Future>(
    guest: Pin<&mut F>,
    turn_ns: u64,
    cpu: &Arc<Cpu>,
    ticker: &Ticker,
    cx: &mut Context<'_>,
) -> Slice<F::Output> {
    let file_threads = cpu.file_threads();
    if cpu.file_threads.is_some() && file_threads.is_none() {
        // The container has exited, and the guest's task is about to be aborted. Its timers would panic.
        return Slice { result: Poll::Pending, pause: None, cut: false, spent_ns: 0, waited_ns: 0 };
    }
    let _entered = file_threads.as_ref().map(|threads| threads.handle().enter());
    let began_ns = clock_ns();
    TURN.set((began_ns + turn_ns, false));
    let reading = READING.get().renewed(began_ns, thread_cpu_ns);
    READING.set(reading);
    let computing = ticker.computing();
    // SAFETY: this task runs the guest, and is not called from one.
    let result = unsafe { with_sponsor(&|| cpu.clone() as Arc<dyn Sponsor>, || coalesce_writes(|| guest.poll(cx))) };
    drop(computing);
    let now_ns = clock_ns();
    let (spent_ns, reading) = reading.spent_since(began_ns, now_ns, thread_cpu_ns);
    READING.set(reading);
    let waited_ns = (now_ns - began_ns).saturating_sub(spent_ns);
    let spent_ns = spent_ns + dhow_host::take_delegated_cpu_ns();
    let pause = cpu.charge(spent_ns, now_ns);
    Slice { result, pause, cut: TURN.get().1, spent_ns, waited_ns }
}

/// A guest's future: each poll is metered, and none happens while the container has to pause.
pub(crate) struct Metered<F: Future> {
    meter: Arc<Meter>,
    /// Its container pauses.
    pause: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    /// It was cut, and its container had so much to forget then.
    cut: Option<u64>,
    /// It was cut and goes on for now, although its container has to pause.
    overdraws: bool,
    place: Place<F>,
}

/// What meters a container's guests. One reference count covers it, because all threads contend for each one.
pub(crate) struct Meter {
    pub(crate) cpu: Arc<Cpu>,
    pub(crate) ticker: Arc<Ticker>,
    pub(crate) lane: Arc<Lane>,
}

enum Place<F: Future> {
    /// It is polled where this future is.
    Here(Pin<Box<F>>),
    /// It computes in the slow lane.
    Lane(LaneTask<F>),
    /// It has come to its end.
    Gone,
}

impl<F> Metered<F>
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    pub(crate) fn new(guest: F, meter: Arc<Meter>) -> Self {
        Self { meter, pause: None, cut: None, overdraws: false, place: Place::Here(Box::pin(guest)) }
    }

    /// Ready when the container need not pause (any more).
    fn poll_paid(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let pause = match &mut self.pause {
            Some(pause) => pause,
            None if self.meter.cpu.debt(clock_ns).is_none() && self.meter.cpu.turns.available_permits() > 0 => {
                return Poll::Ready(());
            }
            none => {
                let cpu = self.meter.cpu.clone();
                none.insert(Box::pin(async move { cpu.pay().await }))
            }
        };
        ready!(pause.as_mut().poll(cx));
        self.pause = None;
        Poll::Ready(())
    }
}

impl<F> Future for Metered<F>
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = &mut *self;
        loop {
            match std::mem::replace(&mut this.place, Place::Gone) {
                Place::Gone => return Poll::Pending,
                Place::Lane(mut away) => {
                    let Poll::Ready(back) = away.poll_return(cx) else {
                        this.place = Place::Lane(away);
                        return Poll::Pending;
                    };
                    match back {
                        Some(LaneReturn::Done(output)) => return Poll::Ready(output),
                        Some(LaneReturn::Panicked(panic)) => resume_unwind(panic),
                        Some(LaneReturn::Again(guest, signal, pause)) => {
                            this.place = Place::Here(guest);
                            if pause.is_none() && signal.is_quiet(cx) {
                                return Poll::Pending;
                            }
                        }
                        // The engine is going, and with it all guests.
                        None => return Poll::Pending,
                    }
                }
                Place::Here(guest) => {
                    if !std::mem::take(&mut this.overdraws) && this.poll_paid(cx).is_pending() {
                        this.place = Place::Here(guest);
                        return Poll::Pending;
                    }
                    if this.meter.cpu.is_hot(clock_ns) {
                        this.place = Place::Lane(this.meter.lane.enter(guest, &this.meter.cpu, &this.meter.ticker, cx));
                        continue;
                    }
                    if let Some(done) = slice_here(guest, this, cx) {
                        return done;
                    }
                }
            }
        }
    }
}

/// Polls a guest here; `None` when there is more to do at once.
fn slice_here<F>(mut guest: Pin<Box<F>>, this: &mut Metered<F>, cx: &mut Context<'_>) -> Option<Poll<F::Output>>
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    if let Some(left) = this.cut.take() {
        this.meter.cpu.keep_heat(left, clock_ns());
    }
    let Slice { result, pause, cut, .. } = slice(guest.as_mut(), TURN_NS, &this.meter.cpu, &this.meter.ticker, cx);
    if result.is_ready() {
        return Some(result);
    }
    let pauses = this.meter.cpu.pauses(pause, cut);
    this.cut = (cut && !pauses).then(|| this.meter.cpu.heat_left(clock_ns()));
    this.overdraws = cut && pause.is_some() && !pauses;
    this.place = Place::Here(guest);
    // A guest that was cut has woken this task already, and goes on in its own turn, or in the lane. One that waits is
    // woken by what it waits for; its pause is looked at then.
    if cut && (pauses || this.meter.cpu.is_hot(clock_ns)) { None } else { Some(Poll::Pending) }
}

/// Nanoseconds since this process first asked; never 0.
pub(crate) fn clock_ns() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed().as_nanos() as u64 + 1
}

/// CPU time of the calling thread.
fn thread_cpu_ns() -> u64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

#[cfg(test)]
mod tests {
    use dhow_host::MemoryTally;

    use super::*;
    use crate::host_file_threads::FileThreadsByDirectory;

    const MS: u64 = 1_000_000;

    #[test]
    fn a_limit_can_change_while_something_is_owed() {
        let ms = |n: u64| Some(Duration::from_millis(n));
        let cpu = Cpu::new((None, None), None, None);
        assert_eq!((cpu.charge(1_000 * MS, MS), cpu.debt(|| MS)), (None, None), "without a limit");
        cpu.set_limit(Some(100), MS);
        assert_eq!(cpu.charge(30 * MS, MS), ms(200), "20 ms beyond the burst");
        cpu.set_limit(Some(400), MS);
        assert_eq!(cpu.debt(|| MS), ms(50));
        cpu.set_limit(Some(200), 26 * MS);
        assert_eq!(cpu.debt(|| 26 * MS), ms(50), "half of it was paid at the higher rate");
        cpu.set_limit(None, 26 * MS);
        assert_eq!((cpu.debt(|| 27 * MS), cpu.charge(1_000 * MS, 27 * MS)), (None, None));
    }

    #[test]
    fn containers_of_a_pod_share_its_limit() {
        let pod = Arc::new(PodUsage { memory: Arc::new(MemoryTally::new(None)), cpu: CpuLimit::at(100, MS).into() });
        let container = |limit| Cpu::new((None, limit), Some(pod.clone()), None);
        let one = container(None);
        let other = container(None);
        assert_eq!(one.charge(10 * MS, MS), None, "the burst is one for both");
        assert_eq!(other.charge(10 * MS, MS), Some(Duration::from_millis(100)));
        assert_eq!(one.debt(|| 51 * MS), Some(Duration::from_millis(50)));
        assert_eq!((one.debt(|| 101 * MS), other.debt(|| 101 * MS)), (None, None));
        assert_eq!(other.throttling().throttled, 2);
    }

    #[tokio::test]
    async fn guests_go_on_in_their_order() {
        let cpu = Cpu::new((None, Some(500)), None, None);
        cpu.charge(60 * MS, clock_ns());
        let order = parking_lot::Mutex::new(Vec::new());
        let came = 0..200;
        let guests = came.map(|guest| {
            let cpu = &cpu;
            let order = &order;
            async move {
                cpu.pay().await;
                cpu.charge(MS / 5, clock_ns());
                order.lock().push(guest);
            }
        });
        futures_util::future::join_all(guests).await;
        let order = order.into_inner();
        let late = order.iter().enumerate().map(|(place, guest)| place.abs_diff(*guest)).max();
        assert!(late < Some(40), "{order:?}");
    }

    #[test]
    fn a_short_poll_asks_no_clock_of_the_kernel_and_a_long_one_pays_what_it_used() {
        let never = || unreachable!("a system call");
        let read = Reading { at_ns: MS, cpu_ns: 7 * MS };
        assert_eq!(read.renewed(MS + READING_MAX_NS, never), read);
        assert_eq!(read.spent_since(MS, MS + SHORT_NS, never), (SHORT_NS, read));
        let later = read.renewed(2 * MS, || 8 * MS);
        assert_eq!(later, Reading { at_ns: 2 * MS, cpu_ns: 8 * MS });
        // It went on for 5 ms and had the processor for 3.
        let end = Reading { at_ns: 7 * MS, cpu_ns: 11 * MS };
        assert_eq!(later.spent_since(2 * MS, 7 * MS, || 11 * MS), (3 * MS, end));
        // What others used between the reading and the poll is not the guest's.
        assert_eq!(read.spent_since(MS + 100_000, MS + 200_000, || 7 * MS + 200_000).0, 100_000);
    }

    #[test]
    fn a_guest_is_cut_off_at_the_first_tick_after_its_turn() {
        let cpu = Cpu::new((None, None), None, None);
        let ticker = Ticker::start().unwrap();
        let mut cx = Context::from_waker(std::task::Waker::noop());
        let mut poll = |turn_ns, ticks: u32| {
            let mut guest = std::pin::pin!(std::future::poll_fn(|_| {
                let over = (0..ticks).any(|_| is_turn_over());
                if over { Poll::Pending } else { Poll::Ready(()) }
            }));
            let Slice { result, cut, .. } = slice(guest.as_mut(), turn_ns, &cpu, &ticker, &mut cx);
            (result, cut)
        };
        assert_eq!(poll(0, 1), (Poll::Pending, true));
        assert_eq!(poll(60_000 * MS, 3), (Poll::Ready(()), false), "ticks alone do not cut it off");
        assert_eq!(poll(0, 0), (Poll::Ready(()), false), "nor does its turn's end without one");
        ticker.stop();
    }

    #[tokio::test]
    async fn a_task_that_a_guest_starts_is_charged_to_its_container() {
        let cpu = Cpu::new((None, None), None, None);
        let ticker = Ticker::start().unwrap();
        let compute = async {
            let end_ns = thread_cpu_ns() + 6 * MS;
            while thread_cpu_ns() < end_ns {}
        };
        let guest = std::pin::pin!(async { Some(dhow_host::sponsored(compute)) });
        let mut cx = Context::from_waker(std::task::Waker::noop());
        let Poll::Ready(Some(task)) = slice(guest, TURN_NS, &cpu, &ticker, &mut cx).result else { panic!("it waits") };
        let before_ns = cpu.used_ns();
        task.await;
        assert!(cpu.used_ns() - before_ns >= 5 * MS);
        ticker.stop();
    }

    #[tokio::test]
    async fn a_guest_is_polled_only_while_its_runtime_is_alive() {
        let threads = Arc::new(FileThreadsByDirectory::new(None).open("default", Vec::new()).unwrap());
        let cpu = Cpu::new((None, None), None, Some(Arc::downgrade(&threads)));
        let ticker = Ticker::start().unwrap();
        let mut guest = std::pin::pin!(async {
            // The container exits during the first poll.
            drop(threads);
            assert!(cpu.file_threads().is_some(), "the poll keeps the runtime alive");
            sleep(Duration::from_secs(3600)).await;
        });
        // The shutdown fires the timer, which wakes this task for the second poll.
        let mut polls = 0;
        std::future::poll_fn(|cx| {
            assert!(slice(guest.as_mut(), TURN_NS, &cpu, &ticker, cx).result.is_pending());
            assert!(cpu.file_threads().is_none(), "a waiting guest does not keep the threads");
            polls += 1;
            if polls == 2 { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        ticker.stop();
    }

    #[test]
    fn long_polls_make_a_container_hot_and_rest_cools_it() {
        let cpu = Cpu::new((None, None), None, None);
        let hot = |at: u64| cpu.is_hot(|| at);
        assert!(!hot(1));
        cpu.heat(5 * MS, 10 * MS);
        assert!(hot(10 * MS) && hot(17 * MS));
        assert!(!hot(19 * MS), "an eighth of a CPU is forgotten");
        // 1 ms each 8 ms never counts up.
        for turn in 0..100 {
            cpu.heat(MS, (100 + turn * 8) * MS);
        }
        assert!(!hot(900 * MS));
        // 4 of 5 ms do.
        for turn in 0..10 {
            cpu.heat(4 * MS, (1000 + turn * 5) * MS);
        }
        assert!(hot(1050 * MS));
        // Nor is it forgotten while a guest that was cut waits for its turn.
        cpu.heat(3 * MS, 1300 * MS);
        let left = cpu.heat_left(1300 * MS);
        assert!(!hot(1300 * MS));
        cpu.keep_heat(left, 1500 * MS);
        cpu.heat(3 * MS, 1503 * MS);
        assert!(hot(1503 * MS));
        // However long it was, it is forgotten soon.
        cpu.heat(60_000 * MS, 2000 * MS);
        assert!(hot(2150 * MS) && !hot(2200 * MS));
    }
}
