//! Connections to the other control nodes, for consensus messages and snapshots.
//!
//! Each pair of members has one connection, dialed by the first that has a message to send. If both dial at once, both
//! connections are served. Messages use one ordered stream in each direction. A message that cannot be sent is dropped
//! and reported to consensus, which resends what matters.
//!
//! A peer's key must be the recorded one, and a message must name the link's member as its sender.
//!
//! Messages of a removed member are dropped; its connection only serves to tell it of its removal. A member that is not
//! known here is heard, because it may have joined and become the leader while this one was away.
//!
//! | task | ends | on failure |
//! |---|---|---|
//! | sender, one per peer | at stop | dials again with backoff |
//! | link, one per connection | with the connection; at stop | the peer or the sender dials again |
//! | snapshot, one per transfer | when the transfer completes or fails | consensus is notified and retries |

use crate::membership::member::{ClusterId, Member};
use crate::pki::QUIC_SERVER_NAME;
use bytes::{BufMut, Bytes, BytesMut};
use dhow_gate::user::{CONTROL_NODES, CONTROL_USER_PREFIX};
use dhow_pki::KeyId;
use dhow_quic::{BiStream, Connection, Endpoint, Opened, QuicError, StreamHeader};
use dhow_store::{Peers, Replica, Snapshot, ThreadHandle, witness_may_send};
use dhow_tasks::{Stop, Tasks, boxed};
use dhow_types::Backoff;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tracing::{debug, info, warn};

/// Messages that wait for one peer, and their bytes. A window of appends is far below it; what is more is dropped, for
/// a peer that takes nothing for so long is sent again what it lacks.
const QUEUE_MESSAGES_MAX: usize = 4_096;
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// The longest message: a transaction of 8 MiB, the largest there is, in an append with others.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Small messages are joined into one piece of about this size before they are written.
const PIECE_BYTES: usize = 64 << 10;

/// How long dialling a peer may take: it is on a network where an election takes no longer.
const DIAL: Duration = Duration::from_secs(2);

/// Delay before dialing an unreachable member again.
const REDIAL: Backoff = Backoff::from_ms(50, 1_000);

/// How long an image may take that makes no progress at all.
const SNAPSHOT_STALL: Duration = Duration::from_secs(30);

/// The answer to an image that was taken.
const TAKEN: u8 = 0;
/// And to one that was not.
const NOT_TAKEN: u8 = 1;

/// The links of one member. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Links(Arc<Inner>);

struct Inner {
    me: u64,
    cluster: ClusterId,
    peers: Mutex<BTreeMap<u64, Arc<Peer>>>,
    /// The IDs of members that were removed.
    removed: Mutex<BTreeSet<u64>>,
    /// Set once the port is open.
    endpoint: OnceLock<Endpoint>,
    /// Set once the store is open; before, nothing is taken from others.
    replica: OnceLock<Replica>,
    /// All tasks run on the store's own thread, and so do the connections.
    thread: ThreadHandle,
    /// But for images: those are written out and read in here, so that no heartbeat waits for them.
    workers: Handle,
    tasks: Tasks,
    stop: Stop,
}

struct Peer {
    id: u64,
    /// Where it listens; `None` for one that is not, or no longer, in the list of members.
    address: Mutex<Option<SocketAddr>>,
    /// Other addresses to try, in case it has moved.
    candidates: Mutex<Vec<SocketAddr>>,
    /// The key in its record.
    key: Mutex<Option<KeyId>>,
    /// Whether its record says that it is a witness. Its own messages are not trusted with that.
    is_witness: AtomicBool,
    connection: Mutex<Option<Connection>>,
    queue: Queue,
}

impl Peer {
    /// Whether the other end of a connection is this member. A cluster that was restored from a backup has the same CA
    /// and gives out IDs again, so the ID alone does not tell.
    fn is_at(&self, connection: &Connection) -> bool {
        member_of(connection) == Some(self.id) && self.key.lock().as_ref().is_none_or(|key| key == connection.key())
    }
}

/// What waits for a peer.
#[derive(Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    wake: Notify,
}

#[derive(Default)]
struct Waiting {
    messages: VecDeque<Bytes>,
    bytes: usize,
    /// Something did not fit.
    dropped: bool,
}

impl Queue {
    fn push(&self, message: Bytes) {
        let mut waiting = self.waiting.lock();
        if waiting.messages.len() >= QUEUE_MESSAGES_MAX || waiting.bytes + message.len() > QUEUE_BYTES_MAX {
            waiting.dropped = true;
        } else {
            waiting.bytes += message.len();
            waiting.messages.push_back(message);
        }
        drop(waiting);
        self.wake.notify_one();
    }

