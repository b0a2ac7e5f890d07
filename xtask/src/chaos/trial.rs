//! Plays a schedule against a cluster, and collects the checks that fail.

use anyhow::{Context as _, ensure};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::api::{Api, JOBS, MEMBERS};
use super::checks::{Cluster, Probe};
use super::fault::{AGENTS, FaultKind, Host, SERVERS};
use super::journal::Journal;
use super::load::{self, Load, Written};
use super::machine::Paths;
use super::schedule::Episode;
use super::testbed::Testbed;
use super::{ledger, setup, site, verdict, volumes};

/// Time limit for a new Pod while one server is faulty, with a wide margin for debug builds on a busy machine.
const POD_TIMEOUT: Duration = Duration::from_secs(45);

/// Time limit for recovery after faults; it includes up to a minute until the CronJob is due.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

/// Time limit for reading the writes back from one server.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

/// As in Kubernetes, a node refuses Pods for five minutes after its disk pressure ends.
const DISK_PRESSURE_PERIOD: Duration = Duration::from_secs(330);

/// Slow checks delay the schedule. A run fails at this delay, which bounds its duration.
const DELAY_MAX: Duration = Duration::from_secs(600);

/// Time for libfaketime's cache of one second to expire.
const CLOCK_LATENCY: Duration = Duration::from_secs(2);

/// The state that is saved after a failure.
const DUMPS: [(&str, &str); 9] = [
    ("claims", ledger::CLAIMS),
    ("volumes", ledger::VOLUMES),
    ("members", MEMBERS),
    ("nodes", "/api/v1/nodes"),
    ("pods", "/api/v1/pods"),
    ("events", "/api/v1/events"),
    ("deployments", "/apis/apps/v1/deployments"),
    ("cronjobs", "/apis/batch/v1/cronjobs"),
    ("jobs", JOBS),
];

/// The faults of a run.
pub(super) enum Program {
    Cluster(Vec<Episode>),
    Volumes(volumes::Plan),
    Site(site::Plan),
}

struct Trial<'a> {
    cluster: Cluster,
    journal: &'a Journal<'a>,
    /// For each agent that had a full disk, the time from which it must run Pods again.
    pressure_ends: BTreeMap<Host, Instant>,
    failures: Vec<String>,
}

/// Returns one message for each failure.
pub(super) fn run(paths: &Paths, program: &Program, journal: &Journal) -> anyhow::Result<Vec<String>> {
    let mut testbed = Testbed::create(paths).context("creating the network")?;
    if matches!(program, Program::Volumes(_)) {
        AGENTS.into_iter().try_for_each(|agent| testbed.machine(agent).add_volume_disk())?;
    }
    let api = Api::new(testbed.hub.clone(), paths);
    let cluster = Cluster::new(testbed, api);
    let mut trial = Trial { cluster, journal, pressure_ends: BTreeMap::new(), failures: Vec::new() };
    match program {
        Program::Cluster(episodes) => trial.play_and_verify("replicated", |trial, _| trial.play(episodes)),
        Program::Volumes(plan) => {
            trial.play_and_verify(ledger::QUICK_CLASS, |trial, load| {
                volumes::play(plan, &mut trial.cluster, load, journal)
            });
        }
        Program::Site(plan) => {
            let played = site::play(plan, &mut trial.cluster, paths, journal);
            trial.record(played);
        }
    }
    let alive = trial.cluster.testbed.check_alive();
    trial.record(alive);
    for host in Host::all() {
        let panic = verdict::first_panic(&trial.cluster.testbed.machine(host).log());
        trial.failures.extend(panic.map(|panic| format!("{host} logged a panic: {panic}")));
    }
    if !trial.failures.is_empty() {
        dump_state(&mut trial.cluster, paths);
    }
    Ok(trial.failures)
}

