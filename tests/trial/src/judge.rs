//! The rules of the trial. The judge gets events, the results of its clients, the answers of `dhow status` and
//! Prometheus' alerts, with their times, and does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use super::event::{Action, AgentVersion, App, DamagedPart, DatabaseFile, HangKind};
use super::expectation::{Client, Excuse, Period, RECOVERY, Span};
use super::host::{Host, Shop};
use super::writes::Store;

/// The period in which a client's tolerated failures are counted.
const WINDOW: Duration = Duration::from_secs(30);

/// The time for which all clients must have been served before a check passes.
const STABLE: Duration = Duration::from_secs(5);

/// A shop that fails for this long has been hit by a rollout, and has not only restarted.
const HIT: Duration = Duration::from_secs(30);

/// The time after which a failure must be reported, and the time after which none may be.
pub(super) const REPORT_WITHIN: Duration = Duration::from_secs(120);
pub(super) const QUIET_AFTER: Duration = Duration::from_secs(300);

/// The same for alerts. They wait three minutes and outlast a problem by one. A scrape and an evaluation add another.
const ALERT_WITHIN: Duration = REPORT_WITHIN.saturating_add(Duration::from_secs(240));
pub(super) const NO_ALERT_AFTER: Duration = QUIET_AFTER.saturating_add(Duration::from_secs(120));

/// The time without writes after which a database's log must no longer be the only place of a commit.
pub(super) const IDLE_AFTER: Duration = Duration::from_secs(10);

/// The interval at which the status is read while one of those rules applies.
pub(super) const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// A late version of the agent loses its link after the first pause of its rollout, and long before the second ends.
pub(super) const LATE_PAUSE: Duration = Duration::from_secs(80);
pub(super) const LATE_FAILURE: Duration = Duration::from_secs(130);

/// The measures of a machine's footprint, with the growth that deleted namespaces may leave behind. A control
/// node's bounded caches alone can take 30 MiB more.
pub(super) const FOOTPRINT: [(&str, u64); 4] =
    [("memory", 64 << 20), ("files", 16), ("disk", 96 << 20), ("series", 60)];

/// The values of [`FOOTPRINT`].
pub(super) type Footprint = [u64; 4];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    Kept,
    Serving,
    Contained,
    Unattended,
    Honest,
    Steady,
}

/// The problems in an answer of `dhow status`.
#[derive(Debug, Default)]
pub(super) struct Status {
    pub(super) errors: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// The devices on which the checkout is said to fail its clients.
    pub(super) blamed: BTreeSet<Host>,
}

/// The state of a database after a damaged sector.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Aftermath {
    /// It is consistent, and lacks this many of the latest writes.
    Lost(usize),
    /// It is complete, but the sector is still bad.
    Latent,
    /// It is readable, but never had this content.
    Mixed,
    Unreadable(String),
}

/// The most that one bad sector may cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    Nothing,
    LatestWrites,
    /// A page of the database. A backup must have the rest.
    Page,
}

