//! The administrator, who interferes at random during the faults, and then rolls out a good version.

use super::releases::LAST;
use super::{Checked, Event, Fleet, control, device};
use dhow_types::Time;

impl Fleet {
    pub(super) fn operate(&mut self) {
        let (cx, spec, status) = (&mut self.cx, &mut self.control.spec, &self.control.status);
        if !cx.is_stormy() {
            return;
        }
        self.control.is_restored = false;
        if let Some(app) = &mut self.app {
            app.operate(cx);
        }
        match cx.rng.below(11) {
            0..4 => spec.version = cx.releases.0[1 + cx.rng.below(LAST as u64 - 1) as usize].version.clone(),
            4 => {
                if let Some(target) = status.record.undo_target() {
                    spec.version = target.parse().expect("a revision is a version");
                    spec.controls.undone = Some(status.record.attempt.to_string());
                }
            }
            5 => spec.controls.paused ^= true,
            6 => spec.controls.approved = Some(spec.version.to_string()),
            7 => self.resume(),
            8 | 9 if self.control.backup.is_none() => self.control.backup = Some((spec.clone(), status.clone())),
            8 | 9 => self.control.restore(&mut self.devices, cx),
            _ => {
                let id = cx.rng.below(self.devices.len() as u64) as usize;
                self.devices[id].node.asked.restart = cx.now.as_ms().to_string();
                cx.send(Event::Device(id, device::Event::Watch));
            }
        }
        self.apply();
        let limit_ms = self.cx.pick(&[10_000, 100_000, 200_000]);
        self.cx.within(limit_ms, Event::Operator);
    }

    fn resume(&mut self) {
        let status = &self.control.status;
        if status.can_resume() {
            self.control.spec.controls.resumed = Some(status.record.attempt.to_string());
        }
    }

    fn apply(&mut self) {
        self.cx.note(format_args!("  {} {:?}", self.control.spec.version, self.control.spec.controls));
        self.control.generation += 1;
        control::notify(&mut self.cx);
    }

    /// Resumes the rollout if its version is good. Otherwise starts a good one, sometimes while a device is offline.
    pub(super) fn roll_out_good_version(&mut self) -> Checked {
        let wanted = self.cx.releases.get(&self.control.spec.version);
        let mut offline: Option<usize> = None;
        if wanted.defect.is_none() {
            self.resume();
        } else {
            // Device 1 stays, because its Site may be the first wave by name.
            offline = self.cx.pick(&[None, Some(0), Some(2)]);
            self.cut_link(offline, Time::from_ms(i64::MAX))?;
            self.control.spec.version = self.cx.releases.0[LAST].version.clone();
        }
        (self.control.spec.controls.paused, self.control.is_restored) = (false, false);
        self.control.spec.controls.approved = Some(self.control.spec.version.to_string());
        self.apply();
        self.settle()?;
        self.check_complete()?;
        self.cut_link(offline, self.cx.now)?;
        self.control.spec.controls.finalized = Some(self.control.spec.version.to_string());
        self.cx.is_finalized = true;
        self.apply();
        self.settle()?;
        self.check_complete()
    }

    fn cut_link(&mut self, id: Option<usize>, until: Time) -> Checked {
        let Some(id) = id else { return Ok(()) };
        self.devices[id].cut_until = until;
        self.cx.send(Event::Device(id, device::Event::Watch));
        self.settle()
    }
}
