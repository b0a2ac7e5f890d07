//! Power cuts, full disks and failed syncs at each call of a copy's life.

use std::collections::BTreeMap;
use std::path::Path;

use dhow_types::Rng;
use rustix::io::Errno;

use super::guest::{Guest, State};
use super::{LIMITS, in_memory, power, promoted, seeds};
use crate::{CopyError, Frame, Position, Replica, Scrub};

/// The frames of two connections, and the primary's state at each position.
struct History {
    frames: Vec<Frame>,
    states: BTreeMap<Position, State>,
}

impl History {
    fn new(seed: u64) -> Self {
        let (primary, memory) = (in_memory(), in_memory());
        let (mut guest, mut replica) =
            (Guest::new(primary.path(), seed), Replica::open(memory.path(), LIMITS).unwrap());
        let mut history = Self { frames: Vec::new(), states: BTreeMap::new() };
        for _ in 0..2 {
            guest.run(40);
            let mut frames = guest.catch_up(&replica.manifest().unwrap());
            for _ in 0..60 {
                frames.iter().for_each(|frame| replica.append(frame).unwrap());
                history.frames.append(&mut frames);
                history.states.insert(replica.sync().unwrap().unwrap(), State::read(primary.path()));
                guest.run(1);
                frames = guest.frames();
            }
        }
        history
    }

    /// Feeds a copy, promotes it and demotes it, until a call fails. Returns the last confirmed position.
    fn play(&self, root: &Path) -> Option<Position> {
        let (dir, plain) = (root.join("copy"), root.join("plain"));
        let (mut replica, mut confirmed) = (Replica::open(&dir, LIMITS).ok()?, None);
        for (index, frame) in self.frames.iter().enumerate() {
            let synced = replica.append(frame).and_then(|()| if index % 4 == 0 { replica.sync() } else { Ok(None) });
            if let Err(error) = synced {
                assert!(matches!(error, CopyError::Io(_)), "{error}");
                // The disk works again, but a second attempt must not report success.
                assert!(replica.sync().is_err() && replica.manifest().is_err() && replica.promote(&plain).is_err());
                return confirmed;
            }
            confirmed = replica.position();
        }
        let Ok(at) = replica.promote(&plain) else { return confirmed };
        let _failed = Replica::demote(&plain, &dir, at, LIMITS);
        Some(at)
    }

    /// Checks that `root` holds a state of the primary that is not older than `confirmed`.
    fn check(&self, root: &Path, confirmed: Option<Position>, case: &str) {
        if root.join("plain").exists() {
            Replica::remove(&root.join("copy")).unwrap();
            // The simulated disk keeps no times.
            let expected = self.states.values().last().unwrap().clone().without_times();
            assert_eq!(State::read(&root.join("plain")).without_times(), expected, "{case}");
            return;
        }
        let mut replica = Replica::open(&root.join("copy"), LIMITS).expect(case);
        assert!(replica.position() >= confirmed, "{case}: {confirmed:?} was lost");
        if let Some(position) = replica.position() {
            assert_eq!(replica.scrub(u64::MAX).expect(case), Scrub::Done);
            assert_eq!(promoted(replica), self.states[&position], "{case}");
        }
    }
}

#[test]
fn confirmed_changes_survive_a_fault_at_any_call() {
    for seed in seeds(1) {
        let (history, mut rng, whole) = (History::new(seed), Rng::new(seed), in_memory());
        power::watch(whole.path(), None);
        assert_eq!(history.play(whole.path()).as_ref(), history.states.keys().last());
        let calls = power::calls();
        for call in 0..=calls.changes + calls.syncs {
            let (first, second, third) = (in_memory(), in_memory(), in_memory());
            let case = format!("seed {seed}, call {call}");
            power::watch(first.path(), Some((call, [Errno::NOSPC, Errno::IO][rng.below(2) as usize])));
            let confirmed = history.play(first.path());
            power::cut(second.path(), &mut rng);
            history.check(first.path(), confirmed, &format!("{case}, without a power cut"));

            // The power fails again during the recovery.
            power::watch(second.path(), Some((rng.below(16), Errno::IO)));
            if !second.path().join("plain").exists() {
                let _failed = Replica::open(&second.path().join("copy"), LIMITS);
            }
            power::cut(third.path(), &mut rng);
            history.check(third.path(), confirmed, &case);
        }
    }
}
