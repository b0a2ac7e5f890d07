//! A child's end of the socket to its parent.

use std::collections::VecDeque;
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use dhow_fleet::update::starter::ALIVE_EVERY_MS;
use dhow_fleet::update::{KEEPS_SOCKETS_SINCE, Message, Problem, Status, Trial};
use dhow_fleet::{Failure, Reason};
use dhow_tasks::Tasks;
use dhow_types::Chain;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::channel::{self, Channel};
use super::{DATA_LEVEL, own_description, to_json};
use crate::error::NodeError;

/// An agent's link to its starter. Cheap to clone.
#[derive(Clone)]
pub struct StarterLink {
    pub(super) status: watch::Receiver<Status>,
    outbox: Arc<Outbox>,
    /// The link outlives the node, so that a slow start or stop does not look like a hang.
    _tasks: Option<Tasks>,
}

#[derive(Default)]
pub(super) struct Outbox {
    messages: Mutex<VecDeque<Message>>,
    filled: Notify,
}

impl Outbox {
    /// Waits for the oldest message. Cancel-safe.
    pub(super) async fn next(&self) -> Message {
        loop {
            let oldest = self.messages.lock().pop_front();
            match oldest {
                Some(message) => return message,
                None => self.filled.notified().await,
            }
        }
    }
}

impl StarterLink {
    /// Receives the first status and the previous agent's listening sockets, and starts to send signs of life.
    ///
    /// # Errors
    ///
    /// Fails if standard input is not a starter's socket.
    pub async fn connect() -> io::Result<(Self, Vec<OwnedFd>)> {
        // Otherwise `top` shows the installed version as `exe`.
        let _renamed = std::fs::write("/proc/self/comm", "dhow");
        let mut channel = Channel::new(socket()?)?;
        let (sender, status) = watch::channel(next(&mut channel).await.ok_or(io::ErrorKind::UnexpectedEof)?);
        let inherited = channel.take_sockets();
        // Start-up may wait for a network interface, which must not count as a hang.
        let starting = Problem::new(Reason::NoContact, "the agent did not finish starting");
        channel.send(&to_json(&Message::Waiting(starting)));
        let outbox = Arc::<Outbox>::default();
        let tasks = Tasks::new("starter");
        tasks.spawn("link", keep(channel, sender, outbox.clone()));
        Ok((Self { status, outbox, _tasks: Some(tasks) }, inherited))
    }

    /// Returns a link to an installer in this process.
    pub(super) fn in_process(status: watch::Receiver<Status>, outbox: Arc<Outbox>) -> Self {
        Self { status, outbox, _tasks: None }
    }

    pub(crate) fn must_stop(&self) -> bool {
        self.status.borrow().stop
    }

    /// Tells an installer that the node cannot start. Returns whether a restart takes this version back.
    pub(crate) async fn fail_trial(&self, error: &NodeError) -> bool {
        let trial = self.status.borrow().trial.clone();
        if let Some(Trial { binary, .. }) = trial {
            let message = format!("the node did not start: {}", Chain(error));
            self.send(Message::Failed(Failure::new(binary.version, binary.attempt, Reason::Exited, &message, "")));
        }
        self.status.clone().wait_for(|status| status.trial.is_none()).await.is_ok_and(|status| status.stop)
    }

    /// Waits until the agent must make way for another one, or the starter is gone.
    pub async fn replaced(&self) {
        let mut status = self.status.clone();
        while !status.borrow_and_update().stop && status.changed().await.is_ok() {}
    }

    /// Returns the level of the starter's protocol.
    pub fn protocol(&self) -> u32 {
        self.status.borrow().protocol
    }

    /// Returns whether the starter passes listening sockets from one agent to the next.
    pub fn keeps_sockets(&self) -> bool {
        self.protocol() >= KEEPS_SOCKETS_SINCE
    }

    /// Gives the starter sockets for the next agent.
    pub fn store_sockets(&self, listening: &[OwnedFd]) {
        channel::send_sockets(io::stdin(), listening);
    }

    /// Tells whether the starter has given up the way back to versions that cannot read [`DATA_LEVEL`].
    pub(super) fn allows_new_formats(&self) -> bool {
        self.status.borrow().record.data_level >= DATA_LEVEL
    }

    pub(super) fn send(&self, message: Message) {
        self.outbox.messages.lock().push_back(message);
        self.outbox.filled.notify_one();
    }
}

/// Describes this binary to the agent that started it.
///
/// # Errors
///
/// Fails if standard input is not that agent's socket.
pub fn describe() -> io::Result<()> {
    writeln!(socket()?, "{}", to_json(&own_description()))
}

fn socket() -> io::Result<UnixStream> {
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

async fn next(channel: &mut Channel) -> Option<Status> {
    serde_json::from_slice(&channel.next().await?).ok()
}

async fn keep(mut channel: Channel, status: watch::Sender<Status>, outbox: Arc<Outbox>) {
    loop {
        channel.send(&to_json(&Message::Alive));
        outbox.messages.lock().drain(..).for_each(|message| channel.send(&to_json(&message)));
        tokio::select! {
            received = next(&mut channel) => {
                let Some(received) = received else { return };
                status.send_replace(received);
            }
            () = outbox.filled.notified() => {}
            () = tokio::time::sleep(Duration::from_millis(ALIVE_EVERY_MS)) => {}
        }
    }
}
