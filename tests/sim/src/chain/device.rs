//! A device of a shop: its nights, the fault that it may have for good, and what the control plane sees of it.

use super::{HOUR_MS, pick};
use dhow_fleet::waves::pods::Health;
use dhow_fleet::waves::{Activity, Progress};
use dhow_fleet::{Failure, Phase, Reason, Report, Request};
use dhow_types::{Rng, Time};

pub(super) const DAY_MS: u64 = 24 * HOUR_MS;
/// The silence after which a Node is not ready.
const OFFLINE_MS: u64 = 40_000;
/// The time in which a Pod fails enough work for a verdict, from its readiness.
const VERDICT_MS: u64 = 20_000;
/// The time that a Pod has to become ready, and for which a restarted one counts as recovering.
const PATIENCE_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Defect {
    Crashes,
    NeverReady,
    FailsWork,
    LosesContact,
}

#[derive(Debug)]
pub(super) struct Release {
    pub(super) is_agent: bool,
    pub(super) defect: Option<Defect>,
    /// The time from each readiness until work fails or the contact is lost. It is shorter than the pause.
    pub(super) shows_after_ms: u64,
}

/// The daily time for which a device is shut down in order.
#[derive(Clone, Copy, Debug)]
pub(super) struct Night {
    from_ms: u64,
    length_ms: u64,
}

/// What the controllers read from a device's Node and Pod.
pub(super) struct Seen {
    pub(super) is_online: bool,
    pub(super) heard: Time,
    pub(super) activity: Activity,
    pub(super) health: Health,
    /// The progress of a DaemonSet.
    pub(super) progress: Progress,
}

/// What rules out a release on a device, or ends its life early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Ordinary,
    /// It is offline from the start.
    Dead,
    /// It has no room for an agent.
    FullDisk,
    /// It is shut down for good on the first evening after it has passed its pause.
    Spare,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// It has never been told to update.
    Untold,
    Waiting,
    Downloading(Time),
    /// It runs the release since this time.
    Running(Time),
    /// Its agent has given the release up.
    Refused,
}

#[derive(Debug)]
pub(super) struct Device {
    pub(super) name: String,
    pub(super) site: Option<&'static str>,
    /// The state of its Pod with any release, because of its hardware.
    pub(super) health: Health,
    /// False if the defect of a release spares its kind of hardware.
    pub(super) is_affected: bool,
    pub(super) has_run_release: bool,
    pub(super) request: Option<Request>,
    pub(super) report: Report,
    fate: Fate,
    night: Option<Night>,
    /// The time for a download, and for the start of its Pod. Long ones often meet the closing time.
    download_ms: u64,
    start_ms: u64,
    step: Step,
    is_on: bool,
    switched_at: Time,
    lost_at: Option<Time>,
}

impl Night {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        Self { from_ms: rng.below(DAY_MS), length_ms: 6 * HOUR_MS + rng.below(10 * HOUR_MS) }
    }

    /// Returns whether the device is on, and the last and the next time at which that changes.
    fn at(self, now: Time) -> (bool, Time, Time) {
        let dusk = now - (now.ms_since(Time::default()) + 2 * DAY_MS - self.from_ms) % DAY_MS;
        let dawn = dusk + self.length_ms;
        if now < dawn { (false, dusk, dawn) } else { (true, dawn, dusk + DAY_MS) }
    }
}

impl Device {
    pub(super) fn draw(name: String, site: Option<&'static str>, night: Option<Night>, rng: &mut Rng) -> Self {
        use Fate::{Dead, FullDisk, Ordinary, Spare};
        Self {
            name,
            site,
            health: if rng.chance(1, 4) { pick(rng, &[Health::Failing, Health::Down]) } else { Health::Good },
            is_affected: true,
            has_run_release: false,
            request: None,
            report: Report::new("1.0.0".parse().expect("this is a version"), None),
            fate: if rng.chance(1, 4) { pick(rng, &[Dead, FullDisk, Spare]) } else { Ordinary },
            night: night.map(|night| Night { from_ms: night.from_ms + pick(rng, &[0, 15_000, HOUR_MS]), ..night }),
            download_ms: pick(rng, &[5_000, 60_000, 1_200_000]),
            start_ms: pick(rng, &[2_000, 50_000]),
            step: Step::Untold,
            is_on: true,
            switched_at: Time::default(),
            lost_at: None,
        }
    }

