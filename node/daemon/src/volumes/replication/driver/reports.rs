//! Calls to the control plane about one volume, and the pace of its reports.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dhow_client::ClientError;
use dhow_replication::{Answer, Call, ROUTE, Report, Request};
use dhow_types::{Chain, NodeName};
use tokio::time::Instant;

use super::Context;

/// The longest wait for an answer. It bounds the calls in flight, because a member repeats its request each second.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest interval between two reports that differ only in progress, and between attempts.
const REPORT_REST: Duration = Duration::from_secs(5);
/// The time for which a fault is still reported after the node has started to lead again.
const FAULT_SHOWN: Duration = Duration::from_secs(10);

/// The report that the control plane has accepted, if it has.
pub(super) struct Sent(Option<Report>);

/// Reports changes of the node's state.
pub(super) struct Reporter {
    context: Arc<Context>,
    fault: Option<String>,
    fault_until: Option<Instant>,
    accepted: Option<Report>,
    /// The last attempt.
    tried: Option<(Instant, Report)>,
}

impl Reporter {
    pub(super) fn new(context: Arc<Context>) -> Self {
        Self { context, fault: None, fault_until: None, accepted: None, tried: None }
    }

    pub(super) fn set_fault(&mut self, fault: Option<String>) {
        if let Some(fault) = fault.as_ref().filter(|_| fault != self.fault) {
            tracing::warn!(volume = self.context.settings.volume, fault, "this node's copy of a volume has failed");
        }
        self.context.status.has_fault.store(fault.is_some(), Relaxed);
        (self.fault, self.fault_until) = (fault, None);
    }

    /// Clears the fault unless it recurs, once the claim has had time to show it.
    pub(super) fn forget_fault_later(&mut self) {
        self.fault_until = Some(Instant::now() + FAULT_SHOWN);
    }

    /// Sends the next report even if it is unchanged. The control plane drops reports when roles change, and a restore
    /// brings back old ones.
    pub(super) fn repeat(&mut self) {
        self.accepted = None;
    }

    /// Returns the call that sends the current report, if one is due.
    pub(super) fn due(
        &mut self,
        silent: BTreeSet<NodeName>,
        synced_at: Option<i64>,
    ) -> Option<impl Future<Output = Sent> + use<>> {
        if self.fault_until.is_some_and(|until| until <= Instant::now()) {
            self.set_fault(None);
        }
        let status = &self.context.status;
        let blocked =
            status.blocked.lock().first_key_value().map(|(node, why)| format!("copying to node `{node}`: {why}"));
        let (fault, copies) = (self.fault.clone(), status.behind());
        let report = Report { fault, removed: false, copies, silent, blocked, synced_at };
        let rests = |(at, tried): &(Instant, Report)| {
            at.elapsed() < REPORT_REST
                && (&tried.fault, &tried.silent) == (&report.fault, &report.silent)
                && tried.copies.len() <= report.copies.len()
        };
        if self.accepted.as_ref() == Some(&report) || self.tried.as_ref().is_some_and(rests) {
            return None;
        }
        (self.accepted, self.tried) = (None, Some((Instant::now(), report.clone())));
        let context = self.context.clone();
        Some(async move { Sent(send(&context, report.clone()).await.is_ok().then_some(report)) })
    }

    pub(super) fn sent(&mut self, sent: Sent) {
        self.accepted = sent.0;
    }

    /// Reports the fault that keeps the member from running.
    pub(super) async fn send_fault(&mut self) {
        if let Some(call) = self.due(BTreeSet::new(), None) {
            self.sent(call.await);
        }
    }

    /// Reports that the node has released a deleted volume.
    pub(super) async fn send_removed(&self) {
        let report = Report { removed: true, ..Report::default() };
        deliver(&self.context, None, Some(report), &[403, 404]).await;
    }
}

/// Repeats a call until the control plane answers it, or fails it with one of `final_codes`.
pub(super) async fn deliver(context: &Context, request: Option<Request>, report: Option<Report>, final_codes: &[u16]) {
    let body = Call { volume: context.settings.volume.clone(), request, report };
    let is_final =
        |error: Option<ClientError>| error.is_some_and(|error| final_codes.iter().any(|code| error.is(*code)));
    while call(context, &body).await.is_err_and(|error| !is_final(error)) {
        tokio::time::sleep(REPORT_REST).await;
    }
}

async fn send(context: &Context, report: Report) -> Result<Answer, Option<ClientError>> {
    call(context, &Call { volume: context.settings.volume.clone(), request: None, report: Some(report) }).await
}

/// Posts a call. The error is `None` if the answer is late or unreadable.
pub(super) async fn call(context: &Context, call: &Call) -> Result<Answer, Option<ClientError>> {
    let body = serde_json::to_value(call).map_err(|_| None)?;
    let answer =
        tokio::time::timeout(CALL_TIMEOUT, context.shared.client.create(ROUTE, &body)).await.map_err(|_| None)?;
    let answer = answer
        .inspect_err(|error| tracing::debug!(call.volume, err = %Chain(error), "a call about a volume failed"))?;
    serde_json::from_value(answer).map_err(|_| None)
}
