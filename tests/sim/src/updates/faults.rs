//! Faults, which strike at random times and between the actions of a device.

use super::device::{self, Device};
use super::{Context, Event, Fleet, agent};
use dhow_fleet::update::TRIES_MAX;

/// Limits for the length of an outage: shorter than a trial, than the time until a Node is offline, and longer.
const OUTAGES_MS: [u64; 4] = [1_000, 5_000, 30_000, 200_000];

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    PowerCut,
    LostLink,
    FullDisk,
    /// The kernel kills the agent, but not the starter.
    Killed,
    /// The newest stored binary no longer matches its checksum.
    DamagedBinary,
}

impl Fleet {
    pub(super) fn fault(&mut self) {
        use Fault::{DamagedBinary, FullDisk, Killed, LostLink, PowerCut};
        let cx = &mut self.cx;
        if !cx.is_stormy() {
            return;
        }
        if cx.rng.chance(1, 6) {
            self.control.change_leader(&mut self.devices, cx);
        } else {
            let id = cx.rng.below(self.devices.len() as u64) as usize;
            let fault = cx.pick(&[PowerCut, PowerCut, LostLink, LostLink, FullDisk, Killed, DamagedBinary]);
            cx.at(cx.now, Event::Device(id, device::Event::Fault(fault)));
        }
        cx.within(60_000, Event::Fault);
    }
}

impl Device {
    /// Lets a fault strike between two actions, and returns whether the device still has power.
    pub(super) fn survives(&mut self, cx: &mut Context) -> bool {
        if cx.is_stormy() && cx.rng.chance(1, cx.actions_per_fault) {
            let fault = cx.pick(&[Fault::PowerCut, Fault::PowerCut, Fault::LostLink, Fault::LostLink, Fault::FullDisk]);
            cx.note(format_args!("  {fault:?}"));
            self.suffer(fault, cx);
        }
        self.starter.is_some()
    }

    pub(super) fn suffer(&mut self, fault: Fault, cx: &mut Context) {
        let limit_ms = cx.pick(&OUTAGES_MS);
        // A full disk can outlast all tries, and a starter cannot tell a kill from a crash.
        self.setbacks += if matches!(fault, Fault::FullDisk | Fault::Killed) { TRIES_MAX } else { 1 };
        match fault {
            Fault::PowerCut => {
                cx.report.crashes += 1;
                self.reboot(limit_ms, cx);
            }
            Fault::LostLink => {
                cx.report.outages += 1;
                self.cut_until = self.cut_until.max(cx.within(limit_ms, self.event(device::Event::Watch)));
            }
            // The event keeps the run from resting before the disk has room again.
            Fault::FullDisk => self.disk.full_until = cx.within(limit_ms, self.event(device::Event::Watch)),
            Fault::Killed => self.pipe(agent::Event::Exit(137), cx),
            Fault::DamagedBinary => drop(self.disk.binaries.pop()),
        }
    }
}
