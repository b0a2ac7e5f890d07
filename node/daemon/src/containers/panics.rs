//! Converts a panic in a Pod's task into a failure that is reported to the agent.

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;

/// Awaits `work` and reports a panic as a failure, so that a bug never leaves a Pod waiting for a result.
pub(crate) async fn catch_panic<T, E>(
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
        let fault = catch_panic::<(), _>(panics, PullFault::Failed).await.unwrap_err();
        assert!(matches!(fault, PullFault::Failed(why) if why.contains("see its log")));
    }
}
