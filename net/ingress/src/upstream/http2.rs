//! HTTP/2 connections to an endpoint, each multiplexing many requests.

use crate::request::body::RequestBody;
use crate::upstream::link::Link;
use dhow_http::Guarded;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// Requests of one connection at a time; servers allow 100 at least, as a rule. For more there is another one.
const STREAMS_MAX: u32 = 96;
/// How often a silent endpoint is asked whether it is still there.
const PING: Duration = Duration::from_secs(30);
/// What an endpoint may send of one response before the client has taken it.
const STREAM_BYTES: u32 = 256 << 10;

/// Sweeps without a request after which a connection closes, about a minute. It would keep a link across an uplink open.
const IDLE_SWEEPS_MAX: u32 = 30;

/// A handle of one connection.
#[derive(Clone)]
pub(crate) struct Http2 {
    pub(crate) sender: Guarded<SendRequest<RequestBody>>,
    open: Arc<AtomicU32>,
    idle_sweeps: Arc<AtomicU32>,
}

/// The place of one request.
pub(crate) struct StreamPermit(Arc<AtomicU32>);

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Http2 {
    /// Its task ends with the last handle and the last response.
    pub(crate) async fn open(link: Link) -> Result<Self, hyper::Error> {
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(PING)
            .initial_stream_window_size(STREAM_BYTES)
            .initial_connection_window_size(STREAMS_MAX * STREAM_BYTES)
            .handshake(TokioIo::new(link))
            .await?;
        let (sender, connection) = Guarded::new(sender, Box::pin(connection));
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "connection to an endpoint failed");
            }
        });
        Ok(Self { sender, open: Arc::default(), idle_sweeps: Arc::default() })
    }

    /// A place for a request; `None` if the connection has ended or has no room.
    pub(crate) fn reserve_stream(&self) -> Option<StreamPermit> {
        self.idle_sweeps.store(0, Ordering::Relaxed);
        let place = (self.open.fetch_add(1, Ordering::Relaxed), StreamPermit(self.open.clone()));
        (place.0 < STREAMS_MAX && !self.sender.is_closed()).then_some(place.1)
    }

    /// Counts a sweep, and returns true if the connection has had no request for too many.
    pub(crate) fn count_sweep(&self) -> bool {
        self.open.load(Ordering::Relaxed) == 0 && self.idle_sweeps.fetch_add(1, Ordering::Relaxed) >= IDLE_SWEEPS_MAX
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}
