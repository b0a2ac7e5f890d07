//! An aggregated API server: requests reach it with the user's identity, and discovery works while it is down.

use crate::rig::{admin, anywhere, foreign_identity, get, request, start, until};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

const GROUP: &str = "/apis/wardle.example.com/v1";

/// The paths of the objects that the server holds in the namespace `team`.
static STORED: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Lists or deletes the stored objects at or below a path.
fn stored(method: &Method, path: &str) -> serde_json::Value {
    let mut stored = STORED.lock().unwrap();
    stored.retain(|object| method != Method::DELETE || !object.starts_with(path));
    let names = stored.iter().filter_map(|object| object.strip_prefix(path)?.strip_prefix('/'));
    json!({"items": names.map(|name| json!({"metadata": {"name": name}})).collect::<Vec<_>>()})
}

/// Serves one resource, and says who has asked for it.
async fn answer(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    if request.uri().path().ends_with("/hangs") {
        std::future::pending::<()>().await;
    }
    let header = |name: &str| {
        let values = request.headers().get_all(name).iter();
        values.map(|value| value.to_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let answer = match request.uri().path() {
        GROUP => {
            json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "wardle.example.com/v1", "resources": [
                {"name": "flunders", "singularName": "flunder", "namespaced": true, "kind": "Flunder", "verbs": ["get", "list"]},
                {"name": "notes", "namespaced": true, "kind": "Note", "verbs": ["list", "delete", "deletecollection"]},
                {"name": "memos", "namespaced": true, "kind": "Memo", "verbs": ["list", "delete"]},
            ]})
        }
        path if path.contains("/namespaces/team/") => stored(request.method(), path),
        path if path.starts_with("/openapi") => json!({"openapi": "3.0.0"}),
        path => json!({"path": path, "query": request.uri().query(), "user": header("x-remote-user"),
            "groups": header("x-remote-group"), "authorization": header("authorization")}),
    };
    Ok(Response::new(Full::new(answer.to_string().into())))
}

#[tokio::test]
async fn requests_for_an_aggregated_group_reach_its_server_with_who_asks() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = admin(&server);
    let config = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    let config = get(&client, config).await;
    let callers = config["data"]["requestheader-client-ca-file"].as_str().unwrap();
    let (identity, ca_pem) = foreign_identity("api.wardle.svc");
    let acceptor = TlsAcceptor::from(Arc::new(dhow_pki::server_config(&identity, Some(callers), &["h2"]).unwrap()));
    let listener = TcpListener::bind(anywhere()).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let serving = tokio::spawn(async move {
        // All ends with this task.
        let mut connections = JoinSet::new();
        while let Ok((socket, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            connections.spawn(async move {
                let stream = acceptor.accept(socket).await.unwrap();
                assert!(stream.get_ref().1.peer_certificates().is_some(), "the cluster shows a certificate");
                let serving = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                let _ended = serving.serve_connection(TokioIo::new(stream), service_fn(answer)).await;
            });
        }
    });

    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "wardle"}});
    assert_eq!(request(&client, Method::POST, "/api/v1/namespaces", Some(namespace)).await.0, 201);
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "api"},
        "spec": {"type": "ExternalName", "externalName": "localhost"}});
    assert_eq!(request(&client, Method::POST, "/api/v1/namespaces/wardle/services", Some(service)).await.0, 201);
    let services = "/apis/apiregistration.k8s.io/v1/apiservices";
    let api = json!({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
        "metadata": {"name": "v1.wardle.example.com"},
        "spec": {"group": "wardle.example.com", "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 15,
            "caBundle": STANDARD.encode(&ca_pem), "service": {"namespace": "wardle", "name": "api", "port": port}}});
    let (code, told) = request(&client, Method::POST, services, Some(api)).await;
    assert_eq!(code, 201, "{told}");
    let own = format!("{services}/v1.wardle.example.com");
    until(&client, &own, |api| api["status"]["conditions"][0]["reason"] == "Passed").await;

    let told = until(&client, &format!("{GROUP}/namespaces/a/flunders?limit=5"), |told| told["path"].is_string()).await;
    assert_eq!((&told["path"], &told["query"]), (&json!(format!("{GROUP}/namespaces/a/flunders")), &json!("limit=5")));
    assert_eq!((&told["user"], &told["authorization"]), (&json!(["kubernetes-admin"]), &json!([])));
    let (code, told) = request(&client, Method::GET, &format!("{GROUP}/flunders/hangs?timeout=200ms"), None).await;
    assert_eq!(code, 504, "{told}");
    let groups = get(&client, "/apis").await;
    let names: Vec<&str> = groups["groups"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap()).collect();
    assert!(names.contains(&"wardle.example.com") && names.contains(&"apps"));
    until(&client, "/openapi/v3", |index| index["paths"][&GROUP[1..]].is_object()).await;
    let local = get(&client, &format!("{services}/v1.apps")).await;
    assert_eq!(local["status"]["conditions"][0]["reason"], "Local");

    // A namespace takes its objects on that server along.
    STORED.lock().unwrap().extend(["notes/a", "memos/b"].map(|object| format!("{GROUP}/namespaces/team/{object}")));
    let team = json!({"apiVersion": "v1", "kind": "Namespace",
        "metadata": {"name": "team", "finalizers": ["example.com/keep"]}});
    assert_eq!(request(&client, Method::POST, "/api/v1/namespaces", Some(team)).await.0, 201);
    assert_eq!(request(&client, Method::DELETE, "/api/v1/namespaces/team", None).await.0, 200);
    until(&client, "/api/v1/namespaces/team", |team| team["spec"]["finalizers"][0].is_null()).await;
    assert_eq!(*STORED.lock().unwrap(), [""; 0]);

    // Without its server the group is still shown, and everything else goes on.
    serving.abort();
    until(&client, &own, |api| api["status"]["conditions"][0]["reason"] == "FailedDiscoveryCheck").await;
    let (code, _) = request(&client, Method::GET, &format!("{GROUP}/flunders"), None).await;
    assert_eq!(code, 503);
    assert_eq!(get(&client, "/apis/wardle.example.com").await["kind"], "APIGroup");
    server.stop().await;
}
