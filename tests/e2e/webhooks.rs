//! Tests an admission webhook that runs as a Pod, with `kubectl`.

use crate::harness::{Cluster, eventually, find_kubectl, has_programs, text};
use dhow_testing::CommandExt as _;
use std::process::Command;

const SAMPLE: &str = "samples/admission-webhook/admission-webhook";

/// The steps of the sample's manifest, as a user types them.
#[test]
fn a_webhook_in_a_pod_labels_and_refuses_pods() {
    let Some((kubectl, _)) = find_kubectl() else { return };
    if !has_programs(&["openssl"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (certificate, key) = (dir.path().join("tls.crt"), dir.path().join("tls.key"));
    let openssl = Command::new("openssl")
        .args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "365"])
        .args(["-subj", "/CN=admission-webhook", "-addext", "subjectAltName=DNS:admission-webhook.default.svc"])
        .arg("-keyout")
        .arg(&key)
        .arg("-out")
        .arg(&certificate)
        .output_in_time()
        .unwrap();
    assert!(openssl.status.success(), "{openssl:?}");
    let data = dir.path().join("data");
    let cluster = Cluster::start(&data, &["--nodes", "2"]);
    cluster.dhow(&["push", &format!("{SAMPLE}.wasm"), "admission-webhook:1.0"]);
    cluster.dhow(&["push", "tests/guests/tool.wasm", "tool:1.0"]);
    let [cert, key] =
        [("cert", &certificate), ("key", &key)].map(|(name, file)| format!("--{name}={}", file.display()));
    cluster.ok(&kubectl, &["create", "secret", "tls", "admission-webhook", &cert, &key]);
    let bundle = cluster.ok("base64", &["-w0", &certificate.display().to_string()]);
    let sample = std::fs::read_to_string(cluster.sample(&format!("{SAMPLE}.yaml"))).unwrap();
    let manifest = cluster.manifest("webhook.yaml", &sample.replace("CA_BUNDLE", bundle.trim()));
    let parts = std::fs::read_to_string(&manifest).unwrap();
    // The webhooks are asked from the moment when they are registered: their pod comes first.
    let (pods, hooks) = parts.split_at(parts.find("---\napiVersion: admissionregistration").unwrap());
    cluster.ok(&kubectl, &["apply", "-f", &cluster.manifest("pods.yaml", pods)]);
    cluster.ok(&kubectl, &["rollout", "status", "deployment/admission-webhook", "--timeout=60s"]);
    cluster.ok(&kubectl, &["apply", "-f", &cluster.manifest("hooks.yaml", hooks)]);

    eventually(|| {
        let run = cluster.run(&kubectl, &["run", "good", "--image=tool:1.0", "--restart=Never", "--", "print", "1"]);
        if run.status.success() { Ok(()) } else { Err(text(&run.stderr)) }
    });
    let label = cluster.ok(&kubectl, &["get", "pod", "good", "-o", "jsonpath={.metadata.labels.admitted-by}"]);
    assert_eq!(label, "webhook");
    let refused = cluster.refused(&kubectl, &["run", "bad", "--image=tool", "--restart=Never"]);
    let words =
        "admission webhook \"check.admission-webhook.example.com\" denied the request: images without a tag: tool";
    assert!(refused.contains(words), "{refused}");

    // Without its pod the webhook is gone, and pods are refused.
    cluster.ok(&kubectl, &["scale", "deployment/admission-webhook", "--replicas=0"]);
    let gone = eventually(|| {
        let run = cluster.run(&kubectl, &["run", "late", "--image=tool:1.0", "--restart=Never", "--dry-run=server"]);
        if run.status.success() { Err("the webhook still answers".to_owned()) } else { Ok(text(&run.stderr)) }
    });
    assert!(gone.contains("failed calling webhook \"label.admission-webhook.example.com\""), "{gone}");
}
