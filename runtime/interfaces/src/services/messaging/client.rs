//! A container's messaging client, over NATS or inside the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dhow_host::{Notes, Services, Template};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::hub::Hub;
use super::nats::Nats;
use super::queues::Queue;
use super::settings::{Settings, variable};
use super::subject::is_subject;
use super::{Failure, PORT};
use crate::events::{Event, Source};
use crate::row::Label;
use crate::services::broker::Budget;
use crate::stores::external::variable_for;

/// The variable that names a NATS server.
const NATS_URL: &str = "NATS_URL";
/// How long a subscriber Pod may take to become an endpoint before its log says that it is none.
const ENDPOINT_GRACE: Duration = Duration::from_secs(15);

pub(super) struct Client {
    /// The error is why the container's settings name no usable broker.
    backend: Result<Backend, String>,
    pub(super) budget: Arc<Budget>,
}

enum Backend {
    Nats(Arc<Nats>),
    Cluster(Arc<Hub>),
}

/// A container's clients by their labels.
#[derive(Default)]
struct Clients(Mutex<BTreeMap<Label, Arc<Client>>>);

impl Client {
    /// The client of this container for a label.
    pub(super) fn of(services: &Services, variables: &[(String, String)], label: &Label) -> Arc<Self> {
        let clients = services.state.get_or_init(Clients::default);
        let create = || Arc::new(Self::new(services, variables, label));
        clients.0.lock().entry(label.clone()).or_insert_with(create).clone()
    }

    fn new(services: &Services, variables: &[(String, String)], label: &Label) -> Self {
        let name = label.as_ref().map_or_else(|| NATS_URL.to_owned(), |label| variable_for(NATS_URL, label));
        let backend = match variable(variables, &name) {
            // Its manifest could not restrict it.
            _ if services.dialer.grants.is_spin() => Err("Spin components cannot use messaging".to_owned()),
            Some(address) => (Nats::new(address, services.dialer.clone()).map(|nats| Backend::Nats(nats.into())))
                .map_err(|error| format!("`{name}` is invalid: {error}")),
            // Messages for one broker must not reach the subscribers of another.
            None if label.is_some() && !variables.iter().any(|(key, _)| *key == name) => Err(format!(
                "no broker is configured: set `{name}` to the URL of a NATS server, or to an empty value for delivery \
                 without a broker"
            )),
            None => Ok(Backend::Cluster(Hub::of(&services.dialer.net, &services.memory))),
        };
        Self { backend, budget: Budget::of(services) }
    }

    fn backend(&self) -> Result<&Backend, Failure> {
        self.backend.as_ref().map_err(|reason| Failure::Settings(reason.clone()))
    }

    pub(super) async fn publish(&self, message: &Event) -> Result<(), Failure> {
        match self.send(message).await {
            Err(Failure::NoResponders(_)) => Ok(()),
            result => result,
        }
    }

    /// Returns the first reply.
    pub(super) async fn request(&self, mut message: Event, wait: Duration) -> Result<Event, Failure> {
        let inboxes = match self.backend()? {
            Backend::Nats(nats) => &*nats.inboxes,
            Backend::Cluster(hub) => &hub.inboxes,
        };
        let mut inbox = inboxes.open(self.budget.charge(0)?);
        message.reply_to = Some(inbox.subject.clone());
        let exchange = async {
            self.send(&message).await?;
            drop(message);
            inbox.reply().await
        };
        timeout(wait, exchange).await.unwrap_or(Err(Failure::TimedOut(wait)))
    }

    async fn send(&self, message: &Event) -> Result<(), Failure> {
        match self.backend()? {
            Backend::Nats(nats) => nats.publish(message).await,
            Backend::Cluster(hub) => hub.publish(message).await,
        }
    }
}

/// Starts a message that has no body yet.
pub(super) fn address(subject: String, reply_to: Option<String>) -> Result<Event, Failure> {
    match is_subject(&subject) && reply_to.as_deref().is_none_or(is_subject) {
        true => Ok(Event { subject, reply_to, ..Event::default() }),
        false => Err(Failure::InvalidSubject),
    }
}

/// Subscribes as the container's environment says. `None` if it lists no subscriptions.
pub(crate) async fn subscribe(template: &Template, log: Notes) -> Result<Option<Source>, String> {
    let variables = template.variables();
    let net = template.net();
    let own_group = format!("dhow.{}.{}.{}", net.identity().namespace, net.workload().name, template.container_name());
    let Some(Settings { subscription, in_flight_max }) = Settings::parse(variables, own_group)? else {
        log("the messaging handler receives nothing, because the variable `subscriptions` is not set");
        return Ok(None);
    };
    if variable(variables, "admission_wait").is_some() {
        log("`admission_wait` has no effect: messages wait in the queue until they are handled");
    }
    let name = format!("subscription `{}`", subscription.patterns.join(","));
    let (queue, events) = Queue::new(template.memory(), log.clone());
    Ok(Some(match Client::of(template.services(), variables, &None).backend.as_ref()? {
        Backend::Nats(nats) => {
            let nats = nats.clone();
            let queue = Arc::new(queue);
            let name = format!("{name} at {}", nats.endpoint);
            let connection = nats.subscribe(&subscription, &queue).await;
            let connection = connection.map_err(|error| format!("{name} failed: {error}"))?;
            Source::at_broker(name.clone(), in_flight_max, events, |stop, outage| async move {
                nats.maintain(subscription, queue, connection, stop, &outage, |text| log(&format!("{name}: {text}")))
                    .await;
            })
        }
        Backend::Cluster(hub) => {
            let subscribed = hub.subscribe(subscription, queue).map_err(|error| format!("{name} failed: {error}"))?;
            let net = net.clone();
            Source::new(name, in_flight_max, events, |stop| async move {
                let mut stopped = std::pin::pin!(stop.requested());
                if timeout(ENDPOINT_GRACE, &mut stopped).await.is_err() {
                    if !net.namespace_endpoints(PORT).iter().any(|ip| net.identity().ips.has(*ip)) {
                        log(&format!(
                            "messages from other Pods arrive only while this Pod is a ready endpoint of a Service with \
                             the target port {PORT}, which it is not"
                        ));
                    }
                    stopped.await;
                }
                drop(subscribed);
            })
        }
    }))
}
