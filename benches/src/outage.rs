//! Measures the time until new Pods run when the control node that all agents use is cut off or out of disk.
//!
//! Needs root, `ss` and the tools of `cargo xtask trial`, whose machines and network it uses.

use crate::cluster::binary;
use crate::figure;
use crate::store::bench_dir;
use anyhow::{Context as _, bail, ensure};
use dhow_trial::{
    Action, Api, CONFIG_MAPS, Config, Direction, Host, MEMBERS, Peers, SERVERS, Target, Testbed, WORKERS,
    check_requirements, poll,
};
use serde_json::{Value as Tree, json};
use std::path::Path;
use std::time::{Duration, Instant};

/// Returns the fault of a member.
type FaultOf = fn(Host) -> Action;

const FAULTS: [(&str, FaultOf); 3] = [
    ("cut off from the other members", |host| Action::Partition {
        host,
        peers: Peers::Servers,
        direction: Direction::Both,
    }),
    ("cut off from everybody", |host| Action::Partition { host, peers: Peers::Everybody, direction: Direction::Both }),
    ("with a full disk", |host| Action::FullDisk { target: Target::Host(host) }),
];

/// Each of these members is the preferred one of at least one agent, which therefore stays even after a slow start.
const ROLES: [(&str, Host); 2] = [("leader", SERVERS[0]), ("follower", SERVERS[2])];

/// Long enough for a debug build on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(180);

/// The writes that use up a log's preallocated space; together they exceed its segments several times.
const BALLAST_WRITES_MAX: usize = 120;
const BALLAST_BYTES: usize = 900_000;
const BALLAST_TIMEOUT: Duration = Duration::from_secs(180);

/// Time that a member with room in its log gets to store a write.
const CATCH_UP: Duration = Duration::from_millis(500);

pub(crate) fn measure(rounds: usize) -> anyhow::Result<()> {
    ensure!(rounds > 0, "`--rounds` must be at least 1");
    if let Err(missing) = check_requirements() {
        println!("SKIPPED: `outage`: {missing}");
        return Ok(());
    }
    let mut failed = 0;
    for (what, fault) in FAULTS {
        for (role, host) in ROLES {
            let case = format!("{role} {what}");
            let outcomes = (0..rounds).map(|_| round(host, &fault(host)));
            match outcomes.collect::<anyhow::Result<_>>() {
                Ok(outcomes) => figure(&format!("new Pods, {case}"), summarize(outcomes)),
                Err(error) => {
                    figure(&format!("new Pods, {case}"), format!("FAILED: {error:#}"));
                    failed += 1;
                }
            }
        }
    }
    ensure!(failed == 0, "{failed} cases failed");
    Ok(())
}

struct Outcome {
    /// From the fault until a new Pod answers on every agent.
    time: Duration,
    /// The number of agents that used the faulty member.
    agents: usize,
}

fn summarize(mut outcomes: Vec<Outcome>) -> String {
    outcomes.sort_unstable_by_key(|outcome| outcome.time);
    let count = outcomes.len();
    let [median, maximum] = [count / 2, count - 1].map(|at| outcomes[at].time.as_secs_f64());
    let agents = outcomes.iter().map(|outcome| outcome.agents).min().unwrap_or(0);
    format!("median {median:.1} s, maximum {maximum:.1} s of {count}; at least {agents} of 3 agents used it")
}

/// Uses a new cluster, because agents stay with the member that they joined through for only 30 s.
fn round(host: Host, fault: &Action) -> anyhow::Result<Outcome> {
    let dir = tempfile::tempdir_in(bench_dir()?)?;
    let started = start(&dir.path().canonicalize()?, host).context("starting the cluster");
    let outcome = started.and_then(|testbed| trial(&testbed, host, fault));
    outcome.with_context(|| format!("the logs are in `{}`", dir.keep().display()))
}

/// Starts a cluster whose agents use `entry`, and runs a Pod on each so that they have the image.
fn start(dir: &Path, entry: Host) -> anyhow::Result<Testbed> {
    let config =
        Config { dir, binary: &binary()?, from: None, shops: &[], systemd_root: None, has_volume_disks: false };
    let testbed = Testbed::create(config)?;
    testbed.start_control_plane(None)?;
    testbed.push_program(0)?;
    WORKERS.into_iter().try_for_each(|worker| testbed.join(worker, Some(entry)))?;
    poll(START_TIMEOUT, || run_pods(&testbed, &testbed.api, 1))?;
    Ok(testbed)
}

