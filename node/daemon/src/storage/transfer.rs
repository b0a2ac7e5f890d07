//! Serves the sessions in which a control node has volumes and snapshots copied, sent, received and removed.

mod directories;

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use dhow_agent::eviction::Signal;
use dhow_quic::channels::{Channel, read_frame, write_frame};
use dhow_replication::aside::Action;
use dhow_replication::transfer::{Outcome, Place, Request};
use dhow_tasks::Tasks;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};

use crate::accounting::host;
use crate::storage::Storage;
use crate::storage::replication::aside;
use directories::Directories;

/// Pieces of an archive that wait between the disk and the network; then the faster side waits.
const PIECES_QUEUE_MAX: usize = 4;
/// An archive is sent in pieces of this size.
const PIECE_BYTES: usize = 256 << 10;
/// The time that the control node has to read the outcome and close the stream.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The node's end of the sessions.
pub(crate) struct Transfers {
    storage: Arc<Storage>,
    directories: Directories,
}

impl Transfers {
    /// Starts to remove the unfinished copies of an earlier run.
    pub(crate) fn start(storage: Arc<Storage>) -> Arc<Self> {
        let directories = Directories::new(storage.layout.clone(), storage.engine.volumes().clone());
        Arc::new(Self { storage, directories })
    }

    /// Serves one session on the upgraded stream of a request.
    pub(crate) fn serve(self: &Arc<Self>, tasks: &Tasks, request: http::Request<Incoming>) {
        let transfers = self.clone();
        let stop = tasks.stop_token();
        tasks.spawn("volume transfer", async move {
            let session = async {
                let stream = hyper::upgrade::on(request).await.map_err(io::Error::other)?;
                transfers.session(TokioIo::new(stream)).await
            };
            if let Some(Err(err)) = stop.or(session).await {
                tracing::debug!(%err, "a volume transfer was interrupted");
            }
        });
    }

    async fn session(self: Arc<Self>, stream: impl AsyncRead + AsyncWrite) -> io::Result<()> {
        let (mut incoming, mut outgoing) = tokio::io::split(stream);
        let (_, request) = read_frame(&mut incoming).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        #[expect(clippy::disallowed_methods, reason = "one for each transfer")]
        let (input, received) = mpsc::channel(PIECES_QUEUE_MAX);
        #[expect(clippy::disallowed_methods, reason = "one for each transfer")]
        let (output, mut to_send) = mpsc::channel(PIECES_QUEUE_MAX);
        let (finish, finished) = oneshot::channel();
        // Not one of the runtime's threads, for which a stopping agent would wait. An interrupted copy leaves no trace.
        std::thread::Builder::new().name("volume transfer".to_owned()).spawn(move || {
            let outcome = self.run(&request, Input { received, piece: Bytes::new() }, Output(output));
            let _interrupted = finish.send(outcome);
        })?;
        let mut receive = std::pin::pin!(async {
            while let Some(frame) = read_frame(&mut incoming).await? {
                // A request that has failed reads no more.
                let _ignored = input.send(frame).await;
            }
            io::Result::Ok(())
        });
        let send = async {
            while let Some(piece) = to_send.recv().await {
                write_frame(&mut outgoing, Channel::Stdout, &piece).await?;
            }
            let outcome = finished.await.unwrap_or_else(|_| Outcome::Failed("the copy panicked; this is a bug".into()));
            write_frame(&mut outgoing, Channel::Error, &serde_json::to_vec(&outcome)?).await
        };
        tokio::select! {
            sent = send => sent?,
            closed = &mut receive => return closed,
        }
        tokio::time::timeout(CLOSE_TIMEOUT, receive).await?
    }

    /// Carries out a request. Blocks.
    fn run(&self, request: &[u8], input: Input, output: Output) -> Outcome {
        // A copy must not cause evictions.
        let room = |path: &Path| {
            let disk = path.ancestors().find_map(host::file_system);
            disk.map_or(u64::MAX, |disk| self.storage.thresholds.room(Signal::Disk, disk.bytes))
        };
        let output = io::BufWriter::with_capacity(PIECE_BYTES, output);
        let outcome = match serde_json::from_slice::<Request>(request) {
            Ok(Request::SetAside { name, action: Action::Delete }) => {
                aside::take(&self.storage, &name, true).map(|_| Outcome::Done)
            }
            Ok(Request::SetAside { name, action: Action::Recover(snapshot) }) => {
                aside::take(&self.storage, &name, false).and_then(|dir| self.directories.recover(&dir, snapshot, &room))
            }
            Ok(Request::Replace(handle)) => {
                let replaced = self.directories.replace(&handle, &|dir| self.storage.sandboxes.uses(dir), &room, input);
                self.storage.replication.list_copies_again();
                replaced
            }
            Ok(request) => self.directories.run(&request, &room, input, output).inspect_err(|_| {
                if let Request::Copy { from, .. } | Request::Export(from) = &request
                    && let Place::Snapshot(name) = &from.place
                {
                    self.storage.suspect_snapshots.lock().insert(name.clone());
                }
            }),
            Err(err) => Err(format!("the request is not supported; upgrade the agent: {err}")),
        };
        outcome.unwrap_or_else(Outcome::Failed)
    }
}

/// The session's input. It ends only with the frame that closes it: an interrupted one fails.
struct Input {
    received: mpsc::Receiver<(Channel, Bytes)>,
    piece: Bytes,
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            match self.received.blocking_recv().ok_or(io::ErrorKind::ConnectionAborted)? {
                (Channel::Close, _) => return Ok(0),
                (_, piece) => self.piece = piece,
            }
        }
        (&mut self.piece).reader().read(buffer)
    }
}

struct Output(mpsc::Sender<Bytes>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Bytes::copy_from_slice(bytes)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
