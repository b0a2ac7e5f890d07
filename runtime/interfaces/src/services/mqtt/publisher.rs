//! Chooses the connection for each message that a guest publishes.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use dhow_host::{Dialer, Services};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::connection::{Connection, Login, OpenArguments, Publication, TIMEOUT, timed_out};
use super::link::{Link, Sharing, ignores_client_ids};
use super::{Error, Qos};
use crate::services::broker::{Budget, Charge};
use crate::services::pool::Pool;

/// A guest's `connection`.
pub(super) struct Publisher {
    services: Arc<Services>,
    login: Login,
    /// Keeps its messages in order if it has no client ID.
    order: tokio::sync::Mutex<()>,
    _charge: Charge,
}

/// The MQTT clients of a Pod that could disconnect each other.
#[derive(Default)]
pub(crate) struct Clients {
    /// By the name of the container. An entry outlives its container, as the session does.
    triggers: Mutex<BTreeMap<String, Arc<Trigger>>>,
    /// The connections of the publishers that have a client ID.
    pool: Arc<Pool<Connection>>,
    turns: Mutex<Vec<Weak<Turn>>>,
}

struct Trigger {
    login: Login,
    link: Arc<Link>,
}

/// The lock by which publishers with one host, port and client ID take turns.
struct Turn {
    key: (String, u16, String),
    lock: tokio::sync::Mutex<()>,
}

impl Clients {
    /// Returns those of a program's Pod, and keeps them for as long as the program exists.
    pub(crate) fn of(services: &Services) -> Arc<Self> {
        let kept: Arc<Arc<Self>> = services.state.get_or_init(|| services.dialer.net.shared(Self::default));
        (*kept).clone()
    }

    pub(super) fn add_trigger(&self, container: String, login: Login, link: Arc<Link>) {
        self.triggers.lock().insert(container, Arc::new(Trigger { login, link }));
    }

    fn closest_trigger(&self, login: &Login) -> Option<(Sharing, Arc<Trigger>)> {
        let triggers = self.triggers.lock();
        triggers.values().map(|it| (login.sharing(&it.login), it.clone())).max_by_key(|(sharing, _)| *sharing)
    }

    /// Without `clean_session`, a client ID resumes its session, which may belong to a trigger that has yet to start.
    /// It leaves no new session behind, because a program may use a new ID for each request.
    async fn connect(&self, dialer: &Dialer, login: &Login) -> Result<Connection, Error> {
        if login.is_clean.is_none() && !login.client_id.is_empty() {
            let mut connection = Connection::open(dialer, &login.persistent()).await?;
            if connection.is_resumed {
                return Ok(connection);
            }
            connection.close().await;
            // The trigger may have started meanwhile.
            if matches!(self.closest_trigger(login), Some((Sharing::Shared | Sharing::Persistent, _))) {
                return Connection::open(dialer, &login.persistent()).await;
            }
        }
        Connection::open(dialer, login).await
    }

    fn turn(&self, Login { endpoint, client_id, .. }: &Login) -> Arc<Turn> {
        let mut turns = self.turns.lock();
        let key = (endpoint.host.clone(), endpoint.port, client_id.clone());
        turns.retain(|turn| turn.strong_count() > 0);
        let known = turns.iter().filter_map(Weak::upgrade).find(|turn| turn.key == key);
        known.unwrap_or_else(|| {
            let turn = Arc::new(Turn { key, lock: Default::default() });
            turns.push(Arc::downgrade(&turn));
            turn
        })
    }
}

impl Publisher {
    /// Does not connect yet, as in Spin.
    pub(super) fn open(services: &Arc<Services>, arguments: OpenArguments) -> Result<Arc<Self>, Error> {
        let address = arguments.address.clone();
        let login = Login::new(arguments, services.dialer.client_key_file())?;
        let checked = services.dialer.check(login.endpoint.scheme, &login.endpoint.host, login.endpoint.port);
        // Spin's conformance tests expect these words.
        checked.map_err(|_| Error::ConnectionFailed(format!("address {address} is not permitted")))?;
        let _charge = Budget::of(services).charge(login.size())?;
        Ok(Arc::new(Self { services: services.clone(), login, order: Default::default(), _charge }))
    }

    pub(super) async fn publish(self: Arc<Self>, topic: String, payload: Vec<u8>, qos: Qos) -> Result<(), Error> {
        let charge = Budget::of(&self.services).charge(self.login.size() + topic.len() + payload.len())?;
        let publication = Publication::new(&topic, charge.attach(payload), qos)?;
        self.login.check_size(&publication)?;
        let Some((mut sharing, trigger)) = Clients::of(&self.services).closest_trigger(&self.login) else {
            return self.publish_separately(&self.login, &publication).await;
        };
        let dialer = &self.services.dialer;
        let link = &trigger.link;
        if sharing == Sharing::OtherId {
            if link.other_ids.get().is_none() {
                let _paused = timeout(TIMEOUT, link.pause()).await.map_err(|_| busy())?;
                if link.other_ids.get().is_none() {
                    return Box::pin(self.publish_and_test(link, &publication)).await;
                }
            }
            sharing = *link.other_ids.get().expect("the broker has been tested");
        }
        link.has_published.fetch_or(sharing != Sharing::Separate, Ordering::Relaxed);
        match sharing {
            Sharing::Separate => self.publish_separately(&self.login, &publication).await,
            Sharing::Shared => {
                timeout(TIMEOUT, link.publish(dialer, &trigger.login, &publication)).await.map_err(|_| timed_out())?
            }
            _ => self.publish_separately(&self.login.persistent(), &publication).await,
        }
    }

    /// Finds out how other client IDs can connect. The message goes first, which ensures the session for the test.
    async fn publish_and_test(&self, link: &Link, publication: &Publication) -> Result<(), Error> {
        self.publish_separately(&self.login.persistent(), publication).await?;
        let sharing = match ignores_client_ids(&self.services.dialer, &self.login).await {
            Ok(true) => Sharing::Shared,
            Ok(false) => Sharing::Separate,
            // Some brokers close the connection of a client ID that they do not expect.
            Err(_) => Sharing::Persistent,
        };
        link.other_ids.get_or_init(|| sharing);
        Ok(())
    }

    async fn publish_separately(&self, login: &Login, publication: &Publication) -> Result<(), Error> {
        let Services { dialer, state, .. } = &*self.services;
        let clients = Clients::of(&self.services);
        let turn = (!login.client_id.is_empty()).then(|| clients.turn(login));
        let (pool, lock) = match &turn {
            Some(turn) => (clients.pool.clone(), &turn.lock),
            None => (state.get_or_init(Pool::<Connection>::default), &self.order),
        };
        let _turn = timeout(TIMEOUT, lock.lock()).await.map_err(|_| busy())?;
        let mut lease = pool.get(&login.pool_key(), Box::pin(clients.connect(dialer, login))).await?;
        lease.publish(publication).await?;
        lease.release();
        Ok(())
    }
}

fn busy() -> Error {
    Error::ConnectionFailed(format!("earlier messages took more than {} s", TIMEOUT.as_secs()))
}
