//! Rate-limits bucket writes with one token bucket per Pod.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use dhow_types::Uid;

/// How long a pod saves for a token, which pays for a key and so many bytes of values. That makes 200 keys a second, some
/// hundredth of what the control nodes write on a small machine, and 3 MiB; beyond, the pod waits.
const TOKEN: Duration = Duration::from_millis(5);
const TOKEN_BYTES: usize = 16 << 10;
/// What a pod may have saved: a thousand tokens, for programs that write much at a time and seldom.
const SAVED_MAX: Duration = Duration::from_secs(5);

/// For each Pod that wrote recently, the time at which its token bucket is full again.
#[derive(Debug, Default)]
pub(super) struct WriteLimits(BTreeMap<Uid, Instant>);

impl WriteLimits {
    /// Takes the tokens for a change; or takes none and says how long it has to wait, until those before it are paid for.
    /// Who gives up meanwhile owes nothing, or clients that leave early would keep a pod from writing long after.
    pub(super) fn charge(&mut self, pod: &Uid, keys: usize, bytes: usize, now: Instant) -> Duration {
        if !self.0.contains_key(pod) {
            // Who has saved all is as one who never wrote.
            self.0.retain(|_, full| *full > now);
        }
        let full = self.0.entry(pod.clone()).or_insert(now);
        let owed = full.saturating_duration_since(now);
        let wait = owed.saturating_sub(SAVED_MAX);
        if wait.is_zero() {
            let tokens = u32::try_from(keys + bytes / TOKEN_BYTES).unwrap_or(u32::MAX);
            *full = now + owed + TOKEN * tokens;
        }
        wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_that_writes_too_fast_waits_and_no_other_does() {
        let begin = Instant::now();
        let mut paces = WriteLimits::default();
        for (at_ms, pod, keys, bytes, wait_ms) in [
            (0, "a", 999, 0, 0),
            (0, "a", 1, TOKEN_BYTES - 1, 0),
            // Nothing is left, but only who comes next has to wait for it.
            (0, "a", 2, 0, 0),
            (0, "a", 0, 10 * TOKEN_BYTES, 10),
            // Who waits has taken nothing yet.
            (0, "a", 1, 0, 10),
            (0, "b", 1, 0, 0),
            (10, "a", 0, 10 * TOKEN_BYTES, 0),
            (10, "a", 1, 0, 50),
            (60, "a", 1, 0, 0),
            (60, "a", 1, 0, 5),
            (1_065, "a", 200, 0, 0),
            (1_065, "a", 1, 0, 0),
            (1_065, "a", 1, 0, 5),
            (100_000, "a", 1_000, 0, 0),
            (100_000, "a", 1, 0, 0),
            (100_000, "a", 1, 0, 5),
        ] {
            let wait = paces.charge(&Uid::new(pod), keys, bytes, begin + Duration::from_millis(at_ms));
            assert_eq!(wait, Duration::from_millis(wait_ms), "{pod} at {at_ms} ms");
        }
        paces.charge(&Uid::new("c"), 1, 0, begin + Duration::from_secs(1_000));
        assert_eq!(paces.0.len(), 1, "of pods that write no more nothing is kept");
    }
}
