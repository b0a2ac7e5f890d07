//! Tests who may write ClusterTrustBundles and PodCertificateRequests, and which certificates they may hold.

use crate::rig::{admin, node, request, start, until, with_token};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_api::meta;
use dhow_client::Client;
use dhow_pki::{Ca, KeyUse, PodKey, SigningRequest};
use dhow_server::Server;
use dhow_types::Time;
use http::Method;
use serde_json::{Value, json};

const BUNDLES: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests";
const ACCOUNT: &str = "/api/v1/namespaces/default/serviceaccounts/default";
const SIGNER: &str = "example.com/mesh";

fn now() -> Time {
    Time::from_secs(dhow_tasks::now().as_ms() / 1000)
}

fn new_stub() -> (String, SigningRequest) {
    let der = PodKey::generate("ECDSAP256").unwrap().unwrap().request;
    (STANDARD.encode(&der), SigningRequest::from_der(&der).unwrap())
}

/// Returns a client that may write both kinds, and use one signer.
async fn signer_of(server: &Server, signer: &str) -> Client {
    let (admin, rbac, group) = (admin(server), "/apis/rbac.authorization.k8s.io/v1", ["certificates.k8s.io"]);
    let rules = json!([
        {"verbs": ["*"], "apiGroups": group, "resources": ["clustertrustbundles", "podcertificaterequests/status"]},
        {"verbs": ["attest", "sign"], "apiGroups": group, "resources": ["signers"], "resourceNames": [signer]},
    ]);
    admin.create(&format!("{rbac}/clusterroles"), &json!({"metadata": {"name": "s"}, "rules": rules})).await.unwrap();
    let binding = json!({"metadata": {"name": "s"}, "roleRef": {"kind": "ClusterRole", "name": "s"},
        "subjects": [{"kind": "ServiceAccount", "name": "default", "namespace": "default"}]});
    admin.create(&format!("{rbac}/clusterrolebindings"), &binding).await.unwrap();
    until(&admin, ACCOUNT, |it| !meta::uid(it).is_empty()).await;
    let token = admin.create(&format!("{ACCOUNT}/token"), &json!({"spec": {}})).await.unwrap();
    with_token(server, meta::text(&token, "status.token"))
}

#[tokio::test]
async fn a_bundle_needs_its_signers_permission_and_only_ca_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let (client, ca) = (signer_of(&server, SIGNER).await, Ca::create("mesh", now()).unwrap());
    let leaf = ca.sign_request(&new_stub().1, &[KeyUse::CLIENT_AUTH], (now(), now() + 1000)).unwrap();
    for (signer, text, code) in
        [("example.com/other", ca.cert_pem(), 403), (SIGNER, &leaf, 422), (SIGNER, ca.cert_pem(), 201)]
    {
        let name = format!("{}:1", signer.replace('/', ":"));
        let bundle = json!({"metadata": {"name": name}, "spec": {"signerName": signer, "trustBundle": text}});
        let answer = request(&client, Method::POST, BUNDLES, Some(bundle)).await;
        assert_eq!(answer.0, code, "{}", answer.1);
    }
    server.stop().await;
}

#[tokio::test]
async fn a_node_asks_only_for_its_pods_and_a_signer_answers_once_with_a_fitting_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let (admin, agent, stranger) = (admin(&server), node(&server, "n1"), signer_of(&server, "example.com/other").await);
    let uid = |tree: Value| meta::uid(&tree).to_owned();
    let pod = async |name: &str, node: &str| {
        let source = json!({"podCertificate": {"signerName": SIGNER, "keyType": "ECDSAP256", "keyPath": "key"}});
        let spec = json!({"nodeName": node, "containers": [{"name": "c", "image": "i"}],
            "volumes": [{"name": "tls", "projected": {"sources": [source]}}]});
        uid(admin
            .create("/api/v1/namespaces/default/pods", &json!({"metadata": {"name": name}, "spec": spec}))
            .await
            .unwrap())
    };
    let node_uid = uid(agent.create("/api/v1/nodes", &json!({"metadata": {"name": "n1"}})).await.unwrap());
    let (encoded, stub) = new_stub();
    let spec = json!({"signerName": SIGNER, "podName": "own", "podUID": pod("own", "n1").await, "nodeName": "n1",
        "nodeUID": node_uid, "serviceAccountName": "default", "serviceAccountUID": uid(admin.get(ACCOUNT).await.unwrap()),
        "stubPKCS10Request": encoded});
    let changed = |base: &Value, changes: &Value| {
        let mut tree = base.clone();
        meta::map_of(&mut tree).extend(changes.as_object().unwrap().clone());
        tree
    };
    for (changes, code) in [
        (json!({"podName": "other", "podUID": pod("other", "n2").await}), 403),
        (json!({"podUID": "1"}), 403),
        (json!({"serviceAccountName": "root"}), 403),
        (json!({"serviceAccountUID": "1"}), 403),
        (json!({"nodeName": "n2"}), 403),
        (json!({"nodeUID": "1"}), 403),
        (json!({"signerName": "example.com/other"}), 403),
        (json!({"stubPKCS10Request": "AAAA"}), 422),
        (json!({}), 201),
    ] {
        let body = json!({"metadata": {"name": "r"}, "spec": changed(&spec, &changes)});
        let answer = request(&agent, Method::POST, REQUESTS, Some(body)).await;
        assert_eq!(answer.0, code, "{changes}: {}", answer.1);
    }
    let path = format!("{REQUESTS}/r");
    assert_eq!(request(&node(&server, "n2"), Method::GET, &path, None).await.0, 403);

    let (ca, now) = (Ca::create("mesh", now()).unwrap(), now());
    let issued = |stub: &SigningRequest, start: Time, life_ms: u64| {
        json!({"certificateChain": ca.sign_request(stub, &[KeyUse::CLIENT_AUTH], (start, start + life_ms)).unwrap(),
            "notBefore": start.to_rfc3339(), "notAfter": (start + life_ms).to_rfc3339(),
            "beginRefreshAt": (start + 900_000).to_rfc3339(),
            "conditions": [{"type": "Issued", "status": "True", "reason": "Test", "lastTransitionTime": now.to_rfc3339()}]})
    };
    let good = issued(&stub, now, 3_600_000);
    for (client, status, expected) in [
        (&agent, good.clone(), "cannot update"),
        (&stranger, good.clone(), "not permitted to sign"),
        (&admin, issued(&new_stub().1, now, 3_600_000), "requested public key"),
        (&admin, issued(&stub, now, 3_599_000), "lifetime"),
        (&admin, issued(&stub, now, 86_401_000), "lifetime"),
        (&admin, issued(&stub, now - 600_000, 3_600_000), "within 5 minutes"),
        (&admin, changed(&good, &json!({"notAfter": (now + 7_200_000).to_rfc3339()})), "status.notAfter: Invalid"),
        (&admin, changed(&good, &json!({"beginRefreshAt": now.to_rfc3339()})), "status.beginRefreshAt: Invalid"),
        (&admin, changed(&good, &json!({"conditions": []})), "immutable unless"),
        (&admin, good.clone(), "BEGIN CERTIFICATE"),
        (&admin, issued(&stub, now, 7_200_000), "immutable after"),
    ] {
        let body = changed(&agent.get(&path).await.unwrap(), &json!({"status": status}));
        let answer = request(client, Method::PUT, &format!("{path}/status"), Some(body)).await.1.to_string();
        assert!(answer.contains(expected), "{expected}: {answer}");
    }
    server.stop().await;
}
