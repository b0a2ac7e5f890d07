//! Messaging through a NATS server. A container has one connection for publishing and one for its subscriptions.

use std::sync::Arc;
use std::time::Duration;

use dhow_host::{Dialer, Route};
use dhow_tasks::boxed;
use serde_json::{Value, json};
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::link::{Incoming, LINE_BYTES_MAX, Link, SendError, TIMEOUT};
use super::queues::{Inboxes, Queue};
use super::subject::Subscription;
use super::{Failure, MESSAGE_BYTES_MAX};
use crate::events::{Event, Outage, Stop, reconnect};
use crate::services::broker::{Endpoint, Scheme, Wire, read_line};

/// How long requests can still get their replies from the old server after a switchover.
const LINGER: Duration = Duration::from_secs(60);

const SCHEMES: &[Scheme] = &[
    Scheme { name: "nats", default_port: 4222, is_tls: false },
    Scheme { name: "tls", default_port: 4222, is_tls: true },
];

pub(super) struct Nats {
    dialer: Dialer,
    pub(super) endpoint: Endpoint,
    /// Whether the TLS handshake comes before the server's greeting.
    is_tls_first: bool,
    pub(super) inboxes: Arc<Inboxes>,
    publishing: Mutex<Option<Publishing>>,
    /// Keeps the previous connection for publishing open for [`LINGER`].
    lingering: parking_lot::Mutex<JoinSet<()>>,
}

/// A connection that has logged in.
pub(super) struct Connection {
    link: Link,
    route: Route,
    payload_bytes_max: usize,
    /// Ends with the reason why the link was closed.
    driver: JoinSet<String>,
}

struct Publishing {
    connection: Connection,
    /// The reason that the server refused the subscription to replies, if it did.
    replies_refused: Option<String>,
    /// Ends when the address leads to another server.
    moved: JoinSet<()>,
}

impl Nats {
    /// The address is `nats://[user:password@|token@]host[:port][?tls_first=true]`, or `tls://` to require TLS.
    pub(super) fn new(address: &str, dialer: Dialer) -> Result<Self, String> {
        let (endpoint, url) = Endpoint::parse(address, SCHEMES)?;
        let is_tls_first = match url.query_pairs().find(|(name, _)| name == "tls_first") {
            Some((_, flag)) => flag.parse().map_err(|_| "`tls_first` must be `true` or `false`")?,
            None => false,
        };
        Ok(Self {
            dialer,
            endpoint,
            is_tls_first,
            inboxes: Arc::new(Inboxes::new()),
            publishing: Mutex::default(),
            lingering: Default::default(),
        })
    }

    /// Returns when the server has accepted the message.
    pub(super) async fn publish(&self, message: &Event) -> Result<(), Failure> {
        let unavailable = |reason| Failure::Unavailable(format!("{}: {reason}", self.endpoint));
        let link = {
            // Callers do not queue behind each other's attempts to reach a server that is down.
            let locked = timeout(TIMEOUT, self.publishing.lock()).await;
            let mut current = locked.map_err(|_| unavailable("connecting timed out".to_owned()))?;
            if let Some(old) = current.take_if(|open| open.moved.try_join_next().is_some()) {
                self.linger(old.connection);
            }
            let open = match current.take().filter(|open| open.connection.link.is_open()) {
                Some(open) => open,
                None => self.connect_publisher().await.map_err(unavailable)?,
            };
            let Publishing { connection, replies_refused, .. } = current.insert(open);
            if message.body.len() > connection.payload_bytes_max {
                return Err(Failure::TooLarge(connection.payload_bytes_max));
            }
            let is_request = message.reply_to.as_ref().is_some_and(|subject| self.inboxes.owns(subject));
            if let Some(reason) = replies_refused.clone().filter(|_| is_request) {
                return Err(Failure::Denied(reason));
            }
            connection.link.clone()
        };
        link.send_message(format!("PUB {}", message.subject), message).await.map_err(|error| match error {
            SendError::Refused(reason) if is_denial(&reason) => Failure::Denied(reason),
            other => unavailable(other.to_string()),
        })
    }

    fn linger(&self, connection: Connection) {
        let mut task = JoinSet::new();
        task.spawn(dhow_host::metered(boxed(async move {
            tokio::time::sleep(LINGER).await;
            drop(connection);
        })));
        *self.lingering.lock() = task;
    }

    async fn connect_publisher(&self) -> Result<Publishing, String> {
        let inboxes = self.inboxes.clone();
        let handle = move |incoming| match incoming {
            Incoming::Message { message, .. } => inboxes.resolve(&message.subject.clone(), Ok(message)),
            Incoming::NoResponders(subject) => inboxes.resolve(&subject, Err(Failure::NoResponders(String::new()))),
            Incoming::Info(_) => {}
        };
        let connection = self.connect(handle).await?;
        let replies_refused = match connection.link.send(format!("SUB {} 0", self.inboxes.pattern()), None).await {
            Ok(()) => None,
            Err(SendError::Refused(reason)) => Some(reason),
            Err(error) => return Err(error.to_string()),
        };
        let route = connection.route.clone();
        let mut moved = JoinSet::new();
        moved.spawn(boxed(async move { route.moved().await }));
        Ok(Publishing { connection, replies_refused, moved })
    }

