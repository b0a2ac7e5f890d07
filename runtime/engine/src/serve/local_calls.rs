//! Answers the requests that the components of a Spin application send to each other.

use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use dhow_host::LocalCall;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;
use wasmtime_wasi_http::Error;

use super::instance_slots::Requester;
use super::outcomes::CountedBody;
use super::request_body::RequestBody;
use super::{Caller, KEPT_BYTES_MAX, Server, report_panic};

/// Serves calls until it is dropped, which terminates their handlers.
pub(super) async fn serve(server: Arc<Server>, mut calls: mpsc::Receiver<LocalCall>, call_ended: Arc<Notify>) {
    let mut running = JoinSet::new();
    loop {
        tokio::select! {
            Some(ended) = running.join_next() => {
                report_panic(ended);
                call_ended.notify_one();
            }
            Some(call) = calls.recv() => drop(running.spawn(answer(server.clone(), call))),
            else => return,
        }
    }
}

async fn answer(server: Arc<Server>, LocalCall { request, mut reply, permit }: LocalCall) {
    let guests = Mutex::default();
    let addr = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let caller = Arc::new(Caller::new(addr, Requester::Component));
    let response = tokio::select! {
        response = server.answer(request.map(RequestBody::local), &caller, &guests) => Some(response),
        () = reply.closed() => None,
    };
    if let Some(response) = response {
        // The caller counts as a client that is still there until it drops the body.
        let (back, returned) = oneshot::channel();
        drop(reply.send(response.map(|body| Lent(Some((body, back))).boxed_unsync())));
        if let Ok(body) = returned.await {
            timeout(server.silence_max(), discard_rest(body)).await.ok();
        }
    }
    server.see_off(&guests).await;
    drop(permit);
}

/// Takes as much of an unread body as a connection would have, so that a short response is complete even if its caller
/// has only looked at the status.
async fn discard_rest(mut body: CountedBody) {
    let mut bytes = 0;
    while body.is_awaited()
        && bytes <= KEPT_BYTES_MAX
        && let Some(Ok(frame)) = body.frame().await
    {
        bytes += frame.data_ref().map_or(0, Bytes::len);
    }
}

/// The body of a response, which is sent back when its caller drops it.
struct Lent(Option<(CountedBody, oneshot::Sender<CountedBody>)>);

impl Body for Lent {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        self.0.as_mut().map_or(Poll::Ready(None), |(body, _)| Pin::new(body).poll_frame(cx))
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map(|(body, _)| body.size_hint()).unwrap_or_default()
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        if let Some((body, back)) = self.0.take() {
            drop(back.send(body));
        }
    }
}
