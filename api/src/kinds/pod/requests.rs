//! A Pod's effective resource requests across its containers.

use std::ops;

use crate::quantity::Quantity;

/// Amounts of one resource or of several.
pub trait Amounts: Clone + Default {
    /// Makes it so much more.
    fn add(&mut self, other: &Self);

    /// Makes it as much, where it is less.
    fn at_least(&mut self, other: &Self);
}

/// One resource; `None` if nobody asks for it.
impl Amounts for Option<Quantity> {
    fn add(&mut self, other: &Self) {
        *self = self.iter().chain(other).copied().reduce(ops::Add::add);
    }

    fn at_least(&mut self, other: &Self) {
        *self = (*self).max(*other);
    }
}

/// What a pod's containers request when that is most: the sum of those that last as long as the pod, or more if an init
/// container needs more before, beside the sidecars that were started before it. `inits` come with their `restartPolicy`.
pub fn effective<'a, A: Amounts>(
    inits: impl Iterator<Item = (Option<&'a str>, A)>,
    mains: impl Iterator<Item = A>,
) -> A {
    let mut sum = A::default();
    let mut peak = A::default();
    for (restart_policy, amounts) in inits {
        let mut now = sum.clone();
        now.add(&amounts);
        peak.at_least(&now);
        if restart_policy == Some("Always") {
            sum = now;
        }
    }
    mains.for_each(|amounts| sum.add(&amounts));
    sum.at_least(&peak);
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn init_containers_count_while_they_need_more_than_the_others_later() {
        let once = None;
        let sidecar = Some("Always");
        for (inits, mains, needs) in [
            (vec![], vec![], None),
            (vec![], vec![Some(100), None, Some(200)], Some(300)),
            (vec![(once, Some(200)), (once, Some(250))], vec![Some(300)], Some(300)),
            (vec![(once, Some(200)), (once, Some(400))], vec![Some(300)], Some(400)),
            (vec![(once, Some(200))], vec![None], Some(200)),
            (vec![(sidecar, Some(50))], vec![Some(300)], Some(350)),
            (vec![(sidecar, Some(50)), (once, Some(400))], vec![Some(300)], Some(450)),
            (vec![(once, Some(400)), (sidecar, Some(50))], vec![Some(300)], Some(400)),
        ] {
            let milli = |amount: Option<i64>| amount.map(Quantity::from_milli);
            let found = effective(
                inits.iter().map(|(policy, amount)| (*policy, milli(*amount))),
                mains.iter().map(|amount| milli(*amount)),
            );
            assert_eq!(found, milli(needs), "{inits:?} {mains:?}");
        }
    }
}
