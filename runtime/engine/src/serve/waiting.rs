//! Releases the unwritten pages of an instance while it waits, as for the next event of a stream.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use dhow_host::Pages;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

/// The wait after which an instance that has begun its response releases its pages.
const STREAM_WAIT: Duration = Duration::from_millis(50);
/// The same before the response. Ordinary requests thus keep the room that they were admitted with.
const REQUEST_WAIT: Duration = Duration::from_secs(1);
/// Waits after a long one that release the pages at once, so that many streams can take turns quickly.
const EAGER_WAITS: u32 = 8;
/// The timeout of a woken instance's wait for memory. Idle instances, which may hold it, end sooner.
const RETAKE_MAX: Duration = Duration::from_secs(30);

/// Tells a wake-up of the call from other polls of its task.
#[derive(Default)]
struct Signal(Mutex<(bool, Option<Waker>)>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        let task = std::mem::replace(&mut *self.0.lock(), (true, None)).1;
        task.into_iter().for_each(Waker::wake);
    }
}

impl Signal {
    /// Waits for a wake-up. It always yields first, so that a call that has yielded does so for its task too.
    async fn woken(&self) {
        let mut is_first = true;
        poll_fn(|cx| {
            let (is_woken, task) = &mut *self.0.lock();
            if !std::mem::take(&mut is_first) && *is_woken {
                return Poll::Ready(());
            }
            *task = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

/// Runs a call into the instance that has these pages.
pub(super) async fn releasing(
    pages: &Pages,
    has_responded: impl Fn() -> bool,
    call: impl Future<Output = wasmtime::Result<()>>,
) -> wasmtime::Result<()> {
    let mut call = pin!(call);
    let signal = Arc::<Signal>::default();
    let mut eager_waits = 0;
    let waker = Waker::from(signal.clone());
    loop {
        let poll = |cx: &mut Context<'_>| {
            *signal.0.lock() = (false, Some(cx.waker().clone()));
            Poll::Ready(call.as_mut().poll(&mut Context::from_waker(&waker)))
        };
        if let Poll::Ready(result) = poll_fn(poll).await {
            return result;
        }
        let mut woken = pin!(signal.woken());
        let began = Instant::now();
        let patience = if has_responded() { STREAM_WAIT } else { REQUEST_WAIT };
        if eager_waits > 0 && !signal.0.lock().0 {
            eager_waits -= 1;
        } else if timeout(patience, &mut woken).await.is_ok() {
            continue;
        }
        pages.release();
        woken.await;
        if began.elapsed() >= patience {
            eager_waits = EAGER_WAITS;
        }
        pages.retake(Instant::now() + RETAKE_MAX).await?;
    }
}
