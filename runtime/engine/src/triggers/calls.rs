//! Runs one instance for each event of a source, and reports its failures.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use dhow_host::{OutOfMemory, Template};
use dhow_interfaces::{Event, Handler};
use dhow_runtime_contract::FaultReason;
use tokio::time::timeout;
use wasmtime::Trap;

use crate::command::{discard, new_store};
use crate::compile::program::Program;
use crate::container::Shared;
use crate::cpu::meter::Cpu;
use crate::io::input::Input;
use crate::io::output::Sink;
use crate::serve::instance_slots::{InstanceSlot, Requester, SlotClaims};
use crate::trap::{describe, should_dump_core, write_core_dump};

/// Maximum logged length of an error that a handler returns.
const ERROR_BYTES_MAX: usize = 4096;

pub(super) struct Calls {
    handler: Handler,
    program: Program,
    /// The source's name.
    name: String,
    template: Template,
    claims: Arc<SlotClaims>,
    /// The time limit after which a handler is terminated.
    time_max: Duration,
    /// The most memory that one instance has held: what the next one is expected to need.
    largest: AtomicU64,
    /// Only the first trap is dumped, because a handler may trap at every event.
    has_dumped_core: AtomicBool,
    sink: Sink,
    shared: Arc<Shared>,
}

impl Calls {
    pub(super) fn new(
        (handler, name): (Handler, &str),
        (program, template): (&Program, &Template),
        claims: Arc<SlotClaims>,
        time_max: Duration,
        sink: &Sink,
        shared: &Arc<Shared>,
    ) -> Arc<Self> {
        Arc::new(Self {
            handler,
            name: name.to_owned(),
            program: program.clone(),
            template: template.clone(),
            claims,
            time_max,
            largest: AtomicU64::new(0),
            has_dumped_core: AtomicBool::new(false),
            sink: sink.clone(),
            shared: shared.clone(),
        })
    }

    pub(super) fn cpu(&self) -> &Arc<Cpu> {
        self.shared.cpu()
    }

    /// How many instances may run now. Under a memory limit the first runs alone, to learn how much one needs: a backlog
    /// would otherwise start more than fit, and their events would be lost.
    pub(super) fn concurrency(&self, max: usize) -> usize {
        if self.template.memory().is_limited() && self.largest.load(Ordering::Relaxed) == 0 { 1 } else { max }
    }

    /// No client waits, so an event waits for memory and a slot for as long as that takes.
    pub(super) async fn handle(self: Arc<Self>, event: Event) {
        let memory = self.template.memory().meter(self.largest.load(Ordering::Relaxed)).await;
        let _slot = self.slot().await;
        self.shared.requests().asked.fetch_add(1, Ordering::Relaxed);
        let (stdout, stderr) = self.sink.outputs();
        // Optimized code may have replaced that of a quick compile.
        let current = self.program.current().inner.handlers.as_ref().and_then(|all| all.same_as(&self.handler));
        let handler = current.as_ref().unwrap_or(&self.handler);
        let owner = memory.owner();
        let guest = self.template.guest(memory, Input::empty(), stdout, stderr);
        let mut store = new_store(handler.engine(), guest, &self.shared);
        let outcome = timeout(self.time_max, owner.scope(handler.call(&mut store, event))).await;
        let held = store.data().memory.held();
        self.largest.fetch_max(held.max(1), Ordering::Relaxed);
        match outcome {
            Ok(Ok(Ok(()))) => self.shared.requests().events.count(false),
            Ok(Ok(Err(error))) => {
                let error = &error[..error.floor_char_boundary(ERROR_BYTES_MAX)];
                self.fail(FaultReason::Refused, &format!("the handler returned an error: {error}"));
            }
            Ok(Err(error)) => {
                self.fail(reason(&error), &describe(&error));
                if let Some(path) = self.shared.core_dump()
                    && should_dump_core(&error, held)
                    && !self.has_dumped_core.swap(true, Ordering::Relaxed)
                {
                    return write_core_dump(store, error, path.clone(), &self.sink).await;
                }
            }
            Err(_) => {
                let why = format!(
                    "the handler was terminated after {:?}; the annotation `dhow.dev/handler-timeout` sets the limit",
                    self.time_max
                );
                self.fail(FaultReason::TimedOut, &why);
            }
        }
        discard(store, held).await;
    }

    async fn slot(&self) -> InstanceSlot {
        loop {
            match self.claims.take(self.claims.ticket(Requester::Client)).await {
                Some(slot) => return slot,
                None => self.sink.note(&format!("{}: an event waits: {}", self.name, self.claims.refusal())),
            }
        }
    }

    /// Reports a failed event in the container's log and in its status.
    fn fail(&self, reason: FaultReason, why: &str) {
        self.sink.note(&format!("{}: an event failed: {why}", self.name));
        self.shared.requests().note_fault(reason, why);
        self.shared.requests().failed.fetch_add(1, Ordering::Relaxed);
        self.shared.requests().events.count(true);
    }
}

fn reason(error: &wasmtime::Error) -> FaultReason {
    if error.is::<OutOfMemory>() {
        FaultReason::OomKilled
    } else if error.is::<Trap>() {
        FaultReason::Trapped
    } else {
        FaultReason::NoAnswer
    }
}
