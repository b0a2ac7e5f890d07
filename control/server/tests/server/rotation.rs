//! Rotation of the CA and of the key that signs service account tokens.

use crate::identity::{join_as, joiner, now, register, renew, status_for, watch};
use crate::rig::{admin, anywhere, get, nobody, request, start, until, with_certificate, with_token};
use crate::trio::PATIENCE;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_client::Client;
use dhow_pki::{Ca, Identity, San, Subject, Usage};
use dhow_quic::{Endpoint, Tls};
use dhow_server::Server;
use http::Method;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use std::path::Path;
use tokio::time::timeout;

const SERVICES: &str = "/api/v1/services";

async fn rotate(client: &Client, step: &str) -> (u16, String) {
    let (code, status) = request(client, Method::POST, &format!("/dhow/v1/rotation/{step}"), None).await;
    (code, status["message"].as_str().unwrap_or_default().to_owned())
}

/// Finishes the rotation of the CA, and returns an administrator of the new one.
async fn finish(server: &Server) -> Client {
    let admin = with_certificate(server, renewed(server, server.admin_identity()).await);
    timeout(PATIENCE, async { while rotate(&admin, "ca/finish").await.0 != 200 {} }).await.unwrap();
    admin
}

async fn renewed(server: &Server, identity: &Identity) -> Identity {
    let (code, answer) = renew(&with_certificate(server, identity.clone()), &identity.key_pem).await;
    assert_eq!(code, 200, "{answer}");
    Identity { cert_pem: answer["certificate"].as_str().unwrap().to_owned(), key_pem: identity.key_pem.clone() }
}

/// A certificate by someone who has copied the founding CA's key.
fn forged(dir: &Path, key_pem: &str, name: &str, group: &str) -> Identity {
    let read = |file: &str| std::fs::read_to_string(dir.join("pki").join(file)).unwrap();
    let ca = Ca::load(&read("ca.crt"), &read("ca.key")).unwrap();
    let subject = Subject { common_name: name.to_owned(), organizations: vec![group.to_owned()] };
    ca.issue_for(key_pem, &subject, &[San::Dns("dhow-control".to_owned())], Usage::Both, now(), 3_600_000).unwrap()
}

#[tokio::test]
async fn the_key_of_a_replaced_ca_gives_no_access() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let node = join_as(&joiner(&server, json!({})).await, "n1").await.unwrap();
    register(&server, &node, "n1").await.unwrap();
    admin(&server).create("/api/v1/nodes", &json!({"metadata": {"name": "unrecorded"}})).await.unwrap();
    let key = dhow_pki::new_key().unwrap();
    let thief = forged(dir.path(), &key, "kubernetes-admin", "system:masters");

    assert_eq!(rotate(&admin(&server), "ca/begin").await.0, 200);
    assert_eq!(status_for(&server, &thief, SERVICES).await, 200, "both CAs are trusted during the overlap");
    let open = watch(&server, &thief).await;
    finish(&server).await;

    assert!(timeout(PATIENCE, open.collect()).await.is_ok(), "the watch ends");
    for (name, group) in [
        ("kubernetes-admin", "system:masters"),
        ("ann", "developers"),
        ("system:node:n1", "system:nodes"),
        ("system:node:unrecorded", "system:nodes"),
        ("dhow:control:1", "dhow:control-nodes"),
    ] {
        let identity = forged(dir.path(), &key, name, group);
        assert_eq!(status_for(&server, &identity, SERVICES).await, 401, "{name}");
        assert_eq!(renew(&with_certificate(&server, identity), &key).await.0, 401, "{name}");
    }
    // Together with a node's key, it must not yield a certificate for a control node's name.
    let with_name = forged(dir.path(), &node.key_pem, "system:node:n1", "system:nodes");
    let cert_pem = renewed(&server, &with_name).await.cert_pem;
    let leaf: String = cert_pem.lines().skip(1).take_while(|line| !line.starts_with('-')).collect();
    assert_eq!(dhow_pki::dns_names_of(&STANDARD.decode(leaf).unwrap()).unwrap(), ["n1"]);

    let Identity { cert_pem, key_pem } = node;
    let endpoint = Endpoint::bind(anywhere(), &Tls { ca_pem: server.ca_pem().to_owned(), cert_pem, key_pem }).unwrap();
    // The client's handshake may end before the server has refused its certificate.
    if let Ok(link) = endpoint.connect(server.local_addr(), "dhow-control").await {
        timeout(PATIENCE, link.closed()).await.unwrap();
    }
    server.stop().await;
}

