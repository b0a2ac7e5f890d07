//! Decides when a wave has passed, and which Sites form the next.

use std::collections::BTreeSet;

use super::{Node, Phase, Progress, Round};

/// The silence that a restart or a rollback of an agent explains. A longer one needs an administrator's attention.
const BRIEF_SILENCE_MS: u64 = 180_000;
/// The interval at which a rollout looks for awaited heartbeats, which are too frequent to trigger decisions.
const HEARTBEAT_POLL_MS: u64 = 1_000;
/// Names in one message.
const NAMES_MAX: usize = 3;

/// The phase in which a rollout stays for now, and why.
type Stop = (Phase, String);

impl<'a> Round<'a> {
    pub(super) fn advance(&mut self) -> Stop {
        self.record.undoing = self.nodes.iter().any(|node| node.is_returning && node.is_unfinished());
        if let Some(names) = self.names(|node| node.is_returning && self.is_pending(node)) {
            return (Phase::Undoing, format!("returning {names} to {}", self.record.revision));
        }
        if self.is_halted() {
            self.record.observed_since = None;
            let names = list(self.unaccepted_failures().map(|(name, _)| name.as_str())).unwrap_or_default();
            let cause = self.unaccepted_failures().map(|(_, cause)| cause.as_str()).find(|cause| !cause.is_empty());
            let cause = cause.unwrap_or("see these nodes");
            return (Phase::Halted, format!("{} failed on {names}: {cause}", self.record.revision));
        }
        if self.is_paused() {
            return (Phase::Paused, "no further node starts to update until the rollout is resumed".to_owned());
        }
        match self.run_waves() {
            Err(stop) => stop,
            Ok(()) => {
                self.record.complete();
                self.completion()
            }
        }
    }

    /// Succeeds if the last wave has passed.
    fn run_waves(&mut self) -> Result<(), Stop> {
        self.admit()?;
        if self.record.waves.last().is_some_and(|wave| !wave.is_empty()) {
            self.check_wave()?;
            self.record.observed_since = None;
            self.record.waves.push(Vec::new());
            self.admit()?;
        } else if self.record.is_first_wave() {
            return self.check_without_wave();
        }
        self.await_nodes(|node| node.wave.is_some())?;
        self.await_windows(|_| true)
    }

    /// Adds Sites to the current wave. If there are any, the rollout stops until the record is stored.
    fn admit(&mut self) -> Result<(), Stop> {
        let settings = self.rollout.settings;
        let size = self.record.waves.last().map_or(0, Vec::len);
        let by_name = self.record.is_first_wave() && !settings.first_sites.is_empty();
        let room = if by_name {
            usize::MAX
        } else if self.record.is_first_wave() {
            settings.first_size.saturating_sub(size)
        } else {
            settings.batch_size.saturating_sub(size)
        };
        let preferred: BTreeSet<&str> = self.record.preferred.iter().map(String::as_str).collect();
        let candidates = self.nodes.iter().filter(|node| {
            let is_preferred = node.member.is_online && preferred.contains(&*node.site);
            let is_due = if by_name { self.is_named(node) } else { is_preferred || self.is_waiting(node) };
            node.wave.is_none() && node.is_open && node.takes_part() && is_due
        });
        let ranked: BTreeSet<(bool, bool, &str)> =
            candidates.map(|it| (!preferred.contains(&*it.site), it.member.site.is_none(), &*it.site)).collect();
        let sites: Vec<String> = ranked.into_iter().take(room).map(|(_, _, site)| site.to_owned()).collect();
        let Some(names) = list(sites.iter().map(String::as_str)) else { return Ok(()) };
        self.record.observed_since = None;
        match self.record.waves.last_mut() {
            Some(wave) => wave.extend(sites),
            None => self.record.waves.push(sites),
        }
        Err((Phase::Progressing, format!("starting in {names}")))
    }

    /// Explains why no first wave has begun. Succeeds if the nodes run the revision already.
    fn check_without_wave(&self) -> Result<(), Stop> {
        let mut nodes = self.nodes.iter().filter(|node| node.takes_part());
        if nodes.clone().next().is_none() {
            return Err((Phase::Blocked, "no selected node can update".to_owned()));
        }
        if nodes.all(|node| node.member.progress == Progress::Updated) {
            return Ok(());
        }
        let named = list(self.rollout.settings.first_sites.iter().map(String::as_str));
        self.await_windows(|node| named.is_none() || self.is_named(node))?;
        Err(match named {
            Some(names) => (Phase::Blocked, format!("the first wave ({names}) has no online node that can update")),
            None => (Phase::Waiting, "waiting for an outdated node to come online".to_owned()),
        })
    }

