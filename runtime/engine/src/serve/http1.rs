//! HTTP/1 for HTTP containers: one connection, from its first request to its end.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dhow_switch::Stream;
use http::{HeaderValue, Request, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

use super::connection_timeouts::{HEAD_MAX, HeadTimer, TimedStream};
use super::request_body::Unread;
use super::{Caller, Guests, KEPT_BYTES_MAX, Server, note_end};
use crate::container::{DesiredState, stop_requested};

/// How long a connection that is kept open is silent before a container that stops closes it. Its client may have sent the
/// next request already, which is answered with `connection: close`: closing at once would lose it.
const LAST_REQUEST_MAX: Duration = Duration::from_millis(250);

/// Serves the requests of one connection. Dropping this future terminates its guests.
pub(super) async fn serve_connection(
    server: Arc<Server>,
    stream: TimedStream<Stream>,
    caller: Arc<Caller>,
    mut desired_state: watch::Receiver<DesiredState>,
) {
    let guests = Mutex::<Guests>::default();
    let sends = stream.sends().clone();
    let unread = Unread::new(stream.sends().clone());
    // Each response reads the state itself: this task can go from one request to the next without waiting, and so
    // without noticing a stop below.
    let state = desired_state.clone();
    let service = service_fn(|request: Request<Incoming>| {
        let request = unread.watch(request);
        let server = &server;
        let caller = &caller;
        let guests = &guests;
        let unread = &unread;
        let state = &state;
        async move {
            let mut response = server.answer(request, caller, guests).await;
            if unread.ends_connection() || *state.borrow() != DesiredState::Run {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response)
        }
    });
    {
        let ended = stream.inner().ended();
        let writes = stream.writes().clone();
        let mut connection = pin!(
            http1::Builder::new()
                .timer(HeadTimer::new())
                .header_read_timeout(HEAD_MAX)
                .max_buf_size(KEPT_BYTES_MAX)
                .half_close(true)
                .serve_connection(TokioIo::new(stream), service)
        );
        let served = async {
            tokio::select! {
                // A request that is there when the container is to stop is still answered.
                biased;
                result = &mut connection => return result,
                _ = stop_requested(&mut desired_state) => {}
            }
            tokio::select! {
                biased;
                result = &mut connection => return result,
                () = silent(&writes) => {}
            }
            // A container that stops waits for no client that only keeps its connection.
            sends.store(false, Ordering::Relaxed);
            connection.as_mut().graceful_shutdown();
            connection.await
        };
        tokio::select! {
            biased;
            result = served => note_end(result),
            () = server.forsaken(ended, &writes) => {}
            never = unread.drain() => match never {},
        }
        // The connection is dropped here, which moves an unfinished handler to `guests`.
    }
    server.see_off(&guests).await;
}

/// Waits until nothing has been written for [`LAST_REQUEST_MAX`]; takes up to twice that time to notice.
async fn silent(writes: &AtomicU64) {
    loop {
        let before = writes.load(Ordering::Relaxed);
        sleep(LAST_REQUEST_MAX).await;
        if before.is_multiple_of(2) && writes.load(Ordering::Relaxed) == before {
            return;
        }
    }
}
