//! Scaling behavior: rate limits and stabilization, and the history that they need.

use crate::views::{Behavior, Pace, Policy, Select};
use dhow_api::Tree;
use dhow_api::selector::LabelSelector;
use dhow_state::Key;
use dhow_types::Time;
use std::collections::BTreeMap;

/// The time for which the highest wish counts before a target shrinks, unless the object says otherwise.
const SHRINK_WINDOW_S: i64 = 300;
/// Without a `behavior`, a target grows to the double at once, or to this many.
const GROW_MIN: i64 = 4;

/// The past of one autoscaler. A new leader begins without: its target does not shrink before a whole window has passed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Memory {
    /// When the metrics are looked at next.
    pub(super) next: Time,
    /// The wish that was looked at last.
    pub(super) spec: Tree,
    /// Whose pods the target had then.
    pub(super) selector: LabelSelector,
    /// The size before and the one that the last round asked for. It counts once the next round hears of no refusal.
    pub(super) asked: Option<(Time, i64, i64)>,
    /// What the metrics asked for, before anything held it back.
    pub(super) wishes: Vec<(Time, i64)>,
    /// By how many replicas the target grew.
    pub(super) grown: Vec<(Time, i64)>,
    /// By how many it shrank.
    pub(super) shrunk: Vec<(Time, i64)>,
}

/// The past of all autoscalers.
#[derive(Debug, Default)]
pub(crate) struct Memories(BTreeMap<Key, Memory>);

impl Memories {
    pub(super) fn of(&self, key: &Key) -> Option<&Memory> {
        self.0.get(key)
    }

    pub(crate) fn keep(&mut self, key: &Key, memory: Memory) {
        self.0.insert(key.clone(), memory);
    }

    pub(crate) fn forget(&mut self, key: &Key) {
        self.0.remove(key);
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

/// The bounds of a decision.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) min: i64,
    pub(super) max: i64,
    pub(super) current: i64,
}

/// Reason and message of a condition.
pub(super) type ConditionText = (&'static str, &'static str);

/// What is left of a wish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Allowed {
    pub(super) replicas: i64,
    /// Of the condition `AbleToScale`.
    pub(super) able: ConditionText,
    /// Of the condition `ScalingLimited`, and whether it is true.
    pub(super) limited: (bool, ConditionText),
}

const READY: ConditionText = ("ReadyForNewScale", "recommended size matches current size");
const SHRINKS_LATER: ConditionText = (
    "ScaleDownStabilized",
    "recent recommendations were higher than current one, applying the highest recent recommendation",
);
const GROWS_LATER: ConditionText = (
    "ScaleUpStabilized",
    "recent recommendations were lower than current one, applying the lowest recent recommendation",
);
const WITHIN: ConditionText = ("DesiredWithinRange", "the desired count is within the acceptable range");
const GROWS_TOO_FAST: ConditionText =
    ("ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate");
const SHRINKS_TOO_FAST: ConditionText =
    ("ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate");
const TOO_MANY: ConditionText = ("TooManyReplicas", "the desired replica count is more than the maximum replica count");
const TOO_FEW: ConditionText = ("TooFewReplicas", "the desired replica count is less than the minimum replica count");

impl Memory {
    /// Bounds a wish, and remembers it.
    pub(super) fn allow(
        &mut self,
        now: Time,
        behavior: Option<&Behavior>,
        bounds: Bounds,
        desired_replicas: i64,
    ) -> Allowed {
        let (up_s, down_s) = match behavior {
            None => (0, SHRINK_WINDOW_S),
            Some(Behavior { up, down }) => (up.window_s.unwrap_or(0), down.window_s.unwrap_or(SHRINK_WINDOW_S)),
        };
        self.wishes.retain(|(at, _)| is_within(now, *at, up_s.max(down_s)));
        let recent =
            |window_s| self.wishes.iter().filter(move |(at, _)| is_within(now, *at, window_s)).map(|(_, it)| *it);
        let lowest = recent(up_s).fold(desired_replicas, i64::min);
        let highest = recent(down_s).fold(desired_replicas, i64::max);
        let steady = match behavior {
            None => highest,
            Some(_) => bounds.current.max(lowest).min(highest),
        };
        self.wishes.push((now, desired_replicas));
        let able = match steady == desired_replicas {
            true => READY,
            false if behavior.is_some() && desired_replicas >= bounds.current => GROWS_LATER,
            false => SHRINKS_LATER,
        };
        let (replicas, words) = match behavior {
            None => without_rules(bounds, steady),
            Some(behavior) => self.with_rules(now, behavior, bounds, steady),
        };
        Allowed { replicas, able, limited: (replicas != steady, words) }
    }

