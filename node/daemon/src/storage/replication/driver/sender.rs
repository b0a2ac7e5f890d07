//! The primary's end of a link: catches the copy up, then sends each change.
//!
//! The link begins with the [lineage](lineages).
//! Each frame follows its length in four bytes, and a length of zero asks for an acknowledgement. See
//! [`receiver`](super::super::receiver) for the answers.
//!
//! While damage holds the volume's changes, a link ends as soon as its copy has them all. The next one then
//! [repairs](super::repairs) the primary, and compares both.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use dhow_quic::BiStream;
use dhow_replication::{In, Lineage, LinkId};
use dhow_types::NodeName;
use dhow_volume::{Change, Comparison, CopyError, Frame, MANIFEST_BYTES_MAX, Position, Subscription, Volume};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader, WriteHalf};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout};

use super::super::receiver::{ACK, ALIVE, CONTRADICTION, MANIFEST, OBJECTION};
use super::super::status::LinkStatus;
use super::super::{Failure, blocking, lineages};
use super::Context;

/// The longest time without a message from the copy, or without room to send. Then the link is closed.
const STALL: Duration = Duration::from_secs(10);
/// The longest time that a change waits for others, unless a guest syncs. A transaction then travels in one piece.
const LINGER: Duration = Duration::from_millis(2);
/// The size at which waiting changes are sent.
const BATCH_BYTES: usize = 256 << 10;
/// The interval of acknowledgements within a backlog, so that a copy that makes progress does not count as silent.
const BACKLOG_FLUSH: Duration = Duration::from_millis(500);
/// Frames between the thread that scans the volume and the stream. The scan waits while the queue is full.
const FRAMES_QUEUED_MAX: usize = 16;
/// After a comparison, the next one waits this many times as long as that took. A program that keeps corrupting its
/// databases thus delays its own writes, and does not occupy the disk.
const COMPARISON_REST_FACTOR: u32 = 10;
const FLUSH: [u8; 4] = [0; 4];

/// One link from this node to a copy.
pub(super) struct Sender {
    pub(super) context: Arc<Context>,
    pub(super) volume: Arc<Volume>,
    pub(super) id: LinkId,
    pub(super) epoch: u64,
    /// The current run, which the copy stores in its position.
    pub(super) run: u64,
    pub(super) lineage: Lineage,
    /// See [`Leading::resumed_at`](super::Leading::resumed_at).
    pub(super) resumed_at: Option<Position>,
    /// The nodes of the other copies, which can also repair the primary.
    pub(super) others: Vec<NodeName>,
    pub(super) flush: Arc<Notify>,
    pub(super) status: Arc<LinkStatus>,
    pub(super) inputs: mpsc::Sender<In>,
}

impl Sender {
    /// Runs the link until it fails.
    pub(super) async fn run(&self, to: &NodeName) -> Result<(), Failure> {
        let Context { fabric, handle, .. } = &*self.context;
        let (stream, has_lineages) = fabric.open_volume(to, handle, self.epoch).await.map_err(io::Error::other)?;
        let (reader, mut writer) = tokio::io::split(stream);
        self.status.is_open.store(true, Relaxed);
        if has_lineages {
            timeout(STALL, lineages::write(&mut writer, &self.lineage)).await.map_err(io::Error::from)??;
        }
        let mut reader = BufReader::new(reader);
        let manifest = read_manifest(&mut reader).await?;
        let comparison = self.repair(to).await?;
        let send = async {
            let subscription = self.catch_up(manifest, comparison, &mut writer).await?;
            Ok(self.send_changes(&subscription, &mut writer).await?)
        };
        tokio::select! {
            sent = send => sent,
            read = self.read_acks(&mut reader, to, comparison) => read,
        }
    }

