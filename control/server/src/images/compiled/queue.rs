//! Decides when a program is compiled, and lets all who want the same code wait for one compilation.
//!
//! Few programs are compiled at a time, because a compiler uses all cores and hundreds of MiB. Small programs never wait
//! for large ones, and a node never waits for a program that was only pushed. Namespaces take turns.

use super::program::Program;
use super::{Compile, CompileJob, CompileRefusal, failed, is_word};
use crate::images::cache::{Cache, Found, Wanted};
use crate::images::compression;
use dhow_api::status::{ApiError, Reason};
use dhow_runtime_contract::code::LARGE_PROGRAM_BYTES;
use dhow_tasks::{Share, Shares};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tracing::{debug, info};

/// Requests that wait for a lane. Agents beyond their share are told to ask again.
const WAITING_MAX: usize = 256;
/// Compilers of large programs. A namespace has at most one, so that its costliest program does not delay another's.
const LARGE_COMPILERS_MAX: usize = 2;

pub(super) struct Queue {
    compile: Compile,
    cache: Cache,
    small: Shares,
    large: Shares,
    waiting: Shares,
    /// The compilations that have begun.
    running: watch::Sender<BTreeSet<Wanted>>,
}

/// The exclusive right to make one file.
struct Claim {
    wanted: Wanted,
    running: watch::Sender<BTreeSet<Wanted>>,
    _turn: Option<Share>,
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.running.send_if_modified(|running| running.remove(&self.wanted));
    }
}

impl Queue {
    pub(super) fn new(compile: Compile, cache: Cache) -> Self {
        let waiting = Shares::new(WAITING_MAX);
        Self {
            compile,
            cache,
            small: Shares::new(1),
            large: Shares::capped(LARGE_COMPILERS_MAX, 1),
            waiting,
            running: watch::Sender::default(),
        }
    }

    /// Returns the code, after waiting for its compilation if that has begun.
    pub(super) async fn outcome(&self, owner: &str, wanted: &Wanted) -> Result<Option<Found>, ApiError> {
        self.until_running(wanted, false).await;
        self.cache.find(owner, wanted).await.map_err(failed)
    }

    /// Compiles a program for a node that waits. If `is_optional`, it waits for a lane no longer than it would compile.
    pub(super) async fn compile(
        &self,
        owner: &str,
        wanted: &Wanted,
        program: Program,
        is_optional: bool,
    ) -> Result<Found, ApiError> {
        let lane = if program.bytes < LARGE_PROGRAM_BYTES { &self.small } else { &self.large };
        let too_late = Instant::now() + Duration::from_secs(program.bytes >> 20);
        loop {
            if let Some(found) = self.outcome(owner, wanted).await? {
                return Ok(found);
            }
            let refusal = || ApiError::unavailable(self.waiting.refusal(owner, "programs that wait to be compiled"));
            let waiting = self.waiting.take(owner).ok_or_else(refusal)?;
            let turn = tokio::select! {
                biased;
                turn = lane.wait(owner) => turn,
                () = self.until_running(wanted, true) => continue,
                () = sleep_until(too_late), if is_optional => return Err(ApiError::unavailable("its compilers are busy")),
            };
            drop(waiting);
            if let Some(claim) = self.claim(wanted, Some(turn)) {
                return self.run(claim, program).await;
            }
        }
    }

    /// Compiles a program that no node has requested yet. Its only caller is the lane for these.
    pub(super) async fn compile_ahead(&self, owner: &str, wanted: &Wanted, program: Program) -> Result<(), ApiError> {
        drop(self.large.wait(owner).await);
        let Some(claim) = self.claim(wanted, None) else { return Ok(()) };
        self.run(claim, program).await.map(drop)
    }

    async fn until_running(&self, wanted: &Wanted, is_running: bool) {
        // The sender outlives this wait.
        self.running.subscribe().wait_for(|running| running.contains(wanted) == is_running).await.ok();
    }

    fn claim(&self, wanted: &Wanted, turn: Option<Share>) -> Option<Claim> {
        let is_first = self.running.send_if_modified(|running| running.insert(wanted.clone()));
        is_first.then(|| Claim { wanted: wanted.clone(), running: self.running.clone(), _turn: turn })
    }

    /// The work and its claim outlast a client that leaves, and the next one finds the code.
    async fn run(&self, claim: Claim, program: Program) -> Result<Found, ApiError> {
        let compile = self.compile.clone();
        let cache = self.cache.clone();
        let work = move || {
            let claim = claim;
            match cache.find_now(&claim.wanted).map_err(failed)? {
                Some(found) => Ok(found),
                None => make(&compile, &cache, &claim.wanted, program),
            }
        };
        let done = dhow_tasks::spawn_blocking(work).await;
        done.unwrap_or_else(|error| Err(ApiError::internal(format!("the compiler task failed: {error}"))))
    }
}

/// Blocks.
fn make(compile: &Compile, cache: &Cache, wanted: &Wanted, program: Program) -> Result<Found, ApiError> {
    let is_large = program.bytes >= LARGE_PROGRAM_BYTES;
    let staged = program.stage(cache, &wanted.digest)?;
    let Wanted { digest, form: settings } = wanted.clone();
    info!(digest, settings, "compiling a program for agents");
    let job = CompileJob { digest, settings, program: staged.path.clone(), code: staged.path.with_extension("code") };
    let kind = compile.0(&job).map_err(refusal)?;
    if !is_word(&kind) {
        return Err(ApiError::internal(format!("the compiler returned the invalid code kind `{kind}`")));
    }
    let found = cache.keep(wanted, &kind, &job.code).map_err(failed)?;
    if is_large && let Err(error) = compression::prepare(cache, &found.digest, &found.file) {
        debug!(digest = job.digest, %error, "compressing compiled code failed; each download is compressed instead");
    }
    Ok(found)
}

fn refusal(refusal: CompileRefusal) -> ApiError {
    match refusal {
        CompileRefusal::Settings(why) => ApiError::new(406, Reason::NotAcceptable, why),
        CompileRefusal::Program(why) => ApiError::new(422, Reason::Invalid, why),
        CompileRefusal::Failed(why) => ApiError::unavailable(why),
    }
}
