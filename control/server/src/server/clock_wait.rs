//! Delays the start of a machine that booted without the time.

use crate::clock::{ClockMonitor, now};
use crate::config::Config;
use crate::pki;
use dhow_pki::Ca;
use dhow_types::clocks::EARLIEST;
use std::time::Duration;
use tracing::warn;

/// Interval between readings of an unset clock.
pub(super) const CLOCK_POLL: Duration = Duration::from_millis(500);

pub(super) fn clock_of(ca: &Ca) -> ClockMonitor {
    ClockMonitor::new(dhow_pki::certificate_info_pem(ca.cert_pem()).map_or(EARLIEST, |info| info.not_before))
}

/// Waits until a machine that booted without the time has it, so that nothing is signed or overwritten before.
pub(super) async fn wait_for_clock(config: &Config) {
    if now() >= EARLIEST {
        return;
    }
    let Some(kept) = [false, true].into_iter().find_map(|witness| pki::load(&config.data_dir, witness).ok()?) else {
        return;
    };
    let clock = clock_of(&kept.ca);
    if let Some(why) = clock.fault() {
        warn!(why, "waiting for the clock");
    }
    while clock.fault().is_some() {
        tokio::time::sleep(CLOCK_POLL).await;
    }
}
