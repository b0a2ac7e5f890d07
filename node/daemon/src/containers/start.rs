//! Pulls the image of a container, starts the container, and cleans up after its exit.

use std::sync::Arc;
use std::time::Duration;

use dhow_agent::k8s::Pod;
use dhow_agent::{ContainerRef, In, PullFault, StartFault};
use dhow_engine::Container;
use dhow_image::Image;
use dhow_runtime_contract::{Exit, PullPolicy};
use dhow_tasks::Shares;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};

use crate::collections::interner::Interner;
use crate::containers::panics::catch_panic;
use crate::containers::prepare::{Prepared, prepare};
use crate::containers::quick_code::QuickServer;
use crate::containers::slots::Lease;
use crate::containers::termination_message::TerminationMessage;
use crate::containers::{AttemptRef, Containers, prefetch, saved_exits, toolbox};
use crate::events::warning;
use crate::images::PullRequest;
use crate::sandbox::RunningContainer;
use crate::sandbox::listeners::open_ports;
use crate::sandbox::usage::take_unsaved;

/// How long a start counts against the limit of starts once the engine has it: an instance is made in less than a
/// millisecond, unless its program computes in its `start` function, and others must not wait for that.
const START_COUNTS_MAX: Duration = Duration::from_millis(100);

static IMAGES: Interner<Image> = Interner::new();

/// A container to start.
pub(crate) struct StartRequest {
    pub(crate) at: ContainerRef,
    pub(crate) attempt: u32,
    pub(crate) pod: Arc<Pod>,
    /// Cancels the start when its sender is dropped.
    pub(crate) given_up: oneshot::Receiver<()>,
}

/// The state of a started container that is needed after its exit.
pub(crate) struct Attempt {
    pub(crate) at: ContainerRef,
    /// Set if it has ended while the agent's shutdown was stopping its Pod.
    pub(crate) is_interrupted: bool,
    number: u32,
    last_word: Option<TerminationMessage>,
    lease: Lease,
}

/// Carries exits to the Pod loop. It holds at most one for each container.
pub(crate) type Exits = mpsc::UnboundedSender<(Box<Attempt>, Exit)>;

/// Fetches the image of a container, and remembers it with the pod.
pub(crate) async fn pull(
    containers: &Containers,
    answers: &mpsc::Sender<In>,
    at: ContainerRef,
    image: &str,
    policy: PullPolicy,
) -> In {
    let gone = || PullFault::Failed("the Pod no longer exists".to_owned());
    let Some(pod) = containers.sandboxes.with(&at.uid, |sandbox| sandbox.pod.clone()) else {
        return In::Pulled { at, result: Err(gone()) };
    };
    let began = async {
        // Only a loop that ends does not hear it.
        answers.send(In::PullBegan { at: at.clone() }).await.ok();
    };
    let warn = |reason, message| containers.events.record(warning(&pod, &at.uid, reason, message));
    let pulled =
        containers.images.pull(&containers.objects, PullRequest { image, policy, pod: &pod, warn: &warn }, began);
    let pulled = catch_panic(pulled, PullFault::Failed).await;
    let result = pulled.and_then(|(image, pulled)| {
        let content = format!("{image:?}");
        let mut image = Arc::new(image);
        IMAGES.share_by(content.as_bytes(), &mut image);
        let kept = containers.sandboxes.with(&at.uid, |sandbox| sandbox.images.insert(at.container.clone(), image));
        kept.map(|_| pulled).ok_or_else(gone)
    });
    In::Pulled { at, result }
}

/// Starts a container and reports it. Its exit goes to `exits`, so that no task waits for it.
pub(crate) async fn run_container(
    containers: Arc<Containers>,
    starts: Shares,
    answers: mpsc::Sender<In>,
    exits: Exits,
    StartRequest { at, attempt, pod, given_up }: StartRequest,
) -> Option<In> {
    saved_exits::note_start(&containers.last_known, &at, &pod);
    let is_debug_container = toolbox::is_debug_container(&containers.sandboxes, &pod, &at);
    let started = start_container(&containers, &starts, &answers, AttemptRef { at: &at, attempt }, pod, given_up);
    let (container, started, quick) = match catch_panic(started, |why| StartFault::Run(why).into()).await {
        Ok(started) => started,
        Err(fault) => {
            clean_up(&containers, &at, attempt).await;
            return Some(match fault {
                Fault::Start(fault) => In::StartFailed { at, attempt, fault },
                Fault::Ended(exit) => In::Exited { at, attempt, exit },
            });
        }
    };
    // A handler listens by now, so its first status need not say otherwise.
    let ports = containers.sandboxes.with(&at.uid, |sandbox| open_ports(&sandbox.net)).unwrap_or_default();
    if !ports.is_empty() {
        answers.send(In::Listening { at: at.clone(), attempt, ports }).await.ok()?;
    }
    // By the channel that keeps the order: the end must not overtake the beginning.
    answers.send(In::Started { at: at.clone(), attempt }).await.ok()?;
    if is_debug_container {
        let exit = toolbox::publish_until_exit(&containers, &at, &container).await;
        exits.send((started, exit)).ok();
        return None;
    }
    // This fails only when the loop has ended.
    container.on_exit(move |exit| drop(exits.send((started, exit))));
    Box::pin(quick?.report(container, answers, at, attempt)).await;
    None
}