    pub(super) fn repair(&mut self) {
        (self.health, self.fate) = (Health::Good, Fate::Ordinary);
    }

    pub(super) fn wave_name(&self) -> String {
        self.site.map_or_else(|| format!("node/{}", self.name), str::to_owned)
    }

    pub(super) fn has_release(&self) -> bool {
        matches!(self.step, Step::Running(_))
    }

    /// Returns whether a good release has nothing left to do here.
    pub(super) fn is_served(&self, release: &Release) -> bool {
        self.has_release() || self.fate == Fate::Dead || (release.is_agent && self.fate == Fate::FullDisk)
    }

    /// Starts or cancels the download. Returns true for the first order to update.
    pub(super) fn obey(&mut self, now: Time, may_update: bool) -> bool {
        let is_first = may_update && self.step == Step::Untold;
        self.step = match self.step {
            Step::Untold | Step::Waiting if may_update && self.is_on => Step::Downloading(now + self.download_ms),
            Step::Downloading(_) if !may_update => Step::Waiting,
            step => step,
        };
        is_first
    }

    pub(super) fn advance(&mut self, now: Time, release: &Release, has_passed: bool, counts: &mut crate::Report) {
        if self.lost_at.is_some() || self.fate == Fate::Dead {
            return;
        }
        if let Some((is_on, switched_at, _)) = self.night.map(|night| night.at(now)) {
            counts.outages += usize::from(self.is_on && !is_on);
            if self.fate == Fate::Spare && !is_on && has_passed {
                self.night = None;
            }
            (self.is_on, self.switched_at) = (is_on, switched_at);
        }
        match self.step {
            Step::Downloading(_) if !self.is_on => self.step = Step::Waiting,
            Step::Downloading(end) if end <= now && release.is_agent && self.fate == Fate::FullDisk => {
                self.refuse(Reason::Disk);
            }
            Step::Downloading(end) if end <= now => {
                (self.step, self.has_run_release) = (Step::Running(now), true);
                (self.report.phase, self.report.target) = (Phase::Trial, "2.0.0".parse().ok());
                counts.changes += 1;
            }
            Step::Running(_) if self.is_on && now >= self.ready_at() => self.run(now, release, counts),
            _ => {}
        }
    }

    /// Ends the trial of an agent, and lets a late loss of contact strike.
    fn run(&mut self, now: Time, release: &Release, counts: &mut crate::Report) {
        let defect = self.defect(release);
        if release.is_agent && matches!(defect, Some(Defect::Crashes | Defect::NeverReady)) {
            counts.rollbacks += 1;
            return self.refuse(Reason::Exited);
        }
        if let Some(version) = self.report.target.take() {
            (self.report.version, self.report.phase) = (version, Phase::Idle);
        }
        if defect == Some(Defect::LosesContact) && now >= self.ready_at() + release.shows_after_ms {
            self.lost_at = Some(now);
        }
    }

    fn refuse(&mut self, reason: Reason) {
        let Request { version, attempt, .. } = self.request.clone().expect("an agent updates only on request");
        self.report.failure = Some(Failure::new(version, attempt, reason, "it failed", ""));
        (self.step, self.report.phase, self.report.target) = (Step::Refused, Phase::Idle, None);
    }

    fn defect(&self, release: &Release) -> Option<Defect> {
        release.defect.filter(|_| self.is_affected && self.has_release())
    }

    /// Returns when its Pod has last started.
    fn started_at(&self) -> Time {
        if let Step::Running(since) = self.step { since.max(self.switched_at) } else { self.switched_at }
    }

