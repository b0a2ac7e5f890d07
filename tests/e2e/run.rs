//! Tests the flags of `dhow run` that add arguments, volumes, Secrets, limits and an Ingress.

mod job;

use crate::harness::{Cluster, DHOW, eventually, exchange};
use std::net::SocketAddr;

const OTHERS: &str = "
{apiVersion: v1, kind: Secret, metadata: {name: keys}, stringData: {TOKEN: t0p}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: taken}
spec: {rules: [{host: taken.test}]}
";

#[test]
fn run_takes_files_arguments_volumes_secrets_limits_and_hosts() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), &[]);
    cluster.dhow(&["apply", "-f", &cluster.manifest("others.yaml", OTHERS)]);
    let words = |line: &'static str| line.split(' ').collect::<Vec<_>>();

    let env_file = cluster.manifest("app.env", "\u{feff}A=file\r\nB='$(A) b'\r\n");
    let script = r#"echo "$A $B $TOKEN $(cat /keys/TOKEN)" >> /data/runs; sleep 600"#;
    let flags =
        words("run tool --image dhow.dev/toolbox --internal --env A=flag -v keys:/data --memory 64Mi --cpu 0.5");
    let more = ["--secret", "keys", "--secret", "keys:/keys", "--env-file", &env_file, "--", "sh", "-c", script];
    cluster.dhow(&[&flags[..], &more].concat());
    // A second run keeps what it does not name.
    cluster.dhow(&words("run tool --image dhow.dev/toolbox --internal --env A=again"));
    eventually(|| {
        let runs = crate::harness::text(&cluster.run(DHOW, &words("exec deployment/tool -- cat /data/runs")).stdout);
        (runs == "flag $(A) b t0p t0p\nagain $(A) b t0p t0p\n").then_some(()).ok_or(runs)
    });
    let limits = cluster.dhow(&words("get deployment/tool -o jsonpath={..limits}"));
    assert_eq!(limits.trim(), r#"{"cpu":"500m","memory":"64Mi"}"#);
    // Another claim at the same path replaces the first one.
    cluster.dhow(&words("run tool --image dhow.dev/toolbox --internal --no-wait -v fresh:/data"));
    assert_eq!(cluster.dhow(&words("get deployment/tool -o jsonpath={..claimName}")).trim(), "fresh");

    let printed = cluster.dhow(&words("run web --image samples/hello-http/hello-http.wasm --host web.test"));
    let port = printed.split("ingress: http://web.test").nth(1).unwrap().split(',').next().unwrap();
    let ingress = SocketAddr::new(cluster.address(), port.trim_start_matches(':').parse().unwrap_or(80));
    // The Ingress follows a new port.
    cluster.dhow(&words("run web --image samples/hello-http/hello-http.wasm --port 81"));
    eventually(|| {
        let answer = exchange(ingress, b"GET / HTTP/1.1\r\nhost: web.test\r\nconnection: close\r\n\r\n")?;
        answer.contains("Hello from web-").then_some(()).ok_or(answer)
    });

    // `--internal` deletes only the Ingress of `dhow run`. The name can also follow `--`.
    cluster.dhow(&words("run --image samples/hello-http/hello-http.wasm --internal --no-wait -- web"));
    cluster.dhow(&words("run taken --image samples/hello-http/hello-http.wasm --internal --no-wait --replicas 0"));
    cluster.dhow(&words("delete deployment/taken"));
    assert_eq!(cluster.dhow(&words("get ingresses -o name")), "ingress.networking.k8s.io/taken\n");

    let yaml = cluster.dhow(&words("run dry --image dry:1 -v dry:/d --host dry.test --dry-run -o yaml -- a"));
    let applied = cluster.dhow(&["apply", "--dry-run=server", "-f", &cluster.manifest("dry.yaml", &yaml)]);
    assert_eq!(applied.matches("/dry created").count(), 4, "{applied}");
    for (line, says) in [
        ("run taken --image dhow.dev/toolbox --host a.test", "ingress `taken` was not created by `dhow run`"),
        ("run taken --image dhow.dev/toolbox --secret none", "the Secret `none` does not exist"),
        ("run --image dhow.dev/toolbox -- sh -c true", "the name is missing"),
        ("get deployment taken", "not found"),
    ] {
        let error = cluster.refused(DHOW, &words(line));
        assert!(error.contains(says), "{line}: {error}");
    }
}
