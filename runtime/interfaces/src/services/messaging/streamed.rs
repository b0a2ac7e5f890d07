//! `wasmcloud:messaging@0.3.0`: `async` functions, with bodies as streams.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use dhow_host::{Guest, Wasi};
use tokio::sync::oneshot;
use wasmtime::component::{Accessor, ComponentType, Lift, Linker, LinkerInstance, Lower};
use wasmtime::component::{Source, StreamConsumer, StreamReader, StreamResult};
use wasmtime::{AsContextMut, StoreContextMut};

use super::client::{Client, address};
use super::{Failure, MESSAGE_BYTES_MAX, client_of};
use crate::events::{Event, Export, Kind, call_concurrent, typecheck};
use crate::row::{Label, LabeledRow, Row};
use crate::services::broker::Charge;

const TYPES: &str = "wasmcloud:messaging/types@0.3.0";
const CONSUMER: &str = "wasmcloud:messaging/consumer@0.3.0";

/// How long a request without a timeout waits, as in wasmCloud.
const REQUEST_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

pub(super) const ROW: Row = Row { names: &[TYPES, CONSUMER], wasi: Wasi::P3, add_to_linker };
pub(super) const LABELED_ROW: LabeledRow = LabeledRow { name: CONSUMER, link: link_consumer };

pub(super) const EXPORT: Export = Export {
    kind: Kind::Messaging,
    interface: Some("wasmcloud:messaging/handler@0.3.0"),
    function: "handle-message",
    wasi: Wasi::P3,
    typecheck: typecheck::<(Message,), HandlerError>,
    call: |store, func, event| {
        Box::pin(async move {
            let message = Message::new(&mut *store, event)?;
            call_concurrent::<_, HandlerError>(store, func, (message,)).await
        })
    },
};

#[derive(ComponentType, Lift, Lower)]
#[component(record)]
struct Message {
    subject: String,
    body: StreamReader<u8>,
    #[component(name = "reply-to")]
    reply_to: Option<String>,
}

#[derive(ComponentType, Lower)]
#[component(variant)]
enum Error {
    #[component(name = "subject-invalid")]
    SubjectInvalid,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "timeout")]
    Timeout,
    #[component(name = "broker-unavailable")]
    BrokerUnavailable,
    #[component(name = "message-too-large")]
    MessageTooLarge,
    #[component(name = "quota-exceeded")]
    QuotaExceeded,
    #[component(name = "other")]
    Other(String),
}

#[derive(ComponentType, Lift, Debug, thiserror::Error)]
#[component(variant)]
enum HandlerError {
    #[component(name = "reject")]
    #[error("reject")]
    Reject,
    #[component(name = "retry")]
    #[error("retry (messages are not delivered again)")]
    Retry,
    #[component(name = "other")]
    #[error("{0}")]
    Other(String),
}

impl Message {
    fn new(store: impl AsContextMut, Event { subject, reply_to, body, .. }: Event) -> wasmtime::Result<Self> {
        Ok(Self { subject, reply_to, body: StreamReader::new(store, body)? })
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::InvalidSubject => Self::SubjectInvalid,
            Failure::Denied(_) => Self::AccessDenied,
            Failure::TimedOut(_) => Self::Timeout,
            Failure::Unavailable(_) => Self::BrokerUnavailable,
            Failure::TooLarge(_) => Self::MessageTooLarge,
            Failure::QueueFull | Failure::OverBudget(_) => Self::QuotaExceeded,
            Failure::NoResponders(_) | Failure::Settings(_) => Self::Other(failure.to_string()),
        }
    }
}

fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.instance(TYPES)?;
    link_consumer(&mut linker.instance(CONSUMER)?, None)
}

fn link_consumer(l: &mut LinkerInstance<'_, Guest>, label: Label) -> wasmtime::Result<()> {
    let own = label.clone();
    l.func_wrap_concurrent("publish", move |accessor, (message,): (Message,)| {
        let label = own.clone();
        Box::pin(async move {
            let client = accessor.with(|mut access| client_of(access.data_mut(), &label));
            let result = match collect(accessor, &client, message).await? {
                Ok(message) => client.publish(&message).await,
                Err(failure) => Err(failure),
            };
            Ok((result.map_err(Error::from),))
        })
    })?;
    l.func_wrap_concurrent("request", move |accessor, (subject, body, timeout_ms): (_, _, Option<u32>)| {
        let label = label.clone();
        Box::pin(async move {
            let client = accessor.with(|mut access| client_of(access.data_mut(), &label));
            let wait = timeout_ms.map_or(REQUEST_TIMEOUT_DEFAULT, |ms| Duration::from_millis(ms.into()));
            let result = match collect(accessor, &client, Message { subject, body, reply_to: None }).await? {
                Ok(message) => client.request(message, wait).await,
                Err(failure) => Err(failure),
            };
            Ok((match result {
                Ok(reply) => Ok(accessor.with(|access| Message::new(access, reply))?),
                Err(failure) => Err(Error::from(failure)),
            },))
        })
    })
}

/// Reads a message's body to its end.
async fn collect(
    accessor: &Accessor<Guest>,
    client: &Client,
    Message { subject, mut body, reply_to }: Message,
) -> wasmtime::Result<Result<Event, Failure>> {
    let started = address(subject, reply_to).and_then(|message| Ok((message, client.budget.charge(0)?)));
    let (message, charge) = match started {
        Ok(started) => started,
        Err(failure) => return body.close_with(accessor).map(|()| Err(failure)),
    };
    let (done, collected) = oneshot::channel();
    accessor.with(|access| body.pipe(access, Collector(Some(Collecting { bytes: Vec::new(), charge, done }))))?;
    Ok(collected.await?.map(|body| Event { body, ..message }))
}

/// Wasmtime drops it at the end of the stream.
struct Collector(Option<Collecting>);

struct Collecting {
    bytes: Vec<u8>,
    charge: Charge,
    done: oneshot::Sender<Result<Bytes, Failure>>,
}

impl Collecting {
    fn append(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        if self.bytes.len() + bytes.len() > MESSAGE_BYTES_MAX {
            return Err(Failure::TooLarge(MESSAGE_BYTES_MAX));
        }
        self.charge.grow(bytes.len())?;
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
}

impl StreamConsumer<Guest> for Collector {
    type Item = u8;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        store: StoreContextMut<'_, Guest>,
        source: Source<'_, u8>,
        _finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        let Some(mut collecting) = self.0.take() else { return Poll::Ready(Ok(StreamResult::Dropped)) };
        let mut source = source.as_direct(store);
        let count = source.remaining().len();
        if let Err(failure) = collecting.append(source.remaining()) {
            let _canceled = collecting.done.send(Err(failure));
            return Poll::Ready(Ok(StreamResult::Dropped));
        }
        source.mark_read(count);
        self.0 = Some(collecting);
        Poll::Ready(Ok(StreamResult::Completed))
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        if let Some(Collecting { bytes, charge, done }) = self.0.take() {
            let _canceled = done.send(Ok(charge.attach(bytes)));
        }
    }
}