    async fn catch_up(
        &self,
        manifest: Vec<u8>,
        comparison: Comparison,
        writer: &mut WriteHalf<BiStream>,
    ) -> Result<Subscription, Failure> {
        let volume = self.volume.clone();
        let status = self.status.clone();
        let epoch = self.run;
        let limits = self.context.limits;
        let resumed_at = self.resumed_at;
        let frames_wanted = Arc::new(());
        let is_wanted = Arc::downgrade(&frames_wanted);
        let scan = move |send: &mut dyn FnMut(Frame) -> io::Result<()>| {
            let bytes = dhow_volume::Usage::of(volume.dir()).map_or(0, |usage| usage.allocated);
            status.rebuild_bytes.store(bytes.max(1), Relaxed);
            let subscription = volume.subscribe()?;
            let changes = || {
                let changes = subscription.take_all().map_err(io::Error::other);
                let goes_on = is_wanted.strong_count() > 0 && volume.comparison() == comparison;
                if goes_on { changes } else { Err(io::Error::other("the catch-up was interrupted")) }
            };
            let from = Position { epoch, seq: subscription.start() };
            // A `local` volume does not number all its changes.
            let level = resumed_at.filter(|_| from.seq == 0).into_iter().chain(volume.is_replicated().then_some(from));
            let level: Vec<_> = level.collect();
            if volume.has_uncompared_damage() && volume.comparison() == comparison {
                protect_copy(dhow_volume::position_of(&manifest, limits)?, &level, comparison)?;
            }
            dhow_volume::catch_up_checked(&volume, &manifest, (from, &level), limits, changes, send)?;
            Ok(subscription)
        };
        let count = |data: u64, sent: u64| {
            self.status.rebuilt_bytes.fetch_add(data, Relaxed);
            self.context.status.catch_up_bytes.fetch_add(sent, Relaxed);
        };
        send_catch_up(writer, scan, count).await
    }

    async fn send_changes(&self, subscription: &Subscription, writer: &mut WriteHalf<BiStream>) -> io::Result<()> {
        let mut buffer = Vec::new();
        loop {
            let (next, flush) = tokio::select! {
                biased;
                () = self.flush.notified() => (None, true),
                record = subscription.next() => {
                    let is_quiet = subscription.queued_bytes() < BATCH_BYTES;
                    let flush = is_quiet && timeout(LINGER, self.flush.notified()).await.is_ok();
                    (Some(record.map_err(io::Error::other)?), flush)
                }
            };
            let last = self.volume.last();
            let mut flushed_at = Instant::now();
            for record in next.map(Ok).into_iter().chain(std::iter::from_fn(|| subscription.try_next().transpose())) {
                let record = record.map_err(io::Error::other)?;
                let is_last = record.seq >= last;
                put(&mut buffer, &Frame::Change(record));
                if is_last {
                    break;
                }
                if buffer.len() >= BATCH_BYTES {
                    if flushed_at.elapsed() >= BACKLOG_FLUSH {
                        buffer.extend(FLUSH);
                        flushed_at = Instant::now();
                    }
                    self.send(subscription, writer, &mut buffer).await?;
                }
            }
            if flush {
                buffer.extend(FLUSH);
            }
            self.send(subscription, writer, &mut buffer).await?;
        }
    }

    async fn send(
        &self,
        queue: &Subscription,
        writer: &mut WriteHalf<BiStream>,
        buffer: &mut Vec<u8>,
    ) -> io::Result<()> {
        self.status.lag_bytes.store(queue.queued_bytes() as u64, Relaxed);
        self.context.status.sent_bytes.fetch_add(buffer.len() as u64, Relaxed);
        write(writer, buffer).await
    }

    async fn read_acks(
        &self,
        reader: &mut (impl AsyncRead + Unpin),
        to: &NodeName,
        comparison: Comparison,
    ) -> Result<(), Failure> {
        let began = Instant::now();
        let mut rest = Duration::ZERO;
        loop {
            read_tag(reader, ACK).await?;
            let seq = reader.read_u64().await?;
            if !self.status.is_level.swap(true, Relaxed) {
                self.context.status.blocked.lock().remove(to);
                if comparison.holds_changes {
                    rest = began.elapsed() * COMPARISON_REST_FACTOR;
                }
                let volume = self.volume.clone();
                let ended = dhow_tasks::spawn_blocking(move || volume.end_comparison(comparison.round));
                ended.await.map_err(io::Error::other)?;
            }
            self.inputs.send(In::Acked { link: self.id, seq }).await.map_err(io::Error::other)?;
            if self.volume.comparison().holds_changes && seq >= self.volume.last() && began.elapsed() >= rest {
                return Ok(());
            }
        }
    }
}

