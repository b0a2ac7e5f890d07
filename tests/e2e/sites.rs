//! Tests static sites, SpinApps and `host.dhow.internal` on one cluster.

use crate::harness::{Cluster, DHOW, eventually, http_get};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

const MANIFESTS: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {name: page}
data: {index.html: from a volume}
---
apiVersion: core.spinkube.dev/v1alpha1
kind: SpinApp
metadata: {name: page}
spec:
  image: dhow.dev/static
  executor: containerd-shim-spin
  replicas: 1
  volumes: [{name: site, configMap: {name: page}}]
  volumeMounts: [{name: site, mountPath: /www}]
";

const POD_WITH_SECRET: &str = "
apiVersion: v1
kind: Pod
metadata: {name: project}
spec:
  containers: [{name: main, image: project, envFrom: [{secretRef: {name: db}}]}]
";

#[test]
fn sites_are_served_and_pods_reach_opened_ports_of_the_host() {
    let (dir, host) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let port = host.local_addr().unwrap().port().to_string();
    let cluster = Cluster::start(&dir.path().join("cluster"), &["--allow-loopback-port", &port]);
    let site = dir.path().join("dist");
    std::fs::create_dir(&site).unwrap();
    std::fs::write(site.join("index.html"), "from an image").unwrap();
    cluster.dhow(&["apply", "-f", &cluster.manifest("page.yaml", MANIFESTS)]);
    cluster.dhow(&["run", "front", "--image", site.to_str().unwrap()]);
    assert_eq!(http_get(cluster.node_port("front"), "/a/route"), "from an image");
    let image = cluster.dhow(&["get", "deployment/front", "-o", "jsonpath={..image}"]);
    assert_eq!(image.trim().strip_prefix("front:").map(str::len), Some(12), "the tag is a hash: {image}");

    eventually(|| {
        let ready = cluster.dhow(&["get", "spinapp", "page", "-o", "jsonpath={.status.readyReplicas}"]);
        (ready.trim() == "1").then_some(()).ok_or(ready)
    });
    let fetch = |url: &str| cluster.dhow(&["exec", "deployment/front", "--", "wget", "-qO-", url]);
    assert_eq!(fetch("http://page/"), "from a volume");

    std::thread::spawn(move || {
        let mut stream = host.accept().unwrap().0;
        BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nhost").unwrap();
    });
    assert_eq!(fetch(&format!("http://host.dhow.internal:{port}/")), "host");

    let project = dir.path().join("project");
    std::fs::create_dir_all(project.join("k8s")).unwrap();
    std::fs::rename(site, project.join("public")).unwrap();
    std::fs::write(project.join("dhow.toml"), include_str!("../../languages/common/templates/static/dhow.toml"))
        .unwrap();
    std::fs::write(project.join("k8s/pod.yaml"), POD_WITH_SECRET).unwrap();
    let urls = format!("host.dhow.internal:{port} postgres://host.dhow.internal");
    let secret = format!("apiVersion: v1\nkind: Secret\nmetadata: {{name: db}}\nstringData: {{urls: '{urls}'}}");
    cluster.dhow(&["apply", "-f", &cluster.manifest("secret.yaml", &secret)]);
    let deployed = cluster.run(DHOW, &["deploy", "--no-wait", project.to_str().unwrap()]);
    let notes = String::from_utf8_lossy(&deployed.stderr);
    assert!(deployed.status.success() && notes.contains("--allow-loopback-port 5432`"), "{notes}");
    assert_eq!(notes.matches("is closed").count(), 1, "{notes}");
}
