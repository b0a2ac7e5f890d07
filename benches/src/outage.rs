//! Measures the time until new Pods run when the control node that all agents use is cut off or out of disk.
//!
//! Needs root, `ss` and the tools of `cargo xtask chaos`, whose network namespaces and small disks it uses.

use crate::cluster::{binary, root};
use crate::figure;
use crate::store::bench_dir;
use anyhow::{Context as _, bail, ensure};
use serde_json::{Value as Tree, json};
use std::path::Path;
use std::time::{Duration, Instant};
use xtask::chaos::{
    AGENTS, Api, CONFIG_MAPS, Cluster, Direction, Fault, FaultKind, Host, MEMBERS, Paths, Peers, Probe, SERVERS,
    Testbed, check_requirements,
};

const FAULTS: [(&str, FaultKind); 3] = [
    ("cut off from the other members", FaultKind::Partition(Peers::Servers, Direction::Both)),
    ("cut off from everybody", FaultKind::Partition(Peers::Everybody, Direction::Both)),
    ("with a full disk", FaultKind::FullDisk),
];

/// Each of these members is the preferred one of at least one agent, which therefore stays even after a slow start.
const ROLES: [(&str, Host); 2] = [("leader", SERVERS[0]), ("follower", SERVERS[2])];

/// Long enough for a debug build on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(180);
const POD_TIMEOUT: Duration = Duration::from_secs(60);

/// The writes that use up a log's preallocated space; together they exceed its segments several times.
const BALLAST_WRITES_MAX: usize = 120;
const BALLAST_BYTES: usize = 900_000;
const BALLAST_TIMEOUT: Duration = Duration::from_secs(180);

/// Time that a member with room in its log gets to store a write.
const CATCH_UP: Duration = Duration::from_millis(500);

