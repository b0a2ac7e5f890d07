//! The properties of updates. They use the releases' true defects, which the machines cannot see.

use super::agent::Agent;
use super::device::Device;
use super::releases::{Defect, Release};
use super::{Checked, Context, Fleet};
use dhow_fleet::update::{Record, TRIES_MAX};
use dhow_fleet::waves::{self, agents::Decision, agents::Spec};
use dhow_fleet::{Phase, Reason, Report, Request, Version};
use std::collections::BTreeSet;

/// With the default trial of 90 s, this makes two minutes for Pods that exit at once.
const WAY_BACK_MS: u64 = 30_000;

/// The Sites that were told to run a bad version since the operator last named or resumed it.
#[derive(Default)]
pub(super) struct Spread {
    rollout: Option<(Version, Option<String>)>,
    sites: BTreeSet<&'static str>,
}

impl Spread {
    /// Checks that no node is told to start a version with which a node of the waves has gone offline.
    pub(super) fn check_silence(decision: &Decision, spec: &Spec, devices: &[Device], cx: &Context) -> Checked {
        let record = &decision.status.record;
        let is_silent = |device: &&Device| {
            let site = device.site.map_or_else(|| format!("node/{}", device.name), str::to_owned);
            !device.node.is_online(cx.now)
                && device.node.report.as_ref().is_some_and(|it| it.version == spec.version && it.phase == Phase::Idle)
                && record.wave_of(&site).is_some()
                && !record.waived.contains(device.name)
        };
        let starts = devices.iter().zip(&decision.requests).any(|(device, request)| {
            let may_switch = |it: &Request| it.may_switch && !it.is_final;
            request.as_ref().is_some_and(may_switch)
                && *request != device.node.asked.request
                && device.node.report.as_ref().is_some_and(|report| report.version != spec.version)
        });
        let silent = devices.iter().filter(is_silent).count();
        require(!starts || record.undoing || silent <= spec.settings.max_failures, || {
            format!("{} spreads although a node is silent with it", spec.version)
        })
    }

    pub(super) fn check(
        &mut self,
        spec: &Spec,
        devices: &[Device],
        requests: &[Option<Request>],
        cx: &Context,
    ) -> Checked {
        let Spec { version, settings, controls, .. } = spec;
        if self.rollout.as_ref().is_none_or(|(known, resumed)| known != version || *resumed != controls.resumed) {
            *self = Self { rollout: Some((version.clone(), controls.resumed.clone())), sites: BTreeSet::new() };
        }
        for (device, request) in devices.iter().zip(requests) {
            let is_bad = request.as_ref().is_some_and(|it| it.may_switch && cx.releases.get(&it.version).is_bad());
            if is_bad && *request != device.node.asked.request {
                self.sites.insert(device.site.unwrap_or(device.name));
            }
        }
        // A device without room does not run the version, so another Site may take the place of its own.
        for device in devices {
            let failure = device.node.report.as_ref().and_then(|report| report.failure.as_ref());
            if failure.is_some_and(|it| it.reason == Reason::Disk && !it.retrying && it.version == *version) {
                self.sites.remove(device.site.unwrap_or(device.name));
            }
        }
        let is_within = match settings.first_sites.as_slice() {
            [] => self.sites.len() <= settings.first_size,
            named => self.sites.iter().all(|site| named.iter().any(|name| name == site)),
        };
        require(is_within, || format!("the bad version {version} leaves the first wave: {:?}", self.sites))
    }
}

impl Device {
    pub(super) fn check_start(&self, release: &Release) -> Checked {
        let name = self.name;
        let is_refused =
            matches!(release.defect, Some(Defect::WrongSignature | Defect::WrongArchitecture | Defect::NeedsNewFormat));
        require(self.agent.is_none(), || format!("{name} runs two agents"))?;
        require(!is_refused, || format!("{name} runs a binary that it must refuse: {release:?}"))?;
        require(self.disk.data_level <= release.data_level, || format!("{release:?} cannot read the data of {name}"))
    }

