//! HTTP/2 streams that either side ends early: the client must still see a complete response.

use crate::rig::{admin, connect_node, dial, start};
use bytes::Bytes;
use dhow_testing::Deadline;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A body that counts what was taken of it.
fn counted(pieces: usize, taken: Arc<AtomicUsize>) -> impl http_body::Body<Data = Bytes, Error = Infallible> {
    StreamBody::new(futures_util::stream::iter((0..pieces).map(move |_| {
        taken.fetch_add(1, Ordering::SeqCst);
        Ok(Frame::data(Bytes::from(vec![b' '; 64 << 10])))
    })))
}

/// There are clients that take a reset for a failure even if the whole answer came before it: the server takes what
/// they send until they are done.
#[tokio::test]
async fn who_is_refused_before_the_body_was_read_hears_why_and_is_not_reset() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    for (identity, path, code) in [
        (Some(server.admin_identity()), "/version", 405),
        (Some(server.admin_identity()), "/api/v1/namespaces/default/nothings", 404),
        (Some(server.admin_identity()), "/api/v1/namespaces/default/configmaps", 413),
        (None, "/api/v1/namespaces/default/configmaps", 403),
    ] {
        let stream = dial(&server, identity, "h2").await;
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        let taken = Arc::new(AtomicUsize::new(0));
        // Six MiB: more than a window, and more than any body that is read.
        let request = Request::post(format!("https://localhost{path}")).header("content-type", "application/json");
        let answer = sender.send_request(request.body(counted(96, taken.clone())).unwrap()).await.unwrap();
        // Go's client ends no body once it has the head of a refusal: waited for later, the end would never come.
        assert_eq!(taken.load(Ordering::SeqCst), 96, "{path}: all of the body was taken before the answer");
        assert_eq!(answer.status().as_u16(), code, "{path}");
        let status = answer.into_body().collect().await.unwrap().to_bytes();
        assert!(serde_json::from_slice::<serde_json::Value>(&status).unwrap()["code"] == code, "{path}");
    }
    server.stop().await;
}

/// A node whose pods say one line and then nothing more.
async fn kubelet(
    _request: Request<Incoming>,
) -> Result<Response<impl http_body::Body<Data = Bytes, Error = Infallible>>, Infallible> {
    let line = futures_util::stream::iter([Ok(Frame::data(Bytes::from_static(b"line\n")))]);
    Ok(Response::new(StreamBody::new(futures_util::StreamExt::chain(line, futures_util::stream::pending()))))
}

#[tokio::test]
async fn a_stop_ends_watches_and_logs_in_order_and_soon() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let admin = admin(&server);
    connect_node(&server, kubelet);
    let pod =
        json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]}});
    admin.create("/api/v1/namespaces/default/pods", &pod).await.unwrap();
    let log = "/api/v1/namespaces/default/pods/p/log?follow=true";
    let deadline = Deadline::new("the node to connect");
    let mut followed = loop {
        deadline.check();
        let answer = admin.stream(Method::GET, log, "*/*", None).await.unwrap();
        if answer.status().is_success() {
            break answer.into_body();
        }
        tokio::task::yield_now().await;
    };
    assert_eq!(followed.frame().await.unwrap().unwrap().into_data().unwrap(), "line\n");
    let mut bodies = vec![followed];
    for _ in 0..20 {
        let path = "/api/v1/namespaces?watch=1&resourceVersion=0";
        let mut watched = admin.stream(Method::GET, path, "*/*", None).await.unwrap().into_body();
        watched.frame().await.unwrap().unwrap();
        bodies.push(watched);
    }
    let stopping = tokio::spawn(server.stop());
    for mut body in bodies {
        // What is on its way may come yet, and then the end: not an error, as it would be for one that was waited for
        // in vain and cut off.
        while let Some(frame) = body.frame().await {
            frame.unwrap();
        }
    }
    stopping.await.unwrap();
}
