//! Pulls the image of a container, starts the container, and cleans up after its exit.

use std::sync::Arc;
use std::time::Duration;

use dhow_agent::k8s::Pod;
use dhow_agent::{ContainerRef, EventKind, In, PodEvent, PodRef, PullFault, StartFault};
use dhow_engine::Container;
use dhow_image::Image;
use dhow_runtime_contract::{Exit, PullPolicy};
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::clock::now;
use crate::interner::Interner;
use crate::pods::images::PullRequest;
use crate::pods::panics::catch_panic;
use crate::pods::prepare::{Prepared, prepare};
use crate::pods::sandbox::RunningContainer;
use crate::pods::slots::Lease;
use crate::pods::termination_message::TerminationMessage;
use crate::pods::{prefetch, saved_exits, toolbox};
use crate::shared::Shared;

/// How long a start counts against the limit of starts once the engine has it: an instance is made in less than a
/// millisecond, unless its program computes in its `start` function, and others must not wait for that.
const START_COUNTS_MAX: Duration = Duration::from_millis(100);

static IMAGES: Interner<Image> = Interner::new();

/// The state of a started container that is needed after its exit.
pub(crate) struct Attempt {
    at: ContainerRef,
    number: u32,
    last_word: Option<TerminationMessage>,
    lease: Lease,
}

/// Carries exits to the Pod loop. It holds at most one for each container.
pub(crate) type Exits = mpsc::UnboundedSender<(Box<Attempt>, Exit)>;

/// Fetches the image of a container, and remembers it with the pod.
pub(crate) async fn pull(
    shared: &Shared,
    answers: &mpsc::Sender<In>,
    at: ContainerRef,
    (image, policy): (&str, PullPolicy),
) -> In {
    let gone = || PullFault::Failed("the Pod no longer exists".to_owned());
    let Some(pod) = shared.sandboxes.with(&at.uid, |sandbox| sandbox.pod.clone()) else {
        return In::Pulled { at, result: Err(gone()) };
    };
    let began = async {
        // Only a loop that ends does not hear it.
        answers.send(In::PullBegan { at: at.clone() }).await.ok();
    };
    let warn = |reason, message| shared.events.record(event(&pod, &at, reason, message));
    let pulled = shared.images.pull(&shared.objects, PullRequest { image, policy, pod: &pod, warn: &warn }, began);
    let pulled = catch_panic(pulled, PullFault::Failed).await;
    let result = pulled.and_then(|(image, pulled)| {
        let (content, mut image) = (format!("{image:?}"), Arc::new(image));
        IMAGES.share_by(content.as_bytes(), &mut image);
        let kept = shared.sandboxes.with(&at.uid, |sandbox| sandbox.images.insert(at.container.clone(), image));
        kept.map(|_| pulled).ok_or_else(gone)
    });
    In::Pulled { at, result }
}

pub(crate) fn event(pod: &Pod, at: &ContainerRef, reason: &'static str, message: String) -> PodEvent {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let (namespace, name) = (text(&pod.metadata.namespace), text(&pod.metadata.name));
    PodEvent {
        pod: PodRef { namespace, name, uid: at.uid.clone() },
        field: String::new(),
        kind: EventKind::Warning,
        reason,
        message,
        at: now(),
    }
}

/// Starts a container and reports it. Its exit goes to `exits`, so that no task waits for it.
pub(crate) async fn run_container(
    shared: Arc<Shared>,
    starts: Arc<Semaphore>,
    (answers, exits): (mpsc::Sender<In>, Exits),
    (at, attempt): (ContainerRef, u32),
    pod: Arc<Pod>,
    given_up: oneshot::Receiver<()>,
) -> Option<In> {
    saved_exits::note_start(&shared, &at, &pod);
    let is_debug_container = toolbox::is_debug_container(&shared, &pod, &at);
    let started = start_container(&shared, &starts, &answers, (&at, attempt), pod, given_up);
    let (container, started) = match catch_panic(started, |why| StartFault::Run(why).into()).await {
        Ok(started) => started,
        Err(fault) => {
            clean_up(&shared, &at, attempt).await;
            return Some(match fault {
                Fault::Start(fault) => In::StartFailed { at, attempt, fault },
                Fault::Ended(exit) => In::Exited { at, attempt, exit },
            });
        }
    };
    // By the channel that keeps the order: the end must not overtake the beginning.
    answers.send(In::Started { at: at.clone(), attempt }).await.ok()?;
    if is_debug_container {
        let exit = toolbox::publish_until_exit(&shared, &at, &container).await;
        exits.send((started, exit)).ok();
        return None;
    }
    // This fails only when the loop has ended.
    container.on_exit(move |exit| drop(exits.send((started, exit))));
    None
}

