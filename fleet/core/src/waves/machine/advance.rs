//! The transitions of a rollout, and the gate that every node passes before it starts.

use std::collections::{BTreeMap, BTreeSet};

use dhow_types::Time;

use super::{Activity, Node, Phase, Progress, Round, UNTIMED, WAIVERS_MAX};
use crate::waves::record::waived_node;

/// The silence that a restart or a rollback of an agent explains. A longer one needs an administrator's attention.
const BRIEF_SILENCE_MS: u64 = 180_000;
/// The interval at which a rollout looks for awaited heartbeats, which are too frequent to trigger decisions.
const HEARTBEAT_POLL_MS: u64 = 1_000;
/// Names in one list of a message.
const NAMES_MAX: usize = 3;
/// Lists of waiting nodes in one message. There are eight causes besides the limits.
const WAITS_MAX: usize = 12;

/// The phase in which a rollout stays for now, and why.
type Stop = Option<(Phase, String)>;

/// The first row that stops the rollout gives its phase. If none does, the rollout is complete.
const TRANSITIONS: [fn(&mut Round<'_>) -> Stop; 11] = [
    undoing,
    halted,
    paused,
    // The gate. The pause runs only while the rollout gets this far.
    updating,
    silent,
    observing,
    // The next nodes.
    continue_waves,
    leave_first_wave,
    begin_wave,
    // What is left.
    held_back,
    not_undone,
];

pub(super) fn advance(round: &mut Round<'_>) -> (Phase, String) {
    if let Some((phase, message)) = TRANSITIONS.iter().find_map(|transition| transition(round)) {
        return (phase, if phase.is_under_way() { message + &round.waits() } else { message });
    }
    round.record.complete();
    let parts = [
        ("failed", round.names(|node| round.has_failed(node))),
        ("offline, to follow later", round.names(|node| !node.member.is_online && node.is_outdated())),
        ("skipped", round.names(|node| matches!(node.member.progress, Progress::Skipped(_)))),
    ];
    let parts = parts.into_iter().filter_map(|(what, names)| Some(format!("; {what}: {}", names?)));
    (Phase::Complete, format!("{} is rolled out{}", round.record.revision, parts.collect::<String>()))
}

fn undoing(round: &mut Round<'_>) -> Stop {
    round.record.undoing = round
        .nodes
        .iter()
        .any(|node| node.is_returning && !matches!(node.member.progress, Progress::Updated) && node.takes_part());
    let names = round.names(|node| node.is_returning && round.is_pending(node))?;
    Some((Phase::Undoing, format!("returning {names} to {}", round.record.revision)))
}

fn halted(round: &mut Round<'_>) -> Stop {
    let names = list(round.unaccepted_failures().map(|(name, _)| name.as_str())).filter(|_| round.is_halted())?;
    let cause = round.unaccepted_failures().map(|(_, cause)| cause.as_str()).find(|cause| !cause.is_empty());
    Some((
        Phase::Halted,
        format!("{} failed on {names}: {}", round.record.revision, cause.unwrap_or("see these nodes")),
    ))
}

fn paused(round: &mut Round<'_>) -> Stop {
    let controls = round.rollout.controls;
    let why = match controls.is_restored {
        true => "the cluster was restored from a backup, so this revision may have been undone or replaced since",
        false => "no further node starts to update until the rollout is resumed",
    };
    controls.paused.then(|| (Phase::Paused, why.to_owned()))
}

fn updating(round: &mut Round<'_>) -> Stop {
    let is_updating = |node: &Node<'_>| round.is_pending(node) && round.record.started.contains_key(node.member.name);
    // A silent node keeps the outdated ones from updating, so they must not hide it.
    let is_silenced = round.is_silenced();
    let names = round.names(|node| is_updating(node) && !(is_silenced && node.is_outdated()))?;
    let problem = round.nodes.iter().find_map(|node| round.problem(node));
    let problem = problem.map(|workload| format!("; {workload} is not healthy")).unwrap_or_default();
    Some((Phase::Progressing, format!("updating {names}{problem}")))
}

fn silent(round: &mut Round<'_>) -> Stop {
    round.is_silenced().then_some(())?;
    round.await_return(
        |round, node| round.is_silent(node),
        &format!("went offline after starting {}", round.record.revision),
    )
}

fn observing(round: &mut Round<'_>) -> Stop {
    let is_interrupted = |round: &Round<'_>, node: &Node<'_>| {
        node.wave.is_some() && node.rests_updated() && round.record.watched.contains_key(node.member.name)
    };
    round.nodes.iter().find(|node| round.is_evidence(node) || is_interrupted(round, node))?;
    let running: Vec<&Node<'_>> = round.nodes.iter().filter(|node| node.is_up() && round.is_evidence(node)).collect();
    // A node that was unhealthy before may come and go for ever, so it has its pause without prolonging that of the others.
    let sound = running.iter().filter(|node| node.member.problems.is_empty());
    let starts = sound.filter_map(|node| round.record.watched.get(node.member.name).copied());
    let since = round.observed_since.unwrap_or(round.now).max(round.rollout.leader_since);
    let since = starts.fold(since, Time::max).min(round.now);
    let end = since + round.rollout.settings.pause_ms;
    round.record.observed_since = Some(since);
    if !round.has_come(end) {
        return Some((Phase::Observing, format!("watching the updated nodes until {}", end.to_rfc3339())));
    }
    // A node counts as online for several heartbeats after its death, which may be longer than the pause.
    let (unheard, heard): (Vec<&Node<'_>>, _) = running.iter().partition(|it| since < end && it.member.heard < end);
    for node in heard {
        let name = node.member.name;
        let pause_ms = round.rollout.settings.pause_ms;
        if round.record.watched.get(name).copied().is_some_and(|since| round.has_come(since + pause_ms)) {
            round.record.watched.remove(name);
            round.record.passed.insert(name.to_owned());
        }
    }
    if let Some(names) = list(unheard.iter().map(|node| node.member.name)) {
        round.has_come(round.now + HEARTBEAT_POLL_MS);
        return Some((Phase::Observing, format!("waiting for a heartbeat from {names}")));
    }
    let names = round.names(|node| node.member.is_online && is_interrupted(round, node))?;
    Some((Phase::Waiting, format!("the agent of {names} is stopping or starting")))
}

/// Fills the first wave, and starts the next nodes of the Sites whose wave has begun.
fn continue_waves(round: &mut Round<'_>) -> Stop {
    let mut sites = Vec::new();
    if !round.record.has_spread() {
        sites = match round.rollout.settings.first_sites.is_empty() {
            true => round.choose_first_sites(),
            false => round.next_sites(usize::MAX, Round::is_named),
        };
    }
    round.start(0, sites)
}

/// A revision spreads only on evidence that it works, never for lack of bad news.
fn leave_first_wave(round: &mut Round<'_>) -> Stop {
    let settings = round.rollout.settings;
    let revision = &round.record.revision;
    let mut nodes = round.nodes.iter().filter(|node| node.takes_part());
    if round.record.has_spread() {
        return None;
    } else if round.record.waves.is_empty() && nodes.clone().next().is_none() {
        return Some((Phase::Blocked, "no selected node can update".to_owned()));
    }
    let Some(first) = round.record.waves.first() else {
        nodes.find(|node| node.member.progress != Progress::Updated)?;
        let named = list(settings.first_sites.iter().map(String::as_str));
        return round.obstacle(|node| named.is_none() || round.is_named(node)).or(Some(match &named {
            Some(names) => (Phase::Blocked, format!("the first wave ({names}) has no online node that can update")),
            None => (Phase::Waiting, "waiting for an outdated node to come online".to_owned()),
        }));
    };
    round.obstacle(|node| node.wave.is_some() || round.is_named(node)).or_else(|| {
        if !nodes.any(|node| round.is_evidence(node) && round.record.passed.contains(node.member.name)) {
            let sites = list(first.iter().map(String::as_str))?;
            let stopped = round.names(|node| node.wave.is_some() && node.is_resting && node.takes_part());
            let stopped = stopped.map(|names| format!("; waiting for the return of {names}")).unwrap_or_default();
            let why = format!("no node of the first wave ({sites}) shows that {revision} works{stopped}");
            return Some((Phase::Blocked, why));
        }
        (settings.approval && round.rollout.controls.approved.as_ref() != Some(revision))
            .then(|| (Phase::AwaitingApproval, format!("the first wave runs {revision}, which needs an approval")))
    })
}

fn begin_wave(round: &mut Round<'_>) -> Stop {
    let sites = round.next_sites(round.rollout.settings.batch_size, Round::is_due);
    let is_stable = round.record.is_stable();
    let works =
        |node: &Node<'_>| round.is_evidence(node) || (is_stable && (round.is_healthy(node) || node.rests_updated()));
    let is_at_stake = if is_stable { !sites.is_empty() } else { !round.record.waves.is_empty() };
    let has_tried = |node: &Node<'_>| node.takes_part() && (!node.is_outdated() || (!is_stable && node.wave.is_some()));
    let names = round.names(has_tried).filter(|_| is_at_stake);
    if let Some(names) = names.filter(|_| !round.nodes.iter().any(works)) {
        return Some((Phase::Blocked, format!("{} is not known to work on any of {names}", round.record.revision)));
    }
    round.start(round.record.waves.len(), sites)
}

fn held_back(round: &mut Round<'_>) -> Stop {
    round.obstacle(|_| true).or_else(|| {
        let works = |node: &Node<'_>| {
            (node.member.progress == Progress::Updated || node.rests_updated()) && !round.has_failed(node)
        };
        let names = round.names(|node| round.has_failed(node)).filter(|_| !round.nodes.iter().any(works))?;
        Some((Phase::Blocked, format!("{} failed on {names}, and works on no node", round.record.revision)))
    })
}

fn not_undone(round: &mut Round<'_>) -> Stop {
    round.await_return(
        |round, node| round.is_stranded(node),
        "went offline before the undo, and may run what was undone",
    )
}

impl Round<'_> {
    /// Returns the Sites that join an unnamed first wave. One that cannot give evidence leaves it for a sound one.
    ///
    /// Ailing Sites that are not preferred are only a last resort, and replace none: during a general outage, that
    /// would take in all.
    fn choose_first_sites(&mut self) -> Vec<String> {
        let first = self.record.waves.first().cloned().unwrap_or_default();
        let room = self.rollout.settings.first_size.saturating_sub(first.len());
        if first.is_empty() {
            let sites = self.next_sites(room, Self::is_candidate);
            return if sites.is_empty() { self.next_sites(room, Self::is_due) } else { sites };
        }
        let is_spent = |site: &&String| {
            let mut nodes = self.nodes.iter().filter(|node| node.site == **site);
            nodes.clone().any(|node| matches!(node.member.progress, Progress::Skipped(_)))
                && nodes
                    .all(|it| !it.takes_part() || (!it.member.is_online && it.member.progress == Progress::Outdated))
        };
        let spent: Vec<&String> = first.iter().filter(is_spent).collect();
        let sites = self.next_sites(room + spent.len(), Self::is_candidate);
        let replaced = &spent[..sites.len().saturating_sub(room)];
        self.record.waves[0].retain(|site| !replaced.contains(&site));
        sites
    }

    /// Returns the first few Sites that are outside the waves and have a node that is due.
    fn next_sites(&self, count: usize, is_due: fn(&Self, &Node<'_>) -> bool) -> Vec<String> {
        let candidates = self
            .nodes
            .iter()
            .filter(|node| node.wave.is_none() && node.is_open && node.takes_part() && is_due(self, node));
        let ranked: BTreeSet<(bool, bool, &str)> =
            candidates.map(|node| (!self.is_preferred(node), node.member.site.is_none(), &*node.site)).collect();
        ranked.into_iter().take(count).map(|(_, _, site)| site.to_owned()).collect()
    }

    /// Adds Sites to a wave, and lets as many nodes of the waves start as their Sites and limits allow.
    fn start(&mut self, wave: usize, sites: Vec<String>) -> Stop {
        let mut in_site = BTreeMap::<Option<&str>, usize>::new();
        let mut used = BTreeMap::<&str, usize>::new();
        let mut names = Vec::new();
        for node in self.nodes {
            let member = node.member;
            let is_new = sites.iter().any(|site| *site == node.site);
            if is_new && node.rests_updated() {
                self.record.watched.insert(member.name.to_owned(), UNTIMED);
            } else if is_new && !member.is_online && member.progress == Progress::Updated {
                self.record.waived.insert(member.name.to_owned());
            }
            // Nodes without a Site probably share their workloads, so they count as one Site here.
            let count = in_site.entry(member.site).or_default();
            let is_next =
                (is_new || node.wave.is_some()) && node.is_open && self.is_pending(node) && node.is_outdated();
            if is_next && *count < self.rollout.settings.nodes_per_site && self.exceeded(node, &used).is_none() {
                *count += 1;
                member.limits.iter().for_each(|limit| *used.entry(&limit.name).or_default() += limit.needed);
                // What fails before the update says nothing about it.
                self.record.accepted.retain(|waiver| waived_node(waiver) != Some(member.name));
                let room = WAIVERS_MAX.saturating_sub(self.record.accepted.len());
                self.record.accepted.extend(member.problems.iter().take(room).map(|workload| node.waiver(workload)));
                self.record.started.insert(member.name.to_owned(), UNTIMED);
                names.push(member.name);
            }
        }
        let names = list(names.into_iter()).or_else(|| list(sites.iter().map(String::as_str)))?;
        match self.record.waves.get_mut(wave) {
            Some(wave) => wave.extend(sites),
            None if sites.is_empty() => {}
            None => self.record.waves.push(sites),
        }
        self.record.observed_since = None;
        Some((Phase::Progressing, format!("updating {names}")))
    }

    /// Stops for the first of some nodes that a window, a limit or its own start holds back.
    fn obstacle(&self, among: impl Fn(&Node<'_>) -> bool) -> Stop {
        let mut waiting = self.nodes.iter().filter(|node| self.is_pending(node) && node.is_outdated() && among(node));
        let closed: BTreeSet<&str> = waiting.clone().filter(|node| !node.is_open).map(|node| &*node.site).collect();
        let Some(names) = list(closed.iter().copied()) else {
            let Some((node, limit)) = waiting.find_map(|node| Some((node, self.exceeded(node, &[].into())?))) else {
                let is_busy = |it: &Node<'_>| it.is_resting && it.member.is_online && it.is_outdated() && among(it);
                if let Some(names) = self.names(|it| is_busy(it) && it.member.activity == Activity::Engaged) {
                    return Some((Phase::Waiting, format!("another change is under way on {names}")));
                }
                let names = self.names(is_busy)?;
                return Some((Phase::Waiting, format!("the agent or a Pod of {names} is stopping or starting")));
            };
            let name = node.member.name;
            return Some((Phase::Blocked, format!("{name} cannot stop its Pods now because of {}", limit.name)));
        };
        Some(match closed.iter().filter_map(|site| self.rollout.windows.get(site)?.next_change(self.now)).min() {
            Some(at) => (Phase::Waiting, format!("waiting until {} for the update window of {names}", at.to_rfc3339())),
            None => (Phase::Blocked, format!("the update window of {names} is invalid")),
        })
    }

    /// Lists the nodes that have yet to update, by what they wait for.
    fn waits(&self) -> String {
        let mut waits = BTreeMap::<&str, Vec<&str>>::new();
        for node in self.nodes.iter().filter(|node| !self.has_failed(node)) {
            self.wait_of(node).into_iter().for_each(|what| waits.entry(what).or_default().push(node.member.name));
        }
        let part =
            |(what, names): (&str, Vec<&str>)| Some(format!("; waiting for {what}: {}", list(names.into_iter())?));
        waits.into_iter().take(WAITS_MAX).filter_map(part).collect()
    }

    fn wait_of<'n>(&self, node: &Node<'n>) -> Option<&'n str> {
        let has_started = self.record.started.contains_key(node.member.name);
        Some(match node.member.progress {
            Progress::Starting if has_started => "readiness",
            _ if !node.is_outdated() => return None,
            _ if !node.member.is_online && node.member.activity == Activity::Stopped => "power",
            _ if !node.member.is_online => "contact",
            _ if has_started => "the download and the switch",
            _ if node.member.activity == Activity::Engaged => "another change",
            _ if node.is_resting => "their Pods",
            _ if !node.is_open => "their window",
            _ => self.exceeded(node, &[].into()).map_or("their turn", |limit| &limit.name),
        })
    }

    fn await_return(&mut self, is_awaited: fn(&Self, &Node<'_>) -> bool, what: &str) -> Stop {
        let names = self.names(|node| is_awaited(self, node))?;
        let heard = self.nodes.iter().filter(|node| is_awaited(self, node)).map(|node| node.member.heard).min()?;
        let phase = if self.has_come(heard + BRIEF_SILENCE_MS) { Phase::Blocked } else { Phase::Waiting };
        Some((phase, format!("{names} {what}")))
    }

    /// Returns whether a node needs a wave. Until the revision is stable, that includes one that started it in an
    /// abandoned rollout, and a Site in which that rollout began.
    fn is_due(&self, node: &Node<'_>) -> bool {
        match node.is_outdated() {
            true => self.is_pending(node) && self.exceeded(node, &[].into()).is_none(),
            false if self.record.is_stable() => false,
            false => self.is_pending(node) || (node.member.is_online && self.is_preferred(node)),
        }
    }

    /// Returns whether a node brings its Site into an unnamed first wave.
    fn is_candidate(&self, node: &Node<'_>) -> bool {
        (node.member.problems.is_empty() || self.is_preferred(node)) && self.is_due(node)
    }

    fn is_preferred(&self, node: &Node<'_>) -> bool {
        self.record.preferred.iter().any(|site| *site == node.site)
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
