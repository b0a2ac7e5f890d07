//! Calls programs with events: Redis and MQTT messages, scheduled times and `wasmcloud:messaging`. Each event gets a fresh
//! instance, within the same accounts and slots as an HTTP request.
//!
//! A source that cannot be opened fails the container. A handler that fails affects only its own event. When the container
//! is asked to stop, its sources accept no more events, and it has its grace period for those that it has.

mod calls;

use std::future::poll_fn;
use std::sync::Arc;

use dhow_host::{Notes, Sponsor, Template, with_sponsor};
use dhow_interfaces::{Source, Triggered, open_mqtt_sources, open_sources};
use dhow_runtime_contract::HttpServing;
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tokio::time::timeout_at;

use crate::compile::program::Pre;
use crate::container::{DesiredState, End, Routed, Shared, killed, stop_requested};
use crate::cpu::meter::Metered;
use crate::engine::Engine;
use crate::io::output::Sink;
use crate::serve;
use calls::Calls;

/// Whether a container with these programs needs [`run`].
pub(crate) fn are_used(programs: &[Routed]) -> bool {
    programs.iter().any(|routed| routed.program.inner.handlers.is_some() || has_spin_triggers(routed))
}

fn has_spin_triggers(routed: &Routed) -> bool {
    routed.spin.as_ref().is_some_and(|spin| !spin.triggers.is_empty())
}

/// Runs the triggers of a container, and beside them its HTTP programs, if it has any.
pub(crate) async fn run(
    engine: &Engine,
    programs: &[Routed],
    templates: Vec<Template>,
    http: (&[u16], HttpServing),
    sink: &Sink,
    shared: &Arc<Shared>,
) -> End {
    let mut desired_state = shared.desired_state();
    // With a sponsor, so that the container pays for the tasks that read and parse its messages.
    let mut starting = Box::pin(start(engine, (programs, &templates), http.1, sink, shared));
    let lender = || shared.cpu().clone() as Arc<dyn Sponsor>;
    // SAFETY: opening sources runs no guest.
    let started = poll_fn(|cx| unsafe { with_sponsor(&lender, || starting.as_mut().poll(cx)) });
    let mut dispatchers = tokio::select! {
        desired = stop_requested(&mut desired_state) => return End::requested(desired),
        started = started => match started {
            Ok(dispatchers) => dispatchers,
            Err(message) => return End::cannot_run(message),
        },
    };
    drop(starting);
    let notices: Vec<_> = templates.iter().map(|template| template.stop_notice().clone()).collect();
    let (served, others): (Vec<_>, Vec<_>) =
        programs.iter().zip(templates).partition(|(routed, _)| serves_http(routed));
    let programs: Vec<Routed> = served.iter().map(|(routed, _)| Routed::clone(routed)).collect();
    let templates: Vec<Template> = served.into_iter().chain(others).map(|(_, template)| template).collect();
    let drain = async {
        let DesiredState::Stop(deadline) = stop_requested(&mut desired_state).await else { return false };
        notices.iter().for_each(|notice| notice.give(deadline));
        tokio::select! {
            drained = timeout_at(deadline, join_all(&mut dispatchers)) => drained.is_ok(),
            () = killed(&mut desired_state) => false,
        }
    };
    // Dropping the dispatchers ends the instances that still run.
    if programs.is_empty() {
        shared.set_running();
        return if drain.await { End::completed() } else { End::requested(DesiredState::Kill) };
    }
    let serve = async {
        let end = serve::run(engine, &programs, templates, http, sink, shared).await;
        if end.code == 0 { Ok(end) } else { Err(end) }
    };
    let drain = async { if drain.await { Ok(()) } else { Err(End::requested(DesiredState::Kill)) } };
    tokio::try_join!(serve, drain).map_or_else(|end| end, |(end, ())| end)
}

fn serves_http(routed: &Routed) -> bool {
    match &routed.spin {
        Some(spin) if has_spin_triggers(routed) => spin.serves_http(),
        _ => !matches!(routed.program.inner.pre, Pre::Events),
    }
}

/// Opens all sources, and starts a dispatcher for each.
async fn start(
    engine: &Engine,
    (programs, templates): (&[Routed], &[Template]),
    serving: HttpServing,
    sink: &Sink,
    shared: &Arc<Shared>,
) -> Result<JoinSet<()>, String> {
    let log: Notes = {
        let sink = sink.clone();
        Arc::new(move |text| sink.note(text))
    };
    let triggered = programs.iter().zip(templates);
    let triggered: Vec<Triggered<'_>> =
        triggered.map(|(it, template)| (it.program.inner.handlers.as_ref(), template, it.spin.as_deref())).collect();
    let mut sources = Vec::new();
    for (index, &(handlers, template, spin)) in triggered.iter().enumerate() {
        let own = open_sources(handlers, template, spin, &log).await?;
        let routed = &programs[index];
        if own.is_empty() && !has_spin_triggers(routed) && matches!(routed.program.inner.pre, Pre::Events) {
            return Err("the program handles only events and has no source of them: set the variable `subscriptions` \
                        for a messaging handler, or push a Spin component with the `spin.toml` that has its trigger"
                .to_owned());
        }
        if own.is_empty() && handlers.is_some() && spin.is_none() {
            log("warning: the program also exports an event handler, which is not called: set the variable \
                 `subscriptions` for a messaging handler, or push it with the `spin.toml` that has its trigger");
        }
        sources.extend(own.into_iter().map(|(handler, source)| (index, handler, source)));
    }
    sources.extend(open_mqtt_sources(&triggered, &log).await?);
    // Apart from those of the HTTP server, because a request may be waiting for a message handler.
    let mut claims = None;
    let mut opened = Vec::new();
    for (index, handler, source) in sources {
        let program = &programs[index].program;
        let template = &templates[index];
        let namespace = &template.net().identity().namespace;
        let claims =
            claims.get_or_insert_with(|| Arc::new(engine.instance_slots().claims(namespace, serving.requests)));
        let calls = Calls::new(
            (handler, source.name()),
            (program, template),
            claims.clone(),
            serving.response_max(),
            sink,
            shared,
        );
        opened.push((source, calls));
    }
    shared.watch_outages(opened.iter().filter_map(|(source, _)| source.outage()).collect());
    let mut dispatchers = JoinSet::new();
    for (source, calls) in opened {
        let concurrency = source.concurrency().min(serving.requests as usize);
        dispatchers.spawn(dispatch(engine.clone(), (source, concurrency), calls, shared.desired_state()));
    }
    Ok(dispatchers)
}

/// Handles the events of one source until it has stopped and is empty.
async fn dispatch(
    engine: Engine,
    (mut source, concurrency): (Source, usize),
    calls: Arc<Calls>,
    mut desired_state: watch::Receiver<DesiredState>,
) {
    let mut running = JoinSet::new();
    let mut is_stopping = false;
    loop {
        tokio::select! {
            biased;
            _ = stop_requested(&mut desired_state), if !is_stopping => {
                source.stop();
                is_stopping = true;
            }
            Some(ended) = running.join_next() => report_panic(ended),
            event = source.next(), if running.len() < calls.concurrency(concurrency) => {
                let Some(event) = event else { break };
                running.spawn(Metered::new(calls.clone().handle(event), engine.meter(calls.cpu())));
            }
        }
    }
    join_all(&mut running).await;
}

async fn join_all(tasks: &mut JoinSet<()>) {
    while let Some(ended) = tasks.join_next().await {
        report_panic(ended);
    }
}

fn report_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        tracing::error!(%error, "a task of a trigger panicked");
    }
}
