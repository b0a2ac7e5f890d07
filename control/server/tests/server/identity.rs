//! Identities belong to keys: joining, renewal and revocation.

use crate::rig::{admin, anywhere, dial, request, start, until, with_certificate, with_token};
use crate::trio::{PATIENCE, Trio, acknowledged, answered, config, join, roles, shows, start_patiently};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dhow_client::{Client, ClientError};
use dhow_pki::token::{JoinToken, NODE_NAME, SINGLE_USE};
use dhow_pki::{Ca, Identity, San, Subject, Usage};
use dhow_quic::{Connection, Endpoint, StreamHeader, TUNNEL_PROTOCOL, Timing, Tls, Tunnel};
use dhow_server::{AuthenticationConfig, Config, Server, ServerError};
use dhow_state::{Expect, Key, Op, Txn};
use dhow_types::Time;
use futures_util::FutureExt;
use http::{Method, Request};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

const NODES: &str = "/api/v1/nodes";
const RENEW: &str = "/dhow/v1/renew";

pub(crate) fn now() -> Time {
    Time::from_secs(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs().try_into().unwrap())
}

/// A client with a new token for agents, whose Secret has these additional entries.
pub(crate) async fn joiner(server: &Server, entries: Value) -> Client {
    let token: JoinToken = server.create_join_token().await.unwrap().parse().unwrap();
    let path = format!("/api/v1/namespaces/kube-system/secrets/bootstrap-token-{}", token.id);
    assert_eq!(request(&admin(server), Method::PATCH, &path, Some(json!({"stringData": entries}))).await.0, 200);
    with_token(server, &token.bearer())
}

pub(crate) async fn join_as(joiner: &Client, name: &str) -> Result<Identity, ClientError> {
    let (csr, key_pem) = dhow_pki::new_csr(name).unwrap();
    let answer = joiner.create("/dhow/v1/join", &json!({"name": name, "csr": csr})).await?;
    Ok(Identity { cert_pem: answer["certificate"].as_str().unwrap().to_owned(), key_pem })
}

pub(crate) async fn register(server: &Server, identity: &Identity, name: &str) -> Result<Value, ClientError> {
    with_certificate(server, identity.clone()).create(NODES, &json!({"metadata": {"name": name}})).await
}

pub(crate) async fn renew(client: &Client, key_pem: &str) -> (u16, Value) {
    request(client, Method::POST, RENEW, Some(json!({"csr": dhow_pki::csr_for(key_pem, "x").unwrap()}))).await
}

pub(crate) async fn status_for(server: &Server, identity: &Identity, path: &str) -> u16 {
    request(&with_certificate(server, identity.clone()), Method::GET, path, None).await.0
}

async fn link(server: &Server, identity: &Identity) -> (Endpoint, Connection) {
    let Identity { cert_pem, key_pem } = identity.clone();
    let endpoint = Endpoint::bind(anywhere(), &Tls { ca_pem: server.ca_pem().to_owned(), cert_pem, key_pem }).unwrap();
    let connection = endpoint.connect(server.local_addr(), "dhow-control").await.unwrap();
    (endpoint, connection)
}

/// A watch on a connection of its own, which nothing reopens.
pub(crate) async fn watch(server: &Server, identity: &Identity) -> Incoming {
    let stream = TokioIo::new(dial(server, Some(identity), "h2").await);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let request = Request::get("https://localhost/api/v1/services?watch=1").body(Empty::<Bytes>::new()).unwrap();
    let response = sender.send_request(request).await.unwrap();
    assert_eq!(response.status(), 200);
    response.into_body()
}

/// A node's certificate as an earlier release issued it, without a record of its key.
fn released_identity(server: &Server, dir: &Path, name: &str) -> Identity {
    let ca = Ca::load(server.ca_pem(), &std::fs::read_to_string(dir.join("pki/ca.key")).unwrap()).unwrap();
    let subject = Subject { common_name: format!("system:node:{name}"), organizations: vec!["system:nodes".into()] };
    ca.issue(&subject, &[San::Dns(name.to_owned())], Usage::Both, now(), 3_600_000).unwrap()
}