impl Loss {
    pub(super) fn allowed(store: Store, part: DamagedPart, file: DatabaseFile) -> Self {
        match file {
            _ if store.has_copy() => Loss::Nothing,
            DatabaseFile::Database => Loss::Page,
            DatabaseFile::Log if part == DamagedPart::Idle => Loss::Nothing,
            DatabaseFile::Log => Loss::LatestWrites,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Violation {
    pub(super) rule: Rule,
    /// A client, a store or a measure. Its first word names the kind.
    pub(super) subject: String,
    pub(super) detail: String,
    /// The number of checks before it.
    pub(super) round: usize,
}

#[derive(Default)]
pub(super) struct Judge {
    /// The index of an event is its ID.
    spans: Vec<Span>,
    has_started: bool,
    clients: BTreeMap<Client, Record>,
    /// The shops that each rollout has hit.
    hit: BTreeMap<usize, BTreeSet<Shop>>,
    /// The last time at which an event lasted or an attempt failed.
    last_trouble: Duration,
    /// The last time at which an attempt failed for another reason than a routine event.
    last_outage: Option<Duration>,
    /// The mismatches found in the previous status.
    doubts: BTreeSet<String>,
    round: usize,
    pub(super) violations: Vec<Violation>,
    pub(super) wrong_status: Duration,
}

#[derive(Default)]
struct Record {
    /// The starts of the first and the last attempt of the current series of successes.
    served: Option<(Duration, Duration)>,
    /// The start of the current series of failures, of the part that the cluster could see, and of the part that only
    /// a rollout explains.
    failing_since: Option<Duration>,
    visible_since: Option<Duration>,
    hit_since: Option<Duration>,
    /// An alert has fired for the current series of failures. It may end before the client has recovered.
    was_paged: bool,
    unexcused: Vec<Duration>,
    last_error: String,
}

impl Judge {
    pub(super) fn new(clients: Vec<Client>) -> Self {
        Self { clients: clients.into_iter().map(|client| (client, Record::default())).collect(), ..Self::default() }
    }

    /// Ends the installation, during which clients may fail.
    pub(super) fn start(&mut self, now: Duration) {
        (self.has_started, self.last_trouble) = (true, now);
    }

    /// Returns the ID for [`Self::end`].
    pub(super) fn begin(&mut self, now: Duration, action: Action) -> usize {
        self.spans.push(Span { action, begin: now, end: None, cleared: None });
        self.spans.len() - 1
    }

    pub(super) fn end(&mut self, now: Duration, id: usize) {
        self.spans[id].end = Some(now);
        self.last_trouble = now;
    }

    pub(super) fn is_during(&self, is_wanted: impl Fn(&Action) -> bool) -> bool {
        self.spans.iter().any(|span| span.end.is_none() && is_wanted(&span.action))
    }

    /// Returns the number of events so far.
    pub(super) fn events(&self) -> usize {
        self.spans.len()
    }

    /// Applies the rules "serving" and "contained".
    pub(super) fn attempt(&mut self, client: Client, period: Period, outcome: Result<(), String>) {
        let record = self.clients.entry(client).or_default();
        let Err(error) = outcome else {
            record.served = Some((record.served.map_or(period.begin, |(first, _)| first), period.begin));
            (record.failing_since, record.visible_since, record.hit_since) = (None, None, None);
            record.was_paged = false;
            return;
        };
        self.last_trouble = period.end;
        let extend = |since: Option<Duration>, holds: bool| holds.then(|| since.unwrap_or(period.begin));
        let mut overlapping = self.spans.iter().filter(|span| span.end.is_none_or(|end| period.begin <= end));
        // A Pod that does not start is deleted, so there is nothing lasting to report.
        let is_visible = !matches!(client, Client::NewPods(_)) && !overlapping.any(|span| client.is_out_of_sight(span));
        record.visible_since = extend(record.visible_since, is_visible);
        record.failing_since = extend(record.failing_since, true);
        (record.served, record.last_error) = (None, error.clone());
        if !self.has_started {
            return;
        }

        let is_excused = client.excuse(self.spans.iter(), period) != Excuse::None;
        if client.excuse(self.spans.iter().filter(|span| span.action.is_routine()), period) == Excuse::None {
            self.last_outage = Some(period.end);
        }
        let others = self.spans.iter().filter(|span| !span.action.is_rollout());
        record.hit_since = extend(record.hit_since, is_excused && client.excuse(others, period) == Excuse::None);
        let is_hit = record.hit_since.is_some_and(|since| since + HIT <= period.end);
        record.unexcused.retain(|time| period.end < *time + WINDOW);
        record.unexcused.extend((!is_excused).then_some(period.end));
        if record.unexcused.len() > client.failures_tolerated() {
            let failing = (period.end - record.failing_since.unwrap_or(period.begin)).as_secs();
            self.report(
                Rule::Serving,
                client,
                format!("no event excuses its failure (failing for {failing} s): {error}"),
            );
        }
        if let Some(shop) = client.shop().filter(|_| is_hit) {
            self.count_hit(shop);
        }
    }

    /// A rollout has waves of one shop, and may begin them until a defect shows.
    fn count_hit(&mut self, shop: Shop) {
        let Some((id, span)) = self.spans.iter().enumerate().rfind(|(_, span)| span.action.is_rollout()) else {
            return;
        };
        let (subject, allowed) = match span.action {
            Action::UpdateAgents { version: AgentVersion::Late } => {
                ("agents", 1 + (LATE_FAILURE.as_secs() / LATE_PAUSE.as_secs()) as usize)
            }
            Action::UpdateAgents { .. } => ("agents", 1),
            _ => (span.action.app().map_or("", App::name), 1),
        };
        let shops = self.hit.entry(id).or_default();
        shops.insert(shop);
        if shops.len() > allowed {
            let names = shops.iter().map(Shop::to_string).collect::<Vec<_>>().join(", ");
            self.report(Rule::Contained, subject, format!("the rollout stopped {names}; its waves allow {allowed}"));
        }
    }

    /// A service has exited by itself.
    pub(super) fn exit(&mut self, now: Duration, host: Host, detail: String) {
        if !self.spans.iter().any(|span| span.disturbs(host, now)) {
            self.report(Rule::Serving, format!("exit {host}"), detail);
        }
    }

    /// Returns the clients that have yet to be served since a time, without those whose parts are still broken.
    pub(super) fn unserved(&self, now: Duration, since: Duration) -> Vec<Client> {
        let lasting = self.spans.iter().filter(|span| span.end.is_none());
        let pressures = self.spans.iter().filter(|span| span.is_pressure());
        let period = Period { begin: now, end: now };
        let is_awaited = |client: Client| {
            let is_refused =
                matches!(client, Client::NewPods(_)) && client.excuse(pressures.clone(), period) == Excuse::Broken;
            !is_refused && client.excuse(lasting.clone(), period) != Excuse::Broken
        };
        let is_served = |client: Client, record: &Record| match record.served {
            // An ordinary CronJob runs only once a minute, so it delays a check only after it has failed.
            _ if client == Client::CronJob(None) => record.failing_since.is_none(),
            served => served.is_some_and(|(first, last)| since <= last && first + STABLE <= now),
        };
        let unserved =
            self.clients.iter().filter(|(client, record)| is_awaited(**client) && !is_served(**client, record));
        unserved.map(|(client, _)| *client).collect()
    }

    /// Returns true if further waiting for these clients can neither help nor break another rule.
    pub(super) fn has_given_up(&self, now: Duration, since: Duration, clients: &[Client]) -> bool {
        let period = Period { begin: now.saturating_sub(WINDOW), end: now };
        let is_excused = |client: &Client| client.excuse(self.spans.iter(), period) != Excuse::None;
        since + RECOVERY.max(REPORT_WITHIN) + WINDOW <= now && !clients.iter().any(is_excused)
    }

    pub(super) fn last_error(&self, client: Client) -> &str {
        self.clients.get(&client).map_or("", |record| &record.last_error)
    }

    /// Ends the excuses of past events, because service has returned.
    pub(super) fn clear(&mut self, now: Duration) {
        for span in self.spans.iter_mut().filter(|span| span.end.is_some() && !span.is_pressure()) {
            span.cleared.get_or_insert(now);
        }
        self.clients.values_mut().for_each(|record| record.unexcused.clear());
    }

    pub(super) fn next_round(&mut self) {
        self.round += 1;
    }

    pub(super) fn wants_status(&self, now: Duration) -> bool {
        let is_newly_proven = |(_, since): (Host, Duration)| now <= since + WINDOW;
        self.is_quiet(now) || self.overdue(now, REPORT_WITHIN).next().is_some() || self.proven(now).any(is_newly_proven)
    }

    /// Applies the rule "honest" to a status, or to one that could not be read. One wrong answer is forgiven,
    /// because the situation can change while it is read.
    pub(super) fn status(&mut self, now: Duration, status: Option<&Status>) {
        let errors = status.map(|status| &status.errors[..]);
        let mut wrong = BTreeMap::new();
        let may_fail = Client::Api.excuse(self.spans.iter(), Period { begin: now, end: now }) != Excuse::None;
        for (client, record) in self.overdue(now, REPORT_WITHIN) {
            let is_named = |status: &Status| {
                let has_name = self.is_named(now, client, &status.errors)
                    || (self.gives_up(client, record) && self.is_named(now, client, &status.warnings));
                has_name && self.sole_culprit(now, client).is_none_or(|device| status.blamed.contains(&device))
            };
            if !status.map_or(may_fail, is_named) {
                let answer = errors
                    .map_or("`dhow status` fails".to_owned(), |all| format!("none of {} errors names it", all.len()));
                let detail = format!("it has failed for two minutes, and {answer}: {}", record.last_error);
                wrong.insert(client.to_string(), detail);
            }
        }
        for (device, _) in self.proven(now).filter(|(device, _)| status.is_some_and(|it| it.blamed.contains(device))) {
            let detail = "it has been served for two minutes, but the status says that its checkout fails";
            wrong.insert(format!("alarm {}", Client::Sales(device)), detail.to_owned());
        }
        if self.is_quiet(now) && errors.is_none_or(|errors| !errors.is_empty()) {
            let error = errors.map_or("`dhow status` fails", |errors| &errors[0]);
            wrong.insert("alarm".to_owned(), format!("nothing has been wrong for five minutes, but: {error}"));
        }
        let earlier = std::mem::replace(&mut self.doubts, wrong.keys().cloned().collect());
        wrong.retain(|subject, _| earlier.contains(subject));
        self.wrong_status += if wrong.is_empty() { Duration::ZERO } else { STATUS_INTERVAL };
        wrong.into_iter().for_each(|(subject, detail)| self.report(Rule::Honest, subject, detail));
    }

    /// Applies the rule "honest" to the critical alerts that fire.
    pub(super) fn alerts(&mut self, now: Duration, firing: &[String]) {
        // Without a control plane, no alert can be specific.
        let is_blind = Client::Api.excuse(self.spans.iter(), Period { begin: now, end: now }) == Excuse::Broken;
        let is_paged = |client| if is_blind { !firing.is_empty() } else { self.is_named(now, client, firing) };
        let due = self.overdue(now, ALERT_WITHIN).filter(|(client, it)| !it.was_paged && !self.gives_up(*client, it));
        for (client, is_paged) in due.map(|(client, _)| (client, is_paged(client))).collect::<Vec<_>>() {
            self.clients.entry(client).or_default().was_paged = is_paged;
            if !is_paged {
                let detail = format!("it has failed for six minutes, and the critical alerts are {firing:?}");
                self.report(Rule::Honest, format!("no-alert {client}"), detail);
            }
        }
        let faults = self.spans.iter().filter(|span| !span.action.is_routine()).map(|span| span.end.unwrap_or(now));
        if !firing.is_empty() && faults.chain(self.last_outage).all(|time| time + NO_ALERT_AFTER <= now) {
            self.report(Rule::Honest, "false-alert", format!("no fault explains {firing:?}"));
        }
    }

    /// Applies the rules "kept" and "honest" to a damaged database, whose file the status may name.
    pub(super) fn damage(&mut self, store: Store, loss: Loss, aftermath: &Aftermath, is_named: bool) {
        let (is_unavoidable, detail) = match aftermath {
            Aftermath::Lost(0) => return,
            Aftermath::Lost(count) => {
                (loss == Loss::LatestWrites, format!("the last {count} confirmed writes are missing"))
            }
            Aftermath::Latent => (loss == Loss::Page, "the bad sector is still there".to_owned()),
            Aftermath::Mixed => (false, "the database never had this content".to_owned()),
            Aftermath::Unreadable(error) => (loss == Loss::Page, error.clone()),
        };
        if !is_named {
            self.report(Rule::Honest, format!("damaged {store}"), format!("no problem names the file: {detail}"));
        }
        if !is_unavoidable {
            self.report(Rule::Kept, format!("damaged {store}"), detail);
        }
    }

    /// Returns true unless a fault that still lasts keeps this client from being served.
    pub(super) fn can_work(&self, now: Duration, client: Client) -> bool {
        let faults = self.spans.iter().filter(|span| span.end.is_none() && !span.action.is_operation());
        client.excuse(faults, Period { begin: now, end: now }) != Excuse::Broken
    }

    /// Records a violation, once in each round.
    pub(super) fn report(&mut self, rule: Rule, subject: impl fmt::Display, detail: String) {
        let (subject, round) = (subject.to_string(), self.round);
        if !self.violations.iter().any(|known| (known.rule, &known.subject, known.round) == (rule, &subject, round)) {
            let detail = detail.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(400).collect();
            self.violations.push(Violation { rule, subject, detail, round });
        }
    }

    fn is_quiet(&self, now: Duration) -> bool {
        !self.is_during(|_| true) && self.last_trouble + QUIET_AFTER <= now
    }

    /// Returns true if its current failures include requests that the server has read and never answered. A node cannot
    /// tell those from cancelled long polls, so a warning is enough, and nobody is paged.
    fn gives_up(&self, client: Client, record: &Record) -> bool {
        let Client::Sales(host) = client else { return false };
        let mut hangs =
            self.spans.iter().filter(|span| span.action == Action::Hang { host, kind: HangKind::Unanswered });
        hangs.any(|span| span.end.is_none_or(|end| record.failing_since.is_some_and(|since| since <= end)))
    }

    /// Returns the device of a client that fails only because its checkout hangs or cuts its answers. An error about
    /// another device's checkout must not pass for this one.
    fn sole_culprit(&self, now: Duration, client: Client) -> Option<Host> {
        let Client::Sales(device) = client else { return None };
        let is_own =
            |span: &&Span| matches!(span.action, Action::Hang { host, .. } | Action::Cut { host } if host == device);
        let lasts = self.spans.iter().filter(is_own).any(|span| span.end.is_none());
        let others = self.spans.iter().filter(move |span| !is_own(span));
        (lasts && client.excuse(others, Period { begin: now, end: now }) == Excuse::None).then_some(device)
    }

    /// Returns the devices whose checkout the cluster must know to work, each with the time from which that holds.
    fn proven(&self, now: Duration) -> impl Iterator<Item = (Host, Duration)> {
        self.clients.iter().filter_map(move |(client, record)| {
            let Client::Sales(device) = *client else { return None };
            let (first, last) = record.served?;
            let since = first + REPORT_WITHIN;
            let period = Period { begin: now, end: now };
            let is_seen = || Client::Management(device).excuse(self.spans.iter(), period) == Excuse::None;
            (since <= last && is_seen()).then_some((device, since))
        })
    }

    fn is_named(&self, now: Duration, client: Client, texts: &[String]) -> bool {
        let names = client.names(|host| self.spans.iter().any(|span| span.disturbs(host, now)));
        let mut words = texts.iter().flat_map(|text| text.split(|it: char| !it.is_alphanumeric() && it != '-'));
        words.any(|word| names.iter().any(|name| name == word))
    }

    fn overdue(&self, now: Duration, limit: Duration) -> impl Iterator<Item = (Client, &Record)> {
        let is_overdue = move |record: &Record| record.visible_since.is_some_and(|since| since + limit <= now);
        self.clients.iter().filter(move |(_, record)| is_overdue(record)).map(|(client, record)| (*client, record))
    }
}

/// Applies the rule "steady": returns the measures that have grown too much, with their growth.
pub(super) fn growth(before: Footprint, after: Footprint) -> Vec<(&'static str, u64)> {
    let grown =
        FOOTPRINT.into_iter().enumerate().map(|(at, (name, max))| (name, after[at].saturating_sub(before[at]), max));
    grown.filter(|(_, growth, max)| growth > max).map(|(name, growth, _)| (name, growth)).collect()
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}: {}", self.rule, self.subject, self.detail)
    }
}

#[cfg(test)]
mod tests;