    /// Waits until there is something to send.
    async fn ready(&self) {
        while self.waiting.lock().messages.is_empty() {
            self.wake.notified().await;
        }
    }

    /// All that waits, and whether something was dropped before.
    fn take(&self) -> (VecDeque<Bytes>, bool) {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        (waiting.messages, waiting.dropped)
    }
}

impl Peers for Links {
    fn send(&self, to: u64, message: Bytes) {
        self.peer(to).queue.push(message);
    }

    fn send_snapshot(&self, to: u64, snapshot: Snapshot) {
        let links = self.clone();
        let _entered = self.0.workers.enter();
        self.0.tasks.spawn("snapshot", async move {
            let stop = links.0.stop.clone();
            let sent = stop.or(links.stream_snapshot(to, snapshot)).await;
            let ok = match sent {
                Some(Ok(())) => true,
                Some(Err(error)) => {
                    links.0.tasks.duties().note_failure(&format!("sending a snapshot to member {to}"), error);
                    false
                }
                None => false,
            };
            if let Some(replica) = links.0.replica.get() {
                replica.snapshot_sent(to, ok);
            }
        });
    }
}

impl Links {
    /// Links of member `me`, whose store runs on `thread`. Images are made and read in the runtime of whoever calls
    /// this.
    pub(crate) fn new(me: u64, cluster: ClusterId, members: &[Member], thread: ThreadHandle, tasks: &Tasks) -> Links {
        let links = Links(Arc::new(Inner {
            me,
            cluster,
            peers: Mutex::default(),
            removed: Mutex::default(),
            endpoint: OnceLock::new(),
            replica: OnceLock::new(),
            thread,
            workers: Handle::current(),
            tasks: tasks.clone(),
            stop: tasks.stop_token(),
        }));
        links.set_members(members);
        links
    }

    pub(crate) fn set_endpoint(&self, endpoint: Endpoint) {
        if self.0.endpoint.set(endpoint).is_err() {
            debug!("the endpoint of the links is already set");
        }
    }

    /// Begins to take what others send.
    pub(crate) fn set_replica(&self, replica: Replica) {
        if self.0.replica.set(replica).is_err() {
            debug!("the replica of the links is already set");
        }
    }

    /// Who the others are now and where they listen.
    pub(crate) fn set_members(&self, members: &[Member]) {
        for member in members.iter().filter(|member| member.id != self.0.me) {
            let peer = self.peer(member.id);
            *peer.address.lock() = Some(member.address);
            peer.key.lock().clone_from(&member.key_id);
            peer.is_witness.store(member.witness, Ordering::Relaxed);
        }
        for peer in self.0.peers.lock().values() {
            if !members.iter().any(|member| member.id == peer.id) {
                *peer.address.lock() = None;
            }
        }
    }

    /// Sets the addresses at which a member is dialed besides its recorded one.
    pub(crate) fn set_candidates(&self, id: u64, candidates: Vec<SocketAddr>) {
        *self.peer(id).candidates.lock() = candidates;
    }

    /// The members with a live connection, and their addresses.
    pub(crate) fn linked(&self) -> Vec<(u64, SocketAddr)> {
        let live = |peer: &Arc<Peer>| {
            let connection = peer.connection.lock().clone().filter(|kept| !kept.is_closed())?;
            Some((peer.id, connection.remote_addr()))
        };
        self.0.peers.lock().values().filter_map(live).collect()
    }

    /// Stops hearing these members, for good.
    pub(crate) fn add_removed(&self, ids: Vec<u64>) {
        self.0.removed.lock().extend(ids);
    }

    /// The members that are known to be removed.
    pub(crate) fn removed(&self) -> BTreeSet<u64> {
        self.0.removed.lock().clone()
    }

    pub(crate) fn is_removed(&self, id: u64) -> bool {
        self.0.removed.lock().contains(&id)
    }

    /// The thread of the store and of the links to the others.
    pub(crate) fn thread(&self) -> &ThreadHandle {
        &self.0.thread
    }

