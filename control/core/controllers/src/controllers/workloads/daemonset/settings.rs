//! Changes of the settings of devices: tells their rollouts about each node's Pods, and finds the Pods to replace.

use super::chooser::{Choosers, Name};
use super::{Fit, Placement, Round, Spot};
use crate::events::Note;
use crate::plan::Plan;
use crate::views::{Node, Pod, REVISION_HASH};
use crate::waves::is_held;
use dhow_fleet::waves::changes::{Device, Replacement, Seen, Turn};
use dhow_fleet::waves::{Phase, Status};

/// Identifies the Pod that a change wants on a node.
pub(super) struct Offer {
    hash: String,
    mark: Option<String>,
}

impl Offer {
    fn of(device: &Device, node: &str, choosers: &Choosers<'_>) -> Option<Self> {
        let chooser = choosers.get(&device.offer.as_ref()?.release)?;
        Some(Self { hash: chooser.hash.clone(), mark: chooser.mark(node) })
    }
}

impl Round<'_> {
    /// Returns whether a Pod is the one that the rolling update wants on its node.
    pub(super) fn is_next(&self, spot: &Spot<'_>, pod: &Pod) -> bool {
        spot.offer.as_ref().map_or_else(|| self.is_present(pod), |offer| self.is_offered(offer, pod))
    }

    fn is_offered(&self, offer: &Offer, pod: &Pod) -> bool {
        pod.label(REVISION_HASH) == Some(&offer.hash)
            && self.marks.get(pod.object.index.uid.as_str()) == offer.mark.as_ref()
    }

    pub(super) fn see<'b>(&'b self, spot: &'b Spot<'_>, stored: &Status, choosers: &Choosers<'_>) -> Seen<'b> {
        let cache = self.ctx.cache;
        let device = stored.devices.get(spot.name);
        let pods = spot.pods.iter().filter(|pod| !pod.deleting());
        let newest = pods.clone().next_back();
        let offer = device.and_then(|device| Offer::of(device, spot.name, choosers));
        let offered_count =
            pods.clone().filter(|pod| offer.as_ref().is_some_and(|it| self.is_offered(it, pod))).count();
        let last = device.and_then(|device| choosers.get(&device.last.as_ref()?.release));
        let obstacle = match cache.named::<Node>(spot.name) {
            Some(node) if is_held(cache, node) => Some("its Site is held"),
            _ => (spot.fit != Fit::Starts).then_some("it takes no new Pod"),
        };
        // The Pod of a withdrawn offer has no release, and is about to go.
        let has_release = |pod: &Pod| {
            choosers.get(self.revision_of(pod)).is_some()
                && newest.is_some_and(|newest| newest.label(REVISION_HASH) == pod.label(REVISION_HASH))
        };
        let fits_stable = || {
            let stable = stored.record.stable().and_then(|name| choosers.get(name));
            let placement = stable.map(|stable| Placement::of(&stable.template["spec"]));
            placement.zip(cache.named::<Node>(spot.name)).is_some_and(|(it, node)| it.fit(node) == Fit::Starts)
        };
        Seen {
            release: pods
                .clone()
                .rfind(|pod| has_release(pod))
                .or(newest)
                .or(spot.pods.last())
                .map(|pod| self.revision_of(pod))
                .filter(|it| choosers.get(it).is_some()),
            has_last: last.zip(newest).is_some_and(|(last, pod)| {
                pod.label(REVISION_HASH) == Some(&last.hash)
                    && last.gives(spot.name, self.mark_of(pod, spot.name, choosers).as_deref())
            }),
            replacement: match offered_count {
                0 if newest.is_none() => Replacement::Begun,
                0 => Replacement::NotBegun,
                count if count < pods.count() => Replacement::Overlapping,
                _ => Replacement::Done,
            },
            obstacle,
            faults: newest.map(|pod| self.faults(pod)),
            takes_stable: newest.is_none() && device.is_some() && fits_stable(),
        }
    }

    /// Names the objects of each change as users know them, and reports the changes that have just halted.
    pub(super) fn describe_changes(&self, status: &mut Status, stored: &Status, plan: &mut Plan) {
        for (number, change) in status.changes.iter_mut().filter(|(_, change)| change.phase != Phase::Complete) {
            change.objects.iter_mut().for_each(|id| *id = Name::of(id).to_string());
            if change.phase == Phase::Halted && stored.changes.get(number).is_none_or(|it| it.phase != Phase::Halted) {
                plan.notes.push(Note::warning(&self.set.object, "SettingsHalted", change.message.clone()));
            }
        }
    }
}

/// Moves a node from the rolling update of the release to that of a change, while that updates it.
pub(super) fn take_turn(spot: &mut Spot<'_>, status: &Status, choosers: &Choosers<'_>, has_release: bool) {
    let Some(device) = status.devices.get(spot.name) else { return };
    let is_updating = |number: &u64| {
        let record = status.changes.get(number).map(|change| &change.record);
        record.is_some_and(|it| it.started.contains_key(spot.name) && !it.failures.contains_key(spot.name))
    };
    spot.offer = Offer::of(device, spot.name, choosers);
    spot.may_update &= spot.offer.is_none() && !has_release;
    spot.change = device.change().filter(is_updating).filter(|_| !spot.may_update);
}

/// Returns the offers, with their nodes.
pub(super) fn offers(status: &Status) -> impl Iterator<Item = (&String, &Turn)> {
    status.devices.iter().filter_map(|(node, device)| Some((node, device.offer.as_ref()?)))
}