/// Cleans up after a container, and reports its exit.
pub(crate) async fn finish(
    containers: Arc<Containers>,
    answers: mpsc::Sender<In>,
    attempt: Attempt,
    mut exit: Exit,
) -> Option<In> {
    let Attempt { at, is_interrupted, number: attempt, last_word, lease } = attempt;
    let needs_record = saved_exits::is_needed(&containers, &at);
    // A short run ends before its first sample.
    let unsaved =
        containers.sandboxes.with(&at.uid, |it| Some(take_unsaved(&it.running.get(&at.container)?.container)));
    containers.sandboxes.ended(&at.uid, &at.container, attempt);
    if let Some(last_word) = last_word {
        exit.message = last_word.read(&exit).await;
    }
    if is_interrupted {
        exit = dhow_agent::exits::interrupted(exit);
    }
    let finished = if needs_record { saved_exits::save(&containers, &at, attempt, &exit).await } else { None };
    clean_up(&containers, &at, attempt).await;
    drop((containers, lease));
    for strain in unsaved.flatten().unwrap_or_default() {
        answers.send(In::Degraded { at: at.clone(), strain }).await.ok()?;
    }
    answers.send(In::Exited { at, attempt, exit }).await.ok()?;
    // Afterwards, so that the status does not wait for the disk.
    saved_exits::sync(finished?).await;
    None
}

/// Removes what was made for an attempt alone, which has ended, and exports the rest of its log.
async fn clean_up(containers: &Containers, at: &ContainerRef, attempt: u32) {
    if let Some(exporter) = &containers.logs.exporter {
        Box::pin(exporter.finish(at)).await;
    }
    if let Some(private) = containers.layout.private(&at.uid, &at.container, attempt) {
        private.remove().await;
    }
}

enum Fault {
    Start(StartFault),
    Ended(Exit),
}

impl From<StartFault> for Fault {
    fn from(fault: StartFault) -> Self {
        Fault::Start(fault)
    }
}

async fn start_container(
    containers: &Containers,
    starts: &Shares,
    answers: &mpsc::Sender<In>,
    AttemptRef { at, attempt }: AttemptRef<'_>,
    pod: Arc<Pod>,
    mut given_up: oneshot::Receiver<()>,
) -> Result<(Container, Box<Attempt>, Option<QuickServer>), Fault> {
    if dhow_agent::code::is_prefetch(&pod) {
        return Err(tokio::select! {
            biased;
            _ = &mut given_up => StartFault::Run("the start was canceled".to_owned()).into(),
            exit = prefetch::compile(containers, answers, AttemptRef { at, attempt }, &pod) => Fault::Ended(exit?),
        });
    }
    let Prepared { program, spec, others, io, net, last_word, lease, permit } = tokio::select! {
        biased;
        _ = &mut given_up => return Err(StartFault::Run("the start was canceled".to_owned()).into()),
        prepared = prepare(containers, starts, answers, AttemptRef { at, attempt }, pod.clone()) => prepared?,
    };
    let quick = QuickServer::of(&pod, (&program, &spec), &others);
    let has_files = !spec.mounts.is_empty() || !others.is_empty();
    let container = containers.engine.start_application((&program, spec), others, io, net);
    if let Some(exporter) = &containers.logs.exporter
        && let Some(logs) = containers.layout.logs(&pod, &at.container)
    {
        exporter.follow(
            at,
            containers.sandboxes.object(&at.uid).unwrap_or(pod),
            container.clone(),
            &logs.file(attempt),
        );
    }
    let running = RunningContainer {
        attempt,
        container,
        meter: Arc::default(),
        probes: Default::default(),
        lacks_command: false,
    };
    containers.sandboxes.started(&at.uid, &at.container, running.clone());
    let waking = Arc::downgrade(&containers.sandboxes);
    let uid = at.uid.clone();
    running.container.on_wake(move || waking.upgrade().iter().for_each(|sandboxes| sandboxes.woke(&uid)));
    if !matches!(given_up.try_recv(), Err(TryRecvError::Empty)) {
        running.container.kill();
    }
    let soon = tokio::time::timeout(START_COUNTS_MAX, running.container.running()).await;
    drop(permit);
    if has_files || !running.container.is_dormant() {
        containers.sandboxes.woke(&at.uid);
    }
    let ready = match soon {
        Ok(ready) => ready,
        Err(_) => running.container.running().await,
    };
    if let Err(exit) = ready {
        containers.sandboxes.ended(&at.uid, &at.container, attempt);
        return Err(Fault::Ended(exit));
    }
    let attempt = Attempt { at: at.clone(), is_interrupted: false, number: attempt, last_word, lease };
    Ok((running.container, Box::new(attempt), quick))
}