impl Trial<'_> {
    fn play_and_verify(&mut self, class: &str, play: impl FnOnce(&mut Self, &Load) -> anyhow::Result<()>) {
        let started = setup::start(&mut self.cluster, class).context("starting the cluster");
        if started.is_err() {
            return self.record(started);
        }
        self.journal.note("the cluster is up");
        let load = Load::start(&self.cluster.api);
        let played = play(self, &load);
        let written = load.stop();
        let converged = played.and_then(|()| self.converge());
        let is_running = converged.is_ok();
        self.record(converged);
        self.verify_writes(&written);
        if is_running {
            let restarted = self.restart_all().context("after a restart of all processes");
            self.record(restarted);
            self.verify_writes(&written);
        }
    }

    fn verify_writes(&mut self, Written { config_maps: written, rows }: &Written) {
        self.journal.note(&format!("verifying {} confirmed rows of the ledger", rows.len()));
        let stored = self.cluster.poll(Instant::now() + READ_TIMEOUT, ledger::read).context("reading the ledger");
        self.record(stored.and_then(|stored| ledger::verify(&stored, rows)));
        self.journal.note(&format!("verifying {} acknowledged writes on each server", written.len()));
        if written.is_empty() {
            self.failures.push("no write was acknowledged".to_owned());
        }
        for server in SERVERS {
            let kept = self.cluster.check_writes(server, written, Instant::now() + READ_TIMEOUT);
            self.record(kept);
        }
    }

    fn play(&mut self, episodes: &[Episode]) -> anyhow::Result<()> {
        let started = Instant::now();
        for episode in episodes {
            self.cluster.idle_until(started + episode.start)?;
            ensure!(started.elapsed() < episode.start + DELAY_MAX, "the run is {DELAY_MAX:?} behind its schedule");
            if episode.lone_server().is_some() {
                // The check assumes that the cluster has recovered from all earlier faults.
                let agents = self.agents_without_pressure();
                let healthy = self.cluster.wait_until_healthy(&agents, Instant::now() + RECOVERY_TIMEOUT);
                healthy.with_context(|| format!("no recovery within {RECOVERY_TIMEOUT:?} of the last fault"))?;
            }
            self.play_episode(episode).with_context(|| format!("while {}", episode.describe()))?;
        }
        Ok(())
    }

    fn play_episode(&mut self, episode: &Episode) -> anyhow::Result<()> {
        self.journal.note(&format!("fault: {}", episode.describe()));
        let is_spared = |server: &Host| episode.faults.iter().all(|fault| fault.host != *server);
        let servers: Vec<Host> = SERVERS.into_iter().filter(is_spared).collect();
        episode.faults.iter().try_for_each(|fault| self.cluster.testbed.inject(*fault))?;
        let end = Instant::now() + episode.hold;
        for fault in &episode.faults {
            match fault.kind {
                FaultKind::FullDisk if fault.host.is_server() => {
                    load::write_ballast(&self.cluster.api, &servers);
                    // The server may have freed space by deleting old log segments.
                    self.cluster.testbed.inject(*fault)?;
                }
                FaultKind::ClockJump { .. } => self.cluster.idle_until(Instant::now() + CLOCK_LATENCY)?,
                _ => {}
            }
        }
        if episode.lone_server().is_some() {
            let tolerated = self.check_new_pods(&servers);
            self.record(tolerated.with_context(|| format!("while {}", episode.describe())));
        }
        self.cluster.idle_until(end)?;
        for fault in &episode.faults {
            self.cluster.testbed.heal(*fault)?;
            if fault.kind == FaultKind::FullDisk && !fault.host.is_server() {
                self.pressure_ends.insert(fault.host, Instant::now() + DISK_PRESSURE_PERIOD);
            }
        }
        self.journal.note("  healed");
        Ok(())
    }

    fn check_new_pods(&mut self, servers: &[Host]) -> anyhow::Result<()> {
        let agents = self.agents_without_pressure();
        let times = self.cluster.run_pods(&Probe { servers, agents: &agents }, Instant::now() + POD_TIMEOUT);
        let times = times.with_context(|| format!("a new Pod did not run within {POD_TIMEOUT:?}"))?;
        let describe = |agent| match times.get(&agent) {
            Some(time) => format!("{:.1} s on {agent}", time.as_secs_f64()),
            None => format!("skipped on {agent} (recent disk pressure)"),
        };
        self.journal.note(&format!("  new Pod: {}", AGENTS.map(describe).join(", ")));
        Ok(())
    }

    fn converge(&mut self) -> anyhow::Result<()> {
        self.journal.note("the faults have ended; waiting for the cluster to converge");
        let deadline = self.pressure_ends.values().copied().fold(Instant::now(), Instant::max) + RECOVERY_TIMEOUT;
        let context = || format!("no convergence within {RECOVERY_TIMEOUT:?}");
        let earlier_jobs = self.cluster.poll(deadline, |api| api.get(SERVERS[0], JOBS)).with_context(context)?;
        let mut outcomes = vec![self.cluster.wait_until_healthy(&AGENTS, deadline)];
        outcomes.push(self.cluster.wait_until_serving(deadline));
        outcomes.push(self.cluster.poll(deadline, ledger::check_healthy));
        outcomes.extend(SERVERS.map(|server| self.cluster.wait_for_kubeconfig(server, deadline)));
        outcomes.push(self.cluster.wait_for_new_job(&earlier_jobs, deadline));
        outcomes.into_iter().for_each(|outcome| self.record(outcome.with_context(context)));
        Ok(())
    }

    /// Exposes damage that open connections hide, such as a certificate that was signed on a wrong clock.
    fn restart_all(&mut self) -> anyhow::Result<()> {
        self.journal.note("restarting all processes");
        Host::all().try_for_each(|host| self.cluster.testbed.machine(host).kill())?;
        Host::all().try_for_each(|host| self.cluster.testbed.machine(host).restart())?;
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        self.cluster.wait_until_healthy(&AGENTS, deadline)?;
        self.cluster.poll(deadline, ledger::check_healthy)?;
        self.cluster.wait_until_serving(deadline)
    }

    fn agents_without_pressure(&self) -> Vec<Host> {
        let has_none = |agent: &Host| self.pressure_ends.get(agent).is_none_or(|end| *end <= Instant::now());
        AGENTS.into_iter().filter(has_none).collect()
    }

    /// Records a failure, unless it repeats the cause of the previous one, as all checks do after a process exits.
    fn record(&mut self, outcome: anyhow::Result<()>) {
        let Err(error) = outcome else { return };
        if !self.failures.last().is_some_and(|last| last.ends_with(&error.root_cause().to_string())) {
            self.journal.note(&format!("  FAILED: {error:#}"));
            self.failures.push(format!("{error:#}"));
        }
    }
}

/// Saves the objects and a list of the agents' files next to the logs, because the data directories vanish with the run.
fn dump_state(Cluster { testbed, api, .. }: &mut Cluster, paths: &Paths) {
    for agent in AGENTS {
        let files = testbed.machine(agent).list_disk().unwrap_or_else(|error| format!("{error:#}"));
        let _saved = std::fs::write(paths.dir.join(format!("{agent}.files")), files);
    }
    let Some(server) = SERVERS.into_iter().find(|server| api.get(*server, JOBS).is_ok()) else { return };
    for (name, path) in DUMPS {
        let text = api.get(server, path).map_or_else(|error| format!("{error:#}"), |objects| format!("{objects:#}"));
        // The run's failures matter more than a missing dump.
        let _saved = std::fs::write(paths.dir.join(format!("{name}.json")), text);
    }
}
