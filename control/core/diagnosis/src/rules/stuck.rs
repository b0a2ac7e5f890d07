//! Programs that compute for long without calling the host.

use super::containers;
use crate::report::{Output, Problem, View};
use crate::snapshot::{condition, message};
use dhow_api::{Tree, meta};
use dhow_health::phrase::Container;
use dhow_health::stuck::{CONDITION, Verdict};

/// Explains a server that is stuck. Its failed requests and probes follow from that.
pub(super) fn server(pod: &Tree) -> Option<Problem> {
    let next = "Read the backtrace in the log, and look for an endless loop or a wait for another thread. \
                An `httpGet` liveness probe restarts such a server.";
    explain(pod, Verdict::NotServing, || Problem::error("Stuck", "The server is stuck").next(next))
}

/// Notes another program, which may only be doing its work.
pub(super) fn long_computation(pod: &Tree) -> Option<Problem> {
    let next = "If it should be waiting, read the backtrace in the log, and look for an endless loop or a wait for another thread.";
    explain(pod, Verdict::LongComputation, || {
        Problem::expected("LongComputation", "Computes without a pause").next(next)
    })
}

fn explain(pod: &Tree, verdict: Verdict, problem: impl FnOnce() -> Problem) -> Option<Problem> {
    let state = condition(pod, CONDITION, "True").filter(|state| state["reason"] == verdict.reason())?;
    let mut names = containers::specs(pod).map(|spec| meta::text(spec, "name"));
    let container = names.find(|name| Container(name).begins(message(state)));
    let output = container.map(|name| Output { container: name.to_owned(), previous: false });
    Some(Problem { output, ..problem().stated_in(state).view(View::Logs) })
}
