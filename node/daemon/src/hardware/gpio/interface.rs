//! `dhow:gpio`: the lines that a container requests. The types are those of `wit/deps/gpio.wit`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dhow_engine::{Borrowed, Call, CallFailure, Interface, Own, wit_types};
use parking_lot::Mutex;

use super::line::{Lease, Line};
use super::{GpioLine, RESOURCE_PREFIX};
use crate::hardware::fault::Fault;

wit_types! {
    enum Error { AccessDenied, Busy, Disconnected, TimedOut, Unsupported(String), Other(String) }

    #[derive(Debug, PartialEq, Eq)]
    pub(super) struct Edge { pub(super) is_rising: bool, pub(super) time_ns: u64, pub(super) lost: u32 }
}

/// The lines that one run of a container has opened, by name.
#[derive(Default)]
struct Leases(Mutex<BTreeMap<String, Arc<Lease>>>);

/// The resource `line`.
struct Handle {
    lease: Arc<Lease>,
    /// Set once the request to stop has ended a wait. Later calls wait again, so that a loop does not spin.
    was_interrupted: AtomicBool,
}

/// Offers each line as one unit of its own resource.
pub(crate) fn new(settings: &[GpioLine]) -> Interface {
    let lines: Arc<[Arc<Line>]> = settings.iter().cloned().map(Line::new).collect();
    let mut interface = Interface::built_in("dhow:gpio/lines@0.1.0");
    for line in lines.iter().cloned() {
        let name = line.settings.name.clone();
        let check = async move || line.check().await.map_err(|fault| fault.to_string());
        interface = interface.counted(format!("{RESOURCE_PREFIX}{name}"), 1);
        interface = interface.health_check(name, check);
    }
    interface
        .on_failure(Error::from_failure)
        .resource::<Handle>("line")
        .function("open", async move |call: Call, name: String| open(&lines, &call, name))
        .function("[method]line.is-high", is_high)
        .function("[method]line.set-state", set_state)
        .function("[method]line.next-edge", next_edge)
        .timeout(None)
}

fn open(lines: &[Arc<Line>], call: &Call, name: String) -> Result<Own<Handle>, Error> {
    let line = lines.iter().find(|line| line.settings.name == name);
    let line = line.filter(|_| call.has(&format!("{RESOURCE_PREFIX}{name}"))).ok_or(Error::AccessDenied)?;
    let start_lease = || {
        let lease = line.lease();
        call.container().on_end(lease.clone().end());
        lease
    };
    let lease = call.container().state(Leases::default).0.lock().entry(name).or_insert_with(start_lease).clone();
    Ok(Own::new(Handle { lease, was_interrupted: false.into() }))
}

async fn is_high(_: Call, handle: Borrowed<Handle>) -> Result<bool, Error> {
    Ok(handle.lease.line().is_high().await?)
}

async fn set_state(_: Call, handle: Borrowed<Handle>, is_high: bool) -> Result<(), Error> {
    Ok(handle.lease.set(is_high).await?)
}

async fn next_edge(call: Call, handle: Borrowed<Handle>, timeout_ms: u32) -> Result<Option<Edge>, Error> {
    let give_up = async {
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(timeout_ms.into())) => {}
            () = call.stopping(), if !handle.was_interrupted.load(Ordering::Relaxed) => {
                handle.was_interrupted.store(true, Ordering::Relaxed);
            }
        }
    };
    Ok(handle.lease.next_edge(give_up).await?)
}

impl Error {
    fn from_failure(failure: CallFailure) -> Self {
        match failure {
            CallFailure::Denied { .. } => Self::AccessDenied,
            other => Self::Other(other.to_string()),
        }
    }
}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Busy | Fault::Occupied => Self::Busy,
            Fault::Disconnected => Self::Disconnected,
            Fault::TimedOut => Self::TimedOut,
            Fault::Unsupported(why) => Self::Unsupported(why.to_owned()),
            other => Self::Other(other.to_string()),
        }
    }
}
