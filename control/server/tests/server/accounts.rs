//! Service account tokens: issuing, using and reviewing them, and their invalidation when the bound object is deleted.

use crate::rig::{admin, dial, nobody, node, start, with_token};
use crate::trio::{answered, created, join};
use dhow_client::Client;
use dhow_server::Server;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";
const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const PODS: &str = "/api/v1/namespaces/default/pods";
const WHO: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
const REVIEWS: &str = "/apis/authentication.k8s.io/v1/tokenreviews";
const MAY_I: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
const MAY_THEY: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";

async fn ask(client: &Client, account: &str, spec: Value) -> Value {
    client.create(&format!("{ACCOUNTS}/{account}/token"), &json!({"spec": spec})).await.unwrap()
}

fn token(answer: &Value) -> String {
    answer["status"]["token"].as_str().unwrap().to_owned()
}

async fn review(client: &Client, spec: Value) -> Value {
    client.create(REVIEWS, &json!({"spec": spec})).await.unwrap()["status"].clone()
}

#[tokio::test]
async fn a_token_speaks_for_its_account_and_opens_next_to_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let admin = admin(&server);
    let account = admin.create(ACCOUNTS, &json!({"metadata": {"name": "web"}})).await.unwrap();
    let answer = ask(&admin, "web", json!({"expirationSeconds": 1200})).await;
    assert_eq!(answer["spec"], json!({"expirationSeconds": 1200, "audiences": [ISSUER]}));

    let holder = with_token(&server, &token(&answer));
    let who = holder.create(WHO, &json!({})).await.unwrap();
    assert_eq!(
        (&who["kind"], &who["status"]["userInfo"]["uid"]),
        (&json!("SelfSubjectReview"), &account["metadata"]["uid"])
    );
    assert_eq!(who["status"]["userInfo"]["username"], "system:serviceaccount:default:web");
    let keys = holder.get("/openid/v1/jwks").await.unwrap();
    assert_eq!((&keys["keys"][0]["kty"], &keys["keys"][0]["alg"]), (&json!("EC"), &json!("ES256")));
    let discovery = holder.get("/.well-known/openid-configuration").await.unwrap();
    let keys = format!("{ISSUER}/openid/v1/jwks");
    assert_eq!((&discovery["issuer"], &discovery["jwks_uri"]), (&json!(ISSUER), &json!(keys)), "where pods reach them");
    assert!(holder.get("/apis").await.is_ok() && holder.get("/version").await.is_ok());
    for path in [PODS, "/api/v1/namespaces/default/secrets", "/dhow/v1/backup", "/v2/_catalog"] {
        assert!(holder.get(path).await.unwrap_err().is(403), "{path}");
    }
    // `kubectl auth can-i` asks so.
    let list = json!({"resourceAttributes": {"verb": "list", "resource": "pods", "namespace": "default"}});
    for (client, may) in [(&holder, false), (&admin, true)] {
        let answer = client.create(MAY_I, &json!({"spec": list})).await.unwrap();
        assert_eq!((&answer["kind"], &answer["status"]), (&"SelfSubjectAccessReview".into(), &json!({"allowed": may})));
    }
    let of_web = json!({"spec": {"user": "system:serviceaccount:default:web", "resourceAttributes": {"verb": "list"}}});
    assert_eq!(admin.create(MAY_THEY, &of_web).await.unwrap()["status"], json!({"allowed": false}));
    assert!(holder.create(MAY_THEY, &of_web).await.unwrap_err().is(403), "others are not asked about");
    let more = holder.create(&format!("{ACCOUNTS}/web/token"), &json!({"spec": {}})).await;
    assert!(more.unwrap_err().is(403), "a token is no way to another");

    // The key is the cluster's, not the process's.
    server.stop().await;
    let server = start(dir.path()).await;
    let holder = with_token(&server, &token(&answer));
    assert!(holder.create(WHO, &json!({})).await.is_ok());
    let admin = self::admin(&server);
    admin.delete(&format!("{ACCOUNTS}/web"), None).await.unwrap();
    assert!(holder.create(WHO, &json!({})).await.unwrap_err().is(401));
    admin.create(ACCOUNTS, &json!({"metadata": {"name": "web"}})).await.unwrap();
    assert!(holder.create(WHO, &json!({})).await.unwrap_err().is(401), "one of the same name is another account");
    server.stop().await;
}

