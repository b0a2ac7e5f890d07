//! Spin's MQTT interfaces: `fermyon:spin/mqtt@2.0.0` and `spin:mqtt/mqtt@3.0.0`.

mod connection;
pub(crate) mod trigger;

use std::future::ready;
use std::sync::{Arc, Weak};

use dhow_host::{Guest, Services, Wasi};
use parking_lot::Mutex;
use wasmtime::component::{ComponentType, Lift, Linker, Lower, Resource, ResourceType};

use crate::row::Row;
use crate::services::broker::{Budget, Charge, OverBudget, define};
use crate::services::pool::{Exhausted, Pool};
use connection::{Connection, Login, OpenArguments, Publication, TIMEOUT};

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

/// A guest's `connection`. Each message takes a connection from the pool.
struct Publisher {
    services: Arc<Services>,
    login: Login,
    /// A broker disconnects a client when another one connects with its ID, so publishers with one ID take turns.
    turn: tokio::sync::Mutex<()>,
    _charge: Charge,
}

/// The open publishers of a container that have a client ID.
#[derive(Default)]
struct Identified(Mutex<Vec<Weak<Publisher>>>);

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

impl Publisher {
    /// Does not connect yet, as in Spin.
    fn open(services: &Arc<Services>, arguments: OpenArguments) -> Result<Arc<Self>, Error> {
        let address = arguments.address.clone();
        let login = Login::new(arguments)?;
        let checked = services.dialer.check(login.endpoint.scheme, &login.endpoint.host, login.endpoint.port);
        // Spin's conformance tests expect these words.
        checked.map_err(|_| Error::ConnectionFailed(format!("address {address} is not permitted")))?;
        let _charge = Budget::of(services).charge(login.size())?;
        let publisher = Arc::new(Self { services: services.clone(), login, turn: Default::default(), _charge });
        if publisher.login.client_id.is_empty() {
            return Ok(publisher);
        }
        let identified = services.state.get_or_init(Identified::default);
        let mut open = identified.0.lock();
        open.retain(|other| other.strong_count() > 0);
        let same = open.iter().filter_map(Weak::upgrade).find(|other| other.login == publisher.login);
        Ok(same.unwrap_or_else(|| {
            open.push(Arc::downgrade(&publisher));
            publisher
        }))
    }

    async fn publish(self: Arc<Self>, topic: String, payload: Vec<u8>, qos: Qos) -> Result<(), Error> {
        let Services { dialer, state, .. } = &*self.services;
        let _charge = Budget::of(&self.services).charge(topic.len() + payload.len())?;
        let publication = Publication::new(&topic, payload, qos)?;
        self.login.check_size(&publication)?;
        let busy = |_| Error::ConnectionFailed(format!("earlier messages took more than {} s", TIMEOUT.as_secs()));
        let _turn = tokio::time::timeout(TIMEOUT, self.turn.lock()).await.map_err(busy)?;
        let pool = state.get_or_init(Pool::<Connection>::default);
        let mut lease = pool.get(&self.login, Connection::open(dialer, &self.login)).await?;
        lease.publish(&publication).await?;
        lease.release();
        Ok(())
    }
}
