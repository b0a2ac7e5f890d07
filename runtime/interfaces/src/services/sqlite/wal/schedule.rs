//! Decides when a log is checkpointed or released, and runs that in the background.
//!
//! The threads exist only while a log is in use. They belong to no runtime, because a log can outlive the container that
//! has opened it.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use super::Active;

const TICK: Duration = Duration::from_secs(1);
/// Ticks without a commit after which a log is released. Each release costs a checkpoint and two syncs of the directory.
const IDLE_TICKS: u32 = 5;
/// Ticks after which the commits of a busy log are checkpointed. It leaves time for more attempts within a minute.
const PENDING_TICKS_MAX: u32 = 45;
/// Jobs that run at once. Further ones wait for their turn.
const WORKERS_MAX: usize = 8;

static WATCHED: Mutex<Watched> = Mutex::new(Watched { logs: BTreeMap::new(), has_timer: false, workers: 0 });

struct Watched {
    /// By their addresses.
    logs: BTreeMap<usize, Entry>,
    has_timer: bool,
    workers: usize,
}

struct Entry {
    log: Weak<Active>,
    schedule: Schedule,
    state: State,
}

/// `Waiting → Due → Running → Waiting`.
#[derive(Clone, Copy)]
enum State {
    Waiting,
    Due(Job),
    Running,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Job {
    Checkpoint,
    /// A checkpoint takes its place if a transaction is open.
    Release,
}

/// The state of a log at one tick.
#[derive(Clone, Copy, Default)]
struct Sample {
    /// Changes with each transaction.
    uses: u64,
    /// Changes with each commit.
    commits: u64,
    /// Changes with each checkpoint that copies anything.
    checkpoint: (u64, u64),
    has_file: bool,
    has_pending_commits: bool,
}

/// Counts the ticks since the last changes of a log.
#[derive(Default)]
struct Schedule {
    last: Sample,
    unused: u32,
    unchanged: u32,
    pending: u32,
}

impl Schedule {
    fn plan(&mut self, sample: Sample) -> Option<Job> {
        let last = std::mem::replace(&mut self.last, sample);
        let count = |ticks: u32, goes_on: bool| if goes_on { ticks + 1 } else { 0 };
        self.unused = count(self.unused, sample.uses == last.uses);
        self.unchanged = count(self.unchanged, sample.has_file && sample.commits == last.commits);
        self.pending = count(self.pending, sample.has_pending_commits && sample.checkpoint == last.checkpoint);
        // A job that achieves nothing is repeated after `IDLE_TICKS`.
        if self.unused.max(self.unchanged) >= IDLE_TICKS {
            *self = Self { last: sample, pending: self.pending.min(PENDING_TICKS_MAX), ..Self::default() };
            Some(Job::Release)
        } else if self.pending >= PENDING_TICKS_MAX {
            self.pending = PENDING_TICKS_MAX - IDLE_TICKS;
            Some(Job::Checkpoint)
        } else {
            None
        }
    }
}

/// Looks after a log until [`forget`], or until it is dropped.
pub(super) fn watch(log: &Arc<Active>) {
    let entry = Entry { log: Arc::downgrade(log), schedule: Schedule::default(), state: State::Waiting };
    let mut watched = WATCHED.lock();
    watched.logs.insert(Arc::as_ptr(log).addr(), entry);
    if !watched.has_timer {
        watched.has_timer = spawn(run_timer);
    }
}

pub(super) fn forget(log: &Arc<Active>) {
    WATCHED.lock().logs.remove(&Arc::as_ptr(log).addr());
}

/// Returns whether the thread has started.
fn spawn(run: fn()) -> bool {
    let spawned = std::thread::Builder::new().name("dhow-sqlite-log".to_owned()).spawn(run);
    spawned.inspect_err(|error| tracing::warn!(%error, "starting a thread for checkpoints failed")).is_ok()
}

fn run_timer() {
    loop {
        std::thread::sleep(TICK);
        let mut watched = WATCHED.lock();
        watched.logs.retain(|_, entry| entry.tick());
        if watched.logs.is_empty() {
            watched.has_timer = false;
            return;
        }
        let due = watched.logs.values().filter(|entry| matches!(entry.state, State::Due(_))).count();
        for _ in 0..due.min(WORKERS_MAX - watched.workers) {
            watched.workers += usize::from(spawn(run_worker));
        }
    }
}

fn run_worker() {
    let mut watched = WATCHED.lock();
    while let Some((address, log, job)) = watched.start_job() {
        drop(watched);
        if let Some(Err(error)) = log.upgrade().map(|log| log.run(job)) {
            tracing::debug!(%error, ?job, "applying the log of a database failed");
        }
        watched = WATCHED.lock();
        watched.logs.entry(address).and_modify(|entry| entry.state = State::Waiting);
    }
    watched.workers -= 1;
}

impl Watched {
    fn start_job(&mut self) -> Option<(usize, Weak<Active>, Job)> {
        self.logs.iter_mut().find_map(|(address, entry)| {
            let State::Due(job) = entry.state else { return None };
            entry.state = State::Running;
            Some((*address, entry.log.clone(), job))
        })
    }
}

impl Entry {
    /// Returns `false` if the log has been dropped.
    fn tick(&mut self) -> bool {
        let Some(log) = self.log.upgrade() else { return false };
        if let State::Waiting = self.state {
            self.state = self.schedule.plan(log.sample()).map_or(State::Waiting, State::Due);
        }
        true
    }
}

impl Active {
    fn sample(&self) -> Sample {
        Sample {
            uses: self.index.uses(),
            commits: self.index.commits(),
            checkpoint: (self.index.generation(), self.index.copied()),
            has_file: self.file().is_some(),
            has_pending_commits: !self.index.pending().is_empty(),
        }
    }

    fn run(self: &Arc<Self>, job: Job) -> io::Result<()> {
        // Readers would wait with a release that waits for the volume's copies.
        let Some(shared) = self.slot.upgrade().filter(|_| self.at.dir.volume.has_room()) else { return Ok(()) };
        self.at.dir.volume.check()?;
        let mut slot = shared.lock();
        if !slot.has(self) {
            return Ok(());
        } else if job == Job::Release {
            slot.release()?;
        }
        slot.checkpoint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_reach_the_database_within_seconds_when_idle_and_within_a_minute_otherwise() {
        // The ticks up to which a log is read and written, the period of SQLite's own checkpoints, and the first two jobs.
        for (reads, writes, period, expected) in [
            (1, 0, u64::MAX, &[(6, Job::Release), (11, Job::Release)][..]),
            (3, 3, u64::MAX, &[(8, Job::Release), (13, Job::Release)]),
            (99, 3, u64::MAX, &[(8, Job::Release), (13, Job::Release)]),
            (99, 0, u64::MAX, &[]),
            (99, 99, u64::MAX, &[(45, Job::Checkpoint), (50, Job::Checkpoint)]),
            (99, 99, 30, &[]),
        ] {
            let sample = |tick: u64| Sample {
                uses: tick.min(reads),
                commits: tick.min(writes),
                checkpoint: (tick / period, 0),
                has_file: writes > 0,
                has_pending_commits: writes > 0,
            };
            let mut schedule = Schedule::default();
            let jobs: Vec<_> = (1..99).filter_map(|tick| Some((tick, schedule.plan(sample(tick))?))).take(2).collect();
            assert_eq!(jobs, expected, "{reads} {writes} {period}");
        }
    }
}
