//! Limits the memory used by unread stream data.
//!
//! QUIC returns flow control credit only when a stream is read. With a connection-level limit, a few stalled readers
//! could block all other streams, so only streams have a limit. When too many streams of an endpoint hold unread data,
//! the owner with the most loses those that have stalled longest.

use crate::connection::RESET;
use bytes::{Buf, BytesMut};
use dhow_types::ColdSort;
use parking_lot::Mutex;
use quinn::{RecvStream, VarInt};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::Notify;

/// Limit for the unread bytes of one stream; its sender waits then.
pub(crate) const STREAM_WINDOW: u32 = dhow_switch::LINK_WINDOW_BYTES;
/// Limit for stalled streams of an endpoint, 256 MiB if all are full. Beyond it some are reset.
const STALLED_MAX: usize = 256;
/// Unread bytes that a stream may hold without counting as stalled, as many as a connection within a node. Idle
/// connections often hold a few, such as a TLS session ticket.
const HARMLESS_BYTES: usize = 64 * 1024;
/// The time between two looks at the streams, while there are enough of them.
const SWEEP: Duration = Duration::from_secs(1);
/// Looks at which a stream must have stood still before it is reset: a program that computes pauses too.
const STILL_MIN: u32 = 10;

/// The receiving halves of all streams of an endpoint. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Readers(Arc<Shared>);

#[derive(Default)]
struct Shared {
    streams: Mutex<Streams>,
    /// Told when there are more streams than may stall.
    crowded: Notify,
}

#[derive(Default)]
struct Streams {
    by_id: BTreeMap<u64, Weak<Mutex<Half>>>,
    next: u64,
}

/// The receiving half of a stream.
pub(crate) struct Reader {
    half: Arc<Mutex<Half>>,
    id: u64,
    readers: Readers,
}

struct Half {
    recv: RecvStream,
    /// Empty for the node's own streams.
    owner: String,
    /// Bytes that a look has taken out of quinn to count them.
    ahead: BytesMut,
    /// Of the task that waits for bytes.
    waker: Option<Waker>,
    /// Whether somebody has tried to read since the last look.
    moved: bool,
    /// Looks in a row that found unread bytes and no reader.
    still: u32,
    /// Reset here, or by the peer while nobody was reading.
    broken: bool,
}

impl Readers {
    pub(crate) fn add(&self, recv: RecvStream) -> Reader {
        let half = Half {
            recv,
            owner: String::new(),
            ahead: BytesMut::new(),
            waker: None,
            moved: true,
            still: 0,
            broken: false,
        };
        let half = Arc::new(Mutex::new(half));
        let mut streams = self.0.streams.lock();
        let id = streams.next;
        streams.next += 1;
        streams.by_id.insert(id, Arc::downgrade(&half));
        if streams.by_id.len() == STALLED_MAX + 1 {
            self.0.crowded.notify_one();
        }
        Reader { half, id, readers: self.clone() }
    }

    /// Looks at the streams again and again until it is aborted. Sleeps while there are few.
    pub(crate) async fn watch(self) {
        loop {
            while self.0.streams.lock().by_id.len() <= STALLED_MAX {
                self.0.crowded.notified().await;
            }
            tokio::time::sleep(SWEEP).await;
            self.sweep(STALLED_MAX);
        }
    }

    /// Resets stalled streams until no more than `allowed` are left.
    fn sweep(&self, allowed: usize) {
        let halves: Vec<_> = self.0.streams.lock().by_id.values().filter_map(Weak::upgrade).collect();
        let mut stalled = Vec::new();
        for half in halves {
            let still = half.lock().look();
            if still > 0 {
                let owner = half.lock().owner.clone();
                stalled.push((owner, still, half));
            }
        }
        for (owner, still, half) in victims(stalled, allowed) {
            tracing::warn!(owner, seconds = still, "reset a stalled stream: too many streams have unread data");
            half.lock().reset();
        }
    }
}

/// Chooses among stalled streams, each with its owner and its [`Half::still`], those to reset now.
fn victims<T>(mut stalled: Vec<(String, u32, T)>, allowed: usize) -> impl Iterator<Item = (String, u32, T)> {
    let excess = stalled.len().saturating_sub(allowed);
    // A stream's rank is the number of its owner's streams that have stalled no longer.
    stalled.cold_sort_by_key(|(_, still, _)| *still);
    let mut counts = BTreeMap::<String, usize>::new();
    let mut ranked = Vec::new();
    for stream in stalled {
        let count = counts.entry(stream.0.clone()).or_default();
        *count += 1;
        ranked.push((*count, stream));
    }
    ranked.cold_sort_by_key(|(rank, (_, still, _))| Reverse((*rank, *still)));
    ranked.into_iter().take(excess).map(|(_, stream)| stream).filter(|(_, still, _)| *still >= STILL_MIN)
}

impl Half {
    /// Returns how many looks in a row have found unread bytes and no reader.
    fn look(&mut self) -> u32 {
        let idle = !std::mem::take(&mut self.moved);
        self.still = if idle && self.has_unread() { self.still + 1 } else { 0 };
        self.still
    }

