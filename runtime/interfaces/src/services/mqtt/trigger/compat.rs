//! Drains and removes the sessions that release 0.4 opened, one for each trigger.
//!
//! In a cluster that may have run 0.4, every container looks for them at its start, because the node cannot know where
//! the workload ran before.

use dhow_host::Template;
use dhow_runtime_contract::SpinComponent;
use dhow_switch::PodIdentity;
use tokio::time::sleep;

use super::delivery::Delivery;
use super::session::Session;
use super::{Error, Login, Subscriber};
use crate::events::RECONNECT;
use crate::services::mqtt::connection::subscriber::Packet;
use crate::services::mqtt::link::{Sharing, ignores_client_ids};

/// Attempts in a row that handle no message. Some brokers close the connection of a client ID that they do not expect.
/// The next connection of the container's own session tries again.
const ATTEMPTS_MAX: usize = 3;

/// The sessions that remain after a drain.
enum Found {
    Nothing,
    /// The broker gives the user one session, whatever the client ID. That is the current one, which must stay.
    OneSession,
}

/// Returns their client IDs. With an ID in the address, the first trigger's session is the current one.
pub(super) fn old_sessions(
    login: &Login,
    pod: &PodIdentity,
    components: &[(&SpinComponent, &Template)],
) -> Vec<String> {
    let triggers = components.iter().flat_map(|(spin, _)| spin.mqtt_triggers().map(|it| (&spin.id, it.index)));
    let name = |(component, index): (&String, usize)| {
        let suffix = if index == 0 { String::new() } else { format!(".{}", index + 1) };
        match &*login.client_id {
            "" => format!("{}.{}.{component}{suffix}", pod.namespace, pod.name),
            id => format!("{id}{suffix}"),
        }
    };
    triggers.map(name).filter(|name| *name != login.client_id && login.is_clean != Some(true)).collect()
}

impl Session {
    /// Leaves those in the list that could not be drained.
    pub(super) async fn drain_old_sessions(&self, client_ids: &mut Vec<String>) {
        for client_id in std::mem::take(client_ids) {
            let mut login = self.login.clone();
            login.client_id = client_id;
            let mut backoff = RECONNECT;
            let mut failures = 0;
            loop {
                let error = match self.drain(&login, &mut failures).await {
                    Ok(Found::Nothing) => break,
                    Ok(Found::OneSession) => return client_ids.clear(),
                    Err(error) => error,
                };
                failures += 1;
                if failures == ATTEMPTS_MAX {
                    (self.log)(&format!("checking for an older session `{}` failed: {error}", login.client_id));
                    client_ids.push(login.client_id);
                    break;
                }
                self.unless_stopped(sleep(backoff.next_delay())).await;
            }
        }
    }

    /// A stop leaves the rest to the next container.
    async fn drain(&self, login: &Login, failures: &mut usize) -> Result<Found, Error> {
        // Until the broker is known to tell client IDs apart, each login may take over the current session.
        let mut paused = self.unless_stopped(self.link.pause()).await;
        if self.link.other_ids.get() == Some(&Sharing::Shared) {
            return Ok(Found::OneSession);
        }
        let Some(mut subscriber) = self.open(login).await? else { return Ok(Found::Nothing) };
        let mut count = 0;
        if subscriber.is_resumed {
            subscriber.close().await;
            if self.unless_stopped(ignores_client_ids(&self.dialer, login)).await.transpose()? == Some(true) {
                self.link.other_ids.get_or_init(|| Sharing::Shared);
                return Ok(Found::OneSession);
            }
            drop(paused.take());
            let Some(again) = self.open(login).await? else { return Ok(Found::Nothing) };
            subscriber = again;
            // New messages go to the current session.
            for (number, filter) in self.handlers.filters().iter().enumerate() {
                subscriber.unsubscribe(number, &filter.text).await?;
            }
            loop {
                let Some(packet) = self.unless_stopped(subscriber.next_unless_quiet()).await else {
                    subscriber.close().await;
                    return Ok(Found::Nothing);
                };
                let Some(packet) = packet? else { break };
                if let Packet::Message(head, body) = packet {
                    let handlers = self.handlers.matching(|filter| filter.matches(&head.topic));
                    self.deliver(&mut subscriber, Delivery { head, body, handlers, interruptions: 0 }).await?;
                    (count, *failures) = (count + 1, 0);
                }
            }
        }
        subscriber.close().await;
        // Looking for a session creates one, so it is removed in any case.
        self.remove(login).await?;
        if count > 0 {
            (self.log)(&format!(
                "drained {count} messages from the older session `{}`, and removed it",
                login.client_id
            ));
        }
        Ok(Found::Nothing)
    }

    async fn remove(&self, login: &Login) -> Result<(), Error> {
        let mut clean = login.clone();
        clean.is_clean = Some(true);
        if let Some(subscriber) = self.open(&clean).await? {
            subscriber.close().await;
        }
        Ok(())
    }

    /// Returns `None` if the container stops first.
    async fn open(&self, login: &Login) -> Result<Option<Subscriber>, Error> {
        self.unless_stopped(Subscriber::open(&self.dialer, login)).await.transpose()
    }
}
