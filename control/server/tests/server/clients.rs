//! Connects the clients of token issuers, webhooks and ACME to a server with a self-signed certificate, and then with
//! a private CA. The tests of `dhow-image` do the same for registries, S3 and collectors.

use crate::identity::now;
use crate::rig::{CONFIG_MAPS, admin, anywhere, config_map, foreign_identity, request, until, with_token};
use crate::webhooks::CONFIGURATIONS;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dhow_client::Client;
use dhow_pki::{Identity, PublicKey, TokenKey};
use dhow_server::{AcmeConfig, AuthenticationConfig, Config, Server};
use dhow_testing::Deadline;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::convert::Infallible;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// A token issuer, a webhook and a part of an ACME server.
struct Outside {
    url: String,
    identity: Mutex<Identity>,
    key: TokenKey,
}

/// Returns an identity and its certificate, which is marked as a CA, as by `openssl req -x509`.
fn self_signed() -> (Identity, String) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.use_authority_key_identifier_extension = true;
    let cert_pem = params.self_signed(&key).unwrap().pem();
    (Identity { cert_pem: cert_pem.clone(), key_pem: key.serialize_pem() }, cert_pem)
}

impl Outside {
    async fn start(identity: Identity) -> Arc<Self> {
        let listener = TcpListener::bind(anywhere()).await.unwrap();
        let url = format!("https://localhost:{}", listener.local_addr().unwrap().port());
        let key = TokenKey::from_pem(&dhow_pki::new_key().unwrap()).unwrap();
        let outside = Arc::new(Self { url, identity: Mutex::new(identity), key });
        let serving = outside.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let tls = dhow_pki::server_config(&serving.identity.lock().unwrap(), None, &["http/1.1"]).unwrap();
                let Ok(stream) = TlsAcceptor::from(Arc::new(tls)).accept(socket).await else { continue };
                let serving = serving.clone();
                let service = service_fn(move |request| serving.clone().respond(request));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        outside
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
        let url = &self.url;
        let PublicKey { id, x, y } = self.key.public();
        let path = request.uri().path().to_owned();
        let body = match path.as_str() {
            "/.well-known/openid-configuration" => json!({"issuer": url, "jwks_uri": format!("{url}/keys")}),
            "/keys" => json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": id, "x": x, "y": y}]}),
            "/webhook" => {
                let body = request.into_body().collect().await.unwrap().to_bytes();
                let review: Value = serde_json::from_slice(&body).unwrap();
                let response = json!({"uid": review["request"]["uid"], "allowed": true});
                json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response})
            }
            "/directory" => json!({"renewalInfo": format!("{url}/renewal/")}),
            _ if path.starts_with("/renewal/") => {
                json!({"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}})
            }
            _ => return Ok(Response::builder().status(404).body(Full::default()).unwrap()),
        };
        Ok(Response::new(Full::from(body.to_string())))
    }

    fn acme(&self, path: &str, ca_file: &Path) -> Option<AcmeConfig> {
        let directory = format!("{}{path}", self.url);
        Some(AcmeConfig { email: "a@example.com".to_owned(), directory, ca_file: Some(ca_file.to_owned()) })
    }

    fn authentication(&self, ca_pem: &str, audience: &str) -> String {
        let issuer = json!({"url": self.url, "certificateAuthority": ca_pem, "audiences": [audience]});
        let jwt = json!({"issuer": issuer, "claimMappings": {"username": {"claim": "sub", "prefix": ""}}});
        json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": [jwt]})
            .to_string()
    }

    async fn is_token_accepted(&self, server: &Server, audience: &str) -> bool {
        let claims = json!({"iss": self.url, "aud": audience, "sub": "jane", "exp": now().as_ms() / 1000 + 600});
        let client = with_token(server, &self.key.sign(&claims).unwrap());
        match client.create("/apis/authentication.k8s.io/v1/selfsubjectreviews", &json!({})).await {
            Ok(_) => true,
            Err(error) if error.is(401) => false,
            Err(error) => panic!("{error}"),
        }
    }

    async fn is_webhook_reached(&self, admin: &Client, ca_pem: &str, name: &str) -> bool {
        let webhook = json!({
            "name": "maps.example.com",
            "clientConfig": {"url": format!("{}/webhook", self.url), "caBundle": STANDARD.encode(ca_pem)},
            "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}],
            "sideEffects": "None", "admissionReviewVersions": ["v1"],
        });
        let path = format!("{CONFIGURATIONS}/validatingwebhookconfigurations");
        admin.create(&path, &json!({"metadata": {"name": name}, "webhooks": [webhook]})).await.unwrap();
        let (code, _) = request(admin, Method::POST, CONFIG_MAPS, Some(config_map(name))).await;
        admin.delete(&format!("{path}/{name}"), None).await.unwrap();
        code == 201
    }
}

