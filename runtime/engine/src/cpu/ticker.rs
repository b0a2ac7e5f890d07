//! Epoch ticker: one thread that interrupts guests at each tick. It sleeps while no guest computes, so that an idle node
//! does not wake up 200 times a second.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;
use wasmtime::EngineWeak;

use crate::cpu::balance::BALANCE_INTERVAL;

/// How often guests look whether their turn is over. It costs 0.1 % of a core.
const TICK: Duration = Duration::from_millis(5);
/// How often they do while one computes in the slow lane, which lets the others have the processor then. It costs 3 % of a
/// core; at 1 ms it would be half of that, and a neighbour's p99 up to twice what it is without anybody computing.
const LANE_TICK: Duration = Duration::from_micros(500);

/// Counts the guests that compute right now.
pub(crate) struct Ticker {
    computing: AtomicUsize,
    /// How many of them do so in the slow lane.
    in_lane: AtomicUsize,
    parked: AtomicBool,
    stopped: AtomicBool,
    engines: Mutex<Vec<EngineWeak>>,
    look: Notify,
    thread: std::sync::OnceLock<Thread>,
}

impl Ticker {
    pub(crate) fn start() -> std::io::Result<Arc<Self>> {
        let ticker = Arc::new(Self {
            computing: AtomicUsize::new(0),
            in_lane: AtomicUsize::new(0),
            parked: AtomicBool::new(false),
            stopped: AtomicBool::new(false),
            engines: Mutex::default(),
            look: Notify::new(),
            thread: std::sync::OnceLock::new(),
        });
        let for_thread = ticker.clone();
        let handle = thread::Builder::new().name("dhow-epochs".to_owned()).spawn(move || for_thread.run())?;
        ticker.thread.get_or_init(|| handle.thread().clone());
        Ok(ticker)
    }

    /// From now on, this engine's epochs move on too.
    pub(crate) fn add(&self, engine: EngineWeak) {
        self.engines.lock().push(engine);
    }

    /// A guest begins to compute; it stops when the guard is dropped.
    pub(crate) fn computing(&self) -> Computing<'_> {
        self.computing.fetch_add(1, Ordering::SeqCst);
        if self.parked.load(Ordering::SeqCst) && self.parked.swap(false, Ordering::SeqCst) {
            self.wake();
        }
        Computing(self)
    }

    /// A guest has the slow lane's thread; it leaves that when the guard is dropped.
    pub(crate) fn in_lane(&self) -> InLane<'_> {
        self.in_lane.fetch_add(1, Ordering::Relaxed);
        InLane(self)
    }

    /// Waits for the end of the next [`BALANCE_INTERVAL`] at which guests are running.
    pub(crate) async fn balance_due(&self) {
        self.look.notified().await;
    }

    /// Ends the thread.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::SeqCst);
        self.wake();
    }

    fn wake(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    fn run(&self) {
        let mut next = Instant::now() + TICK;
        let mut look = next;
        while !self.stopped.load(Ordering::SeqCst) {
            thread::sleep(next.saturating_duration_since(Instant::now()));
            self.engines.lock().retain(|engine| {
                let engine = engine.upgrade();
                engine.iter().for_each(wasmtime::Engine::increment_epoch);
                engine.is_some()
            });
            if next >= look {
                look = next + BALANCE_INTERVAL;
                self.look.notify_one();
            }
            next += if self.in_lane.load(Ordering::Relaxed) > 0 { LANE_TICK } else { TICK };
            if self.computing.load(Ordering::SeqCst) == 0 {
                self.park();
                // Whoever has woken it has begun just now, and has a whole tick.
                next = Instant::now() + TICK;
            }
            // When the machine was too busy to run this thread, ticks are not caught up.
            next = next.max(Instant::now());
        }
    }

    fn park(&self) {
        self.parked.store(true, Ordering::SeqCst);
        // A guest that began before it could see the flag is seen here; one that begins later wakes the thread.
        while self.parked.load(Ordering::SeqCst)
            && self.computing.load(Ordering::SeqCst) == 0
            && !self.stopped.load(Ordering::SeqCst)
        {
            thread::park();
        }
        self.parked.store(false, Ordering::SeqCst);
    }
}

/// A guest computes as long as this lives.
pub(crate) struct Computing<'a>(&'a Ticker);

impl Drop for Computing<'_> {
    fn drop(&mut self) {
        self.0.computing.fetch_sub(1, Ordering::SeqCst);
    }
}

/// A guest computes in the slow lane as long as this lives.
pub(crate) struct InLane<'a>(&'a Ticker);

impl Drop for InLane<'_> {
    fn drop(&mut self) {
        self.0.in_lane.fetch_sub(1, Ordering::Relaxed);
    }
}