/// The status of the answer to a GET by the administrator, who asks to be taken for somebody else.
async fn status_as(server: &Server, user: &str, path: &str) -> String {
    let mut stream = dial(server, Some(server.admin_identity()), "http/1.1").await;
    let head = format!("GET {path} HTTP/1.1\r\nHost: x\r\nImpersonate-User: {user}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut answer = [0; 12];
    stream.read_exact(&mut answer).await.unwrap();
    String::from_utf8_lossy(&answer["HTTP/1.1 ".len()..]).into_owned()
}

#[tokio::test]
async fn a_role_counts_from_the_next_request_on() {
    const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let admin = admin(&server);
    admin.create(ACCOUNTS, &json!({"metadata": {"name": "web"}})).await.unwrap();
    let holder = with_token(&server, &token(&ask(&admin, "web", json!({})).await));
    let binding = json!({
        "metadata": {"name": "web"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "ServiceAccount", "name": "web"}],
    });
    for _ in 0..2 {
        assert!(holder.get(PODS).await.unwrap_err().is(403));
        assert_eq!(status_as(&server, "system:serviceaccount:default:web", PODS).await, "403");
        admin.create(BINDINGS, &binding).await.unwrap();
        holder.get(PODS).await.unwrap();
        assert_eq!(status_as(&server, "system:serviceaccount:default:web", PODS).await, "200");
        assert_eq!(status_as(&server, "jane", PODS).await, "403");
        assert!(holder.create(BINDINGS, &binding).await.unwrap_err().is(403));
        admin.delete(&format!("{BINDINGS}/web"), None).await.unwrap();
    }
    server.stop().await;
}

#[tokio::test]
async fn a_review_says_for_whom_and_to_whom_a_token_speaks() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let admin = admin(&server);
    admin.create(ACCOUNTS, &json!({"metadata": {"name": "web"}})).await.unwrap();
    let vault = token(&ask(&admin, "web", json!({"audiences": ["vault", "bank"]})).await);
    let status = review(&admin, json!({"token": vault, "audiences": ["vault"]})).await;
    assert_eq!((&status["authenticated"], &status["audiences"]), (&json!(true), &json!(["vault"])));
    assert_eq!(status["user"]["groups"][1], "system:serviceaccounts:default");
    for (spec, want) in [
        (json!({"token": vault}), "invalid bearer token: token audiences [\"vault\" \"bank\"] is invalid"),
        (json!({"token": format!("{vault}x"), "audiences": ["vault"]}), "invalid bearer token"),
        (json!({"token": "nonsense"}), "invalid bearer token"),
    ] {
        let status = review(&admin, spec).await;
        assert!(status["authenticated"].is_null() && status["error"].as_str().unwrap().starts_with(want), "{status}");
    }
    assert!(admin.create(REVIEWS, &json!({"spec": {}})).await.unwrap_err().is(400));
    // What is meant for others opens nothing here.
    assert!(with_token(&server, &vault).create(WHO, &json!({})).await.unwrap_err().is(401));
    assert!(nobody(&server).create(WHO, &json!({})).await.unwrap_err().is(403));
    let who = admin.create(WHO, &json!({})).await.unwrap();
    assert_eq!(
        who["status"]["userInfo"],
        json!({"username": "kubernetes-admin", "groups": ["system:masters", "system:authenticated"]})
    );
    server.stop().await;
}

#[tokio::test]
async fn a_node_has_tokens_for_its_pods_and_they_end_with_the_pod() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let admin = admin(&server);
    admin.create(ACCOUNTS, &json!({"metadata": {"name": "web"}})).await.unwrap();
    let projected = json!([{"serviceAccountToken": {"path": "token"}}]);
    let pod = json!({"metadata": {"name": "p"}, "spec": {
        "nodeName": "n1", "serviceAccountName": "web", "containers": [{"name": "c", "image": "i"}],
        "volumes": [{"name": "v", "projected": {"sources": projected}}],
    }});
    let pod = admin.create(PODS, &pod).await.unwrap();
    let bound = json!({"boundObjectRef": {
        "apiVersion": "v1", "kind": "Pod", "name": "p", "uid": pod["metadata"]["uid"],
    }});
    let (mine, other) = (node(&server, "n1"), node(&server, "n2"));
    let refused = other.create(&format!("{ACCOUNTS}/web/token"), &json!({"spec": bound})).await;
    assert!(refused.unwrap_err().is(403));
    let answer = ask(&mine, "web", bound).await;
    let holder = with_token(&server, &token(&answer));
    let who = holder.create(WHO, &json!({})).await.unwrap();
    let extra = &who["status"]["userInfo"]["extra"];
    assert_eq!(extra["authentication.kubernetes.io/pod-uid"], json!([pod["metadata"]["uid"]]));
    assert_eq!(extra["authentication.kubernetes.io/node-name"], json!(["n1"]));
    let now = json!({"gracePeriodSeconds": 0});
    admin.delete(&format!("{PODS}/p"), Some(&now)).await.unwrap();
    assert!(holder.create(WHO, &json!({})).await.unwrap_err().is(401));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_one_member_has_signed_another_believes() {
    let (dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let first = start(dir.path()).await;
    let second = join(&first, other_dir.path(), "m2", false).await.unwrap();
    let path = format!("{ACCOUNTS}/web/token");
    created(&first, ACCOUNTS, &json!({"metadata": {"name": "web"}})).await;
    for (signs, believes) in [(&first, &second), (&second, &first)] {
        let signer = admin(signs);
        let answer = answered(&path, async || signer.create(&path, &json!({"spec": {}})).await).await.unwrap();
        let holder = with_token(believes, &token(&answer));
        let who = answered(WHO, async || holder.create(WHO, &json!({})).await).await.unwrap();
        assert_eq!(who["status"]["userInfo"]["username"], "system:serviceaccount:default:web");
    }
    second.stop().await;
    first.stop().await;
}