    pub(super) fn check_commit(&self, record: &Record, cx: &Context) -> Checked {
        let release = cx.releases.of(record.current.as_ref());
        require(!release.is_bad(), || format!("{} commits a bad version: {release:?}", self.name))
    }

    /// Checks that the installed version can read the data, unless the operator has allowed newer formats.
    pub(super) fn check_format(&self, cx: &Context) -> Checked {
        require(self.disk.data_level == 1 || cx.is_finalized, || {
            format!("{} writes a newer format without permission", self.name)
        })
    }

    /// Checks an agent that exits.
    pub(super) fn check_trial_length(&self, cx: &Context) -> Checked {
        let Some((since, limit_ms)) = self.agent.as_ref().and_then(|agent| agent.trial) else { return Ok(()) };
        require(cx.now <= since + limit_ms + WAY_BACK_MS, || format!("{} takes a version back too late", self.name))
    }

    /// Checks that a device gives up a version for its true defect, unless faults have used up the tries.
    pub(super) fn check_failure(&self, report: &Report, cx: &Context) -> Checked {
        let Some(failure) = report.failure.as_ref().filter(|failure| !failure.retrying) else { return Ok(()) };
        let release = cx.releases.get(&failure.version);
        let is_explained = match release.defect {
            // One fault in the last try can hide the defect.
            Some(defect) => defect.reasons().contains(&failure.reason) || self.setbacks > 0,
            None => self.setbacks >= TRIES_MAX,
        };
        require(is_explained, || format!("{} shows a false cause for {release:?}: {failure:?}", self.name))
    }

    /// Checks a device at rest.
    pub(super) fn check_works(&self) -> Checked {
        let running = self.agent.as_ref().filter(|agent| agent.updater.is_some() && agent.trial.is_none());
        let works =
            |agent: &Agent| matches!(agent.release.defect, None | Some(Defect::FailsAfterReboot)) && agent.can_connect;
        require(running.is_some_and(works), || {
            let release = self.agent.as_ref().map(|agent| &agent.release);
            format!("{} does not end on a working version: {release:?}", self.name)
        })
    }

    /// Checks that the Node of a device at rest shows its version, and why that is not the wanted one.
    pub(super) fn check_node(&self, cx: &Context) -> Checked {
        let Some(agent) = self.agent.as_ref().filter(|_| self.is_connected(cx)) else { return Ok(()) };
        let (name, running, asked) = (self.name, &agent.release.version, &self.node.asked);
        let unmet = asked.request.as_ref().filter(|request| request.may_switch && request.version != *running);
        let is_true = self.node.report.as_ref().is_some_and(|report| {
            let failed = report.failure.as_ref().map(|failure| &failure.version);
            report.version == *running
                && matches!(report.phase, Phase::Idle | Phase::Staged)
                && report.restarted == asked.restart
                && unmet.is_none_or(|request| failed == Some(&request.version))
        });
        require(is_true, || format!("{name} runs {running} for {asked:?}, but its Node shows {:?}", self.node.report))?;
        let stored = &cx.releases.of(self.disk.record.current.as_ref()).version;
        require(stored == running, || format!("{name} runs {running}, but would boot into {stored}"))?;
        // The current, the previous and the wanted one.
        require(self.disk.binaries.len() <= 3, || format!("{name} keeps too many binaries: {:?}", self.disk.binaries))
    }
}

impl Fleet {
    /// Checks that the rollout of a good version is complete, except on devices without a link.
    pub(super) fn check_complete(&self) -> Checked {
        let (version, status) = (&self.control.spec.version, &self.control.status);
        let connected = self.devices.iter().filter(|device| device.is_connected(&self.cx));
        let all_run = connected.filter_map(|device| device.agent.as_ref()).all(|it| it.release.version == *version);
        let level = if self.cx.is_finalized { self.cx.releases.get(version).data_level } else { 1 };
        require(self.devices.iter().all(|it| it.disk.record.data_level.max(1) == level), || {
            "a device has a wrong data level".into()
        })?;
        require(all_run && status.phase == waves::Phase::Complete && status.failed == 0, || {
            format!("the good version {version} does not reach every device: {status:?}")
        })
    }
}

fn require(holds: bool, violation: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(violation()) }
}