fn dns_names(cert_pem: &str) -> Vec<String> {
    let text: String = cert_pem.lines().filter(|line| !line.starts_with('-')).collect();
    dhow_pki::dns_names_of(&STANDARD.decode(text).unwrap()).unwrap()
}

/// Connects as `inner`, through a tunnel that shows `outer`.
async fn tunnel(server: &Server, outer: Option<&Identity>, inner: &Identity) -> Option<(Connection, Tunnel, Endpoint)> {
    let Identity { cert_pem, key_pem } = inner.clone();
    let endpoint = Endpoint::bind(anywhere(), &Tls { ca_pem: server.ca_pem().to_owned(), cert_pem, key_pem }).unwrap();
    let stream = dial(server, outer, TUNNEL_PROTOCOL).await;
    let dialed = endpoint.connect_through(stream, server.local_addr(), "dhow-control", Timing::Usual).await;
    dialed.ok().map(|(connection, tunnel)| (connection, tunnel, endpoint))
}

#[tokio::test]
async fn tunnels_need_a_current_key_and_forward_only_for_members() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let node = join_as(&joiner(&server, json!({})).await, "n1").await.unwrap();
    register(&server, &node, "n1").await.unwrap();
    for outer in [None, Some(server.admin_identity())] {
        assert!(tunnel(&server, outer, &node).await.is_none());
    }
    let open = tunnel(&server, Some(&node), &node).await.unwrap();
    let is_forwarded = async |connection: &Connection| {
        let Ok(mut stream) = connection.open(&StreamHeader::Forward { node: "n1".to_owned() }).await else {
            return false;
        };
        timeout(PATIENCE, stream.read_u8()).await.unwrap().is_ok()
    };
    assert!(!is_forwarded(&open.0).await);

    let ca = Ca::load(server.ca_pem(), &std::fs::read_to_string(dir.path().join("pki/ca.key")).unwrap()).unwrap();
    let subject = Subject { common_name: "dhow:control:2".into(), organizations: vec!["dhow:control-nodes".into()] };
    let former_member = ca.issue(&subject, &[], Usage::Both, now(), 3_600_000).unwrap();
    let unlisted = tunnel(&server, Some(&node), &former_member).await.unwrap();
    assert!(!is_forwarded(&unlisted.0).await);

    assert!(!open.0.is_closed());
    admin(&server).delete("/dhow/v1/nodes/n1", None).await.unwrap();
    timeout(PATIENCE, open.0.closed()).await.unwrap();
    assert!(tunnel(&server, Some(&node), &node).await.is_none());
}

#[tokio::test]
async fn a_removed_node_loses_its_requests_watches_and_links() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let (admin, joiner) = (admin(&server), joiner(&server, json!({})).await);
    let (stolen, other) = (join_as(&joiner, "n1").await.unwrap(), join_as(&joiner, "n2").await.unwrap());
    register(&server, &stolen, "n1").await.unwrap();
    let (watch, open, other_link) =
        (watch(&server, &stolen).await, link(&server, &stolen).await, link(&server, &other).await);
    let relays_for = async |nodes: u8| {
        let line = format!("dhow_relay_nodes {nodes}\n");
        let page = async || admin.request(Method::GET, "/metrics", "*/*", None).await.unwrap().body;
        timeout(PATIENCE, async { while !String::from_utf8_lossy(&page().await).contains(&line) {} }).await.unwrap();
    };
    relays_for(2).await;

    admin.delete("/dhow/v1/nodes/n1", None).await.unwrap();
    let refused = with_certificate(&server, stolen.clone()).get("/api/v1/services").await.unwrap_err();
    assert!(refused.is(401) && refused.to_string().contains("is revoked"), "{refused}");
    assert_eq!(renew(&with_certificate(&server, stolen.clone()), &stolen.key_pem).await.0, 401);
    assert!(timeout(PATIENCE, watch.collect()).await.is_ok(), "the watch ends");
    timeout(PATIENCE, open.1.closed()).await.unwrap();
    timeout(PATIENCE, link(&server, &stolen).await.1.closed()).await.unwrap();
    relays_for(1).await;
    assert!(!other_link.1.is_closed());

    admin.delete("/api/v1/nodes/n1", None).await.unwrap();
    assert!(register(&server, &stolen, "n1").await.unwrap_err().is(401));
    register(&server, &join_as(&joiner, "n1").await.unwrap(), "n1").await.unwrap();
    assert!(admin.delete("/dhow/v1/nodes/n3", None).await.unwrap_err().is(404));
    server.stop().await;
    let server = start(dir.path()).await;
    assert_eq!(status_for(&server, &stolen, "/api/v1/services").await, 401);
    server.stop().await;
}

