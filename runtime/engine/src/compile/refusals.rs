//! Caches compiler rejections for ten minutes. A container whose program cannot be compiled is retried every few
//! minutes, and a hostile program would otherwise occupy a compiler for the full time limit on each
//! retry.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::compile::program::LoadError;

/// How long a refusal stands: two of the longest waits between attempts. Then a costly program has another chance, for the
/// node may have been busy.
const STANDS: Duration = Duration::from_secs(600);
/// Refusals that are remembered: with compilers that are as talkative as they may be, 16 MiB. Beyond it the oldest one is
/// forgotten, and its program compiled again.
const REFUSALS_MAX: usize = 64;

/// Refusals by what was to be compiled, the oldest first: the program's digest, and the settings where they differ.
#[derive(Debug, Default)]
pub struct Refusals(Mutex<VecDeque<Refusal>>);

#[derive(Debug)]
struct Refusal {
    at: Instant,
    what: String,
    error: LoadError,
}

impl Refusals {
    /// Why this cannot be compiled, if that was found out lately.
    pub fn find(&self, what: &str, now: Instant) -> Option<LoadError> {
        let refusals = self.0.lock();
        let stands = |refusal: &&Refusal| refusal.what == what && now.duration_since(refusal.at) < STANDS;
        refusals.iter().find(stands)?.error.clone_if_permanent()
    }

    /// Remembers why this was not compiled, if that lies in the program.
    pub fn note(&self, what: &str, error: &LoadError, now: Instant) {
        let Some(error) = error.clone_if_permanent() else { return };
        let mut refusals = self.0.lock();
        refusals.retain(|refusal| refusal.what != what);
        if refusals.len() == REFUSALS_MAX {
            refusals.pop_front();
        }
        refusals.push_back(Refusal { at: now, what: what.to_owned(), error });
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn what_lies_in_the_program_stands_for_ten_minutes() {
        let detail = || "x".to_owned();
        let began = Instant::now();
        for (error, lasts) in [
            (LoadError::NotWasm { detail: detail() }, true),
            (LoadError::UnknownImport { names: vec![detail()] }, true),
            (LoadError::NoEntryPoint, true),
            (LoadError::Compile { detail: detail() }, true),
            (LoadError::TooCostly { needs: detail() }, true),
            (LoadError::Failed { why: detail() }, false),
            (LoadError::TimedOut { wall_s: 300, cpu_s: 1 }, false),
            (LoadError::NoCompiler, false),
            (LoadError::NotCompiled { why: detail() }, false),
            (LoadError::Unfit { detail: detail() }, false),
            (LoadError::Io { path: "x".into(), source: io::ErrorKind::StorageFull.into() }, false),
        ] {
            let refusals = Refusals::default();
            refusals.note("a", &error, began);
            let found = |what: &str, after: Duration| refusals.find(what, began + after).map(|found| found.to_string());
            assert_eq!(found("a", STANDS - Duration::from_secs(1)), lasts.then(|| error.to_string()));
            assert_eq!((found("a", STANDS), found("b", Duration::ZERO)), (None, None), "{error}");
        }
    }

    #[test]
    fn the_oldest_refusal_is_forgotten_first() {
        let refusals = Refusals::default();
        let now = Instant::now();
        for number in 0..=REFUSALS_MAX {
            refusals.note(&number.to_string(), &LoadError::NoEntryPoint, now);
        }
        let known = |number: usize| refusals.find(&number.to_string(), now).is_some();
        assert_eq!((known(0), known(1), known(REFUSALS_MAX)), (false, true, true));
    }
}