    /// Returns when the server has accepted all patterns.
    pub(super) async fn subscribe(
        &self,
        subscription: &Subscription,
        queue: &Arc<Queue>,
    ) -> Result<Connection, String> {
        let queue = queue.clone();
        let handle = move |incoming| {
            if let Incoming::Message { message, .. } = incoming {
                queue.offer(message);
            }
        };
        let connection = self.connect(handle).await?;
        for (id, pattern) in subscription.patterns.iter().enumerate() {
            let line = match &subscription.group {
                Some(group) => format!("SUB {pattern} {group} {id}"),
                None => format!("SUB {pattern} {id}"),
            };
            connection.link.send(line, None).await.map_err(|error| error.to_string())?;
        }
        Ok(connection)
    }

    /// Keeps a subscription alive until it is stopped.
    pub(super) async fn maintain(
        &self,
        subscription: Subscription,
        queue: Arc<Queue>,
        mut connection: Connection,
        stop: Stop,
        outage: &Outage,
        log: impl Fn(&str),
    ) {
        let subscribe = || self.subscribe(&subscription, &queue);
        let restore = async {
            loop {
                tokio::select! {
                    Some(ended) = connection.driver.join_next() => {
                        let reason = ended.unwrap_or_else(|error| error.to_string());
                        connection = reconnect(reason, outage, &log, subscribe).await;
                    }
                    next = connection.route.clone().follow(&log, subscribe) => {
                        std::mem::replace(&mut connection, next).unsubscribe(&subscription).await;
                    }
                }
            }
        };
        tokio::select! {
            () = stop.requested() => {}
            () = restore => {}
        }
        connection.unsubscribe(&subscription).await;
    }

    #[expect(clippy::disallowed_methods, reason = "one for each connection")]
    async fn connect(&self, handle: impl FnMut(Incoming) + Send + 'static) -> Result<Connection, String> {
        let Endpoint { host, port, is_tls, user, password, .. } = &self.endpoint;
        let (stream, route) = self.dialer.connect(host, *port).await.map_err(|error| error.to_string())?;
        let mut wire = Wire::new(Box::new(stream));
        if self.is_tls_first {
            wire = self.start_tls(wire).await?;
        }
        let greeting = timeout(TIMEOUT, read_line(&mut wire, LINE_BYTES_MAX)).await;
        let silent = "the server sent no greeting; if it has `handshake_first`, the address needs `?tls_first=true`";
        let greeting = greeting.map_err(|_| silent)?.map_err(|error| error.to_string())?;
        let info = greeting.strip_prefix(b"INFO ").and_then(|json| serde_json::from_slice::<Value>(json).ok());
        let info = info.ok_or("the server is not a NATS server")?;
        let is_tls = *is_tls || self.is_tls_first || info["tls_required"] == true;
        if is_tls && !self.is_tls_first {
            wire = self.start_tls(wire).await?;
        }
        let (link, link_driver) = Link::new();
        let mut driver = JoinSet::new();
        driver.spawn(dhow_host::metered(boxed(async move {
            link_driver.run(wire, &Semaphore::new(MESSAGE_BYTES_MAX), handle).await
        })));
        let has_headers = info["headers"] == true;
        let mut options = json!({
            "verbose": true, "pedantic": false, "tls_required": is_tls, "lang": "dhow", "protocol": 0,
            "version": env!("CARGO_PKG_VERSION"), "name": self.dialer.net.identity().name,
            "headers": has_headers, "no_responders": has_headers,
        });
        match password {
            Some(password) => (options["user"], options["pass"]) = (json!(user), json!(password)),
            None if !user.is_empty() => options["auth_token"] = json!(user),
            None => {}
        }
        link.send(format!("CONNECT {options}"), None).await.map_err(|error| error.to_string())?;
        let payload_bytes_max = info["max_payload"].as_u64().and_then(|bytes| bytes.try_into().ok());
        Ok(Connection { link, route, payload_bytes_max: payload_bytes_max.unwrap_or(MESSAGE_BYTES_MAX), driver })
    }

    /// Discards buffered plaintext.
    async fn start_tls(&self, plain: Wire) -> Result<Wire, String> {
        let stream = self.dialer.start_tls(&self.endpoint.host, plain.into_inner()).await;
        Ok(Wire::new(Box::new(stream.map_err(|error| error.to_string())?)))
    }
}

impl Connection {
    /// Messages that the server has already sent arrive before this returns.
    async fn unsubscribe(self, subscription: &Subscription) {
        for id in 0..subscription.patterns.len() {
            let _closed = self.link.send(format!("UNSUB {id}"), None).await;
        }
    }
}

/// NATS gives its errors no codes, only the texts that its protocol lists.
fn is_denial(reason: &str) -> bool {
    reason.starts_with("Permissions Violation")
}
