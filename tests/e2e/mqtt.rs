//! Runs an MQTT application behind a real Squid, with a client certificate, through a rollout and a bad message.

mod shared;

use std::path::Path;
use std::process::Command;

use dhow_testing::{CommandExt as _, Namespace, ON_FULL_DISKS, Server, ServerKind, ServerOptions};
use serde_json::{Value, json};

use crate::harness::{client_of, eventually, has_programs, launcher, text};
use crate::namespaces::is_supported;

/// Only the proxy knows the name `cloud.example`, and it allows only the broker's port and 8443.
const SQUID: &str = "hosts_file KEYS/hosts
auth_param basic program /usr/lib/squid/basic_fake_auth
auth_param basic children 1
acl known proxy_auth till
acl open port 8443 BROKER
http_access deny !known
http_access allow open";

/// A language model that greets the owner of the client certificate.
const API: &str = r#"listen api
bind 127.0.0.1:8443 ssl crt KEYS/server.pem ca-file KEYS/ca/ca.crt verify required
mode http
http-request return content-type application/json lf-string '{"choices":[{"message":{"content":"hello %[ssl_c_s_dn(CN)]"}}]}'"#;

/// A Pod that calls it over HTTPS.
fn caller(name: &str, port: u16) -> Value {
    let variables = [
        ("DHOW_LLM_URL", format!("https://cloud.example:{port}/v1")),
        ("SSL_CERT_FILE", "/device/ca.crt".to_owned()),
        ("DHOW_CLIENT_CERT_FILE", "/device/tls.crt".to_owned()),
        ("DHOW_CLIENT_KEY_FILE", "/device/tls.key".to_owned()),
    ];
    let env = variables.map(|(name, value)| json!({"name": name, "value": value}));
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
        "volumes": [{"name": "device", "secret": {"secretName": "device"}}],
        "containers": [{"name": "c", "image": "caller:1", "env": env,
            "volumeMounts": [{"name": "device", "mountPath": "/device"}]}]}})
}

const DEPLOYMENT: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      volumes: [{name: device, secret: {secretName: device}}, {name: records, emptyDir: {}}]
      containers:
        - name: c
          image: shop:1
          volumeMounts: [{name: device, mountPath: /device}, {name: records, mountPath: /records}]
          env:
            - {name: SSL_CERT_FILE, value: /device/ca.crt}
            - {name: DHOW_CLIENT_CERT_FILE, value: /device/tls.crt}
            - {name: DHOW_CLIENT_KEY_FILE, value: /device/tls.key}
";

/// A manifest with a component for each topic. Each fails on the message `bad`, and records the others in its file.
fn manifest(port: u16, topics: &[&str]) -> String {
    let mut text = format!(
        "spin_manifest_version = 2\n[application]\nname = 'shop'\n\
         [application.trigger.mqtt]\naddress = 'mqtts://cloud.example:{port}?set_aside_after_secs=0'\n"
    );
    for name in topics {
        text += &format!(
            "[[trigger.mqtt]]\ncomponent = '{name}'\ntopic = '{name}/#'\nqos = 1\n\
             [component.{name}]\nsource = 'mqtt.wasm'\nenvironment = {{ FAIL = 'bad', RECORD = '/records/{name}' }}\n"
        );
    }
    text
}

#[track_caller]
fn run(dir: &Path, line: &str) {
    let output = Command::new("sh").args(["-ec", line]).current_dir(dir).output_in_time().unwrap();
    assert!(output.status.success(), "{line}: {}", text(&output.stderr));
}

#[test]
fn an_application_behind_a_proxy_keeps_its_messages_through_a_rollout() {
    if has_programs(&["mosquitto_pub", "openssl"]) && is_supported() {
        let network = Namespace::create().unwrap();
        network.enter(scenario).unwrap();
    }
}