    /// Succeeds if the current wave has passed.
    fn check_wave(&mut self) -> Result<(), Stop> {
        let current = self.record.waves.len().checked_sub(1);
        // Any stop before this is put back restarts the pause.
        let since = self.record.observed_since.take().map_or(self.now, |since| since.min(self.now));
        let is_first = self.record.is_first_wave();
        if is_first {
            let is_unfinished =
                |node: &Node<'_>| self.is_pending(node) || (self.is_silent(node) && node.is_unfinished());
            if self.nodes.iter().any(|node| node.wave.is_some() && is_unfinished(node)) {
                self.await_silent(0)?;
            }
        }
        self.await_nodes(|node| node.wave == current)?;
        if is_first {
            self.await_windows(|node| node.wave.is_some() || self.is_named(node))?;
            self.require_evidence(|node| node.member.progress == Progress::Updated)?;
        }
        if self.record.is_stable() && !self.nodes.iter().any(|node| node.wave.is_none() && self.is_waiting(node)) {
            return Ok(());
        }
        self.record.observed_since = Some(since);
        let end = since + self.rollout.settings.pause_ms;
        if !self.has_come(end) {
            return Err((Phase::Observing, format!("watching the updated nodes until {}", end.to_rfc3339())));
        }
        if !is_first {
            self.await_nodes(|node| node.wave.is_some() && node.member.progress == Progress::Starting)?;
            return self.await_silent(self.nodes.iter().filter(|node| node.is_healthy()).count());
        }
        self.await_silent(0)?;
        self.require_evidence(|node| node.is_healthy())?;
        // A node counts as online for several heartbeats after its death, which may be longer than the pause.
        if since < end
            && let Some(names) = self.names(|it| it.wave.is_some() && it.is_healthy() && it.member.heard < end)
        {
            self.has_come(self.now + HEARTBEAT_POLL_MS);
            return Err((Phase::Observing, format!("waiting for a heartbeat from {names}")));
        }
        self.await_approval()
    }

    fn await_nodes(&self, among: impl Fn(&Node<'_>) -> bool) -> Result<(), Stop> {
        let names = self.names(|node| among(node) && self.is_pending(node) && (node.is_open || !node.is_outdated()));
        names.map_or(Ok(()), |names| Err((Phase::Progressing, format!("updating {names}"))))
    }

    fn await_windows(&self, among: impl Fn(&Node<'_>) -> bool) -> Result<(), Stop> {
        let closed = self.nodes.iter().filter(|node| !node.is_open && self.is_waiting(node) && among(node));
        let sites: BTreeSet<&str> = closed.map(|node| &*node.site).collect();
        let Some(names) = list(sites.iter().copied()) else { return Ok(()) };
        Err(match sites.iter().filter_map(|site| self.rollout.windows.get(site)?.next_change(self.now)).min() {
            Some(at) => (Phase::Waiting, format!("waiting until {} for the update window of {names}", at.to_rfc3339())),
            None => (Phase::Blocked, format!("the update window of {names} is invalid")),
        })
    }

    /// Stops if more than `tolerated` nodes of the current wave are silent.
    fn await_silent(&mut self, tolerated: usize) -> Result<(), Stop> {
        let current = self.record.waves.len().checked_sub(1);
        let silent: Vec<&'a Node<'a>> =
            self.nodes.iter().filter(|node| node.wave == current && self.is_silent(node)).collect();
        if silent.len() <= tolerated {
            return Ok(());
        }
        let heard = silent.iter().map(|node| node.member.heard).min().unwrap_or_default();
        let phase = if self.has_come(heard + BRIEF_SILENCE_MS) { Phase::Blocked } else { Phase::Waiting };
        let names = list(silent.iter().map(|node| node.member.name)).unwrap_or_default();
        Err((phase, format!("{names} went offline after starting {}", self.record.revision)))
    }

    fn require_evidence(&self, counts: impl Fn(&Node<'_>) -> bool) -> Result<(), Stop> {
        if self.nodes.iter().any(|node| node.wave.is_some() && counts(node)) {
            return Ok(());
        }
        let sites = list(self.record.waves.iter().flatten().map(String::as_str)).unwrap_or_default();
        Err((Phase::Blocked, format!("no online node of the first wave ({sites}) runs {}", self.record.revision)))
    }

    fn await_approval(&self) -> Result<(), Stop> {
        let revision = &self.record.revision;
        if self.rollout.settings.approval && self.rollout.controls.approved.as_ref() != Some(revision) {
            return Err((Phase::AwaitingApproval, format!("the first wave runs {revision}, which needs an approval")));
        }
        Ok(())
    }

    fn completion(&self) -> Stop {
        let mut parts = vec![format!("{} is rolled out", self.record.revision)];
        let failed = list(self.record.failures.keys().map(String::as_str));
        parts.extend(failed.map(|names| format!("failed: {names}")));
        let offline = self.names(|node| !node.member.is_online && node.is_outdated());
        parts.extend(offline.map(|names| format!("offline, to follow later: {names}")));
        let skipped = self.names(|node| matches!(node.member.progress, Progress::Skipped(_)));
        parts.extend(skipped.map(|names| format!("skipped: {names}")));
        (Phase::Complete, parts.join("; "))
    }

    /// Returns whether an online node needs a wave or a window. Until the revision is stable, that includes a node that
    /// started it in an abandoned rollout.
    fn is_waiting(&self, node: &Node<'_>) -> bool {
        self.is_pending(node) && (node.is_outdated() || !self.record.is_stable())
    }

    fn is_named(&self, node: &Node<'_>) -> bool {
        self.rollout.settings.first_sites.iter().any(|site| *site == node.site)
    }

    fn names(&self, is_listed: impl Fn(&Node<'_>) -> bool) -> Option<String> {
        list(self.nodes.iter().filter(|node| is_listed(node)).map(|node| node.member.name))
    }
}

/// Joins the first few names. Returns `None` if there are none.
fn list<'a>(mut names: impl Iterator<Item = &'a str>) -> Option<String> {
    let first = names.by_ref().take(NAMES_MAX).collect::<Vec<&str>>().join(", ");
    match names.count() {
        0 => (!first.is_empty()).then_some(first),
        more => Some(format!("{first} and {more} more")),
    }
}
