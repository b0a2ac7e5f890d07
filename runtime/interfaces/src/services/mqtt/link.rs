//! Shares a trigger's session with publishers.
//!
//! A broker allows one connection for each client ID, and a clean login discards the session with its messages. Some
//! brokers replace the ID with the name of the user or the certificate.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};

use dhow_host::Dialer;
use tokio::sync::{Mutex, RwLock, RwLockWriteGuard, mpsc, oneshot};

use super::connection::outbox::Request;
use super::connection::subscriber::Subscriber;
use super::connection::{Connection, Login, Publication};
use super::{Error, Qos};
use crate::services::broker::{Budget, Endpoint};
use crate::services::pool::Connection as _;

/// How a publisher connects beside a trigger. With several triggers in its Pod, the greatest applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sharing {
    Separate,
    /// Separately, but with a persistent session, because it may turn out to be the trigger's.
    Persistent,
    /// It depends on [`Link::other_ids`]. Permissions can depend on the publisher's ID, so it keeps that if possible.
    OtherId,
    Shared,
}

impl Login {
    /// Decides how a publisher with this login connects.
    pub(super) fn sharing(&self, trigger: &Login) -> Sharing {
        let own = &self.endpoint;
        let other = &trigger.endpoint;
        let is_same_login = own.host.eq_ignore_ascii_case(&other.host)
            && (own.port, own.is_tls) == (other.port, other.is_tls)
            && (&own.user, &own.password, &self.certificate) == (&other.user, &other.password, &trigger.certificate);
        match (is_same_login, self.client_id == trigger.client_id) {
            (true, true) => Sharing::Shared,
            (true, false) if own.user.is_empty() && self.certificate.is_none() => Sharing::Separate,
            (true, false) if self.client_id.is_empty() => Sharing::Shared,
            (true, false) => Sharing::OtherId,
            (false, true) if self.is_clean.is_none() => Sharing::Persistent,
            (false, _) => Sharing::Separate,
        }
    }
}

/// The one connection of a session. The Pods that take turns with the session have the same link.
pub(super) struct Link {
    key: (PathBuf, Endpoint, String),
    /// See [`Self::pause`]. It is locked before `line`.
    gate: RwLock<()>,
    /// Locked during each login, and while its spare connection is in use.
    line: Mutex<Line>,
    /// How publishers with the same credentials and another client ID connect, once the broker has been tested.
    pub(super) other_ids: OnceLock<Sharing>,
    /// Set by each message that can end the trigger's connection. The trigger clears it.
    pub(super) has_published: AtomicBool,
}

#[derive(Default)]
struct Line {
    /// Closed when the trigger's connection has ended.
    trigger: Option<mpsc::Sender<Request>>,
    /// Used while the trigger is not connected. It acknowledges no message, so they stay in the session.
    spare: Option<Connection>,
    /// Whether a spare connection has found no session. The trigger's next login would not notice that.
    is_new_session: bool,
}

impl Link {
    /// Returns the link of a login, for the workload that has this directory.
    pub(super) fn of(dir: &Path, login: &Login) -> Arc<Self> {
        static LINKS: parking_lot::Mutex<Vec<Weak<Link>>> = parking_lot::Mutex::new(Vec::new());
        let mut links = LINKS.lock();
        let key = (dir.to_owned(), login.endpoint.clone(), login.client_id.clone());
        links.retain(|link| link.strong_count() > 0);
        let known = links.iter().filter_map(Weak::upgrade).find(|link| link.key == key);
        known.unwrap_or_else(|| {
            let link = Arc::new(Self {
                key,
                gate: RwLock::new(()),
                line: Mutex::default(),
                other_ids: OnceLock::new(),
                has_published: false.into(),
            });
            links.push(Arc::downgrade(&link));
            link
        })
    }

    /// Opens the trigger's connection. `budget` pays for the messages that it reads ahead.
    #[expect(clippy::disallowed_methods, reason = "one for each session")]
    pub(super) async fn open(&self, dialer: &Dialer, login: &Login, budget: &Arc<Budget>) -> Result<Subscriber, Error> {
        let _gate = self.gate.read().await;
        let mut line = self.line.lock().await;
        if let Some(mut spare) = line.spare.take() {
            spare.close().await;
        }
        let mut subscriber = Subscriber::open(dialer, login).await?;
        let (sender, requests) = mpsc::channel(1);
        subscriber.share(requests, budget.clone());
        subscriber.is_resumed &= !std::mem::take(&mut line.is_new_session);
        line.trigger = Some(sender);
        Ok(subscriber)
    }