    fn ready_at(&self) -> Time {
        self.started_at() + self.start_ms
    }

    /// Returns the true state of its Pod while it is on, once the Pod has had its time.
    fn true_health(&self, now: Time, release: &Release) -> Health {
        self.health.max(match self.defect(release) {
            Some(Defect::Crashes | Defect::NeverReady) => Health::Down,
            Some(Defect::FailsWork) if now >= self.ready_at() + release.shows_after_ms.max(VERDICT_MS) => {
                Health::Failing
            }
            _ => Health::Good,
        })
    }

    pub(super) fn is_harmed(&self, now: Time, release: &Release) -> bool {
        let is_lost = self.lost_at.is_some() && (release.is_agent || self.health == Health::Good);
        let is_comparable = self.is_on && (!release.is_agent || self.health == Health::Good);
        let has_gone_back = self.step == Step::Refused && self.has_run_release;
        is_lost || has_gone_back || (is_comparable && self.true_health(now, release) > self.health)
    }

    pub(super) fn observe(&self, now: Time, release: &Release) -> Seen {
        let heard = match self.lost_at {
            _ if self.fate == Fate::Dead => Time::default(),
            None if !self.is_on => self.switched_at,
            lost_at => lost_at.unwrap_or(now),
        };
        let is_online = now < heard + OFFLINE_MS;
        let (truth, age_ms) = (self.true_health(heard, release), heard.ms_since(self.started_at()));
        let is_ready = self.is_on && age_ms >= self.start_ms && truth != Health::Down;
        let has_crashed = self.is_on && age_ms >= self.start_ms && self.defect(release) == Some(Defect::Crashes);
        let has_restarted = release.is_agent || self.started_at() == self.switched_at;
        let activity = match is_ready {
            _ if !self.is_on => Activity::Stopped,
            _ if !is_online || !has_restarted => Activity::Running,
            false if age_ms < PATIENCE_MS => Activity::Stopped,
            true if age_ms < self.start_ms + PATIENCE_MS => Activity::Recovering,
            _ => Activity::Running,
        };
        let health = match is_ready {
            true if age_ms >= self.start_ms + VERDICT_MS => truth,
            false if release.is_agent || has_crashed => Health::Down,
            false if age_ms >= PATIENCE_MS && activity != Activity::Stopped => Health::Down,
            _ => Health::Good,
        };
        let progress = match self.step {
            Step::Running(_) if has_crashed || health == Health::Failing => Progress::Failed("it fails".to_owned()),
            Step::Running(_) if is_ready => Progress::Updated,
            Step::Running(_) => Progress::Starting,
            Step::Downloading(_) => Progress::Preparing,
            Step::Untold | Step::Waiting | Step::Refused => Progress::Outdated,
        };
        Seen { is_online, heard, activity, health, progress }
    }

    /// Returns the next time at which [`Self::advance`] or [`Self::observe`] may have news.
    pub(super) fn next_change(&self, now: Time, release: &Release) -> Option<Time> {
        if self.lost_at.is_some() || self.fate == Fate::Dead {
            return self.lost_at.map(|at| at + OFFLINE_MS).filter(|at| *at > now);
        }
        let (ready_at, is_failing) =
            (self.ready_at(), self.health == Health::Failing || self.defect(release).is_some());
        let while_on = [
            Some(ready_at),
            Some(ready_at + PATIENCE_MS),
            is_failing.then_some(ready_at + VERDICT_MS),
            (self.true_health(now, release) == Health::Down).then_some(self.started_at() + PATIENCE_MS),
            self.defect(release).map(|_| ready_at + release.shows_after_ms),
            if let Step::Downloading(end) = self.step { Some(end) } else { None },
        ];
        let offline_at = (!self.is_on).then_some(self.switched_at + OFFLINE_MS);
        let times = while_on.into_iter().flatten().filter(|_| self.is_on).chain(offline_at);
        times.chain(self.night.map(|night| night.at(now).2)).filter(|at| *at > now).min()
    }
}
