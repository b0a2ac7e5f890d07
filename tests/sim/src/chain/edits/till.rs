//! A till with its Pod, and what the controller sees of it. Templates and versions are numbers from one sequence.

use dhow_fleet::waves::pods::Health;
use dhow_fleet::waves::{Activity, Progress};
use dhow_types::Time;
use std::collections::BTreeMap;

/// The object that all tills get, and the one for tills without their own settings.
pub(super) const SHARED: &str = "shared";
pub(super) const DEFAULT: &str = "settings";
/// The time that a Pod needs to start or to stop.
const STEP_MS: u64 = 2_000;

/// The bad templates and versions, with the time from each readiness until their work fails.
pub(super) type Defects = BTreeMap<u32, u64>;

/// The template and the versions that a Pod has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Content {
    pub(super) template: u32,
    pub(super) shared: u32,
    pub(super) settings: u32,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Pod {
    pub(super) content: Content,
    pub(super) created: Time,
    pub(super) deleted: Option<Time>,
}

#[derive(Clone, Debug)]
pub(super) struct Till {
    pub(super) name: String,
    pub(super) site: &'static str,
    pub(super) is_on: bool,
    /// Its Pod in the store.
    pub(super) pod: Option<Pod>,
    /// Set after a restore if it runs something else. It then takes only a release with a higher number.
    pub(super) withheld_until: Option<u32>,
    objects: [String; 3],
    switched_at: Time,
}

impl Content {
    /// Returns the number of its release. A later one has a higher number.
    pub(super) fn release(self) -> u32 {
        self.template.max(self.shared)
    }

    pub(super) fn delay_ms(self, defects: &Defects) -> Option<u64> {
        [self.template, self.shared, self.settings].iter().filter_map(|it| defects.get(it)).min().copied()
    }
}

impl Till {
    pub(super) fn new(site: &'static str, number: u32) -> Self {
        let name = format!("{site}{number}");
        let objects = [format!("{DEFAULT}.node.{name}"), format!("{DEFAULT}.site.{site}"), DEFAULT.to_owned()];
        Self { name, site, is_on: true, pod: None, withheld_until: None, objects, switched_at: Time::default() }
    }

    /// Returns the objects with settings, of which it gets the first that exists.
    pub(super) fn objects(&self) -> &[String; 3] {
        &self.objects
    }

    pub(super) fn content(&self) -> Option<Content> {
        self.pod.map(|pod| pod.content)
    }

    pub(super) fn switch(&mut self, now: Time, is_on: bool) {
        if self.is_on != is_on {
            self.is_on = is_on;
            self.switched_at = now;
        }
    }

    pub(super) fn replace(&mut self, now: Time) {
        self.switch(now, true);
        self.pod = None;
        self.withheld_until = None;
    }

    pub(super) fn restore(&mut self, stored: Self, serial: u32) {
        if self.content() != stored.content() || self.withheld_until.is_some() {
            self.withheld_until = Some(serial);
        }
        self.pod = stored.pod;
    }

    pub(super) fn start(&mut self, now: Time, content: Content) {
        self.pod = Some(Pod { content, created: now, deleted: None });
        self.withheld_until.take_if(|until| content.release() > *until);
    }

    pub(super) fn advance(&mut self, now: Time) {
        self.pod.take_if(|pod| self.is_on && pod.deleted.is_some_and(|at| at + STEP_MS <= now));
    }

    /// Returns the time from which its Pod is ready, if it runs.
    pub(super) fn ready_at(&self) -> Option<Time> {
        let pod = self.pod.filter(|pod| self.is_on && pod.deleted.is_none())?;
        Some(pod.created.max(self.switched_at) + STEP_MS)
    }

    fn fails_at(&self, defects: &Defects) -> Option<Time> {
        self.withheld_until.is_none().then_some(self.ready_at()? + self.content()?.delay_ms(defects)?)
    }

    pub(super) fn heard(&self, now: Time) -> Time {
        if self.is_on { now } else { self.switched_at }
    }

    pub(super) fn health(&self, now: Time, defects: &Defects) -> Health {
        if self.fails_at(defects).is_some_and(|at| at <= now) { Health::Failing } else { Health::Good }
    }

    pub(super) fn activity(&self, now: Time) -> Activity {
        let pod = self.pod.filter(|pod| pod.deleted.is_none());
        let is_booting = pod.is_some_and(|pod| pod.created < self.switched_at && now < self.switched_at + STEP_MS);
        if pod.is_some() && (!self.is_on || is_booting) { Activity::Stopped } else { Activity::Running }
    }

    /// Returns its progress in a rollout whose revision its Pod has.
    pub(super) fn progress(&self, now: Time, defects: &Defects) -> Progress {
        match self.health(now, defects) {
            Health::Good if self.ready_at().is_some_and(|at| at <= now) => Progress::Updated,
            Health::Good => Progress::Starting,
            _ => Progress::Failed("its work fails".to_owned()),
        }
    }

    pub(super) fn next_change(&self, now: Time, defects: &Defects) -> Option<Time> {
        let gone_at = self.pod.and_then(|pod| pod.deleted).filter(|_| self.is_on).map(|at| at + STEP_MS);
        [self.ready_at(), self.fails_at(defects), gone_at].into_iter().flatten().filter(|at| *at > now).min()
    }
}
