//! The slow lane: low-priority threads for CPU-bound guests.
//!
//! A guest that yields quickly is polled in place on the guest runtime. A CPU-bound guest moves to this lane while it
//! keeps computing, so that it neither delays a neighbor in a worker's queue nor keeps a worker from its timers and
//! sockets. The lane's threads run time slices according to the containers' [`CpuShare`]s, and have a lower priority
//! than the workers, so a neighbor that wakes up preempts them immediately.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use crate::cpu::fair_queue::{CpuShare, FairQueue, Ticket};
use crate::cpu::meter::{Cpu, LANE_TURN_NS, Slice, slice};
use crate::cpu::priority::lower_priority;
use crate::cpu::ticker::Ticker;
use crate::owned_runtime::OwnedRuntime;

/// What wakes a guest that is or was in the lane.
pub(crate) struct Signal {
    /// The task that the guest came from.
    task: Waker,
    woken: AtomicBool,
    /// While the guest is in the lane, its task need not hear of it.
    in_lane: AtomicBool,
}

impl Signal {
    /// Whether the guest, which has come back to the task of this context, need not be polled: nothing has happened
    /// since, and what does will wake this task.
    pub(crate) fn is_quiet(&self, cx: &Context<'_>) -> bool {
        !self.woken.load(Ordering::SeqCst) && self.task.will_wake(cx.waker())
    }

    /// The guest leaves the lane; `false` if it has been woken and may as well go on.
    fn leave(&self) -> bool {
        self.in_lane.store(false, Ordering::SeqCst);
        !self.woken.load(Ordering::SeqCst)
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.woken.store(true, Ordering::SeqCst);
        if !self.in_lane.load(Ordering::SeqCst) {
            self.task.wake_by_ref();
        }
    }
}

/// The lane's queue. Cheap to share.
pub(crate) struct Lane {
    state: Mutex<State>,
    work: Condvar,
    /// For how long its threads could have computed and did not, as others had the processors.
    waited_ns: AtomicU64,
}

#[derive(Default)]
struct State {
    queue: FairQueue<Box<dyn Job>>,
    stopped: bool,
}

/// Something that runs a slice at a time.
trait Job: Send {
    /// Runs one slice; `None` when it has left the lane.
    fn run(self: Box<Self>, lane: &Lane) -> Option<Box<dyn Job>>;
}

/// The outcome with which a guest leaves the lane.
pub(crate) enum LaneReturn<F: Future> {
    /// It has come to its end.
    Done(F::Output),
    /// It waits for something, and wakes by this signal; or it has to pause for its limit.
    Again(Pin<Box<F>>, Arc<Signal>, Option<Duration>),
    /// The host's side of it panicked.
    Panicked(Box<dyn Any + Send>),
}

impl Lane {
    /// Starts as many threads as there are workers. Each keeps the guests' runtime alive until its last poll.
    pub(crate) fn start(threads: usize, runtime: &Arc<OwnedRuntime>) -> std::io::Result<Arc<Self>> {
        let lane = Arc::new(Self { state: Mutex::default(), work: Condvar::new(), waited_ns: AtomicU64::new(0) });
        for number in 0..threads.max(1) {
            let lane = lane.clone();
            let runtime = runtime.clone();
            thread::Builder::new().name(format!("dhow-slow-{number}")).spawn(move || {
                lower_priority();
                let _entered = runtime.handle().enter();
                lane.run();
            })?;
        }
        Ok(lane)
    }

    /// Ends the threads, and what waits.
    pub(crate) fn stop(&self) {
        let left = {
            let mut state = self.state.lock();
            state.stopped = true;
            state.queue.drain()
        };
        self.work.notify_all();
        drop(left);
    }

    /// Takes a guest of the task `cx` over until it waits for something.
    pub(crate) fn enter<F>(
        self: &Arc<Self>,
        guest: Pin<Box<F>>,
        cpu: &Arc<Cpu>,
        ticker: &Arc<Ticker>,
        cx: &Context<'_>,
    ) -> LaneTask<F>
    where
        F: Future + Send + 'static,
        F::Output: Send,
    {
        let (back, reply) = oneshot::channel();
        let ticket = {
            let mut state = self.state.lock();
            let ticket = state.queue.ticket();
            let woken = AtomicBool::new(false);
            let in_lane = AtomicBool::new(true);
            let signal = Arc::new(Signal { task: cx.waker().clone(), woken, in_lane });
            let job = Guest { guest, cpu: cpu.clone(), ticker: ticker.clone(), signal, back };
            if !state.stopped {
                state.queue.enter(ticket, cpu.share().clone(), Box::new(job));
            }
            ticket
        };
        self.work.notify_one();
        cpu.share().join();
        LaneTask { lane: self.clone(), share: cpu.share().clone(), ticket, reply }
    }

