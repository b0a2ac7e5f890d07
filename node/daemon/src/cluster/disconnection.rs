//! Remembers when and why this node last lost the control plane, for the message of its `Ready` condition.

use std::sync::Arc;

use dhow_types::Time;
use parking_lot::Mutex;

/// Time after a known disconnection in which a disputed status counts as its consequence.
const AFTERMATH_MS: u64 = 60_000;

/// The last disconnection. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct LastDisconnection(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    cause: Option<(Time, String)>,
    /// The last failure to connect again, which shows a wrong clock or certificate.
    dial_error: Option<String>,
    /// The last time at which the node was known to be disconnected.
    noticed: Option<Time>,
}

impl LastDisconnection {
    /// Records the end of the last link.
    pub(crate) fn link_ended(&self, at: Time, why: &str) {
        let cause = Some((at, format!("the last link to a control node ended: {why}")));
        *self.0.lock() = State { cause, dial_error: None, noticed: Some(at) };
    }

    /// Records a failed attempt to connect while there is no link.
    pub(crate) fn dial_failed(&self, at: Time, why: String) {
        let mut state = self.0.lock();
        (state.dial_error, state.noticed) = (Some(why), Some(at));
    }

    /// Records that an earlier agent had registered the Node, with the boot IDs of then and now.
    pub(crate) fn restarted(&self, at: Time, former_boot: &str, boot: &str) {
        let what = if former_boot == boot { "agent" } else { "machine" };
        let mut state = self.0.lock();
        (state.cause, state.noticed) = (Some((at, format!("the {what} was restarted"))), Some(at));
    }

    /// Records that the control plane took the node for lost, unless a known disconnection explains it.
    pub(crate) fn disputed(&self, at: Time) {
        let mut state = self.0.lock();
        if state.noticed.is_none_or(|noticed| at.ms_since(noticed) > AFTERMATH_MS) {
            let cause = Some((at, "the control plane received no heartbeats".to_owned()));
            *state = State { cause, dial_error: None, noticed: Some(at) };
        }
    }

    /// Returns the end of the condition's message, which is empty if the node was never disconnected.
    pub(crate) fn suffix(&self) -> String {
        let state = self.0.lock();
        let Some((at, cause)) = &state.cause else { return String::new() };
        let error = state.dial_error.as_ref().map(|why| format!(" (last error when reconnecting: {why})"));
        format!("; last disconnection, noticed at {}: {cause}{}", at.to_rfc3339(), error.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dispute_does_not_hide_its_cause() {
        let last = LastDisconnection::default();
        let at = Time::from_secs;
        let says = |time: &str, text: &str| {
            assert_eq!(last.suffix(), format!("; last disconnection, noticed at 1970-01-01T00:{time}Z: {text}"));
        };
        last.dial_failed(at(1), "no route".to_owned());
        assert_eq!(last.suffix(), "");
        last.restarted(at(2), "a", "b");
        says("00:02", "the machine was restarted (last error when reconnecting: no route)");
        last.link_ended(at(10), "timed out");
        last.dial_failed(at(600), "expired".to_owned());
        last.disputed(at(610));
        says("00:10", "the last link to a control node ended: timed out (last error when reconnecting: expired)");
        last.disputed(at(900));
        says("15:00", "the control plane received no heartbeats");
    }
}