    /// Notes that the target changes its size.
    pub(super) fn scaled(&mut self, now: Time, behavior: Option<&Behavior>, from: i64, to: i64) {
        let Some(behavior) = behavior else { return };
        let longest = |pace: &Pace| pace.policies.iter().map(|policy| policy.period_s).max().unwrap_or(0);
        // Each direction's policies look at both.
        let kept_s = longest(&behavior.up).max(longest(&behavior.down));
        for changes in [&mut self.grown, &mut self.shrunk] {
            changes.retain(|(at, _)| is_within(now, *at, kept_s));
        }
        let changes = if to > from { &mut self.grown } else { &mut self.shrunk };
        changes.push((now, (to - from).abs()));
    }

    fn with_rules(
        &self,
        now: Time,
        behavior: &Behavior,
        bounds: Bounds,
        desired_replicas: i64,
    ) -> (i64, ConditionText) {
        let Bounds { min, max, current } = bounds;
        if desired_replicas > current {
            let limit = self.limit(now, &behavior.up, current, Direction::Up).max(current);
            let (most, words) = if max > limit { (limit, GROWS_TOO_FAST) } else { (max, TOO_MANY) };
            return if desired_replicas > most { (most, words) } else { (desired_replicas, WITHIN) };
        }
        if desired_replicas < current {
            let limit = self.limit(now, &behavior.down, current, Direction::Down).min(current);
            let (least, words) = if min < limit { (limit, SHRINKS_TOO_FAST) } else { (min, TOO_FEW) };
            return if desired_replicas < least { (least, words) } else { (desired_replicas, WITHIN) };
        }
        (desired_replicas, WITHIN)
    }

