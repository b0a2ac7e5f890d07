//! Pods whose node cannot confirm that clients are served.

use crate::report::{Problem, View};
use crate::snapshot::{Snapshot, condition};
use dhow_api::{Tree, meta};
use dhow_health::clients::{CONDITION, Doubt};

/// Returns the warning for a Pod whose clients no longer wait for it.
pub(super) fn giving_up(pod: &Tree) -> Option<Problem> {
    let (_, state) = doubt(pod).filter(|(doubt, _)| *doubt == Doubt::ClientsGiveUp)?;
    let next = "The program has become slow, or hangs. Read its log, and check its load and what it depends on.";
    Some(Problem::warning("ClientsGiveUp", "Clients give up waiting").stated_in(state).next(next).view(View::Logs))
}

/// Returns the note for any other doubt, which may be normal for the workload.
pub(super) fn unconfirmed(cluster: &Snapshot, pod: &Tree) -> Option<Problem> {
    let (doubt, state) = doubt(pod)?;
    let note = match doubt {
        Doubt::ClientsGiveUp => return None,
        Doubt::NotListening if cluster.age_ms(state, "lastTransitionTime") < super::GRACE_MS => return None,
        Doubt::NotListening => Problem::expected("NotListening", "Does not listen on its port").next(
            "Check that the program listens on its `containerPort`, and on `0.0.0.0` rather than `127.0.0.1`. \
             A rollout in waves or steps waits for that.",
        ),
        Doubt::RequestsAbandoned => Problem::expected("RequestsAbandoned", "Clients leave before the response ends")
            .next("That is normal for long polls and event streams. Otherwise the program is too slow, or hangs."),
        Doubt::Unmeasured => Problem::expected("Unmeasured", "Its errors are not measured").next(
            "Dhow sees only the connections of TLS, HTTP/2 and other protocols. \
             Use a readiness probe that does real work, and the program's own metrics.",
        ),
    };
    Some(note.stated_in(state))
}

fn doubt(pod: &Tree) -> Option<(Doubt, &Tree)> {
    let state = condition(pod, CONDITION, "True")?;
    Some((Doubt::of_reason(meta::text(state, "reason"))?, state))
}
