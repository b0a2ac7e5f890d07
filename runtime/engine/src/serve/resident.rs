//! Runs a service in the sense of wasmCloud: one instance, whose `wasi:cli/run` runs beside its HTTP handler.
//!
//! The instance lives as long as the container. Like a process, it ends the container when it traps or exits, and so
//! does a `run` that returns an error. After a `run` that returns successfully, the handler goes on serving.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use dhow_host::{Guest, MemoryMeter, Template};
use dhow_runtime_contract::{FaultReason, HttpServing};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Request;
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep_until, timeout};
use wasmtime::Store;
use wasmtime::component::InstancePre;
use wasmtime_wasi::I32Exit;
use wasmtime_wasi::p3::bindings::Command as RunExport;
use wasmtime_wasi_http::p3::bindings::Service as HandlerExport;

use super::instance_slots::{Requester, Ticket};
use super::instances::{Answer, Failure, Instances, Reply, respond};
use super::ports::{Ports, listen};
use super::request_body::RequestBody;
use super::truncated_responses::OpenResponses;
use super::{Service, request_copy};
use crate::command::{discard, new_store};
use crate::compile::program::{Command, CommandPre};
use crate::container::{DesiredState, End, Routed, Shared, killed};
use crate::cpu::meter::Metered;
use crate::engine::Engine;
use crate::io::input::Input;
use crate::io::output::Sink;
use crate::trap;

/// Requests on their way to the instance. More wait in the tasks of their connections.
const QUEUE_MAX: usize = 32;

/// Passes requests to the instance of a service.
pub(super) struct Resident(mpsc::Sender<Job>);

struct Job {
    request: Request<RequestBody>,
    ticket: Ticket,
    reply: Reply,
}

impl Resident {
    /// Waits for a response. A late call keeps running, because it cannot be canceled on its own.
    pub(super) async fn answer(
        &self,
        instances: &Instances,
        request: Request<RequestBody>,
        requester: Requester,
    ) -> Answer {
        let max = instances.serving().response_max();
        let (reply, answer) = Reply::new();
        let answer = async {
            self.0.send(Job { request, ticket: instances.ticket(requester), reply }).await.ok()?;
            answer.await.ok()
        };
        match timeout(max, answer).await {
            Ok(answer) => answer.unwrap_or(Err(Failure::NoAnswer)),
            Err(_) => {
                let why = format!(
                    "the program did not respond within {max:?}; the annotation `dhow.dev/handler-timeout` sets the limit"
                );
                instances.note_fault(FaultReason::TimedOut, &why);
                Err(Failure::Late)
            }
        }
    }
}

