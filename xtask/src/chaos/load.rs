//! Keeps the cluster busy with writes and rollouts.

use serde_json::json;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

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
    /// One for each server, so that a server that hangs does not delay the writes to the others.
    writers: Vec<Repeater<String>>,
    rows: Vec<Repeater<usize>>,
    rollouts: Repeater<()>,
}

/// The acknowledged writes of a run.
pub(super) struct Written {
    pub(super) config_maps: Vec<String>,
    pub(super) rows: Vec<usize>,
}

impl Load {
    pub(super) fn start(api: &Api) -> Self {
        let writer = |server: Host| {
            Repeater::start(api, WRITE_INTERVAL, move |api, round| write(api, server, format!("{server}-{round}")))
        };
        let row_writer =
            |agent| Repeater::start(api, ROW_INTERVAL, move |api, round| ledger::append(api, agent, round));
        let rows = (0..AGENTS.len()).map(row_writer).collect();
        Self { writers: SERVERS.map(writer).into(), rows, rollouts: Repeater::start(api, ROLLOUT_INTERVAL, roll_out) }
    }

    pub(super) fn stop(self) -> Written {
        self.rollouts.stop();
        Written {
            config_maps: self.writers.into_iter().flat_map(Repeater::stop).collect(),
            rows: self.rows.into_iter().flat_map(Repeater::stop).collect(),
        }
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

/// A thread that repeats a step, and collects the results of the steps that succeed.
struct Repeater<T> {
    stop: Sender<()>,
    thread: JoinHandle<Vec<T>>,
}

impl<T: Send + 'static> Repeater<T> {
    fn start(api: &Api, pause: Duration, step: impl Fn(&Api, usize) -> anyhow::Result<T> + Send + 'static) -> Self {
        let (api, (stop, stopped)) = (api.clone(), mpsc::channel());
        let thread = std::thread::spawn(move || {
            let rounds = (0..).take_while(|_| stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout));
            rounds.filter_map(|round| step(&api, round).ok()).collect()
        });
        Self { stop, thread }
    }

    fn stop(self) -> Vec<T> {
        drop(self.stop);
        self.thread.join().expect("a step does not panic")
    }
}