fn trial(testbed: &Testbed, host: Host, fault: &Action) -> anyhow::Result<Outcome> {
    let healthy = testbed.api.at(SERVERS.into_iter().find(|server| *server != host).context("there are three")?);
    ensure!(member(&healthy, SERVERS[0])?["role"] == "leader", "the leader changed before the fault");
    let agents = agents_on(testbed, host)?;
    ensure!(agents > 0, "no agent uses {host}");
    let mut begun = Instant::now();
    let _lasting = testbed.inject(fault)?;
    if matches!(fault, Action::FullDisk { .. }) {
        begun = exhaust_log(testbed, host, fault, &healthy)?;
    }
    run_pods(testbed, &healthy, 2)?;
    let time = begun.elapsed();
    let state = poll(START_TIMEOUT, || member(&healthy, host))?;
    ensure!(state["lag"] != 0 || state["reachable"] != true, "{host} still replicates");
    Ok(Outcome { time, agents })
}

/// Runs a new Pod on all agents at once.
fn run_pods(testbed: &Testbed, api: &Api, serial: u32) -> anyhow::Result<()> {
    let pause = |time| {
        std::thread::sleep(time);
        Ok(())
    };
    std::thread::scope(|scope| {
        let runs = WORKERS.map(|worker| scope.spawn(move || testbed.run_pod(api, worker, serial, pause)));
        runs.into_iter().try_for_each(|run| run.join().expect("a run does not panic"))
    })
}

/// Counts the agents whose only API connections go to this server.
fn agents_on(testbed: &Testbed, server: Host) -> anyhow::Result<usize> {
    let mut count = 0;
    for agent in WORKERS {
        let mut ss = testbed.machine(agent).namespace.command("ss");
        let output = ss.args(["--tcp", "--numeric", "state", "established"]).output()?;
        ensure!(output.status.success(), "`ss` exited with {}", output.status);
        let sockets = String::from_utf8_lossy(&output.stdout);
        let used = SERVERS.into_iter().filter(|server| sockets.contains(&server.api_address()));
        count += usize::from(used.eq([server]));
    }
    Ok(count)
}

/// Writes until the faulty member stops replicating, and returns the start of the first write that its disk affected.
fn exhaust_log(testbed: &Testbed, host: Host, fault: &Action, healthy: &Api) -> anyhow::Result<Instant> {
    let deadline = Instant::now() + BALLAST_TIMEOUT;
    let ballast = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "ballast"}});
    healthy.send("POST", CONFIG_MAPS, Some(&ballast))?;
    let mut first_failure = None;
    for number in (0..BALLAST_WRITES_MAX).take_while(|_| Instant::now() < deadline) {
        // The member may have freed space by deleting files.
        let _lasting = testbed.inject(fault)?;
        let patch = json!({"data": {"ballast": format!("{number}{}", "x".repeat(BALLAST_BYTES))}});
        let sent = Instant::now();
        let written = healthy.send("PATCH", &format!("{CONFIG_MAPS}/ballast"), Some(&patch));
        let log = testbed.machine(host).log();
        if !["the log cannot grow", "the store no longer accepts writes"].iter().any(|line| log.contains(line)) {
            continue;
        }
        // A leader rejects a write and steps down before its log is completely full.
        if written.is_err() {
            first_failure.get_or_insert(sent);
        } else if lags(healthy, host) {
            return Ok(first_failure.unwrap_or(sent));
        }
    }
    bail!("{host} still replicates with a full disk")
}

/// Returns whether a member fails to catch up within [`CATCH_UP`].
fn lags(api: &Api, server: Host) -> bool {
    let deadline = Instant::now() + CATCH_UP;
    while Instant::now() < deadline {
        if member(api, server).is_ok_and(|member| member["lag"] == 0) {
            return false;
        }
    }
    true
}

/// Returns a server's entry in the list of members.
fn member(api: &Api, server: Host) -> anyhow::Result<Tree> {
    let response = api.get(MEMBERS)?;
    let mut members = response["members"].as_array().into_iter().flatten();
    members.find(|member| member["name"] == server.to_string()).cloned().context("the server is not a member")
}
