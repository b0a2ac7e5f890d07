//! Reports the stages of one program's compilation to everything that waits for it.

use parking_lot::Mutex;
use tokio::sync::mpsc;

/// The state of a program that is not ready yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompileStage {
    /// Other programs are compiled first.
    Queued,
    /// It is being compiled.
    Compiling,
}

#[derive(Default)]
pub(crate) struct Progress(Mutex<State>);

#[derive(Default)]
struct State {
    stage: Option<CompileStage>,
    observers: Vec<mpsc::Sender<CompileStage>>,
}

impl Progress {
    /// Sends the current stage and all later ones to `observer`, as long as it has capacity.
    pub(crate) fn subscribe(&self, observer: mpsc::Sender<CompileStage>) {
        let mut state = self.0.lock();
        if let Some(stage) = state.stage {
            observer.try_send(stage).ok();
        }
        // Only when the list would grow, so that many replicas do not take quadratic time.
        if state.observers.len() == state.observers.capacity() {
            state.observers.retain(|observer| !observer.is_closed());
        }
        state.observers.push(observer);
    }

    pub(crate) fn report(&self, stage: CompileStage) {
        let mut state = self.0.lock();
        state.stage = Some(stage);
        for observer in &state.observers {
            observer.try_send(stage).ok();
        }
    }

    /// Ends an attempt. After a failure the observers stay, because one of them tries again.
    pub(crate) fn finish(&self, is_loaded: bool) {
        let mut state = self.0.lock();
        state.stage = None;
        if is_loaded {
            state.observers = Vec::new();
        }
    }
}