fn scenario() {
    let options =
        ServerOptions { tls_name: Some("cloud.example"), config: "cafile ca/ca.crt\nrequire_certificate true" };
    let Some(broker) = Server::start_with(ServerKind::Mosquitto, options) else { return };
    let (ca, port) = (broker.ca_file(), broker.port());
    let keys = ca.ancestors().nth(2).unwrap();
    run(
        keys,
        "echo 127.0.0.1 cloud.example >hosts; cat server.crt server.key >server.pem; chmod a+r hosts server.pem
        openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=till -keyout tls.key -out request
        openssl x509 -req -in request -CA ca/ca.crt -CAkey ca.key -out tls.crt",
    );
    let config_of = |text: &str| {
        let config = text.replace("KEYS", keys.to_str().unwrap()).replace("BROKER", &port.to_string());
        ServerOptions { tls_name: None, config: config.leak() }
    };
    let Some(squid) = Server::start_with(ServerKind::Squid, config_of(SQUID)) else { return };
    let proxy = |user: &str| format!("http://{user}:secret@127.0.0.1:{}", squid.port());
    let Some(_api) = Server::start_with(ServerKind::HaProxy, config_of(API)) else { return };

    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let up = |user: &str| {
        let up = launcher().up(&data, "127.0.0.1:6443").args(ON_FULL_DISKS);
        up.env("HTTPS_PROXY", proxy(user)).env("NO_PROXY", "").start().unwrap()
    };
    let said = |line: &str| {
        let output = client_of(&launcher(), &data).args(line.split(' ')).output_in_time().unwrap();
        (output.status.success(), text(&output.stdout) + &text(&output.stderr))
    };
    let dhow = |line: &str| {
        let (is_ok, output) = said(line);
        assert!(is_ok, "{line}: {output}");
        output
    };
    let shows = |line: &str, part: &str| {
        eventually(|| Some(said(line).1).filter(|it| it.contains(part)).ok_or_else(|| said(line).1))
    };
    let publish = |topic: &str, message: &str| {
        let tls = "--cafile ca/ca.crt --cert tls.crt --key tls.key";
        run(keys, &format!("mosquitto_pub -h 127.0.0.1 -p {port} {tls} -q 1 -t {topic} -m {message}"));
    };

    let mut node = up("stranger");
    std::fs::write(dir.path().join("mqtt.wasm"), include_bytes!("../guests/mqtt.wasm")).unwrap();
    for (version, topics) in [(1, &["sales", "stock"][..]), (2, &["alarms", "stock", "sales"])] {
        std::fs::write(dir.path().join("spin.toml"), manifest(port, topics)).unwrap();
        dhow(&format!("push {} shop:{version}", dir.path().display()));
    }
    let read = |file: &str| std::fs::read_to_string(keys.join(file)).unwrap();
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "device"},
        "stringData": {"ca.crt": read("ca/ca.crt"), "tls.crt": read("tls.crt"), "tls.key": read("tls.key")}});
    std::fs::write(dir.path().join("shop.yaml"), format!("{DEPLOYMENT}---\n{secret}")).unwrap();
    dhow(&format!("apply -f {}/shop.yaml", dir.path().display()));
    let (logs, exec) = ("logs deployment/shop", "exec deployment/shop --");
    shows(logs, "407 Proxy Authentication Required");
    node.terminate().unwrap();
    let _node = up("till");
    shows(logs, "to `stock/#`");
    let suffix = dhow(r"get namespace kube-system -o jsonpath={.metadata.annotations.dhow\.dev/mqtt-suffix}");
    let session = format!("`default:deployment:shop:c:dhow-1@{}`", suffix.trim());
    shows(logs, &session);

    // HTTPS passes the proxy with the certificate.
    dhow("push tests/guests/outbound.wasm caller:1");
    for (name, port, expected) in [("open", 8443, "hello till"), ("closed", 6443, "403 Forbidden")] {
        std::fs::write(dir.path().join("pod.json"), caller(name, port).to_string()).unwrap();
        dhow(&format!("apply -f {}/pod.json", dir.path().display()));
        shows(&format!("exec {name} -- wget -qO- http://localhost:8080/infer/any/hi"), expected);
    }

    // A bad message is set aside, and does not hold up the next.
    publish("sales/1", "bad");
    publish("sales/1", "first");
    shows(logs, "got sales/1 first");
    assert_eq!(dhow(&format!("{exec} cat /var/run/set-aside/000001")), "dhow-mqtt 1 sales sales/1\nbad");
    shows("get events", "has set aside 1 MQTT message in /var/run/set-aside");

    // A new Pod stands by, and another gets the backlog with other triggers.
    dhow("scale deployment/shop --replicas 2");
    shows("logs -l app=shop --tail 100", "standing by");
    dhow("scale deployment/shop --replicas 0");
    shows("get pods -l app=shop", "No resources");
    // Without a Pod, the node reports the message and the session.
    shows("status", "without a Pod: 1 in mqtt/default/deployment/shop/c");
    shows("status", &format!("uses the MQTT session {session}"));
    publish("sales/1", "sale");
    publish("stock/1", "delivery");
    dhow("set image deployment/shop c=shop:2");
    dhow("scale deployment/shop --replicas 1");
    shows(logs, "got stock/1 delivery");
    assert_eq!(dhow(&format!("{exec} cat /records/sales /records/stock")), "sale\ndelivery\n");
    assert!(!dhow(&format!("{exec} ls /records")).contains("alarms"));
    shows(logs, "the message 000001 stays set aside");

    // After a rollout, a repaired message is replayed.
    dhow("rollout restart deployment/shop");
    dhow("rollout status deployment/shop");
    eventually(|| Some(dhow("get pods -l app=shop -o name")).filter(|it| it.lines().count() == 1).ok_or(String::new()));
    shows(logs, "the message 000001 stays set aside");
    let script = "echo 'dhow-mqtt 1 sales sales/1' >000001; printf repaired >>000001; touch replay";
    let mut repair = client_of(&launcher(), &data);
    repair.args(exec.split(' ')).args(["sh", "-c", &format!("cd /var/run/set-aside; {script}")]);
    assert!(repair.output_in_time().unwrap().status.success());
    shows(logs, "handled the message 000001");
    assert_eq!(dhow(&format!("{exec} ls /var/run/set-aside")), "");
}