pub(crate) fn measure(rounds: usize) -> anyhow::Result<()> {
    ensure!(rounds > 0, "`--rounds` must be at least 1");
    let faketime = match check_requirements() {
        Ok(faketime) => faketime,
        Err(missing) => {
            println!("SKIPPED: `outage`: {missing}");
            return Ok(());
        }
    };
    let mut failed = 0;
    for (what, kind) in FAULTS {
        for (role, host) in ROLES {
            let case = format!("{role} {what}");
            let outcomes = (0..rounds).map(|_| round(Fault { host, kind }, &faketime));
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
    /// From the fault until a new Pod is Running on every agent.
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
fn round(fault: Fault, faketime: &Path) -> anyhow::Result<Outcome> {
    let dir = tempfile::tempdir_in(bench_dir()?)?;
    let paths = Paths { dir: dir.path().canonicalize()?, binary: binary()?, faketime: faketime.to_owned() };
    let outcome = start(&paths, fault.host).context("starting the cluster").and_then(|cluster| trial(cluster, fault));
    outcome.with_context(|| format!("the logs are in `{}`", dir.keep().display()))
}

/// Starts a cluster whose agents use `entry`, and runs a Pod on each so that they have the image.
fn start(paths: &Paths, entry: Host) -> anyhow::Result<Cluster> {
    let testbed = Testbed::create(paths)?;
    let api = Api::new(testbed.hub.clone(), paths);
    let mut cluster = Cluster::new(testbed, api);
    let deadline = Instant::now() + START_TIMEOUT;
    let [first, others @ ..] = SERVERS;
    let url = |server: Host| format!("https://{}", server.api_address());
    let kubeconfig = cluster.testbed.machine(first).kubeconfig();
    let cli = |cluster: &mut Cluster, args: &[&str]| cluster.poll(deadline, |api| api.cli(&kubeconfig, args));

    cluster.testbed.machine(first).start(&["server", "--bind", &first.api_address()])?;
    for server in others {
        let token = cli(&mut cluster, &["token", "create", "--control"])?;
        let args = ["server", "--bind", &server.api_address(), "--join", &url(first), "--token", token.trim()];
        cluster.testbed.machine(server).start(&args)?;
        cluster.wait_for_kubeconfig(server, deadline)?;
    }
    cluster.api.copy_credentials(&kubeconfig)?;
    let program = root().join("samples/hello-http/hello-http.wasm").display().to_string();
    cli(&mut cluster, &["push", &program, "hello-http:1.0"])?;
    let token = cli(&mut cluster, &["token", "create", "--agent"])?;
    for agent in AGENTS {
        cluster.testbed.machine(agent).start(&["agent", "--server", &url(entry), "--token", token.trim()])?;
    }
    cluster.wait_until_healthy(&AGENTS, deadline)?;
    Ok(cluster)
}

fn trial(mut cluster: Cluster, fault: Fault) -> anyhow::Result<Outcome> {
    let healthy: Vec<Host> = SERVERS.into_iter().filter(|server| *server != fault.host).collect();
    let leads = member(&cluster.api, healthy[0], SERVERS[0])?["role"] == "leader";
    ensure!(leads, "the leader changed before the fault");
    let agents = agents_on(&mut cluster, fault.host)?;
    ensure!(agents > 0, "no agent uses {}", fault.host);
    let mut begun = Instant::now();
    cluster.testbed.inject(fault)?;
    if fault.kind == FaultKind::FullDisk {
        begun = exhaust_log(&mut cluster, fault, healthy[0])?;
    }
    let offset = begun.elapsed();
    let times = cluster.run_pods(&Probe { servers: &healthy, agents: &AGENTS }, begun + POD_TIMEOUT)?;
    let slowest = times.into_values().max().context("there are agents")?;
    let state = cluster.poll(Instant::now() + POD_TIMEOUT, |api| member(api, healthy[0], fault.host))?;
    ensure!(state["lag"] != 0 || state["reachable"] != true, "{} still replicates", fault.host);
    Ok(Outcome { time: offset + slowest, agents })
}

/// Counts the agents whose only API connections go to this server.
fn agents_on(cluster: &mut Cluster, server: Host) -> anyhow::Result<usize> {
    let mut count = 0;
    for agent in AGENTS {
        let mut ss = cluster.testbed.machine(agent).namespace.command("ss");
        let output = ss.args(["--tcp", "--numeric", "state", "established"]).output()?;
        ensure!(output.status.success(), "`ss` exited with {}", output.status);
        let sockets = String::from_utf8_lossy(&output.stdout);
        let used = SERVERS.into_iter().filter(|server| sockets.contains(&server.api_address()));
        count += usize::from(used.eq([server]));
    }
    Ok(count)
}

/// Writes until the faulty member stops replicating, and returns the start of the first write that its disk affected.
fn exhaust_log(cluster: &mut Cluster, fault: Fault, healthy: Host) -> anyhow::Result<Instant> {
    let deadline = Instant::now() + BALLAST_TIMEOUT;
    let ballast = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "ballast"}});
    cluster.api.send(healthy, "POST", CONFIG_MAPS, Some(&ballast))?;
    let mut first_failure = None;
    for number in (0..BALLAST_WRITES_MAX).take_while(|_| Instant::now() < deadline) {
        // The member may have freed space by deleting files.
        cluster.testbed.inject(fault)?;
        let patch = json!({"data": {"ballast": format!("{number}{}", "x".repeat(BALLAST_BYTES))}});
        let sent = Instant::now();
        let written = cluster.api.send(healthy, "PATCH", &format!("{CONFIG_MAPS}/ballast"), Some(&patch));
        let log = cluster.testbed.machine(fault.host).log();
        if !["the log cannot grow", "the store no longer accepts writes"].iter().any(|line| log.contains(line)) {
            continue;
        }
        // A leader rejects a write and steps down before its log is completely full.
        if written.is_err() {
            first_failure.get_or_insert(sent);
        } else if lags(&cluster.api, healthy, fault.host) {
            return Ok(first_failure.unwrap_or(sent));
        }
    }
    bail!("{} still replicates with a full disk", fault.host)
}

/// Returns whether a member fails to catch up within [`CATCH_UP`].
fn lags(api: &Api, asked: Host, server: Host) -> bool {
    let deadline = Instant::now() + CATCH_UP;
    while Instant::now() < deadline {
        if member(api, asked, server).is_ok_and(|member| member["lag"] == 0) {
            return false;
        }
    }
    true
}

/// Returns a server's entry in the list of members.
fn member(api: &Api, asked: Host, server: Host) -> anyhow::Result<Tree> {
    let response = api.get(asked, MEMBERS)?;
    let mut members = response["members"].as_array().into_iter().flatten();
    members.find(|member| member["name"] == server.to_string()).cloned().context("the server is not a member")
}
