//! Tells the agent how the work of containers ends, from a failure until the agent's verdict on it has expired.

use dhow_agent::Degradation;
use dhow_engine::Container;
use dhow_health::phrase::Phrase;
use dhow_health::work::{EXPIRY_MS, Outcomes, Work};
use dhow_runtime_contract::{EntryPoint, Finished, Usage};
use dhow_switch::{ClientReading, Connections, Failure, PodNet, Refusal};
use dhow_types::Time;

use crate::sandbox::listeners;

/// The counts of a container at its previous sample.
#[derive(Clone, Default)]
pub(super) struct OutcomeMeter {
    requests: Finished,
    messages: Finished,
    calls: Finished,
    dials: Outcomes,
    /// Connections of other protocols. The unread ones count as failed.
    opaque: Outcomes,
    unanswered: u64,
    failed_at: Option<Time>,
}

impl OutcomeMeter {
    pub(super) fn sample(
        &mut self,
        at: Time,
        container: &Container,
        usage: &Usage,
        clients: &ClientReading,
        net: Option<&PodNet>,
    ) -> Vec<Degradation> {
        let connections = net.map(PodNet::take_connections).unwrap_or_default();
        let responses = Finished { succeeded: clients.outcomes.succeeded, failed: clients.outcomes.failed };
        let since = |known: &mut Finished, now: Finished| {
            let before = std::mem::replace(known, now);
            Outcomes { succeeded: now.succeeded - before.succeeded, failed: now.failed - before.failed }
        };
        let requests = since(&mut self.requests, responses).plus(self.unread_connections(clients));
        let messages = since(&mut self.messages, usage.events);
        let calls = since(&mut self.calls, usage.calls);
        let mut dials = clients.dials.minus(std::mem::replace(&mut self.dials, clients.dials));
        // A lost broker has a condition of its own.
        if dials.failed > 0 && container.lost_subscription().is_some() {
            dials.failed = 0;
        }
        let has_fault = std::mem::replace(&mut self.unanswered, usage.http_failures) != usage.http_failures;
        if requests.failed + messages.failed + calls.failed + dials.failed + u64::from(connections.refused) > 0 {
            self.failed_at = Some(at);
        }
        if self.failed_at.is_none_or(|failed| at.ms_since(failed) >= EXPIRY_MS) {
            return Vec::new();
        }
        let error = container.last_fault().filter(|_| has_fault).map(|fault| fault.message);
        let error = error.unwrap_or_else(|| describe(clients.last_failure));
        let call = container.last_failed_call().filter(|_| calls.failed > 0).unwrap_or_default();
        let dial = container.clients().last_failed_dial();
        // A failed call explains the failed work only if there is one for each item.
        let items = (requests.failed + messages.failed).max(1);
        let cause = [(calls, &call), (dials, &dial)].into_iter().find(|(outcomes, _)| outcomes.failed >= items);
        let error = cause.map_or_else(|| error.clone(), |(_, cause)| format!("{error}, after {cause}"));
        let work = [
            (Work::Requests, requests, container.clients().take_first_failure(), error.clone()),
            (Work::Messages, messages, None, error),
            (Work::Calls, calls, None, call),
            (Work::Dials, dials, None, dial),
        ];
        let work = work.into_iter().filter(|(_, outcomes, ..)| outcomes.total() > 0);
        work.map(|(work, outcomes, first_failure, error)| Degradation::Worked { work, outcomes, first_failure, error })
            .chain(net.and_then(|net| connected(connections, net, container.entry())))
            .collect()
    }

    /// Returns the new connections of other protocols, once the program has left one unread. Each counts as a request.
    fn unread_connections(&mut self, clients: &ClientReading) -> Outcomes {
        let now = Outcomes { succeeded: clients.opaque.map_or(0, |it| it.begun), failed: clients.unread_opaque };
        let new = now.minus(std::mem::replace(&mut self.opaque, now));
        if now.failed > 0 { new } else { Outcomes::default() }
    }
}

fn describe(failure: Option<Failure>) -> String {
    match failure {
        Some(Failure::Status(status)) => format!("the program responded with status {status}"),
        Some(Failure::Dropped) => "the program closed the connection without a response".to_owned(),
        Some(Failure::Cut) => "the response ended before its body was complete".to_owned(),
        Some(Failure::Unread) => "the program accepted the connection, but did not read the request".to_owned(),
        Some(Failure::Spun) => "the handler still computed long after its client had left".to_owned(),
        Some(Failure::Unfinished) => "the handler did not finish its work after the response".to_owned(),
        None => "the handler failed".to_owned(),
    }
}

fn connected(connections: Connections, net: &PodNet, entry: EntryPoint) -> Option<Degradation> {
    let Connections { accepted, refused, first_refusal, refused_port: port, refusal } = connections;
    let outcomes = Outcomes { succeeded: accepted.into(), failed: refused.into() };
    let error = match refusal {
        _ if refused == 0 => String::new(),
        Refusal::NoListener => {
            format!("nothing listens on port {port}{}", listeners::elsewhere(&net.listeners(), port))
        }
        Refusal::OnLoopback => format!("the program listens on port {port} only at its loopback address"),
        Refusal::NotAccepting => {
            format!("the program listens on port {port}, but {} connections in time", Phrase::NotAccepting)
        }
    };
    let has_listener = refusal != Refusal::NoListener;
    let is_handler = entry != EntryPoint::Command;
    let connected = Degradation::Connected { outcomes, first_refusal, port, has_listener, is_handler, error };
    (outcomes.total() > 0).then_some(connected)
}
