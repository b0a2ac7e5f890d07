//! Admission webhooks on loopback: their verdicts, incomplete responses, and connection reuse.

use crate::rig::{CONFIG_MAPS, admin, anywhere, config_map, foreign_identity, start};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dhow_client::Client;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

pub(crate) const CONFIGURATIONS: &str = "/apis/admissionregistration.k8s.io/v1";

/// A webhook that runs here.
pub(crate) struct Hook {
    address: SocketAddr,
    ca_pem: String,
    /// How many connections it has taken.
    connections: Arc<AtomicUsize>,
}

impl Hook {
    /// Returns its `clientConfig`.
    pub(crate) fn config(&self) -> Value {
        let url = format!("https://localhost:{}/check", self.address.port());
        json!({"url": url, "caBundle": STANDARD.encode(&self.ca_pem)})
    }
}

/// The response to a review's request; nothing for one that never comes.
type Respond = fn(&Value) -> Option<Value>;

pub(crate) async fn serve(respond: Respond) -> Hook {
    let (identity, ca_pem) = foreign_identity("localhost");
    let acceptor = TlsAcceptor::from(Arc::new(dhow_pki::server_config(&identity, None, &["http/1.1"]).unwrap()));
    let listener = TcpListener::bind(anywhere()).await.unwrap();
    let (address, connections) = (listener.local_addr().unwrap(), Arc::new(AtomicUsize::new(0)));
    let taken = connections.clone();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            taken.fetch_add(1, Ordering::SeqCst);
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let Ok(stream) = acceptor.accept(socket).await else { return };
                let service = service_fn(move |request| answer(request, respond));
                let _ended =
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
            });
        }
    });
    Hook { address, ca_pem, connections }
}

async fn answer(request: Request<Incoming>, respond: Respond) -> Result<Response<Full<Bytes>>, Infallible> {
    let body = request.into_body().collect().await.unwrap().to_bytes();
    let review: Value = serde_json::from_slice(&body).unwrap();
    let Some(mut response) = respond(&review["request"]) else { std::future::pending().await };
    response["uid"] = review["request"]["uid"].clone();
    let answer = json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response});
    Ok(Response::new(Full::new(answer.to_string().into())))
}

/// Registers a webhook for new ConfigMaps.
pub(crate) async fn register(client: &Client, kind: &str, hook: &Hook, fields: Value) {
    let mut webhook = json!({
        "name": "maps.example.com",
        "clientConfig": hook.config(),
        "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}],
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "default"}},
        "sideEffects": "None", "admissionReviewVersions": ["v1"],
    });
    for (key, value) in fields.as_object().unwrap() {
        webhook[key] = value.clone();
    }
    let path = format!("{CONFIGURATIONS}/{}s", kind.to_lowercase());
    let configuration = json!({"kind": kind, "apiVersion": "admissionregistration.k8s.io/v1",
        "metadata": {"generateName": "hooks-"}, "webhooks": [webhook]});
    post(client, &path, &configuration).await.unwrap();
}

async fn post(client: &Client, path: &str, tree: &Value) -> Result<Value, Value> {
    let body = Some(("application/json", tree.to_string().into()));
    let answer = client.request(Method::POST, path, "application/json", body).await.unwrap();
    let tree = serde_json::from_slice(&answer.body).unwrap();
    if answer.status == 201 { Ok(tree) } else { Err(tree) }
}

#[tokio::test]
async fn webhooks_change_and_refuse_what_is_written_from_the_moment_when_they_are_registered() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = admin(&server);
    let adds = serve(|_| {
        let patch = json!([{"op": "add", "path": "/data/b", "value": "2"}]).to_string();
        Some(json!({"allowed": true, "patchType": "JSONPatch", "patch": STANDARD.encode(patch)}))
    });
    let checks = serve(|request| {
        let is_good = request["object"]["data"]["b"] == "2" && request["userInfo"]["username"] == "kubernetes-admin";
        let refused = request["name"] == "bad" || !is_good;
        Some(json!({"allowed": !refused, "status": {"message": "not this one", "code": 403}}))
    });
    let (adds, checks) = (adds.await, checks.await);
    register(&client, "MutatingWebhookConfiguration", &adds, json!({})).await;
    assert_eq!(post(&client, CONFIG_MAPS, &config_map("one")).await.unwrap()["data"], json!({"a": "1", "b": "2"}));
    register(&client, "ValidatingWebhookConfiguration", &checks, json!({})).await;
    for name in ["two", "three"] {
        post(&client, CONFIG_MAPS, &config_map(name)).await.unwrap();
    }
    let refused = post(&client, CONFIG_MAPS, &config_map("bad")).await.unwrap_err();
    assert_eq!(refused["code"], 403);
    assert_eq!(refused["message"], "admission webhook \"maps.example.com\" denied the request: not this one");
    assert_eq!([&adds, &checks].map(|hook| hook.connections.load(Ordering::SeqCst)), [1, 1], "connections are kept");
    server.stop().await;
}

#[tokio::test]
async fn a_webhook_that_is_silent_or_gone_counts_as_its_policy_says() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = admin(&server);
    let silent = serve(|_| None).await;
    let free = TcpListener::bind(anywhere()).await.unwrap().local_addr().unwrap();
    let gone = Hook { address: free, ca_pem: silent.ca_pem.clone(), connections: Arc::default() };
    for (hook, name) in [(&silent, "silent"), (&gone, "gone")] {
        let fields = json!({"failurePolicy": "Ignore", "timeoutSeconds": 1, "name": format!("{name}.example.com")});
        register(&client, "ValidatingWebhookConfiguration", hook, fields).await;
    }
    post(&client, CONFIG_MAPS, &config_map("ignored")).await.unwrap();
    register(&client, "ValidatingWebhookConfiguration", &silent, json!({"timeoutSeconds": 1})).await;
    let refused = post(&client, CONFIG_MAPS, &config_map("refused")).await.unwrap_err();
    assert_eq!((&refused["code"], &refused["reason"]), (&json!(500), &json!("InternalError")));
    let url = format!("https://localhost:{}/check?timeout=1s", silent.address.port());
    assert_eq!(
        refused["message"],
        format!(
            "Internal error occurred: failed calling webhook \"maps.example.com\": failed to call webhook: Post \"{url}\": \
             context deadline exceeded"
        )
    );
    server.stop().await;
}
