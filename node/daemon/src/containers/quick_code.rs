//! Delays the start of a command until it has optimized code, and reports servers that run without it.

use std::time::Duration;

use dhow_agent::code::{self, QuickCode};
use dhow_agent::k8s::Pod;
use dhow_agent::{ContainerRef, In};
use dhow_engine::{Container, Program};
use dhow_health::code::WAIT_MAX_MS;
use dhow_runtime_contract::ContainerSpec;
use futures_util::future::try_join_all;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use crate::containers::{AttemptRef, Containers};

const WAIT_MAX: Duration = Duration::from_millis(WAIT_MAX_MS);
/// The interval at which a waiting container checks that it still may wait.
const RECHECK: Duration = Duration::from_millis(200);

/// Waits for optimized code, for as long as the Pod may. Handlers switch by themselves, so they never wait.
pub(super) async fn wait(
    containers: &Containers,
    answers: &mpsc::Sender<In>,
    AttemptRef { at, attempt }: AttemptRef<'_>,
    program: Program,
) {
    if !program.is_quick() || !program.has_one_instance() {
        return;
    }
    let deadline = Instant::now() + WAIT_MAX;
    // A disconnected node would not hear that the other Pods have stopped serving.
    let may_wait = || {
        Instant::now() < deadline
            && !containers.objects.is_disconnected()
            && containers.sandboxes.object(&at.uid).is_some_and(|pod| code::may_wait(&pod, &at.container, attempt))
    };
    if may_wait() {
        // This fails only when the agent is stopping.
        answers.send(In::QuickCode { at: at.clone(), attempt, state: Some(QuickCode::Waiting) }).await.ok();
        while timeout(RECHECK, program.optimization()).await.is_err() && may_wait() {}
    }
}

/// A server that starts from quick code.
pub(super) struct QuickServer {
    programs: Vec<Program>,
    /// Whether it has one instance for its whole life.
    is_command: bool,
}

impl QuickServer {
    pub(super) fn of(
        pod: &Pod,
        (first, spec): (&Program, &ContainerSpec),
        others: &[(Program, ContainerSpec)],
    ) -> Option<Self> {
        let all = others.iter().map(|(program, _)| program).chain([first]);
        let programs: Vec<Program> = all.filter(|program| program.is_quick()).cloned().collect();
        let is_wagi = spec.spin.as_ref().is_some_and(|spin| spin.wagi_argv.is_some());
        let is_command = first.has_one_instance() && !is_wagi;
        (!programs.is_empty() && code::is_server(pod, &spec.name)).then_some(Self { programs, is_command })
    }

    /// Reports its state until the optimization or the container has ended.
    pub(super) async fn report(self, container: Container, answers: mpsc::Sender<In>, at: ContainerRef, attempt: u32) {
        let send = |state| answers.send(In::QuickCode { at: at.clone(), attempt, state });
        let optimization = || try_join_all(self.programs.iter().map(Program::optimization));
        let report = async {
            // A handler that switches in the usual time is not worth a status.
            if !self.is_command && matches!(timeout(WAIT_MAX, optimization()).await, Ok(Ok(_))) {
                return Ok(());
            }
            send(Some(QuickCode::Optimizing)).await?;
            let state = match optimization().await {
                Ok(_) => self.is_command.then_some(QuickCode::RestartNeeded),
                Err(why) => Some(QuickCode::Failed(why)),
            };
            send(state).await
        };
        tokio::select! {
            _sent = report => {}
            _exit = container.wait() => {}
        }
    }
}
