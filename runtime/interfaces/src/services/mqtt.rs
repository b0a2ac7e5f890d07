//! Spin's MQTT interfaces: `fermyon:spin/mqtt@2.0.0` and `spin:mqtt/mqtt@3.0.0`.

mod connection;
mod link;
mod publisher;
pub(crate) mod trigger;

use std::future::ready;
use std::sync::Arc;

use dhow_host::{Guest, Wasi};
use wasmtime::component::{ComponentType, Lift, Linker, Lower, Resource, ResourceType};

use crate::row::Row;
use crate::services::broker::{OverBudget, define};
use crate::services::pool::Exhausted;
use connection::OpenArguments;
pub(crate) use publisher::Clients;
use publisher::Publisher;

const BLOCKING: &str = "fermyon:spin/mqtt@2.0.0";
const ASYNC: &str = "spin:mqtt/mqtt@3.0.0";
/// The types of the `async` trigger. Its export has the same name as the blocking one, so only this import tells them apart.
const TRIGGER_TYPES: &str = "spin:mqtt-trigger/spin-mqtt-types@3.0.0";

pub(crate) const ROWS: &[Row] = &[
    Row { names: &[BLOCKING], wasi: Wasi::P2, add_to_linker: |linker| link(linker, BLOCKING, Wasi::P2) },
    Row { names: &[ASYNC], wasi: Wasi::P3, add_to_linker: |linker| link(linker, ASYNC, Wasi::P3) },
    Row { names: &[TRIGGER_TYPES], wasi: Wasi::P3, add_to_linker: |linker| linker.instance(TRIGGER_TYPES).map(drop) },
];

#[derive(ComponentType, Lower, Debug, thiserror::Error)]
#[component(variant)]
pub(crate) enum Error {
    #[component(name = "invalid-address")]
    #[error("the address must be `mqtt[s]://host[:port][?options]`, with valid options")]
    InvalidAddress,
    #[component(name = "too-many-connections")]
    #[error("too many connections")]
    TooManyConnections,
    #[component(name = "connection-failed")]
    #[error("{0}")]
    ConnectionFailed(String),
    #[component(name = "other")]
    #[error("{0}")]
    Other(String),
}

#[derive(Clone, Copy, ComponentType, Lift, PartialEq, Eq)]
#[component(enum)]
#[repr(u8)]
#[allow(dead_code, clippy::enum_variant_names, reason = "the interface defines it")]
enum Qos {
    #[component(name = "at-most-once")]
    AtMostOnce,
    #[component(name = "at-least-once")]
    AtLeastOnce,
    #[component(name = "exactly-once")]
    ExactlyOnce,
}

impl From<Exhausted> for Error {
    fn from(_: Exhausted) -> Self {
        Self::TooManyConnections
    }
}

impl From<OverBudget> for Error {
    fn from(error: OverBudget) -> Self {
        Self::Other(error.to_string())
    }
}

type Handle = Resource<Arc<Publisher>>;

fn link(linker: &mut Linker<Guest>, interface: &str, wasi: Wasi) -> wasmtime::Result<()> {
    let mut l = linker.instance(interface)?;
    l.resource("connection", ResourceType::host::<Arc<Publisher>>(), |mut store, rep| {
        store.data_mut().table().delete(Handle::new_own(rep))?;
        Ok(())
    })?;
    define(
        &mut l,
        "[static]connection.open",
        wasi,
        |guest, (address, user, password, keep_alive_secs)| {
            Ok(ready(Publisher::open(&guest.services, OpenArguments { address, user, password, keep_alive_secs })))
        },
        |guest, opened| match opened {
            Ok(publisher) => Ok(Ok(guest.table().push(publisher)?)),
            Err(error) => Ok(Err(error)),
        },
    )?;
    define(
        &mut l,
        "[method]connection.publish",
        wasi,
        |guest, (handle, topic, payload, qos): (Handle, String, Vec<u8>, Qos)| {
            Ok(guest.table().get(&handle)?.clone().publish(topic, payload, qos))
        },
        |_, result| Ok(result),
    )
}
