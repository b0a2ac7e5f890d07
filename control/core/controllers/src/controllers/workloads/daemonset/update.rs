//! Rolling update: replaces outdated Pods, either by deleting the old Pod first or by starting the new one alongside
//! it. Offline nodes are passed: they keep their old Pod, which uses up no budget, and follow when they return.

use super::{Changes, Fit, Round, Spot, is_unconfirmed};
use crate::plan::Plan;
use crate::views::{Node, Pod};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The time after which a Pod that its node reports as not ready counts as failing rather than starting.
const STARTING_MS: u64 = 300_000;

/// The pods of a node that are not being deleted.
struct Pair<'a> {
    new: Option<&'a Arc<Pod>>,
    old: Option<&'a Arc<Pod>>,
}

impl<'a> Round<'a> {
    pub(super) fn update(&self, plan: &mut Plan) -> Changes<'a> {
        let waits = self.spots.iter().flat_map(|spot| &spot.pods).copied().filter(|pod| pod.ready());
        if waits.clone().any(|pod| !self.is_available(pod)) {
            plan.again_in(super::pods::next_available_ms(self.ctx.now, self.set.min_ready_s, waits));
        }
        // The release and each change of settings have their own budget, so that a broken Pod holds back only its own.
        let mut groups = BTreeMap::<Option<u64>, Vec<&Spot<'a>>>::new();
        for spot in self.spots.iter().filter(|spot| spot.may_update || spot.change.is_some()) {
            groups.entry(spot.change).or_default().push(spot);
        }
        let mut changes = Changes::default();
        for spots in groups.values() {
            match usize::try_from(self.set.max_surge(self.desired)).unwrap_or(0) {
                0 => changes.stop.extend(self.stop_first(spots)),
                surge => changes.start.extend(self.start_first(spots, surge)),
            }
        }
        changes
    }

    fn pair(&self, spot: &Spot<'a>) -> Pair<'a> {
        let is_new = |pod: &Pod| (spot.change.is_some() && spot.offer.is_none()) || self.is_next(spot, pod);
        let of = |new: bool| spot.pods.iter().copied().find(|pod| !pod.deleting() && is_new(pod) == new);
        Pair { new: of(true), old: of(false) }
    }

    /// Stops old pods that do not serve anyway, and others as long as few enough nodes are without.
    fn stop_first(&self, spots: &[&Spot<'a>]) -> Vec<&'a Arc<Pod>> {
        let mut unavailable = 0;
        let mut stop = Vec::new();
        let mut candidates = Vec::new();
        for spot in spots.iter().filter(|spot| !spot.pods.is_empty()) {
            match self.pair(spot) {
                Pair { new, .. } if spot.is_offline => {
                    unavailable += usize::from(new.is_some_and(|new| self.suggests_bad_template(new, spot.name)));
                }
                Pair { new: None, old: Some(old) }
                    if is_unconfirmed(old) || (spot.may_update && self.awaits_images(spot)) =>
                {
                    unavailable += usize::from(!self.is_available(old));
                }
                Pair { new: None, old: Some(old) } if self.is_available(old) => candidates.push(old),
                Pair { new: None, old: Some(old) } => {
                    stop.push(old);
                    unavailable += 1;
                }
                Pair { new: Some(new), old: None } if self.is_available(new) => {}
                _ => unavailable += 1,
            }
        }
        let max = usize::try_from(self.set.max_unavailable(self.desired)).unwrap_or(0);
        stop.extend(candidates.into_iter().take(max.saturating_sub(unavailable)));
        stop
    }

    /// Returns whether the new Pod of an offline node counts as unavailable. If none did, a bad template would reach one
    /// more node whenever one goes offline.
    fn suggests_bad_template(&self, new: &Pod, node: &str) -> bool {
        let Some(node) = self.ctx.cache.named::<Node>(node) else { return true };
        // Outside a site, an outage is not normal, and the Pod may have caused it.
        let Some(profile) = self.ctx.cache.profile_of(node) else { return true };
        let had_time = || {
            let reported_ms = node.ready_changed.ms_since(new.created).saturating_sub(profile.grace_ms());
            reported_ms >= STARTING_MS && new.object.text("status.startTime").is_some()
        };
        !new.ready() && !is_unconfirmed(new) && (new.restarts > 0 || had_time())
    }

    /// Starts new pods beside old ones, on nodes without a serving pod at once. The old one is stopped by `manage`
    /// when the new one serves.
    fn start_first(&self, spots: &[&Spot<'a>], surge: usize) -> Vec<&'a str> {
        let mut under_way = 0;
        let mut start = Vec::new();
        let mut candidates = Vec::new();
        for spot in spots.iter().filter(|spot| spot.fit == Fit::Starts && !spot.is_offline) {
            match self.pair(spot) {
                Pair { new: None, old: Some(old) } if self.is_available(old) => candidates.push(spot.name),
                Pair { new: None, old: Some(old) } if is_unconfirmed(old) => {}
                Pair { new: None, old: Some(_) } => start.push(spot.name),
                Pair { new: Some(new), old: Some(_) } if !self.is_available(new) => under_way += 1,
                _ => {}
            }
        }
        start.extend(candidates.into_iter().take(surge.saturating_sub(under_way)));
        start
    }
}
