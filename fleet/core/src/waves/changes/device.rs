//! The memory about one device whose own settings have changed.

use dhow_types::Time;
use serde::{Deserialize, Serialize};

use super::{Replacement, Seen};
use crate::waves::config::{Edits, Ledger};
use crate::waves::record::UNTIMED;

/// The settings of a device, as far as the ledger does not have them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Device {
    /// The edits that it has, while other nodes still lack them. Each applies to the revisions with its `from`.
    #[serde(skip_serializing_if = "Edits::is_empty")]
    pub edits: Edits,
    /// Set while its Pod is replaced for a change. It is stored before the old Pod goes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offer: Option<Turn>,
    /// Set if a change has replaced its Pod, and no release has since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<Turn>,
    /// Set until it has been healthy for a whole pause since its last edit or failure, to the start of that pause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unproven: Option<Time>,
    /// Set while its Node is deleted, to the time of that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub absent: Option<Time>,
}

/// The part of a device in a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Turn {
    pub change: u64,
    /// The release that the device keeps.
    pub release: String,
    #[serde(skip_serializing_if = "Edits::is_empty")]
    pub edits: Edits,
}

impl Turn {
    /// Returns false once one of its edits has been corrected or undone.
    fn is_wanted(&self, ledger: &Ledger) -> bool {
        let Some(change) = ledger.changes.get(&self.change) else { return false };
        self.edits.iter().all(|(object, edit)| change.edits.get(object).is_some_and(|it| it.to == edit.to))
    }
}

/// Selects the settings of a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    /// Those that it had before its offer.
    Given,
    /// Those of its next Pod.
    Offered,
}

impl Device {
    /// Returns its version of an object, of which its release has the version `pinned`.
    pub fn version<'a>(&'a self, object: &str, pinned: &'a str, layer: Layer) -> &'a str {
        let offered = self.offer.iter().filter(|_| layer == Layer::Offered).map(|offer| &offer.edits);
        let mut edits = offered.chain([&self.edits]).filter_map(|edits| edits.get(object));
        edits.find(|edit| edit.from == pinned).map_or(pinned, |edit| &edit.to)
    }

    /// Returns the number of the change that replaces its Pod, or was the last to do so.
    pub fn change(&self) -> Option<u64> {
        Some(self.offer.as_ref().or(self.last.as_ref())?.change)
    }

    /// Returns the number of the change against which its faults count. Without one, they count against the release.
    pub(super) fn suspect(&self, seen: &Seen<'_>) -> Option<u64> {
        let offer = self.offer.as_ref().filter(|_| seen.replacement != Replacement::NotBegun);
        Some(offer.or(self.last.as_ref())?.change)
    }

    /// Takes note of its Pod, and withdraws an offer that has had no effect yet. `is_taken` is true if the release has
    /// begun to replace the Pod, or wants none on the node.
    pub(super) fn observe(&mut self, seen: &Seen<'_>, ledger: &Ledger, is_taken: bool) {
        let has_pod = seen.faults.is_some();
        self.absent = None;
        match &self.offer {
            // The old Pod still serves, so it is the new one that goes.
            Some(offer) if seen.replacement == Replacement::Overlapping && !offer.is_wanted(ledger) => {
                self.offer = None;
                self.last = None;
            }
            Some(offer) if matches!(seen.replacement, Replacement::Overlapping | Replacement::Done) => {
                self.last = Some(Turn { edits: Edits::new(), ..offer.clone() });
                self.unproven = Some(UNTIMED);
                let done = self.offer.take_if(|_| seen.replacement == Replacement::Done);
                self.edits.extend(done.into_iter().flat_map(|offer| offer.edits));
            }
            // A replacement that has begun is finished.
            Some(_) if seen.replacement == Replacement::Begun => {}
            Some(_) => self.offer = None,
            None if is_taken || (has_pod && !seen.has_last) => self.last = None,
            // A later release may give this device the same as the one before.
            None => self.last.iter_mut().zip(seen.release).for_each(|(last, name)| name.clone_into(&mut last.release)),
        }
        let running = self.last.as_ref().map(|last| last.release.as_str()).or(seen.release);
        let releases = running.into_iter().chain([ledger.wanted.as_str()]).filter_map(|it| ledger.revisions.get(it));
        self.edits.retain(|object, edit| {
            edit.from != edit.to && releases.clone().any(|pins| pins.get(object) == Some(&edit.from))
        });
    }
}
