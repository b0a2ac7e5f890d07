//! Waits for events between the turns of `lib/process/loop.ts`, and drives the futures of native functions.

use futures::FutureExt as _;
use rquickjs::{CatchResultExt as _, Ctx, Function, Object, Persistent, Result};
use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use upstream::internal::get_js_state;
use wasip2::clocks::monotonic_clock::subscribe_instant;
use wasip2::io::poll::Pollable;
use wstd::runtime::{AsyncPollable, WaitFor, block_on};

/// No handle has this id.
const ALARM: u32 = 0;

thread_local! {
    static LOOP: RefCell<Waker> = RefCell::new(Waker::noop().clone());
    /// The handles that the next turn calls.
    static READY: RefCell<Vec<u32>> = const { RefCell::new(Vec::new()) };
    /// The reactor takes a wait only while it is not ready. It then reports it until it is dropped.
    static UNREGISTERED: RefCell<Vec<(Weak<RefCell<WaitFor>>, Waker)>> = const { RefCell::new(Vec::new()) };
}

/// While it is on and its pollable is ready, each turn calls a `Handle`. A call may be spurious.
pub struct Watch {
    wait: Option<Rc<RefCell<WaitFor>>>,
    pollable: AsyncPollable,
    waker: Waker,
}

impl Watch {
    pub fn new(pollable: Pollable, id: u32) -> Self {
        Self { wait: None, pollable: AsyncPollable::new(pollable), waker: Arc::new(HandleId(id)).into() }
    }

    pub fn set(&mut self, on: bool) {
        if !on {
            self.wait = None;
        } else if self.wait.is_none() {
            let wait = self.wait.insert(Rc::new(RefCell::new(self.pollable.wait_for())));
            UNREGISTERED.with_borrow_mut(|waits| waits.push((Rc::downgrade(wait), self.waker.clone())));
        }
    }
}

struct HandleId(u32);

impl Wake for HandleId {
    fn wake(self: Arc<Self>) {
        READY.with_borrow_mut(|ready| ready.push(self.0));
        LOOP.with_borrow(Waker::wake_by_ref);
    }
}

/// Runs until JavaScript exits.
pub fn run() {
    let state = get_js_state();
    let [run, turn, next_turn] = ["run", "turn", "nextTurn"].map(|name| {
        enter(|ctx| Ok(Persistent::save(ctx, ctx.globals().get::<_, Object>("userModule")?.get::<_, Function>(name)?)))
    });
    let mut alarm: Option<(f64, Watch)> = None;
    let turns = poll_fn(|cx| {
        LOOP.with_borrow_mut(|waker| waker.clone_from(cx.waker()));
        let mut ready = READY.take();
        ready.sort_unstable();
        ready.dedup();
        alarm.take_if(|_| ready.first() == Some(&ALARM));
        enter(|ctx| turn.clone().restore(ctx)?.call::<_, ()>((ready,)));
        let has_futures = pin!(state.rt.idle()).poll(cx).is_pending();
        let due_ms: f64 = enter(|ctx| next_turn.clone().restore(ctx)?.call((has_futures,)));
        if due_ms == 0.0 {
            cx.waker().wake_by_ref();
        } else if alarm.as_ref().is_none_or(|(set_ms, _)| due_ms < *set_ms) {
            // An alarm that is too early stays: an empty turn costs less than a new alarm for each request.
            alarm.insert((due_ms, Watch::new(subscribe_instant((due_ms * 1e6) as u64), ALARM))).1.set(true);
        }
        register();
        Poll::<()>::Pending
    });
    block_on(async {
        enter(|ctx| run.restore(ctx)?.call::<_, ()>(()));
        turns.await;
    });
}

fn register() {
    UNREGISTERED.with_borrow_mut(|waits| {
        waits.retain(|(wait, waker)| {
            wait.upgrade().is_some_and(|wait| wait.borrow_mut().poll_unpin(&mut Context::from_waker(waker)).is_ready())
        });
        waits.iter().for_each(|(_, waker)| waker.wake_by_ref());
    });
}

fn enter<T: 'static>(call: impl for<'js> FnOnce(&Ctx<'js>) -> Result<T>) -> T {
    let entered = get_js_state().ctx.with(|ctx| {
        call(&ctx).catch(&ctx).unwrap_or_else(|err| {
            eprintln!("node: the event loop failed: {err}");
            std::process::exit(1)
        })
    });
    entered.now_or_never().expect("only the loop locks the engine")
}
