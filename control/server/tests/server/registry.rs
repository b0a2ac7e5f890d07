//! The registry as other tools use it: logging in, and referrers on every control node.

use crate::rig::{admin, dial, push, start};
use crate::trio::Trio;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_server::Server;
use http::Method;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

/// Returns the whole response to a GET request with `Basic` credentials, or with none if `login` is empty.
async fn get(server: &Server, path: &str, login: &str) -> String {
    let header =
        if login.is_empty() { String::new() } else { format!("authorization: Basic {}\r\n", STANDARD.encode(login)) };
    let mut stream = dial(server, None, "http/1.1").await;
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\n{header}connection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn a_token_is_a_password_for_the_registry_only() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let admin = admin(&server);
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    admin.create(accounts, &json!({"metadata": {"name": "ci"}})).await.unwrap();
    let token = admin.create(&format!("{accounts}/ci/token"), &json!({"spec": {}})).await.unwrap();
    let login = format!("any:{}", token["status"]["token"].as_str().unwrap());
    for (name, user) in [("team", "system:serviceaccount:default:ci"), ("public", "system:anonymous")] {
        push(&admin, name, "1", b"layer").await;
        let rules = json!([{"nonResourceURLs": [format!("/v2/{name}/*")], "verbs": ["get"]}]);
        admin
            .create(&format!("{RBAC}/clusterroles"), &json!({"metadata": {"name": name}, "rules": rules}))
            .await
            .unwrap();
        let binding = json!({"metadata": {"name": name}, "subjects": [{"kind": "User", "name": user}],
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name}});
        admin.create(&format!("{RBAC}/clusterrolebindings"), &binding).await.unwrap();
    }
    for (path, login, status, part) in [
        ("/v2/", "", "401", "UNAUTHORIZED"),
        ("/v2/team/tags/list", "", "401", "UNAUTHORIZED"),
        ("/v2/team/tags/list", "any:wrong", "401", "UNAUTHORIZED"),
        ("/v2/team/tags/list", "no password", "401", "UNAUTHORIZED"),
        ("/v2/team/tags/list", &login, "200", "tags"),
        ("/v2/other/tags/list", &login, "403", "DENIED"),
        ("/v2/public/tags/list", "", "200", "tags"),
        ("/v2/public/tags/list", ":", "200", "tags"),
        ("/apis", &login, "403", "system:anonymous"),
        ("/v2x", &login, "403", "system:anonymous"),
    ] {
        let response = get(&server, path, login).await;
        assert!(response[9..].starts_with(status) && response.contains(part), "{path} {login}: {response}");
        assert_eq!(response.contains("www-authenticate: Basic realm="), status == "401", "{path} {login}: {response}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_lists_a_referrer_at_once() {
    let trio = Trio::start().await;
    let client = admin(trio.server(0));
    let image = push(&client, "app", "1", b"layer").await;
    let media_type = "application/vnd.oci.image.manifest.v1+json";
    let manifest = json!({"schemaVersion": 2, "artifactType": "x/signature", "subject": {"digest": image}});
    let body = Some((media_type, manifest.to_string().into()));
    assert_eq!(client.request(Method::PUT, "/v2/app/manifests/signature", "*/*", body).await.unwrap().status, 201);
    for at in [2, 1, 0] {
        let index = admin(trio.server(at)).get(&format!("/v2/app/referrers/{image}")).await.unwrap();
        assert_eq!(index["manifests"][0]["artifactType"], "x/signature", "{at}: {index}");
    }
    trio.stop().await;
}
