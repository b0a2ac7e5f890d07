//! Keeps the cluster busy with writes and rollouts.

use serde_json::json;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::acknowledged::Acknowledged;
use super::api::{Api, CONFIG_MAPS, DEPLOYMENT};
use super::fault::{AGENTS, Host, SERVERS};
use super::ledger;

/// Pause of each server's writer; together they make about two writes a second.
const WRITE_INTERVAL: Duration = Duration::from_millis(1500);

/// Pause of each agent's writer of rows.
const ROW_INTERVAL: Duration = Duration::from_millis(200);

const ROLLOUT_INTERVAL: Duration = Duration::from_secs(20);

/// Number and size of the writes that use up the space which a server's log has preallocated.
const BALLAST_WRITES: usize = 12;
const BALLAST_BYTES: usize = 900_000;

/// Ends the ballast early when the cluster has no quorum and every write times out.
const BALLAST_TIMEOUT: Duration = Duration::from_secs(20);

/// Background threads, which also stop when this value is dropped.
pub(super) struct Load {
    pub(super) config_maps: Acknowledged<String>,
    pub(super) rows: Acknowledged<usize>,
    /// Each host has its own writer, so that one that hangs does not delay the writes to the others.
    threads: Vec<Repeater>,
}

/// The acknowledged writes of a run.
pub(super) struct Written {
    pub(super) config_maps: Vec<String>,
    pub(super) rows: Vec<usize>,
}

impl Load {
    pub(super) fn start(api: &Api) -> Self {
        let (config_maps, rows) = (Acknowledged::default(), Acknowledged::default());
        // Rollouts may fail during a fault.
        let mut threads = vec![Repeater::start(api, ROLLOUT_INTERVAL, |api, round| drop(roll_out(api, round)))];
        for server in SERVERS {
            let names = config_maps.clone();
            let step = move |api: &Api, round| names.attempt(|| write(api, server, format!("{server}-{round}")));
            threads.push(Repeater::start(api, WRITE_INTERVAL, step));
        }
        for agent in 0..AGENTS.len() {
            let rows = rows.clone();
            let step = move |api: &Api, round| rows.attempt(|| ledger::append(api, agent, round));
            threads.push(Repeater::start(api, ROW_INTERVAL, step));
        }
        Self { config_maps, rows, threads }
    }

    pub(super) fn stop(self) -> Written {
        self.threads.into_iter().for_each(Repeater::stop);
        Written { config_maps: self.config_maps.values(), rows: self.rows.values() }
    }
}

/// Creates a ConfigMap that contains its own name, and returns the name.
pub(super) fn write(api: &Api, server: Host, name: String) -> anyhow::Result<String> {
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"name": name}});
    api.send(server, "POST", CONFIG_MAPS, Some(&object)).map(|_| name)
}

/// Makes the log grow, without which a server would not notice its full disk.
pub(super) fn write_ballast(api: &Api, servers: &[Host]) {
    let path = format!("{CONFIG_MAPS}/ballast");
    let deadline = Instant::now() + BALLAST_TIMEOUT;
    let writes = servers.iter().cycle().take(BALLAST_WRITES).take_while(|_| Instant::now() < deadline);
    for (round, server) in writes.enumerate() {
        let patch = json!({"data": {"ballast": format!("{round}{}", "x".repeat(BALLAST_BYTES))}});
        // Writes may fail during a fault.
        let _written = api.send(*server, "PATCH", &path, Some(&patch));
    }
}

fn roll_out(api: &Api, round: usize) -> anyhow::Result<()> {
    let template = json!({"metadata": {"annotations": {"round": round.to_string()}}});
    let patch = json!({"spec": {"replicas": 3 + round % 2, "template": template}});
    api.send(SERVERS[round % SERVERS.len()], "PATCH", DEPLOYMENT, Some(&patch)).map(drop)
}

/// A thread that repeats a step.
struct Repeater {
    stop: Sender<()>,
    thread: JoinHandle<()>,
}

impl Repeater {
    fn start(api: &Api, pause: Duration, step: impl Fn(&Api, usize) + Send + 'static) -> Self {
        let (api, (stop, stopped)) = (api.clone(), mpsc::channel());
        let thread = std::thread::spawn(move || {
            let rounds = (0..).take_while(|_| stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout));
            rounds.for_each(|round| step(&api, round));
        });
        Self { stop, thread }
    }

    fn stop(self) {
        drop(self.stop);
        self.thread.join().expect("a step does not panic");
    }
}