/// Cleans up after a container, and reports its exit.
pub(crate) async fn finish(
    shared: Arc<Shared>,
    answers: mpsc::Sender<In>,
    attempt: Attempt,
    mut exit: Exit,
) -> Option<In> {
    let Attempt { at, number: attempt, last_word, lease } = attempt;
    let needs_record = saved_exits::is_needed(&shared, &at);
    shared.sandboxes.ended(&at.uid, &at.container, attempt);
    if let Some(last_word) = last_word {
        exit.message = last_word.read(&exit).await;
    }
    if shared.shutdown.borrow().is_some() {
        exit = dhow_agent::exits::interrupted(exit);
    }
    let finished = if needs_record { saved_exits::save(&shared, &at, attempt, &exit).await } else { None };
    clean_up(&shared, &at, attempt).await;
    drop((shared, lease));
    answers.send(In::Exited { at, attempt, exit }).await.ok()?;
    // Afterwards, so that the status does not wait for the disk.
    saved_exits::sync(finished?).await;
    None
}

/// Removes what was made for an attempt alone, which has ended, and exports the rest of its log.
async fn clean_up(shared: &Shared, at: &ContainerRef, attempt: u32) {
    if let Some(exporter) = &shared.logs.exporter {
        Box::pin(exporter.finish(at)).await;
    }
    if let Some(private) = shared.layout.private(&at.uid, &at.container, attempt) {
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
    shared: &Arc<Shared>,
    starts: &Semaphore,
    answers: &mpsc::Sender<In>,
    (at, attempt): (&ContainerRef, u32),
    pod: Arc<Pod>,
    mut given_up: oneshot::Receiver<()>,
) -> Result<(Container, Box<Attempt>), Fault> {
    if prefetch::is_requested(&pod) {
        return Err(tokio::select! {
            biased;
            _ = &mut given_up => StartFault::Run("the start was canceled".to_owned()).into(),
            exit = prefetch::compile(shared, answers, (at, attempt), &pod) => Fault::Ended(exit?),
        });
    }
    let exported = shared.logs.exporter.as_ref().map(|exporter| (exporter, pod.clone()));
    let Prepared { program, spec, others, io, net, last_word, lease, permit } = tokio::select! {
        biased;
        _ = &mut given_up => return Err(StartFault::Run("the start was canceled".to_owned()).into()),
        prepared = prepare(shared, starts, answers, (at, attempt), pod) => prepared?,
    };
    let has_files = !spec.mounts.is_empty() || !others.is_empty();
    let container = shared.engine.start_application((&program, spec), others, io, net);
    if let Some((exporter, pod)) = exported
        && let Some(logs) = shared.layout.logs(&pod, &at.container)
    {
        exporter.follow(at, shared.sandboxes.object(&at.uid).unwrap_or(pod), container.clone(), &logs.file(attempt));
    }
    let running = RunningContainer { attempt, container, meter: Arc::default() };
    shared.sandboxes.started(&at.uid, &at.container, running.clone());
    let (waking, uid) = (Arc::downgrade(shared), at.uid.clone());
    running.container.on_wake(move || waking.upgrade().iter().for_each(|shared| shared.sandboxes.woke(&uid)));
    if !matches!(given_up.try_recv(), Err(TryRecvError::Empty)) {
        running.container.kill();
    }
    let soon = tokio::time::timeout(START_COUNTS_MAX, running.container.running()).await;
    drop(permit);
    if has_files || !running.container.is_dormant() {
        shared.sandboxes.woke(&at.uid);
    }
    let ready = match soon {
        Ok(ready) => ready,
        Err(_) => running.container.running().await,
    };
    if let Err(exit) = ready {
        shared.sandboxes.ended(&at.uid, &at.container, attempt);
        return Err(Fault::Ended(exit));
    }
    Ok((running.container, Box::new(Attempt { at: at.clone(), number: attempt, last_word, lease })))
}