/// Runs a container whose only program is a service.
pub(crate) async fn run(
    engine: &Engine,
    routed: &Routed,
    template: &Template,
    (ports, serving): (&[u16], HttpServing),
    input: Input,
    sink: &Sink,
    shared: &Arc<Shared>,
) -> End {
    let Some(Command { pre: CommandPre::P3(pre), imports_lifecycle }) = &routed.program.inner.command else {
        unreachable!("a service has a command of WASI 0.3")
    };
    if *imports_lifecycle {
        template.stop_notice().set_expected();
    }
    let opened = listen(template.net(), ports).and_then(|listeners| {
        let service = Service::new(engine, std::slice::from_ref(routed), vec![template.clone()], serving, sink, shared);
        Ok((Ports::new(listeners), service?))
    });
    let (mut ports, service) = match opened {
        Ok(opened) => opened,
        Err(end) => return end,
    };
    #[expect(clippy::disallowed_methods, reason = "one for each container")]
    let (jobs, queue) = mpsc::channel(QUEUE_MAX);
    service.server.resident.get_or_init(|| Resident(jobs));
    let returned = Arc::new(Notify::new());
    let instance = Instance {
        pre: pre.instance_pre().clone(),
        instances: service.server.instances.clone(),
        queue,
        returned: returned.clone(),
        sink: sink.clone(),
        shared: shared.clone(),
    };
    let memory = MemoryMeter::new(template.memory().clone());
    let owner = memory.owner();
    let (stdout, stderr) = sink.outputs();
    let mut store = new_store(pre.engine(), template.guest(memory, input, stdout, stderr), shared);
    let guest = async move {
        let (end, error) = instance.run(&mut store).await;
        (end, error, store)
    };
    let mut guest = Metered::new(owner.scope(guest), engine.meter(shared.cpu()));
    let served = async {
        service.accept(&mut ports, None::<fn(Requester) -> Duration>).await;
        let end = service.finish(ports).await;
        let mut desired_state = shared.desired_state();
        let desired = *desired_state.borrow();
        match desired {
            DesiredState::Stop(deadline) if end.code == 0 && template.stop_notice().is_expected() => tokio::select! {
                biased;
                () = returned.notified() => end,
                () = sleep_until(deadline) => End::requested(DesiredState::Kill),
                () = killed(&mut desired_state) => End::requested(DesiredState::Kill),
            },
            _ => end,
        }
    };
    tokio::select! {
        end = served => {
            discard(guest, template.memory().held()).await;
            end
        }
        (end, error, store) = &mut guest => {
            let held = store.data().memory.held();
            match shared.core_dump().filter(|_| trap::should_dump_core(&error, held)) {
                Some(path) => trap::write_core_dump(store, error, path.clone(), sink).await,
                None => discard(store, held).await,
            }
            end
        }
    }
}

struct Instance {
    pre: InstancePre<Guest>,
    instances: Arc<Instances>,
    queue: mpsc::Receiver<Job>,
    /// Notified when `run` has returned successfully.
    returned: Arc<Notify>,
    sink: Sink,
    shared: Arc<Shared>,
}

impl Instance {
    /// Runs until the program ends its container.
    async fn run(self, store: &mut Store<Guest>) -> (End, wasmtime::Error) {
        let exports = async {
            let instance = self.pre.instantiate_async(&mut *store).await?;
            wasmtime::error::Ok((RunExport::new(&mut *store, &instance)?, HandlerExport::new(&mut *store, &instance)?))
        };
        match exports.await {
            Ok((command, handler)) => {
                self.shared.set_running();
                let Err(error) = self.drive(store, &command, &handler).await;
                (End::failed(&error, true), error)
            }
            Err(error) => (End::failed(&error, false), error),
        }
    }

    async fn drive(
        self,
        store: &mut Store<Guest>,
        command: &RunExport,
        handler: &HandlerExport,
    ) -> wasmtime::Result<Infallible> {
        let Self { instances, mut queue, returned, sink, .. } = self;
        let answers = OpenResponses::default();
        let driven = store.run_concurrent(async |accessor| {
            let answer = async |Job { mut request, ticket, reply }| {
                let Some(_slot) = instances.slot(ticket).await else {
                    reply.send(Err(instances.note_busy()));
                    return Ok(());
                };
                accessor.with(|mut store| request_copy::for_reused_instance(&mut request, store.data_mut()));
                respond(accessor, handler, request, &reply, &answers).await
            };
            let mut run = std::pin::pin!(command.wasi_cli_run().call_run(accessor));
            let mut has_returned = false;
            let mut working = FuturesUnordered::new();
            loop {
                tokio::select! {
                    biased;
                    result = &mut run, if !has_returned => {
                        result?.map_err(|()| I32Exit(1))?;
                        sink.note("`wasi:cli/run` has returned; the handler keeps serving");
                        returned.notify_one();
                        has_returned = true;
                    }
                    Some(result) = working.next() => result?,
                    Some(job) = queue.recv() => working.push(answer(job)),
                    // The server is gone, and the instance is about to be dropped.
                    else => std::future::pending::<()>().await,
                }
            }
        });
        driven.await?
    }
}
