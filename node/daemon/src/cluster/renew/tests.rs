//! Tests of certificate renewal.

use super::*;

use dhow_pki::{Ca, San, Subject, Usage};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

const HOUR_MS: u64 = 3_600_000;

/// A CA and what it signs.
struct Cluster {
    ca: Ca,
}

impl Cluster {
    fn sans() -> [San; 2] {
        [San::Dns("peer".to_owned()), San::Ip([127, 0, 0, 1].into())]
    }

    /// An identity that began `age_ms` ago and is good for an hour.
    fn identity(&self, name: &str, age_ms: u64) -> Identity {
        let subject = Subject { common_name: name.to_owned(), organizations: Vec::new() };
        self.ca.issue(&subject, &Self::sans(), Usage::Both, dhow_tasks::now() - age_ms, HOUR_MS).unwrap()
    }

    fn tls(&self, identity: &Identity) -> dhow_quic::Tls {
        tls(self.ca.cert_pem(), identity)
    }

    fn sign(&self, name: &str, body: &[u8]) -> String {
        let asked: serde_json::Value = serde_json::from_slice(body).unwrap();
        let subject = Subject { common_name: name.to_owned(), organizations: Vec::new() };
        let csr = asked["csr"].as_str().unwrap();
        let signed = self.ca.sign_csr(csr, &subject, &Self::sans(), Usage::Both, dhow_tasks::now(), HOUR_MS).unwrap();
        json!({"certificate": signed, "ca": self.ca.cert_pem()}).to_string()
    }

    /// An API that only renews; certificates that are over are believed.
    async fn serve(self: Arc<Self>, listener: TcpListener) {
        let cert = dhow_pki::ServerCert::new(&self.identity("api", 0)).unwrap();
        let tls = TlsAcceptor::from(Arc::new(dhow_pki::api_server_config(&cert, self.ca.cert_pem(), &["h2"]).unwrap()));
        loop {
            let (socket, _) = listener.accept().await.unwrap();
            let Ok(stream) = tls.accept(socket).await else { continue };
            let peer = dhow_pki::subject_of(&stream.get_ref().1.peer_certificates().unwrap()[0]).unwrap();
            let this = self.clone();
            tokio::spawn(async move {
                let service = service_fn(move |request: http::Request<Incoming>| {
                    let (this, name) = (this.clone(), peer.common_name.clone());
                    async move {
                        assert_eq!((request.method(), request.uri().path()), (&Method::POST, PATH));
                        let body = request.into_body().collect().await?.to_bytes();
                        Ok::<_, hyper::Error>(http::Response::new(Full::new(Bytes::from(this.sign(&name, &body)))))
                    }
                });
                let server = http2::Builder::new(TokioExecutor::new());
                server.serve_connection(TokioIo::new(stream), service).await.ok();
            });
        }
    }
}

#[tokio::test]
async fn a_certificate_that_is_over_is_renewed_and_shown_everywhere_at_once() {
    let cluster = Arc::new(Cluster { ca: Ca::create("test", dhow_tasks::now()).unwrap() });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("https://{}", listener.local_addr().unwrap());
    let api = tokio::spawn(cluster.clone().serve(listener));
    let old = cluster.identity("system:node:n", 2 * HOUR_MS);
    let bind = || "127.0.0.1:0".parse().unwrap();
    let endpoint = Endpoint::bind(bind(), &cluster.tls(&old)).unwrap();
    let peer = Endpoint::bind(bind(), &cluster.tls(&cluster.identity("peer", 0))).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let (refuse, refused) = watch::channel(false);
    let client = Client::new(dhow_client::Config {
        server,
        others: Vec::new(),
        ca_pem: Some(cluster.ca.cert_pem().to_owned()),
        identity: Some(old.clone()),
        token: None,
        namespace: "default".to_owned(),
    })
    .unwrap();
    let renewal = Renewal {
        client,
        endpoint: endpoint.clone(),
        identity: old.clone(),
        trusted: watch::Sender::new(cluster.ca.cert_pem().to_owned()),
        announced: watch::channel(None).1,
        kept: Some(dir.path().to_owned()),
        refused,
        duties: Duties::default(),
    };
    let tasks = dhow_tasks::Tasks::new("test");
    tasks.spawn("renewal", renewal.run(Arc::default(), tasks.stop_token()));
    let kept = dir.path().join("node.crt");
    let deadline = dhow_testing::Deadline::new("the renewed certificate");
    let fresh = loop {
        deadline.check();
        match std::fs::read_to_string(&kept) {
            Ok(text) => break text,
            Err(_) => tokio::task::yield_now().await,
        }
    };
    assert!(!certificate_info_pem(&fresh).unwrap().is_expired(dhow_tasks::now()));
    // The kept certificate fits the key that stays, and the other nodes believe it.
    Endpoint::bind(bind(), &cluster.tls(&Identity { cert_pem: fresh, key_pem: old.key_pem })).unwrap();
    let (made, accepted) = tokio::join!(endpoint.connect(peer.local_addr(), "peer"), peer.accept());
    assert_eq!((made.unwrap().peer(), accepted.unwrap().peer()), ("peer", "system:node:n"));
    drop(refuse);
    tasks.stop(Duration::from_secs(5)).await;
    api.abort();
}
