//! Tests a Pod that mounts its own certificate and a ClusterTrustBundle, with the test as its signer.

use crate::harness::{Cluster, DHOW, eventually, find_kubectl, text};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_pki::{Ca, KeyId, KeyUse, SigningRequest};
use dhow_types::Time;
use serde_json::{Value, json};

const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  containers:
  - {name: web, image: dhow.dev/toolbox, command: [sleep, '600'], volumeMounts: [{name: tls, mountPath: /tls}]}
  volumes:
  - name: tls
    projected:
      sources:
      - podCertificate: {signerName: example.com/mesh, keyType: ED25519, keyPath: key.pem, certificateChainPath: cert.pem}
      - clusterTrustBundle: {signerName: example.com/mesh, labelSelector: {}, path: ca.pem}
";

#[test]
fn a_pod_waits_for_its_signer_and_follows_its_trust_bundles() {
    let Some((kubectl, _)) = find_kubectl() else { return };
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    let now = Time::from_secs(dhow_tasks::now().as_ms() / 1000);
    let publish = |name: &str| {
        let ca = Ca::create(name, now).unwrap();
        let bundle = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "ClusterTrustBundle",
            "metadata": {"name": format!("example.com:mesh:{name}")},
            "spec": {"signerName": "example.com/mesh", "trustBundle": ca.cert_pem()}});
        cluster.dhow(&["apply", "-f", &cluster.manifest("bundle.json", &bundle.to_string())]);
        ca
    };
    let requests = || {
        let list: Value =
            serde_json::from_str(&cluster.dhow(&["get", "podcertificaterequests", "-o", "json"])).unwrap();
        list["items"].as_array().unwrap().clone()
    };
    let shows = |args: &[&str], expected: &str| {
        eventually(|| {
            Some(text(&cluster.run(DHOW, args).stdout)).filter(|it| it.contains(expected)).ok_or(expected.into())
        })
    };
    let ca = publish("first");
    cluster.dhow(&["apply", "-f", &cluster.manifest("pod.yaml", POD)]);
    shows(&["describe", "pod", "web"], "check that the signer \"example.com/mesh\" runs");

    // A change to the Pod, between two attempts to set it up, must not lose its key.
    cluster.ok(&kubectl, &["annotate", "pod", "web", "changed=true"]);
    let [request] = requests().try_into().unwrap();
    let stub = STANDARD.decode(request["spec"]["stubPKCS10Request"].as_str().unwrap()).unwrap();
    let (stub, end) = (SigningRequest::from_der(&stub).unwrap(), now + 3_600_000);
    let chain = ca.sign_request(&stub, &[KeyUse::CLIENT_AUTH], (now, end)).unwrap();
    let status = json!({"status": {"certificateChain": chain, "notBefore": now.to_rfc3339(), "notAfter": end.to_rfc3339(),
        "beginRefreshAt": (now + 1_800_000).to_rfc3339(),
        "conditions": [{"type": "Issued", "status": "True", "reason": "Test", "lastTransitionTime": now.to_rfc3339()}]}});
    let name = format!("podcertificaterequest/{}", request["metadata"]["name"].as_str().unwrap());
    cluster.ok(kubectl, &["patch", &name, "--subresource", "status", "--type", "merge", "-p", &status.to_string()]);

    shows(&["exec", "web", "--", "cat", "/tls/cert.pem"], &chain);
    let key = cluster.dhow(&["exec", "web", "--", "cat", "/tls/key.pem"]);
    assert_eq!(KeyId::of_private_key(&key).unwrap(), stub.key);
    let second = publish("second");
    let anchors = shows(&["exec", "web", "--", "cat", "/tls/ca.pem"], second.cert_pem());
    assert!(anchors.contains(ca.cert_pem()), "{anchors}");
    assert_eq!(requests().len(), 1, "neither another attempt nor a refresh asks again");
}
