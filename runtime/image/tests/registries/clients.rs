//! Connects the clients of registries, S3 and collectors to a server with a self-signed certificate, with a private
//! CA, and with renewed credentials. The tests of `dhow-server` do the same for a control node's clients.

use std::convert::Infallible;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dhow_image::PullError;
use dhow_pki::{Ca, Identity, San, Subject, Usage};
use dhow_s3::Bucket;
use dhow_spans::{Collector, Retry, Settings};
use dhow_tasks::{Duties, now};
use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::json;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::Node;
use crate::registry::{Answer, answer};

/// A server's identity, the certificate by which a client trusts it, and the password that it accepts.
#[derive(Clone)]
struct Credentials {
    identity: Identity,
    trusted_pem: String,
    password: &'static str,
}

impl Credentials {
    /// The certificate is marked as a CA, as by `openssl req -x509`.
    fn self_signed(password: &'static str) -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let cert_pem = params.self_signed(&key).unwrap().pem();
        Self { trusted_pem: cert_pem.clone(), identity: Identity { cert_pem, key_pem: key.serialize_pem() }, password }
    }

    fn private_ca(password: &'static str) -> Self {
        let ca = Ca::create("private", now()).unwrap();
        let subject = Subject { common_name: "server".to_owned(), organizations: Vec::new() };
        let identity = ca.issue(&subject, &[San::Ip([127, 0, 0, 1].into())], Usage::Server, now(), 3_600_000).unwrap();
        Self { identity, trusted_pem: ca.cert_pem().to_owned(), password }
    }
}

/// Serves an empty registry, an empty bucket and a collector. Returns its address.
async fn serve(current: Arc<Mutex<Credentials>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let Credentials { identity, password, .. } = current.lock().unwrap().clone();
            let tls = dhow_pki::server_config(&identity, None, &["http/1.1"]).unwrap();
            let Ok(stream) = TlsAcceptor::from(Arc::new(tls)).accept(socket).await else { continue };
            let service = service_fn(move |request| async move { Ok::<_, Infallible>(respond(&request, password)) });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    address
}

fn respond(request: &Request<Incoming>, password: &str) -> Answer {
    let basic = format!("Basic {}", STANDARD.encode(format!("node:{password}")));
    let has_password = request.headers().get("authorization").is_some_and(|value| *value == basic);
    let has_key = request.uri().query().is_some_and(|query| query.contains(&format!("X-Amz-Credential={password}%2F")));
    match request.uri().path() {
        "/v1/traces" => answer(200, &[], ""),
        _ if has_password || has_key => answer(404, &[], ""),
        _ => answer(401, &[("www-authenticate", "Basic realm=\"test\"")], ""),
    }
}

/// The files that the clients' settings name.
struct Files {
    ca: PathBuf,
    password: PathBuf,
    aws: PathBuf,
}

impl Files {
    fn new(dir: &Path) -> Self {
        Self { ca: dir.join("ca.pem"), password: dir.join("password"), aws: dir.join("aws") }
    }

    fn write(&self, trusted_pem: &str, password: &str) {
        fs::write(&self.ca, trusted_pem).unwrap();
        fs::write(&self.password, password).unwrap();
        fs::write(&self.aws, format!("[default]\naws_access_key_id = {password}\naws_secret_access_key = x\n"))
            .unwrap();
    }

    fn variable(&self, name: &str) -> Option<String> {
        let path = match name {
            "AWS_CA_BUNDLE" | "OTEL_EXPORTER_OTLP_CERTIFICATE" => &self.ca,
            "AWS_SHARED_CREDENTIALS_FILE" => &self.aws,
            _ => return None,
        };
        Some(path.display().to_string())
    }
}

#[tokio::test]
async fn each_client_trusts_its_ca_file_and_follows_renewals_without_a_restart() {
    let first = Credentials::self_signed("one");
    let second = Credentials::private_ca("one");
    let renewed = Credentials { password: "two", ..second.clone() };
    let stranger = Credentials::self_signed("two");
    let current = Arc::new(Mutex::new(first.clone()));
    let address = serve(current.clone()).await;

    let mut node = Node::new();
    let files = Files::new(node.dir.path());
    files.write(&first.trusted_pem, first.password);
    node.told(&json!([{"prefix": address, "caFile": files.ca, "username": "node", "passwordFile": files.password}]));
    let bucket = Bucket::new(&format!("https://{address}/bucket"), |name| files.variable(name)).unwrap();
    let settings = Settings::read(Some(&format!("https://{address}")), |name| files.variable(name)).unwrap().unwrap();
    let mut collector = Collector::new(settings, Duties::default());

    // A collector's headers come from the environment, so only its CA can be renewed.
    for (case, server, client, expected) in [
        ("a self-signed certificate", &first, &first, [true; 3]),
        ("a private CA", &second, &second, [true; 3]),
        ("an expired password", &renewed, &second, [false, false, true]),
        ("a renewed password", &renewed, &renewed, [true; 3]),
        ("an unknown certificate", &stranger, &renewed, [false; 3]),
    ] {
        *current.lock().unwrap() = server.clone();
        files.write(&client.trusted_pem, client.password);
        let pulled = node.pull(&format!("{address}/x:1")).await;
        let exported = collector.send(Bytes::from("{}"), 1, Retry::Temporary(1)).await;
        // The bucket would retry a failed handshake for 13 s.
        let patience = if expected[2] { 60 } else { 1 };
        let found = tokio::time::timeout(std::time::Duration::from_secs(patience), bucket.head("x")).await;
        let reached =
            [matches!(pulled, Err(PullError::NotFoundThere { .. })), matches!(found, Ok(Ok(None))), exported == 1];
        assert_eq!(reached, expected, "{case}: {pulled:?} {found:?}");
    }
}
