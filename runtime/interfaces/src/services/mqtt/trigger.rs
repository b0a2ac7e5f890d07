//! Spin's MQTT trigger: a subscription in a persistent session, and the export that it calls.
//!
//! Messages are handled one at a time and in order. A message is acknowledged only after its handler has succeeded, so the
//! broker sends it again after a crash or a lost connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dhow_host::{Notes, Template, Wasi};
use dhow_runtime_contract::MqttTrigger;
use dhow_tasks::{BoxFuture, boxed};
use dhow_volume::Volume;
use futures_util::FutureExt;
use futures_util::future::Shared;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use wasmtime::component::{ComponentType, Lift, Lower};

use super::Error;
use super::connection::subscriber::{Filter, Head, Packet, Subscriber};
use super::connection::{Login, OpenArguments};
use crate::events::{Event, Export, Kind, Outage, RECONNECT, Source, call_blocking, call_concurrent, typecheck};
use crate::services::broker::{BUDGET_BYTES, Budget};

/// How long a container's start waits for the first login, which shows whether the settings are wrong.
const FIRST_LOGIN_MAX: Duration = Duration::from_secs(3);
/// A shorter connection does not reset the back-off. Two clients with one ID disconnect each other at once.
const STABLE_AFTER: Duration = Duration::from_secs(10);

pub(crate) const EXPORTS: &[Export] = &[Export {
    kind: Kind::Mqtt,
    interface: None,
    function: "handle-message",
    wasi: Wasi::P2,
    typecheck: typecheck::<(Vec<u8>, Metadata), HandlerError>,
    call: |store, func, event| {
        Box::pin(async move {
            let params = (event.body.to_vec(), Metadata { topic: event.subject });
            let is_async = func.ty(&*store).async_();
            match is_async {
                true => call_concurrent::<_, HandlerError>(store, func, params).await,
                false => call_blocking::<_, HandlerError>(store, func, params).await,
            }
        })
    },
}];

#[derive(ComponentType, Lower)]
#[component(record)]
struct Metadata {
    topic: String,
}

#[derive(ComponentType, Lift, Debug, thiserror::Error)]
#[component(variant)]
enum HandlerError {
    #[component(name = "other")]
    #[error("{0}")]
    Other(String),
}

struct Subscription {
    template: Template,
    login: Login,
    filter: Filter,
    /// Its own, so that the handler's calls cannot leave a message without memory.
    budget: Budget,
    events: mpsc::Sender<Event>,
    stop: Shared<BoxFuture<'static, ()>>,
    log: Notes,
    outage: Outage,
}

/// Subscribes to a topic. An unreachable broker is no error, because a device must be able to start offline.
pub(crate) async fn subscribe(
    template: &Template,
    component: &str,
    trigger: &MqttTrigger,
    log: Notes,
) -> Result<Source, String> {
    let topic = template.resolve(&trigger.topic).map_err(|error| error.to_string())?;
    let failed = |error: Error| format!("subscribing to MQTT topic `{topic}` failed: {error}");
    let login = login(template, component, trigger).map_err(failed)?;
    // A handler can run twice whatever the protocol does, so QoS 2 would promise too much.
    let filter = Filter::new(&topic, trigger.qos.min(1)).map_err(failed)?;
    let first = match timeout(FIRST_LOGIN_MAX, Subscriber::open(&template.services().dialer, &login, &filter)).await {
        Ok(Err(error @ Error::Other(_))) => return Err(failed(error)),
        Ok(opened) => opened,
        Err(_) => Err(Error::ConnectionFailed("the broker has not answered yet".to_owned())),
    };
    let name = format!("MQTT topic `{topic}` at {}", login.endpoint);
    let (template, budget) = (template.clone(), Budget::new(BUDGET_BYTES, &template.services().memory));
    let (events, receiver) = mpsc::channel(1);
    Ok(Source::at_broker(name.clone(), 1, receiver, move |stop, outage| {
        let log: Notes = Arc::new(move |text| log(&format!("{name}: {text}")));
        Subscription { template, login, filter, budget, events, stop: boxed(stop.requested()).shared(), log, outage }
            .run(first)
    }))
}

fn login(template: &Template, component: &str, trigger: &MqttTrigger) -> Result<Login, Error> {
    let resolve = |text: &str| template.resolve(text).map_err(|error| Error::Other(error.to_string()));
    let mut login = Login::new(OpenArguments {
        address: resolve(&trigger.address)?,
        user: resolve(&trigger.username)?,
        password: resolve(&trigger.password)?,
        keep_alive_secs: trigger.keep_alive_secs.into(),
    })?;
    if login.client_id.is_empty() {
        let pod = template.net().identity();
        login.client_id = format!("{}.{}.{component}", pod.namespace, pod.name);
    }
    if trigger.index > 0 {
        login.client_id = format!("{}.{}", login.client_id, trigger.index + 1);
    }
    login.is_clean.get_or_insert(false);
    Ok(login)
}

