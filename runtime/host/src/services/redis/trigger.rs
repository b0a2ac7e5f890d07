//! Spin's Redis trigger: a subscription to one channel, and the exports that it calls.

use std::sync::Arc;
use std::time::Duration;

use redis::Value;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::connection::{Address, COMMAND_TIMEOUT, Connection, Failure};
use super::{Error, UnversionedError};
use crate::events::{Event, Export, Kind, Source, call_blocking, call_concurrent, reconnect, typecheck};
use crate::guest::{Notes, Services};
use crate::link::Wasi;
use crate::services::broker::{BUDGET_BYTES, Budget};

/// After this much silence the server is pinged, to detect a connection that died without being closed.
const PING_AFTER: Duration = Duration::from_secs(30);

pub(crate) const EXPORTS: &[Export] = &[
    Export {
        kind: Kind::Redis,
        interface: Some("spin:redis/inbound-redis@3.0.0"),
        function: "handle-message",
        wasi: Wasi::P3,
        typecheck: typecheck::<(Vec<u8>,), Error>,
        call: |store, func, event| Box::pin(call_concurrent::<_, Error>(store, func, (event.body.to_vec(),))),
    },
    Export {
        kind: Kind::Redis,
        interface: Some("fermyon:spin/inbound-redis"),
        function: "handle-message",
        wasi: Wasi::P2,
        typecheck: typecheck::<(Vec<u8>,), UnversionedError>,
        call: |store, func, event| Box::pin(call_blocking::<_, UnversionedError>(store, func, (event.body.to_vec(),))),
    },
];

struct Subscription {
    services: Arc<Services>,
    address: Address,
    channel: String,
    /// Its own, so that the handler's calls cannot cause messages to be lost.
    budget: Budget,
}

/// Subscribes to a channel. Messages are handled one at a time and in order, as in Spin. Those that wait stay at the
/// server, which disconnects a subscriber that falls too far behind.
pub(crate) async fn subscribe(
    services: Arc<Services>,
    (address, channel): (&str, String),
    log: Notes,
) -> Result<Source, String> {
    let name = format!("Redis channel `{channel}`");
    let address = Address::parse(address).map_err(|error| format!("subscribing to {name} failed: {error}"))?;
    let name = format!("{name} at {}", address.endpoint);
    let budget = Budget::new(BUDGET_BYTES, &services.memory);
    let subscription = Subscription { services, address, channel, budget };
    let connection = subscription.connect().await.map_err(|error| format!("subscribing to {name} failed: {error}"))?;
    let (sender, events) = mpsc::channel(1);
    Ok(Source::new(name.clone(), 1, events, |stop| async move {
        tokio::select! {
            () = stop.requested() => {}
            () = subscription.run(connection, &sender, |text| log(&format!("{name}: {text}"))) => {}
        }
    }))
}

impl Subscription {
    async fn connect(&self) -> Result<Connection, Failure> {
        let mut connection = Connection::open(&self.services.dialer, &self.address, &self.budget).await?;
        connection.call(redis::cmd("SUBSCRIBE").arg(&self.channel), &mut self.budget.charge(0)?).await?;
        Ok(connection)
    }

    async fn run(&self, mut connection: Connection, events: &mpsc::Sender<Event>, log: impl Fn(&str)) {
        loop {
            match self.receive(&mut connection).await {
                Ok(Some(event)) => {
                    if events.send(event).await.is_err() {
                        return;
                    }
                }
                Ok(None) => {}
                Err(error) => {
                    drop(connection);
                    connection = reconnect(error, &log, || self.connect()).await;
                }
            }
        }
    }

    /// Reads one reply, and returns it if it is a message.
    async fn receive(&self, connection: &mut Connection) -> Result<Option<Event>, Failure> {
        let mut charge = self.budget.charge(0)?;
        let reply = match timeout(PING_AFTER, connection.readable()).await {
            Ok(readable) => {
                readable?;
                timeout(COMMAND_TIMEOUT, connection.read(&mut charge)).await.map_err(|_| Failure::TimedOut)?
            }
            // A message may arrive before the answer, which the next call then skips.
            Err(_) => connection.call(&redis::cmd("PING"), &mut charge).await,
        };
        let payload = match reply {
            Ok(Value::Array(mut parts)) if parts.first() == Some(&Value::BulkString(b"message".into())) => parts.pop(),
            Ok(Value::Push { kind: redis::PushKind::Message, mut data }) => data.pop(),
            // A user who may not ping gets an error, which shows as well that the server is there.
            Ok(_) | Err(Failure::Server(_)) => None,
            Err(error) => return Err(error),
        };
        Ok(match payload {
            Some(Value::BulkString(body)) => Some(Event { body: charge.attach(body), ..Event::default() }),
            _ => None,
        })
    }
}