#[tokio::test]
async fn a_deleted_node_keeps_its_name_until_another_machine_takes_it() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let (admin, joiner) = (admin(&server), joiner(&server, json!({})).await);
    let [old, twin] = [(); 2].map(|()| released_identity(&server, dir.path(), "n1"));
    register(&server, &old, "n1").await.unwrap();
    assert_eq!(status_for(&server, &twin, "/api/v1/services").await, 401, "the first key has the name");
    assert!(join_as(&joiner, "n1").await.unwrap_err().is(409));
    admin.delete("/api/v1/nodes/n1", None).await.unwrap();
    assert_eq!(renew(&with_certificate(&server, old.clone()), &old.key_pem).await.0, 403);
    register(&server, &old, "n1").await.unwrap();

    admin.delete("/api/v1/nodes/n1", None).await.unwrap();
    let watch = watch(&server, &old).await;
    let new = join_as(&joiner, "n1").await.unwrap();
    assert!(timeout(PATIENCE, watch.collect()).await.is_ok(), "the watch ends");
    assert!(register(&server, &old, "n1").await.unwrap_err().is(401));
    register(&server, &new, "n1").await.unwrap();
    server.stop().await;
}

#[tokio::test]
async fn an_approved_request_adds_a_key_to_its_node() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let admin = admin(&server);
    let first = join_as(&joiner(&server, json!({})).await, "n1").await.unwrap();
    let requests = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    let spec = json!({"request": STANDARD.encode(include_str!("identity/node.csr")),
        "signerName": "kubernetes.io/kube-apiserver-client-kubelet", "usages": ["digital signature", "client auth"]});
    // An administrator's request is approved automatically.
    admin.create(requests, &json!({"metadata": {"name": "r"}, "spec": spec})).await.unwrap();
    until(&admin, &format!("{requests}/r"), |tree| tree["status"]["certificate"].is_string()).await;
    let record = dhow_state::Key::new(dhow_gate::keys::NODE_KEYS, "", "n1");
    let keys = server.replica().state().get(&record).unwrap().part("spec.keys");
    let second = dhow_pki::SigningRequest::parse(include_bytes!("identity/node.csr")).unwrap().key;
    assert_eq!(keys, json!([dhow_pki::KeyId::of_private_key(&first.key_pem).unwrap(), second]));
    server.stop().await;
}