    /// For how long its threads have waited for processors since this was asked last.
    pub(crate) fn take_waited_ns(&self) -> u64 {
        self.waited_ns.swap(0, Ordering::Relaxed)
    }

    fn run(&self) {
        while let Some((ticket, share, job)) = self.next() {
            if let Some(job) = job.run(self) {
                let mut state = self.state.lock();
                if !state.stopped {
                    state.queue.push(ticket, share, job);
                }
            }
        }
    }

    fn next(&self) -> Option<(Ticket, Arc<CpuShare>, Box<dyn Job>)> {
        let mut state = self.state.lock();
        loop {
            if state.stopped {
                return None;
            }
            if let Some(next) = state.queue.pop() {
                return Some(next);
            }
            self.work.wait(&mut state);
        }
    }
}

/// A guest in the lane. Dropping this cancels it: immediately if it is queued, otherwise at the end of its slice.
pub(crate) struct LaneTask<F: Future> {
    lane: Arc<Lane>,
    share: Arc<CpuShare>,
    ticket: Ticket,
    reply: oneshot::Receiver<LaneReturn<F>>,
}

impl<F: Future> LaneTask<F> {
    /// Waits until the guest leaves the lane.
    pub(crate) fn poll_return(&mut self, cx: &mut Context<'_>) -> Poll<Option<LaneReturn<F>>> {
        // An error means that the lane has been stopped.
        Pin::new(&mut self.reply).poll(cx).map(Result::ok)
    }
}

impl<F: Future> Drop for LaneTask<F> {
    fn drop(&mut self) {
        self.share.leave();
        let left = self.lane.state.lock().queue.remove(self.ticket);
        // Not under the lock: the guest's own destructors run here.
        drop(left);
    }
}

struct Guest<F: Future> {
    guest: Pin<Box<F>>,
    cpu: Arc<Cpu>,
    ticker: Arc<Ticker>,
    signal: Arc<Signal>,
    back: oneshot::Sender<LaneReturn<F>>,
}

impl<F> Job for Guest<F>
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    fn run(mut self: Box<Self>, lane: &Lane) -> Option<Box<dyn Job>> {
        if self.back.is_closed() {
            return None;
        }
        self.signal.in_lane.store(true, Ordering::SeqCst);
        self.signal.woken.store(false, Ordering::SeqCst);
        let waker = Waker::from(self.signal.clone());
        let mut cx = Context::from_waker(&waker);
        let Self { guest, cpu, ticker, .. } = &mut *self;
        let in_lane = ticker.in_lane();
        let ran = catch_unwind(AssertUnwindSafe(|| slice(guest.as_mut(), LANE_TURN_NS, cpu, ticker, &mut cx)));
        drop(in_lane);
        if let Ok(ran) = &ran {
            self.cpu.share().charge(ran.spent_ns);
            lane.waited_ns.fetch_add(ran.waited_ns, Ordering::Relaxed);
        }
        let back = match ran {
            Ok(Slice { result: Poll::Pending, pause, cut, .. }) => {
                let pauses = self.cpu.pauses(pause, cut);
                if !pauses && (cut || !self.signal.leave()) {
                    return (!self.back.is_closed()).then_some(self as Box<dyn Job>);
                }
                self.signal.in_lane.store(false, Ordering::SeqCst);
                let Self { guest, back, signal, .. } = *self;
                // Who does not want it back any more has dropped it with the channel.
                back.send(LaneReturn::Again(guest, signal, pause)).ok();
                return None;
            }
            Ok(Slice { result: Poll::Ready(output), .. }) => LaneReturn::Done(output),
            Err(panic) => LaneReturn::Panicked(panic),
        };
        self.back.send(back).ok();
        None
    }
}
