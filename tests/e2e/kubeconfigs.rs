//! Tests the credentials, proxies and TLS settings of users' kubeconfigs against a real API server.

use crate::harness::{Cluster, DHOW};
use dhow_client::{Client, Config, Kubeconfig, Overrides};
use dhow_proxy::{Dial, DialFuture, Stream};
use dhow_types::Chain;
use serde_json::{Value as Tree, json};
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpStream};

const VERSION: &str = "client.authentication.k8s.io/v1";
const PLUGIN: &str = "#!/bin/sh\ncd \"$DIR\"\necho \"$KUBERNETES_EXEC_INFO\" >> calls\ncat \"$1\"\n";
/// A name that only the proxy knows.
const HIDDEN: &str = "hidden.invalid";

/// Leads [`HIDDEN`] to this address.
struct Gateway(String);

impl Dial for Gateway {
    fn dial(&self, host: String, port: u16) -> DialFuture {
        assert_eq!((host.as_str(), port), (HIDDEN, 443));
        let address = self.0.clone();
        Box::pin(async move { Ok(Box::new(TcpStream::connect(address).await.unwrap()) as Box<dyn Stream>) })
    }
}

/// Writes a kubeconfig whose only context is `sso`, and returns its path.
fn kubeconfig(cluster: &Cluster, server: &Tree, user: &Tree) -> String {
    let file = json!({
        "contexts": [{"name": "sso", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": server}], "users": [{"name": "u", "user": user}],
    });
    cluster.manifest("sso.json", &file.to_string())
}

#[test]
fn ordinary_kubeconfigs_reach_the_server_as_their_user() {
    let (dir, tokens) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&tokens, "of-ann,ann,1\nof-bob,bob,2\n").unwrap();
    let cluster = Cluster::start_without_code(dir.path(), &["--token-auth-file", tokens.path().to_str().unwrap()]);
    let admin = Config::from_kubeconfig(&cluster.kubeconfig()).unwrap();
    cluster.manifest("ca.pem", admin.ca_pem.as_ref().unwrap());
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let open = |server: &Tree, user: &Tree| {
        let file = Kubeconfig::read(kubeconfig(&cluster, server, user).as_ref()).unwrap();
        let overrides = Overrides { context: Some("sso".to_owned()), ..Overrides::default() };
        file.client(overrides, |warning| panic!("{warning}")).unwrap()
    };
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let who = |client: &Client| match runtime
        .block_on(client.create("/apis/authentication.k8s.io/v1/selfsubjectreviews", &review))
    {
        Ok(review) => review["status"]["userInfo"]["username"].as_str().unwrap().to_owned(),
        Err(error) => Chain(&error).to_string(),
    };

    let (url, address) = (cluster.url(), cluster.url().trim_start_matches("https://"));
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let proxy = listener.local_addr().unwrap();
    runtime.spawn(dhow_proxy::serve(listener, Arc::new(Gateway(address.to_owned()))));
    let through = |scheme: &str| {
        let (proxy, name) = (format!("{scheme}://{proxy}"), cluster.address().to_string());
        json!({"server": HIDDEN, "certificate-authority": "ca.pem", "proxy-url": proxy, "tls-server-name": name})
    };
    let ann = json!({"token": "of-ann"});
    for server in [json!({"server": url, "insecure-skip-tls-verify": true}), through("http"), through("socks5")] {
        let client = open(&server, &ann);
        assert_eq!(who(&client), "ann", "{server}");
        let refused = runtime.block_on(client.session("/api/v1/namespaces/a/pods/b/exec?command=c")).err().unwrap();
        assert!(refused.to_string().contains("\"ann\""), "{server}: {refused}");
    }
    for server in
        [json!({"server": url}), json!({"server": url, "certificate-authority": "ca.pem", "tls-server-name": HIDDEN})]
    {
        assert!(who(&open(&server, &ann)).contains("invalid peer certificate"), "{server}");
    }

    let server = json!({"server": url, "certificate-authority": "ca.pem"});
    cluster.manifest("token", "revoked\n");
    let client = open(&server, &json!({"tokenFile": "token", "token": "of-ann"}));
    cluster.manifest("token", "of-bob\r\n");
    assert_eq!([who(&client), who(&client)], ["Unauthorized", "bob"]);

    let plugin = std::path::PathBuf::from(cluster.manifest("login", PLUGIN));
    std::fs::set_permissions(&plugin, std::fs::Permissions::from_mode(0o700)).unwrap();
    let issue = |status: Tree| {
        cluster
            .manifest("answer", &json!({"apiVersion": VERSION, "kind": "ExecCredential", "status": status}).to_string())
    };
    let user = json!({"exec": {
        "apiVersion": VERSION, "command": "./login", "args": ["answer"], "interactiveMode": "Never",
        "env": [{"name": "DIR", "value": plugin.parent()}], "provideClusterInfo": true,
    }});
    let (identity, past) = (admin.identity.clone().unwrap(), "2000-01-01T00:00:00Z");
    let certificate = json!({"clientCertificateData": identity.cert_pem, "clientKeyData": identity.key_pem, "expirationTimestamp": past});
    issue(json!({"token": "of-ann", "expirationTimestamp": past}));
    let (client, administrator) = (open(&server, &user), who(&Client::new(admin).unwrap()));
    assert_eq!(who(&client), "ann");
    for (status, expected) in [
        (certificate, administrator.as_str()),
        (json!({"token": "revoked"}), "Unauthorized"),
        (json!({"token": "of-bob"}), "bob"),
        (ann, "bob"),
    ] {
        issue(status);
        assert_eq!(who(&client), expected);
    }
    let calls = std::fs::read_to_string(plugin.with_file_name("calls")).unwrap();
    let input: Tree = serde_json::from_str(calls.lines().next().unwrap()).unwrap();
    assert_eq!((calls.lines().count(), &input["spec"]["cluster"]["server"]), (5, &json!(url)));

    let files = format!("KUBECONFIG={}:{}", cluster.kubeconfig().display(), kubeconfig(&cluster, &server, &user));
    let get = |flag: &str| cluster.refused("env", &[&files, DHOW, "get", "pods", flag]);
    for (flag, expected) in
        [("--context=sso", "\"ann\""), ("--as=eve", "\"eve\""), ("--context=x", "one of: dhow, sso")]
    {
        assert!(get(flag).contains(expected), "{flag}: {}", get(flag));
    }
    std::fs::remove_file(&plugin).unwrap();
    assert!(get("--context=sso").contains("login` cannot be started"));
}