#[tokio::test]
async fn only_the_certificate_of_the_connection_is_renewed() {
    let dir = tempfile::tempdir().unwrap();
    let token_file = dir.path().join("tokens.csv");
    std::fs::write(&token_file, "node,system:node:n1,,system:nodes\nadmin,kubernetes-admin,,system:masters\n").unwrap();
    let authentication = AuthenticationConfig { token_file: Some(token_file), ..AuthenticationConfig::default() };
    let config = Config { authentication, ..config(&dir.path().join("data"), "m1", anywhere()) };
    let server = Server::start(config).await.unwrap();
    let (identity, other_key) = (server.issue_node_identity("n1").unwrap(), dhow_pki::new_key().unwrap());
    register(&server, &identity, "n1").await.unwrap();
    let node = with_certificate(&server, identity.clone());
    for (client, key_pem, code, says) in [
        (&node, &identity.key_pem, 200, "BEGIN CERTIFICATE"),
        (&node, &other_key, 403, "for its own key"),
        (&admin(&server), &other_key, 403, "for its own key"),
        (&with_token(&server, "node"), &identity.key_pem, 403, "did not authenticate with a certificate"),
        (&with_token(&server, "admin"), &other_key, 403, "did not authenticate with a certificate"),
    ] {
        let (found, answer) = renew(client, key_pem).await;
        assert!(found == code && answer.to_string().contains(says), "{says}: {answer}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_node_gets_no_certificate_for_a_name_of_the_api_server() {
    let dir = tempfile::tempdir().unwrap();
    let tls_sans = vec!["api.example.test".to_owned()];
    let server = Server::start(Config { tls_sans, ..config(dir.path(), "m1", anywhere()) }).await.unwrap();
    let joiner = joiner(&server, json!({})).await;
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap().trim().to_lowercase();
    for (name, has_name) in [("n1.example.test", true), ("api.example.test", false), (&host, false)] {
        let identity = match join_as(&joiner, name).await {
            // This machine's hostname is reserved, or is no valid name.
            Err(error) if name == host && error.is(400) => continue,
            joined => joined.unwrap(),
        };
        register(&server, &identity, name).await.unwrap();
        let (_, renewed) = renew(&with_certificate(&server, identity.clone()), &identity.key_pem).await;
        for cert_pem in [&identity.cert_pem, renewed["certificate"].as_str().unwrap()] {
            assert_eq!(dns_names(cert_pem), Vec::from_iter(has_name.then_some(name)), "{name}");
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn a_token_can_be_for_one_name_and_for_one_use() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let named = joiner(&server, json!({NODE_NAME: "n1"})).await;
    let refused = join_as(&named, "n2").await.unwrap_err();
    assert!(refused.is(400) && refused.to_string().contains("was created for the node `n1`"), "{refused}");
    join_as(&named, "n1").await.unwrap();
    let once = joiner(&server, json!({SINGLE_USE: "true"})).await;
    assert!(join_as(&once, "no name").await.unwrap_err().is(400), "a refusal does not use it up");
    let joins = futures_util::future::join_all(["a", "b", "c", "d"].map(|name| join_as(&once, name))).await;
    let refusals = joins.iter().filter(|join| join.as_ref().is_err_and(|error| error.is(401))).count();
    assert_eq!((joins.iter().flatten().count(), refusals), (1, 3), "{joins:?}");
    server.stop().await;
}

#[tokio::test]
async fn a_spent_token_only_repeats_its_own_join() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let token: JoinToken = server.create_join_token().await.unwrap().parse().unwrap();
    let secret = format!("/api/v1/namespaces/kube-system/secrets/bootstrap-token-{}", token.id);
    let patch = json!({"stringData": {SINGLE_USE: "true"}});
    assert_eq!(request(&admin(&server), Method::PATCH, &secret, Some(patch)).await.0, 200);
    let once = with_token(&server, &token.bearer());
    let (csr, key_pem) = dhow_pki::new_csr("n1").unwrap();
    let ask =
        async |client: &Client, name: &str| client.create("/dhow/v1/join", &json!({"name": name, "csr": csr})).await;
    let overlapping = tokio::join!(ask(&once, "n1"), ask(&once, "n1"));
    assert!(overlapping.0.is_ok() && overlapping.1.is_ok(), "{overlapping:?}");
    assert!(admin(&server).get(&secret).await.unwrap_err().is(404));
    assert!(join_as(&once, "n1").await.unwrap_err().is(401), "another key");
    assert!(ask(&once, "n2").await.unwrap_err().is(401), "another name");
    assert!(once.get("/api").await.unwrap_err().is(401), "another path");
    let wrong = with_token(&server, &format!("{}.0123456789abcdef", token.id));
    assert!(ask(&wrong, "n1").await.unwrap_err().is(401), "another secret");
    let cert_pem = ask(&once, "n1").await.unwrap()["certificate"].as_str().unwrap().to_owned();
    register(&server, &Identity { cert_pem, key_pem }, "n1").await.unwrap();
    admin(&server).delete("/dhow/v1/nodes/n1", None).await.unwrap();
    assert!(ask(&once, "n1").await.unwrap_err().is(401), "a revoked key");
    server.stop().await;
}

/// Proposes a ConfigMap to a leader in each early term, without the mark of a witness. Returns when the stream has ended.
async fn propose(to: &Server, identity: &Identity, cluster: [u8; 16], sender: u64) {
    let (_endpoint, connection) = link(to, identity).await;
    let mut stream = connection.open(&StreamHeader::Raft { cluster }).await.unwrap();
    let key = Key::new("configmaps", "default", "by-witness");
    let value = json!({"metadata": {"namespace": "default", "name": "by-witness"}}).to_string().into();
    let txn = Txn::one(Op::Put { key, value, expect: Expect::Any, expires: None }).encode();
    let (mut all, length) = (Vec::<u8>::new(), |bytes: &[u8]| u32::try_from(bytes.len()).unwrap());
    for term in 1..8 {
        let words = [sender, term, 1, 1, 1].map(u64::to_le_bytes).concat();
        let message = [&[2_u8][..], &words, &[0], &length(&txn).to_le_bytes(), &txn].concat();
        all.extend(length(&message).to_be_bytes().into_iter().chain(message));
    }
    all.extend([0xff_u8; 4]);
    stream.write_all(&all).await.unwrap();
    assert!(timeout(PATIENCE, stream.read_u8()).await.unwrap().is_err());
}

/// Tells a member over a link with this certificate, in the name of `sender`, that it was removed. Returns when the member
/// has read that.
async fn announce_removal(to: &Server, identity: &Identity, cluster: [u8; 16], sender: u64) {
    let (_endpoint, connection) = link(to, identity).await;
    let mut stream = connection.open(&StreamHeader::Raft { cluster }).await.unwrap();
    let words = [sender, 1 << 40, 1 << 40, 1 << 40].map(u64::to_le_bytes).concat();
    // The length of the next message is over the limit, which ends the stream.
    stream.write_all(&[&33_u32.to_be_bytes()[..], &[7], &words, &[0xff; 4]].concat()).await.unwrap();
    assert!(timeout(PATIENCE, stream.read_u8()).await.unwrap().is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_witness_is_neither_served_nor_heard() {
    let dirs: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let first = Server::start(config(dirs[0].path(), "m1", anywhere())).await.unwrap();
    let second = join(&first, dirs[1].path(), "m2", false).await.unwrap();
    let witness = join(&first, dirs[2].path(), "m3", true).await.unwrap();
    let read = |name: &str| std::fs::read_to_string(dirs[2].path().join(name)).unwrap();
    let own = Identity { cert_pem: read("pki/server.crt"), key_pem: read("pki/server.key") };
    let its_admin = witness.admin_identity().clone();
    let file: Value = serde_json::from_str(&read("member.json")).unwrap();
    let cluster = u128::from_str_radix(file["cluster"].as_str().unwrap(), 16).unwrap().to_be_bytes();
    let trio = Trio { servers: vec![Some(first), Some(second), Some(witness)], dirs };
    trio.until(0, "all vote", |list| roles(list).iter().filter(|role| *role != "learner").count() == 3).await;
    let is_unmoved = async |name: &str| {
        acknowledged(trio.server(0), name).await;
        shows(trio.server(1), name).await;
        trio.server(1).removed().now_or_never().is_none()
    };
    announce_removal(trio.server(1), &own, cluster, 1).await;
    assert!(is_unmoved("forged").await, "a member cannot speak for another");
    propose(trio.server(0), &own, cluster, 3).await;
    assert!(is_unmoved("proposed").await);
    let proposed = admin(trio.server(0)).get("/api/v1/namespaces/default/configmaps/by-witness").await;
    assert!(proposed.unwrap_err().is(404), "a witness proposes no writes");
    let (_endpoint, connection) = link(trio.server(1), &own).await;
    let mut snapshot = connection.open(&StreamHeader::Snapshot { cluster }).await.unwrap();
    assert!(timeout(PATIENCE, snapshot.read_u8()).await.unwrap().is_err(), "its snapshot is not even read");
    connection.close();

    let client = with_certificate(trio.server(0), its_admin.clone());
    answered("the removal", async || client.delete("/dhow/v1/members/m3", None).await).await.unwrap();
    timeout(PATIENCE, trio.server(2).removed()).await.unwrap();
    assert!(is_unmoved("removed").await);
    for (identity, at) in [(&own, 0), (&own, 1), (&its_admin, 0), (&its_admin, 1)] {
        let client = with_certificate(trio.server(at), identity.clone());
        let refused = answered("a backup", async || client.get("/dhow/v1/backup").await).await.unwrap_err();
        assert!(refused.is(401), "{refused}");
    }
    until(&admin(trio.server(1)), "/dhow/v1/members/records", |records| records["removed"] == json!([3])).await;
    announce_removal(trio.server(1), &own, cluster, 3).await;
    assert!(is_unmoved("after").await, "a removed member is not heard");
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_witness_loses_its_kubeconfig_and_a_member_without_its_key_is_lost() {
    let dirs: Vec<_> = (0..4).map(|_| tempfile::tempdir().unwrap()).collect();
    let first = Server::start(config(dirs[0].path(), "m1", anywhere())).await.unwrap();
    let second = join(&first, dirs[1].path(), "m2", false).await.unwrap();
    let witness = join(&first, dirs[2].path(), "m3", true).await.unwrap();
    let old_admin = witness.admin_identity().clone();
    let mut trio = Trio { servers: vec![Some(first), Some(second), Some(witness)], dirs };
    trio.until(0, "all vote", |list| roles(list).iter().filter(|role| *role != "learner").count() == 3).await;
    trio.servers[2].take().unwrap().stop().await;
    acknowledged(trio.server(0), "without-the-witness").await;
    trio.servers[2] = Some(join(trio.server(0), trio.dirs[3].path(), "m3", true).await.unwrap());
    acknowledged(trio.server(0), "replaced").await;
    assert_eq!(status_for(trio.server(0), &old_admin, "/version").await, 401);
    assert_eq!(status_for(trio.server(0), trio.server(2).admin_identity(), "/version").await, 200);

    let (dir, bind) = (trio.dirs[1].path().to_owned(), trio.server(1).local_addr());
    trio.servers[1].take().unwrap().stop().await;
    dhow_files::mirrored::remove(&dir.join("pki/server.key")).unwrap();
    let lost = start_patiently(config(&dir, "m2", bind)).await.err().unwrap();
    let ServerError::Lost { rebuild, .. } = &lost else { panic!("{lost}") };
    assert!(lost.to_string().contains("server.key") && !rebuild.has_certificate, "{lost}");
    trio.stop().await;
}

#[tokio::test]
async fn no_definition_exposes_the_records_of_the_control_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let admin = admin(&server);
    for plural in ["certificates", "claims", "clusters", "images", "members", "nodekeys", "revokedkeys", "things"] {
        let version =
            json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
        let definition = json!({"metadata": {"name": format!("{plural}.dhow.dev")}, "spec": {"group": "dhow.dev",
            "scope": "Cluster", "names": {"plural": plural, "kind": "Thing"}, "versions": [version]}});
        let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        let (code, answer) = request(&admin, Method::POST, path, Some(definition)).await;
        assert_eq!(code, if plural == "things" { 201 } else { 403 }, "{answer}");
    }
    server.stop().await;
}

#[tokio::test]
async fn an_old_ca_is_renewed_with_its_key() {
    const YEAR_MS: u64 = 365 * 24 * 3_600_000;
    let dir = tempfile::tempdir().unwrap();
    let old = Ca::create("dhow-ca", now() - 11 * YEAR_MS).unwrap();
    std::fs::create_dir(dir.path().join("pki")).unwrap();
    std::fs::write(dir.path().join("pki/ca.crt"), old.cert_pem()).unwrap();
    std::fs::write(dir.path().join("pki/ca.key"), old.key_pem().unwrap()).unwrap();
    let server = start(dir.path()).await;
    let served = admin(&server).request(Method::GET, "/cacerts", "*/*", None).await.unwrap().body;
    let renewed = std::str::from_utf8(&served).unwrap();
    assert!(dhow_pki::certificate_info_pem(renewed).unwrap().not_after > now() + 9 * YEAR_MS);
    assert!(server.admin_kubeconfig().contains(&STANDARD.encode(renewed)));
    // A member that knows only the new certificate and one that started with the old one trust each other.
    let other_dir = tempfile::tempdir().unwrap();
    let other = join(&server, other_dir.path(), "m2", false).await.unwrap();
    assert_eq!(other.ca_pem(), renewed);
    acknowledged(&other, "renewed").await;
    other.stop().await;
    server.stop().await;
}
