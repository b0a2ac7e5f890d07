//! Answers the requests that the components of a Spin application send to each other.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use dhow_host::LocalCall;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::instance_slots::Requester;
use super::request_body::RequestBody;
use super::{Caller, Server, report_panic};

/// Serves calls until it is dropped, which terminates their handlers.
pub(super) async fn serve(server: Arc<Server>, mut calls: mpsc::Receiver<LocalCall>) {
    let mut running = JoinSet::new();
    loop {
        tokio::select! {
            Some(ended) = running.join_next() => report_panic(ended),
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
        let (reading, has_left) = oneshot::channel::<()>();
        let keep_reading = move |error| {
            let _held = &reading;
            error
        };
        drop(reply.send(response.map(|body| body.map_err(keep_reading).boxed_unsync())));
        has_left.await.ok();
    }
    server.see_off(&guests).await;
    drop(permit);
}