    /// The number of replicas that the policies of one direction allow now.
    fn limit(&self, now: Time, pace: &Pace, current: i64, direction: Direction) -> i64 {
        if pace.select == Select::Disabled {
            return current;
        }
        let sum = |changes: &[(Time, i64)], period_s| -> i64 {
            changes.iter().filter(|(at, _)| is_within(now, *at, period_s)).map(|(_, by)| *by).sum()
        };
        let limits = pace.policies.iter().map(|policy: &Policy| {
            let at_begin = current - sum(&self.grown, policy.period_s) + sum(&self.shrunk, policy.period_s);
            let share = at_begin as f64 * policy.value as f64 / 100.0;
            match (direction, policy.is_percent) {
                (Direction::Up, false) => at_begin + policy.value,
                // Rounded up: a small target would never grow otherwise.
                (Direction::Up, true) => (at_begin as f64 + share).ceil() as i64,
                (Direction::Down, false) => at_begin - policy.value,
                (Direction::Down, true) => (at_begin as f64 - share) as i64,
            }
        });
        let limit = match (direction, pace.select) {
            (Direction::Up, Select::Max) | (Direction::Down, Select::Min) => limits.max(),
            _ => limits.min(),
        };
        limit.unwrap_or(current)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Up,
    Down,
}

fn is_within(now: Time, at: Time, seconds: i64) -> bool {
    now.ms_since(at) < u64::try_from(seconds).unwrap_or(0).saturating_mul(1000)
}

fn without_rules(bounds: Bounds, desired_replicas: i64) -> (i64, ConditionText) {
    let limit = (2 * bounds.current).max(GROW_MIN);
    let (most, words) = if bounds.max > limit { (limit, GROWS_TOO_FAST) } else { (bounds.max, TOO_MANY) };
    match desired_replicas {
        desired_replicas if desired_replicas < bounds.min => (bounds.min, TOO_FEW),
        desired_replicas if desired_replicas > most => (most, words),
        desired_replicas => (desired_replicas, WITHIN),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pace(window_s: i64, select: Select, policies: &[(i64, bool, i64)]) -> Pace {
        let policy = |(value, is_percent, period_s): &(i64, bool, i64)| Policy {
            value: *value,
            is_percent: *is_percent,
            period_s: *period_s,
        };
        let policies = policies.iter().map(policy).collect();
        Pace { window_s: Some(window_s), select, policies, tolerance: None }
    }

    /// The sizes of a target whose metrics ask for these numbers, one each 15 s.
    fn sizes(behavior: Option<&Behavior>, begin: i64, wishes: &[i64]) -> Vec<(i64, &'static str)> {
        let mut memory = Memory::default();
        let mut current = begin;
        let mut sizes = Vec::new();
        for (at, desired_replicas) in wishes.iter().enumerate() {
            let now = Time::from_secs(1000 + 15 * at as i64);
            let allowed = memory.allow(now, behavior, Bounds { min: 1, max: 100, current }, *desired_replicas);
            if allowed.replicas != current {
                memory.scaled(now, behavior, current, allowed.replicas);
            }
            current = allowed.replicas;
            sizes.push((current, allowed.limited.1.0));
        }
        sizes
    }

    #[test]
    fn without_rules_a_target_doubles_at_most_and_shrinks_after_five_minutes() {
        let sizes = sizes(None, 1, &[[50; 7].as_slice(), &[200], &[0; 21]].concat());
        let numbers: Vec<i64> = sizes.iter().map(|(size, _)| *size).collect();
        assert_eq!(numbers[..9], [4, 8, 16, 32, 50, 50, 50, 100, 100]);
        assert_eq!(numbers[26..], [100, 1, 1]);
        assert_eq!((sizes[0].1, sizes[4].1, sizes[7].1), ("ScaleUpLimit", "DesiredWithinRange", "TooManyReplicas"));
    }

    #[test]
    fn policies_bound_the_change_of_their_period() {
        let fast = pace(0, Select::Max, &[(4, false, 15), (100, true, 15)]);
        let minute = |select| pace(0, select, &[(4, false, 60), (50, true, 60)]);
        for (up, down, begin, wishes, wanted) in [
            (fast.clone(), fast.clone(), 1, [20, 20, 20, 20, 0, 0], [5, 10, 20, 20, 1, 1]),
            // Of 10, four or five a minute.
            (minute(Select::Max), fast.clone(), 10, [50; 6], [15, 15, 15, 15, 23, 23]),
            (minute(Select::Min), fast.clone(), 10, [50; 6], [14, 14, 14, 14, 18, 18]),
            (fast.clone(), minute(Select::Max), 20, [1; 6], [10, 10, 10, 10, 5, 5]),
            (fast.clone(), minute(Select::Min), 20, [1; 6], [16, 16, 16, 16, 12, 12]),
            (fast.clone(), pace(0, Select::Disabled, &[]), 20, [1, 30, 1, 1, 1, 1], [20, 30, 30, 30, 30, 30]),
            // The lowest wish of 30 s counts on the way up, the highest on the way down.
            (pace(30, Select::Max, &[(100, false, 15)]), fast.clone(), 5, [9, 9, 5, 9, 9, 9], [9, 9, 5, 5, 9, 9]),
            (fast.clone(), pace(30, Select::Max, &[(100, true, 15)]), 9, [9, 5, 5, 5, 5, 5], [9, 9, 5, 5, 5, 5]),
        ] {
            let behavior = Behavior { up, down };
            let found: Vec<i64> = sizes(Some(&behavior), begin, &wishes).into_iter().map(|(size, _)| size).collect();
            assert_eq!(found, wanted, "{begin} {wishes:?} {behavior:?}");
        }
    }
}
