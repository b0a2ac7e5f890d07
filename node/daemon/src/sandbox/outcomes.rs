//! Tells the agent how the work of containers ends, from a failure until the agent's verdict on it has expired.

use dhow_agent::Degradation;
use dhow_engine::Container;
use dhow_health::work::{EXPIRY_MS, Outcomes, Work};
use dhow_runtime_contract::{Finished, Usage};
use dhow_switch::Connections;
use dhow_types::Time;

/// The counts of a container at its previous sample.
#[derive(Clone, Default)]
pub(super) struct OutcomeMeter {
    requests: Finished,
    messages: Finished,
    calls: Finished,
    unanswered: u64,
    failed_at: Option<Time>,
}

impl OutcomeMeter {
    pub(super) fn sample(
        &mut self,
        at: Time,
        container: &Container,
        usage: &Usage,
        connections: Connections,
    ) -> Vec<Degradation> {
        let since = |known: &mut Finished, now: Finished| {
            let before = std::mem::replace(known, now);
            Outcomes { succeeded: now.succeeded - before.succeeded, failed: now.failed - before.failed }
        };
        let (requests, messages) =
            (since(&mut self.requests, usage.responses), since(&mut self.messages, usage.events));
        let calls = since(&mut self.calls, usage.calls);
        let has_fault = std::mem::replace(&mut self.unanswered, usage.http_failures) != usage.http_failures;
        if requests.failed + messages.failed + calls.failed + u64::from(connections.refused) > 0 {
            self.failed_at = Some(at);
        }
        if self.failed_at.is_none_or(|failed| at.ms_since(failed) >= EXPIRY_MS) {
            return Vec::new();
        }
        let error = container.last_fault().filter(|_| has_fault).map(|fault| fault.message);
        let error = error.unwrap_or_else(|| match usage.last_error_status {
            0 => "the handler hung until after its client had left".to_owned(),
            status => format!("the program responded with status {status}"),
        });
        let call = container.last_failed_call().filter(|_| calls.failed > 0);
        // A failed call explains the failed work only if there is one for each item.
        let explains = calls.failed >= requests.failed + messages.failed;
        let error =
            call.as_ref().filter(|_| explains).map_or_else(|| error.clone(), |call| format!("{error}, after {call}"));
        let work = [
            (Work::Requests, requests, container.take_first_failure(), error.clone()),
            (Work::Messages, messages, None, error),
            (Work::Calls, calls, None, call.unwrap_or_default()),
        ];
        let work = work.into_iter().filter(|(_, outcomes, ..)| outcomes.total() > 0);
        let Connections { accepted, refused, first_refusal, refused_port: port, is_on_loopback } = connections;
        let outcomes = Outcomes { succeeded: accepted.into(), failed: refused.into() };
        let connected =
            (outcomes.total() > 0).then_some(Degradation::Connected { outcomes, first_refusal, port, is_on_loopback });
        work.map(|(work, outcomes, first_failure, error)| Degradation::Worked { work, outcomes, first_failure, error })
            .chain(connected)
            .collect()
    }
}
