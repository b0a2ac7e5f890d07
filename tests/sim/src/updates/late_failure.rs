//! Measures how far a version spreads that loses contact some time after each start, with the default settings.

use super::releases::{Defect, Releases};
use super::{Context, Fleet, device::Device};
use crate::Bug;
use dhow_fleet::waves::Settings;
use dhow_types::Time;
use std::collections::BTreeSet;

/// The result of [`late_failure`].
#[derive(Clone, Copy, Debug)]
pub struct LateFailure {
    /// The Sites and the nodes that have run the version.
    pub sites: usize,
    pub nodes: usize,
    /// The time from the first failure until the last node runs the old version again. No administrator acts.
    pub back_after_ms: u64,
}

/// Runs the rollout of such a version over Sites of equal size, without other faults.
///
/// # Errors
///
/// Fails if a check of the simulation does.
pub fn late_failure(sites: usize, site_nodes: usize, fails_after_ms: u64) -> Result<LateFailure, String> {
    let mut cx = Context::new(0, Bug::Sound, false);
    (cx.releases, cx.late_ms, cx.calm_at) = (Releases::with(Defect::LosesContact), fails_after_ms, Time::default());
    let device =
        |id: usize| Device::new(id, format!("n{id}").leak(), Some(format!("s{:03}", id / site_nodes).leak()), &mut cx);
    let devices = (0..sites * site_nodes).map(device).collect();
    let mut fleet = Fleet::new(cx, devices);
    (fleet.control.spec.settings, fleet.control.spec.trial_seconds, fleet.control.window) =
        (Settings::default(), None, None);
    fleet.app = None;
    fleet.settle()?;
    let spans = || fleet.devices.iter().filter_map(|device| Some((device.site, device.lost?)));
    let (first, last) = (spans().map(|(_, (from, _))| from).min(), spans().map(|(_, (_, until))| until).max());
    Ok(LateFailure {
        sites: spans().map(|(site, _)| site).collect::<BTreeSet<_>>().len(),
        nodes: spans().count(),
        back_after_ms: last.unwrap_or_default().ms_since(first.unwrap_or_default()),
    })
}