/// Refuses a catch-up from a damaged directory, unless it will notice that the `copy` has better data.
fn protect_copy(copy: Option<Position>, level: &[Position], comparison: Comparison) -> Result<(), CopyError> {
    match copy {
        Some(position) if comparison.holds_changes && level.contains(&position) => Ok(()),
        Some(_) => Err(CopyError::Differs("a file".to_owned())),
        // A new copy must not get in sync with the damage before the good one has taken over.
        None if comparison.holds_changes => Err(io::Error::other("a damaged file is being compared").into()),
        None => Ok(()),
    }
}

/// Sends the frames of a `scan`, which blocks, and asks for an acknowledgement. `count` gets the bytes of files and on the wire.
pub(super) async fn send_catch_up<T: Send + 'static>(
    writer: &mut WriteHalf<BiStream>,
    scan: impl FnOnce(&mut dyn FnMut(Frame) -> io::Result<()>) -> Result<T, CopyError> + Send + 'static,
    count: impl Fn(u64, u64),
) -> Result<T, Failure> {
    #[expect(clippy::disallowed_methods, reason = "one for each copy of a volume")]
    let (frames, mut queue) = mpsc::channel(FRAMES_QUEUED_MAX);
    let scan =
        blocking(move || scan(&mut |frame| frames.blocking_send(frame).map_err(|_| io::ErrorKind::BrokenPipe.into())));
    let forward = async {
        let mut batch = Vec::new();
        let mut buffer = Vec::new();
        while queue.recv_many(&mut batch, FRAMES_QUEUED_MAX).await > 0 {
            let mut data = 0;
            for frame in batch.drain(..) {
                if let Frame::Fill { change: Change::Write { bytes, .. }, .. } = &frame {
                    data += bytes.len() as u64;
                }
                put(&mut buffer, &frame);
            }
            count(data, buffer.len() as u64);
            write(writer, &mut buffer).await?;
        }
        Ok::<_, Failure>(())
    };
    let (scanned, ()) = tokio::try_join!(async { Ok(scan.await?) }, forward)?;
    write(writer, &mut FLUSH.to_vec()).await?;
    Ok(scanned)
}

/// Waits until the other node has answered a catch-up or closed the stream.
pub(super) async fn await_end(reader: &mut (impl AsyncRead + Unpin)) -> Result<(), Failure> {
    read_tag(reader, ACK).await
}

pub(super) async fn read_manifest(reader: &mut (impl AsyncRead + Unpin)) -> Result<Vec<u8>, Failure> {
    read_tag(reader, MANIFEST).await?;
    Ok(read_bytes(reader).await?)
}

async fn read_bytes(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let len = timeout(STALL, reader.read_u32()).await?? as usize;
    let mut manifest = Vec::new();
    if len > MANIFEST_BYTES_MAX {
        return Err(io::Error::other("the copy's manifest is too large"));
    }
    let mut reader = reader.take(len as u64);
    while timeout(STALL, reader.read_buf(&mut manifest)).await?? > 0 {}
    Ok(manifest)
}

/// Waits for the copy's next message, while it shows that it is working.
async fn read_tag(reader: &mut (impl AsyncRead + Unpin), expected: u8) -> Result<(), Failure> {
    loop {
        match timeout(STALL, reader.read_u8()).await.map_err(io::Error::from)?? {
            OBJECTION => return Err(Failure::Objection),
            CONTRADICTION => return Err(CopyError::Differs("its directory".to_owned()).into()),
            ALIVE => {}
            tag if tag == expected => return Ok(()),
            tag => return Err(io::Error::other(format!("unexpected message {tag} from the copy")).into()),
        }
    }
}

fn put(buffer: &mut Vec<u8>, frame: &Frame) {
    let start = buffer.len();
    buffer.extend([0; 4]);
    frame.encode(buffer);
    let len = u32::try_from(buffer.len() - start - 4).expect("a frame is at most FRAME_BYTES_MAX");
    buffer[start..start + 4].copy_from_slice(&len.to_be_bytes());
}

async fn write(writer: &mut WriteHalf<BiStream>, buffer: &mut Vec<u8>) -> io::Result<()> {
    let mut rest = &buffer[..];
    while !rest.is_empty() {
        timeout(STALL, writer.write_buf(&mut rest)).await??;
    }
    buffer.clear();
    Ok(())
}