#[tokio::test]
async fn a_node_that_missed_a_rotation_can_only_renew() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let node = join_as(&joiner(&server, json!({})).await, "n1").await.unwrap();
    register(&server, &node, "n1").await.unwrap();
    assert_eq!(rotate(&admin(&server), "ca/begin").await.0, 200);
    let admin = finish(&server).await;

    assert_eq!(status_for(&server, &node, SERVICES).await, 403);
    assert_eq!(status_for(&server, &renewed(&server, &node).await, SERVICES).await, 200);
    let bundle = admin.request(Method::GET, "/cacerts", "*/*", None).await.unwrap().body;
    let bundle = std::str::from_utf8(&bundle).unwrap();
    assert!(!bundle.contains(server.ca_pem()));
    for (path, key) in [
        ("/api/v1/namespaces/default/configmaps/kube-root-ca.crt", "ca.crt"),
        ("/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication", "client-ca-file"),
    ] {
        until(&admin, path, |map| map["data"][key] == bundle).await;
    }
    server.stop().await;
}

#[tokio::test]
async fn steps_out_of_order_or_without_permission_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let admin = admin(&server);
    let node = with_certificate(&server, join_as(&joiner(&server, json!({})).await, "n1").await.unwrap());
    for (client, step, code, part) in [
        (&nobody(&server), "ca/begin", 403, ""),
        (&node, "ca/begin", 403, ""),
        (&node, "token-key/begin", 403, ""),
        (&admin, "ca/finish", 409, "no rotation is in progress"),
        (&admin, "token-key/finish", 409, "no rotation is in progress"),
        (&admin, "ca/begin", 200, ""),
        (&admin, "token-key/begin", 200, ""),
        (&admin, "ca/begin", 409, "a rotation is in progress"),
        (&admin, "token-key/begin", 409, "a rotation is in progress"),
        (&admin, "ca/finish", 409, "your certificate is from the previous CA"),
    ] {
        let (got, message) = rotate(client, step).await;
        assert!(got == code && message.contains(part), "{step}: {got} {message}");
    }
    server.stop().await;
}

#[tokio::test]
async fn tokens_of_a_replaced_key_are_valid_only_during_the_overlap() {
    const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let admin = admin(&server);
    admin.create(ACCOUNTS, &json!({"metadata": {"name": "robot"}})).await.unwrap();
    let token = async || {
        let answer = admin.create(&format!("{ACCOUNTS}/robot/token"), &json!({"spec": {}})).await.unwrap();
        answer["status"]["token"].as_str().unwrap().to_owned()
    };
    let status = async |token: &str| request(&with_token(&server, token), Method::GET, "/api", None).await.0;
    let key_ids = async || -> Vec<Value> {
        let keys = get(&admin, "/openid/v1/jwks").await;
        keys["keys"].as_array().unwrap().iter().map(|key| key["kid"].clone()).collect()
    };
    let (old, before) = (token().await, key_ids().await);

    assert_eq!(rotate(&admin, "token-key/begin").await.0, 200);
    let (new, during) = (token().await, key_ids().await);
    assert_eq!([status(&old).await, status(&new).await], [200, 200]);
    assert_eq!(during[1..], before[..]);

    assert_eq!(rotate(&admin, "token-key/finish").await.0, 200);
    assert_eq!([status(&old).await, status(&new).await], [401, 200]);
    assert_eq!(key_ids().await, during[..1]);
    server.stop().await;
}
