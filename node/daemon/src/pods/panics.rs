//! Converts a panic in a Pod's task into a failure that is reported to the agent.

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;

/// Awaits `work`. A panic is a fault of ours and must not leave a pod without an answer: it is told as a failure.
pub(crate) async fn or_fault<T, E>(
    work: impl Future<Output = Result<T, E>>,
    fault: impl FnOnce(String) -> E,
) -> Result<T, E> {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(|_| {
        tracing::error!("an agent task panicked");
        Err(fault("internal error in the node's agent; see its log".to_owned()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_agent::PullFault;

    #[tokio::test]
    async fn a_panic_is_a_failure_that_is_told() {
        let panics = async { panic!("on purpose") };
        let fault = or_fault::<(), _>(panics, PullFault::Failed).await.unwrap_err();
        assert!(matches!(fault, PullFault::Failed(why) if why.contains("see its log")));
    }
}
