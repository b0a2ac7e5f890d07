//! Tests a watcher that lists in pages.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use dhow_client::{Client, Config, Event};
use dhow_pki::{Ca, San, Subject, Usage};
use dhow_types::Time;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// Answers as a server whose state changes before the second page of one object is read.
fn answer(query: &str) -> Response<Full<Bytes>> {
    let page = |names: &[&str], next: &str| {
        let items: Vec<_> = names.iter().map(|name| json!({"metadata": {"name": name}})).collect();
        let metadata = json!({"resourceVersion": "7", "continue": next});
        (StatusCode::OK, json!({"kind": "PodList", "apiVersion": "v1", "metadata": metadata, "items": items}))
    };
    let (status, body) = match query {
        "fieldSelector=x&limit=1" => page(&["deleted"], "old"),
        "fieldSelector=x&limit=2" => page(&["a", "b"], "new"),
        "fieldSelector=x&limit=2&continue=new" => page(&["c"], ""),
        _ => (StatusCode::GONE, json!({"kind": "Status", "code": 410, "reason": "Expired", "message": query})),
    };
    let mut response = Response::new(Full::new(Bytes::from(body.to_string())));
    *response.status_mut() = status;
    response
}

#[tokio::test]
async fn a_list_whose_token_expires_begins_again_with_larger_pages() {
    let now = Time::from_ms(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap());
    let ca = Ca::create("test", now).unwrap();
    let subject = Subject { common_name: "server".to_owned(), organizations: Vec::new() };
    let identity = ca.issue(&subject, &[San::Ip(IpAddr::from([127, 0, 0, 1]))], Usage::Both, now, 3_600_000).unwrap();
    let tls = TlsAcceptor::from(Arc::new(dhow_pki::server_config(&identity, Some(ca.cert_pem()), &["h2"]).unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = Config {
        server: format!("https://{}", listener.local_addr().unwrap()),
        others: Vec::new(),
        ca_pem: Some(ca.cert_pem().to_owned()),
        identity: Some(identity),
        token: None,
        namespace: "default".to_owned(),
    };
    tokio::spawn(async move {
        loop {
            let stream = tls.accept(listener.accept().await.unwrap().0).await.unwrap();
            let service = service_fn(|request: Request<Incoming>| {
                std::future::ready(Ok::<_, std::convert::Infallible>(answer(request.uri().query().unwrap_or_default())))
            });
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
        }
    });
    let mut watcher = Client::new(config).unwrap().watch("/pods?fieldSelector=x").paged(Some(1));
    let event = tokio::time::timeout(Duration::from_secs(120), watcher.next()).await.unwrap();
    let Event::Restarted(pods) = event else { panic!("the first event is a list") };
    let names: Vec<_> = pods.iter().map(|pod| pod["metadata"]["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["a", "b", "c"]);
}
