//! Runs the system calls of one device, which can block for any length of time.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::fault::Fault;

/// Maximum time that a call waits for earlier ones. Then it fails without having started.
const TURN_MAX: Duration = Duration::from_secs(1);
/// Maximum time that a caller waits for the driver. The largest transfer takes 3.7 s on a bus of 10 kHz.
const CALL_MAX: Duration = Duration::from_secs(5);

/// Runs calls one after another, so that a driver that hangs occupies one blocking thread at most.
#[derive(Default)]
pub(super) struct Worker {
    turn: Arc<Mutex<()>>,
    /// The start of the latest call.
    began: parking_lot::Mutex<Option<Instant>>,
}

impl Worker {
    /// Runs `call` on a blocking thread. Once it has started, it runs to its end even if the caller gives up.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        let turn = timeout(TURN_MAX, self.turn.clone().lock_owned()).await.map_err(|_| Fault::Occupied)?;
        *self.began.lock() = Some(Instant::now());
        let running = dhow_tasks::spawn_blocking(move || {
            let _turn = turn;
            call()
        });
        let ended = timeout(CALL_MAX, running).await.map_err(|_| Fault::TimedOut)?;
        ended.unwrap_or_else(|_| Err(Fault::Other("the call of its driver panicked".into())))
    }

    /// Runs a health check. It passes without running if the device is merely at work, but not if a call hangs.
    pub(super) async fn check(&self, call: impl FnOnce() -> Result<(), Fault> + Send + 'static) -> Result<(), Fault> {
        match self.run(call).await {
            Err(Fault::Occupied) if self.began.lock().is_some_and(|began| began.elapsed() < CALL_MAX) => Ok(()),
            checked => checked,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_driver_that_hangs_or_panics_costs_one_call() {
        let worker = Worker::default();
        let barrier = Arc::new(Barrier::new(2));
        let in_driver = barrier.clone();
        // A paused clock does not advance by itself while a blocking thread runs.
        let hung = worker.run(move || Ok(in_driver.wait().is_leader()));
        let check = async || tokio::join!(biased; worker.check(|| Ok(())), tokio::time::advance(2 * TURN_MAX)).0;
        let meanwhile = async {
            let checked = check().await;
            tokio::time::advance(2 * CALL_MAX).await;
            checked
        };
        let (hung, early_check) = tokio::join!(biased; hung, meanwhile);
        let (next, ()) = tokio::join!(biased; worker.run(|| Ok(())), tokio::time::advance(2 * TURN_MAX));
        let late_check = check().await;
        barrier.wait();
        assert_eq!(hung, Err(Fault::TimedOut));
        assert_eq!(next, Err(Fault::Occupied));
        assert_eq!(early_check, Ok(()), "a long transfer is no fault");
        assert_eq!(late_check, Err(Fault::Occupied));

        assert!(matches!(worker.run::<()>(|| panic!("on purpose")).await, Err(Fault::Other(_))));
        assert_eq!(worker.run(|| Ok(1)).await, Ok(1));
    }
}
