//! Expiry and renewal of certificates.

use crate::rig::{admin, anywhere, with_certificate, with_token};
use crate::trio::config;
use dhow_client::Client;
use dhow_server::{Config, Join, Server};
use http::Method;
use serde_json::json;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_renew_while_the_server_runs_and_a_node_that_overslept_gets_a_fresh_one() {
    let dir = tempfile::tempdir().unwrap();
    // As short as a busy machine lets it be: what is issued here must be used before it is over.
    let life = Duration::from_secs(10);
    let server =
        Server::start(Config { certificate_life: life, ..config(dir.path(), "m1", anywhere()) }).await.unwrap();
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}});
    admin(&server).create("/api/v1/nodes", &node).await.unwrap();
    let (known, gone) = (server.issue_node_identity("n1").unwrap(), server.issue_node_identity("n2").unwrap());
    let old = admin(&server);
    // When the node's certificate is over, so are those that were made before it.
    let over = async {
        while with_certificate(&server, known.clone()).get("/api/v1/nodes/n1").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::time::timeout(life * 3, over).await.expect("a certificate ends");
    let csr = json!({"csr": dhow_pki::csr_for(&known.key_pem, "n1").unwrap()}).to_string();
    let renew = async |client: &Client| {
        client.json(Method::POST, "/dhow/v1/renew", Some(("application/json", csr.clone().into()))).await
    };
    // The handshakes show that the server's own certificate is a fresh one.
    let sleeper = with_certificate(&server, known.clone());
    assert!(sleeper.get("/api/v1/pods").await.unwrap_err().is(403));
    let fresh = renew(&sleeper).await.unwrap();
    assert!(renew(&with_certificate(&server, gone)).await.unwrap_err().is(403), "nobody knows that node any more");
    assert!(old.get("/api/v1/pods").await.unwrap_err().is(401), "an administrator's is not let through");
    let identity = dhow_pki::Identity { cert_pem: fresh["certificate"].as_str().unwrap().to_owned(), ..known };
    with_certificate(&server, identity).get("/api/v1/nodes").await.unwrap();
    server.stop().await;
}

#[tokio::test]
async fn a_token_does_not_take_a_nodes_place() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(config(dir.path(), "m1", anywhere())).await.unwrap();
    let admin = admin(&server);
    let token: dhow_pki::token::JoinToken = server.create_join_token().await.unwrap().parse().unwrap();
    let joiner = with_token(&server, &token.bearer());
    let (csr, _key) = dhow_pki::new_csr("n1").unwrap();
    let body = json!({"name": "n1", "csr": csr}).to_string();
    let ask =
        async || joiner.json(Method::POST, "/dhow/v1/join", Some(("application/json", body.clone().into()))).await;
    ask().await.unwrap();
    // It has not registered yet: who was interrupted may ask again.
    ask().await.unwrap();
    admin.create("/api/v1/nodes", &json!({"metadata": {"name": "n1"}})).await.unwrap();
    let refused = ask().await.unwrap_err();
    assert!(refused.is(409) && refused.to_string().contains("kubectl delete node n1"), "{refused}");
    admin.delete("/api/v1/nodes/n1", None).await.unwrap();
    ask().await.unwrap();
    let certificates = admin.get("/dhow/v1/certificates").await.unwrap();
    let names: Vec<&str> =
        certificates["certificates"].as_array().unwrap().iter().map(|one| one["name"].as_str().unwrap()).collect();
    for name in ["dhow-ca", "system:node:n1", "dhow:control:1"] {
        assert!(names.contains(&name), "{name} in {names:?}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_api_server_can_be_reached_by_the_names_that_were_asked_for() {
    let (dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let tls_sans = vec!["api.example.test".to_owned(), "192.0.2.7".to_owned()];
    let server = Server::start(Config { tls_sans, ..config(dir.path(), "m1", anywhere()) }).await.unwrap();
    let tls = dhow_pki::client_config(server.ca_pem(), None, &["http/1.1"]).unwrap();
    let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new(tls));
    let is_known = async |server: &Server, name: &'static str| {
        let socket = tokio::net::TcpStream::connect(server.local_addr()).await.unwrap();
        connector.connect(name.try_into().unwrap(), socket).await.is_ok()
    };
    for (name, expected) in [("api.example.test", true), ("192.0.2.7", true), ("127.0.0.1", true), ("192.0.2.8", false)]
    {
        assert_eq!(is_known(&server, name).await, expected, "{name}");
    }
    // Others make a witness's certificate.
    let token = server.create_member_token(Some("m2")).await.unwrap();
    let join = Some(Join { server: server.url(), token });
    let asked = Config {
        join,
        witness: true,
        tls_sans: vec!["witness.example.test".to_owned()],
        ..config(other_dir.path(), "m2", anywhere())
    };
    let witness = Server::start(asked).await.unwrap();
    assert!(is_known(&witness, "witness.example.test").await && !is_known(&witness, "api.example.test").await);
    witness.stop().await;
    server.stop().await;
    let tls_sans = vec!["no name".to_owned()];
    let refused = Server::start(Config { tls_sans, ..config(dir.path(), "m1", anywhere()) }).await.err().unwrap();
    assert!(refused.to_string().contains("`no name` is neither"), "{refused}");
}