/// Orders a certificate from a directory that does not exist, and returns whether the server has said so.
async fn is_acme_reached(admin: &Client, name: &str) -> bool {
    const INGRESSES: &str = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";
    let host = format!("{name}.test");
    let ingress = json!({"metadata": {"name": name, "annotations": {"dhow.dev/acme": "true"}}, "spec": {
        "ingressClassName": "dhow", "rules": [{"host": host}], "tls": [{"hosts": [host], "secretName": name}]}});
    admin.create(INGRESSES, &ingress).await.unwrap();
    let error = |attempt: &Value| attempt["metadata"]["annotations"]["dhow.dev/acme-error"].to_string();
    let attempt = until(admin, &format!("{INGRESSES}/{name}-acme"), |it| error(it).contains("requesting")).await;
    error(&attempt).contains("404 Not Found")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_client_trusts_its_ca_and_follows_renewals_without_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (identity, ca_pem) = self_signed();
    let outside = Outside::start(identity.clone()).await;
    let ca_file = dir.path().join("ca.pem");
    let file = dir.path().join("authentication.yaml");
    std::fs::write(&ca_file, &ca_pem).unwrap();
    std::fs::write(&file, outside.authentication(&ca_pem, "first")).unwrap();
    let authentication = AuthenticationConfig { file: Some(file.clone()), ..AuthenticationConfig::default() };
    let acme = outside.acme("/absent", &ca_file);
    let data = dir.path().join("data");
    let server = Server::start(Config { authentication, acme, ..Config::new(&data, anywhere()) }).await.unwrap();
    let admin = admin(&server);

    let mut earlier = "first";
    for (case, (identity, ca_pem), is_trusted) in [
        ("self-signed", (identity, ca_pem), true),
        ("private-ca", foreign_identity("localhost"), true),
        ("unknown", (self_signed().0, self_signed().1), false),
    ] {
        *outside.identity.lock().unwrap() = identity;
        std::fs::write(&ca_file, &ca_pem).unwrap();
        std::fs::write(&file, outside.authentication(&ca_pem, case)).unwrap();
        let deadline = Deadline::new("the reload of the authentication configuration");
        while outside.is_token_accepted(&server, earlier).await {
            deadline.check();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        earlier = case;
        let reached = [
            outside.is_token_accepted(&server, case).await,
            outside.is_webhook_reached(&admin, &ca_pem, case).await,
            is_acme_reached(&admin, case).await,
        ];
        assert_eq!(reached, [is_trusted; 3], "{case}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_advances_a_renewal_as_the_acme_server_advises() {
    const SECRETS: &str = "/api/v1/namespaces/default/secrets";
    const RENEW: &str = "dhow.dev/acme-renew-after";
    let dir = tempfile::tempdir().unwrap();
    let (identity, cert_pem) = self_signed();
    let outside = Outside::start(identity.clone()).await;
    let ca_file = dir.path().join("ca.pem");
    std::fs::write(&ca_file, &cert_pem).unwrap();
    let data = dir.path().join("data");
    let config = || Config { acme: outside.acme("/directory", &ca_file), ..Config::new(&data, anywhere()) };

    let server = Server::start(config()).await.unwrap();
    let encoded = STANDARD.encode(&cert_pem);
    let annotations = json!({
        "dhow.dev/acme-directory": format!("{}/directory", outside.url),
        "dhow.dev/acme-hosts": "localhost",
        "dhow.dev/acme-certificate-hash": hex::encode(&Sha256::digest(&encoded)[..16]),
        RENEW: "2100-01-01T00:00:00Z",
    });
    let secret = json!({"metadata": {"name": "web", "annotations": annotations}, "type": "kubernetes.io/tls",
        "data": {"tls.crt": encoded, "tls.key": STANDARD.encode(&identity.key_pem)}});
    admin(&server).create(SECRETS, &secret).await.unwrap();
    server.stop().await;

    let server = Server::start(config()).await.unwrap();
    let is_advanced =
        |it: &Value| it["metadata"]["annotations"][RENEW].as_str().is_some_and(|at| at.starts_with("2020-01-01"));
    until(&admin(&server), &format!("{SECRETS}/web"), is_advanced).await;
    server.stop().await;
}
