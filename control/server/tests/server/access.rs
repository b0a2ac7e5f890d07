//! Authentication, authorization, fairness and the audit log.

use crate::rig::{CONFIG_MAPS, admin, anywhere, config_map, nobody, node, start, with_certificate, with_token};
use crate::trio::{Trio, acknowledged, answered, config, created, shows};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dhow_client::{Client, Method, PatchType};
use dhow_pki::{Ca, Identity, PublicKey, San, Subject, TokenKey, Usage};
use dhow_server::{AuditConfig, AuthenticationConfig, Config, OidcConfig, Server};
use dhow_types::Time;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
const LEVELS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations";
const SCHEMAS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas";

fn now_s() -> i64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs() as i64
}

async fn bind(admin: &Client, role: &str, user: &str) {
    let binding = json!({
        "metadata": {"name": format!("{user}-{role}")},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
        "subjects": [{"kind": "User", "name": user}],
    });
    admin.create(BINDINGS, &binding).await.unwrap();
}

async fn put(client: &Client, path: &str, tree: &Value) -> Result<Value, dhow_client::ClientError> {
    client.json(Method::PUT, path, Some(("application/json", tree.to_string().into()))).await
}

/// Looks until the object is as wanted.
async fn until(client: &Client, path: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    answered(path, async || {
        loop {
            let found = client.get(path).await?;
            if wanted(&found) {
                return Ok(found);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await
    .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_approved_request_gives_a_certificate_that_roles_count_for() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let admin = admin(&server);
    let (csr, key_pem) = dhow_pki::new_csr("jane").unwrap();
    let request = |name: &str, pem: &str, signer: &str| {
        json!({"metadata": {"name": name}, "spec": {
            "request": STANDARD.encode(pem), "signerName": signer, "usages": ["client auth"], "username": "somebody"}})
    };
    let signer = "kubernetes.io/kube-apiserver-client";
    let mut made = admin.create(REQUESTS, &request("jane", &csr, signer)).await.unwrap();
    assert_eq!(made["spec"]["username"], "kubernetes-admin", "nobody asks for somebody else");
    let refused = admin.create(REQUESTS, &request("x", "no request", signer)).await.unwrap_err();
    assert!(refused.is(422) && refused.to_string().contains("spec.request"), "{refused}");

    // Whoever may change requests needs leave for their signer, too.
    let rule = json!([{"apiGroups": ["certificates.k8s.io"], "verbs": ["*"],
        "resources": ["certificatesigningrequests", "certificatesigningrequests/approval"]}]);
    let role = json!({"metadata": {"name": "approver"}, "rules": rule});
    admin.create("/apis/rbac.authorization.k8s.io/v1/clusterroles", &role).await.unwrap();
    bind(&admin, "approver", "joe").await;
    let joe = Subject { common_name: "joe".to_owned(), organizations: vec![] };
    let joe = with_certificate(&server, issue(&server, dir.path(), &joe));
    made["status"]["conditions"] = json!([{"type": "Approved", "status": "True", "reason": "r", "message": "m"}]);
    let approval = format!("{REQUESTS}/jane/approval");
    let refused = put(&joe, &approval, &made).await.unwrap_err();
    assert!(refused.to_string().contains("not permitted to approve requests with signerName"), "{refused}");
    bind(&admin, "system:certificates.k8s.io:kube-apiserver-client-approver", "joe").await;
    let approved = put(&joe, &approval, &made).await.unwrap();
    assert!(approved["status"]["conditions"][0]["lastUpdateTime"].is_string(), "{approved}");

    let issued = until(&admin, &format!("{REQUESTS}/jane"), |tree| tree["status"]["certificate"].is_string()).await;
    let cert_pem = STANDARD.decode(issued["status"]["certificate"].as_str().unwrap()).unwrap();
    let identity = Identity { cert_pem: String::from_utf8(cert_pem).unwrap(), key_pem };
    let jane = with_certificate(&server, identity);
    assert!(jane.get(CONFIG_MAPS).await.unwrap_err().is(403));
    bind(&admin, "view", "jane").await;
    jane.get(CONFIG_MAPS).await.unwrap();

    // What a signer does not make is said in the request.
    let serving = admin.create(REQUESTS, &request("serving", &csr, "kubernetes.io/kubelet-serving")).await.unwrap();
    let mut serving = serving;
    serving["status"]["conditions"] = made["status"]["conditions"].clone();
    put(&admin, &format!("{REQUESTS}/serving/approval"), &serving).await.unwrap();
    let failed =
        until(&admin, &format!("{REQUESTS}/serving"), |tree| tree["status"]["conditions"][1].is_object()).await;
    assert_eq!(failed["status"]["conditions"][1]["type"], "Failed", "{failed}");
    server.stop().await;
}

/// What `openssl req -new -subj /O=system:nodes/CN=system:node:n9` makes.
const KUBELETS_REQUEST: &str = "\
-----BEGIN CERTIFICATE REQUEST-----
MIHsMIGSAgEAMDAxFTATBgNVBAoMDHN5c3RlbTpub2RlczEXMBUGA1UEAwwOc3lz
dGVtOm5vZGU6bjkwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAATJ0IAHaYtxTXcF
P+axHsCIBEUvlUiL46LqwnWoW5UORHw0DSPDPvgxzgNvODOireAeA+LohohdvCtA
7a3K9bnYoAAwCgYIKoZIzj0EAwIDSQAwRgIhAKBgFsbFKwYmqY72nEICXdR83XoR
eC7rMi+mw2l/+3CsAiEAwP29Ujje9imiJQYEreozxaJXpSz2mUMqQnpLgGDLV9M=
-----END CERTIFICATE REQUEST-----
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kubelet_needs_no_approval_if_a_role_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let admin = admin(&server);
    let [own, other] = ["n9", "n8"].map(|name| with_certificate(&server, server.issue_node_identity(name).unwrap()));
    let request = json!({"metadata": {"name": "n9"}, "spec": {"request": STANDARD.encode(KUBELETS_REQUEST),
        "signerName": "kubernetes.io/kube-apiserver-client-kubelet", "usages": ["digital signature", "client auth"]}});
    let refused = other.create(REQUESTS, &request).await.unwrap_err();
    assert!(refused.is(403) && refused.to_string().contains("CN=system:node:n8"), "{refused}");
    let made = own.create(REQUESTS, &request).await.unwrap();
    assert!(made["status"]["conditions"].is_null(), "{made}");
    bind(&admin, "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient", "system:node:n9").await;
    let issued = until(&own, &format!("{REQUESTS}/n9"), |tree| tree["status"]["certificate"].is_string()).await;
    assert_eq!(issued["status"]["conditions"][0]["reason"], "AutoApproved", "{issued}");
    server.stop().await;
}

/// A certificate of the cluster's CA, made beside the server.
fn issue(server: &Server, dir: &std::path::Path, subject: &Subject) -> Identity {
    let key = std::fs::read_to_string(dir.join("pki/ca.key")).unwrap();
    let ca = Ca::load(server.ca_pem(), &key).unwrap();
    ca.issue(subject, &[], Usage::Client, Time::from_secs(now_s()), 3_600_000).unwrap()
}

/// An issuer of tokens on the loopback: its URL, its key, and the file of its authority.
async fn issuer(dir: &std::path::Path) -> (String, TokenKey, std::path::PathBuf) {
    let ca = Ca::create("issuer", Time::from_secs(now_s())).unwrap();
    let subject = Subject { common_name: "issuer".to_owned(), organizations: vec![] };
    let san = [San::Ip([127, 0, 0, 1].into())];
    let identity = ca.issue(&subject, &san, Usage::Server, Time::from_secs(now_s()), 3_600_000).unwrap();
    let tls = dhow_pki::server_config(&identity, None, &["http/1.1"]).unwrap();
    let listener = tokio::net::TcpListener::bind(anywhere()).await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let key = TokenKey::from_pem(&dhow_pki::new_key().unwrap()).unwrap();
    let PublicKey { id, x, y } = key.public().clone();
    let keys = json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": id, "x": x, "y": y}]});
    let discovery = json!({"issuer": url, "jwks_uri": format!("{url}/keys")});
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls));
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let Ok(stream) = acceptor.accept(socket).await else { continue };
            let (keys, discovery) = (keys.clone(), discovery.clone());
            let answer = service_fn(move |request: Request<Incoming>| {
                let body = if request.uri().path() == "/keys" { &keys } else { &discovery };
                std::future::ready(Ok::<_, Infallible>(Response::new(Full::new(bytes::Bytes::from(body.to_string())))))
            });
            tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), answer));
        }
    });
    let ca_file = dir.join("issuer.pem");
    std::fs::write(&ca_file, ca.cert_pem()).unwrap();
    (url, key, ca_file)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_of_an_issuer_and_of_a_file_speak_for_their_users() {
    let dir = tempfile::tempdir().unwrap();
    let (issuer_url, key, ca_file) = issuer(dir.path()).await;
    let token_file = dir.path().join("tokens.csv");
    std::fs::write(&token_file, "static-token,joe,1,\"ops\"\n").unwrap();
    let oidc = OidcConfig {
        issuer_url: issuer_url.clone(),
        client_id: "kube".to_owned(),
        username_prefix: Some("oidc:".to_owned()),
        groups_claim: Some("groups".to_owned()),
        ca_file: Some(ca_file),
        signing_algorithms: vec!["ES256".to_owned()],
        ..OidcConfig::default()
    };
    let authentication = AuthenticationConfig { oidc: Some(oidc), token_file: Some(token_file), file: None };
    let config = Config { authentication, ..config(&dir.path().join("data"), "m1", anywhere()) };
    let server = Server::start(config).await.unwrap();
    let claims = json!({"iss": issuer_url, "aud": "kube", "sub": "jane", "groups": ["dev"], "exp": now_s() + 600});
    const WHO: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let good = key.sign(&claims).unwrap();
    let who = with_token(&server, &good).create(WHO, &json!({})).await.unwrap();
    let info = &who["status"]["userInfo"];
    assert_eq!((&info["username"], &info["groups"]), (&json!("oidc:jane"), &json!(["dev", "system:authenticated"])));
    let mut over = claims.clone();
    over["exp"] = json!(now_s() - 1);
    let stranger = TokenKey::from_pem(&dhow_pki::new_key().unwrap()).unwrap();
    for bad in [key.sign(&over).unwrap(), stranger.sign(&claims).unwrap(), "static-toke".to_owned()] {
        assert!(with_token(&server, &bad).create(WHO, &json!({})).await.unwrap_err().is(401));
    }
    let who = with_token(&server, "static-token").create(WHO, &json!({})).await.unwrap();
    assert_eq!(who["status"]["userInfo"]["username"], "joe");
    let review = json!({"spec": {"token": good}});
    let status = admin(&server).create("/apis/authentication.k8s.io/v1/tokenreviews", &review).await.unwrap();
    assert_eq!(status["status"]["user"]["username"], "oidc:jane", "{status}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_the_policy_names_is_written_down() {
    let dir = tempfile::tempdir().unwrap();
    let (policy, path) = (dir.path().join("policy.yaml"), dir.path().join("log/audit.log"));
    let rules = "apiVersion: audit.k8s.io/v1\nkind: Policy\nomitStages: [RequestReceived]\nomitManagedFields: true\nrules:\n\
        - {level: RequestResponse, resources: [{group: '', resources: [configmaps]}]}\n\
        - {level: Metadata, resources: [{group: '', resources: [pods, secrets]}]}\n";
    std::fs::write(&policy, rules).unwrap();
    let audit = Some(AuditConfig { policy: Some(policy), path: path.clone(), bytes_max: 0, days_max: 0, files_max: 0 });
    let data = dir.path().join("data");
    let server = Server::start(Config { audit, ..config(&data, "m1", anywhere()) }).await.unwrap();
    let admin = admin(&server);
    admin.create(CONFIG_MAPS, &config_map("a")).await.unwrap();
    admin.get("/api/v1/namespaces/default/services").await.unwrap();
    assert!(nobody(&server).get("/api/v1/namespaces/default/secrets").await.unwrap_err().is(403));
    let labels = json!({"metadata": {"labels": {"pod-security.kubernetes.io/audit": "restricted"}}});
    admin.patch("/api/v1/namespaces/default", PatchType::Merge, &labels).await.unwrap();
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    admin.create("/api/v1/namespaces/default/pods", &pod).await.unwrap();
    server.stop().await;
    let log = std::fs::read_to_string(&path).unwrap();
    let events: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let of =
        |resource: &str| events.iter().filter(|event| event["objectRef"]["resource"] == resource).collect::<Vec<_>>();
    let [made] = of("configmaps")[..] else { panic!("{log}") };
    assert_eq!((&made["verb"], &made["stage"]), (&json!("create"), &json!("ResponseComplete")));
    assert_eq!((&made["objectRef"]["name"], &made["responseStatus"]["code"]), (&json!("a"), &json!(201)));
    assert_eq!((&made["requestObject"]["data"]["a"], &made["responseObject"]["data"]["a"]), (&json!("1"), &json!("1")));
    assert!(made["responseObject"]["metadata"]["managedFields"].is_null(), "{made}");
    assert_eq!((&made["user"]["username"], &made["sourceIPs"]), (&json!("kubernetes-admin"), &json!(["127.0.0.1"])));
    let [refused] = of("secrets")[..] else { panic!("{log}") };
    assert_eq!((&refused["responseStatus"]["code"], &refused["verb"]), (&json!(403), &json!("list")));
    assert_eq!(refused["annotations"]["authorization.k8s.io/decision"], "forbid");
    let pod = of("pods").into_iter().find(|event| event["verb"] == "create").unwrap();
    let told = pod["annotations"]["pod-security.kubernetes.io/audit-violations"].as_str().unwrap();
    assert!(told.starts_with("would violate PodSecurity \"restricted:latest\""), "{told}");
    assert!(pod["requestObject"].is_null() && of("services").is_empty());
}

/// The other user's requests are of another flow, and the administrator's without a limit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_one_user_does_not_keep_others_out() {
    let dir = tempfile::tempdir().unwrap();
    let token_file = dir.path().join("tokens.csv");
    std::fs::write(&token_file, "t1,noisy,1\nt2,quiet,2\n").unwrap();
    let authentication = AuthenticationConfig { token_file: Some(token_file), ..AuthenticationConfig::default() };
    let config = Config { authentication, ..config(&dir.path().join("data"), "m1", anywhere()) };
    let server = Server::start(config).await.unwrap();
    let admin = admin(&server);
    bind(&admin, "edit", "noisy").await;
    bind(&admin, "edit", "quiet").await;
    // One seat, and nobody waits for it.
    let limited =
        json!({"nominalConcurrencyShares": 0, "borrowingLimitPercent": 0, "limitResponse": {"type": "Reject"}});
    let level = json!({"metadata": {"name": "small"}, "spec": {"type": "Limited", "limited": limited}});
    let level = admin.create(LEVELS, &level).await.unwrap();
    let everything = json!([{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"]}]);
    let schema = json!({"metadata": {"name": "noisy"}, "spec": {
        "priorityLevelConfiguration": {"name": "small"}, "matchingPrecedence": 50,
        "rules": [{"subjects": [{"kind": "User", "user": {"name": "noisy"}}], "resourceRules": everything}]}});
    admin.create(SCHEMAS, &schema).await.unwrap();
    let noisy = with_token(&server, "t1");
    let uid = level["metadata"]["uid"].as_str().unwrap();
    answered("the schema counts", async || {
        loop {
            let answer = noisy.request(Method::GET, CONFIG_MAPS, "application/json", None).await?;
            if answer.headers.get("x-kubernetes-pf-prioritylevel-uid").is_some_and(|found| found == uid) {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await
    .unwrap();
    // Writes wait for the disk, so that several are there at a time.
    let flood = (0..200).map(|n| {
        let noisy = noisy.clone();
        async move { noisy.create(CONFIG_MAPS, &config_map(&format!("n{n}"))).await }
    });
    let quiet = with_token(&server, "t2");
    let (flood, quiet) = tokio::join!(futures_util::future::join_all(flood), async {
        quiet.create(CONFIG_MAPS, &config_map("quiet")).await
    });
    quiet.unwrap();
    let refused: Vec<_> = flood.iter().filter_map(|answer| answer.as_ref().err()).collect();
    assert!(!refused.is_empty() && refused.len() < 200, "{} of 200 are refused", refused.len());
    for error in refused {
        assert!(error.is(429), "{error}");
    }
    admin.get(CONFIG_MAPS).await.unwrap();
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_write_everything_anew_with_a_new_key() {
    const KEY: &str = "/dhow/v1/encryption";
    let mut trio = Trio::start().await;
    let secret = json!({"metadata": {"name": "s"}, "stringData": {"k": "Jq3vT8xZ5wLm"}});
    created(trio.server(0), "/api/v1/namespaces/default/secrets", &secret).await;
    let is_done = |status: &Value| {
        let members = status["members"].as_array().unwrap();
        members.len() == 3 && members.iter().all(|member| member["key"] == status["key"])
    };
    let before = trio.until_at(1, KEY, "all have the same key", is_done).await;
    let client = admin(trio.server(1));
    let asked = answered(KEY, async || client.json(Method::POST, KEY, None).await).await.unwrap();
    assert_ne!(asked["key"], before["key"]);
    trio.until_at(2, KEY, "all have the new key", |status| status["key"] == asked["key"] && is_done(status)).await;
    acknowledged(trio.server(0), "later").await;
    let files: Vec<String> =
        trio.dirs.iter().map(|dir| std::fs::read_to_string(dir.path().join("pki/encryption.key")).unwrap()).collect();
    assert!(files.iter().all(|file| *file == files[0] && file.lines().count() == 2), "{files:?}");
    // A member that starts again reads all that it has.
    let bind = trio.server(2).local_addr();
    trio.servers[2].take().unwrap().stop().await;
    let again = crate::trio::start_patiently(config(trio.dirs[2].path(), "m3", bind)).await.unwrap();
    shows(&again, "later").await;
    trio.servers[2] = Some(again);
    trio.stop().await;
}

#[tokio::test]
async fn an_agent_changes_its_own_node_alone_and_draws_no_pods_to_itself() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let (admin, agent) = (admin(&server), node(&server, "n1"));
    agent.create("/api/v1/nodes", &json!({"metadata": {"name": "n1", "labels": {"a": "1"}}})).await.unwrap();
    admin.create("/api/v1/nodes", &json!({"metadata": {"name": "n2"}})).await.unwrap();
    let merge = async |path: &str, patch: Value| agent.patch(path, PatchType::Merge, &patch).await;
    let label = |key: &str| json!({"metadata": {"labels": {key: "x"}}});
    merge("/api/v1/nodes/n1", label("example.com/a")).await.unwrap();
    for (path, patch) in [
        ("/api/v1/nodes/n2", label("example.com/a")),
        ("/api/v1/nodes/n1", label("node-restriction.kubernetes.io/a")),
        ("/api/v1/nodes/n1", json!({"spec": {"taints": [{"key": "a", "effect": "NoSchedule"}]}})),
    ] {
        let refused = merge(path, patch.clone()).await.unwrap_err();
        assert!(refused.is(403), "{path} {patch}: {refused}");
    }
    let mut own = agent.get("/api/v1/nodes/n1").await.unwrap();
    own["metadata"]["labels"]["node-restriction.kubernetes.io/a"] = json!("x");
    // Controllers also write to a new Node, so the update must be unconditional.
    own["metadata"].as_object_mut().unwrap().remove("resourceVersion");
    let kept = put(&agent, "/api/v1/nodes/n1/status", &own).await.unwrap();
    assert!(kept["metadata"]["labels"]["node-restriction.kubernetes.io/a"].is_null(), "a status is a status: {kept}");
    let components = admin.get("/api/v1/componentstatuses").await.unwrap();
    assert_eq!(components["items"][1]["conditions"][0]["status"], "True", "{components}");
    server.stop().await;
}
