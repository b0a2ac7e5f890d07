//! Charges a container for the processor time of preparing the programs that it runs with `exec`.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::container::Container;

/// The processor time that a container owes. Cheap to clone.
#[derive(Clone)]
pub struct CompileAccount {
    container: Container,
    runtime: Handle,
    /// Each unpaid charge holds a receiver.
    unpaid: watch::Sender<()>,
}

impl CompileAccount {
    pub(crate) fn new(container: Container, runtime: Handle) -> Self {
        Self { container, runtime, unpaid: watch::Sender::new(()) }
    }

    /// Adds time to the container's usage, at the rate that its CPU limit allows.
    pub fn charge(&self, time: Duration) {
        let container = self.container.clone();
        let unpaid = self.unpaid.subscribe();
        // The task ends with the container at the latest.
        self.runtime.spawn(dhow_tasks::boxed(async move {
            tokio::select! {
                () = container.cpu().pay_in_installments(time) => {}
                _exit = container.wait() => {}
            }
            drop(unpaid);
        }));
    }

    /// Waits until all charges are paid.
    pub async fn settled(&self) {
        self.unpaid.closed().await;
    }
}
