//! Reaches nodes through the control node that has their link.
//!
//! The control node that dials a connection uses the other's links: it follows their directory, sends relayed packets, and
//! asks for kubelet streams. Nothing is forwarded twice.

use super::directory::Announcement;
use super::{Nodes, OPEN_TIMEOUT};
use dhow_quic::channels::FINISH_TIMEOUT;
use dhow_quic::{BiStream, Connection, Opened, QuicError, StreamHeader, Trunk};
use dhow_tasks::boxed;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::debug;

/// The longest announcement. A name and eight links take about 1 KiB.
const LINE_BYTES_MAX: u64 = 16 << 10;
/// The buffer for each direction of a forwarded stream.
const BUFFER_BYTES: usize = 16 << 10;

/// Another control node whose links this one uses.
#[derive(Clone)]
pub(super) struct Peer {
    connection: Connection,
    pub(super) trunk: Trunk,
}

impl Peer {
    pub(super) async fn kubelet(&self, node: &str) -> Result<BiStream, QuicError> {
        let mut stream = self.connection.open(&StreamHeader::Forward { node: node.to_owned() }).await?;
        match stream.read_u8().await {
            Ok(0) => Ok(stream),
            _ => {
                Err(QuicError::Lost(format!("its link to the control node at {} ended", self.connection.remote_addr())))
            }
        }
    }
}

/// The nodes whose links have changed since another control node was last told.
#[derive(Default)]
pub(super) struct Subscriber {
    changed: Mutex<BTreeSet<String>>,
    wake: Notify,
}

impl Subscriber {
    pub(super) fn notify(&self, node: &str) {
        self.changed.lock().insert(node.to_owned());
        self.wake.notify_one();
    }
}

/// Removes a peer and its announcements when dropped.
struct Listed<'a>(&'a Nodes, u64);

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        let mut table = self.0.lock();
        table.peers.remove(&self.1);
        for node in table.directory.names() {
            table.directory.set(self.1, &node, Vec::new());
            self.0.route(&table, &node);
        }
    }
}

impl Nodes {
    /// Uses the links of another control node until the connection to it fails.
    pub(crate) async fn use_links_of(&self, connection: &Connection) -> io::Result<()> {
        let directory = connection.open(&StreamHeader::Directory).await.map_err(io::Error::other)?;
        let packets = connection.open(&StreamHeader::Trunk).await.map_err(io::Error::other)?;
        let trunk = Trunk::default();
        let listed = {
            let mut table = self.lock();
            table.last_peer += 1;
            let id = table.last_peer;
            table.peers.insert(id, Peer { connection: connection.clone(), trunk: trunk.clone() });
            Listed(self, id)
        };
        tokio::try_join!(self.read_directory(listed.1, directory), trunk.send(packets)).map(drop)
    }

    async fn read_directory(&self, peer: u64, stream: BiStream) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        loop {
            let mut line = String::new();
            (&mut stream).take(LINE_BYTES_MAX).read_line(&mut line).await?;
            let Announcement { node, agents } = serde_json::from_str(&line)?;
            let mut table = self.lock();
            if !agents.is_empty() {
                table.contest(&node);
            }
            table.directory.set(peer, &node, agents);
            self.route(&table, &node);
        }
    }

    /// Offers this control node's links to another until the connection ends.
    pub(crate) async fn offer_links_to(&self, connection: &Connection) {
        let mut streams = JoinSet::new();
        while let Ok(opened) = connection.opened().await {
            while streams.try_join_next().is_some() {}
            let nodes = self.clone();
            streams.spawn(boxed(async move {
                if let Err(error) = nodes.serve_stream(opened).await {
                    debug!(%error, "a forwarded stream ended");
                }
            }));
        }
    }

    async fn serve_stream(&self, opened: Opened) -> io::Result<()> {
        let (header, mut stream) = opened.header().await.map_err(io::Error::other)?;
        match header {
            StreamHeader::Directory => self.write_directory(stream).await,
            StreamHeader::Trunk => self.relay.receive(stream).await,
            StreamHeader::Forward { node } => {
                let link = self.lock().own_link(&node).ok_or(io::ErrorKind::NotConnected)?;
                let opened = timeout(OPEN_TIMEOUT, link.connection.open(&StreamHeader::Kubelet)).await?;
                let kubelet = opened.map_err(io::Error::other)?;
                stream.write_u8(0).await?;
                splice(stream, kubelet).await
            }
            _ => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    async fn write_directory(&self, mut stream: BiStream) -> io::Result<()> {
        let subscriber = Arc::<Subscriber>::default();
        {
            let mut table = self.lock();
            table.own.0.keys().for_each(|node| subscriber.notify(node));
            table.subscribers.retain(|other| other.strong_count() > 0);
            table.subscribers.push(Arc::downgrade(&subscriber));
        }
        loop {
            subscriber.wake.notified().await;
            let changed = std::mem::take(&mut *subscriber.changed.lock());
            let mut lines = Vec::new();
            for node in changed {
                let agents = self.lock().own_agents(&node);
                serde_json::to_writer(&mut lines, &Announcement { node, agents })?;
                lines.push(b'\n');
            }
            stream.write_all(&lines).await?;
        }
    }
}

/// Joins two streams. A reset of one resets the other, but a side that stops reading still has its own bytes delivered.
async fn splice(caller: BiStream, node: BiStream) -> io::Result<()> {
    let (from_caller, to_caller) = tokio::io::split(caller);
    let (from_node, to_node) = tokio::io::split(node);
    let mut request = pin!(copy(from_caller, to_node));
    let mut response = pin!(copy(from_node, to_caller));
    tokio::select! {
        copied = &mut request => {
            copied?;
            response.await?
        }
        is_complete = &mut response => if is_complete? { request.await? } else { timeout(FINISH_TIMEOUT, request).await?? },
    };
    Ok(())
}

/// Returns false if the receiver stopped reading before the end.
async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<bool> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let len = from.read(&mut buffer).await?;
        if len == 0 {
            return Ok(to.shutdown().await.is_ok());
        }
        if to.write_all(&buffer[..len]).await.is_err() {
            return Ok(false);
        }
    }
}