impl Subscription {
    async fn run(self, mut opened: Result<Subscriber, Error>) {
        let mut backoff = RECONNECT;
        loop {
            let error = match opened {
                Ok(mut subscriber) => {
                    let began = Instant::now();
                    let Err(error) = self.serve(&mut subscriber).await else { return subscriber.close().await };
                    if began.elapsed() >= STABLE_AFTER {
                        backoff.reset();
                    }
                    error
                }
                Err(error) => error,
            };
            self.outage.begin(&error);
            let delay = backoff.next_delay();
            (self.log)(&format!("{error}; subscribing again in {delay:?}"));
            let open = async {
                sleep(delay).await;
                Subscriber::open(&self.template.services().dialer, &self.login, &self.filter).await
            };
            let Some(next) = self.unless_stopped(open).await else { return };
            opened = next;
        }
    }

    /// Handles messages until the container stops or the connection fails.
    async fn serve(&self, subscriber: &mut Subscriber) -> Result<(), Error> {
        while let Some(packet) = self.unless_stopped(subscriber.next()).await {
            match packet? {
                Packet::Subscribed { qos } => {
                    self.outage.end();
                    (self.log)(&format!("subscribed with QoS {qos} as `{}`", self.login.client_id));
                }
                Packet::Message(head) => {
                    // A resumed session can deliver its backlog before the subscription is confirmed.
                    self.outage.end();
                    self.deliver(subscriber, &head).await?;
                }
            }
        }
        Ok(())
    }

    /// Tries a message until it is handled or dropped, and acknowledges it. A stop leaves it to the next container.
    async fn deliver(&self, subscriber: &mut Subscriber, head: &Head) -> Result<(), Error> {
        let attempts_max = if head.id.is_none() { 1 } else { self.login.attempts_max.map_or(u32::MAX, u32::from) };
        let (mut body, mut backoff, topic) = (None::<Bytes>, RECONNECT, &head.topic);
        for attempt in 1..=attempts_max {
            if attempt > 1 {
                let delay = backoff.next_delay();
                (self.log)(&format!("retrying a message of `{topic}` in {delay:?}; later ones wait"));
                if subscriber.during(self.unless_stopped(sleep(delay))).await.is_none() {
                    return Ok(());
                }
            }
            if body.is_none() {
                body = self.read_body(subscriber, head).await?;
            }
            if let Some(body) = &body
                && subscriber.during(self.call(head, body.clone())).await
            {
                return subscriber.acknowledge(head).await;
            }
        }
        (self.log)(&format!("dropped a message of `{topic}` after attempt {attempts_max}"));
        subscriber.read_payload(if body.is_none() { head.len } else { 0 }, None).await?;
        subscriber.acknowledge(head).await
    }

    /// Returns `None`, and reads nothing, if there is no memory for it.
    async fn read_body(&self, subscriber: &mut Subscriber, head: &Head) -> Result<Option<Bytes>, Error> {
        let Ok(charge) = self.budget.charge(head.len) else {
            (self.log)(&format!(
                "a message of {} bytes exceeds the memory limit or {} MiB",
                head.len,
                BUDGET_BYTES >> 20
            ));
            return Ok(None);
        };
        let mut body = Vec::with_capacity(head.len);
        subscriber.read_payload(head.len, Some(&mut body)).await?;
        Ok(Some(charge.attach(body)))
    }

    /// Returns whether the handler has succeeded. Like an HTTP response, that waits for volumes that hold responses.
    async fn call(&self, head: &Head, body: Bytes) -> bool {
        let (receipt, mut handled) = mpsc::channel(1);
        let event = Event { subject: head.topic.clone(), reply_to: None, body, receipt: Some(receipt) };
        if self.events.send(event).await.is_err() || handled.recv().await.is_none() {
            return false;
        }
        let volumes: Vec<Arc<Volume>> = self.template.held_volumes().map_or_else(Vec::new, |held| held.to_vec());
        for volume in volumes {
            if let Err(error) = volume.settle().await {
                (self.log)(&format!("the volume's copies did not confirm the handler's writes: {error}"));
                return false;
            }
        }
        true
    }

    async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.stop.clone() => None,
            done = work => Some(done),
        }
    }
}
