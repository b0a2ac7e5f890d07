//! Runs a command: one instance, from its start to its exit code.

mod stack;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dhow_host::{Guest, MemoryMeter, Template};
use dhow_switch::LATE_REQUESTS_GRACE;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use wasmtime::{CallHook, Store, UpdateDeadline};

use crate::compile::program::{Command, CommandPre};
use crate::container::{DesiredState, End, Shared, stop_requested};
use crate::cpu::computation::ComputationWatch;
use crate::cpu::meter::{Metered, is_turn_over, take_polled_ns};
use crate::engine::Engine;
use crate::io::input::Input;
use crate::io::output::Sink;
use crate::trap;
use stack::Stack;

/// Memory above which giving it back to the system is left to a thread that may block: 1 MiB takes 0.04 ms, 100 MiB
/// up to 60 ms.
const DROP_INLINE_BYTES_MAX: u64 = 8 << 20;
/// Maximum size of one call's arguments, whatever the memory limit. A larger call traps.
const ARGUMENT_BYTES_MAX: u64 = 128 << 20;
/// The interval at which a stopping server is checked for requests, so that requests themselves need to wake nobody.
const SERVING_CHECK: Duration = Duration::from_millis(10);

pub(crate) async fn run(
    engine: &Engine,
    Command { pre, imports_lifecycle }: &Command,
    template: &Template,
    input: Input,
    sink: &Sink,
    shared: &Arc<Shared>,
) -> End {
    if *imports_lifecycle {
        template.stop_notice().set_expected();
    }
    let memory = MemoryMeter::new(template.memory().clone());
    let owner = memory.owner();
    let (stdout, stderr) = sink.outputs();
    let guest = template.guest(memory, input, stdout, stderr);
    let stack = Stack::new(pre.engine(), &guest);
    let mut store = new_observed_store(pre.engine(), guest, shared, stack.observer());
    let mut desired_state = shared.desired_state();
    let began = Arc::new(AtomicBool::new(false));
    // It owns all that it works with: it may be polled by the threads of the slow lane.
    let guest = {
        let pre = pre.clone();
        let shared = shared.clone();
        let began = began.clone();
        async move {
            let result = async {
                let set_running = || {
                    began.store(true, Ordering::Relaxed);
                    shared.set_running();
                };
                stack.count(pin!(call(&pre, &mut store, set_running))).await
            }
            .await;
            (result, store)
        }
    };
    let mut guest = Metered::new(owner.scope(guest), engine.meter(shared.cpu()));
    tokio::select! {
        biased;
        desired = its_end(&mut desired_state, template, shared) => {
            discard(guest, template.memory().held()).await;
            End::requested(desired)
        }
        (result, store) = &mut guest => {
            let held = store.data().memory.held();
            let end = match &result {
                Ok(Ok(())) => End::completed(),
                Ok(Err(())) => End::exited(1),
                Err(error) => End::failed(error, began.load(Ordering::Relaxed)),
            };
            match (result, shared.core_dump()) {
                (Err(error), Some(path)) if trap::should_dump_core(&error, held) => {
                    trap::write_core_dump(store, error, path.clone(), sink).await;
                }
                _ => discard(store, held).await,
            }
            end
        }
    }
}

/// Waits until the program is to be terminated. One that expects the stop notice gets its grace period to exit. Any other
/// keeps running, within that period, only while it serves a request.
async fn its_end(
    desired_state: &mut watch::Receiver<DesiredState>,
    template: &Template,
    shared: &Shared,
) -> DesiredState {
    let notice = template.stop_notice();
    let mut desired = stop_requested(desired_state).await;
    let asked_at = Instant::now();
    let is_late = || template.net().switch().is_handing_over() && asked_at.elapsed() >= LATE_REQUESTS_GRACE;
    while let DesiredState::Stop(deadline) = desired {
        let is_expected = notice.is_expected();
        if is_expected {
            notice.give(deadline);
        } else if !shared.is_serving() || is_late() {
            break;
        }
        tokio::select! {
            () = sleep_until(deadline) => return if is_expected { DesiredState::Kill } else { desired },
            () = sleep(SERVING_CHECK), if !is_expected => {}
            Ok(()) = desired_state.changed() => desired = *desired_state.borrow_and_update(),
        }
    }
    desired
}

/// Makes the instance, says so, and runs it.
pub(crate) async fn call(
    pre: &CommandPre,
    store: &mut Store<Guest>,
    set_running: impl FnOnce(),
) -> wasmtime::Result<Result<(), ()>> {
    match pre {
        CommandPre::P1(pre, function) => {
            let instance = pre.instantiate_async(&mut *store).await?;
            let start = instance.get_typed_func::<(), ()>(&mut *store, function)?;
            set_running();
            start.call_async(store, ()).await.map(Ok)
        }
        CommandPre::Function(pre, function) => {
            let instance = pre.instantiate_async(&mut *store).await?;
            let function = instance.get_typed_func::<(), ()>(&mut *store, &**function)?;
            set_running();
            function.call_async(store, ()).await.map(Ok)
        }
        CommandPre::P2(pre) => {
            let command = pre.instantiate_async(&mut *store).await?;
            set_running();
            command.wasi_cli_run().call_run(store).await
        }
        CommandPre::P3(pre) => {
            let command = pre.instantiate_async(&mut *store).await?;
            set_running();
            store.run_concurrent(async |accessor| command.wasi_cli_run().call_run(accessor).await).await?
        }
    }
}

/// A Store that yields at the first epoch after its guest's turn, counts its memory, and watches its computations.
///
/// Calls into it must run in the scope of [`MemoryMeter::owner`].
pub(crate) fn new_store(engine: &wasmtime::Engine, guest: Guest, shared: &Arc<Shared>) -> Store<Guest> {
    new_observed_store(engine, guest, shared, |_| ())
}

/// The same with a further call hook, of which a Store has only one.
fn new_observed_store(
    engine: &wasmtime::Engine,
    guest: Guest,
    shared: &Arc<Shared>,
    observe: impl Fn(CallHook) + Send + Sync + 'static,
) -> Store<Guest> {
    let mut store = Store::new(engine, guest);
    store.limiter_async(|guest| &mut guest.memory);
    let watch = Arc::<ComputationWatch>::default();
    let calls = watch.clone();
    store.call_hook(move |mut store, transition| {
        observe(transition);
        calls.on_call(transition);
        store.data_mut().memory.on_call(transition)
    });
    store.set_hostcall_fuel(argument_bytes_max(store.data()));
    store.set_epoch_deadline(1);
    let shared = shared.clone();
    store.epoch_deadline_callback(move |mut store| {
        watch.on_tick(shared.computation(), take_polled_ns, || trap::locate(&store));
        // The container may have been resized.
        store.set_hostcall_fuel(argument_bytes_max(store.data()));
        Ok(if is_turn_over() { UpdateDeadline::Yield(1) } else { UpdateDeadline::Continue(1) })
    });
    store
}

/// Bounds the host's copy of one call's arguments. A list can name the same bytes any number of times.
fn argument_bytes_max(guest: &Guest) -> usize {
    guest.memory.limit().min(ARGUMENT_BYTES_MAX) as usize
}

/// Drops a Store, or what owns one, without holding up the guests that share this thread.
pub(crate) async fn discard<T: Send + 'static>(owner: T, held_bytes: u64) {
    if held_bytes <= DROP_INLINE_BYTES_MAX {
        return;
    }
    if let Err(error) = tokio::task::spawn_blocking(move || drop(owner)).await {
        tracing::error!(%error, "dropping an instance failed");
    }
}