    /// Returns whether more than [`HARMLESS_BYTES`] are there.
    fn has_unread(&mut self) -> bool {
        // The waker is the one that is registered already: asking must not take a waiting reader's place.
        let waker = self.waker.clone().unwrap_or_else(|| Waker::noop().clone());
        loop {
            let room = HARMLESS_BYTES - self.ahead.len();
            match pin!(self.recv.read_chunk(room, true)).poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(Ok(Some(_))) if room == 0 => return true,
                Poll::Ready(Ok(Some(chunk))) => self.ahead.extend_from_slice(&chunk.bytes),
                Poll::Ready(Ok(None)) | Poll::Pending => return false,
                Poll::Ready(Err(_)) => {
                    // quinn tells a reset once only, and takes the stream for ended afterwards.
                    self.broken = true;
                    return false;
                }
            }
        }
    }

    fn reset(&mut self) {
        (self.broken, self.ahead) = (true, BytesMut::new());
        if self.recv.stop(RESET).is_err() {
            tracing::trace!("stream was already closed");
        }
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl Reader {
    pub(crate) fn set_owner(&self, owner: String) {
        self.half.lock().owner = owner;
    }

    pub(crate) fn poll_read(&self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut half = self.half.lock();
        if half.broken {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        half.moved = true;
        if !half.ahead.is_empty() {
            let len = half.ahead.len().min(buf.remaining());
            buf.put_slice(&half.ahead[..len]);
            half.ahead.advance(len);
            if half.ahead.is_empty() {
                half.ahead = BytesMut::new();
            }
            return Poll::Ready(Ok(()));
        }
        let read = AsyncRead::poll_read(Pin::new(&mut half.recv), cx, buf);
        if read.is_pending() && half.waker.as_ref().is_none_or(|waker| !waker.will_wake(cx.waker())) {
            half.waker = Some(cx.waker().clone());
        }
        read
    }

    /// Tells the peer that nothing more is read, as dropping does.
    pub(crate) fn stop(&self) {
        if self.half.lock().recv.stop(VarInt::from_u32(0)).is_err() {
            tracing::trace!("stream was already closed");
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.readers.0.streams.lock().by_id.remove(&self.id);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{BiStream, Endpoint, StreamHeader, Tls};
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    pub(crate) fn identity() -> Tls {
        let mut ca = CertificateParams::new(Vec::new()).unwrap();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate().unwrap()).unwrap();
        let mut params = CertificateParams::new(vec!["n".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, "n");
        let key = KeyPair::generate().unwrap();
        let cert = params.signed_by(&key, &ca).unwrap();
        Tls { ca_pem: ca.pem(), cert_pem: cert.pem(), key_pem: key.serialize_pem() }
    }

    #[test]
    fn the_owner_with_the_most_stalled_streams_loses_them() {
        let stalled = [("quiet", 60), ("noisy", 20), ("noisy", 30), ("noisy", 2), ("noisy", 1)];
        for (allowed, expected) in [(5, &[][..]), (4, &[30]), (2, &[30, 20]), (1, &[30, 20, 60])] {
            let streams = stalled.map(|(owner, still)| (owner.to_owned(), still, ()));
            let reset: Vec<u32> = victims(streams.into(), allowed).map(|(_, still, ())| still).collect();
            assert_eq!(reset, expected, "{allowed} allowed");
        }
    }

    #[tokio::test]
    async fn only_the_oldest_stalled_streams_are_reset() {
        let tls = identity();
        let any = "127.0.0.1:0".parse().unwrap();
        let a = Endpoint::bind(any, &tls).unwrap();
        let b = Endpoint::bind(any, &tls).unwrap();
        let (here, there) = tokio::join!(a.connect(b.local_addr(), "n"), b.accept());
        let here = here.unwrap();
        let there = there.unwrap();
        let mut sent: Vec<BiStream> = Vec::new();
        let mut received: Vec<BiStream> = Vec::new();
        for len in [HARMLESS_BYTES + 1, HARMLESS_BYTES + 1, HARMLESS_BYTES] {
            let mut stream = here.open(&StreamHeader::Kubelet).await.unwrap();
            stream.write_all(b"a").await.unwrap();
            stream.write_all(&vec![b'b'; len]).await.unwrap();
            let (_, mut other) = there.accept().await.unwrap();
            assert_eq!(other.read_u8().await.unwrap(), b'a');
            sent.push(stream);
            received.push(other);
        }
        // The last one holds too little to count as stalled.
        for stream in &received[..2] {
            while !stream.recv.half.lock().has_unread() {
                tokio::task::yield_now().await;
            }
        }
        let readers = there.readers();
        // The first look forgives the reads above.
        for _ in 0..STILL_MIN {
            readers.sweep(1);
        }
        received[1].recv.half.lock().still -= 1;
        readers.sweep(1);
        let error = received[0].read_u8().await.err().map(|error| error.kind());
        assert_eq!(error, Some(io::ErrorKind::ConnectionReset), "the one that has stalled longest");
        assert_eq!(received[2].recv.half.lock().still, 0);
        let mut bytes = vec![0; HARMLESS_BYTES + 1];
        received[1].read_exact(&mut bytes).await.unwrap();
        assert!(bytes.iter().all(|byte| *byte == b'b'));
        sent[2].write_all(b"c").await.unwrap();
        received[2].read_exact(&mut bytes[..HARMLESS_BYTES]).await.unwrap();
        assert_eq!(received[2].read_u8().await.unwrap(), b'c');
        drop(received);
        assert!(readers.0.streams.lock().by_id.is_empty(), "what is gone is forgotten");
    }
}
