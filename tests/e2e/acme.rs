//! Tests certificates requested by annotation against a real ACME server, Pebble, which validates the Ingress host as
//! Let's Encrypt does.

use std::net::IpAddr;
use std::process::{Command, Stdio};

use dhow_testing::{CommandExt as _, Process, skip};
use serde_json::{Value as Tree, json};

use crate::harness::{Cluster, eventually, find_kubectl, has_programs, own_address, reserve_processors, text, tool};

/// Starts a program that `.ci/install pebble` installs; `None` if it is not there.
fn start(name: &str, args: &[&str]) -> Option<Process> {
    let mut command = Command::new(tool(name));
    Process::spawn(command.args(args).env("PEBBLE_VA_NOSLEEP", "1").stdout(Stdio::null()).stderr(Stdio::null())).ok()
}

fn free_port(ip: IpAddr) -> u16 {
    dhow_testing::reserve_address(ip).unwrap().port()
}

#[test]
fn an_ingress_gets_a_certificate_and_keeps_a_fresh_one() {
    let Some((kubectl, _)) = find_kubectl() else { return };
    if !has_programs(&["openssl", "curl"]) {
        return;
    }
    let _processors = reserve_processors();
    let dir = tempfile::tempdir().unwrap();
    let ip = own_address(dir.path());
    let [names, directory, management, http, unused] = [(); 5].map(|()| free_port(ip));
    let file = |name: &str| dir.path().join(name).display().to_string();
    let (key, certificate, config) = (file("ca.key"), file("ca.crt"), file("pebble.json"));
    let names = format!("{ip}:{names}");
    let by_name: [[&str; 2]; 8] = [
        ["-dnsserver", &names],
        ["-defaultIPv4", &ip.to_string()],
        ["-defaultIPv6", ""],
        ["-management", &format!("{ip}:{unused}")],
        ["-http01", ""],
        ["-https01", ""],
        ["-tlsalpn01", ""],
        ["-doh", ""],
    ];
    let Some(_names) = start("pebble-challtestsrv", by_name.as_flattened()) else {
        return skip("Pebble is not installed: run `.ci/install pebble`");
    };
    let san = format!("subjectAltName=IP:{ip}");
    let made = Command::new("openssl")
        .args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=ca", "-addext", &san])
        .args(["-keyout", &key, "-out", &certificate])
        .output_in_time()
        .unwrap();
    assert!(made.status.success(), "{made:?}");
    // Certificates live for twelve seconds, so that one is renewed after eight.
    let settings = json!({"pebble": {
        "listenAddress": format!("{ip}:{directory}"), "managementListenAddress": format!("{ip}:{management}"),
        "certificate": certificate, "privateKey": key, "httpPort": http, "tlsPort": unused,
        "domainBlocklist": ["blocked.test"], "retryAfter": {"authz": 1, "order": 1}, "keyAlgorithm": "ecdsa",
        "profiles": {"default": {"description": "short", "validityPeriod": 12}},
    }});
    std::fs::write(&config, settings.to_string()).unwrap();
    let _authority = start("pebble", &["-config", &config, "-dnsserver", &names]).unwrap();

    let (directory, http) = (format!("https://{ip}:{directory}/dir"), http.to_string());
    let account = ["--acme-email", "admin@example.com", "--acme-directory", &directory, "--acme-ca-file", &certificate];
    let ports = ["--ingress-http-port", &http, "--ingress-https-port", "0"];
    let cluster = Cluster::start(dir.path(), &[&account[..], &ports].concat());
    cluster.push_samples();
    cluster.ok(&kubectl, &["apply", "-f", &cluster.sample("samples/hello-http/hello-http.yaml")]);
    let ingress = |name: &str| {
        let rule = format!("--rule={name}.test/*=hello-http:80,tls={name}");
        cluster.ok(&kubectl, &["create", "ingress", name, &rule, "--annotation=dhow.dev/acme=true"]);
    };
    ingress("hello");
    ingress("blocked");

    let root = file("root.pem");
    let roots = format!("https://{ip}:{management}/roots/0");
    eventually(|| {
        let asked = cluster.run("curl", &["-sSf", "--cacert", &certificate, "-o", &root, &roots]);
        if asked.status.success() { Ok(()) } else { Err(text(&asked.stderr)) }
    });
    let events = || cluster.ok(&kubectl, &["get", "events", "-o", "custom-columns=R:.reason,M:.message"]);
    let found = || -> Result<String, String> {
        let secret = cluster.run(&kubectl, &["get", "secret", "hello", "-o", "json"]);
        let secret: Tree = serde_json::from_slice(&secret.stdout).map_err(|_| events())?;
        Ok(secret["data"]["tls.crt"].to_string())
    };
    let first = eventually(found);
    // `curl` checks the chain and the host.
    let ask = || {
        let tree: Tree =
            serde_json::from_str(&cluster.ok(&kubectl, &["get", "ingress", "hello", "-o", "json"])).unwrap();
        let ports = tree["status"]["loadBalancer"]["ingress"][0]["ports"].as_array().cloned().unwrap_or_default();
        let port = ports.get(1).ok_or("there is no port for TLS yet")?["port"].clone();
        let (at, url) = (format!("hello.test:{port}:{ip}"), format!("https://hello.test:{port}/there"));
        let asked = cluster.run("curl", &["-sSf", "--cacert", &root, "--resolve", &at, &url]);
        if asked.status.success() { Ok(text(&asked.stdout)) } else { Err(text(&asked.stderr)) }
    };
    assert!(eventually(ask).contains("you asked for /there"));
    eventually(|| found().and_then(|now| if now == first { Err("it is not renewed".to_owned()) } else { Ok(()) }));
    assert!(eventually(ask).contains("you asked for /there"), "the new one is as good");

    eventually(|| {
        let told = events();
        let all =
            ["CertificateIssued", "has a certificate for `hello.test`", "CertificateFailed", "rejected the request"];
        if all.iter().all(|part| told.contains(part)) { Ok(()) } else { Err(told) }
    });
    assert!(cluster.stop().success());
}
