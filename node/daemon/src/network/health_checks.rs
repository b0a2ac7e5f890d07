//! Serves `healthCheckNodePort` for load balancers: 200 if this node has endpoints of the Service, otherwise 503.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dhow_mesh::claims::{Server, SocketRequest};
use dhow_mesh::{Frontend, HealthCheck, ServiceId};
use dhow_switch::{HostListener, PortLease, Switch};
use dhow_tasks::{Stop, boxed};
use dhow_types::IpPair;
use http::{Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// When a port that could not be opened is tried again.
const RETRY: Duration = Duration::from_secs(5);
/// Changes within this time are taken in together: each look goes through all services.
const GATHER: Duration = Duration::from_millis(10);
/// How long a failing accept (no descriptors left) rests.
const ACCEPT_REST: Duration = Duration::from_millis(50);
/// How long one who asks may take.
const ASKER_MAX: Duration = Duration::from_secs(10);
/// Those who ask a port at a time; more wait in the kernel's queue.
const ASKERS_MAX: usize = 64;

/// Keeps the ports open that the services want, until told to stop.
pub(crate) async fn serve(switch: Switch, host: IpPair, stop: Stop) {
    let mut changes = switch.changes();
    // A task for each socket, which ends with its entry.
    let mut open: BTreeMap<(ServiceId, SocketAddr), (JoinSet<()>, PortLease)> = BTreeMap::new();
    loop {
        changes.borrow_and_update();
        let checks = switch.health_checks().into_iter();
        let host = switch.current_ips(host);
        let sockets =
            |check: HealthCheck| host.iter().map(move |ip| (check.service.clone(), SocketAddr::new(ip, check.port)));
        let wanted: BTreeSet<_> = checks.flat_map(sockets).collect();
        open.retain(|socket, (_, lease)| wanted.contains(socket) && lease.renew(&switch));
        let mut is_whole = true;
        for socket in wanted {
            let Entry::Vacant(entry) = open.entry(socket) else { continue };
            let (service, at) = entry.key();
            let request =
                SocketRequest { server: Server::HealthChecks, frontend: Frontend::tcp(at.port()), socket: *at };
            match switch.listen(request) {
                Ok((listener, lease)) => {
                    let mut tasks = JoinSet::new();
                    tasks.spawn(boxed(accept(switch.clone(), listener, (service.clone(), at.port()))));
                    entry.insert((tasks, lease));
                }
                Err(error) => {
                    tracing::debug!(%error, %service, %at, "opening a health check port failed");
                    is_whole = false;
                }
            }
        }
        tokio::select! {
            () = stop.stopped() => return,
            changed = changes.changed() => {
                if changed.is_err() { return }
                tokio::time::sleep(GATHER).await;
            }
            () = tokio::time::sleep(RETRY), if !is_whole => {}
        }
    }
}

async fn accept(switch: Switch, listener: HostListener, port: (ServiceId, u16)) {
    #[expect(clippy::disallowed_methods, reason = "one for each Service")]
    let slots = Arc::new(Semaphore::new(ASKERS_MAX));
    let port = Arc::new(port);
    let mut askers = JoinSet::new();
    while let Ok(slot) = slots.clone().acquire_owned().await {
        while askers.try_join_next().is_some() {}
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_REST).await;
            continue;
        };
        let switch = switch.clone();
        let port = port.clone();
        askers.spawn(boxed(async move {
            let service = service_fn(move |_: Request<Incoming>| {
                let mut checks = switch.health_checks().into_iter();
                let check = checks.find(|check| (&check.service, check.port) == (&port.0, port.1));
                std::future::ready(Ok::<_, Infallible>(answer(&port.0, check.as_ref())))
            });
            let mut http = hyper::server::conn::http1::Builder::new();
            http.half_close(true).keep_alive(false).timer(TokioTimer::new()).header_read_timeout(ASKER_MAX);
            let conversation = http.serve_connection(TokioIo::new(stream), service);
            if let Ok(Err(error)) = tokio::time::timeout(ASKER_MAX, conversation).await {
                tracing::debug!(%error, "health check connection failed");
            }
            drop(slot);
        }));
    }
}

/// What kube-proxy says. The proxy is in this process: if it answers, it works.
fn answer(service: &ServiceId, check: Option<&HealthCheck>) -> Response<Full<Bytes>> {
    let endpoints = check.map_or(0, |check| check.endpoints);
    let body = json!({
        "service": {"namespace": &*service.namespace, "name": &*service.name},
        "localEndpoints": endpoints,
        "serviceProxyHealthy": true,
    });
    let mut response = Response::new(Full::from(format!("{body:#}")));
    *response.status_mut() = if endpoints > 0 { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, header::HeaderValue::from_static("nosniff"));
    headers.insert("x-load-balancing-endpoint-weight", endpoints.into());
    response
}
