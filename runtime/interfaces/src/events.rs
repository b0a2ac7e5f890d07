//! Events, their sources, and calls of the functions that handle them.

pub(crate) mod cron;
mod source;

use std::fmt::Display;
use std::future::poll_fn;
use std::pin::Pin;

use bytes::Bytes;
use dhow_host::{Guest, Wasi};
use tokio::sync::mpsc;
use wasmtime::Store;
use wasmtime::component::types::ComponentFunc;
use wasmtime::component::{ComponentNamedList, Func, InstancePre, Lift, Lower};

pub use source::{Departure, Outage, Source};
pub(crate) use source::{RECONNECT, Stop, reconnect};

/// A message, or with all fields empty, a scheduled time.
#[derive(Clone, Default)]
pub struct Event {
    pub(crate) subject: String,
    pub(crate) reply_to: Option<String>,
    pub(crate) body: Bytes,
    /// Gets a message if the handler succeeds, and is dropped without one otherwise.
    pub(crate) receipt: Option<mpsc::Sender<()>>,
}

/// The result of a handler. The outer error is a trap.
pub(crate) type Outcome = wasmtime::Result<Result<(), String>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Cron,
    Redis,
    Mqtt,
    Messaging,
}

/// One version of a handler function.
pub(crate) struct Export {
    pub(crate) kind: Kind,
    /// `None` for a function that the world itself exports.
    pub(crate) interface: Option<&'static str>,
    pub(crate) function: &'static str,
    pub(crate) wasi: Wasi,
    pub(crate) typecheck: fn(&ComponentFunc, &InstancePre<Guest>) -> wasmtime::Result<()>,
    pub(crate) call: for<'a> fn(&'a mut Store<Guest>, Func, Event) -> Call<'a>,
}

type Call<'a> = Pin<Box<dyn Future<Output = Outcome> + Send + 'a>>;

/// Checks that a function takes `P` and returns `result<_, E>`.
pub(crate) fn typecheck<P, E>(ty: &ComponentFunc, pre: &InstancePre<Guest>) -> wasmtime::Result<()>
where
    P: ComponentNamedList + Lower,
    E: Lift,
{
    ty.typecheck::<P, (Result<(), E>,)>(&pre.instance_type())
}

pub(crate) async fn call_blocking<P, E>(store: &mut Store<Guest>, func: Func, params: P) -> Outcome
where
    P: ComponentNamedList + Lower + 'static,
    E: Lift + Display + 'static,
{
    let (result,) = func.typed::<P, (Result<(), E>,)>(&*store)?.call_async(store, params).await?;
    Ok(result.map_err(|error| error.to_string()))
}

/// Calls an `async` function, and then waits for the tasks that it left running.
pub(crate) async fn call_concurrent<P, E>(store: &mut Store<Guest>, func: Func, params: P) -> Outcome
where
    P: ComponentNamedList + Lower + 'static,
    E: Lift + Display + 'static,
{
    let func = func.typed::<P, (Result<(), E>,)>(&*store)?;
    let call = store.run_concurrent(async |accessor| {
        let (result,) = func.call_concurrent(accessor, params).await?;
        poll_fn(|cx| accessor.poll_no_interesting_tasks(cx)).await;
        Ok(result.map_err(|error| error.to_string()))
    });
    call.await?
}
