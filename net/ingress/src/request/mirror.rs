//! Request mirroring: sends copies to other Services and discards their responses.

use crate::downstream::client::Client;
use crate::request::body::RequestBody;
use crate::upstream::{AttemptTimeouts, Upstream};
use bytes::Bytes;
use dhow_tasks::Shares;
use http::Request;
use hyper::body::Body;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Maximum copies in progress. A namespace that has used up its share gets no further ones.
const COPIES_MAX: usize = 256;
/// Parts of a body that a copy may be behind. Then it is given up: the request itself waits for no copy.
const BEHIND_MAX: usize = 64;
/// How long a response may be on its way that nobody waits for. Some have no end.
const RESPONSE_MAX: Duration = Duration::from_secs(10);
/// What shares count by.
const MILLION: u64 = 1_000_000;

/// The copies of all clients. They end with the proxy.
pub(crate) struct Copies {
    tasks: Mutex<JoinSet<()>>,
    places: Shares,
}

impl Default for Copies {
    fn default() -> Self {
        Self { tasks: Mutex::default(), places: Shares::new(COPIES_MAX) }
    }
}

/// A part of a body, or its end.
pub(crate) type BodyChunk = Option<Bytes>;

/// Sends a copy of a request to each service that is to have one; the body follows while the request itself is sent.
pub(crate) fn send_copies<'a>(
    client: &Client,
    request: &mut Request<RequestBody>,
    mirrors: impl Iterator<Item = (u32, &'a Arc<Upstream>)>,
    times: AttemptTimeouts,
) {
    for (share, upstream) in mirrors {
        if (u64::from(client.draw()) * MILLION) >> 32 >= u64::from(share) {
            continue;
        }
        // A Pod's own route can name any namespace's Service.
        let payer = client.caller().map(|caller| caller.pod.identity().namespace.as_str());
        let Some(place) = client.copies.places.take(payer.unwrap_or(&upstream.backends.service.namespace)) else {
            continue;
        };
        let mut tasks = client.copies.tasks.lock();
        while tasks.try_join_next().is_some() {}
        let body = if request.body().is_end_stream() {
            RequestBody::empty()
        } else {
            #[expect(clippy::disallowed_methods, reason = "one for each mirrored request, which has a share")]
            let (copy, parts) = mpsc::channel(BEHIND_MAX);
            request.body_mut().copy_to(copy);
            RequestBody::copied(parts)
        };
        let mut copy = Request::new(body);
        copy.method_mut().clone_from(request.method());
        copy.uri_mut().clone_from(request.uri());
        copy.headers_mut().clone_from(request.headers());
        let switch = client.switch.clone();
        let address = client.addr.ip();
        let upstream = upstream.clone();
        let pod = client.caller().map(|caller| caller.pod.clone());
        tasks.spawn(async move {
            let _place = place;
            let Some(chosen) = upstream.choose(&switch, address, None, &[]) else { return };
            let own = pod.map(|pod| Arc::new(chosen.peer.for_pod(pod, chosen.peer.protocol)));
            let Ok(mut response) = chosen.through(own.as_ref()).send(&switch, copy, times).await else { return };
            let mut body = std::pin::Pin::new(response.body_mut());
            let read =
                async { while let Some(Ok(_)) = std::future::poll_fn(|cx| body.as_mut().poll_frame(cx)).await {} };
            // What is late is dropped, with its connection.
            let _read = timeout(RESPONSE_MAX, read).await;
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::downstream::client::ClientOrigin;
    use crate::upstream::Peer;
    use dhow_mesh::Backends;
    use dhow_routes::Protocol;
    use dhow_switch::{Config, PodIdentity, Switch};
    use dhow_types::{NodeName, Uid};
    use std::net::IpAddr;
    use tokio::io::AsyncWriteExt;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn a_response_without_an_end_holds_no_place_for_ever() {
        let switch = Switch::new(Config::new(NodeName::new("n"), [127, 0, 0, 1].into()));
        let uid = Uid::new("u");
        let text = str::to_owned;
        let namespace = text("d");
        let name = text("p");
        let hostname = text("p");
        let service_account = text("default");
        let identity =
            PodIdentity { uid, namespace, name, ips: IpAddr::from([10, 64, 0, 2]).into(), hostname, service_account };
        let listener = switch.add_pod(identity).listen("0.0.0.0:80".parse().unwrap(), 8).unwrap();
        tokio::spawn(async move {
            let mut stream = listener.accept().await.unwrap();
            while stream.write_all(b"HTTP/1.1 200 OK\r\n\r\nand so on").await.is_ok() {
                sleep(Duration::from_secs(1)).await;
            }
        });
        let client = Client::new(ClientOrigin {
            switch,
            routing: tokio::sync::watch::channel(Arc::default()).1,
            addr: "192.0.2.1:1".parse().unwrap(),
            port: dhow_routes::Frontend::tcp(80),
            via: crate::downstream::client::Via::Plain,
            real_port: 80,
            balancer_port: None,
            place: None,
            is_tls: false,
            copies: Arc::default(),
            spans: dhow_spans::Tracer::default(),
        });
        let backends = Arc::new(Backends::of_pod("10.64.0.2:80".parse().unwrap()));
        let upstream = Arc::new(Upstream::new(backends, |addr| Arc::new(Peer::new(addr, Protocol::Http, "d".into()))));
        let minute = Duration::from_secs(60);
        let times = AttemptTimeouts { connect: minute, head: minute, silence: None, end: None };
        let mut request = Request::new(RequestBody::empty());
        request.headers_mut().insert(http::header::HOST, http::HeaderValue::from_static("a"));
        let held = || client.copies.places.held(&upstream.backends.service.namespace);
        send_copies(&client, &mut request, [(MILLION as u32, &upstream)].into_iter(), times);
        assert!(client.copies.tasks.lock().try_join_next().is_none(), "it is under way");
        sleep(minute).await;
        assert!(client.copies.tasks.lock().try_join_next().is_some());
        assert_eq!(held(), 0);

        send_copies(&client, &mut request, std::iter::repeat_n((MILLION as u32, &upstream), COPIES_MAX), times);
        assert_eq!(held(), 192, "a quarter is left for other namespaces");
    }
}
