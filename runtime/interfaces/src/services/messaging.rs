//! `wasmcloud:messaging`: version 0.2.0 here, and 0.3.0 in [`streamed`]. Messages go through NATS if the container
//! names a server ([`nats`]), and otherwise directly to the Pods of its namespace ([`hub`]). Delivery is at most once.

mod client;
mod hub;
mod link;
mod nats;
mod peers;
mod queues;
mod settings;
mod streamed;
mod subject;

use std::sync::Arc;
use std::time::Duration;

use dhow_host::{Guest, Wasi};
use dhow_runtime_contract::MESSAGING_PORT as PORT;
use wasmtime::component::{ComponentType, Lift, Linker, LinkerInstance, Lower};

use crate::events::{Event, Export, Kind, call_blocking, typecheck};
use crate::row::{Label, LabeledRow, Row};
use crate::services::broker::{OverBudget, define};
use client::{Client, address};
use subject::SUBJECT_BYTES_MAX;

pub(crate) use client::subscribe;

/// The largest body, as in wasmCloud. A NATS server has a limit of its own, by default 1 MiB.
const MESSAGE_BYTES_MAX: usize = 16 << 20;

const TYPES: &str = "wasmcloud:messaging/types@0.2.0";
const CONSUMER: &str = "wasmcloud:messaging/consumer@0.2.0";

pub(crate) const ROWS: &[Row] = &[Row { names: &[TYPES, CONSUMER], wasi: Wasi::P2, add_to_linker }, streamed::ROW];
pub(crate) const LABELED_ROWS: &[LabeledRow] =
    &[LabeledRow { name: CONSUMER, link: link_consumer }, streamed::LABELED_ROW];

pub(crate) const EXPORTS: &[Export] = &[
    streamed::EXPORT,
    Export {
        kind: Kind::Messaging,
        interface: Some("wasmcloud:messaging/handler@0.2.0"),
        function: "handle-message",
        wasi: Wasi::P2,
        typecheck: typecheck::<(Message,), String>,
        call: |store, func, event| Box::pin(call_blocking::<_, String>(store, func, (Message::from(event),))),
    },
];

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(
        "a subject must be tokens joined by dots, without spaces or wildcards, and at most {SUBJECT_BYTES_MAX} bytes"
    )]
    InvalidSubject,
    #[error("the message is larger than {0} bytes")]
    TooLarge(usize),
    #[error("no reply within {} ms", .0.as_millis())]
    TimedOut(Duration),
    /// With a remark on subscribers that cannot be reached.
    #[error("no responders{0}")]
    NoResponders(String),
    #[error("the queues of all subscribers are full")]
    QueueFull,
    #[error(transparent)]
    OverBudget(#[from] OverBudget),
    #[error("{0}")]
    Denied(String),
    #[error("sending the message failed: {0}")]
    Unavailable(String),
    #[error("{0}")]
    Settings(String),
}

#[derive(ComponentType, Lift, Lower)]
#[component(record)]
struct Message {
    subject: String,
    body: Vec<u8>,
    #[component(name = "reply-to")]
    reply_to: Option<String>,
}

impl From<Event> for Message {
    fn from(Event { subject, reply_to, body, .. }: Event) -> Self {
        Self { subject, reply_to, body: body.to_vec() }
    }
}

impl Message {
    fn checked(self, client: &Client) -> Result<Event, Failure> {
        if self.body.len() > MESSAGE_BYTES_MAX {
            return Err(Failure::TooLarge(MESSAGE_BYTES_MAX));
        }
        let message = address(self.subject, self.reply_to)?;
        Ok(Event { body: client.budget.charge(self.body.len())?.attach(self.body), ..message })
    }
}

fn client_of(guest: &Guest, label: &Label) -> Arc<Client> {
    Client::of(&guest.services, &guest.environment.variables, label)
}

fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.instance(TYPES)?;
    link_consumer(&mut linker.instance(CONSUMER)?, None)
}

fn link_consumer(l: &mut LinkerInstance<'_, Guest>, label: Label) -> wasmtime::Result<()> {
    let own = label.clone();
    define(
        l,
        "publish",
        Wasi::P2,
        move |guest, (message,): (Message,)| {
            let client = client_of(guest, &own);
            Ok(async move { client.publish(&message.checked(&client)?).await })
        },
        |_, result| Ok(result.map_err(|failure| failure.to_string())),
    )?;
    define(
        l,
        "request",
        Wasi::P2,
        move |guest, (subject, body, timeout_ms): (String, Vec<u8>, u32)| {
            let client = client_of(guest, &label);
            let message = Message { subject, body, reply_to: None };
            Ok(async move { client.request(message.checked(&client)?, Duration::from_millis(timeout_ms.into())).await })
        },
        |_, result| Ok(result.map(Message::from).map_err(|failure| failure.to_string())),
    )
}