    /// Where the connection of a caller lives: with the links if another member listens at its address, else with the
    /// usual workers. A member that calls from elsewhere, through a NAT, is served as well and not as fast.
    pub(crate) fn runtime_selector(&self) -> impl Fn(SocketAddr) -> Handle + Send + 'static {
        let links = Arc::downgrade(&self.0);
        let usual = self.0.workers.clone();
        move |from| {
            let links = links.upgrade();
            let is_member =
                |links: &Arc<Inner>| links.peers.lock().values().any(|peer| *peer.address.lock() == Some(from));
            links.filter(is_member).map_or_else(|| usual.clone(), |links| Handle::clone(&links.thread))
        }
    }

    /// Whether there is a live connection to a member now.
    pub(crate) fn is_linked(&self, id: u64) -> bool {
        let peer = self.0.peers.lock().get(&id).cloned();
        peer.is_some_and(|peer| peer.connection.lock().as_ref().is_some_and(|kept| !kept.is_closed()))
    }

    /// The peer of this number, known from now on.
    fn peer(&self, id: u64) -> Arc<Peer> {
        let mut peers = self.0.peers.lock();
        if let Some(peer) = peers.get(&id) {
            return peer.clone();
        }
        let (address, candidates, key, is_witness, connection, queue) = Default::default();
        let peer = Arc::new(Peer { id, address, candidates, key, is_witness, connection, queue });
        peers.insert(id, peer.clone());
        drop(peers);
        let links = self.clone();
        let sending = peer.clone();
        let _entered = self.0.thread.enter();
        self.0.tasks.spawn("sender to a control node", async move {
            let stop = links.0.stop.clone();
            stop.or(links.send_all(&sending)).await;
        });
        peer
    }

    /// Serves a connection that a control node has dialled.
    pub(crate) fn accepted(&self, connection: Connection) {
        let Some(id) = member_of(&connection).filter(|id| *id != self.0.me) else {
            warn!(peer = connection.peer(), "rejected a link from a peer that is not another control node");
            return connection.close();
        };
        let peer = self.peer(id);
        if !peer.is_at(&connection) {
            warn!(member = id, "rejected a link from a control node whose key is not the recorded one");
            return connection.close();
        }
        self.keep(&peer, connection);
    }

    /// Makes a connection the one to a peer, and serves what comes over it.
    fn keep(&self, peer: &Arc<Peer>, connection: Connection) {
        *peer.connection.lock() = Some(connection.clone());
        let links = self.clone();
        let id = peer.id;
        let _entered = self.0.thread.enter();
        self.0.tasks.spawn("link to a control node", async move {
            let why = links.0.stop.or(links.serve(id, &connection)).await;
            debug!(id, why = why.map(|why| why.to_string()), "a link to a control node ended");
            connection.close();
        });
    }

    async fn send_all(&self, peer: &Arc<Peer>) {
        let mut backoff = REDIAL;
        let mut told = false;
        loop {
            peer.queue.ready().await;
            let error = match self.open(peer, StreamHeader::Raft { cluster: self.0.cluster.0 }).await {
                Ok((connection, stream)) => {
                    if std::mem::take(&mut told) {
                        info!(member = peer.id, "a control node is reachable again");
                    }
                    backoff.reset();
                    self.pump(peer, &connection, stream).await
                }
                Err(error) => error,
            };
            // What waited for the dead link would come late and out of place.
            peer.queue.take();
            if let Some(replica) = self.0.replica.get() {
                replica.unreachable(peer.id);
            }
            if !std::mem::replace(&mut told, true) {
                info!(member = peer.id, %error, "a control node is unreachable");
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Writes messages until the link fails, and says why.
    async fn pump(&self, peer: &Peer, connection: &Connection, mut stream: BiStream) -> QuicError {
        let mut piece = BytesMut::new();
        loop {
            let (messages, dropped) = peer.queue.take();
            if dropped && let Some(replica) = self.0.replica.get() {
                replica.unreachable(peer.id);
            }
            for message in messages {
                let Ok(length) = u32::try_from(message.len()) else { continue };
                piece.put_u32(length);
                if message.len() < PIECE_BYTES {
                    piece.put(message);
                    if piece.len() < PIECE_BYTES {
                        continue;
                    }
                    if let Err(error) = stream.write_all(&piece.split()).await {
                        return lost(error);
                    }
                } else if let Err(error) = write_both(&mut stream, &piece.split(), &message).await {
                    return lost(error);
                }
            }
            if !piece.is_empty()
                && let Err(error) = stream.write_all(&piece.split()).await
            {
                return lost(error);
            }
            tokio::select! {
                () = peer.queue.ready() => {}
                why = connection.closed() => return why,
            }
        }
    }

    /// A new stream to a peer, over the kept connection or one that is dialled now.
    async fn open(&self, peer: &Arc<Peer>, header: StreamHeader) -> Result<(Connection, BiStream), QuicError> {
        let kept = peer.connection.lock().clone().filter(|kept| !kept.is_closed());
        let connection = match kept {
            Some(connection) => connection,
            None => {
                let connection = self.dial(peer).await?;
                self.keep(peer, connection.clone());
                connection
            }
        };
        let stream = tokio::time::timeout(DIAL, connection.open(&header)).await;
        match stream.unwrap_or(Err(QuicError::TimedOut)) {
            Ok(stream) => Ok((connection, stream)),
            Err(error) => {
                connection.close();
                Err(error)
            }
        }
    }

    async fn dial(&self, peer: &Peer) -> Result<Connection, QuicError> {
        let nowhere = || QuicError::Lost(format!("the address of member {} is unknown", peer.id));
        let recorded = (*peer.address.lock()).ok_or_else(nowhere)?;
        let mut addresses: BTreeSet<SocketAddr> = peer.candidates.lock().iter().copied().chain([recorded]).collect();
        // The member that has such an address now would take the call for a new link, and lose its working one.
        let taken = self.linked();
        addresses.retain(|address| taken.iter().all(|(_, linked)| linked != address));
        if addresses.is_empty() {
            return Err(nowhere());
        }
        let dials = addresses.into_iter().map(|address| Box::pin(self.dial_at(peer, address)));
        futures_util::future::select_ok(dials).await.map(|(connection, _)| connection)
    }

    async fn dial_at(&self, peer: &Peer, address: SocketAddr) -> Result<Connection, QuicError> {
        let endpoint = self.0.endpoint.get().ok_or_else(|| QuicError::Lost("the port is not open yet".to_owned()))?;
        let dialling = tokio::time::timeout(DIAL, endpoint.connect_control(address, QUIC_SERVER_NAME));
        let connection = dialling.await.unwrap_or(Err(QuicError::TimedOut))?;
        if !peer.is_at(&connection) {
            let found = connection.peer().to_owned();
            connection.close();
            return Err(QuicError::Identity(format!("`{found}` responded at {address} instead of member {}", peer.id)));
        }
        Ok(connection)
    }

    /// Takes what a peer sends over one connection until that ends.
    async fn serve(&self, from: u64, connection: &Connection) -> QuicError {
        let mut streams = JoinSet::new();
        loop {
            tokio::select! {
                opened = connection.opened() => match opened {
                    Ok(opened) => drop(streams.spawn(boxed(self.clone().receive(from, opened)))),
                    Err(error) => return error,
                },
                Some(_) = streams.join_next(), if !streams.is_empty() => {}
            }
        }
    }

    async fn receive(self, from: u64, opened: Opened) {
        let (header, stream) = match opened.header().await {
            Ok(accepted) => accepted,
            Err(error) => return debug!(from, %error, "rejected a stream from a control node"),
        };
        let Some(replica) = self.0.replica.get() else { return };
        let ended = match header {
            StreamHeader::Raft { cluster } | StreamHeader::Snapshot { cluster } if cluster != self.0.cluster.0 => {
                return warn!(
                    from,
                    "rejected a member of another cluster: one of the two clusters was restored from a \
                     backup of the other"
                );
            }
            StreamHeader::Raft { .. } => receive_messages(&self, from, replica, stream).await,
            StreamHeader::Snapshot { .. } if self.is_removed(from) => {
                return warn!(from, "rejected a snapshot from a removed control node");
            }
            StreamHeader::Snapshot { .. } if self.peer(from).is_witness.load(Ordering::Relaxed) => {
                return warn!(from, "rejected a snapshot from a witness; if it was stolen, run `dhow member remove`");
            }
            StreamHeader::Snapshot { .. } => {
                let received = receive_snapshot(from, replica.clone(), stream);
                on(&self.0.workers, received).await.and_then(|received| received)
            }
            _ => return debug!(from, "a control node opened a stream of a type that is reserved for nodes"),
        };
        if let Err(error) = ended {
            debug!(from, %error, "a stream from a control node failed");
        }
    }

    async fn stream_snapshot(&self, to: u64, snapshot: Snapshot) -> Result<(), QuicError> {
        let links = self.clone();
        let peer = self.peer(to);
        let opening = async move { links.open(&peer, StreamHeader::Snapshot { cluster: links.0.cluster.0 }).await };
        let (_connection, mut stream) = on(&self.0.thread, opening).await.map_err(lost)??;
        for chunk in snapshot {
            let written = tokio::time::timeout(SNAPSHOT_STALL, stream.write_all(&chunk)).await;
            written.map_err(|_| QuicError::TimedOut)?.map_err(lost)?;
        }
        stream.shutdown().await.map_err(lost)?;
        // It takes as long as the other needs to make the image its own.
        let answer = tokio::time::timeout(SNAPSHOT_STALL, stream.read_u8()).await;
        match answer.map_err(|_| QuicError::TimedOut)?.map_err(lost)? {
            TAKEN => Ok(()),
            _ => Err(QuicError::Lost("the member rejected the snapshot; see its log for the reason".to_owned())),
        }
    }
}

/// Does work in another runtime, for as long as it is waited for.
async fn on<T: Send + 'static>(runtime: &Handle, work: impl Future<Output = T> + Send + 'static) -> io::Result<T> {
    let mut one = JoinSet::new();
    one.spawn_on(work, runtime);
    let done = one.join_next().await.ok_or(io::ErrorKind::BrokenPipe)?;
    Ok(done?)
}

async fn write_both(stream: &mut BiStream, before: &[u8], message: &[u8]) -> io::Result<()> {
    stream.write_all(before).await?;
    stream.write_all(message).await
}

async fn receive_messages(links: &Links, from: u64, replica: &Replica, mut stream: BiStream) -> io::Result<()> {
    let peer = links.peer(from);
    loop {
        let length = stream.read_u32().await? as usize;
        if length > MESSAGE_BYTES_MAX {
            return Err(io::Error::other(format!("a message of {length} bytes is too long")));
        }
        let mut message = BytesMut::with_capacity(length);
        while message.len() < length {
            let mut rest = (&mut stream).take((length - message.len()) as u64);
            if rest.read_buf(&mut message).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        if links.is_removed(from) {
            replica.receive_from_removed(from);
        } else if peer.is_witness.load(Ordering::Relaxed) && !witness_may_send(&message) {
            warn!(from, "rejected a request that no witness makes; if it was stolen, run `dhow member remove`");
            return Err(io::ErrorKind::PermissionDenied.into());
        } else {
            replica.receive(from, message.freeze());
        }
    }
}

async fn receive_snapshot(from: u64, replica: Replica, mut stream: BiStream) -> io::Result<()> {
    let answer = match replica.receive_snapshot(from, &mut stream).await {
        Ok(()) => TAKEN,
        Err(error) => {
            warn!(from, error = %dhow_types::Chain(&error), "receiving a snapshot failed");
            NOT_TAKEN
        }
    };
    stream.write_u8(answer).await?;
    stream.shutdown().await
}

/// The number in a control node's certificate; both name and organization must be a control node's.
fn member_of(connection: &Connection) -> Option<u64> {
    let id = connection.peer().strip_prefix(CONTROL_USER_PREFIX)?;
    id.parse().ok().filter(|_| connection.is_in(CONTROL_NODES))
}

fn lost(error: io::Error) -> QuicError {
    QuicError::Lost(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_store::Thread;
    use tokio::runtime::RuntimeFlavor;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn members_are_served_on_the_stores_thread_and_all_others_are_not() {
        let at = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let member = |id: u64| Member::new(id, &id.to_string(), at(id as u16));
        let (thread, handle) = Thread::new().unwrap();
        let tasks = Tasks::new("links");
        let links = Links::new(1, ClusterId([0; 16]), &[member(1), member(2)], handle, &tasks);
        let place = links.runtime_selector();
        let placed = |port: u16| place(at(port)).runtime_flavor();
        assert_eq!((placed(2), placed(3)), (RuntimeFlavor::CurrentThread, RuntimeFlavor::MultiThread));
        // One comes and one goes.
        links.set_members(&[member(1), member(3)]);
        assert_eq!((placed(2), placed(3)), (RuntimeFlavor::MultiThread, RuntimeFlavor::CurrentThread));
        drop(links);
        // A runtime cannot be dropped inside another.
        std::thread::spawn(|| drop(thread)).join().unwrap();
    }

    #[test]
    fn a_queue_is_bounded_and_says_what_it_dropped() {
        let queue = Queue::default();
        for _ in 0..QUEUE_MESSAGES_MAX {
            queue.push(Bytes::from_static(b"m"));
        }
        assert!(!queue.waiting.lock().dropped);
        queue.push(Bytes::from_static(b"m"));
        let (messages, dropped) = queue.take();
        assert_eq!((messages.len(), dropped), (QUEUE_MESSAGES_MAX, true));
        let large = Bytes::from(vec![0; QUEUE_BYTES_MAX / 2]);
        for _ in 0..3 {
            queue.push(large.clone());
        }
        let (messages, dropped) = queue.take();
        assert_eq!((messages.len(), dropped), (2, true));
        assert!(!queue.take().1);
    }
}