    /// Publishes in the session of the trigger's `login`. It never waits for the trigger to reconnect, because the
    /// trigger may be waiting for the caller.
    pub(super) async fn publish(&self, dialer: &Dialer, login: &Login, publication: &Publication) -> Result<(), Error> {
        let _gate = self.gate.read().await;
        let mut may_repeat = publication.qos == Qos::AtLeastOnce;
        loop {
            let mut line = self.line.lock().await;
            let Some(trigger) = line.trigger.clone().filter(|trigger| !trigger.is_closed()) else {
                return line.publish_on_spare(dialer, login, publication).await;
            };
            drop(line);
            let (done, result) = oneshot::channel();
            let _closed = trigger.send(Request { publication: publication.clone(), done }).await.is_err();
            match result_of(result, &trigger).await {
                None => {}
                Some(Err(_)) if may_repeat => may_repeat = false,
                Some(result) => return result,
            }
        }
    }

    /// Waits for the messages in flight, and holds back further ones and the trigger's logins. The caller can then
    /// make a login that may disconnect the session. It must call no handler meanwhile.
    pub(super) async fn pause(&self) -> RwLockWriteGuard<'_, ()> {
        self.gate.write().await
    }
}

/// Returns `None` if the message was not sent. A request that races with the end of the channel can stay in it.
async fn result_of(
    mut result: oneshot::Receiver<Result<(), Error>>,
    trigger: &mpsc::Sender<Request>,
) -> Option<Result<(), Error>> {
    tokio::select! {
        done = &mut result => done.ok(),
        () = trigger.closed() => result.try_recv().ok(),
    }
}

impl Line {
    async fn publish_on_spare(&mut self, dialer: &Dialer, login: &Login, message: &Publication) -> Result<(), Error> {
        let mut connection = if let Some(mut spare) = self.spare.take()
            && spare.is_usable().await
        {
            spare
        } else {
            let opened = Connection::open(dialer, login).await?;
            self.is_new_session |= !opened.is_resumed;
            opened
        };
        connection.publish(message).await?;
        self.spare = Some(connection);
        Ok(())
    }
}

/// Tests whether the broker gives a login the same session under any client ID, as with Mosquitto's
/// `use_username_as_clientid`. That session must exist, and is disconnected if so.
pub(super) async fn ignores_client_ids(dialer: &Dialer, login: &Login) -> Result<bool, Error> {
    let mut unused = login.persistent();
    unused.client_id = format!("{}.{}", login.client_id, dhow_tasks::now().as_ms());
    let subscriber = Subscriber::open(dialer, &unused).await?;
    let is_resumed = subscriber.is_resumed;
    subscriber.close().await;
    if !is_resumed {
        unused.is_clean = Some(true);
        Subscriber::open(dialer, &unused).await?.close().await;
    }
    Ok(is_resumed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::mqtt::connection::OpenArguments;

    /// The fragment stands for the client certificate.
    fn login(address: &str) -> Login {
        let certificate = address.split_once('#').map(|(_, file)| file.into());
        let address = address.to_owned();
        let arguments = OpenArguments { address, user: String::new(), password: String::new(), keep_alive_secs: 0 };
        Login::new(arguments, certificate).unwrap()
    }

    #[test]
    fn a_publisher_shares_a_connection_only_with_its_own_credentials() {
        for (trigger, publisher, expected) in [
            ("mqtt://b?client_id=t", "tcp://B:1883?client_id=t&clean_session=true", Sharing::Shared),
            ("mqtt://b?client_id=t", "mqtt://b", Sharing::Separate),
            ("mqtt://b?client_id=t#key", "mqtt://b#key", Sharing::Separate),
            ("mqtt://b?client_id=t", "mqtt://alias?client_id=t", Sharing::Persistent),
            ("mqtt://b?client_id=t", "mqtt://b:1884?client_id=t&clean_session=true", Sharing::Separate),
            ("mqtt://u:p@b?client_id=t", "mqtt://u:p@b", Sharing::Shared),
            ("mqtt://u:p@b?client_id=t", "mqtt://u:p@b?client_id=other", Sharing::OtherId),
            ("mqtt://u:p@b?client_id=t", "mqtt://u:wrong@b", Sharing::Separate),
            ("mqtt://u:p@b?client_id=t", "mqtt://v:p@b?client_id=t", Sharing::Persistent),
            ("mqtts://b?client_id=t#key", "mqtts://b#key", Sharing::Shared),
            ("mqtts://b?client_id=t#key", "mqtts://b#other", Sharing::Separate),
            ("mqtts://b?client_id=t#key", "mqtts://b?client_id=t", Sharing::Persistent),
        ] {
            assert_eq!(login(publisher).sharing(&login(trigger)), expected, "{publisher} beside {trigger}");
        }
    }
}
