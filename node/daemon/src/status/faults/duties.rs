//! Shows the node's failing duties as one condition.

use std::collections::BTreeMap;
use std::time::Duration;

use dhow_tasks::Duties;
use tokio::sync::watch;
use tokio::time::sleep;

use super::{DUTY_FAILING, Faults};

const CHECK_EVERY: Duration = Duration::from_secs(5);
/// The time for duties that need the uplink to succeed once it is back. It covers a retry of the OTLP export.
const RECOVERY: Duration = Duration::from_secs(20);
/// Maximum duties that the message describes. It counts the others.
const DESCRIBED_MAX: usize = 8;

/// Never returns. The condition does not change while the node has no link to a control node.
pub(crate) async fn show(records: Vec<Duties>, faults: Faults, mut links: watch::Receiver<usize>) {
    let mut shown = Vec::new();
    let mut _raised = None;
    loop {
        sleep(CHECK_EVERY).await;
        if *links.borrow() == 0 {
            // The sender ends only at the node's stop.
            let _is_linked = links.wait_for(|links| *links > 0).await.is_ok();
            sleep(RECOVERY).await;
            continue;
        }
        let failing: BTreeMap<String, String> = records.iter().flat_map(Duties::failing).collect();
        // The text of an error can differ each time, and each new fault is a write and an event.
        if !failing.keys().eq(&shown) {
            _raised = (!failing.is_empty()).then(|| faults.raise(DUTY_FAILING, "DutyFailed", describe(&failing)));
            shown = failing.into_keys().collect();
        }
    }
}

fn describe(failing: &BTreeMap<String, String>) -> String {
    let mut parts: Vec<String> = failing.values().take(DESCRIBED_MAX).cloned().collect();
    if failing.len() > DESCRIBED_MAX {
        parts.push(format!("and {} more", failing.len() - DESCRIBED_MAX));
    }
    parts.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_lasting_failure_of_a_linked_node_is_a_condition() {
        let duties = Duties::default();
        let faults = Faults::default();
        let links = watch::Sender::new(1);
        let attempt = |is_ok: bool| duties.report("sending", if is_ok { Ok(()) } else { Err("refused") });
        let after = async |seconds: u64| {
            sleep(Duration::from_secs(seconds)).await;
            faults.shown().into_iter().map(|fault| fault.message).collect::<Vec<_>>()
        };
        let steps = async {
            attempt(false);
            assert!(after(11).await.is_empty(), "a brief retry");
            assert_eq!(after(10).await, ["sending failed: refused"]);
            attempt(true);
            assert!(after(6).await.is_empty(), "it works again");

            links.send_replace(0);
            attempt(false);
            assert!(after(3600).await.is_empty(), "the node is offline");
            links.send_replace(1);
            assert!(after(18).await.is_empty(), "the duty has not been retried yet");
            assert_eq!(after(10).await, ["sending failed: refused"]);
        };
        tokio::select! {
            () = show(vec![Duties::default(), duties.clone()], faults.clone(), links.subscribe()) => unreachable!(),
            () = steps => {}
        }
    }
}
