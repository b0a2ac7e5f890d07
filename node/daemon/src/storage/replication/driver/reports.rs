//! Calls to the control plane about one volume, and the pace of its reports.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dhow_client::ClientError;
use dhow_replication::{Answer, Call, ROUTE, Report, Request};
use dhow_types::{Chain, NodeName};
use tokio::sync::watch;
use tokio::time::Instant;

use super::super::View;
use super::{Context, TICK};

/// The longest wait for an answer. It bounds the calls in flight, because a member repeats its request each second.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest interval between two reports that differ only in progress, and between attempts.
const REPORT_REST: Duration = Duration::from_secs(5);
/// The time for which a fault is still reported after the node has started to lead again.
const FAULT_SHOWN: Duration = Duration::from_secs(10);

/// The findings of the driver and the watchdog, for the next report.
#[derive(Default)]
pub(super) struct Facts {
    fault: Option<String>,
    fault_until: Option<Instant>,
    pub(super) disk_fault: Option<&'static str>,
    pub(super) silent: BTreeSet<NodeName>,
    pub(super) unreachable: BTreeSet<NodeName>,
    pub(super) primary_silent_in: Option<u64>,
    pub(super) synced_at: Option<i64>,
}

impl Context {
    pub(super) fn set_fault(&self, fault: Option<String>) {
        let mut facts = self.facts.lock();
        if let Some(fault) = fault.as_ref().filter(|_| fault != facts.fault) {
            tracing::warn!(volume = self.settings.volume, fault, "this node's copy of a volume has failed");
        }
        (facts.fault, facts.fault_until) = (fault, None);
    }

    /// Clears the fault unless it recurs, once the claim has had time to show it.
    pub(super) fn forget_fault_later(&self) {
        self.facts.lock().fault_until.get_or_insert_with(|| Instant::now() + FAULT_SHOWN);
    }

    fn report(&self) -> Report {
        let mut facts = self.facts.lock();
        if facts.fault_until.is_some_and(|until| until <= Instant::now()) {
            facts.fault = None;
        }
        let Facts { fault, disk_fault, silent, unreachable, primary_silent_in, synced_at, .. } = &*facts;
        let blocked = self.status.blocked.lock();
        Report {
            fault: fault.clone().or(disk_fault.map(str::to_owned)),
            removed: false,
            copies: self.status.behind(),
            silent: silent.clone(),
            unreachable: unreachable.clone(),
            blocked: blocked.first_key_value().map(|(node, why)| format!("copying to node `{node}`: {why}")),
            primary_silent_in: *primary_silent_in,
            synced_at: *synced_at,
        }
    }
}

/// Reports changes of the node's state. It waits for no disk, so it can report one that hangs.
pub(super) async fn run(context: &Context, views: &watch::Receiver<View>) -> Infallible {
    let mut accepted = None;
    let mut tried = None::<(Instant, Report)>;
    loop {
        tokio::time::sleep(TICK).await;
        let report = context.report();
        context.status.has_fault.store(report.fault.is_some(), Relaxed);
        // The control plane drops reports when roles change, and a restore brings back old ones.
        let roles = match &*views.borrow() {
            View::Live(it) if it.members.contains(&context.storage.node) => {
                Some((it.generation, it.epoch, it.restore.is_some(), it.members.clone()))
            }
            _ => None,
        };
        let rests = |(at, tried): &(Instant, Report)| {
            at.elapsed() < REPORT_REST
                && (&tried.fault, &tried.silent) == (&report.fault, &report.silent)
                && tried.primary_silent_in == report.primary_silent_in
                && tried.copies.len() <= report.copies.len()
        };
        let due = roles.map(|roles| (roles, report.clone()));
        if due.is_none() {
            accepted = None;
        } else if due != accepted && !tried.as_ref().is_some_and(rests) {
            tried = Some((Instant::now(), report.clone()));
            accepted = send(context, report).await.ok().and(due);
        }
    }
}

/// Reports that the node has released a deleted volume.
pub(super) async fn send_removed(context: &Context) {
    let report = Report { removed: true, ..Report::default() };
    deliver(context, None, Some(report), &[403, 404]).await;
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
        tokio::time::timeout(CALL_TIMEOUT, context.storage.client.create(ROUTE, &body)).await.map_err(|_| None)?;
    let answer = answer
        .inspect_err(|error| tracing::debug!(call.volume, err = %Chain(error), "a call about a volume failed"))?;
    serde_json::from_value(answer).map_err(|_| None)
}
